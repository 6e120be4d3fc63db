"""Owns the fork server of this device, and starts worker processes from it, in views too."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import psutil

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.peer.exec import process_start
from meshwit.peer.forking.fork_link import ForkLink, RequestedProcess
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.mounting.launcher_client import build_command
from meshwit.workspace.file_view.call_protocol import ViewedPython, ViewOrder

IDLE_S: Final = 600.0
"""A server or template without a process ends after this time."""
FREE_SHARE_MIN: Final = 0.1
"""With less of the device's memory available, it ends at the next check."""
CHECK_S: Final = 10.0
ATTEMPTS_MAX: Final = 2
"""The servers that are asked for one process, before it starts without one."""
WORKER_ENTRY: Final = "meshwit.peer.forking.fork_server:adopt_streams"
_VIEW_SERVER_ENTRY: Final = "meshwit.workspace.file_view.call_server:serve_view"
_STREAMS: Final = 3
_EXIT_POLL_S, _EXIT_S = 0.002, 2.0


class ProcessSources:
    """Use it on one loop, and close it there.

    Args:
        modules: what the device's server imports.
    """

    def __init__(self, modules: Sequence[str]) -> None:
        self._modules = modules
        self._server: ForkLink | None = None
        self._state: object = None
        self._links: list[ForkLink] = []
        self._check_timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    async def close(self) -> None:
        """End all servers and templates. Call it once their processes have ended."""
        self._is_closed = True
        if self._check_timer is not None:
            self._check_timer.cancel()
        for link in reversed(self._links):
            self.end(link)
        give_up = asyncio.get_running_loop().time() + _EXIT_S
        while self._drop_ended() and asyncio.get_running_loop().time() < give_up:
            await asyncio.sleep(_EXIT_POLL_S)

    # --- processes -------------------------------------------------------------------------------------------------

    def start_worker(self, _directory: Path, descriptors: Sequence[int]) -> RequestedProcess:
        """A `Fork` for an ordinary worker process."""
        (process := RequestedProcess(descriptors, self.place_worker)).place()
        return process

    def place_worker(self, process: RequestedProcess) -> None:
        """Start a requested worker process without a template."""
        try:
            self.fork(process, WORKER_ENTRY)
        except OSError:
            if self._is_closed:
                raise
            process.adopt(process_start.launch(process.descriptors))

    def fork(self, process: RequestedProcess, entry: str, *, is_watched: bool = True) -> None:
        """Request a process from the device's server, which is started if need be. Raises OSError."""
        if process.attempts > ATTEMPTS_MAX or self._is_closed:
            raise OSError("the fork server has ended")
        state = _describe_state()
        if self._server is not None and state != self._state:
            self._server.is_usable = False
        if self._server is None or not self._server.is_usable:
            self._server, self._state = self.open_link(self._start_server), state
        self._server.fork(process, entry, is_watched=is_watched)

    def _start_server(self, channel: int) -> process_start.ChildProcess:
        return subprocess.Popen(
            [sys.executable, "-P", "-m", process_start.WORKER_MODULE, process_start.FORK_SERVER, *self._modules],
            stdin=channel,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            **SYSTEM.python_options(process_start.worker_variables(None)),
        )

    def start_viewed(
        self,
        python: ViewedPython,
        descriptors: Sequence[int],
        fork: Callable[[RequestedProcess], bool] = lambda _: False,
    ) -> RequestedProcess:
        """Start a process with the caller's Python in a new view, and the server of that view. Raises OSError.

        Args:
            descriptors: its standard streams, and one for `worker_main`.
            fork: has a template fork the process, and returns whether it will. If not, it starts as a launcher.
        """
        with contextlib.ExitStack() as theirs, contextlib.ExitStack() as ours:
            for_launcher, launchers_end, for_worker, workers_end = *socket.socketpair(), *socket.socketpair()
            for stack, end in (
                (theirs, launchers_end),
                (theirs, workers_end),
                (ours, for_launcher),
                (ours, for_worker),
            ):
                stack.enter_context(end)
            flag = ours.enter_context(_open_temporary(python.scratch, b"\0"))
            added = launchers_end.fileno(), workers_end.fileno(), flag
            process = RequestedProcess([*descriptors, *added], lambda it: None if fork(it) else _start_launcher(it))
            kept = ours.pop_all()

        def start_server() -> None:
            with kept, contextlib.suppress(OSError):  # the process finds its sockets closed, and ends
                if process.pid:
                    self._start_view_server(python, process, flag, for_launcher.fileno(), for_worker.fileno())

        process.on_start = start_server
        process.place()
        return process

    def _start_view_server(self, python: ViewedPython, process: RequestedProcess, flag_file: int, *ends: int) -> None:
        _, _, errors, argument, _, channel, flag = process.descriptors
        inherited = None if process.link else (argument, channel, flag)
        with _open_temporary(
            python.scratch, msgspec.msgpack.encode(ViewOrder(python, process.pid, inherited))
        ) as order:
            server = RequestedProcess(
                [order, flag_file, errors, *ends], lambda it: self.fork(it, _VIEW_SERVER_ENTRY, is_watched=False)
            )
            server.place()

    # --- servers ---------------------------------------------------------------------------------------------------

    def open_link(self, start: Callable[[int], process_start.ChildProcess]) -> ForkLink:
        """Start a server with its end of a new channel, and own it from now on. Raises OSError."""
        if self._is_closed:
            raise OSError("the peer is stopping")
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, contextlib.ExitStack() as stack:
            stack.enter_context(ours)
            process = start(theirs.fileno())
            stack.pop_all()
        self._links.append(link := ForkLink(ours, process))
        if self._check_timer is None:
            self._check_timer = asyncio.get_running_loop().call_later(CHECK_S, self._check)
        return link

    def end(self, link: ForkLink) -> None:
        """End a server. Its processes continue, but their exit codes are lost."""
        link.close()
        link.process.kill()

    def _check(self) -> None:
        memory = psutil.virtual_memory()
        is_short = memory.available < FREE_SHARE_MIN * memory.total
        for link in self._links:
            if link.is_closed or link.idle_s > (0 if is_short or not link.is_usable else IDLE_S):
                self.end(link)
        self._check_timer = asyncio.get_running_loop().call_later(CHECK_S, self._check) if self._drop_ended() else None

    def _drop_ended(self) -> list[ForkLink]:
        """Forget the servers that have ended, and return the others."""
        self._links = [link for link in self._links if not link.is_closed or link.process.poll() is None]
        return self._links


