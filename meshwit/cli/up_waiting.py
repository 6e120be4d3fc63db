"""Has `meshwit up` wait while a command is the peer of this device: beside it the device would be a second member."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import Final

from meshwit.peer.control import runtime_file
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

LOOK_EVERY_S: Final = 0.1


def commands_as_peers(home: Path | None) -> dict[Path, int]:
    """The processes of commands that have a peer of their own, by its profile folder; see `in_process_peer`."""
    running = runtime_file.running(home)
    return {folder: found.pid for folder, found in running if found.for_command and _is_held_by_command(folder)}


def wait_for_commands(commands: dict[Path, int]) -> None:
    """Return when these commands have freed their profiles."""
    for folder, pid in commands.items():
        print(
            f"a command (process {pid}) is the peer of this device while it runs: this one starts after it\n"
            "to start it now: meshwit down, in another terminal; jobs of scripts go on, programs go on alone",
            file=sys.stderr,
            flush=True,
        )
        while _is_held_by_command(folder):
            time.sleep(LOOK_EVERY_S)


def _is_held_by_command(folder: Path) -> bool:
    found = runtime_file.read(folder)  # a peer that stops removes it before it frees the profile
    return (found is None or found.for_command) and not FileLock.is_free(folder / LOCK_FILE)
