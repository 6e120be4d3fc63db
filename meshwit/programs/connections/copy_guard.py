"""Checks a run in a copy before its first connection, on Linux.

A copy has no way to the caller's files, so a lock that a connected run takes is kept by the job's leader, until that
run ends. The next holder gets the files that the earlier ones have written. This concerns only the runs that were
connected when the first lock was taken, since later ones work in place.
"""

import contextlib
import errno
import os
import stat
import sys
import threading
from collections.abc import Callable
from functools import cache, partial
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.attempts.claims import PATHS_MAX, ClaimKind, ConnectionClaim
from meshwit.programs.connections.run_claims import RunClaims
from meshwit.system.connections import find_listener, is_another_program, list_family
from meshwit.system.mounting import launcher
from meshwit.system.mounting.calling_programs import needs_new_folder
from meshwit.system.mounting.file_locks import list_open_files
from meshwit.system.mounting.intercepted_calls import (
    CallHandlers,
    ConnectCall,
    LockCall,
    LockKind,
    SlowAnswer,
    answer_calls,
    answer_elsewhere,
)
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.interrupted_runs import WrittenNames
from meshwit.workspace.path_kinds import name_database
from meshwit.workspace.paths import display_path, status_of

LEFTOVERS_S: Final = 0.1
"""A process that is still there this long after its run has ended is a server, such as gpg-agent."""


@cache
def can_intercept() -> bool:
    """Whether the kernel lets this process hold back the calls of others. Within a run, it does not."""
    found = []

    def probe() -> None:
        with contextlib.suppress(OSError):
            os.close(_install_filter())
            found.append(True)

    (thread := threading.Thread(target=probe)).start()
    thread.join()
    return bool(found)


def _install_filter() -> int:
    kinds = launcher.CONNECTIONS | launcher.CREATIONS
    if os.geteuid() == 0:
        with contextlib.suppress(PermissionError):
            return launcher.install_filter(kinds)
    launcher.forgo_privileges()
    return launcher.install_filter(kinds | launcher.PROGRAMS)


