"""Answers questions about the items of the jobs that this peer leads or stores. Shell.

The leader knows where an item runs, and asks that worker for its output. Workers answer only the leader of a step.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.time_account import TimeAccount
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.job_services import JobServices
from meshwit.peer.leader.items.item_log import FoundItem, ItemLog
from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.items import (
    WATCHED_MAX,
    ItemAction,
    ItemChange,
    ItemOutput,
    ItemPage,
    ItemQuery,
    ItemView,
    OutputQuery,
    RunningQuery,
)
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.timeline import DONE, TimelineWindow

OUTPUT_S: Final = 3.0
"""A frozen worker must not hold up the output of the others for long."""
SCRIPT_S: Final = 10.0
_job_store = lazy_module("meshwit.peer.replication.store.job_store")  # a peer in no mesh stores no jobs


class _WatchedTask(msgspec.Struct, frozen=True):
    step: int
    item: int
    cursor: OutputCursor | None


class LocalItems:
    """Serves requests about the items of the jobs that this peer leads or stores.

    Each request names the device that asks and the job, and may raise PeerError.
    """

    def __init__(self, services: JobServices) -> None:
        self._services, self._known = services, services.known_jobs
        services.calls.serve("task-output", list[_WatchedTask], self._read_tasks)

    async def rank(self, by: PeerId, job: str) -> tuple[int, bool]:
        """How good a source this peer is: the epoch that it knows, and whether it leads. Raises if it is none."""
        self._check_visible(by, job)
        replicated = self._services.replicated
        term = replicated.replication.term(job) if replicated else None
        if not (is_led := bool(self._find_local_jobs(job) or self._known.callers.items(job))):
            await self._find_stored(job)
        return term.epoch if term else 0, is_led

    async def list_items(self, by: PeerId, job: str, query: ItemQuery) -> ItemPage:
        """A part of the list."""
        self._check_visible(by, job)
        page = await self._inspect(job, ItemLog.list_page, query)
        is_lacking = any(view.state == "done" and not view.device for view in page.items)
        return await self._add_earlier_attempts(job, page) if is_lacking else page

    async def read_output(self, by: PeerId, job: str, query: OutputQuery) -> ItemOutput:
        """The output of one item."""
        self._check_visible(by, job)
        found = await self._find(job, query.number, query.step, None)
        chunk = (await self._ask_worker(found.peer, [(found, query.cursor)]))[0] if found.peer else None
        return ItemOutput(found.view, chunk, "" if chunk else found.tail)

    async def read_running(self, job: str, query: RunningQuery) -> dict[int, OutputChunk]:
        """Further output of the running items of a job that this device leads, by number."""
        self._check_visible(self._services.me, job)
        running = sorted(await self._inspect(job, ItemLog.list_running), key=lambda found: found.view.number)
        by_peer: dict[PeerId, list[tuple[FoundItem, OutputCursor | None]]] = {}
        for found in running[:WATCHED_MAX]:
            if found.peer and query.only in (None, found.view.number):
                by_peer.setdefault(found.peer, []).append((found, query.cursors.get(found.view.number, OutputCursor())))
        answers = await asyncio.gather(*(self._ask_worker(peer, asked) for peer, asked in by_peer.items()))
        return {
            found.view.number: chunk
            for asked, chunks in zip(by_peer.values(), answers, strict=True)
            for (found, _), chunk in zip(asked, chunks, strict=True)
            if chunk
        }

    def read_times(self, job: str) -> TimeAccount:
        """Where the time of an attached command or a Python program of this device went."""
        run = self._known.callers.find(job)
        if run is None or (times := run.read_times() if run.open else run.times) is None:
            raise PeerError(f"this device has no times of an attached command {job}", f"see: meshwit explain {job}")
        return times

    async def steer(self, by: PeerId, job: str, change: ItemChange) -> ItemView:
        """Requeue or skip an item, and return it as it was. One that has ended is only returned."""
        self._check_visible(by, job)
        self._known.check_steering(self._known.ticket(job), "steer", by, leads=by == self._services.me)
        found = await self._find(job, change.number, change.step, change.action)
        if found.refusal:
            raise PeerError(f"cannot {change.action} {change.number}: {found.refusal}")
        service, now = self._services.leader_service, asyncio.get_running_loop().time()
        name = worker.name if (worker := service.workers.get(by)) else "another device"
        for running in self._find_local_jobs(job):
            if found.step is not None:
                service.perform(running, running.leader.steer_item(found.step, found.view, change.action, name, now))
        return found.view

    def _check_visible(self, by: PeerId, job: str) -> None:
        if not (self._known.is_visible(job, by) or (by == self._services.me and self._known.callers.items(job))):
            raise PeerError(f"there is no job {job}")

    def _find_local_jobs(self, job: str) -> list[RunningJob]:
        ids = self._known.callers.streams(job)
        return [running for running in self._services.leader_service.jobs if running.id in ids]

    async def _find_stored(self, job: str) -> bytes:
        if (ended := self._known.running(job)) and isinstance(ended.leader, LeaderProxy):
            return ended.leader.counted.items  # the store may still have an earlier end
        if (replicated := self._services.replicated) is not None:
            with contextlib.suppress(LookupError, _job_store.StoreError):
                return (await replicated.replication.remembered.account(job)).items
        raise PeerError(f"that device does not lead the job {job}")

    async def _inspect[T](self, job: str, method: Callable[..., T], *arguments: Any) -> T:
        """Call a method of a job's `ItemLog`, wherever that is. Its last argument is the time."""
        log = self._known.callers.items(job)
        for running in self._find_local_jobs(job)[:1]:
            if not isinstance(running.leader, LeaderProxy):
                log = running.leader.items
                continue
            try:
                async with asyncio.timeout(SCRIPT_S):
                    return await running.leader.inspect_items(method, *arguments)
            except TimeoutError, ScriptProcessError:
                raise PeerError("the job's script is busy", "try again in a moment") from None
        log = log or ItemLog.unpack(await self._find_stored(job))
        return method(log, *arguments, asyncio.get_running_loop().time())

    async def _find(self, job: str, number: int, step: int | None, action: ItemAction | None) -> FoundItem:
        found = await self._inspect(job, ItemLog.find, number, step, action)
        if not found:
            raise PeerError(f"nothing with the number {number} is listed", f"see: meshwit items {job}")
        if len(found) > 1:
            steps = ", ".join(map(str, sorted({item.view.step for item in found})[:10]))
            raise PeerError(f"the steps {steps} each have an item {number}", "choose one with --step")
        return found[0]

    async def _add_earlier_attempts(self, job: str, page: ItemPage) -> ItemPage:
        """Fill in what ran under earlier leaders from the timeline, where that is unambiguous."""
        try:
            timeline = self._known.timeline(job, TimelineWindow())
        except PeerError:
            try:
                timeline = await self._known.read_timeline(job, TimelineWindow())
            except LookupError, _job_store.StoreError:
                return page
        bars = {bar.item: bar for bar in timeline.bars if bar.kind == DONE and bar.count == 1}

        def complete(view: ItemView) -> ItemView:
            if view.device or (view.state, view.step) != ("done", 1) or (bar := bars.get(view.index)) is None:
                return view
            return replace(view, device=timeline.lanes[bar.lane].peer, seconds=bar.length_s)

        return (
            replace(page, items=list(map(complete, page.items)))
            if page.steps == len(timeline.activities) == 1
            else page
        )

    async def _ask_worker(
        self, peer: PeerId, asked: Sequence[tuple[FoundItem, OutputCursor | None]]
    ) -> list[OutputChunk | None]:
        tasks = [_WatchedTask(found.step or 0, found.view.index, cursor) for found, cursor in asked]
        with contextlib.suppress(PeerError):  # a lender sends output only with the result
            chunks = await self._services.calls.call(peer, "task-output", tasks, list[OutputChunk | None], OUTPUT_S)
            if len(chunks) == len(tasks):
                return chunks
        return [None] * len(tasks)

    async def _read_tasks(self, leader: PeerId, tasks: list[_WatchedTask]) -> list[OutputChunk | None]:
        worker = self._services.worker_service

        def read(task: _WatchedTask) -> OutputChunk | None:
            step = worker.host.find(leader, task.step)
            return worker.pools.read_output({*step.before, step.number}, task.item, task.cursor) if step else None

        return list(map(read, tasks[:WATCHED_MAX]))
