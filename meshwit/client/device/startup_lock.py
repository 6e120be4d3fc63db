"""Serialize `meshwit up` and in-process peers, which would otherwise make the device two members.

A command holds the lock while its peer runs (see `device.in_process_peer`); `meshwit up` holds it until its peer
responds.
"""

import contextlib
import importlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.connection.control_client import OtherVersionError, RunningPeer, find_all
from meshwit.client.connection.waiting_peers import end_waiting
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.device.peer_thread import TURN_FILE
from meshwit.client.device.service_handover import wait_for_profile
from meshwit.client.errors import CommandError
from meshwit.peer.control import runtime_file
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.runtime_file import RELINK_VARIABLE, home_folder, member_folder, profile_folders
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

LOOK_EVERY_S: Final = 0.1


@contextlib.contextmanager
def prepare_start(
    options: UpOptions, *, unattended: bool = False, is_service: bool = False
) -> Iterator[Callable[[], None]]:
    """Hold the startup lock, and report what the new peer replaces. Yields as `hold_startup_lock`.

    An `unattended` start ignores other peers, and the service waits until they have stopped. Raises CommandError.
    """
    if is_service:
        lock = wait_for_profile(options.home)
    else:
        lock = hold_startup_lock(options.home, lambda: _is_another(options, find_all(options.home)[0]))
    with lock as release:
        _report_replaced_properties(options)
        if not (unattended or is_service):
            _warn_of_others(options)
        yield release


@contextlib.contextmanager
def hold_startup_lock(home: Path | None, is_another: Callable[[], bool]) -> Iterator[Callable[[], None]]:
    """Wait until no command has a peer, and block new ones. Yields a callback that releases the lock early.

    Args:
        is_another: whether the new peer should run alongside the current ones; if so, do not wait.
    """
    until = time.monotonic() + runtime_file.STARTS_WITHIN_S  # a start waiting at a prompt keeps the lock
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(TrustError):  # the peer names what is wrong with its folder
            while time.monotonic() < until and (folder := member_folder(home)):
                if commands := _find_in_process_peers(home):
                    if is_another():
                        break
                    _wait_for(commands)
                    until = time.monotonic() + runtime_file.STARTS_WITHIN_S
                if turn := FileLock.take(folder / TURN_FILE):
                    stack.callback(turn.release)
                    break
                time.sleep(LOOK_EVERY_S)
        yield stack.close


def _find_in_process_peers(home: Path | None) -> dict[Path, int]:
    """The processes of commands that have a peer of their own, by its profile folder."""
    running = runtime_file.list_running(home)
    return {folder: found.pid for folder, found in running if found.for_command and _is_held_by_command(folder)}


def _wait_for(commands: dict[Path, int]) -> None:
    """Return when these commands have freed their profiles."""
    for folder, pid in commands.items():
        console.say(
            f"a command (process {pid}) is the peer of this device while it runs: this one starts after it\nto "
            "start it now: meshwit down, in another terminal; jobs of scripts continue, programs continue "
            "alone"
        )
        while _is_held_by_command(folder):
            time.sleep(LOOK_EVERY_S)


def _is_held_by_command(folder: Path) -> bool:
    found = runtime_file.read(folder)  # a peer that stops removes it before it frees the profile
    return (found is None or found.for_command) and not FileLock.is_free(folder / LOCK_FILE)


def _warn_of_others(options: UpOptions) -> None:
    """Warn if another peer is running here. Stop one that is only waiting to join.

    Raises:
        CommandError: a user starts the same peer twice. Both would compete for the cores, so a second
            one needs its own name, port or mesh. Programs are exempt.
    """
    if end_waiting(home_folder(options.home)):
        console.say("stopped the peer that waited in the background: this one takes its place")
    running, unusable = find_all(options.home)
    for other in unusable:
        # The new peer would silently become a second member. One that restarts has been such a member all along.
        is_replacement = not (running or options.port or options.new or RELINK_VARIABLE in os.environ)
        if is_replacement and isinstance(other.error, OtherVersionError):
            raise CommandError(other.error.message, "stop it first: meshwit down")
    if running:
        names = ", ".join(sanitize_name(one.mesh.me.name) for one in running)
        verb = "are" if len(running) > 1 else "is"
        if not _is_another(options, running) and console.is_interactive():
            raise CommandError(
                f"{names} {verb} already running on this device",
                "to see it: meshwit peers; to start it with other options: meshwit down first\n"
                "for a second peer beside it: meshwit up --name NAME",
            )
        console.say(f"{names} {verb} already running on this device: see `meshwit peers`, `meshwit down`")
        console.say("starting another peer beside it")


def _report_replaced_properties(options: UpOptions) -> None:
    """Report which saved properties the new ones replace."""
    folders = profile_folders(home_folder(options.home)) if options.properties else []
    if folders and not find_all(options.home)[0]:
        saved = importlib.import_module("meshwit.peer.mesh.saved_state").load_state(folders[0]).properties
        if dropped := [f"{name}={value}" for name, value in saved.items() if name not in (options.properties or {})]:
            console.say(f"--property replaces all remembered ones: {sanitize_name(', '.join(dropped))} is gone")


def _is_another(options: UpOptions, running: list[RunningPeer]) -> bool:
    """True if the options request an additional peer."""
    return bool(options.port or options.new or options.name not in ("", *(one.mesh.me.name for one in running)))
