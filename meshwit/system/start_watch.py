"""Distinguishes a process that starts slowly from one that hangs, by the CPU time that it uses."""

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import psutil
else:
    psutil = lazy_module("psutil")

BUSY_SHARE_MIN: Final = 0.01
"""Fraction of one core. Lower: an idle event loop's timers count as progress; higher: startup fails on a slow disk."""
START_S_MAX: Final = 1800.0
"""Ends the wait for a process in an endless loop."""


class StartWatch:
    """Watches the start of one process. Costs nothing until a timeout expires and `has_progressed` is called."""

    def __init__(self, pid: int, began_at: float | None = None) -> None:
        self._pid = pid
        self._began_at = self._checked_at = time.monotonic() if began_at is None else began_at
        self._cpu_s = 0.0

    def has_progressed(self) -> bool:
        """Whether the process or its descendants used CPU since the last call, so that it is worth waiting longer."""
        now, cpu_s = time.monotonic(), self._used_cpu_s()
        worked = cpu_s - self._cpu_s > (now - self._checked_at) * BUSY_SHARE_MIN
        self._checked_at, self._cpu_s = now, cpu_s
        return worked and now - self._began_at < START_S_MAX

    def _used_cpu_s(self) -> float:
        total = 0.0
        for pid in (self._pid, *(each.pid for each in SYSTEM.descendants(self._pid))):
            with suppress(psutil.Error):
                times = psutil.Process(pid).cpu_times()
                total += times.user + times.system + times.children_user + times.children_system
        return total
