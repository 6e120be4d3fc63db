"""Has the frames of a render saved after its command has exited: when the peer starts, and when the job is resumed."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from meshwit.peer.control.runtime_file import write_private
from meshwit.system import SYSTEM

FOLDER: Final = "renders"
"""In the configuration folder: one file per job with undelivered frames."""
ENDED_FOLDER: Final = "renders-ended"
"""Keeps those files afterwards, in case the job is resumed."""


def deliver_again(home: Path, job: str, items: Iterable[int]) -> None:
    """Save the missing frames of a resumed job and those of `items`, if this device's `meshwit render` started it."""
    ended = home / ENDED_FOLDER / f"{job}.json"
    with contextlib.suppress(OSError, ValueError, TypeError):
        details = json.loads(ended.read_bytes()) | {"resumed_items": list(items)}
        write_private(home / FOLDER / ended.name, json.dumps(details).encode())
        resume_in_background(home)


def resume_in_background(home: Path) -> None:
    """Start `meshwit render` without a scene if frames are pending."""
    if any((home / FOLDER).glob("*.json")):
        subprocess.Popen(
            [sys.executable, "-m", "meshwit", "render"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            **SYSTEM.python_options(os.environ | {"MESHWIT_HOME": str(home)}),
        )
