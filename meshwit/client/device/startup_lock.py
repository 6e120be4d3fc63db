"""Serialize `meshwit up` and in-process peers, which would otherwise make the device two members.

A command holds the lock while its peer runs (see `device.in_process_peer`); `meshwit up` holds it until its peer
responds.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from meshwit.client.device.in_process_peer import member_folder
from meshwit.client.device.peer_thread import TURN_FILE
from meshwit.peer.control import runtime_file
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

LOOK_EVERY_S: Final = 0.1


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
                if commands := _commands_as_peers(home):
                    if is_another():
                        break
                    _wait_for(commands)
                    until = time.monotonic() + runtime_file.STARTS_WITHIN_S
                if turn := FileLock.take(folder / TURN_FILE):
                    stack.callback(turn.release)
                    break
                time.sleep(LOOK_EVERY_S)
        yield stack.close


def _commands_as_peers(home: Path | None) -> dict[Path, int]:
    """The processes of commands that have a peer of their own, by its profile folder."""
    running = runtime_file.running(home)
    return {folder: found.pid for folder, found in running if found.for_command and _is_held_by_command(folder)}


def _wait_for(commands: dict[Path, int]) -> None:
    """Return when these commands have freed their profiles."""
    for folder, pid in commands.items():
        print(
            f"a command (process {pid}) is the peer of this device while it runs: this one starts after it\nto "
            "start it now: meshwit down, in another terminal; jobs of scripts continue, programs continue "
            "alone",
            file=sys.stderr,
            flush=True,
        )
        while _is_held_by_command(folder):
            time.sleep(LOOK_EVERY_S)


def _is_held_by_command(folder: Path) -> bool:
    found = runtime_file.read(folder)  # a peer that stops removes it before it frees the profile
    return (found is None or found.for_command) and not FileLock.is_free(folder / LOCK_FILE)
