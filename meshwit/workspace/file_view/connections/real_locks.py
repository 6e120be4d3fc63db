"""Takes the locks of a connected task at the caller, so that they exclude other tasks and programs.

The task's own lock calls work on the view, where they exclude only its other processes. Before such a call may go on,
the real lock of the whole file is taken, and the task is shown the current files. Once it holds no lock on that file
any more, its changes are applied, and the real lock is released.

A shared lock needs no real one, but SQLite reads under a shared lock, and then upgrades it. So:

- The first few shared locks on a writable file get the real lock for a moment, in case an upgrade follows.
- An upgrade without that fails as busy if the file has changed meanwhile. SQLite then starts its transaction again.
- Once a file is known to change, each shared lock gets the real one, or the task could read half of a transaction.

Tasks that only read a database thus work side by side.
"""

import contextlib
import errno
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.connections import list_family
from meshwit.system.mounting import launcher
from meshwit.system.mounting.file_locks import OpenFiles, list_open_files
from meshwit.system.mounting.intercepted_calls import LockCall, LockKind, SlowAnswer
from meshwit.workspace.file_view.connections.route import CallerRoute
from meshwit.workspace.file_view.connections.syncs import TaskSyncs
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.observations import ViewFaultKind
from meshwit.workspace.path_kinds import name_database
from meshwit.workspace.paths import display_path

BUSY_S: Final = 5.0
"""A call that would not wait does so this long. A real lock is held for round trips, a local one for microseconds."""
CHECK_S: Final = 10.0
"""A task with a lock from before its first connection waits this long for the real one, and is stopped."""
UPGRADE_S: Final = 0.1
"""How long a shared lock keeps the real one. If lower, more upgrades fail as busy. If higher, readers wait longer."""
WAL_UPGRADE_S: Final = 3.0
"""The same for a database in WAL mode. Its shared lock lasts as long as the connection, so a late upgrade fails."""
UPGRADES_EXPECTED: Final = 4
"""The shared locks in a row that get the real one. SQLite needs two for its first statement."""
REFRESH_S: Final = 1.0
"""After that, one in this time gets it, so that a task can wait for a change."""
TAKING_S: Final = 3.0
"""A thread is expected to have taken its lock this long after it was allowed to."""
POLL_S_MIN, POLL_S_MAX = 0.001, 0.05
"""Closing a file releases its locks without a call that shows it."""


@dataclass
class _LockedFile:
    """A data file on which the task has made a lock call.

    Attributes:
        is_held: its real lock is.
        is_outdated: the real one came too late to show the current version, since the task had a shared lock.
        is_changing: it has changed while the task had it open, or the task has changed it.
        has_wal: it is a database in WAL mode.
        was_exclusive: the task has had an exclusive lock since the real one was taken.
        takers: when the threads were answered that may not have their locks yet.
        waiting: the number of calls that are being answered.
    """

    is_held: bool = False
    is_outdated: bool = False
    is_changing: bool = False
    has_wal: bool = False
    was_exclusive: bool = False
    shared_left: int = UPGRADES_EXPECTED
    taken_at: float = 0.0
    takers: dict[int, float] = field(default_factory=dict)
    waiting: int = 0


