"""Gives each leader of a named map the context of its caller. Shell.

Any other device than the submitter's treats even its own tasks as remote. It serves them a stand-in if the
folder was sent ahead. A call that uses any other file of the caller is stopped, and waits for the submitter.
"""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from weakref import WeakKeyDictionary

import msgspec
from msgspec.structs import replace

from meshwit.codec import Codec
from meshwit.environments.descriptions import SENT_PREFIX
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.browser.grants import MANAGING
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.delivery.delivery_service import DeliveryService
from meshwit.peer.delivery.first_calls import ReportReader, locate_reports
from meshwit.peer.delivery.late_packages import AT_ONCE_BYTES_MAX, LatePackages
from meshwit.peer.delivery.map_readiness import FirstCalls, find_map_obstacle
from meshwit.peer.delivery.readiness import Obstacle
from meshwit.peer.delivery.stored_callers import PackageSurvey, ReusedResults, StoredCaller
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.effects import Effect
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps.caller_presence import CallerPresence
from meshwit.peer.replication.records import JobSpec
from meshwit.pycall.caller_context import CallerContext
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.ahead.manifest import load_manifest
from meshwit.workspace.ahead.stand_in import find_stand_in
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.file_view.view_or_copy import explain_copying

_sent_packages = lazy_module("meshwit.environments.sent_packages")


