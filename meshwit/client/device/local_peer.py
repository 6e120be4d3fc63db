"""Find and stop the running peer of this device."""

import contextlib
import shlex
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.connection.control_client import (
    ControlClient,
    NoAnswerError,
    OtherVersionError,
    RunningPeer,
    find_all,
)
from meshwit.client.connection.waiting_peers import end_waiting, list_waiting
from meshwit.client.device.peer_names import pick, sanitize_name
from meshwit.client.errors import CommandError, ExitCode
from meshwit.model.display_text import count_text
from meshwit.peer.control.runtime_file import home_folder, is_starting, profile_folders
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

GONE_WITHIN_S: Final = 15.0
PROCESS_GONE_WITHIN_S: Final = 3.0
"""Short, since the process may continue after its peer has stopped: it may be a command that runs a job."""


def connect_to_peer(home: Path | None = None, on: str = "", or_else: str = "") -> RunningPeer:
    """The running peer. Raises CommandError if there is none, or several and none of them is named.

    Args:
        home: the folder of the configuration.
        on: name of the peer.
        or_else: an alternative to a name, for the hint.
    """
    running, unusable = find_all(home)
    if on:
        names = [one.mesh.me for one in running]
        me = pick(on, names, "peer runs on this device")
        return next(one for one in running if one.mesh.me is me)
    if len(running) == 1:
        return running[0]
    if running:
        names_text = ", ".join(sorted(sanitize_name(one.mesh.me.name) for one in running))
        hint = f"choose one: --on {shlex.quote(running[0].mesh.me.name)}{or_else}"
        raise CommandError(f"several peers run on this device: {names_text}", hint)
    if unusable:
        raise CommandError(unusable[0].error.message, unusable[0].error.hint, ExitCode.FAILED)
    if list_waiting(home_folder(home)):
        hint = "on a member: meshwit approve; or here, to type a code instead: meshwit up"
        raise CommandError("the peer of this device is still waiting to join a mesh", hint, ExitCode.FAILED)
    if any(map(is_starting, profile_folders(home_folder(home)))):
        hint = "if `meshwit up` has asked a question, answer it; then try again"
        raise CommandError("the peer of this device is still starting", hint, ExitCode.FAILED)
    raise CommandError("no peer is running on this device", "start one: meshwit up", ExitCode.FAILED)


def stop(client: ControlClient, ask: Callable[[], object]) -> object:
    """Send a request that stops the peer, wait until the peer is gone, and return its answer. Raises CommandError."""
    answer: object = None
    with contextlib.suppress(NoAnswerError):  # it may stop before it has answered
        answer = ask()
    if not _wait_until_gone(lambda: client.has_stopped(), GONE_WITHIN_S):
        hint = f"end its process: {client.runtime.pid}"
        raise CommandError(f"the peer has not stopped within {GONE_WITHIN_S:g} s", hint, ExitCode.FAILED)
    with contextlib.suppress(TrustError):  # or the next peer would start alongside this one
        _wait_until_gone(lambda: FileLock.is_free(client.folder / LOCK_FILE), GONE_WITHIN_S)
    _wait_until_gone(lambda: not client.is_process_alive(), PROCESS_GONE_WITHIN_S)
    return answer


def _wait_until_gone(is_gone: Callable[[], bool], within_s: float) -> bool:
    until = time.monotonic() + within_s
    while not is_gone():
        if time.monotonic() > until:
            return False
        time.sleep(0.05)
    return True


def _finish_tasks(clients: list[ControlClient]) -> None:
    said = 0
    while left := sum(client.call("finish-tasks", int, {}) for client in clients):
        if left != said:
            console.say(f"waiting for {count_text(left, 'task')} to finish; Ctrl+C keeps the peer running")
        said = left
        time.sleep(0.2)


def stop_peers(home: Path | None = None, on: str = "", *, every: bool = False, drain: bool = False) -> list[str]:
    """Stop the peer of this device, the one named `on`, or `every` one. Returns their names. Raises CommandError."""
    running, unusable = find_all(home)
    # Such a peer cannot be asked for its name, so it stands for the device unless there is a choice.
    outdated = [one.client for one in unusable if isinstance(one.error, OtherVersionError)]
    chosen = {client: "the peer" for client in outdated if not on and (every or not running)}
    if (every or not running) and not on and end_waiting(home_folder(home)):
        console.say("stopped the peer that waited to join a mesh")
        if not running and not chosen:
            return []
    if running or not chosen:
        found = running if every and running else [connect_to_peer(home, on, " or all of them: --all")]
        chosen |= {one.client: one.mesh.me.name for one in found}
    if drain:
        _finish_tasks(list(chosen))
    for client, name in chosen.items():
        stop(client, client.down)
        console.say(f"{sanitize_name(name)} has stopped")
    return list(chosen.values())
