"""Starts, observes and awaits the worker processes of a pool, at most one per slot.

The pool exchanges messages with them; the core decides when one starts or ends.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from meshwit.peer.exec.process_trees import ProcessTrees
from meshwit.peer.exec.progress_page import Progress
from meshwit.peer.exec.shared_directory import ProcessDirectory
from meshwit.peer.exec.worker_process import WorkerProcess

_END_S: Final = 10.0  # limit for a process that the system cannot end
_LOOK_S: Final = 0.002
_FAMILY_AFTER_S: Final = 0.1
"""Delay before searching for a task's child processes, which scans every process on the device."""

OnFrame: TypeAlias = Callable[[int, WorkerProcess, memoryview, memoryview], None]
OnExit: TypeAlias = Callable[[int, WorkerProcess, Progress], None]


class BusyWorker(NamedTuple):
    """The task of a busy worker process when it was observed.

    Attributes:
        slot: its slot.
        serial: the run that it works on.
        position: position of the task in that run.
        ran_s: seconds for which the task has run, without its imports.
        memory_bytes: memory of the process and of all that it started.
    """

    slot: int
    serial: int
    position: int
    ran_s: float
    memory_bytes: int


class WorkerSupervisor:
    """The worker processes of a pool. Callbacks come on the loop, with the slot as first argument.

    Attributes:
        workers: the process in each slot, None for an empty one.
    """

    def __init__(self, size: int, on_frame: OnFrame, on_exit: OnExit, *, pipe_threads: bool | None) -> None:
        """`on_exit` is called when a process has left its slot, with its last progress."""
        self.workers: list[WorkerProcess | None] = [None] * size
        self._on_frame = on_frame
        self._on_exit = on_exit
        self._pipe_threads = pipe_threads
        self._names = itertools.count(1)
        self._trees = ProcessTrees()

    def open(self, directory: ProcessDirectory, config: dict[str, Any]) -> None:
        """Set the folder for files of worker processes, and their configuration."""
        self._directory = directory
        self._config = config

    def spawn(self, slot: int) -> None:
        """Start a process in an empty slot. Raises OSError."""
        self._directory.restore()
        name = f"w{next(self._names)}"
        self.workers[slot] = WorkerProcess(
            {**self._config, "segments_name": name},
            self._directory.path,
            name,
            partial(self._on_frame, slot),
            partial(self._exited, slot),
            pipe_threads=self._pipe_threads,
        )

    def look(self) -> list[BusyWorker]:
        """Observe the busy worker processes; a process that has ended leaves its slot."""
        busy: list[tuple[int, int, Progress]] = []
        for slot, worker in enumerate(self.workers):
            if worker is not None:
                worker.look()
                at = worker.progress() if self.workers[slot] is worker else None
                if at is not None and at.serial:
                    busy.append((slot, worker.pid, at))
        now_ns = time.perf_counter_ns()
        lasts = any(at.ran_s(now_ns) > _FAMILY_AFTER_S for _, _, at in busy)
        memory = self._trees.memory_bytes((pid for _, pid, _ in busy), search=lasts)
        return [
            BusyWorker(slot, at.serial, at.position, at.ran_s(now_ns), memory.get(pid, 0)) for slot, pid, at in busy
        ]

    async def all_ended(self) -> None:
        """Wait, for a limited time, until every slot is empty."""
        loop = asyncio.get_running_loop()
        give_up = loop.time() + _END_S
        while any(worker is not None for worker in self.workers) and loop.time() < give_up:
            await asyncio.sleep(_LOOK_S)
            for worker in filter(None, self.workers):
                worker.look()

    def _exited(self, slot: int, worker: WorkerProcess) -> None:
        at = worker.progress()
        self.workers[slot] = None
        self._on_exit(slot, worker, at)
