"""A `meshwit` process: its environment."""

import atexit
import os
import shutil
import tempfile
import uuid
from pathlib import Path

ROOT = Path(__file__).parents[2]
NO_HOME = Path(tempfile.gettempdir()) / f"meshwit-tests-{uuid.uuid4().hex[:12]}"
"""An unused home, so that commands do not find a peer of the person who runs the tests. Some commands create it."""
atexit.register(shutil.rmtree, NO_HOME, ignore_errors=True)


def environment() -> dict[str, str]:
    """The variables of a `meshwit` process: this checkout, no colour, no peer, nothing of the caller's taste."""
    kept = {
        name: value for name, value in os.environ.items() if name not in ("NO_COLOR", "FORCE_COLOR", "MESHWIT_DEBUG")
    }
    path = os.pathsep.join(filter(None, (str(ROOT), kept.get("PYTHONPATH", ""))))
    return {**kept, "PYTHONPATH": path, "COLUMNS": "100", "MESHWIT_HOME": str(NO_HOME)}
