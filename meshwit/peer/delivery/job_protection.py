"""Sends a running script ahead once it turns out to be long, and reports which jobs can do without this device. Shell.

`meshwit run` starts without `DeliveryTerms`, so that a short job pays nothing. A long one gets them while it runs:

1. Its leader begins to log what it changes, and the folder is read. Neither goes into the job's records yet, since
   steps that write would then wait for the transfer.
2. The standbys fetch those files while they fetch nothing else.
3. They get a new specification with the terms, and then one record with the folder and all changes so far.

From then on it is like a detached job. A standby that takes over without that record holds the job at its next use of
a file, as if none of this had begun.
"""

import asyncio
import contextlib
import time
from collections.abc import Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from meshwit.cancel_shield import wait_shielded
from meshwit.events import ProtectionChanged
from meshwit.lang import compiled_script as ir
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind
from meshwit.model.ids import PeerId
from meshwit.model.job_variables import CallerEnvironment
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.delivery.delivery_service import DeliveryService
from meshwit.peer.delivery.job_secrets import PrivateJobParts
from meshwit.peer.delivery.messages import DeliveryReceipt
from meshwit.peer.delivery.readiness import describe_protection, is_long
from meshwit.peer.delivery.software.software_feeds import FeedPhase
from meshwit.peer.engine import JobEngine
from meshwit.peer.jobs.job_resumer import has_files
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.store.job_store import StoreError

if TYPE_CHECKING:
    from meshwit.peer.delivery import script_inputs
else:
    script_inputs = lazy_module("meshwit.peer.delivery.script_inputs")

CHECK_EVERY_S: Final = 1.0
_REPORTED_KINDS: Final = JobKind.SCRIPT, JobKind.EACH, JobKind.MAP
_ROUNDS_MAX: Final = 3
"""Each round sends what the job has written during the one before. The rest goes with the records."""


class _Protection(NamedTuple):
    text: str
    is_protected: bool = False


