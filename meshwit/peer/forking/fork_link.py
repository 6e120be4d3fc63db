"""The peer's end of a `fork_server`. Nothing here waits, since a server may still be importing, or short of a core."""

import asyncio
import contextlib
import itertools
import marshal
import os
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import psutil

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.peer.exec.process_start import ChildProcess
from meshwit.peer.forking.fork_server import MESSAGE_BYTES_MAX


class RequestedProcess:
    """A `ChildProcess` that may not exist yet. Its `pid` is 0 until then.

    Args:
        descriptors: for the process; the third is its stderr. It keeps copies of them until the process has started.
        place: finds a way to start it. It is called again whenever a server fails to do so, and raises OSError.

    Attributes:
        attempts: how often it has been placed.
        on_start: called once it has its pid, or has ended without one.
    """

    def __init__(self, descriptors: Sequence[int], place: Callable[[RequestedProcess], None]) -> None:
        self.descriptors: list[int] = []
        self.pid = self.attempts = 0
        self.returncode: int | None = None
        self.link: ForkLink | None = None
        self.on_start: Callable[[], None] = lambda: None
        self._place = place
        self._child: ChildProcess | None = None
        try:
            self.descriptors.extend(map(os.dup, descriptors))
        except OSError:
            self._close_descriptors()
            raise

    def place(self) -> None:
        """Have it started, or else end it with the exit code 1."""
        self.attempts, self.link = self.attempts + 1, None
        try:
            self._place(self)
        except OSError as reason:
            with contextlib.suppress(OSError):
                os.write(self.descriptors[2], f"{reason}\n".encode(errors="replace"))
            self._abandon(1)

    def adopt(self, child: ChildProcess) -> None:
        """Stand for a process that was started without a server."""
        self._child = child
        self.note_start(child.pid)

    def note_start(self, pid: int) -> None:
        """Note that the process exists."""
        self.pid = pid
        self.on_start()
        self._close_descriptors()

    def kill(self) -> None:
        """End it. If it is being forked at this moment, it finds its pipes closed."""
        if self.poll() is None and self.pid:
            with contextlib.suppress(OSError):
                os.kill(self.pid, signal.SIGKILL)
        elif self.returncode is None:
            self._abandon(-signal.SIGKILL)

    def _abandon(self, code: int) -> None:
        self.returncode = code
        self.on_start()
        self._close_descriptors()

    def _close_descriptors(self) -> None:
        self.on_start = lambda: None
        while self.descriptors:
            os.close(self.descriptors.pop())

    def poll(self) -> int | None:
        """The exit code, once it has ended. From then on, its pid may belong to another process."""
        if self.returncode is None and self._child is not None:
            self.returncode = self._child.poll()
        elif self.returncode is None and self.link is not None:
            self.link.take_answers()
            if self.pid and self.link is not None:
                self.returncode = self.link.reap(self.pid)
        return self.returncode


