"""Has the results of this device's jobs delivered, and keeps undelivered ones from expiring anywhere. Shell.

Each leader posts its epoch on the bulletin as `due:JOB`, and the submitter answers with `delivered:JOB`. So a submitter
learns of results that were computed, or resumed, while it was off. It delivers only by the terms that it stored itself.

The work is done by whoever holds the job's lock: an attached command, or else a process that this service starts.
"""

import asyncio
import contextlib
import logging
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobOptions
from meshwit.model.job_variables import CallerEnvironment
from meshwit.model.signed_records import Record
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.bulletin.replica import payload_of
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.file_notes import summarize_notes
from meshwit.peer.delivery.held_jobs import HeldJobs
from meshwit.peer.delivery.job_folders import JobFolders
from meshwit.peer.delivery.job_secrets import PrivateJobParts, PrivatePartStore, read_state, write_state
from meshwit.peer.delivery.messages import (
    FOLDER,
    DeliveryReceipt,
    DeliveryView,
    JobId,
    RecordPage,
    RecordQuery,
    delivery_folder,
)
from meshwit.peer.delivery.missing_folders import describe_missing_folder
from meshwit.peer.delivery.readiness import SENDING, UNCONFIRMED, Obstacle, SentSoftware, find_obstacle
from meshwit.peer.delivery.record_feed import RecordFeed
from meshwit.peer.delivery.sending_ahead import InputSending
from meshwit.peer.delivery.software.software_feeds import SoftwareFeeds
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock
from meshwit.system import SYSTEM
from meshwit.system.disks.mount_points import find_mount_point
from meshwit.workspace.paths import display_path, remove_tree

TICK_S: Final = 0.5
COMMAND_FIRST_S: Final = 5.0
"""Time for an attached command to take the lock."""
RETRY_S: Final = 2.0, 600.0
"""The first and the longest pause after a delivery has failed, as it does while its disk is full."""
ANSWER_S: Final = 20.0
"""A command gets an empty page after this time, while the files of the next one are still being fetched."""
POSTED_S: Final = 366 * 86_400.0
RECEIPT_KEPT_S: Final = 31 * 86_400.0
"""A submitter that does not store a job keeps its terms this long after delivery, in case it is resumed."""
INLINE_BYTES_MAX: Final = 1024 * 1024
_VALUES: Final = ":values"
"""Ends the topic for the values of a map with a folder, which are fetched independently of its files."""
_TERMS_FILE, _RECEIPT_FILE = "terms.msgpack", "receipt.msgpack"
_log = logging.getLogger(__name__)


class _DueResults(msgspec.Struct, frozen=True):
    """Topic `due:JOB`. `origin` is that of the job's `JobSpec`."""

    job: JobId
    origin: JobId
    submitter: PeerId
    epoch: int
    rank: int = 0


class _OwnSubmission(msgspec.Struct, frozen=True):
    terms: DeliveryTerms
    repeats: bool = False


@dataclass(slots=True)
class _PendingDelivery:
    terms: DeliveryTerms
    term: Term | None = None
    next_try: float = 0.0
    pause_s: float = RETRY_S[0]
    process: subprocess.Popen[bytes] | None = None
    problem: str = ""
    missing_folder: str = ""


