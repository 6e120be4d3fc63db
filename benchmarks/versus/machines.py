"""Emulated machines: a worker takes the number of one, and sleeps as long as that machine would compute.

It takes a number by writing a file with its process id, by which the fastest machine is found for faults. A worker that
replaces a dead one takes over its number. The workers of every system import this module, so it imports little.
"""

import contextlib
import os
import time
from pathlib import Path
from typing import Any

import psutil

from benchmarks.versus.cases import SLOWED_TO, SPEEDS

FOLDER = "VERSUS_FOLDER"
"""Environment variable with the folder of these files. Its value marks every process of a comparison."""
INDEX = "VERSUS_INDEX"
"""Environment variable with the number of the machine, for workers that do not choose it themselves."""

SLOWED = "slowed"
"""Name of a file that exists while the fastest machine is slow."""

LATE_S_MAX = 0.0003
"""A process that wakes later was kept waiting by others, which counts against their system."""

_taken: list[int] = []
_late_s = 0.0


def claim(index: int, pid: int) -> None:
    """Note that a process emulates this machine."""
    (Path(os.environ[FOLDER]) / f"machine.{index}").write_text(str(pid))


def _take() -> int:
    folder = Path(os.environ[FOLDER])
    for generation in range(100):
        for index in range(len(SPEEDS)):
            file = folder / f"machine.{index}"
            if generation and file.exists() and psutil.pid_exists(int(file.read_text() or 0)):
                continue
            with contextlib.suppress(FileExistsError):
                (folder / f"taken.{index}.{generation}").touch(exist_ok=False)
                claim(index, os.getpid())
                return index
    return len(SPEEDS) - 1


def index() -> int:
    """Number of the machine that this process emulates."""
    if not _taken:
        given = os.environ.get(INDEX)
        _taken.append(_take() if given is None else int(given))
    return _taken[0]


def double(array: Any) -> Any:
    """Twice the array."""
    return array * 2.0


def compute(work: float, machine: int | None = None) -> float:
    """Sleep as long as a machine, by default this one, needs for the work; returns the negated work."""
    if work:
        began = time.perf_counter()
        machine = index() if machine is None else machine
        is_slowed = machine == 0 and (Path(os.environ[FOLDER]) / SLOWED).exists()
        sleep_until(began + work / SPEEDS[machine] / (SLOWED_TO if is_slowed else 1))
    return -work


def sleep_until(end: float) -> None:
    """Sleep until a time of `perf_counter`. A process wakes late, so its next sleep is shorter by as much: else
    machines would be slower than the ideal takes them to be."""
    global _late_s
    end -= _late_s
    time.sleep(max(0.0, end - time.perf_counter()))
    _late_s = min(LATE_S_MAX, time.perf_counter() - end)
