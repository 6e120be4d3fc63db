"""Stand-ins for the files that a copy does not hold. Each kind reveals that a run needed the file.

A **placeholder** is an empty, sparse file with the size, mode and time of the original, under a lease. So listings and
tests of existence are right, and a process that opens it waits. On the caller's device it is then filled. Elsewhere the
run is stopped before it can read anything.

A **guard** is a dangling link, whose access time shows whether a run followed it. It stands for a folder that is not
listed, and for a file where there are no leases.

Where neither works, a copy uses `decoys`. So do sandboxes, which have no leases, and where false content is harmless.
"""

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import file_leases
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.file_times import read_times
from meshwit.workspace.entries import EntryKind, PathEntry

OLD_ACCESS_NS: Final = 400_000_000 * 10**9
"""A time in 1982, which every disk can store. `relatime` updates an access time that precedes the last change."""
OLD_CHANGE_NS: Final = OLD_ACCESS_NS + 2 * 10**9
"""For stand-ins without a time of their own. APFS updates only an access time that precedes the last change."""
CLOCK_TICK_NS: Final = 20 * 10**6
"""The times of files can lag the clock by this much."""
UNREAD_NS: Final = OLD_ACCESS_NS + 10**17
"""A later access time shows a use. Disks round the old one, so it is not compared exactly."""
FILL_S_MAX: Final = 20.0
"""Well below the time after which the kernel lets the waiting process continue."""
_POLL_S: Final = 0.1
_POLL_S_PER_FILE: Final = 0.0002


class AccessRecording(NamedTuple):
    """Which uses update access times on a disk."""

    files: bool
    folders: bool
    links: bool


def probe_access_times(folder: Path) -> AccessRecording:
    """Try each kind of use in a new subfolder, which stays. Raises OSError."""
    (folder := folder / "probe").mkdir()
    (file := folder / "file").write_bytes(b"probe")
    has_guard = make_guard(link := folder / "link", folder / "missing")
    for path in (file, folder):
        reset_access_time(path, path.stat())
    file.read_bytes()
    os.listdir(folder)
    os.path.exists(link)

    def is_recorded(path: Path) -> bool:
        return read_times(path).accessed_ns > UNREAD_NS

    return AccessRecording(is_recorded(file), is_recorded(folder), has_guard and is_recorded(link))


def probe_leases(folder: Path) -> bool:
    """Whether the disk of a folder can hold placeholders. Raises OSError."""
    placeholders, file = Placeholders(lambda *_: False, folder), folder / "lease"
    try:
        return placeholders.reserve(1) and placeholders.make(b"", file, PathEntry(EntryKind.OMITTED))
    finally:
        placeholders.close()
        file.unlink(missing_ok=True)


def reset_access_time(path: Path, status: os.stat_result) -> None:
    """Prepare a file or folder to record its next read. Raises OSError."""
    os.utime(path, ns=(OLD_ACCESS_NS, status.st_mtime_ns))


def make_guard(path: Path, target: Path) -> bool:
    """Make a link whose access time shows its use, and return whether that worked. Raises FileExistsError."""
    if os.utime not in os.supports_follow_symlinks:
        return False
    try:
        path.symlink_to(target)
    except FileExistsError:
        raise
    except OSError:
        return False
    os.utime(path, ns=(OLD_ACCESS_NS, OLD_CHANGE_NS), follow_symlinks=False)
    return True


class Placeholders:
    """The placeholders of one copy.

    Args:
        fill: writes the content of a path to a descriptor before a deadline; False if it cannot or may not.
        private: the folder that holds the copy.

    Attributes:
        missed: the paths that the last run opened without getting their content.
    """

    def __init__(self, fill: Callable[[bytes, int, float], bool], private: Path) -> None:
        self.missed: list[bytes] = []
        self._fill, self._inside = fill, os.path.join(private, "")
        self._descriptors: dict[bytes, int] = {}
        self._lock = threading.Lock()
        self._stop_run: Callable[[], None] | None = None
        self._thread: threading.Thread | None = None
        self._is_closed = False

    def __contains__(self, path: bytes) -> bool:
        return path in self._descriptors

    def reserve(self, count: int) -> bool:
        """Whether this many more can be made."""
        return file_leases.reserve_descriptors(len(self._descriptors) + count)

    def make(self, path: bytes, file: Path, entry: PathEntry) -> bool:
        """Create one. Returns False, and creates nothing, if the disk has no leases. Raises OSError."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._watch, name="meshwit placeholders", daemon=True)
            self._thread.start()
        descriptor = open_descriptor(file, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        try:
            os.ftruncate(descriptor, entry.size)
            os.chmod(descriptor, entry.mode | 0o400)
            os.utime(descriptor, ns=(OLD_ACCESS_NS, entry.modified_ns))
            is_leased = file_leases.take_lease(descriptor, self._thread.native_id or 0)
        except OSError:
            is_leased = False
        if is_leased:
            self._descriptors[path] = descriptor
        else:
            os.close(descriptor)
            file.unlink()
        return is_leased

    @contextlib.contextmanager
    def serving(self) -> Iterator[Callable[[Callable[[], None]], None]]:
        """React to opens during a run. Yields a function that takes the way to stop the run."""
        self.missed = []
        try:
            yield lambda stop_run: setattr(self, "_stop_run", stop_run)
        finally:
            with self._lock:
                self._stop_run = None
                for path in self._broken():
                    self._give_up(path)

    def has_other_name(self, path: bytes) -> bool:
        """Whether a placeholder that is gone from the copy still exists."""
        return os.fstat(self._descriptors[path]).st_nlink > 0

    def complete(self, path: bytes) -> bool:
        """Fill one that was moved out of the copy. If that fails, it is emptied."""
        if is_filled := self._fill(path, self._descriptors[path], float("inf")):
            self.release(path)
        else:
            self._give_up(path)
        return is_filled

    def release(self, path: bytes) -> None:
        """End the lease of a path, if it has one."""
        if (descriptor := self._descriptors.pop(path, None)) is not None:
            os.close(descriptor)

    def close(self) -> None:
        """End all leases."""
        with self._lock:
            self._is_closed = True
            for path in list(self._descriptors):
                self.release(path)

    def _broken(self) -> list[bytes]:
        return file_leases.select_broken(self._descriptors) if self._descriptors else []

    def _give_up(self, path: bytes) -> None:
        self.missed.append(path)
        os.ftruncate(self._descriptors[path], 0)
        self.release(path)

    def _watch(self) -> None:
        checked_at = time.monotonic()
        while not self._is_closed:
            file_leases.await_break(interval_s := _POLL_S + len(self._descriptors) * _POLL_S_PER_FILE)
            with self._lock:
                if self._stop_run is not None:
                    self._serve(self._stop_run)
                    if time.monotonic() - checked_at >= interval_s:
                        with contextlib.suppress(OSError):
                            self._complete_escaped()
                        checked_at = time.monotonic()

    def _complete_escaped(self) -> None:
        """Renaming and linking break no lease. If the run were killed now, such a file would stay empty for good."""
        for path, descriptor in list(self._descriptors.items()):
            names = os.fstat(descriptor).st_nlink
            if names > 1 or (names and not file_leases.find_path(descriptor).startswith(self._inside)):
                self.complete(path)

    def _serve(self, stop_run: Callable[[], None]) -> None:
        deadline = time.monotonic() + FILL_S_MAX
        for path in self._broken():
            descriptor = self._descriptors[path]
            if self._fill(path, descriptor, deadline) and file_leases.is_awaited(descriptor):
                self.release(path)
            else:
                stop_run()
                self._give_up(path)
