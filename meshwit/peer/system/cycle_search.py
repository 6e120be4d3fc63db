"""Keeps Python's searches for cycles short in a peer that runs jobs. Adapter.

A search stops all threads and visits each item of each new collection: 0.2 s for a million tuples, or for one list of
10,000,000 numbers. So a busy peer searches few new objects at a time and no old ones, and excludes those that came in
bulk. Values of scripts have no cycles: they are freed when their last use ends, excluded or not.
"""

from __future__ import annotations

import contextlib
import gc
import time
from typing import Final

import psutil

from meshwit.lang.gc_pause import MANY_OBJECTS, after_many

BULK_BYTES: Final = 4 * 1024 * 1024
"""A process whose size has changed by more since the last search may have a new list of 500,000 items."""
NEW_OBJECTS: Final = 4000
"""Objects between two short searches. Python subtracts those that were freed, old ones too: a search may meet more."""
OVERDUE_S: Final = 600.0
"""Least time between two searches of all objects in a peer that is busy with few jobs."""
_NEVER: Final = 2**31 - 1
_OLDEST: Final = 2


class CycleSearch:
    """The searches of this process. Does nothing before `take_over`: a program with a peer in it keeps its own ways."""

    def __init__(self) -> None:
        self._process: psutil.Process | None = None
        self._usual: tuple[int, int, int] | None = None
        self._has_excluded = False
        self._bytes = self._clean_bytes = self._idle_bytes = 0
        self._clean_at = 0.0

    def take_over(self) -> None:
        """Exclude what is loaded, whose search takes a tenth of a second, and from now on long scripts as well."""
        self._process = psutil.Process()
        self._idle_bytes = self.size()
        gc.freeze()
        after_many[:] = [self._exclude]

    def shorten(self) -> None:
        """Begin short searches."""
        if self._process is not None and self._usual is None:
            self._usual = gc.get_threshold()
            self._note_clean()
            gc.set_threshold(NEW_OBJECTS, _NEVER, _NEVER)
            gc.callbacks.append(self._exclude_bulk)

    def restore(self) -> None:
        """End short searches."""
        if self._usual is not None:
            gc.callbacks.remove(self._exclude_bulk)
            gc.set_threshold(*self._usual)
            self._usual = None

    def is_overdue(self, *, after_many_jobs: bool) -> bool:
        """True if the process has doubled in many jobs or a long time: short searches may have left much garbage."""
        is_long = after_many_jobs or time.monotonic() > self._clean_at + OVERDUE_S
        return is_long and self.size() > 2 * self._clean_bytes

    def search_excluded(self) -> None:
        """Search all objects if the idle process has doubled. That stops it for a tenth of a second, and the cycles of
        most jobs are a few hundred small objects."""
        if self._has_excluded and self.size() > 2 * self._idle_bytes:
            self.search_all()
            self._idle_bytes = self.size()
        self._idle_bytes = min(self._idle_bytes, self.size())

    def search_all(self) -> None:
        """Search the excluded objects too; those that are still in use stay excluded."""
        if self._has_excluded:
            self._has_excluded = self._usual is not None  # those of running jobs are excluded again
            gc.unfreeze()
            gc.collect()
            gc.freeze()
        else:
            gc.collect()
        self._note_clean()

    def _note_clean(self) -> None:
        self._clean_at = time.monotonic()
        self._bytes = self._clean_bytes = self.size()

    def _exclude_bulk(self, phase: str, search: dict[str, int]) -> None:
        if phase == "start" and search["generation"] != _OLDEST:
            before, self._bytes = self._bytes, self.size()
            if abs(self._bytes - before) > BULK_BYTES or gc.get_count()[0] > 2 * MANY_OBJECTS:
                self._exclude()

    def _exclude(self) -> None:
        self._has_excluded = True
        gc.freeze()

    def size(self) -> int:
        """Bytes of this process in memory; 0 before `take_over`."""
        if self._process is not None:
            with contextlib.suppress(OSError, psutil.Error):  # such as no descriptor left
                return int(self._process.memory_info().rss)
        return self._bytes


CYCLES: Final = CycleSearch()
"""Of this process."""
