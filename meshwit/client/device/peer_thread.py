"""Run a peer on a thread inside a command; `device.in_process_peer` decides when. Shell.

The peer's modules are imported on this thread.
"""

import asyncio
import contextlib
import importlib
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import MeshView, PeerError
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.trust.errors import ProfileHeldError, TrustError
from meshwit.peer.trust.file_lock import FileLock
from meshwit.system.start_watch import StartWatch

if TYPE_CHECKING:
    from meshwit.peer.mesh_peer import MeshPeer

TURN_FILE: Final = "turn"
"""Locked in the folder of a member while a command is its peer, or `meshwit up` starts; see `device.startup_lock`."""
START_WITHIN_S: Final = 20.0
"""Usually the start takes one second. It may take longer than this only while it keeps using the processor."""
MEET_WITHIN_S: Final = 2.0
"""Longest wait for a link to another member before the peer is used.

A job that is shared out before the others are linked begins alone, and a short one stays alone. Members on the same
network are linked within a quarter of a second. Slower ones join while the job runs. A peer that has nobody to wait for
does not wait.
"""
LOOK_WITHIN_S: Final = 1.0
STOP_WITHIN_S: Final = 8.0
"""Limit for a clean stop, as for Ctrl-C at `meshwit up`. Usually it takes some tenths of a second; a client or an
activity that does not stop takes longer."""
WAIT_SLICE_S: Final = 0.2
"""On Windows a wait without a timeout cannot be interrupted from the keyboard."""
LOGGERS: Final = ("meshwit.peer.mesh", "meshwit.peer.transport", "meshwit.peer.control.server", "zeroconf", "asyncio")
"""Loggers whose warnings would appear between the lines of a command."""


class NullPrompt:
    """No-op prompt for a peer that is already a member."""

    def found(self, mesh_names: list[str]) -> None:
        """Do nothing: no mesh is joined."""

    def words(self, words: str, name: str) -> None:
        """Do nothing: no member has to admit it."""

    async def code(self) -> str:
        """Never returns."""
        never: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        return await never

    def waiting(self, text: str) -> None:
        """Show what the join is waiting for."""
        self.say(text)

    def wrong_code(self, message: str) -> None:
        """Do nothing: no code is typed."""

    async def confirm(self, words: str, name: str) -> bool:
        """False: not interactive."""
        return False

    async def person(self, default: str) -> str:
        """Empty: not interactive."""
        return ""

    async def mine(self, name: str) -> bool:
        """False: not interactive."""
        return False

    def say(self, text: str) -> None:
        """Do nothing."""


class InProcessPeer:
    """One peer, from `start` to `stop`.

    Args:
        folder: profile folder of a member.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._ready: Future[MeshView] = Future()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._peer: MeshPeer | None = None
        self._run: asyncio.Task[None] | None = None
        self._stopping = False
        self._thread = threading.Thread(target=self._main, name="meshwit own peer", daemon=True)

    @property
    def runs(self) -> bool:
        """True while the thread of the peer runs."""
        return self._thread.is_alive()

    @property
    def client(self) -> ControlClient | None:
        """The client of its control API; None if the peer does not answer any more."""
        content = runtime_file.read(self.folder) if self.runs else None
        return ControlClient(self.folder, content) if content is not None else None

    @property
    def irreplaceable(self) -> bool:
        """True if it leads a stream, or a job without a standby."""
        found: Future[bool] = Future()

        def check() -> None:
            try:
                found.set_result(self._peer is not None and bool(self._peer.count_dependent_jobs()))
            except PeerError:  # the peer is stopping
                found.set_result(False)

        self._call_in_loop(check)
        wait([found], LOOK_WITHIN_S)
        return found.result() if found.done() else self.runs  # no answer yet: the peer is busy

    def start(self) -> MeshView:
        """Start the peer, and return its mesh once it answers and others had time to link. Raises UpError and
        PeerError."""
        self._thread.start()
        watch = StartWatch(os.getpid())
        until = time.monotonic() + START_WITHIN_S
        while not wait([self._ready], WAIT_SLICE_S).done:
            if time.monotonic() > until:
                if not watch.has_progressed():
                    raise UpError(f"its start has made no progress for {START_WITHIN_S:g} s")
                until = time.monotonic() + START_WITHIN_S
        try:
            return self._ready.result()
        except asyncio.CancelledError:
            raise UpError("it was stopped while starting") from None
        except OSError as error:
            raise UpError(str(error)) from None

    def stop(self) -> None:
        """Leave the mesh and end the worker processes; returns in any case, within a limited time."""
        self._stopping = True
        self._call_in_loop(self._end)
        self._thread.join(STOP_WITHIN_S)
        if self.runs:
            self._call_in_loop(self._cancel)
            self._thread.join(WAIT_SLICE_S)

    def _call_in_loop(self, call: Callable[[], object]) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed: the peer has ended
            if self._loop is not None:
                self._loop.call_soon_threadsafe(call)

    # --- its thread ----------------------------------------------------------------------------------------------

    def _main(self) -> None:
        try:
            with _silence_loggers(), _startup_lock(self.folder):
                asyncio.run(self._run_peer())
        except BaseException as reason:
            if not self._ready.done():
                self._ready.set_exception(reason)

    async def _run_peer(self) -> None:
        self._loop = asyncio.get_running_loop()
        node: Any = importlib.import_module("meshwit.peer.mesh_peer")
        if self._stopping:
            raise UpError("it was stopped while starting")
        # Not `open`: a peer that lives for one command should not admit anybody to the mesh.
        peer: MeshPeer = node.MeshPeer(UpOptions(for_command=True), NullPrompt(), profile=self.folder.name)
        up = asyncio.Event()
        self._run = asyncio.create_task(peer.run(lambda _: up.set()))
        self._peer = peer
        answers = asyncio.create_task(up.wait())
        await asyncio.wait((self._run, answers), return_when=asyncio.FIRST_COMPLETED)
        answers.cancel()
        if not self._run.done():
            with contextlib.suppress(PeerError):  # the peer is stopping
                await peer.meet(MEET_WITHIN_S)
                self._ready.set_result(peer.mesh())
        await self._run
        if not self._ready.done():
            self._ready.set_exception(UpError("it was stopped while starting"))

    def _end(self) -> None:
        if self._peer is None or self._run is None:
            return
        if self._ready.done():
            self._peer.end()
        else:
            self._run.cancel()

    def _cancel(self) -> None:
        if self._run is not None:
            self._run.cancel()


@contextlib.contextmanager
def _startup_lock(folder: Path) -> Iterator[None]:
    """Hold a member's startup lock. Raises UpError."""
    try:
        turn = FileLock.take(folder / TURN_FILE)
        if turn is None:
            raise ProfileHeldError("another peer of this device is starting or stopping", "try again")
    except TrustError as error:
        raise UpError(error.message, error.hint) from error
    try:
        yield
    finally:
        turn.release()


@contextlib.contextmanager
def _silence_loggers() -> Iterator[None]:
    """Give the loggers a handler, since a logger without one writes to stderr."""
    handlers = [(logging.getLogger(name), logging.NullHandler()) for name in LOGGERS]
    for logger, handler in handlers:
        logger.addHandler(handler)
    try:
        yield
    finally:
        for logger, handler in handlers:
            logger.removeHandler(handler)
