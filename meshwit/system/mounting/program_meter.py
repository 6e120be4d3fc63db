"""Measures what a program in a view needs by itself: its CPU time, and the time in which it sleeps.

The rest of its time it has waited for the view or for a core. The kernel does not sum such waits over a tree of
processes, so a thread looks at random moments whether anything is runnable. If neither the program nor the view's
server is, the program waits for a timer, the network or a disk, as it would without a view.
"""

import contextlib
import os
import random
import re
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from meshwit.system.disks.descriptors import open_descriptor

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher_client import LauncherLink

TICK_S: Final = 0.04
"""The mean time between looks. If lower, the thread's wake-ups cost more; if higher, short runs get too few."""
GAP_SHARE: Final = 0.02
"""Looks are at least this share of a run's age apart. If higher, one look decides too much of the result."""
COST_SHARE_MAX: Final = 0.005
"""Looks at a program with many threads are spaced so that they take at most this share of a core."""
LOOKS_MIN: Final = 8
"""A run with fewer looks is judged by the latest ones of its process, which include those at earlier runs."""
_STATUS: Final = re.compile(rb"^(?:State|voluntary_ctxt_switches):\s*(\w+)", re.MULTILINE)
_READ_BYTES: Final = 1 << 14


@dataclass
class ProgramUse:
    """What a run has used. `cpu_s` is 0 if that is unknown."""

    cpu_s: float = 0.0
    asleep_share: float = 1.0


@dataclass
class _Run:
    """A run whose processes are the descendants of `launcher`. `servers` are the threads that answer its requests."""

    launcher: int
    servers: Sequence[int]
    began: float
    looks: int = 0
    ticks: int = 0
    asleep_ticks: int = 0


class ProgramMeter:
    """Watches the runs of one process, which follow each other."""

    def __init__(self) -> None:
        self._run: _Run | None = None
        self._has_run = threading.Event()
        self._latest: deque[bool] = deque(maxlen=LOOKS_MIN)
        self._thread: threading.Thread | None = None
        self._total: tuple[LauncherLink | None, float] = None, 0.0
        """The CPU time of all earlier programs of a launcher."""
        self._can_look = os.path.exists("/proc/thread-self/children")  # this needs CONFIG_PROC_CHILDREN

    @contextlib.contextmanager
    def watch(self, launcher: LauncherLink, servers: Sequence[int]) -> Iterator[ProgramUse]:
        """Watch the program that runs within the block. The result is set at its end. Raises OSError."""
        if self._thread is None and self._can_look:
            self._thread = threading.Thread(target=self._look_forever, name="meshwit-meter", daemon=True)
            self._thread.start()
        self._run = run = _Run(launcher.pid, servers, time.monotonic())
        self._has_run.set()
        try:
            yield (use := ProgramUse())
        finally:
            self._run = None
        before_s = self._total[1] if self._total[0] is launcher else 0.0
        self._total = launcher, launcher.measure_programs()
        use.cpu_s, use.asleep_share = self._total[1] - before_s, self._find_asleep_share(run)

    def _find_asleep_share(self, run: _Run) -> float:
        """Return the share of its time that a run has slept. Before the first look, all of it may have been sleep."""
        if run.looks >= LOOKS_MIN:
            return run.asleep_ticks / run.ticks
        latest = self._latest.copy()
        return sum(latest) / len(latest) if latest else 1.0

    def _look_forever(self) -> None:
        draw, ticks, due = random.Random(), 0, 0.0
        seen: _Run | None = None
        while True:
            time.sleep(draw.expovariate(1 / TICK_S))  # a fixed period could be in step with the program
            self._has_run.clear()
            if (run := self._run) is None:
                self._has_run.wait()
                continue
            if run is not seen:
                seen, ticks, due = run, 0, 0.0
            ticks += 1
            if (now := time.monotonic()) < due:
                continue
            used_s = time.thread_time()
            is_asleep = _is_asleep(run)
            due = now + max(GAP_SHARE * (now - run.began), (time.thread_time() - used_s) / COST_SHARE_MAX)
            self._latest.append(is_asleep)
            run.ticks += ticks
            if is_asleep:
                run.asleep_ticks += ticks
            run.looks, ticks = run.looks + 1, 0


def _is_asleep(run: _Run) -> bool:
    """Threads that wake each other can each be asleep when it is their turn, so a second pass must find no change."""
    try:
        first = _list_sleepers(run)
        return len(first) > len(run.servers) and first == _list_sleepers(run)
    except FileNotFoundError, ProcessLookupError:  # a thread has just ended
        return False
    except OSError:  # nothing is known, so nothing is charged to meshwit
        return True


def _list_sleepers(run: _Run) -> list[tuple[int, bytes]]:
    """Return each thread with how often it has gone to sleep; nothing if one is runnable. Raises OSError."""
    found = []
    for thread in _walk_threads(run):
        # Reading `stat` would block while the thread starts a program.
        state, *sleeps = _STATUS.findall(_read(f"/proc/{thread}/status")) or [b"R"]
        if state == b"R":
            return []
        found.append((thread, b"".join(sleeps)))
    return found


def _walk_threads(run: _Run) -> Iterator[int]:
    processes = _list_children(run.launcher, run.launcher)
    while processes:
        process = processes.pop()
        for thread in map(int, os.listdir(f"/proc/{process}/task")):
            yield thread
            processes += _list_children(process, thread)
    yield from run.servers


def _list_children(process: int, thread: int) -> list[int]:
    return list(map(int, _read(f"/proc/{process}/task/{thread}/children").split()))


def _read(path: str) -> bytes:
    descriptor = open_descriptor(path, os.O_RDONLY)
    try:
        return os.read(descriptor, _READ_BYTES)
    finally:
        os.close(descriptor)
