"""Enforce an executor's `max_workers` across its streams; calls with different needs use different streams."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any


class TaskLimit:
    """Counts calls in flight. Thread-safe."""

    def __init__(self, tasks_max: int) -> None:
        self._tasks_max = tasks_max
        self._lock = threading.Lock()
        self._running: set[Future[Any]] = set()
        self._waiting: dict[Callable[[], None], None] = {}

    @property
    def room(self) -> int:
        """How many more calls may be sent."""
        with self._lock:
            return max(0, self._tasks_max - len(self._running))

    def admits(self, future: Future[Any], wake: Callable[[], None]) -> bool:
        """Count a call if it may be sent; then `follow` it. Otherwise `wake` is called when another finishes."""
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
        """Stop counting a call. Doing so before its future resolves keeps other calls from waiting on user
        callbacks."""
        with self._lock:
            self._running.discard(future)
            waiting, self._waiting = self._waiting, {}
        for wake in waiting:
            wake()
