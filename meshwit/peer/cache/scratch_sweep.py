"""Removes what ended worker processes have left in the temporary folder of a running peer. Adapter."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from meshwit.files.unpacked_modules import retire_unused_modules
from meshwit.peer.timers.ticks import next_tick
from meshwit.workspace.interrupted_runs import remove_abandoned_folders
from meshwit.workspace.paths import remove_tree

SWEEP_S: Final = 30.0
"""If this were shorter, a series of jobs would unpack the same modules more often."""


async def sweep_scratch(scratch: Path, is_busy: Callable[[], bool]) -> None:
    """Sweep whenever the peer is idle. Runs until cancelled."""
    while True:
        await next_tick(SWEEP_S)
        with contextlib.suppress(OSError):
            if is_busy() or not any(scratch.iterdir()):
                continue
            for folder in retire_unused_modules(scratch):  # on the event loop, so that no task can start meanwhile
                await asyncio.to_thread(remove_tree, folder)
            await asyncio.to_thread(remove_abandoned_folders, scratch)