class PythonJobs:
    """Prepares the maps that one peer leads, and knows whether they can do without it."""

    def __init__(self, engine: JobEngine, deliveries: DeliveryService) -> None:
        assert engine.replicated is not None
        self._engine, self._private = engine, deliveries.private
        self._deliveries = deliveries
        self._readers: WeakKeyDictionary[RunningJob, ReportReader] = WeakKeyDictionary()
        self._late_packages = LatePackages(engine, deliveries.sending, self.survey_packages)
        deliveries.find_map_obstacle = self._find_obstacle
        deliveries.folders.on_open.append(self._restore_caller)
        self.routes = [
            post_route("lacking-packages", PackageSurvey, PythonJobs.survey_packages, self.survey_packages, MANAGING),
            post_route("package-room", PackageSurvey, PythonJobs.find_package_room, self.find_package_room),
        ]
        engine.replicated.on_lead += self._restore_caller, self._restore_results
        engine.services.calls.serve("lacking-packages", PackageSurvey, self._list_lacking)

    async def survey_packages(self, survey: PackageSurvey) -> list[str]:
        """The names of the packages that any of the owner's connected devices lacks."""
        lacking = set[str]().union(*(await self._ask_own_peers(survey)).values())
        return [pin.name for pin in survey.pins if pin.name in lacking]

    async def find_package_room(self, survey: PackageSurvey) -> int:
        """The bytes of these packages that fit on this device, and on one of the devices that lack any of them."""
        answers = await self._ask_own_peers(survey)
        return await self._deliveries.sending.find_package_room(peer for peer, names in answers.items() if names)

    async def _ask_own_peers(self, survey: PackageSurvey) -> dict[PeerId, list[str]]:
        lacking: dict[PeerId, list[str]] = {}

        async def ask(peer: PeerId) -> None:
            with contextlib.suppress(PeerError):
                lacking[peer] = await self._engine.services.calls.call(peer, "lacking-packages", survey, list[str])

        await asyncio.gather(*map(ask, self._deliveries.sending.list_own_peers()))
        return lacking

    async def _list_lacking(self, peer: PeerId, survey: PackageSurvey) -> list[str]:
        if not self._engine.mesh.is_own(peer):
            raise PeerError("that device has another owner")
        lacking: list[str] = await asyncio.to_thread(_sent_packages.list_lacking, survey.pins, survey.python)
        has_view = survey.view_arch and not explain_copying(self._engine.capabilities, survey.view_arch)
        size = sum(pin.size for pin in survey.pins if pin.name in lacking)
        return [] if has_view and size > AT_ONCE_BYTES_MAX else lacking

    def _load_caller(self, spec: JobSpec) -> StoredCaller | None:
        terms = spec.delivery
        if terms and terms.kind == JobKind.MAP and terms.is_private and terms.details:
            with contextlib.suppress(OSError, ValueError, msgspec.MsgspecError):
                return msgspec.msgpack.decode(self._engine.blobs.view(terms.details[0]), type=StoredCaller)
        return None

    def _restore_caller(self, running: RunningJob, spec: JobSpec) -> None:
        """This is repeated once the map's folder is ready. Without a context, each call fails with that reason."""
        if (caller := self._load_caller(spec)) is None:
            return
        if (parts := self._private.find(spec.origin)) is None or parts.environment is None:
            return
        tenant, setup = f"{spec.id}-{running.epoch}", running.folder_setup
        program = replace(caller.program, tenant=tenant, environment=parts.environment.variables, view=caller.view)
        is_present = spec.submitter == self._engine.me and os.path.isdir(program.folder)
        if not is_present:
            program = _describe_absent(program, caller, setup)
        elif setup is not None and caller.files is not None:
            program = replace(program, trace=os.fsencode(setup.trace or ""), report=os.fsencode(locate_reports(setup)))
        elif caller.deferred:
            self._late_packages.watch(running, spec, caller)
        running.calling = program
        presence = CallerPresence.PRESENT if is_present else CallerPresence.ABSENT
        self._engine.leader_service.apply(running.leader, _set_caller, presence)

    def _restore_results(self, running: RunningJob, spec: JobSpec) -> None:
        engine = self._engine
        if running.epoch == 1 and (caller := self._load_caller(spec)) and caller.reused:
            with contextlib.suppress(OSError, ValueError):
                engine.leader_service.apply(running.leader, _reuse_results, bytes(engine.blobs.view(caller.reused)))

    async def _find_obstacle(self, spec: JobSpec, standbys: Sequence[PeerId]) -> Obstacle:
        engine, caller = self._engine, await asyncio.to_thread(self._load_caller, spec)
        if caller is None or caller.files is None:
            return Obstacle("the files that its calls may use were not sent")
        running = next((job for job in engine.leader_service.jobs if job.id == spec.id), None)
        first = await self._read_first_calls(running, spec) if running and caller.files.runs_at_home else None
        has_views = bool(caller.view) and all(map(self._deliveries.sending.can_share_software, standbys))
        left_out = self._deliveries.software.describe(spec.id).left_out if has_views else ""
        obstacle = find_map_obstacle(caller.files, first, has_views=has_views)
        return obstacle._replace(caveat=left_out or (spec.delivery.left_out if spec.delivery else ""))

    async def _read_first_calls(self, running: RunningJob, spec: JobSpec) -> FirstCalls:
        if running.folder_setup is None or spec.delivery is None or spec.delivery.manifest is None:
            return FirstCalls()
        if running not in self._readers:
            programs = [program for program in spec.delivery.programs or () if program.file]
            try:
                manifest = await asyncio.to_thread(
                    load_manifest, StoredContent(*spec.delivery.manifest), self._engine.blobs
                )
                self._readers[running] = await asyncio.to_thread(ReportReader, running.folder_setup, manifest, programs)
            except OSError, ValueError:
                return FirstCalls()
        first = await asyncio.to_thread(self._readers[running].read)
        software = self._deliveries.software.describe(spec.id)
        is_sent = software.traced is not None and not software.is_pending
        return first._replace(is_software_sent=is_sent, unsent=software.unsent)


def _describe_absent(program: CallerContext, caller: StoredCaller, setup: FolderSetup | None) -> CallerContext:
    python = program.python and replace(program.python, folders=(SENT_PREFIX + caller.packages,))
    stand_in = find_stand_in(setup.folder) if setup and caller.files else None
    if stand_in is None:
        return replace(program.for_other_devices(same_person=True), serves_folder=False, python=python, view=None)
    return replace(program, is_away=True, python=python, view=program.view if stand_in.profile else None)


def _set_caller(leader: JobLeader, _codec: Codec, _now: float, presence: CallerPresence) -> list[Effect]:
    leader.set_caller(presence)
    return []


def _reuse_results(leader: JobLeader, codec: Codec, now: float, encoded: bytes) -> list[Effect]:
    reused = msgspec.msgpack.decode(encoded, type=ReusedResults)
    return leader.learned(reused.path, reused.numbers, codec.decode(reused.header, reused.buffers), now)
