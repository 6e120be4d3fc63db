"""At startup, has the frames saved that renders of earlier releases still await."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM

FOLDER: Final = "renders"
"""In the configuration folder: one file per job with undelivered frames."""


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