class CopyGuard:
    """Guards one run. Close it after that.

    Args:
        has_missed: returns whether the run is known not to count, apart from what its copy shows.
        job: see `RunRequest`.
        is_remote: `localhost` is not the caller's device.
        may_be_stale: see `ConnectionClaim`.

    Attributes:
        appended: the paths in the copy that the run has opened to append.
        reported: those that it has reported as shared.
        privileged: a program that the run has tried to start, and that would have gained privileges.
    """

    def __init__(
        self,
        claims: RunClaims,
        workspace: Workspace,
        has_missed: Callable[[], bool],
        job: str,
        *,
        is_remote: bool,
        may_be_stale: bool,
    ) -> None:
        self._stop_run: Callable[[], None] = lambda: None
        self.appended: set[bytes] = set()
        self.privileged = b""
        self._claims, self._workspace, self._has_missed = claims, workspace, has_missed
        self._is_remote, self._may_be_stale = is_remote, may_be_stale
        self._inside = os.path.realpath(os.fsencode(workspace.folder)) + b"/"
        self._locked: set[bytes] = set()
        self._exclusive: set[bytes] = set()
        self._folders: set[bytes] = set()
        self.reported: set[bytes] = set()
        self._checked_ports: set[int] = set()
        self._names = WrittenNames(workspace.private)
        self._names.job = job
        self._checking, self._has_ended = threading.Lock(), False
        self._installed, self._notifications = threading.Event(), -1
        # A thread that is started by the guarded one would wait for its own answers.
        self._server = threading.Thread(target=self._serve, name="meshwit-calls", daemon=True)
        self._server.start()

    def install(self) -> None:
        """Guard all that the calling thread starts, for good. Raises OSError."""
        self._notifications = _install_filter()
        self._installed.set()

    def note_start(self, stop_run: Callable[[], None]) -> None:
        """Take the way to kill the run, which may have been refused something already."""
        self._stop_run = stop_run
        if self._claims.refusal:
            self._stop(None)

    def close(self) -> None:
        """End the run. The processes that have outlived it go on unchecked."""
        with self._checking:
            self._has_ended = True
        # A folder that it has kept around its first connection may have been a lock, but was a private one.
        if self._claims.has_connected and (removed := self._folders - self._select_present(self._folders)):
            self._claims.connect(ConnectionClaim(ClaimKind.CONNECTED, sorted(removed)[:PATHS_MAX]))
        self._installed.set()
        self._server.join(LEFTOVERS_S)
        self._names.clear()
        self._names.close()
        if self._notifications >= 0:
            if self._server.is_alive():  # without an answer, their calls would fail once this process has ended
                answer_elsewhere(self._notifications)
            os.close(self._notifications)

    def _serve(self) -> None:
        self._installed.wait()
        handlers = CallHandlers(
            self._may_connect,
            self._note_lock,
            note_open=self._note_open,
            note_folder=self._note_folder,
            may_start=self._may_start,
        )
        if self._notifications >= 0:
            answer_calls(os.dup(self._notifications), handlers)

    def _shorten(self, path: bytes) -> bytes:
        """Return a path relative to the copy; empty if it is outside."""
        path = os.path.normpath(path)
        return path[len(self._inside) :] if path.startswith(self._inside) else b""

    def _note_open(self, path: bytes, flags: int) -> None:
        if not (name := self._shorten(path)) or self._has_ended:
            return
        if flags & os.O_EXCL:
            self._exclusive.add(name)
        elif name not in self.appended:
            self.appended.add(name)
            status = status_of(file := self._workspace.locate(name))
            if (size := status.st_size if status else 0) == 0 or size == self._workspace.entry(name).size:
                self._names.add(file, name, 0o666, 0, appended_from=size)

    def _note_folder(self, path: bytes, thread: int) -> None:
        if not self._claims.has_connected and (name := self._shorten(path)) and not os.path.lexists(path):
            (self._exclusive if needs_new_folder(thread) else self._folders).add(name)

    def _may_start(self, path: bytes) -> bool:
        if self._has_ended or not _gains_privileges(path):
            return True
        self.privileged = path
        detail = f"started {display_path(path)}, which needs privileges"
        return self._claims.has_connected or self._stop(Discard(DiscardReason.PRIVILEGES, detail))

    def _may_connect(self, call: ConnectCall) -> bool:
        server, claims = call.server, self._claims
        with self._checking:
            if claims.refusal and not claims.has_connected:
                return False
            is_new_port = self._is_remote and server.is_localhost and server.port not in self._checked_ports
            if self._has_ended or (claims.has_connected and not is_new_port):
                return True
            is_another = is_another_program(server, os.getpid())
            # The run may have started a server of its own, on a port that is taken on the caller's device.
            if is_new_port and (is_another or not find_listener(server.port)):
                claim = ConnectionClaim(ClaimKind.PORT, port=server.port, listener=find_listener(server.port))
                if refusal := claims.send(claim).refusal:
                    return self._stop(refusal)
                self._checked_ports.add(server.port)
            return claims.has_connected or not is_another or self._check()

    def _check(self) -> bool:
        progress = self._workspace.inspect()
        if progress.has_missed or self._has_missed():
            return self._stop(Discard(DiscardReason.UNSENT, "used more than was in its copy"))
        examined = {self._inside + path + ending for path in self._locked.copy() for ending in (b"", b"-shm")}
        locks = list_open_files(list_family(os.getpid())[1:], examined).locks if examined else {}
        held = {name_database(self._shorten(path)) for path, is_exclusive in locks.items() if is_exclusive}
        written = (path for path in self._locked.copy() if path not in progress.unchanged and self._has_content(path))
        created, self._folders = self._select_present(self._exclusive), self._select_present(self._folders)
        self.reported = {*held, *written, *created, *(set(progress.updated) - self.appended)}
        shared, folders = sorted(self.reported)[:PATHS_MAX], sorted(self._folders)[:PATHS_MAX]
        claim = ConnectionClaim(shared=shared, folders=folders, may_be_stale=self._may_be_stale)
        if self._claims.connect(claim).refusal:
            return self._stop(None)
        self._names.note_connection()
        return True

    def _select_present(self, paths: set[bytes]) -> set[bytes]:
        return {path for path in paths.copy() if os.path.lexists(self._inside + path)}

    def _has_content(self, path: bytes) -> bool:
        with contextlib.suppress(OSError):
            return os.path.isfile(self._inside + path) and os.path.getsize(self._inside + path) > 0
        return False

    def _stop(self, refusal: Discard | None) -> bool:
        """End the attempt, unless it has connected. Returns False, which refuses the call."""
        self._claims.refusal = self._claims.refusal or refusal
        if not self._claims.has_connected:
            self._stop_run()
        return False

    def _note_lock(self, call: LockCall) -> SlowAnswer | None:
        path = name_database(self._shorten(call.path))
        if call.kind is LockKind.RELEASE or not path or path in self.reported or self._has_ended:
            return None
        # Whoever looks into a database that is still empty is about to fill it, and could not wait for the lock then.
        is_new = self._claims.has_connected and not self._has_content(path)
        if not (call.kind is LockKind.EXCLUSIVE or is_new) or not os.path.lexists(call.path):
            return None
        self._locked.add(path)
        return partial(self._await_lock, call, path) if self._claims.has_connected else None

    def _await_lock(self, call: LockCall, path: bytes) -> int:
        with self._checking:
            if path in self.reported:  # another thread has asked meanwhile
                return 0
            if (answer := self._claims.connect(ConnectionClaim(ClaimKind.LOCKING, [path]))).refusal or self._has_ended:
                return errno.ENOLCK
            self.reported.add(path)
            # One that takes its turn has the current files already.
            renewed = self._workspace.receive(answer.files) if self._may_be_stale else []
        # SQLite has read under a shared lock. If it finds the database busy, it starts its transaction again.
        examined = {self._inside + path + ending for ending in (b"", b"-shm")}
        is_upgrade = path in renewed and list_open_files(list_family(os.getpid())[1:], examined).locks
        return errno.EAGAIN if is_upgrade and not call.waits else 0


def _gains_privileges(program: bytes) -> bool:
    with contextlib.suppress(OSError):
        status = os.stat(program)
        sets_user = status.st_mode & stat.S_ISUID and status.st_uid != os.geteuid()
        sets_group = status.st_mode & stat.S_ISGID and status.st_gid not in (os.getegid(), *os.getgroups())
        return bool(os.geteuid() and (sets_user or sets_group or os.getxattr(program, "security.capability")))
    return False
