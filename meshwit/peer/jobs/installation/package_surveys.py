"""Asks all peers which unfinished jobs use some packages, and has the owner's devices hold new ones back. Shell.

A peer begins its hold before it lists its jobs, so every job is either listed or held back.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import msgspec

from meshwit.lazy import is_installed
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.control.views import SCHEDULED, UNFINISHED
from meshwit.peer.jobs.installation.messages import ROUTE, DependentJob, PackageQuery, PackageReport
from meshwit.peer.jobs.queue.queued_jobs import QueuedJobs
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.package_versions import required_builds, required_software
from meshwit.plugins.packages import package_of

_CALL = "package-report"


class PackageSurveys:
    """Serves the control route for `meshwit install`, and the calls that it causes on other peers."""

    def __init__(self, jobs: QueuedJobs) -> None:
        self._jobs = jobs
        self._engine = jobs.engine
        self._calls = jobs.engine.services.calls
        self._calls.serve(_CALL, PackageQuery, self._report)
        self.route = post_route(ROUTE, PackageQuery, PackageSurveys.survey, self.survey)

    async def survey(self, query: PackageQuery) -> dict[str, PackageReport]:
        """What the linked peers know about some packages, by their ids. Those that do not answer are missing."""
        reports: dict[str, PackageReport] = {}

        async def ask(peer: PeerId) -> None:
            with contextlib.suppress(PeerError):
                reports[peer] = await self._calls.call(peer, _CALL, query, PackageReport)

        await asyncio.gather(*map(ask, {self._engine.me, *self._engine.linked_peers()}))
        return reports

    async def _report(self, caller: PeerId, query: PackageQuery) -> PackageReport:
        engine, packages = self._engine, set(query.packages)
        if query.hold is not None and (caller == engine.me or engine.mesh.is_own(caller)):
            engine.install_holds.set_held(packages, query.hold)
        jobs = [
            job if engine.mesh.policy.may_see(caller, ticket) else msgspec.structs.replace(job, id="", label="")
            async for job, ticket in self._list_unfinished()
            if not packages.isdisjoint(job.software)
        ]
        missing = {
            reference: [module for module in controller.modules if not is_installed(module)]
            for reference, controller in engine.registry.controllers.items()
            if package_of(reference) in packages
        }
        return PackageReport(jobs, missing)

    async def _list_unfinished(self) -> AsyncIterator[tuple[DependentJob, JobTicket | None]]:
        engine = self._engine
        for view in self._jobs.known_jobs.views():
            if view.state in UNFINISHED and engine.replicated and (spec := await engine.replicated.find_spec(view.id)):
                software, builds = spec.software or {}, spec.builds or {}
                yield DependentJob(view.id, view.label, view.state, view.submitter, software, builds), spec.ticket
        owners = engine.device.owners
        for job in list(engine.leader_service.jobs):
            if isinstance(job.leader, StreamLeader):
                software, builds = required_software([job.name], owners), required_builds([job.name], owners)
                yield DependentJob("", f"calls of {job.name}", "running", engine.name, software, builds), job.ticket
        scheduled = self._jobs.scheduled
        for view in scheduled.views():
            if view.state == SCHEDULED:
                plan = scheduled.timetable.plans[view.id]
                yield DependentJob(view.id, view.label, view.state, view.submitter, plan.software), plan.ticket
