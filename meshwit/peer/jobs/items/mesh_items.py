"""Passes requests about items to the peer that knows the job best, and offers them in the control API. Shell."""

import asyncio
import contextlib
import time
from typing import Final

from starlette.routing import BaseRoute

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import JobsApi, PeerError
from meshwit.peer.control.browser.grants import EVERY_LINK, MANAGING, OBSERVING, SUBMITTING
from meshwit.peer.control.json_routes import job_get_route, job_route, post_route
from meshwit.peer.control.views import UNFINISHED
from meshwit.peer.engine import JobEngine
from meshwit.peer.jobs.items.graceful_stop import FinishRequest, LastTasks
from meshwit.peer.jobs.items.local_items import LocalItems
from meshwit.peer.protocol.items import (
    ItemChange,
    ItemOutput,
    ItemPage,
    ItemQuery,
    ItemView,
    OutputQuery,
    RunningQuery,
    item_noun,
)

SURVEY_S: Final = 3.0
TAKEOVER_S: Final = 10.0
"""A request that only reads waits this long for a job's next leader."""
_RETRY_S: Final = 0.25


class MeshItems:
    """Routes requests about items through the mesh, and serves those of other peers. Its methods raise PeerError."""

    def __init__(self, engine: JobEngine, jobs: JobsApi) -> None:
        self._engine, self._jobs = engine, jobs
        self._last_tasks = LastTasks(engine.services)
        calls, local = self._calls, self._local = engine.services.calls, LocalItems(engine.services)
        calls.serve("item-source", str, local.rank)
        calls.serve("items", tuple[str, ItemQuery], lambda by, asked: local.list_items(by, *asked))
        calls.serve("item-output", tuple[str, OutputQuery], lambda by, asked: local.read_output(by, *asked))
        calls.serve("steer-item", tuple[str, ItemChange], lambda by, asked: local.steer(by, *asked))

    @property
    def routes(self) -> list[BaseRoute]:
        """Those of the control API."""
        return [
            job_route("items", ItemQuery, MeshItems.list_items, self.list_items, EVERY_LINK),
            job_route("item-output", OutputQuery, MeshItems.read_output, self.read_output, EVERY_LINK),
            job_route("running-output", RunningQuery, LocalItems.read_running, self._local.read_running, MANAGING),
            job_get_route("times", LocalItems.read_times, self._local.read_times, OBSERVING),
            job_route("steer-item", ItemChange, MeshItems.steer, self.steer, SUBMITTING),
            post_route("finish-tasks", FinishRequest, LastTasks.finish, self._last_tasks.finish),
        ]

    async def list_items(self, job: str, query: ItemQuery) -> ItemPage:
        """The items of a job, with input, device, time and exit code."""
        return await self._read("items", job, query, ItemPage)

    async def read_output(self, job: str, query: OutputQuery) -> ItemOutput:
        """The output of an item, also while it runs."""
        return await self._read("item-output", job, query, ItemOutput)

    async def steer(self, job: str, change: ItemChange) -> str:
        """Requeue or skip an item; returns a message. Requeuing an item of an ended job resumes the job."""
        view = next((view for view in await self._jobs.jobs(job) if view.id == job), None)
        if view is None:
            raise PeerError(f"there is no job {job}")
        item = await self._ask("steer-item", job, change, ItemView)
        name = f"{item_noun(view.kind)} {item.number}"
        if item.state in ("running", "waiting"):
            return f"{name} is skipped" if change.action == "skip" else f"{name} is stopped, and starts again"
        if change.action == "skip" or view.program:
            raise PeerError(f"{name} has already ended")
        if view.state in UNFINISHED:
            raise PeerError(f"{name} has already ended", "it can be requeued once the job has ended")
        if not item.step:
            raise PeerError("a single call cannot be repeated alone", f"to retry what failed: meshwit resume {job}")
        if (item.state == "done" or item.exit_code) and (await self.list_items(job, ItemQuery(limit=0))).steps > 1:
            hint = f"those of its largest step can: meshwit resume {job} --items N"
            raise PeerError("the job has several steps, so a finished item cannot be chosen by its step", hint)
        await self._jobs.resume(job, None, [item.index])
        return f"{name} starts again"

    async def _read[T](self, name: str, job: str, request: object, form: type[T]) -> T:
        """As `_ask`, but wait for a takeover. A request that changes something must not be repeated like this."""
        deadline = time.monotonic() + TAKEOVER_S
        while True:
            source = None
            try:
                source = await self._find_source(job)
                return await self._calls.call(source, name, (job, request), form)
            except PeerError:
                has_answered = source is not None and self._calls.can_call(source)
                if has_answered or time.monotonic() > deadline or not self._will_continue(job):
                    raise
            await asyncio.sleep(_RETRY_S)

    def _will_continue(self, job: str) -> bool:
        replicated = self._engine.replicated
        return replicated is not None and replicated.replication.core.jobs.will_continue(job)

    async def _ask[T](self, name: str, job: str, request: object, form: type[T]) -> T:
        return await self._calls.call(await self._find_source(job), name, (job, request), form)

    async def _find_source(self, job: str) -> PeerId:
        engine, ranks = self._engine, dict[PeerId, tuple[int, bool]]()

        async def ask(peer: PeerId) -> None:
            with contextlib.suppress(PeerError):
                ranks[peer] = await self._calls.call(peer, "item-source", job, tuple[int, bool], SURVEY_S)

        likely = engine.services.known_jobs.leader(job) or engine.me
        await ask(likely)
        if not ranks:
            await engine.mesh.find_leader(job)
            await asyncio.gather(*map(ask, {engine.me, *engine.linked_peers()} - {likely}))
        if not ranks:
            hint = "its leader is off, or the job has not started"
            raise PeerError(f"no device that is online has the items of the job {job}", hint)
        return max(ranks, key=lambda peer: (engine.mesh.policy.may_stand_by(peer), ranks[peer]))