class JobProtection:
    """Looks after the jobs that this peer both submits and leads. Create it on the running loop."""

    def __init__(self, engine: JobEngine, deliveries: DeliveryService) -> None:
        assert engine.replicated is not None
        self._engine, self._deliveries = engine, deliveries
        self._replication = engine.replicated.replication
        self._wanted: set[str] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._replication.core.prefer_standbys(self._is_preferred)
        engine.replicated.on_lead.append(self._watch_sent_job)

    def expect(self, spec: JobSpec, script: ir.CompiledScript) -> None:
        """Before an attached script begins, choose standbys for it that could take its folder later."""
        if has_files(script, spec.name):
            self._wanted.add(spec.id)

    def watch(self, running: RunningJob, spec: JobSpec, script: ir.CompiledScript, asked: Submission) -> None:
        """Protect an attached script that has just begun, if it turns out to be long."""
        self._run_beside(running, self._protect(running, spec, script, asked))

    def _is_preferred(self, job: str, peer: PeerId) -> bool:
        return job in self._wanted and self._engine.mesh.is_own(peer)

    def _watch_sent_job(self, running: RunningJob, spec: JobSpec) -> None:
        if spec.has_folder and spec.submitter == self._engine.me and spec.ticket.kind in _REPORTED_KINDS:
            self._run_beside(running, self._report_standbys(running, (), is_announced=False))

    def _run_beside(self, running: RunningJob, work: Coroutine[Any, Any, None]) -> None:
        working, ending = asyncio.create_task(work), asyncio.create_task(running.ended.wait())
        ending.add_done_callback(lambda _: working.cancel())
        ending.add_done_callback(lambda _: self._conclude(running))
        for task in (working, ending):
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _conclude(self, running: RunningJob) -> None:
        """A script that has never left this device has written its files itself, and its command writes the values."""
        has_ended = running.leader.state not in (JobState.RUNNING, JobState.HELD)
        if has_ended and running.id in self._wanted and self._deliveries.is_pending(running.id):
            with contextlib.suppress(PeerError):  # an ordinary delivery follows then
                term = Term(running.epoch, running.rank, self._engine.me)
                self._deliveries.confirm(running.id, DeliveryReceipt(running.epoch, term=term))
        self._wanted.discard(running.id)

    async def _protect(self, running: RunningJob, spec: JobSpec, script: ir.CompiledScript, asked: Submission) -> None:
        await asyncio.sleep(CHECK_EVERY_S)
        while not (is_long(time.time() - running.started, running.progress) and self._list_standbys(running)):
            await asyncio.sleep(CHECK_EVERY_S)
        try:
            if running.id in self._wanted:
                await self._send_ahead(running, spec, script, asked)
        except (OSError, ValueError, PeerError, StoreError, ScriptProcessError) as reason:
            self._report(running, _Protection(f"not protected: {reason}"))
            await self._deliveries.folders.abandon_late(running)
        else:
            requirements = await asyncio.to_thread(lambda: script_inputs.list_requirements(script, spec.name))
            await self._report_standbys(running, requirements, is_announced=True)

    async def _send_ahead(
        self, running: RunningJob, spec: JobSpec, script: ir.CompiledScript, asked: Submission
    ) -> None:
        store, folders = self._engine.blobs, self._deliveries.folders
        environment = asked.surroundings or CallerEnvironment()
        self._check_standbys(running)
        inputs = await asyncio.to_thread(_analyse, script, spec, asked)
        if obstacle := inputs.find_obstacle(self._engine.registry.owners, len(asked.roots), spec.standbys):
            raise PeerError(obstacle)
        running.protection = "not protected yet: its files are being sent ahead"
        terms = await asyncio.to_thread(inputs.make_terms, store)
        terms, manifest = await asyncio.to_thread(inputs.describe, terms, asked.roots[0], store, environment.variables)
        terms = await folders.open_late(running, spec, terms, manifest, environment)
        await self._send_files(running)
        self._check_standbys(running)
        self._deliveries.register(spec.id, terms, asked.queue, PrivateJobParts(environment))
        amended = replace(
            spec,
            delivery=terms.without_inputs(),
            arguments=replace(spec.arguments, blobs=list(dict.fromkeys([*spec.arguments.blobs, *terms.blobs]))),
        )
        await self._replication.amend(amended)
        running.ticket = amended.ticket
        self._deliveries.note_term(spec.id, self._replication.core.jobs[spec.id].term)
        folders.record_late(spec.id)

    def _check_standbys(self, running: RunningJob) -> None:
        """A standby that may not get the folder would keep a copy of the job that never ends."""
        if others := self._replication.core.jobs[running.id].replicas.unpreferred:
            name = self._engine.mesh.name_of(min(others))
            raise PeerError(f"its files cannot go to {name}, which is not marked as yours")

    async def _send_files(self, running: RunningJob) -> None:
        """Raises PeerError if every standby refuses them. One that fails alone is asked again with the terms."""
        sent: set[BlobRef] = set()
        for _ in range(_ROUNDS_MAX):
            blobs = [blob for blob in self._deliveries.folders.list_unrecorded_blobs(running.id) if blob not in sent]
            sent.update(blobs)
            if refusal := await self._deliveries.sending.offer_to_standbys(running.id, blobs):
                raise PeerError(refusal)

    def _list_standbys(self, running: RunningJob) -> list[PeerId]:
        return self._deliveries.sending.list_ready(running.id)

    async def _report_standbys(self, running: RunningJob, requirements: Sequence[str], *, is_announced: bool) -> None:
        """Keep `running.protection` up to date while this peer leads the job."""
        while (term := self._replication.term(running.id)) and term.log == (running.epoch, self._engine.me):
            is_about_to_change = self._deliveries.software.find_phase(running.id) is FeedPhase.SENDING
            state = None if is_about_to_change else await self._describe(running, requirements)
            if state is not None and state.text != running.protection:
                await wait_shielded(self._replication.secured(running.id))  # a new standby has to catch up
                if state != await self._describe(running, requirements):
                    continue
                self._report(running, state, is_announced=is_announced)
            await asyncio.sleep(CHECK_EVERY_S)

    async def _describe(self, running: RunningJob, requirements: Sequence[str]) -> _Protection:
        if not (standbys := self._list_standbys(running)):
            return _Protection("not protected: no other device has the job")
        names = ", ".join(sorted(map(self._engine.mesh.name_of, standbys)))
        spec = self._replication.stored_jobs.specs[running.id]
        obstacle = await self._deliveries.try_release(spec, standbys, requirements=requirements)
        if obstacle.reason:
            state = "not protected yet" if obstacle.is_temporary else "not protected"
            return _Protection(f"{state}: the job is stored on {names} too, but {obstacle.reason}")
        promise = describe_protection(names, self._engine.name, obstacle.caveat)
        return _Protection(f"protected: {promise}", is_protected=True)

    def _report(self, running: RunningJob, state: _Protection, *, is_announced: bool = True) -> None:
        running.protection = state.text
        if is_announced and not running.ended.is_set():
            running.publish(ProtectionChanged(state.text, state.is_protected, at=time.time() - running.started))


def _analyse(script: ir.CompiledScript, spec: JobSpec, asked: Submission) -> script_inputs.ScriptInputs:
    assert asked.late_delivery is not None
    return script_inputs.ScriptInputs(spec.configure(script), spec.name, asked.arguments, asked.late_delivery)