class RealLocks:
    """The locks of the running task.

    Args:
        process: the task's processes are this one and its descendants.
        on_fault: receives the errors of other threads.

    Attributes:
        route: None until the task has connected.
    """

    def __init__(self, syncs: TaskSyncs, process: int, on_fault: Callable[[ViewFaultError], None]) -> None:
        self.route: CallerRoute | None = None
        self._syncs, self._process, self._on_fault = syncs, process, on_fault
        self._files: dict[bytes, _LockedFile] = {}
        self._exclusive: set[bytes] = set()
        self._mutex, self._has_call = threading.RLock(), threading.Event()
        self._is_releasing = False

    def note_call(self, call: LockCall) -> SlowAnswer | None:
        """See `CallHandlers.note_lock`. It never waits."""
        path = name_database(call.path)
        if self.route is None:
            if call.kind is LockKind.EXCLUSIVE:
                self._exclusive.add(path)
            return None
        if (file := self._files.get(path)) is not None:
            file.takers.pop(call.thread, None)
        if call.kind is LockKind.RELEASE:
            self._has_call.set()
            return None
        return partial(self._answer, call, path)

    def list_private(self) -> list[bytes]:
        """Before the first connection: the data that the task has locked exclusively, and holds or has changed."""
        if not self._exclusive:
            return []
        locks = self._look(self._exclusive).locks
        found = (path for path in self._exclusive.copy() if locks.get(path) or self._syncs.has_changed(path))
        return sorted(filter(self._syncs.is_data_file, found))

    def make_real(self, route: CallerRoute, locked: Iterable[bytes], shared: Iterable[bytes]) -> None:
        """Before the first connection: take the real locks, and apply the changes so far. Raises ViewFaultError.

        Args:
            locked: the result of `list_private`.
            shared: further files that other tasks must see, even if they are open.
        """
        with self._mutex:
            existing = [path for path in locked if not self._syncs.is_new(path)]
            for path in existing:
                self._take_before_connecting(route, path)
            self._sync(route, [*locked, *shared])
            for path in set(locked) - set(existing):
                self._take_before_connecting(route, path)

    def _take_before_connecting(self, route: CallerRoute, path: bytes) -> None:
        until = time.monotonic() + CHECK_S
        if not self._await_lock(route, path, lambda: time.monotonic() < until):
            raise ViewFaultError(ViewFaultKind.SHARED, f"locked {display_path(path)}, as another program did", path)
        self._files[path] = _LockedFile(is_held=True, was_exclusive=True)

    def begin(self, route: CallerRoute) -> None:
        """Note that the task has connected."""
        with self._mutex:
            self.route = route
            self._start_releasing()

    def forget(self) -> None:
        """End a task that has not tried to connect."""
        self._exclusive = set()

    def finish(self, route: CallerRoute, *, has_open_files: bool) -> None:
        """End a task, and release its locks. With `has_open_files`, its process keeps files open for writing."""
        with self._mutex:
            held = [path for path, file in self._files.items() if file.is_held]
            try:
                if self.route is not None and (held or has_open_files):
                    self._syncs.sync(route, held=held, unfinished=set())
            except ViewFaultError as error:
                self._on_fault(error)
            finally:
                self.route, self._files, self._exclusive = None, {}, set()
                with contextlib.suppress(ViewFaultError):  # then the peer has released them
                    if held:
                        route.unlock(held)

    # --- taking ----------------------------------------------------------------------------------------------------

    def _answer(self, call: LockCall, path: bytes) -> int:
        try:
            with self._mutex:
                route = self.route
                if route is None or not (path in self._files or self._syncs.is_data_file(path)):
                    return 0
                file = self._files.setdefault(path, _LockedFile())
                file.waiting += 1
                file.has_wal |= call.path == path + b"-shm"
            try:
                return self._take(route, call, path, file)
            finally:
                with self._mutex:
                    file.waiting -= 1
                    file.takers[call.thread] = time.monotonic()
                    self._start_releasing()
        except ViewFaultError as error:
            self._on_fault(error)
            return errno.ENOLCK

    def _take(self, route: CallerRoute, call: LockCall, path: bytes, file: _LockedFile) -> int:
        is_exclusive = call.kind is LockKind.EXCLUSIVE
        if is_exclusive:
            file.shared_left = UPGRADES_EXPECTED
        if (file.is_held and not file.is_outdated) or not (is_exclusive or self._may_upgrade(call, file)):
            file.was_exclusive |= is_exclusive
            return 0
        with self._mutex:
            if self._syncs.is_new(path):  # its folder may be new too
                self._sync(route, [path])
        until = time.monotonic() + BUSY_S
        if not self._await_lock(route, path, lambda: call.is_pending() and (call.waits or time.monotonic() < until)):
            return errno.EAGAIN
        with self._mutex:
            if self.route is None:  # the task has ended
                route.unlock([path])
                return errno.EINTR
            file.is_held, file.was_exclusive, file.taken_at = True, is_exclusive, time.monotonic()
            has_missed_change = path in self._look([path]).locks and not self._syncs.is_current(path)
            file.is_changing |= has_missed_change
            file.is_outdated = has_missed_change and not call.waits
            if file.is_outdated and file.has_wal:
                detail = f"had {display_path(path)} open in WAL mode while another task changed it"
                raise ViewFaultError(ViewFaultKind.SHARED, detail, path)
            if file.is_outdated:
                return errno.EAGAIN if is_exclusive else 0
            self._sync(route, [])
            if call.path == path:
                file.is_changing |= self._syncs.renew(path, link := b"/proc/%d/fd/%d" % (call.thread, call.descriptor))
                file.has_wal |= call.kind is LockKind.SHARED and not call.waits and _has_wal_header(link)
        return 0

    def _may_upgrade(self, call: LockCall, file: _LockedFile) -> bool:
        """Decide whether a shared lock gets the real one."""
        if file.is_changing:
            return True
        if not _is_writable(call):
            return False
        file.shared_left -= 1
        return file.shared_left >= 0 or time.monotonic() - file.taken_at > REFRESH_S

    def _await_lock(self, route: CallerRoute, path: bytes, may_wait: Callable[[], bool]) -> bool:
        while True:
            try:
                route.lock(path)
            except BlockingIOError:
                if not may_wait():
                    return False
            except OSError as reason:
                detail = f"could not lock {display_path(path)} at the caller ({reason.strerror})"
                raise ViewFaultError(ViewFaultKind.SPECIAL, detail, path) from None
            else:
                return True

    def _sync(self, route: CallerRoute, further: Iterable[bytes]) -> None:
        held = {*further, *(path for path, file in self._files.items() if file.is_held)}
        # The kernel reports in the background that a file was closed, so only the processes show what is open.
        self._syncs.sync(route, held=held, unfinished=self._look(()).paths - held)

    def _look(self, paths: Iterable[bytes]) -> OpenFiles:
        """The locks on the journals of a database count as locks on it."""
        examined = {path + ending for path in paths for ending in (b"", b"-shm")}
        found, locks = list_open_files(list_family(self._process), examined), dict[bytes, bool]()
        for path, is_exclusive in found.locks.items():
            locks[name_database(path)] = locks.get(name_database(path), False) or is_exclusive
        return found._replace(locks=locks)

    # --- releasing -------------------------------------------------------------------------------------------------

    def _start_releasing(self) -> None:
        self._has_call.set()
        if not self._is_releasing and any(file.is_held for file in self._files.values()):
            self._is_releasing = True
            threading.Thread(target=self._release_in_time, name="meshwit-locks", daemon=True).start()

    def _release_in_time(self) -> None:
        pause_s = POLL_S_MIN
        while True:
            pause_s = POLL_S_MIN if self._has_call.wait(pause_s) else min(2 * pause_s, POLL_S_MAX)
            self._has_call.clear()
            with self._mutex:
                if self.route is not None:
                    self._release_unused(self.route)
                if self.route is None or not any(file.is_held for file in self._files.values()):
                    self._is_releasing = False
                    return

    def _release_unused(self, route: CallerRoute) -> None:
        # In this order, a thread that gets its lock meanwhile is seen in one of the two.
        held = {path: file for path, file in self._files.items() if file.is_held and not _is_being_taken(file)}
        locks = self._look(held).locks
        if not (unused := [path for path, file in held.items() if not self._is_needed(path, file, locks.get(path))]):
            return
        try:
            if any(held[path].was_exclusive for path in unused):
                for path in unused:
                    held[path].is_changing |= self._syncs.has_changed(path)
                self._sync(route, [])
            route.unlock(unused)
        except ViewFaultError as error:
            self._on_fault(error)
            with contextlib.suppress(ViewFaultError):
                route.unlock(unused)
        for path in unused:
            held[path].is_held = False

    def _is_needed(self, path: bytes, file: _LockedFile, is_exclusive: bool | None) -> bool:
        """Whether the task needs a real lock, given its own on that file; None if it has none."""
        if is_exclusive is None:
            return False
        may_upgrade = time.monotonic() - file.taken_at < (WAL_UPGRADE_S if file.has_wal else UPGRADE_S)
        return is_exclusive or file.is_changing or may_upgrade or self._syncs.has_changed(path)


