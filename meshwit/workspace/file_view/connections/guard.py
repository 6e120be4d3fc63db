"""Checks a task in a view before its first connection."""

import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.claims import PATHS_MAX, ClaimKind, ConnectionClaim
from meshwit.system.connections import find_listener, is_another_program, list_family, list_socket_inodes
from meshwit.system.mounting.intercepted_calls import ConnectCall
from meshwit.workspace.file_view.connections.real_locks import RealLocks
from meshwit.workspace.file_view.connections.route import CallerRoute
from meshwit.workspace.file_view.connections.syncs import TaskSyncs, ViewParts
from meshwit.workspace.file_view.queries import ViewFaultError


class ConnectionGuard:
    """Guards the tasks of one view, one after another.

    Args:
        process: the tasks' processes are this one and its descendants.
        is_outside: whether a path leads out of the mount, where alone the socket of another program can be.
        on_fault: notes why the attempt does not count.

    Attributes:
        route: that of the running task. The view's owner must set it.
        on_connect: called with the host of each connection to another program; it is empty for a Unix socket.
        on_first_connection: called once for each task that connects, with the view's lock held.
    """

    def __init__(
        self,
        view: ViewParts,
        process: int,
        is_outside: Callable[[bytes], bool],
        on_fault: Callable[[ViewFaultError], None],
    ) -> None:
        self.route: CallerRoute
        self.on_connect: Callable[[str], None] = lambda _: None
        self.on_first_connection: Callable[[], None] = lambda: None
        self._layer, self._view_lock, self._process = view.layer, view.lock, process
        self._is_outside, self._on_fault = is_outside, on_fault
        self._syncs = TaskSyncs(view, process)
        self.locks = RealLocks(self._syncs, process, on_fault)
        self._checking = threading.Lock()
        self._checked_ports: set[int] = set()
        self._sockets: set[int] = set()
        self._folders: set[bytes] = set()
        self._is_active = False

    @property
    def has_connected(self) -> bool:
        """Whether the running task has."""
        return self._layer.record.observed.has_connected

    def may_connect(self, call: ConnectCall) -> bool:
        """See `CallHandlers`."""
        server = call.server
        if server.path.startswith("/") and not self._is_outside(server.path.encode(errors="surrogateescape")):
            return True
        try:
            if server.is_localhost and server.port not in self._checked_ports:
                self._check_port(call)
            if not is_another_program(server, self._process):
                return True
        except ViewFaultError as error:
            self._on_fault(error)
            return False
        self._sockets.add(call.inode)
        self.on_connect(server.host)
        return self.check()

    def _check_port(self, call: ConnectCall) -> None:
        # The task may have started a server of its own, on a port that is taken on the caller's device.
        if is_another_program(call.server, self._process) or not find_listener(call.server.port):
            self.route.check_port(call.server.port)
            self._checked_ports.add(call.server.port)

    def check(self) -> bool:
        """Let the running task count as connected, unless it must be stopped. Returns whether it does."""
        with self._checking:
            if not self.has_connected and not self._layer.record.observed.fault:
                self._is_active = True
                try:
                    self._check()
                except ViewFaultError as error:
                    self._layer.record.observed.was_stopped = not self._layer.record.observed.fault
                    self._on_fault(error)
            return self.has_connected

    def _check(self) -> None:
        route, locked, found = self.route, self.locks.list_private(), self._syncs.find_coordination()
        shorten = self._layer.record.observed.shorten
        shared = sorted({*locked, *found.shared})[:PATHS_MAX]
        self._folders = set(found.folders[:PATHS_MAX])
        kind = ClaimKind.LOCKING if route.is_final else ClaimKind.PRIVATE
        route.claim(ConnectionClaim(kind, list(map(shorten, shared)), list(map(shorten, self._folders))))
        # The claim may have waited for other tasks, so the files are compared only now.
        if shared:
            self.locks.make_real(route, locked, found.shared)
        elif not route.is_final:
            self._syncs.check(route)
        with self._view_lock:
            record = self._layer.record
            if not record.observed.fault:
                record.note_connection()
                self.on_first_connection()
        if self.has_connected:
            self.locks.begin(route)

    def holds_connection(self) -> bool:
        """Whether a process still has a socket with which an earlier task has connected."""
        if self._sockets:
            self._sockets &= list_socket_inodes(list_family(self._process))
        return bool(self._sockets)

    def disown(self) -> None:
        """Note that the connections so far were made outside any task, as by an initializer."""
        self.finish(has_open_files=False)
        with self._view_lock:
            self._layer.record.observed.has_connected = self._layer.source.follows_changes = False

    def finish(self, *, has_open_files: bool) -> None:
        """Call it when a task has ended, before its changes are collected; see `RealLocks.finish`."""
        with self._checking:
            if self._is_active:
                self._report_removed_folders()
                self.locks.finish(self.route, has_open_files=has_open_files)
            else:
                self.locks.forget()
            self._checked_ports, self._folders, self._is_active = set(), set(), False

    def _report_removed_folders(self) -> None:
        """A folder that the task has kept around its first connection may have been a lock, but was a private one."""
        record = self._layer.record
        if self.has_connected and (removed := self._folders.intersection(record.transient)):
            try:
                self.route.claim(ConnectionClaim(ClaimKind.CONNECTED, list(map(record.observed.shorten, removed))))
            except ViewFaultError as error:
                self._on_fault(error)
