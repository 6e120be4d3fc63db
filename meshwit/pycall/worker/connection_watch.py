"""Notices when the user's Python code connects to another program, where no view does; see `meshwit.attempts`.

Python's own sockets raise an audit event before they connect, and so does starting one of the table's network tools.
Native code and other programs raise none. Their sockets are looked for while a task runs, and when it fails, so a short
connection can be missed.
"""

import contextlib
import os
import shlex
import socket
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.attempts.causes import Discard, DiscardError
from meshwit.attempts.claims import ClaimKind, ConnectionClaim
from meshwit.attempts.running_task import RunningTask
from meshwit.lazy import lazy_module
from meshwit.model.display_text import one_line
from meshwit.pycall.worker.audit_events import PROGRAM_EVENTS
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.named_paths import network_tools
    from meshwit.system import connections
else:
    network_tools = lazy_module("meshwit.named_paths.network_tools")
    connections = lazy_module("meshwit.system.connections")

_STARTING_S: Final = 1.0
"""A child process exists at the latest this long after its audit event."""
_GAP_MAX: Final = 32
"""A new descriptor gets the lowest free number, so there is hardly one beyond this many unused numbers."""
_WATCHED: Final = PROGRAM_EVENTS | {"socket.connect", "os.fork"}

type _SocketId = tuple[int, int]
"""A descriptor and its inode."""


class ConnectionWatch:
    """Watches the tasks of this process.

    Attributes:
        current: set once a task is watched.
    """

    current: ConnectionWatch | None = None

    def __init__(self) -> None:
        ConnectionWatch.current = self
        self._process = os.getpid()
        self._lock = threading.RLock()
        self._kind, self._means_caller = ClaimKind.IN_PLACE, False
        self._is_watching = self._is_running = self._has_children = False
        self._refusal: Discard | None = None
        self._checked_ports: set[int] = set()
        self._connected: set[_SocketId] = set()
        self._examined = set(_list_sockets())
        self._own_paths: set[str] = set()
        """Those of the Unix sockets that this process or its children listen on. A data loader connects very often."""
        self._has_begun = threading.Event()
        self._began = self._started_child = 0.0
        sys.addaudithook(self._audit)
        threading.Thread(target=self._poll, name="meshwit-connections", daemon=True).start()

    @contextlib.contextmanager
    def loading(self, *, is_remote_call: bool) -> Iterator[None]:
        """Surrounds the loading of a step, whose initializer may leave connections to its tasks."""
        self._is_watching, self._means_caller = True, is_remote_call
        try:
            yield
        finally:
            self._is_watching, self._checked_ports = False, set()

    def watched(self, function: Callable[[Any], Any], *, is_remote_call: bool) -> Callable[[Any], Any]:
        """Wrap the function of a step.

        Args:
            is_remote_call: its tasks are Python calls on another device than their caller's.
        """
        kind, is_first = ClaimKind.PRIVATE if is_remote_call else ClaimKind.IN_PLACE, True

        def call(item: Any) -> Any:
            nonlocal is_first
            self._kind, self._means_caller = kind, is_remote_call
            self._is_watching = self._is_running = True
            self._began = time.monotonic()
            if not self._has_begun.is_set():
                self._has_begun.set()
            try:
                if self._connected or is_first:
                    is_first = False
                    self._check_held()
                value = function(item)
            except BaseException:
                self.look()
                raise
            finally:
                self._is_watching = False
                with self._lock:  # a claim must not arrive during the next task
                    self._is_running = False
                refusal, self._refusal = self._refusal, None
                if refusal is not None:  # the task may have caught the error
                    raise DiscardError(refusal)
            return value

        return call

    def look(self) -> None:
        """Claim the running task if it has a connection that has raised no event."""
        with self._lock:
            if self._is_running and not RunningTask.has_connected and (server := self._find_unseen()):
                RunningTask.has_connected = True
                self._refusal = self._refusal or self._send_claim(server)

    def _poll(self) -> None:
        while self._has_begun.wait():
            time.sleep(connections.choose_pause(time.monotonic() - self._began))
            if not self._is_running:
                self._has_begun.clear()
            with contextlib.suppress(OSError):
                self.look()

    def _check_held(self) -> None:
        with self._lock:
            self._find_unseen()
            self._connected = {found for found in self._connected if _identify(found[0]) == found}
            if self._connected:
                self._claim(None)

    def _find_unseen(self) -> connections.Server | None:
        """Examining a socket takes milliseconds, so each of this process is examined only once, if it can be told."""
        sockets = set(_list_sockets())
        is_new, self._examined = not sockets <= self._examined or SYSTEM.name == "windows", sockets
        if not (is_new or self._has_children):
            return None
        family = connections.list_family(self._process) if self._has_children else [self._process]
        self._has_children = len(family) > 1 or time.monotonic() < self._started_child + _STARTING_S
        found = connections.list_servers(family)
        found = [pair for pair in found if not (pair[1].is_localhost and pair[1].port in RunningTask.own_addresses)]
        self._connected.update(filter(None, (_identify(descriptor) for descriptor, _ in found)))
        return found[0][1] if found else None

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _WATCHED or not self._is_watching or os.getpid() != self._process:
            return
        if event == "socket.connect":
            self._note_connect(*arguments)
            return
        self._has_children, self._started_child = True, time.monotonic()
        if (
            self._is_running
            and event != "os.fork"
            and any(map(network_tools.starts_network_tool, _list_commands(arguments)))
        ):
            with self._lock:
                self._claim(None)

    def _note_connect(self, connection: socket.socket, address: Any) -> None:
        is_internet = connection.family in (socket.AF_INET, socket.AF_INET6)
        if (
            connection.type != socket.SOCK_STREAM
            if is_internet
            else connection.family != getattr(socket, "AF_UNIX", -1)
        ):
            return
        server = connections.Server.parse(address)
        if (
            server.is_service
            or (server.path or (server.port if server.is_localhost else 0)) in RunningTask.own_addresses
        ):
            return
        with self._lock:
            if server.path in self._own_paths:
                return
            if connections.is_another_program(server, self._process):
                self._claim(server)
                self._connected.update(filter(None, [_identify(connection.fileno())]))
            elif self._needs_check(server) and not connections.find_listener(server.port):
                self._claim(server)  # the caller's device may have such a server
            elif server.path and (server.path.startswith("@") or os.path.exists(server.path)):
                self._own_paths.add(server.path)

    def _needs_check(self, server: connections.Server | None) -> bool:
        is_localhost = server is not None and server.is_localhost and server.port not in self._checked_ports
        return self._means_caller and is_localhost

    def _claim(self, server: connections.Server | None) -> None:
        """Raise DiscardError unless the running task may connect."""
        is_first = self._is_running and not RunningTask.has_connected
        if (is_first or self._needs_check(server)) and not self._refusal:
            self._refusal = self._send_claim(server)
            RunningTask.has_connected |= self._is_running and not self._refusal
        if (refusal := self._refusal) is not None:
            self._refusal = refusal if self._is_running else None
            raise DiscardError(refusal)

    def _send_claim(self, server: connections.Server | None) -> Discard | None:
        kind = ClaimKind.CONNECTED if RunningTask.has_connected else self._kind
        claim = ConnectionClaim(kind, obstacle=_find_obstacle() if kind is ClaimKind.PRIVATE else "")
        if server is None or not self._needs_check(server):
            return RunningTask.claim(claim).refusal
        claim = msgspec.structs.replace(claim, port=server.port, listener=connections.find_listener(server.port))
        if (refusal := RunningTask.claim(claim).refusal) is None:
            self._checked_ports.add(server.port)
        return refusal


