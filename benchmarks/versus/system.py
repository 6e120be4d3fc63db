"""Interface of the systems that are compared."""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Any, ClassVar

import numpy as np

from benchmarks.versus.cases import ARRAY_BYTES


class WrongResultError(RuntimeError):
    """A system has finished with missing, misplaced or wrong results."""


class System:
    """One contestant, in a process of its own.

    Attributes:
        needs: module that it requires.
        program: program that it requires.
        only: cases that it plays; empty for all.
        loses_machines: a killed worker is not replaced.
        noops: number of no-op tasks, if the usual one would take minutes; 0 for the usual one.
        latencies: the same for the tasks of the latency case.
    """

    needs: ClassVar[str] = ""
    program: ClassVar[str] = ""
    only: ClassVar[tuple[str, ...]] = ()
    loses_machines: ClassVar[bool] = False
    noops: ClassVar[int] = 0
    latencies: ClassVar[int] = 0

    def start(self, stack: ExitStack) -> None:
        """Start the workers, and put functions that end them on the stack."""
        raise NotImplementedError

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        """Run the tasks and return their results in order. Raises the system's own exception if it loses some."""
        raise NotImplementedError

    def run(self, works: Sequence[float], variant: str, started: Callable[[], None]) -> float:
        """Run the tasks; returns the seconds that they took. Raises WrongResultError."""
        works = [work * (1 + number * 1e-9) for number, work in enumerate(works)]  # distinct, so that order counts
        begun = time.perf_counter()
        started()
        results = self.finish(works, variant)
        took_s = time.perf_counter() - begun
        if list(results) != [-work for work in works]:
            raise WrongResultError(f"the {len(results)} results of {len(works)} tasks are wrong")
        return took_s

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        """Double each array on the workers. Raises RuntimeError if the system passes no arrays."""
        raise RuntimeError("it passes no arrays")

    def doubled(self, count: int) -> float:
        """Seconds until the doubles of `count` arrays are all here. The second run counts, since its memory is
        mapped."""
        arrays = [np.full(ARRAY_BYTES // 8, float(number)) for number in range(count)]
        for _ in range(2):
            begun = time.perf_counter()
            results = self.double(arrays)
            took_s = time.perf_counter() - begun
            if len(results) != count:
                raise WrongResultError(f"{len(results)} of {count} arrays came back")
            for number, result in enumerate(results):
                if not np.array_equal(result, 2.0 * arrays[number]):
                    raise WrongResultError(f"array {number} came back wrong")
            del results
        return took_s

    def one_by_one(self, count: int) -> list[float]:
        """Seconds of each of `count` tasks that run one after the other."""
        return [self.run([0.0], "", lambda: None) for _ in range(count)]
