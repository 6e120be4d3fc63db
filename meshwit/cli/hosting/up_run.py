"""Runs a peer in this process until a signal or a command stops it, and keeps its screen up to date."""

import asyncio
import contextlib
import gc
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from types import FrameType
from typing import Any, Final, NoReturn

from meshwit.cli.hosting.json_log import JsonLog
from meshwit.cli.hosting.up_screens import Screen
from meshwit.client.clusters.cluster_files import cluster_folders
from meshwit.client.errors import CommandError, ExitCode
from meshwit.lazy import lazy_module
from meshwit.peer.control.api import MeshEvent, PeerError
from meshwit.peer.control.peer_options import JoinPrompt, MakePeer, RunnablePeer, UpError, UpOptions
from meshwit.peer.control.runtime_file import home_folder, own_folder
from meshwit.system import SYSTEM
from meshwit.updates.staging import DUE_VARIABLE, TRIAL_VARIABLE

REDRAW_AFTER_S: Final = 2.0
"""Seconds between redraws for loads alone. They change all the time, and an idle peer must not be busy drawing them."""
SWITCH_S: Final = 0.0005
"""How long the loop waits for a CPU-bound thread after each system call. At Python's 5 ms, ten reads use up an
iteration's budget; any lower, and two such threads mostly wake each other."""
REDRAW_PAUSE_S: Final = 0.2
SUBSCRIBE_AGAIN_AFTER_S: Final = 0.5

SIGNALS: Final = [
    getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGBREAK", "SIGHUP") if hasattr(signal, name)
]


def run_peer(
    make: MakePeer, options: UpOptions, prompt: JoinPrompt, screen: Screen, ready: Callable[[], None] = lambda: None
) -> None:
    """Run a peer until Ctrl-C, `meshwit down` or the like. One that has to start again takes the place of this process.

    Args:
        make: makes the peer.
        options: its settings.
        prompt: asks the person while the peer is not a member yet.
        screen: shows the peer once it is a member.
        ready: called when the control API of the peer answers.

    Raises:
        CommandError: the peer could not start, or could not continue.
    """
    SYSTEM.use_one_arena()
    SYSTEM.decline_throttling()
    sys.setswitchinterval(SWITCH_S)
    try:
        if asyncio.run(_run(make, options, prompt, screen, ready)):
            restart_process()
    except (UpError, PeerError) as error:
        raise CommandError(error.message, error.hint, ExitCode.FAILED) from None
    except KeyboardInterrupt:
        raise CommandError("stopped at once, without notifying other peers", code=ExitCode.CANCELLED) from None


async def _run(
    make: MakePeer, options: UpOptions, prompt: JoinPrompt, screen: Screen, ready: Callable[[], None]
) -> bool:
    """Run a peer; True if it should restart."""
    peer = make(options, prompt)
    showing: list[asyncio.Task[None]] = []
    logs: list[JsonLog] = []

    def up(running: RunnablePeer) -> None:
        ready()
        if folder := own_folder(home_folder(options.home)):
            if not os.environ.get(TRIAL_VARIABLE):  # a supervisor would outlive a rollback
                for cluster in cluster_folders(folder):
                    with contextlib.suppress(OSError):
                        cluster.start_supervisor()
            logs.append(JsonLog(folder))
            logs[0].begin()
            showing.append(asyncio.create_task(_follow(running, logs[0].event)))
        gc.freeze()  # otherwise every full collection visits all loaded modules
        screen.begin(running.mesh(), running.peers())
        showing.append(asyncio.create_task(_show(running, screen)))

    run = asyncio.ensure_future(peer.run(up))

    def stop() -> None:
        for task in showing:
            task.cancel()  # while this peer stops, all others seem to leave
        run.cancel()
        with contextlib.suppress(OSError):  # the terminal was closed
            screen.say("stopping (Ctrl-C again stops at once)")

    with _stop_on_signals(stop) as stopped:
        try:
            await run
        except asyncio.CancelledError:
            if not stopped():
                raise
        finally:
            for task in showing:
                task.cancel()
            await asyncio.gather(*showing, return_exceptions=True)
            for log in logs:
                log.end()
            with contextlib.suppress(OSError):
                screen.end()
    return peer.starts_again


def restart_process() -> NoReturn:
    """Run the command of this process again, in the same terminal or service. Installs an update that is due."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os.environ.pop("MESHWIT_INVITE", None)
    command = [sys.executable, *as_member(sys.orig_argv[1:])]
    if peer := os.environ.pop(DUE_VARIABLE, ""):
        lazy_module("meshwit.updates.installation").install_update(peer, command)
    SYSTEM.replace_process(command)


def as_member(arguments: Sequence[str]) -> list[str]:
    """The arguments of `meshwit up` without those for a device that is in no mesh yet."""
    kept, rest = [], iter(arguments)
    for word in rest:
        if word == "--invite":
            next(rest, None)
        elif word != "--new" and not word.startswith("--invite="):
            kept.append(word)
    return kept


@contextlib.contextmanager
def _stop_on_signals(stop: Callable[[], None]) -> Iterator[Callable[[], bool]]:
    """The first signal stops the peer, which says goodbye to the others; the next one ends the process."""
    loop = asyncio.get_running_loop()
    count = 0

    def count_signal(number: int, frame: FrameType | None) -> None:
        nonlocal count
        count += 1
        if count > 1:
            raise KeyboardInterrupt
        loop.call_soon_threadsafe(stop)

    heard = [
        one for one in SIGNALS if signal.getsignal(one) != signal.SIG_IGN
    ]  # nohup ignores SIGHUP, and that must stay so
    before: dict[signal.Signals, Any] = {one: signal.signal(one, count_signal) for one in heard}
    try:
        yield lambda: count > 0
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


async def _show(peer: RunnablePeer, screen: Screen) -> None:
    """Keep the screen up to date until it is cancelled."""
    changed = asyncio.Event()

    def show_event(event: MeshEvent) -> None:
        screen.event(event)
        changed.set()

    following = asyncio.create_task(_follow(peer, show_event))
    try:
        while screen.redraws:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REDRAW_AFTER_S):
                    await changed.wait()
            changed.clear()
            with contextlib.suppress(PeerError):  # the peer is stopping
                screen.show(peer.mesh(), peer.peers())
            await asyncio.sleep(REDRAW_PAUSE_S)
        await following
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)


async def _follow(peer: RunnablePeer, on_event: Callable[[MeshEvent], None]) -> None:
    while True:
        async for event in _events(peer):
            on_event(event)
        await asyncio.sleep(SUBSCRIBE_AGAIN_AFTER_S)  # the events ended: too many waited, or the peer stops


async def _events(peer: RunnablePeer) -> AsyncIterator[Any]:
    with contextlib.suppress(PeerError):
        async for event in peer.subscribe():
            yield event
