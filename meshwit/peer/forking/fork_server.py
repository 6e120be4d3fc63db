"""The loop of a process that forks on request. It has no thread.

    ("fork", serial, entry, argument), with descriptors
                        -> ("forked", serial, pid), and later ("ended", pid, exit code)
                        or ("refused", serial, argument, what has changed); that is empty if the fork has failed
    ("release", pid)    -> nothing

It begins with ("ready",). It reaps a process only once that is released, so that the pid stays reserved as that of a
direct child would. `multiprocessing` has such a server too, but that reaps at once and imports the main module.
"""

import importlib
import marshal
import os
import select
import signal
import socket
import sys
import traceback
import warnings
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

MESSAGE_BYTES_MAX: Final = 1 << 16
_DESCRIPTORS_MAX: Final = 16


class ForkRequest(NamedTuple):
    """What a new process is to do.

    Attributes:
        entry: `module:function`, which is called with the descriptors. It returns only in a process that is to become a
            worker process, with its lifeline.
        argument: for the server's `find_change`.
    """

    entry: str
    argument: Any
    descriptors: Sequence[int]


class OnDemand(NamedTuple):
    """A service for which one process is forked whenever its socket has a message and none is running."""

    socket: socket.socket
    run: Callable[[], None]


def send_answer(channel: socket.socket, *answer: Any) -> None:
    """Send a message to the peer. Raises OSError."""
    channel.send(marshal.dumps(answer, 4))


class ForkServer:
    """Serves one channel.

    Args:
        find_change: returns what makes this process outdated for the argument of a request, which is then refused.
    """

    def __init__(
        self, channel: socket.socket, find_change: Callable[[Any], str] = lambda _: "", service: OnDemand | None = None
    ) -> None:
        self._channel, self._find_change, self._service = channel, find_change, service
        self._running: set[int] = set()
        self._service_pid = 0
        self._wake, self._waker = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(self._waker, warn_on_full_buffer=False)
        # Python writes to the wakeup descriptor only for signals that have a handler.
        self._former_handler = signal.signal(signal.SIGCHLD, lambda *_: None)

    def serve(self) -> int:
        """Answer requests until the channel is closed. Returns only in a worker process, with its lifeline."""
        try:
            send_answer(self._channel, "ready")
            while (request := self._handle_event()) is None:
                pass
        except OSError:  # the peer has ended
            os._exit(0)
        module, _, name = request.entry.partition(":")
        try:
            return int(getattr(importlib.import_module(module), name)(request.descriptors))
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    def _handle_event(self) -> ForkRequest | None:
        """Returns a request only in the process that was forked for it."""
        sources: list[int | socket.socket] = [self._wake, self._channel]
        if self._service and not self._service_pid:
            sources.append(self._service.socket)
        ready = select.select(sources, [], [])[0]
        if self._wake in ready:
            os.read(self._wake, 4096)
            self._report_exits()
        elif self._channel in ready:
            data, descriptors, _, _ = socket.recv_fds(self._channel, MESSAGE_BYTES_MAX, _DESCRIPTORS_MAX)
            match marshal.loads(data) if data else None:
                case ("fork", serial, entry, argument):
                    return self._fork_for(serial, ForkRequest(entry, argument, descriptors))
                case ("release", pid):
                    os.waitpid(pid, 0)
                case _:
                    os._exit(0)
        else:
            self._start_service()
        return None

    def _fork_for(self, serial: int, request: ForkRequest) -> ForkRequest | None:
        if (change := self._find_change(request.argument)) or (pid := self._fork()) < 0:
            send_answer(self._channel, "refused", serial, request.argument, change)
        elif pid:
            self._running.add(pid)
        else:
            # The child answers itself, once it has the process group by which the pool may kill it.
            send_answer(self._channel, "forked", serial, os.getpid())
            self._channel.close()
            if self._service:
                self._service.socket.close()
            for descriptor in request.descriptors:
                os.set_inheritable(descriptor, False)
            importlib.invalidate_caches()
            return request
        for descriptor in request.descriptors:
            os.close(descriptor)
        return None

    def _start_service(self) -> None:
        assert self._service is not None
        if (pid := self._fork()) < 0:
            self._service.socket.recv(1)  # its sender must not wait
        elif pid:
            self._service_pid = pid
        else:
            self._channel.close()
            try:
                self._service.run()
            finally:
                os._exit(0)

    def _fork(self) -> int:
        """As `os.fork`, but returns -1 if that fails. The child has its own session, and nothing of the loop."""
        try:
            pid = fork_quietly()
        except OSError:
            return -1
        if not pid:
            os.setsid()
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, self._former_handler or signal.SIG_DFL)
            os.close(self._wake)
            os.close(self._waker)
        return pid

    def _report_exits(self) -> None:
        if self._service_pid and os.waitpid(self._service_pid, os.WNOHANG)[0]:
            self._service_pid = 0
        for pid in list(self._running):
            if ended := os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                self._running.remove(pid)
                code = ended.si_status if ended.si_code == os.CLD_EXITED else -ended.si_status
                send_answer(self._channel, "ended", pid, code)


def fork_quietly() -> int:
    """As `os.fork`, without the warning about threads. `import_safety` has checked those that there are."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return os.fork()


def adopt_streams(descriptors: Sequence[int]) -> int:
    """The entry of a worker process, whose descriptors are its standard streams and its lifeline."""
    *streams, lifeline = descriptors
    for number, descriptor in enumerate(streams):
        os.dup2(descriptor, number)
        os.close(descriptor)
    return lifeline
