"""The local process that stands for a command: this one, or a launcher that has connected; see `launcher`."""

import contextlib
import os
import queue
import signal
import socket
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from meshwit.client.errors import ExitCode
from meshwit.client.launching import launcher
from meshwit.model.display_text import one_line
from meshwit.system import SYSTEM

_adopted: Final[list[Invocation]] = []


class Invocation:
    """This process.

    Attributes:
        streams: the descriptors of its stdin, stdout and stderr.
        signals: the names of those that it has received.
        wakeups: gets an item with each of them.
    """

    def __init__(self) -> None:
        self.pid, self.streams = os.getpid(), [0, 1, 2]
        self.signals: list[str] = []
        self.wakeups: queue.SimpleQueue[object] = queue.SimpleQueue()

    def catch_signals(self) -> None:
        """Collect signals from now on."""
        launcher.catch_signals(lambda number: self.add_signal(signal.Signals(number).name))

    def add_signal(self, name: str) -> None:
        """Note a signal for the command."""
        self.signals.append(name)
        self.wakeups.put(None)

    @property
    def signal_status(self) -> int:
        """The status of a process that the first signal has ended."""
        return -int(getattr(signal, self.signals[0], signal.SIGTERM))

    def warn(self, message: str) -> None:
        """Write a line to its stderr."""
        with contextlib.suppress(OSError, IndexError):
            os.write(self.streams[2], f"meshwit: {one_line(message, 2000)}\n".encode(errors="backslashreplace"))

    def exit(self, status: int) -> None:
        """End it with an exit code, or by a signal if the status is negative."""
        if status >= 0:
            sys.exit(status)
        launcher.exit_as(status)

    def become(self, arguments: Sequence[str], variables: Mapping[str, str]) -> None:
        """Replace it by a program."""
        launcher.become(arguments, variables)


class LaunchedInvocation(Invocation):
    """A launcher. If it disappears, that counts as SIGKILL. Raises OSError and EOFError."""

    def __init__(self, connection: socket.socket) -> None:
        super().__init__()
        self._connection, self._is_answered = connection, False
        self._closed = threading.Event()
        self.streams = vars(socket)["recv_fds"](connection, 1, 3)[1]
        try:
            self.pid, folder, arguments, variables, self.umask = launcher.receive_frame(connection)
            if len(self.streams) < 3:
                raise OSError("too many files are open")
            connection.sendall(b"\0")
        except OSError, EOFError:
            self.close()
            raise
        self.folder, self.arguments = os.fsdecode(folder), list(map(os.fsdecode, arguments))
        self.variables = {os.fsdecode(name): os.fsdecode(text) for name, text in variables.items()}
        threading.Thread(target=self._receive_signals, name="meshwit signals", daemon=True).start()

    def catch_signals(self) -> None:
        """The launcher does that from the start."""

    def adopt(self) -> None:
        """Give this process the launcher's state, and make it the `current_invocation`. Raises OSError."""
        for place, descriptor in enumerate(self.streams):
            os.dup2(descriptor, place)
        sys.stdout, sys.stderr = (open(place, "w", buffering=1, closefd=False) for place in (1, 2))  # noqa: SIM115
        os.chdir(self.folder)
        os.umask(self.umask)
        os.environ.clear()
        os.environ.update(self.variables)
        sys.argv[1:] = self.arguments
        _adopted.append(self)

    def exit(self, status: int) -> None:
        """As for any invocation. Only the first answer counts."""
        self._answer(int(status))

    def become(self, arguments: Sequence[str], variables: Mapping[str, str], *, waits: bool = False) -> None:
        """As for any invocation. If it `waits`, it returns when the program has ended."""
        encoded = [(os.fsencode(name), os.fsencode(text)) for name, text in variables.items()]
        self._answer((list(map(os.fsencode, arguments)), encoded, waits))
        while waits and not self._closed.wait(0.5) and SYSTEM.process_exists(self.pid):
            pass  # a daemon that it has started would keep the connection open

    def close(self) -> None:
        """Release its streams and the connection."""
        self._close_streams()
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)
        self._connection.close()

    def _close_streams(self) -> None:
        while self.streams:
            os.close(self.streams.pop())

    def _answer(self, answer: object) -> None:
        if not self._is_answered:
            self._is_answered = True
            self._close_streams()
            with contextlib.suppress(OSError):
                launcher.send_frame(self._connection, answer)

    def _receive_signals(self) -> None:
        with contextlib.suppress(OSError, ValueError):
            while number := self._connection.recv(1):
                self.add_signal(signal.Signals(number[0]).name)
        self.add_signal("SIGKILL")
        self._closed.set()


class LauncherThreads:
    """Calls a function with each launcher, on a thread. An exception fails the launcher's command."""

    def __init__(self, handle: Callable[[LaunchedInvocation], None]) -> None:
        self._handle = handle
        self._open: set[socket.socket] = set()
        self._room = threading.Semaphore(SYSTEM.open_files_max() // 6)  # each takes four descriptors

    @property
    def is_busy(self) -> bool:
        """Whether a launcher is being served."""
        return bool(self._open)

    def serve(self, connection: socket.socket) -> None:
        """Start to serve a launcher, as soon as there is room for it."""
        self._room.acquire()
        self._open.add(connection)
        threading.Thread(target=self._serve, args=(connection,), name="meshwit launcher", daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        try:
            with contextlib.suppress(OSError, EOFError), contextlib.closing(LaunchedInvocation(connection)) as launched:
                try:
                    self._handle(launched)
                except Exception as error:
                    launched.warn(str(error) or type(error).__name__)
                    launched.exit(ExitCode.EACH_ERROR)
        finally:
            self._open.remove(connection)
            self._room.release()


def current_invocation() -> Invocation:
    """The process that the user has started."""
    return _adopted[-1] if _adopted else Invocation()
