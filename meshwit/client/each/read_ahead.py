"""Finds out whether the runs of a job have an end, without keeping those from it that are known."""

import queue
import threading
from collections.abc import Callable, Iterator
from typing import Final

from meshwit.client.each.runner import RunInput

RUNS_MAX: Final = 1_000_000
CHARS_MAX: Final = 100 * 10**6


class ReadAhead:
    """Reads up to `runs_max` runs in a thread. `on_end` gets them there if they were all. Iterate over it once."""

    def __init__(self, runs: Iterator[RunInput], runs_max: int, on_end: Callable[[list[RunInput]], None]) -> None:
        self._runs, self._runs_max, self._on_end = runs, runs_max, on_end
        self._read: queue.SimpleQueue[RunInput | Exception | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._read_all, name="meshwit read-ahead", daemon=True)
        self._thread.start()

    def wait(self, timeout_s: float | None) -> None:
        """Return when it has stopped reading, or after this time."""
        self._thread.join(timeout_s)

    def __iter__(self) -> Iterator[RunInput]:
        while (run := self._read.get()) is not None:
            if isinstance(run, Exception):
                raise run
            yield run
        yield from self._runs

    def _read_all(self) -> None:
        read, chars = [], 0
        try:
            for run in self._runs:
                self._read.put(run)
                read.append(run)
                if len(read) > self._runs_max or (chars := chars + sum(map(len, run.values))) > CHARS_MAX:
                    break
            else:
                self._on_end(read)
            self._read.put(None)
        except Exception as reason:
            self._read.put(reason)
