"""A script's active waits, ordered by end time. Core."""

from __future__ import annotations

import heapq

from meshwit.lang.runtime.wishes import Path


class ScriptWaits:
    """Waits by command path."""

    def __init__(self) -> None:
        self._ends: list[tuple[float, int, Path]] = []
        self._waiting: set[Path] = set()

    def begin(self, path: Path, end: float, number: int) -> None:
        """Add a wait that ends at a time; of those that end together the lower number comes first."""
        self._waiting.add(path)
        heapq.heappush(self._ends, (end, number, path))

    def drop(self, path: Path) -> None:
        """Drop a wait that nobody needs any more."""
        self._waiting.discard(path)

    def take_due(self, now: float) -> list[Path]:
        """Remove and return the waits that have ended, in their order."""
        due = []
        while self._ends and self._ends[0][0] <= now:
            _, _, path = heapq.heappop(self._ends)
            if path in self._waiting:
                self._waiting.discard(path)
                due.append(path)
        return due

    def next_end(self) -> float | None:
        """Time at which the next wait ends."""
        return self._ends[0][0] if self._ends else None

    def clear(self) -> None:
        """Drop all."""
        self._ends.clear()
        self._waiting.clear()
