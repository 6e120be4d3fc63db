"""Worker reports: reads the messages of workers and hands them to the leaders of their steps. Shell."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, Protocol, assert_never

from meshwit import events
from meshwit.codec import Buffer, Codec
from meshwit.events import Lane
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.outcome import TaskFault
from meshwit.peer.leader.committed_calls import CommittedCalls
from meshwit.peer.leader.effects import Effect, WorkerReport
from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps.blob_origins import BlobOrigins
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.leader.value_effects import take_report
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.tasks import (
    BatchesBegun,
    BlobRef,
    ItemsReturned,
    SlotsGranted,
    StepRefused,
    StepUnguarded,
    TaskProgress,
    TaskResults,
    ToLeader,
    WorkerHeartbeat,
    WorkerProcessDied,
)

PROGRESS_VALID_S: Final = 1.0
"""Lifetime of a peer's last task report; a working peer sends four per second."""
REPORTED_MAX: Final = 256
"""Maximum number of tasks per peer that may report progress."""

type Fetch = Callable[[Sequence[BlobRef], Sequence[PeerId]], Awaitable[str]]
"""Fetches blobs from the peers that have them; returns why that failed, or an empty string."""


class PerformEffects(Protocol):
    """Performs the effects of a job's leader; returns True if results were recorded that `report` brought."""

    def __call__(self, job: RunningJob, effects: list[Effect], report: WorkerReport | None = None) -> bool: ...


class WorkerReports:
    """Reports to all leaders of this peer. Create it on the running loop.

    Args:
        me: this peer.
        codec: knows all types of the registry.
        fetch: fetches blobs.
        origins: notes the makers of blobs.
        workers: peers that may work.
        steps: the job of each running step.
        heard: notes a worker's sign of life.
        perform: performs the effects of a job's leader.
    """

    def __init__(
        self,
        me: PeerId,
        codec: Codec,
        fetch: Fetch,
        origins: BlobOrigins,
        workers: Mapping[PeerId, WorkerPeer],
        steps: Mapping[int, RunningJob],
        heard: Callable[[PeerId], None],
        perform: PerformEffects,
    ) -> None:
        self._me = me
        self._codec = codec
        self._fetch = fetch
        self._origins = origins
        self._workers = workers
        self._steps = steps
        self._heard = heard
        self._perform = perform
        self._loop = asyncio.get_running_loop()
        self._fetches: dict[asyncio.Task[None], int] = {}
        """Each with its step."""
        self.in_transit: Counter[PeerId] = Counter()
        """Reports whose blobs are being fetched, by worker."""
        self.commits = CommittedCalls(partial(self._take_results, faults={}))
        self.on_results: Callable[[PeerId, TaskResults], None] = lambda *_: None
        """Called when the leader of a step has been given a report."""
        self._reported: dict[PeerId, tuple[float, list[TaskProgress]]] = {}

    def remote_lanes(self) -> Iterator[Lane]:
        """Remote tasks that report progress."""
        now = self._loop.time()
        for peer, (at, reports) in self._reported.items():
            worker = self._workers.get(peer)
            if worker is not None and now - at < PROGRESS_VALID_S:
                for slot, one in enumerate(reports):
                    if one.step in self._steps and 0 <= one.fraction <= 1:
                        yield Lane(slot, "running", one.activity, one.item, fraction=one.fraction, peer=worker.name)

    def close(self) -> None:
        """Stop fetching."""
        for task in self._fetches:
            task.cancel()

    def forget(self, step: int) -> None:
        """Stop fetching the results of a step that has ended."""
        self.commits.forget(step)
        for task, fetched_step in self._fetches.items():
            if fetched_step == step:
                task.cancel()

    def received(self, peer: PeerId, message: ToLeader, buffers: Sequence[Buffer]) -> None:
        """Handle a worker's message; one about an unknown step is ignored."""
        now = self._loop.time()
        if isinstance(message, WorkerHeartbeat):
            self._heard(peer)
            if peer != self._me:
                self._reported[peer] = now, message.told[:REPORTED_MAX]
            for lines in message.printed:
                if (printer := self._steps.get(lines.step)) is not None:
                    self._perform(printer, printer.leader.printed(peer, lines, now))
            return
        job = self._steps.get(message.step)
        if job is None:
            return
        leader = job.leader
        match message:
            case TaskResults():
                if message.blobs and peer != self._me:
                    task = self._loop.create_task(self._take_with_blobs(peer, message, buffers))
                    self._fetches[task] = message.step
                    task.add_done_callback(self._fetches.pop)
                else:
                    self._take_results(peer, message, buffers, {})
            case BatchesBegun(step=step, batches=batches):
                self._perform(job, leader.begun(step, peer, batches, now))
            case SlotsGranted(step=step, slots=slots, note=note):
                if note and isinstance(leader, StreamLeader):
                    self._perform(job, leader.noted(peer, note, now))
                elif note and job.calling is not None:
                    text, name = f"{one_line(note, 300)}\n", leader.names.get(peer, "")
                    job.publish(events.Printed("", None, -1, text, name, stderr=True, at=leader.elapsed(now)))
                self._perform(job, leader.granted(step, peer, max(0, slots), now))
            case ItemsReturned(step=step, items=items):
                if items.sane:
                    self._perform(job, leader.given_back(step, peer, items.numbers, now))
            case StepRefused(step=step, why=reason):
                self._perform(job, leader.refused(step, peer, reason[:400], now))
            case StepUnguarded(step=step):
                self._perform(job, leader.unguarded(step, peer, now))
            case WorkerProcessDied(step=step, worker=worker, cause=cause):
                self._perform(job, leader.worker_died(step, peer, worker, cause[:400], now))
            case _:
                assert_never(message)

    async def _take_with_blobs(self, peer: PeerId, report: TaskResults, buffers: Sequence[Buffer]) -> None:
        """Accept results once their blobs are local, so that the worker may leave."""
        self.in_transit[peer] += 1
        try:
            reason = await self._fetch(report.blobs, [peer])
        finally:
            self.in_transit -= Counter([peer])
        if reason and peer not in self._workers and not is_outsider(peer):
            return  # it is gone, and its items run elsewhere
        if not reason:
            self._origins.made(report.blobs, peer)
        faults = {number: TaskFault("unencodable", reason) for number in report.items.numbers} if reason else {}
        self._take_results(peer, report, buffers, faults)

    def _take_results(
        self, peer: PeerId, report: TaskResults, buffers: Sequence[Buffer], faults: Mapping[int, TaskFault]
    ) -> None:
        job = self._steps.get(report.step)
        if job is None or not report.items.sane:
            return
        if not self.commits.screen(peer, report, partial(self._take_results, peer, report, buffers, faults)):
            return
        if IS_DEBUGGING:
            log_debug("results of %d items", len(report.items.numbers))
        received = WorkerReport(peer, report, buffers)
        if isinstance(job.leader, LeaderProxy):
            job.leader.request("take_report", received, faults, report=received)
        else:
            self._perform(job, *take_report(job.leader, self._codec, self._loop.time(), received, faults))
        self.on_results(peer, report)