def _is_writable(call: LockCall) -> bool:
    """The mode of a link in `/proc` shows how its file was opened."""
    with contextlib.suppress(OSError):
        return bool(os.lstat(b"/proc/%d/fd/%d" % (call.thread, call.descriptor)).st_mode & 0o200)
    return False


def _has_wal_header(link: bytes) -> bool:
    """See sqlite.org/fileformat.html."""
    with contextlib.suppress(OSError), open(link, "rb", buffering=0) as file:
        header = file.read(20)
        return header.startswith(b"SQLite format 3\0") and header.endswith(b"\2")
    return False


def _is_being_taken(file: _LockedFile) -> bool:
    for thread, answered_at in list(file.takers.items()):
        if time.monotonic() - answered_at > TAKING_S or not _may_be_locking(thread):
            file.takers.pop(thread, None)
    return bool(file.waiting or file.takers)


def _may_be_locking(thread: int) -> bool:
    """False if a thread has ended, or sleeps in another call than one for a lock."""
    try:
        with open(f"/proc/{thread}/syscall", "rb", buffering=0) as file:
            call = file.read(32).partition(b" ")[0].strip()
    except OSError:
        return False
    machine = os.uname().machine
    return call in (b"running", b"%d" % launcher.FLOCK[machine], b"%d" % launcher.FCNTL[machine])
