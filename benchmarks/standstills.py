"""Finds the times in which a process has no core: it waits for one, or the whole machine stands still.

A virtual machine that returns freed memory to its host stops all its processes for 30 ms at a time, even those of
real-time priority. That is no delay of the program under test.
"""

from __future__ import annotations

import threading
import time
from pathlib import Path

SLEEP_S = 0.002
STILL_S = 0.015
"""A sleeper gets a busy core sooner than that."""


def queued_s(pid: int) -> float:
    """Seconds for which the main thread of a process has waited for a core; 0 outside of Linux."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9
    except OSError:
        return 0.0


class Standstills:
    """Watches the machine while it is entered, by a thread that only sleeps."""

    def __init__(self) -> None:
        self._found: list[tuple[float, float]] = []
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self) -> Standstills:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def within(self, began: float, ended: float) -> float:
        """Seconds of standstill between two values of `time.perf_counter`."""
        return sum(max(0.0, min(ended, last) - max(began, first)) for first, last in self._found)

    def _watch(self) -> None:
        while not self._over.is_set():
            due = time.perf_counter() + SLEEP_S
            time.sleep(SLEEP_S)
            if (now := time.perf_counter()) > due + STILL_S:
                self._found.append((due, now))
