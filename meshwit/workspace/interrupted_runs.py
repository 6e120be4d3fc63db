"""Recovers the new files of runs that were interrupted, from the copies and views that their killed processes left.

What a connected run has appended is recovered too, since it may be the only record of a request.
"""

import contextlib
import os
import stat
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.system import SYSTEM
from meshwit.system.file_replacement import await_release
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.path_kinds import PathKinds, classify_by_names, is_by_product
from meshwit.workspace.paths import remove_tree, status_of

KEPT_S: Final = 120.0
"""How long other processes leave such a copy alone after they have first noticed it."""
_MARKER: Final = "attempt"
_NAMES: Final = "names"
_NOTICED: Final = "noticed"
_CONNECTED: Final = b""
"""In place of a file, this notes that the run has connected."""


class _Marker(msgspec.Struct, frozen=True):
    job: str
    folder: bytes


class _WrittenName(msgspec.Struct, frozen=True, array_like=True):
    job: str
    file: bytes
    path: bytes
    mode: int
    inherited: int
    appended_from: int | None = None


def make_private_folder(parent: Path) -> Path:
    """A folder for one process's copy or view. Removes those of processes that have ended. Raises OSError."""
    remove_abandoned_folders(parent)
    return Path(tempfile.mkdtemp(prefix=f"workspace-{os.getpid()}-", dir=parent)).resolve()


def remove_abandoned_folders(parent: Path) -> None:
    """Remove the private folders of processes that have ended, unless a job may still ask for their files."""
    for other in parent.glob("workspace-*-*"):
        if not (SYSTEM.process_exists(int(other.name.split("-")[1])) or _has_recent_attempt(other)):
            remove_tree(other)


class WrittenNames:
    """Lists on disk what the files of a view's layer are called, and which files a run has only appended to.

    Attributes:
        job: of the running attempt; without one, nothing is listed.
    """

    def __init__(self, private: Path) -> None:
        self.job = ""
        self._file, self._is_empty = (private / _NAMES).open("ab", buffering=0), True

    def add(self, file: Path, path: bytes, mode: int, inherited: int, appended_from: int | None = None) -> None:
        """Note a name for a file, of which `inherited` bytes at the start are missing. The last note counts."""
        self._write(_WrittenName(self.job, os.fsencode(file), path, mode, inherited, appended_from))

    def note_connection(self) -> None:
        """Note that the run has connected."""
        self._write(_WrittenName(self.job, _CONNECTED, b"", 0, 0))

    def _write(self, name: _WrittenName) -> None:
        if self.job:
            record = msgspec.msgpack.encode(name)
            with contextlib.suppress(OSError):
                self._is_empty = False
                self._file.write(len(record).to_bytes(4, "little") + record)

    def clear(self) -> None:
        """Forget all names."""
        if not self._is_empty:
            self._is_empty = True
            self._file.truncate(0)

    def close(self) -> None:
        """Close the list."""
        self._file.close()


@contextlib.contextmanager
def marked_attempt(private: Path, folder: Path, job: str) -> Iterator[None]:
    """Surrounds a run, so that its job can find the copy if this process is killed. Raises OSError."""
    (private / _MARKER).write_bytes(msgspec.msgpack.encode(_Marker(job, os.fsencode(folder))))
    yield
    await_release((private / _MARKER).unlink, private / _MARKER)


def _has_recent_attempt(private: Path) -> bool:
    """Whether the copy of a process that has ended may still be asked for."""
    try:
        if not ((private / _MARKER).exists() or (private / _NAMES).stat().st_size):
            return False
        if not (private / _NOTICED).exists():
            (private / _NOTICED).touch()
        return time.time() - (private / _NOTICED).stat().st_mtime < KEPT_S
    except OSError:
        return False


def collect_leftovers(parent: Path, job: str, packer: ContentPacker) -> Entries:
    """Take the files that a job's interrupted runs wrote, and delete their copies. Raises OSError."""
    entries: Entries = {}
    appended: defaultdict[bytes, bytes] = defaultdict(bytes)
    for private in sorted(parent.glob("workspace-*-*")):
        names = {name.file: name for name in _read_names(private / _NAMES) if name.job == job}
        in_copy = _list_in_copy(private / _MARKER, job)
        is_of_job, has_connected = bool(names) or in_copy is not None, names.pop(_CONNECTED, None) is not None
        kinds = classify_by_names({name.path for name in names.values()})
        results = {
            file: name
            for file, name in names.items()
            if not (kinds.is_tool_state(name.path) or is_by_product(name.path))
        }
        for name in ((in_copy or {}) | results).values():
            if (found := status_of(name.file)) is None:
                continue
            if has_connected and name.appended_from is not None:
                with open(name.file, "rb") as grown:
                    grown.seek(name.appended_from)
                    appended[name.path] += grown.read()
            elif not name.inherited:
                content = packer.file(Path(os.fsdecode(name.file)), found.st_size)
                entries[name.path] = PathEntry(EntryKind.FILE, content, name.mode & 0o777)
        if is_of_job:
            remove_tree(private)
    return entries | {
        path: PathEntry(EntryKind.APPENDED, packer.data(added)) for path, added in appended.items() if added
    }


def _list_in_copy(marker_file: Path, job: str) -> dict[bytes, _WrittenName] | None:
    """Return what a run has written in a copy, by the files; None unless that is the copy of this job."""
    try:
        marker, began_ns = (
            msgspec.msgpack.decode(marker_file.read_bytes(), type=_Marker),
            marker_file.stat().st_mtime_ns,
        )
    except OSError, msgspec.MsgspecError:
        return None
    if marker.job != job:
        return None
    files = (
        (os.path.join(marker.folder, path), path, status) for path, status in _find_written(marker.folder, began_ns)
    )
    return {file: _WrittenName(job, file, path, status.st_mode, 0) for file, path, status in files}


def _read_names(file: Path) -> Iterator[_WrittenName]:
    with contextlib.suppress(OSError, msgspec.MsgspecError), file.open("rb") as records:
        while size := int.from_bytes(records.read(4), "little"):
            yield msgspec.msgpack.decode(records.read(size), type=_WrittenName)


def _find_written(folder: bytes, began_ns: int) -> Iterator[tuple[bytes, os.stat_result]]:
    kinds = PathKinds(folder)
    for parent, _, names in os.walk(folder):
        for name in names:
            status = os.lstat(file := os.path.join(parent, name))
            path = os.path.relpath(file, folder).replace(os.fsencode(os.sep), b"/")
            is_placeholder = status.st_size and not getattr(status, "st_blocks", 1)
            if stat.S_ISREG(status.st_mode) and status.st_mtime_ns >= began_ns:
                yield from () if is_placeholder or kinds.is_tool_state(path) else [(path, status)]