def _start_launcher(process: RequestedProcess) -> None:
    """The launcher has its own session, and later becomes the caller's Python with the same descriptors."""
    (stdin, stdout, stderr), inherited = process.descriptors[:_STREAMS], process.descriptors[_STREAMS:]
    command = build_command(inherited[1])
    process.adopt(
        subprocess.Popen(
            command, stdin=stdin, stdout=stdout, stderr=stderr, pass_fds=inherited, **SYSTEM.python_options(os.environ)
        )
    )


@contextlib.contextmanager
def _open_temporary(folder: str, content: bytes) -> Iterator[int]:
    """Yield the descriptor of a file without a name. Unlike an argument, it may hold secrets, and has any size."""
    os.makedirs(folder, exist_ok=True)  # a cleaner of temporary files may have removed it
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:  # conda's Python has no `memfd_create`
        file.write(content)
        file.seek(0)
        yield file.fileno()


@contextlib.contextmanager
def describe_template(channel: int, folder: str, order: bytes) -> Iterator[list[int]]:
    """Yield the descriptors of a template: its channel, no output, and its encoded order."""
    with _open_temporary(folder, order) as file, open(open_descriptor(os.devnull, os.O_RDWR), "rb") as null:
        yield [channel, null.fileno(), null.fileno(), file]


def _describe_state() -> object:
    """What a new interpreter would take from this process, and the times at which packages were last installed."""
    folders = filter(os.path.isdir, (folder for folder in sys.path if folder.endswith("-packages")))
    return dict(os.environ), os.stat(".").st_ino, SYSTEM.umask(), [os.stat(folder).st_mtime_ns for folder in folders]
