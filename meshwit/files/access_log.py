"""The file access log: which files a job's tasks read, wrote and removed.

`Context.record` adds an entry where the access happens. A worker process packs the entries of each report into one
batch, and the leader stores it with the results. An entry is the letter of a `FileAccess` followed by a path.
"""

import enum
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

_BATCH_BYTES_MAX: Final = 256 << 20
"""Limit for an unpacked batch, which may come from another peer."""


class FileAccess(enum.StrEnum):
    """How a task used a path. The values are stored with jobs."""

    LIST = "g"
    """Listed the files that match a pattern."""
    CHECK = "e"
    """Checked whether it exists."""
    INSPECT = "i"
    """Read a property, such as its size or hash."""
    READ = "r"
    WRITE = "w"
    ADD = "a"
    """Copied or moved a file there, which replaces nothing."""
    REMOVE = "x"
    OPEN = "o"
    """Took the path for its own use: a write if the activity is declared as an `effect`, otherwise a read."""
    SET_ASIDE = "k"
    """Renamed a file of the user to this path, before writing its own."""
    UNKNOWN = "u"
    """Ran a program in the folder itself, which may have changed anything."""


type FileUse = tuple[FileAccess, str]
READS: Final = frozenset((FileAccess.CHECK, FileAccess.INSPECT, FileAccess.READ))
CHANGES: Final = frozenset((FileAccess.WRITE, FileAccess.ADD, FileAccess.REMOVE))
_BY_LETTER: Final = {each.value: each for each in FileAccess}

TASK_ENTRIES: Final[list[str]] = []
"""The entries of the task that this worker process is running."""


def drop_reads(entries: Iterable[str]) -> list[str]:
    """The entries that count for a failed task: no result depends on its reads, but its changes remain."""
    return [entry for entry in entries if entry[0] in CHANGES]


def pack_uses(entries: Sequence[str]) -> bytes:
    """Compress entries into a batch; empty if there are none."""
    return zlib.compress("\0".join(entries).encode(errors="replace"), 1) if entries else b""


def unpack_uses(batches: Iterable[bytes], *, effect: bool = False) -> Iterator[FileUse]:
    """Yield the uses in batches, with `OPEN` resolved by `effect`. Damaged batches and unknown kinds are skipped."""
    kinds = _BY_LETTER | {FileAccess.OPEN.value: FileAccess.WRITE if effect else FileAccess.READ}
    for batch in batches:
        try:
            text = zlib.decompressobj().decompress(batch, _BATCH_BYTES_MAX).decode(errors="replace")
        except zlib.error:
            continue
        yield from ((kinds[entry[0]], entry[1:]) for entry in text.split("\0") if entry[:1] in kinds)


def changed_inputs(uses: Iterable[FileUse]) -> list[str]:
    """The files that were removed, or read and then written: repeating the uses would change them again."""
    read: set[str] = set()
    changed: dict[str, None] = {}
    for access, path in uses:
        if access in (FileAccess.READ, FileAccess.INSPECT):
            read.add(path)
        elif access is FileAccess.REMOVE or (access is FileAccess.WRITE and path in read):
            changed[path] = None
    return list(changed)