class ForkLink:
    """Sends requests to one server. Create it on the loop.

    Attributes:
        process: the server's.
        is_usable: it has refused nothing, and has not ended. Otherwise it ends once it has no process.
        is_ready: it has finished its imports.
        has_failed: it has ended by itself, or could not fork.
        on_answer: receives refusals, and the messages that this class does not know.
    """

    def __init__(self, channel: socket.socket, process: ChildProcess) -> None:
        self.process = process
        self.is_usable, self.is_ready, self.has_failed = True, False, False
        self.on_answer: Callable[[tuple[Any, ...]], None] = lambda _: None
        self._channel, self._loop = channel, asyncio.get_running_loop()
        self._serials = itertools.count()
        self._outbox: deque[tuple[tuple[Any, ...], RequestedProcess | None]] = deque()
        self._requested: dict[int, tuple[RequestedProcess, bool]] = {}
        self._exit_codes: dict[int, int | None] = {}
        """Those of the processes that someone will reap; None while they run."""
        self._unwatched: set[int] = set()
        self._used_at = time.monotonic()
        channel.setblocking(False)
        self._loop.add_reader(channel, self.take_answers)

    @property
    def is_closed(self) -> bool:
        """Whether the server has ended, or was told to."""
        return self._channel.fileno() < 0

    @property
    def idle_s(self) -> float:
        """The time since its last process has ended; 0 while it has one, or is asked for one."""
        is_wanted = any(process.returncode is None for process, _ in self._requested.values())
        return 0.0 if is_wanted or self._exit_codes or self._unwatched else time.monotonic() - self._used_at

    def fork(self, process: RequestedProcess, entry: str, argument: object = None, *, is_watched: bool = True) -> None:
        """Request a process; see `ForkRequest`. Unless it `is_watched`, nobody will poll it."""
        self._requested[serial := next(self._serials)] = process, is_watched
        process.link, self._used_at = self, time.monotonic()
        self._outbox.append((("fork", serial, entry, argument), process))
        self._flush()

    def reap(self, pid: int) -> int | None:
        """Return the exit code of a process if it has ended, and free its pid."""
        code = self._exit_codes[pid]
        if code is None and self.is_closed and not _is_running(pid):  # the server has taken the real code with it
            code = -signal.SIGKILL
        if code is not None:
            del self._exit_codes[pid]
            self._release(pid)
        return code

    def close(self) -> None:
        """Let the server end, and place its open requests anew. Its processes continue."""
        if self.is_closed:
            return
        self._loop.remove_reader(self._channel)
        self._loop.remove_writer(self._channel)
        self._channel.close()
        self._unwatched.clear()
        requested, self._requested, self.is_usable = self._requested, {}, False
        for process, _ in requested.values():
            if process.returncode is None:
                process.place()

    def take_answers(self) -> None:
        """Handle all that the server has sent."""
        while not self.is_closed:
            try:
                data = self._channel.recv(MESSAGE_BYTES_MAX)
            except BlockingIOError:
                return
            except ConnectionResetError:  # it has left requests unread, and its last answers follow
                continue
            if data:
                self._take(marshal.loads(data))
            else:
                self.has_failed = True
                self.close()

    def _take(self, answer: tuple[Any, ...]) -> None:
        match answer:
            case ("ready",):
                self.is_ready, self._used_at = True, time.monotonic()
                self._flush()
            case ("forked", serial, pid):
                process, is_watched = self._requested.pop(serial)
                if process.returncode is None and is_watched:
                    self._exit_codes[pid] = None
                else:
                    self._unwatched.add(pid)
                if process.returncode is None:
                    process.note_start(pid)
            case ("ended", pid, code) if pid in self._exit_codes:
                self._exit_codes[pid] = code
            case ("ended", pid, _):
                self._unwatched.discard(pid)
                self._release(pid)
            case ("refused", serial, _, change):
                self.on_answer(answer)
                self.is_usable, self.has_failed = False, not change
                if (process := self._requested.pop(serial)[0]).returncode is None:
                    process.place()
            case _:
                self.on_answer(answer)

    def _release(self, pid: int) -> None:
        self._used_at = time.monotonic()
        self._outbox.append((("release", pid), None))
        self._flush()

    def _flush(self) -> None:
        if self.is_closed or not self.is_ready:
            return
        self._loop.remove_writer(self._channel)
        while self._outbox:
            message, process = self._outbox[0]
            try:
                if process is None or process.returncode is None:
                    socket.send_fds(self._channel, [marshal.dumps(message, 4)], process.descriptors if process else [])
                else:
                    del self._requested[message[1]]
            except BlockingIOError:
                self._loop.add_writer(self._channel, self._flush)
                return
            except OSError:
                self.has_failed = True
                self._loop.call_soon(self.close)
                return
            self._outbox.popleft()


def _is_running(pid: int) -> bool:
    with contextlib.suppress(psutil.Error):
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    return False
