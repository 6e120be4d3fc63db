"""The `max_workers` of an executor, for all of its streams together: calls with other needs go by other streams."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any


class TaskLimit:
    """Counts the calls that have left and are not done. Safe for threads."""

    def __init__(self, tasks_max: int) -> None:
        self._tasks_max = tasks_max
        self._lock = threading.Lock()
        self._running: set[Future[Any]] = set()
        self._waiting: dict[Callable[[], None], None] = {}

    @property
    def room(self) -> int:
        """Number of further calls that may leave."""
        with self._lock:
            return max(0, self._tasks_max - len(self._running))

    def admits(self, future: Future[Any], wake: Callable[[], None]) -> bool:
        """Count a call if it may leave; `follow` it then. Else `wake` is called when another one is done."""
        with self._lock:
            if future in self._running or len(self._running) < self._tasks_max:
                self._running.add(future)
                return True
            self._waiting[wake] = None
            return False

    def follow(self, future: Future[Any]) -> None:
        """Count a call until it is done. That may be now: the caller must hold no lock that `wake` takes."""
        with self._lock:
            self._running.add(future)
        future.add_done_callback(self.release)

    def release(self, future: Future[Any]) -> None:
        """Count a call no more. Called before its future is done, no call waits for the program's callbacks."""
        with self._lock:
            self._running.discard(future)
            waiting, self._waiting = self._waiting, {}
        for wake in waiting:
            wake()