class DeliveryService:
    """Delivers the results of the jobs that this peer has submitted. Create it on the running loop."""

    def __init__(self, engine: JobEngine, bulletin: BulletinService, home: Path, profile: Path) -> None:
        assert engine.replicated is not None
        self.private = PrivatePartStore(engine, profile)
        self.sending = InputSending(engine, self.private)
        self.software = SoftwareFeeds(engine, self.sending)
        self.feed = RecordFeed(engine)
        self.find_map_obstacle: Callable[[JobSpec, Sequence[PeerId]], Awaitable[Obstacle]] | None = None
        self.held = HeldJobs(engine)
        self.folders = engine.replicated.folders = JobFolders(engine, self)
        self._engine, self._bulletin, self._home, self._profile = engine, bulletin, home, profile
        self._replication = engine.replicated.replication
        self._pending: dict[str, _PendingDelivery] = {}
        self._processes: list[subprocess.Popen[bytes]] = []
        self._reading: dict[RecordQuery, asyncio.Task[RecordPage]] = {}
        self._has_work = asyncio.Event()
        self._replication.is_delivered = self._is_stored_job_delivered
        engine.replicated.on_lead.append(self._restore_environment)
        engine.replicated.on_new_term.append(self.note_term)
        bulletin.replica.subscribe("due", self._learn)
        for job in self._replication.stored_jobs.specs:
            if (term := self._replication.term(job)) is not None:
                self.note_term(job, term)

    # --- the submitter -----------------------------------------------------------------------------------------------

    def register(self, job: str, terms: DeliveryTerms, options: JobOptions, private: PrivateJobParts) -> None:
        """Store what this device knows about a job or plan that it is submitting. Raises PeerError."""
        if terms.folder:
            terms = msgspec.structs.replace(terms, mount_point=find_mount_point(Path(os.fsdecode(terms.folder))))
        write_state(self.folder_of(job) / _TERMS_FILE, _OwnSubmission(terms.without_inputs(), bool(options.every)))
        if terms.is_private:
            self.private.store(job, private)
        if terms.folder and not options.is_unattended:
            self._pending[job] = _PendingDelivery(terms, next_try=time.monotonic() + COMMAND_FIRST_S)

    def folder_of(self, job: str) -> Path:
        """See `delivery_folder`. Raises PeerError for an invalid id."""
        if not (job.isascii() and job.isalnum()):
            raise PeerError(f"there is no job `{one_line(job, 64)}`")
        return delivery_folder(self._profile, job)

    def find_own_terms(self, job: str) -> DeliveryTerms | None:
        """The terms of a job that was submitted here."""
        own = read_state(self.folder_of(job) / _TERMS_FILE, _OwnSubmission)
        return own.terms if own else None

    def describe_command(self, job: str) -> dict[str, str]:
        """Return the `command` and `folder` for the view of a job. Only its owner's devices know them."""
        terms = self._find_terms(job)
        return {"command": terms.command, "folder": display_path(terms.folder)} if terms and terms.is_private else {}

    def list_notes(self, job: str) -> list[str]:
        """Return the first notes of a job's delivery to this device."""
        return summarize_notes(self.folder_of(job)) if job.isascii() and job.isalnum() else []

    def is_pending(self, job: str) -> bool:
        """Whether results of a job have yet to arrive on this device."""
        return job in self._pending

    def describe_problem(self, job: str) -> str:
        """Why the latest try to deliver a job here has failed, if it has."""
        return (pending.missing_folder or pending.problem) if (pending := self._pending.get(job)) else ""

    def awaits_folder(self, job: str) -> bool:
        """Whether the folder of a job of this device was missing at the latest check."""
        return job in self._pending and bool(self._pending[job].missing_folder)

    async def describe_missing_folder(self, job: str) -> str:
        """Check now whether a job or plan of this device must wait for its folder, and say why."""
        terms = self.find_own_terms(job)
        return await asyncio.to_thread(describe_missing_folder, terms) if terms else ""

    async def try_release(
        self, spec: JobSpec, standbys: Sequence[PeerId], *, requirements: Sequence[str] = ()
    ) -> Obstacle:
        """As `find_obstacle`, for a job that is led here. Without one, this device may be switched off from now on."""
        obstacle = await self.find_obstacle(spec, standbys, requirements=requirements)
        if obstacle.reason and obstacle is not SENDING:  # more software is sent now and then
            self._replication.set_portable(spec.id, is_portable=False)
        if obstacle.reason or not standbys or spec.submitter != self._engine.me:
            return obstacle
        return obstacle if await self._replication.release(spec.id) else UNCONFIRMED

    async def find_obstacle(
        self, spec: JobSpec, standbys: Sequence[PeerId], *, is_plan: bool = False, requirements: Sequence[str] = ()
    ) -> Obstacle:
        """Return why the devices that store a job or plan of this one could not finish it.

        `requirements` are those of a script without `DeliveryTerms`.
        """
        if standbys and spec.ticket.kind in ("", JobKind.SCRIPT, JobKind.EACH):
            unmet = self.sending.find_unmet(spec, spec.delivery.requirements if spec.delivery else requirements)
            if unmet:
                return Obstacle(f"no other device meets its requirement `{unmet}`")
        if (terms := spec.delivery) is None or not standbys:
            return Obstacle()
        if terms.kind == JobKind.MAP and self.find_map_obstacle and not terms.obstacle:
            return await self.find_map_obstacle(spec, standbys)
        if self.folders.is_stale(spec.id):
            return Obstacle("a program has worked in the folder itself")
        missing = await self.sending.list_missing(spec.id, terms, standbys)
        if is_plan:
            sent = SentSoftware(
                has_named=terms.software is not None and all(map(self._engine.mesh.is_own, standbys)),
                whole=set(terms.whole),
                left_out=terms.left_out,
            )
        else:
            sent = self.software.describe(spec.id)
        has_views = all(map(self.sending.can_share_software, standbys))
        has_platform = any(map(self.sending.has_same_platform, standbys))
        return find_obstacle(terms, sent, missing, has_views=has_views, has_platform=has_platform)

    async def describe(self, job: str) -> DeliveryView:
        """Where the results of a job belong, and whether they have arrived."""
        own = self.find_own_terms(job)
        terms = own or await self.feed.find_terms(job)
        if failure := await self._engine.services.blobs.fetch(terms.blobs, self._engine.linked_peers()):
            raise PeerError(f"the description of the job's results is not available: {failure}")
        return DeliveryView(terms, own is not None, self._find_delivered_epoch(job, self._engine.me))

    async def read(self, query: RecordQuery) -> RecordPage:
        """The next records of a job. Their files are on this device afterwards."""
        if query not in self._reading:
            own = self.find_own_terms(query.job)
            is_private = query.changes or query.only_own or (own is not None and own.is_private)
            task = self._reading[query] = asyncio.create_task(self.feed.read(query, only_own=is_private))
            task.add_done_callback(lambda done: (self._reading.pop(query), done.cancelled() or done.exception()))
        done, _ = await asyncio.wait([self._reading[query]], timeout=ANSWER_S)
        page = done.pop().result() if done else RecordPage(query.cursor, has_more=True)
        if len(encoded := msgspec.msgpack.encode(page.records)) <= INLINE_BYTES_MAX:
            return page
        try:
            blob = await asyncio.to_thread(self._engine.blobs.put, encoded)
        except OSError as reason:
            raise PeerError(f"the results cannot be stored here: {reason}") from None
        return msgspec.structs.replace(page, records=[], stored=(blob.hash, blob.size))

    def confirm(self, job: str, receipt: DeliveryReceipt) -> None:
        """Note that the results of a job have arrived, which lets them expire; or why they have not."""
        if receipt.is_for_values:
            self._post(f"delivered:{job}{_VALUES}", receipt.epoch)
            return
        if (pending := self._pending.get(job)) is not None:
            pending.problem = one_line(receipt.problem, 400)
        is_new = receipt.epoch > self._find_delivered_epoch(job, self._engine.me)
        if not receipt.problem and (is_new or self._outranks_receipt(job, receipt.term)):
            write_state(self.folder_of(job) / _RECEIPT_FILE, receipt)
            for note in self.list_notes(job):
                _log.warning("the delivery of the job %s: %s", job, note)
            self.held.awaited.discard(job)
            self._post(f"delivered:{job}", receipt.epoch)
        if pending is not None and not receipt.problem and (pending.term is None or receipt.covers(pending.term)):
            del self._pending[job]

    async def run(self) -> None:
        """Start the deliveries that nobody works on, until cancelled. They end by themselves with this peer."""
        await asyncio.gather(self.held.run(), self._start_deliveries())

    async def _start_deliveries(self) -> None:
        checks: dict[str, asyncio.Future[str]] = {}
        while True:
            await self._has_work.wait()
            self._processes = [process for process in self._processes if process.poll() is None]
            for job, pending in list(self._pending.items()):
                # A network drive can hang, and must not hold up the deliveries to other folders.
                if job not in checks:
                    checks[job] = asyncio.ensure_future(asyncio.to_thread(describe_missing_folder, pending.terms))
                    await asyncio.wait([checks[job]], timeout=TICK_S)
                if not checks[job].done():
                    continue
                pending.missing_folder = checks.pop(job).result()
                if job in self._pending and not pending.missing_folder:
                    with contextlib.suppress(OSError, TrustError):
                        self._start_if_due(job, pending)
            if not (self._pending or self._processes):
                self._has_work.clear()
            await asyncio.sleep(TICK_S)

    def _start_if_due(self, job: str, pending: _PendingDelivery) -> None:
        now = time.monotonic()
        if pending.process is not None and pending.process.poll() is not None:
            pending.process, pending.next_try = None, now + pending.pause_s
            pending.pause_s = min(2 * pending.pause_s, RETRY_S[1])
        is_led_here = any(running.id == job for running in self._engine.leader_service.jobs)
        writes_itself = is_led_here and pending.terms.kind == JobKind.SCRIPT
        if pending.process or now < pending.next_try or writes_itself:
            return
        if FileLock.is_free(self.folder_of(job) / LOCK_FILE):
            with (self.folder_of(job) / "log").open("ab") as log:
                pending.process = subprocess.Popen(
                    [sys.executable, "-P", "-m", "meshwit.client.delivery", str(self._profile), job],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    **SYSTEM.python_options(os.environ | {"MESHWIT_HOME": str(self._home)}),
                )
            self._processes.append(pending.process)

    def _learn(self, records: list[Record]) -> None:
        for record in records:
            if (due := payload_of(record, _DueResults)) is not None:
                self._expect(due, record.owner)

    def _outranks_receipt(self, job: str, term: Term | None) -> bool:
        """Whether the delivered results are of the same epoch as a term, but of a leader that loses against it."""
        receipt = read_state(self.folder_of(job) / _RECEIPT_FILE, DeliveryReceipt)
        return term is not None and receipt is not None and receipt.epoch == term.epoch and not receipt.covers(term)

    def _expect(self, due: _DueResults, leader: PeerId) -> None:
        engine, term = self._engine, Term(due.epoch, due.rank, leader)
        if due.submitter != engine.me:
            return
        has_rival = self._outranks_receipt(due.job, term)
        if due.epoch <= self._find_posted_epoch(due.job, engine.me) and not has_rival:
            return
        if due.epoch <= (delivered := self._find_delivered_epoch(due.job, engine.me)) and not has_rival:
            # This peer was killed before its bulletin had stored the receipt.
            asyncio.get_running_loop().call_soon(self._post, f"delivered:{due.job}", delivered)
            return
        own = read_state(self.folder_of(due.origin) / _TERMS_FILE, _OwnSubmission)
        if own is not None and own.terms.is_private and due.job == due.origin:
            self.held.awaited.add(due.job)
        if own is None or not own.terms.folder:
            return
        if due.job != due.origin and self.find_own_terms(due.job) is None:
            if not own.repeats or not (leader == engine.me or engine.mesh.policy.may_stand_by(leader)):
                return
            with contextlib.suppress(PeerError):
                write_state(self.folder_of(due.job) / _TERMS_FILE, _OwnSubmission(own.terms))
        pending = self._pending.setdefault(due.job, _PendingDelivery(own.terms))
        if pending.term is not None and pending.term < term:
            pending.next_try, pending.pause_s = 0.0, RETRY_S[0]
        pending.term = max(pending.term or term, term)
        self._has_work.set()

    # --- every device that stores a job ------------------------------------------------------------------------------

    def is_undelivered(self, job: str) -> bool:
        """Whether a job has results that have not reached its owner, as far as the bulletin says."""
        posted = self._bulletin.replica.read(f"due:{job}", _DueResults).values()
        return job in self._pending or any(due.epoch > self._find_posted_epoch(job, due.submitter) for due in posted)

    def find_environment(self, spec: JobSpec) -> CallerEnvironment | None:
        """The environment in which a private job was submitted."""
        parts = self.private.find(spec.origin) if spec.is_private else None
        return parts.environment if parts else None

    async def remove_obsolete(self, plans: set[str]) -> None:
        """Delete the folders of jobs that are no longer stored, except those of these plans."""
        specs = self._replication.stored_jobs.specs
        needed = {*plans, *self._pending, *specs, *(spec.origin for spec in specs.values())}
        with contextlib.suppress(OSError):
            for folder in list((self._profile / FOLDER).iterdir()):
                kept_s = RECEIPT_KEPT_S if (folder / _TERMS_FILE).exists() else 86_400.0
                if folder.name not in needed and time.time() - folder.stat().st_mtime > kept_s:
                    await asyncio.to_thread(remove_tree, folder)

    def _restore_environment(self, running: RunningJob, spec: JobSpec) -> None:
        if spec.submitter == self._engine.me and (environment := self.find_environment(spec)):
            self._engine.services.worker_service.admission.set_environment(running.id, environment)

    def note_term(self, job: str, term: Term) -> None:
        """Expect the results of a leader, if its job has terms."""
        spec = self._replication.stored_jobs.specs.get(job)
        if spec is not None and spec.delivery is not None and not spec.delivery.may_expire:
            due, me = _DueResults(job, spec.origin, spec.submitter, term.epoch, term.rank), self._engine.me
            if term.leader == me and self._bulletin.replica.read(f"due:{job}", _DueResults).get(me) != due:
                self._post(f"due:{job}", due)
            self._expect(due, term.leader)

    def _is_stored_job_delivered(self, spec: JobSpec) -> bool:
        if (spec.delivery and spec.delivery.may_expire) or self._engine.mesh.policy.is_expelled(spec.submitter):
            return True
        term = self._replication.term(spec.id)
        has_values = self._is_map_with_folder(spec.id)
        if term and has_values and self._find_posted_epoch(spec.id + _VALUES, spec.submitter) < term.epoch:
            return False
        return term is None or self._find_delivered_epoch(spec.id, spec.submitter) >= term.epoch

    def _find_delivered_epoch(self, job: str, submitter: PeerId) -> int:
        receipt = read_state(self.folder_of(job) / _RECEIPT_FILE, DeliveryReceipt) or DeliveryReceipt()
        return max(receipt.epoch, self._find_posted_epoch(job, submitter))

    def _find_posted_epoch(self, job: str, submitter: PeerId) -> int:
        person_of, posted = self._engine.mesh.policy.person_of, self._bulletin.replica.read(f"delivered:{job}", int)
        if posted.keys() - {submitter} and self._is_map_with_folder(job):
            return posted.get(submitter, 0)  # a stored record of another device may cover only the values
        return max((epoch for by, epoch in posted.items() if person_of(by).id == person_of(submitter).id), default=0)

    def _find_terms(self, job: str) -> DeliveryTerms | None:
        spec = self._replication.stored_jobs.specs.get(job)
        return spec.delivery if spec else self.find_own_terms(job) if job.isascii() and job.isalnum() else None

    def _is_map_with_folder(self, job: str) -> bool:
        terms = self._find_terms(job)
        return terms is not None and terms.kind == JobKind.MAP and terms.manifest is not None

    def _post(self, topic: str, value: object) -> None:
        with contextlib.suppress(ValueError):  # no room: the devices that store the job still know its term
            self._bulletin.replica.publish(topic, value, time.time(), time.time() + POSTED_S)
