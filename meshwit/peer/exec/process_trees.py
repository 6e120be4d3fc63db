"""Trees of processes below a worker process: measures their memory, and ends them."""

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from typing import Final

import psutil

from meshwit.system import SYSTEM
from meshwit.system.process_memory import shared_total

_FAMILY_REFRESH_S: Final = 0.5
_FAMILY_COST_MAX: Final = 0.02
"""Share of time for finding new processes: with many processes, searches are less frequent."""
_EXACT_PAUSE: Final = 5
"""Pause after an exact measurement, as a multiple of its time. Lower takes more of a core; higher delays a kill."""


def own_memory_bytes(process: psutil.Process) -> int:
    """Resident memory of one process without shared memory (segments, libraries); 0 if it is gone."""
    try:
        info = process.memory_info()
    except psutil.Error:
        return 0
    return int(info.rss - getattr(info, "shared", 0))


class ProcessTrees:
    """Memory of the trees below some processes. One search over all processes serves all trees."""

    def __init__(self) -> None:
        self._roots: dict[int, psutil.Process] = {}
        self._children: dict[int, list[psutil.Process]] = {}
        self._walk_due = 0.0
        self._exact: dict[int, Future[int]] = {}

    def memory_bytes(self, pids: Iterable[int], *, search: bool = True) -> dict[int, int]:
        """Return the bytes that each process and its descendants use, by pid; `search` for new descendants if due."""
        wanted = set(pids)
        for pid in self._roots.keys() - wanted:
            del self._roots[pid]
            self._exact.pop(pid, None)
        for pid in wanted - self._roots.keys():
            with contextlib.suppress(psutil.Error):
                self._roots[pid] = psutil.Process(pid)
        now = time.monotonic()
        if search and now >= self._walk_due:
            self._walk()
            took = time.monotonic() - now
            self._walk_due = now + max(_FAMILY_REFRESH_S, took / _FAMILY_COST_MAX)
        return {
            pid: own_memory_bytes(root) + sum(map(own_memory_bytes, self._children.get(pid, ())))
            for pid, root in self._roots.items()
        }

    def verify(self, pid: int, estimate: int, limit: int | None) -> int:
        """Correct a result of `memory_bytes` that exceeds a limit. Returns the limit while a thread measures.

        Resident sizes count the pages that forked processes share once for each of them.
        """
        if limit is None or estimate <= limit or pid not in self._roots or not self._children.get(pid):
            self._exact.pop(pid, None)
            return estimate
        if pid not in self._exact:
            arguments = [self._roots[pid], *self._children[pid]], limit, self._exact.setdefault(pid, Future())
            threading.Thread(target=_measure_exactly, args=arguments, name="meshwit-memory", daemon=True).start()
        return self._exact.pop(pid).result() if self._exact[pid].done() else limit

    def _walk(self) -> None:
        """Find the descendants of each root that belong to no other root."""
        below = SYSTEM.children if SYSTEM.lists_children else _children_by_search()
        self._children = {}
        for root in self._roots:
            waiting = [*below(root)]
            while waiting:
                pid = waiting.pop()
                if pid not in self._roots:
                    with contextlib.suppress(psutil.Error):
                        self._children.setdefault(root, []).append(psutil.Process(pid))
                    waiting += below(pid)


def _measure_exactly(family: list[psutil.Process], limit: int, result: Future[int]) -> None:
    began = time.monotonic()
    size = shared_total(family, limit, own_memory_bytes, anonymous=True)
    if size <= limit:
        time.sleep(_EXACT_PAUSE * (time.monotonic() - began))
    result.set_result(size)


def _children_by_search() -> Callable[[int], list[int]]:
    """Search all processes once; returns a lookup of children for the descendants of this one."""
    children: dict[int, list[int]] = {}
    for process in SYSTEM.descendants(os.getpid()):
        with contextlib.suppress(psutil.Error):
            children.setdefault(process.ppid(), []).append(process.pid)
    return lambda pid: children.get(pid, [])


def kill(pid: int, family: Iterable[psutil.Process] = ()) -> None:
    """End a worker process that has not been reaped, its process group, and descendants that left the group."""
    SYSTEM.end_group(pid, force=True)
    for process in family:
        with contextlib.suppress(psutil.Error):
            process.kill()
