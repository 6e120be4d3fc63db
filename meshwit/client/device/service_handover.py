"""Hand this device's membership from a running peer to the login service.

A second `meshwit up` becomes another member. The service must not, so it waits until the device's profile is free.
`meshwit service install` starts the service first and stops the previous peer afterwards, so that a failed
installation leaves that peer running.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.connection.waiting_peers import end_waiting
from meshwit.client.device.peer_thread import TURN_FILE
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import Finding, PeerError
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

POLL_EVERY_S: Final = 0.5
"""A service may wait for days, so lower wastes power. Higher leaves the device without a peer for longer."""
ASK_SYSTEM_EVERY_S: Final = 15.0
"""Lower takes a service that the system has yet to start for a failed one. Higher reports a failure later."""
TAKES_OVER_WITHIN_S: Final = 600.0
"""The time for the previous peer to stop and for the service to load its modules, on a slow and busy device."""
REJOINS_WITHIN_S: Final = 20.0
"""Lower blames the system for members that are merely slow to answer. Higher delays the advice."""


def find_service_profile(home: Path | None) -> Path | None:
    """Return the folder of the profile that the service uses: the first. None if no peer has ever run here."""
    folders = runtime_file.profile_folders(runtime_file.home_folder(home))
    return next(iter(folders), None)


@contextlib.contextmanager
def wait_for_profile(home: Path | None) -> Iterator[Callable[[], None]]:
    """Wait until no peer uses the service's profile, and hold the startup lock. Raises CommandError.

    Yields a callback that releases the lock early. The wait has no limit, since the device has a peer meanwhile.
    """
    end_waiting(runtime_file.home_folder(home))
    has_reported = False
    with contextlib.ExitStack() as stack:
        while folder := find_service_profile(home):
            if turn := _reserve(folder):
                stack.callback(turn.release)
                break
            if not has_reported:
                has_reported = True
                console.say("a peer is already running on this device: the service takes its place when it stops")
            time.sleep(POLL_EVERY_S)
        yield stack.close


def _reserve(folder: Path) -> FileLock | None:
    """Return the startup lock of a profile if no peer uses the profile or is about to."""
    runtime_file.wait_for_start(folder)  # a peer that restarts frees its profile for a moment
    try:
        turn = FileLock.take(folder / TURN_FILE)
        if turn is None or FileLock.is_free(folder / LOCK_FILE):
            return turn
    except TrustError as error:
        raise CommandError(error.message, error.hint, ExitCode.FAILED) from None
    turn.release()
    return None


def find_previous_peer(home: Path | None) -> ControlClient | None:
    """Return the peer that the service replaces. The peer of a command is left to end with that command."""
    profile = find_service_profile(home)
    for folder, runtime in runtime_file.list_running(home):
        if folder == profile and not runtime.for_command:
            return ControlClient(folder, runtime)
    return None


def hand_over(previous: ControlClient, is_service_running: Callable[[], bool]) -> None:
    """Stop the previous peer, and wait until that of the service answers. Raises CommandError."""
    if not previous.has_stopped():  # the system has stopped it if it belonged to an earlier installation
        console.say("stopping the running peer: the service takes its place")
        with contextlib.suppress(PeerError):  # it may stop before it has answered
            previous.down()
    until = time.monotonic() + TAKES_OVER_WITHIN_S
    while not _wait_for_successor(previous):
        if time.monotonic() > until or not is_service_running():
            hint = "to see why: meshwit service status"
            raise CommandError("the service is installed, but its peer has not started", hint, ExitCode.FAILED)


def list_reached(peer: ControlClient | None) -> set[str]:
    """Return the names of the other members that a peer finds alive."""
    with contextlib.suppress(PeerError):
        return {member.name for member in (peer.peers() if peer else ()) if member.state == "alive" and not member.me}
    return set()


def examine_service(home: Path | None, reached: set[str]) -> list[Finding]:
    """Return what hinders the service's peer. It checks for itself, since this process has the terminal's rights.

    Args:
        reached: the members that the previous peer has reached.
    """
    if find_service_profile(home) is None:  # it has yet to create or join a mesh
        return []
    until = time.monotonic() + REJOINS_WITHIN_S
    while ((peer := find_previous_peer(home)) is None or reached - list_reached(peer)) and time.monotonic() < until:
        time.sleep(POLL_EVERY_S)
    try:
        findings = [finding for finding in peer.doctor() if finding.state != "ok"] if peer else None
    except PeerError:
        findings = None
    if findings is None:
        return [Finding(state="warn", what="the service does not answer yet", do="check it later: meshwit doctor")]
    if lost := sorted(reached - list_reached(peer)):
        finding = Finding(
            state="fail",
            what=f"the service does not reach {', '.join(lost)}, as the peer in your terminal did",
            why="macOS lets programs in a terminal use the local network, but a service needs permission",
            do="System Settings, Privacy & Security, Local Network: allow Python. If it is not listed or that does "
            "not help: meshwit service remove, and then meshwit up --background",
        )
        findings.insert(0, finding)
    return findings


def _wait_for_successor(previous: ControlClient) -> bool:
    """Return whether another peer has begun to answer in the same profile within `ASK_SYSTEM_EVERY_S`."""
    until = time.monotonic() + ASK_SYSTEM_EVERY_S
    while runtime_file.read(previous.folder) in (None, previous.runtime):
        if time.monotonic() > until:
            return False
        time.sleep(POLL_EVERY_S)
    return True
