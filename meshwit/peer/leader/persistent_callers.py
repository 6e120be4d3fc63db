"""Remembers the ended steps of Python callers that are still running. Shell.

A program makes many streams, which may all be shorter than another device needs to import its modules. So that device
goes on importing between them, and may read the caller's files in the name of an ended step. It is notified of the end.
The worker's side is `worker.persistent_steps`.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.tasks import CloseStep
from meshwit.system.start_watch import START_S_MAX

if TYPE_CHECKING:
    import psutil
else:
    psutil = lazy_module("psutil")

CHECK_S: Final = 1.0
"""If lower, an idle peer wakes more often. If higher, files are served for longer after their caller has ended."""
CALLERS_MAX: Final = 64
STEPS_MAX: Final = 1024
"""The latest steps of one caller that are remembered. A worker names the last one whose end it has heard of."""


@dataclass(slots=True)
class _Caller:
    """One tenant.

    Attributes:
        job: its latest stream, which stands for the earlier ones.
        last_steps: the latest step at each worker.
    """

    process: "psutil.Process"  # noqa: UP037 - a dataclass would evaluate it, and so import psutil
    job: RunningJob
    ended_at: float = 0.0
    steps: dict[int, None] = field(default_factory=dict)
    last_steps: dict[PeerId, int] = field(default_factory=dict)


def find_process(pid: int) -> psutil.Process | None:
    """Return a running process of this device. A caller in a container has an id that means nothing here."""
    try:
        return psutil.Process(pid) if pid > 0 else None
    except psutil.Error, OverflowError:
        return None


def _is_running(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.Error:
        return False


class PersistentCallers:
    """Create it on the running loop.

    Args:
        send: sends a message to a worker.
    """

    def __init__(self, send: Callable[[PeerId, CloseStep], object]) -> None:
        self._send, self._loop = send, asyncio.get_running_loop()
        self._open: dict[int, tuple[RunningJob, psutil.Process | None, set[PeerId]]] = {}
        self._callers: dict[tuple[str, bool], _Caller] = {}
        self._timer: asyncio.TimerHandle | None = None

    def close(self) -> None:
        """Stop watching the callers."""
        self._callers.clear()
        if self._timer is not None:
            self._timer.cancel()

    def note_worker(self, job: RunningJob, step: int, peer: PeerId) -> None:
        """Note that another device of the same owner gets a step."""
        if job.calling is not None and job.calling.process:
            if step not in self._open:
                self._open[step] = job, find_process(job.calling.process), set()
            self._open[step][2].add(peer)

    def note_end(self, step: int) -> None:
        """Note that a step has ended."""
        if step not in self._open:
            return
        job, process, peers = self._open.pop(step)
        assert job.calling is not None
        if process is None:
            for peer in peers:
                self._send(peer, CloseStep(step, ended_tenant=job.calling.tenant))
            return
        key = job.calling.tenant, job.calling.view is not None
        caller = self._callers[key] = self._callers.pop(key, _Caller(process, job))
        caller.job, caller.ended_at, caller.steps[step] = job, self._loop.time(), None
        caller.last_steps |= dict.fromkeys(peers, step)
        if len(caller.steps) > STEPS_MAX:
            del caller.steps[next(iter(caller.steps))]
        if len(self._callers) > CALLERS_MAX:
            self._drop(next(iter(self._callers)))
        self._timer = self._timer or self._loop.call_later(CHECK_S, self._check)

    def find_job(self, step: int, peer: PeerId) -> RunningJob | None:
        """Return the job whose files a worker may read in the name of an ended step."""
        for caller in self._callers.values():
            if peer in caller.last_steps and (step in caller.steps or step == caller.last_steps[peer]):
                return caller.job
        return None

    def _check(self) -> None:
        for key, caller in list(self._callers.items()):
            if self._loop.time() - caller.ended_at > START_S_MAX or not _is_running(caller.process):
                self._drop(key)
        self._timer = self._loop.call_later(CHECK_S, self._check) if self._callers else None

    def _drop(self, key: tuple[str, bool]) -> None:
        for peer, step in self._callers.pop(key).last_steps.items():
            self._send(peer, CloseStep(step, ended_tenant=key[0]))