def _find_obstacle() -> str:
    """A copy of the caller's files cannot change a database there, and the names that it creates exclude nobody."""
    if "_sqlite3" in sys.modules:
        return "connects and uses SQLite, which needs a file view elsewhere"
    name = ForeignFiles.current.find_exclusive_name() if ForeignFiles.current else ""
    return name and f"created {one_line(name, 200)} as if it were a lock, which needs a file view elsewhere"


def _list_commands(arguments: tuple[Any, ...]) -> Iterator[str]:
    """Yield the program and the command in an event that starts one. Its variables are a mapping."""
    for argument in [each for each in arguments if not isinstance(each, int)][:2]:  # `os.spawn` begins with its mode
        if isinstance(argument, list | tuple):
            yield shlex.join(map(os.fsdecode, argument))
        elif isinstance(argument, str | bytes | os.PathLike):
            yield os.fsdecode(argument).replace("\\", "/")


def _identify(descriptor: int) -> _SocketId | None:
    """Return None unless a descriptor is a socket. On Windows, sockets are no descriptors."""
    try:
        status = os.fstat(descriptor)
    except OSError, OverflowError:
        return None
    return (descriptor, status.st_ino) if stat.S_ISSOCK(status.st_mode) else None


def _list_sockets() -> Iterator[_SocketId]:
    """Listing a folder would raise audit events, which other watchers take for the task's."""
    descriptor = last_used = 2
    while SYSTEM.name != "windows" and (descriptor := descriptor + 1) <= last_used + _GAP_MAX:
        with contextlib.suppress(OSError):
            status, last_used = os.fstat(descriptor), descriptor
            if stat.S_ISSOCK(status.st_mode):
                yield descriptor, status.st_ino
