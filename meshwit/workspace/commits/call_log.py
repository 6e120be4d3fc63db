"""The log of what Python calls change directly in the caller's files, which is part of their job's journal.

Such calls run side by side and take no lock, so they cannot make transactions. Instead, a worker process appends a
`Before` entry once it has saved a path, and only then lets the call change it. The first entry for a path therefore
describes it as it was before the job, however calls overlap. `call_reversal` turns the log into transactions.

The log is not synced: after a power cut, such files are no safer than without meshwit. Each entry is a line of JSON.
"""

import contextlib
import enum
import os
import stat
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.open_files import append_in_one_piece

CALL_LOG: Final = "calls"
HEARTBEAT_S: Final = 1.0
"""While a call that has changed files is running, its process touches a file this often."""
_ENDING_BYTES: Final = 4096


class FileState(NamedTuple):
    """What identifies a version of a file, also after a rename. Of a folder, only the `mode` is given."""

    mode: int
    size: int = 0
    modified_ns: int = 0
    device: int = 0
    inode: int = 0

    @property
    def is_folder(self) -> bool:
        """Whether it is a folder, and not a link to one."""
        return stat.S_ISDIR(self.mode)

    @property
    def identity(self) -> tuple[int, int]:
        """What all versions of a file have in common."""
        return self.device, self.inode

    @property
    def version(self) -> tuple[int, int]:
        """What a copy has in common with it."""
        return self.size, self.modified_ns


def read_state(file: str | Path) -> FileState | None:
    """Return the state of a path; None if nothing has that name. Raises OSError."""
    try:
        status = os.lstat(file)
    except FileNotFoundError, NotADirectoryError:
        return None
    if stat.S_ISDIR(status.st_mode):
        return FileState(status.st_mode)
    return FileState(status.st_mode, status.st_size, status.st_mtime_ns, status.st_dev, status.st_ino)


def read_ending(file: str | Path, size: int) -> int | None:
    """Return a checksum of what comes just before an offset in a regular file; None if it cannot be read."""
    with contextlib.suppress(OSError), open(file, "rb") as opened:
        start = opened.seek(max(0, size - _ENDING_BYTES))
        return zlib.crc32(opened.read(size - start))
    return None


class Change(enum.IntEnum):
    """What a call is about to do with a path."""

    MOVE = 0
    EXTEND = 1
    """Append to it, or set its mode or time. Its present content stays, so it needs no copy."""
    OVERWRITE = 2
    REMOVE = 3
    """Delete it, or rename another file to it."""
    EXPOSE = 4
    """Name it to another program, which may do anything or nothing with it."""

    @property
    def may_destroy(self) -> bool:
        """Whether the present content may be gone afterwards."""
        return self >= Change.OVERWRITE


class Before(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """A path that a call is about to change. Paths are those of `workspace.paths`.

    Attributes:
        offset: the size of the journal's file of transactions, which orders this among the changes of other devices.
        at_ns: a time just before the `state` was read.
        kept: the name of its copy in the journal's folder `kept`; empty if it has none.
        ending: see `read_ending`, if it is only extended. A call may still empty a file that it has opened so.
    """

    process: int
    path: bytes
    state: FileState | None
    change: Change
    offset: int
    at_ns: int
    kept: str = ""
    ending: int | None = None


class After(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A path as the calls of a process have left it. This ends all their `Before` entries for it.

    Attributes:
        at_ns: a time just after the `state` was read.
    """

    process: int
    path: bytes
    state: FileState | None
    at_ns: int


class Vanished(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A file that disappeared while a call's program was running, although its command did not name it."""

    path: bytes


class Unobserved(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A package with native code that was loaded, whose changes to files cannot be seen."""

    package: str


class Reversed(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """An undo has replaced the earlier entries for these paths by a transaction."""

    paths: list[bytes]


type LogEntry = Before | After | Vanished | Unobserved | Reversed


class CallLog:
    """The log in the folder of a journal. Methods raise OSError."""

    def __init__(self, journal: Path) -> None:
        self.path = journal / CALL_LOG
        self._descriptor: int | None = None

    def append(self, entries: Iterable[LogEntry]) -> None:
        """Add entries. The file stays open until `close`."""
        if self._descriptor is None:
            self._descriptor = open_descriptor(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        # The line end comes first, so that an entry which a full disk has cut short does not spoil the next one.
        data = b"".join(b"\n" + msgspec.json.encode(entry) for entry in entries)
        if data and append_in_one_piece(self._descriptor, data) != len(data):
            raise OSError(f"{self.path} could not be written")

    def close(self) -> None:
        """Close the file until the next `append`."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)

    def note_reversed(self, paths: list[bytes]) -> None:
        """Add a `Reversed` entry."""
        with contextlib.closing(self):
            self.append([Reversed(paths)])

    def name_heartbeat(self, process: int) -> Path:
        """Return the file whose time shows when a call of a process was last running."""
        return self.path.with_name(f"alive-{process}")

    def read(self) -> tuple[list[LogEntry], bool]:
        """Return the intact entries, and whether all are intact."""
        entries, is_intact, decoder = [], True, msgspec.json.Decoder(LogEntry)
        with contextlib.suppress(FileNotFoundError), self.path.open("rb") as lines:
            for line in filter(bytes.strip, lines):
                try:
                    entries.append(decoder.decode(line))
                except msgspec.MsgspecError, UnicodeDecodeError:
                    is_intact = False
        return entries, is_intact
