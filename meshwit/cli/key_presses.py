"""Read single key presses from a terminal, without Enter."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from meshwit.system import SYSTEM


def key_presses() -> AbstractContextManager[Callable[[float], str]]:
    """A function that waits some seconds for a key, and returns it or "". Without a keyboard it only waits."""
    return SYSTEM.keyboard() if sys.stdin is not None and sys.stdin.isatty() else nullcontext(_wait)


def _wait(timeout_s: float) -> str:
    time.sleep(timeout_s)
    return ""
