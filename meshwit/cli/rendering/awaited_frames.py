"""Frames that jobs of this device make while their commands have ended: a peer that starts has them fetched."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM

FOLDER: Final = "renders"
"""In the configuration folder: a file for each job whose frames are not all at their places."""


def go_on_in_background(home: Path) -> None:
    """Start `meshwit render` without a scene, if frames are awaited."""
    if any((home / FOLDER).glob("*.json")):
        subprocess.Popen(
            [sys.executable, "-m", "meshwit", "render"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            **SYSTEM.python_options(os.environ | {"MESHWIT_HOME": str(home)}),
        )  # fmt: skip
