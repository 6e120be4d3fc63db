"""Gives each leader of a job the folder that was sent ahead, and records what the job changes there. Shell.

On the submitter's device that is the folder itself, once it has the changes of the other leaders. Elsewhere it is a
stand-in. A standby that cannot make one holds the job at its next use of a file.
"""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import msgspec

from meshwit.files.file_authors import Author
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.job_variables import CallerEnvironment
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.messages import RecordQuery
from meshwit.peer.delivery.record_feed import RecordFeed
from meshwit.peer.delivery.sending_ahead import InputSending
from meshwit.peer.delivery.software.software_feeds import SoftwareFeeds
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.value_effects import recapture_changes, set_logging
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import ChangesRecord, JobSpec, decode_body
from meshwit.peer.replication.store.replay import Replay
from meshwit.pycall.caller_context import CallerContext
from meshwit.workspace.ahead import change_log
from meshwit.workspace.ahead.change_delivery import FolderArrival
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState, decode_sets
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.ahead.losing_terms import carry_over
from meshwit.workspace.ahead.manifest import (
    FolderManifest,
    ManifestSurvey,
    add_manifest,
    find_room,
    list_blobs,
    load_manifest,
    store_manifest,
)
from meshwit.workspace.ahead.stand_in import lay_out
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.journal_folders import journal_path
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.file_view.availability import FILE_VIEW, is_wanted
from meshwit.workspace.paths import remove_tree

WAIT_S: Final = 0.5
READING_SHARE: Final = 0.2
"""The share of the time in which the folder of a running job is read. More would slow its tasks down."""
_READING_TURN_S: Final = 0.05
_log = logging.getLogger(__name__)


class DeliveryState(Protocol):
    """What this device knows of deliveries; `DeliveryService` documents it."""

    feed: RecordFeed
    sending: InputSending
    software: SoftwareFeeds

    def folder_of(self, job: str) -> Path: ...
    def is_pending(self, job: str) -> bool: ...
    async def describe_missing_folder(self, job: str) -> str: ...
    def find_own_terms(self, job: str) -> DeliveryTerms | None: ...
    def find_environment(self, spec: JobSpec) -> CallerEnvironment | None: ...


@dataclass(slots=True)
class _OpenFolder:
    """The folder of a job that is led here.

    Attributes:
        unrecorded: sets that the records lack, besides those that `reader` has yet to find.
        is_withheld: no sets are recorded yet, since the standbys are not ready for them.
        is_stale: see `FolderState`.
    """

    setup: FolderSetup
    reader: LogReader
    unrecorded: list[ChangeSet] = field(default_factory=list)
    is_withheld: bool = False
    is_stale: bool = False


class _ReadingPace:
    """Keeps a survey to `READING_SHARE` of the time, and ends it with its job."""

    def __init__(self, running: RunningJob) -> None:
        self._running, self._began = running, time.monotonic()

    def __call__(self, _done: int, _total: int) -> None:
        if (busy_s := time.monotonic() - self._began) > _READING_TURN_S:
            until = self._began + busy_s / READING_SHARE
            while time.monotonic() < until and not self._running.ended.is_set():
                time.sleep(_READING_TURN_S)
            self._began = time.monotonic()
        if self._running.ended.is_set():
            raise InterruptedError("the job has ended")


class JobFolders:
    """Holds the folders of the jobs that this peer leads. Implements `replicated_jobs.SentFolders`."""

    def __init__(self, engine: JobEngine, deliveries: DeliveryState) -> None:
        assert engine.replicated is not None
        self._engine, self._deliveries, self._store = engine, deliveries, engine.blobs
        self._replication, self._sending = engine.replicated.replication, deliveries.sending
        self.on_open: list[Callable[[RunningJob, JobSpec], None]] = []
        """Each is called when the folder of a job is ready."""
        self._open: dict[str, _OpenFolder] = {}
        self._has_views = engine.capabilities.get(FILE_VIEW) is True

    def open_new(self, running: RunningJob, spec: JobSpec) -> None:
        """Use the folder of a job that has just been submitted here."""
        setup = self._describe(spec, running.epoch, None)
        self._adopt(running, spec, _OpenFolder(setup, LogReader(setup.log), [ChangeSet(base=_manifest_of(spec))]))

    async def open(self, running: RunningJob, spec: JobSpec, replay: Replay | None) -> str:
        """Make the folder ready for a scheduled or continued job. Returns why the job cannot continue, if so."""
        is_home = spec.submitter == self._engine.me
        try:
            setup = self._describe(spec, running.epoch, replay)
            bodies = (record.body for record in (replay.view if replay else ()))
            encoded = [data for body in bodies if isinstance(body, ChangesRecord) for data in body.sets]
            if is_home:
                while self._deliveries.is_pending(spec.after) or await self._deliveries.describe_missing_folder(
                    spec.origin
                ):
                    await asyncio.sleep(WAIT_S)
                opened = await asyncio.to_thread(self._open_home, spec, setup, encoded)
            elif spec.is_amended and not encoded:
                raise ValueError("it was still being sent")
            else:
                first = [] if encoded else [await self._find_base(spec), *_list_scheduled_software(spec)]
                opened = await asyncio.to_thread(self._open_stand_in, setup, encoded, first)
        except (OSError, ValueError, PeerError) as reason:
            _log.warning("the folder of the job %s is not available: %s", spec.id, reason)
            return f"the job's folder cannot be brought up to date: {reason}" if is_home else ""
        if (term := self._replication.term(spec.id)) and term.log == (running.epoch, self._engine.me):
            self._adopt(running, spec, opened)
        return ""

    def record_changes(self, job: str) -> None:
        """Add the new sets of a job that is led here to its records."""
        if (opened := self._open.get(job)) is None:
            return
        new = [logged.change_set for logged in opened.reader.read() if not logged.is_foreign]
        opened.unrecorded += new
        opened.is_stale |= any(change_set.is_incomplete for change_set in new)
        if opened.unrecorded and not opened.is_withheld:
            sets, opened.unrecorded = opened.unrecorded, []
            outputs = [(blob.hash, blob.size) for change_set in sets for blob in change_set.outputs]
            inputs = [(blob.hash, blob.size) for change_set in sets for blob in change_set.inputs]
            self._replication.record_changes(
                job, ChangesRecord(list(map(msgspec.msgpack.encode, sets)), outputs, inputs)
            )

    def close(self, job: str) -> None:
        """This peer no longer leads a job."""
        if (opened := self._open.pop(job, None)) is not None:
            self._deliveries.software.stop(job)
            if (place := opened.setup.log.parent) != self._deliveries.folder_of(job):
                for obsolete in (journal_path(opened.setup.folder, job), place):
                    asyncio.get_running_loop().run_in_executor(None, remove_tree, obsolete)

    def is_stale(self, job: str) -> bool:
        """Whether a job that is led here has made changes which its standbys cannot know."""
        return job in self._open and self._open[job].is_stale

    def _describe(self, spec: JobSpec, epoch: int, replay: Replay | None) -> FolderSetup:
        terms = self._deliveries.find_own_terms(spec.origin) if spec.submitter == self._engine.me else spec.delivery
        if terms is None:
            raise PeerError("this device no longer knows the job's folder")
        environment = self._deliveries.find_environment(spec) or CallerEnvironment()
        return self._make_setup(spec, epoch, replay, terms.folder, environment)

    def _make_setup(
        self, spec: JobSpec, epoch: int, replay: Replay | None, folder: bytes, environment: CallerEnvironment
    ) -> FolderSetup:
        place, is_home = self._deliveries.folder_of(spec.id), spec.submitter == self._engine.me
        may_send_software = (
            spec.standbys and self._has_standby() and self._has_views and is_wanted(environment.variables)
        )
        caller = CallerContext("", environment=environment.variables)
        return FolderSetup(
            folder=Path(os.fsdecode(folder)),
            log=(place if is_home else place / f"term-{epoch}") / change_log.FILE,
            title=spec.title or spec.name,
            epoch=epoch,
            variables=environment.variables,
            shared_variables=caller.for_other_devices(same_person=True).environment,
            umask=environment.umask,
            reopened_in=replay.reopened_in if replay else 0,
            redone=replay.redone if replay else {},
            trace=place / f"trace-{epoch}" if is_home and may_send_software else None,
        )

    def _adopt(self, running: RunningJob, spec: JobSpec, opened: _OpenFolder) -> None:
        self._open[spec.id] = opened
        running.folder_setup, running.roots = opened.setup, (opened.setup.folder,)
        for prepare in self.on_open:
            prepare(running, spec)
        base = next((change_set.base for change_set in reversed(opened.unrecorded) if change_set.base), None)
        if opened.setup.trace is not None and base is not None and spec.delivery is not None:
            record = partial(self._record_software, spec.id)
            self._deliveries.software.start(spec.id, opened.setup, base, spec.delivery, record)
        self.record_changes(spec.id)

    def _record_software(self, job: str, sets: list[ChangeSet]) -> None:
        self.record_changes(job)  # the changes that it may have seen come first
        self._open[job].unrecorded += sets
        self.record_changes(job)

    # --- the submitter -----------------------------------------------------------------------------------------------

    def _open_home(self, spec: JobSpec, setup: FolderSetup, encoded: Sequence[bytes]) -> _OpenFolder:
        store, log = self._store, ChangeLog(setup.log, setup.folder, self._store, may_omit=True)
        destination = Destination(setup.folder, store, spec.id, setup.title)
        is_each = spec.ticket.kind == JobKind.EACH
        author = Author.since(spec.id, spec.started_at)
        arrival = FolderArrival(log, destination, store, lambda _: None, author, may_reject=is_each)
        for change_set in decode_sets(encoded):
            arrival.add(change_set)
        reader = LogReader(setup.log)
        # A training continues from its files. Without any recorded set, the results still rely on the first ones.
        runs = carry_over(log, reader, arrival.state, is_adopted=spec.ticket.kind == JobKind.TRAIN or not encoded)
        log.capture(path for path in arrival.withheld if not (setup.folder / os.fsdecode(path)).is_dir())
        earlier = arrival.state.manifest if encoded else load_manifest(_manifest_of(spec), store)
        manifest = ManifestSurvey(earlier, store, self._sending.list_private_folders(), self._find_room()).take()
        return _OpenFolder(setup, reader, [*runs, self._make_base(manifest)])

    def _find_room(self) -> int:
        return find_room(self._store.folder, has_standby=self._has_standby())

    def _has_standby(self) -> bool:
        return bool(self._sending.list_own_peers())

    def _make_base(self, manifest: FolderManifest) -> ChangeSet:
        return ChangeSet(base=store_manifest(manifest, self._store), inputs=list_blobs(manifest.entries))

    # --- a job that is running already; see `job_protection` ---------------------------------------------------------

    async def open_late(
        self,
        running: RunningJob,
        spec: JobSpec,
        terms: DeliveryTerms,
        manifest: FolderManifest,
        environment: CallerEnvironment,
    ) -> DeliveryTerms:
        """Log a job's changes from now on, fill in its manifest, and return its terms with that.

        Raises OSError, ValueError and ScriptProcessError.
        """
        leaders, pace = self._engine.leader_service, _ReadingPace(running)
        setup = self._make_setup(spec, running.epoch, None, manifest.folder, environment)
        setup.log.parent.mkdir(0o700, parents=True, exist_ok=True)
        earlier, is_incomplete = await leaders.evaluate(running, set_logging, setup)
        log = ChangeLog(setup.log, setup.folder, self._store, may_omit=True)
        # Only what is in a set counts as an output for `meshwit result --out`.
        outputs = (os.fsencode(path) for path in earlier if not os.path.isabs(path))
        captured = await asyncio.to_thread(log.capture_late, outputs)
        survey = await asyncio.to_thread(
            ManifestSurvey, manifest, self._store, self._sending.list_private_folders(), self._find_room()
        )
        taken = await asyncio.to_thread(survey.take, pace)
        logged = await leaders.evaluate(running, recapture_changes, captured.stamp)
        unsent = await asyncio.to_thread(survey.describe_unsent, logged)
        terms = await asyncio.to_thread(add_manifest, terms, taken, self._store, unsent)
        if running.ended.is_set():
            raise InterruptedError("the job has ended")
        spec = msgspec.structs.replace(spec, delivery=terms)
        base = ChangeSet(base=_manifest_of(spec), inputs=list_blobs(taken.entries))
        first = [ChangeSet(is_incomplete=True), base] if is_incomplete else [base]
        self._adopt(running, spec, _OpenFolder(setup, LogReader(setup.log), first, is_withheld=True))
        return msgspec.structs.replace(terms, is_late=True)

    def list_unrecorded_blobs(self, job: str) -> list[BlobRef]:
        """Return the blobs that the standbys will need for `record_late`."""
        sets = self._open[job].unrecorded if job in self._open else ()
        return list({(blob.hash, blob.size): None for each in sets for blob in (*each.outputs, *each.inputs)})

    def record_late(self, job: str) -> None:
        """Record the folder from `open_late` and all changes so far. A standby gets either all of that or nothing."""
        if (opened := self._open.get(job)) is not None:
            opened.is_withheld = False
            self.record_changes(job)

    async def abandon_late(self, running: RunningJob) -> None:
        """Reverse `open_late`, so that a job which cannot be protected stops copying its outputs."""
        if not running.ended.is_set():
            self.close(running.id)
            with contextlib.suppress(ScriptProcessError):
                await self._engine.leader_service.evaluate(running, set_logging, None)

    # --- a standby ---------------------------------------------------------------------------------------------------

    async def _find_base(self, spec: JobSpec) -> ChangeSet:
        """The first set of a job that starts here: its manifest, with the outputs of the job that it follows."""
        manifest = await asyncio.to_thread(load_manifest, _manifest_of(spec), self._store)
        if not manifest.follows:
            return ChangeSet(base=_manifest_of(spec))
        state, query, deadline = (
            FolderState(self._store),
            RecordQuery(manifest.follows, changes=True),
            time.monotonic() + 60,
        )
        while True:
            page = await self._deliveries.feed.read(query, only_own=True)
            bodies = (decode_body(record.body) for record in page.records)
            for change_set in decode_sets(
                data for body in bodies if isinstance(body, ChangesRecord) for data in body.sets
            ):
                await asyncio.to_thread(state.add, change_set)
            if page.state is not None or (not page.has_more and time.monotonic() > deadline):
                break
            query = msgspec.structs.replace(query, cursor=page.cursor)
            await asyncio.sleep(0 if page.has_more else WAIT_S)
        if page.state is None or state.is_incomplete:
            raise ValueError("the outputs of the job before it are not all recorded")
        parts = (part for path in (*state.changed, *state.manifest.inherited) for part in state.find(path).parts)
        blobs = [(part.hash, part.size) for part in parts if isinstance(part, StoredContent)]
        if failure := await self._engine.services.blobs.fetch(blobs, self._engine.linked_peers()):
            raise PeerError(failure)
        return await asyncio.to_thread(lambda: self._make_base(state.overlay(manifest)))

    def _open_stand_in(self, setup: FolderSetup, encoded: Sequence[bytes], first: list[ChangeSet]) -> _OpenFolder:
        place, state = setup.log.parent, FolderState(self._store, with_packages=self._has_views)
        for earlier in place.parent.glob("term-*"):
            remove_tree(earlier)
        place.mkdir(parents=True)
        log = ChangeLog(setup.log, place, self._store)
        for change_set in (*first, *decode_sets(encoded)):
            if change_set.run is not None and not state.has(change_set):
                log.append(LoggedSet(ChangeSet(run=change_set.run), is_foreign=True))
            state.add(change_set)
        if state.is_stale:
            raise ValueError("a program has worked in the submitter's folder itself")
        stand_in = lay_out(state, place, self._store, with_software=self._has_views)
        reader = LogReader(setup.log)
        with contextlib.suppress(FileNotFoundError):
            reader.offset = setup.log.stat().st_size
        return _OpenFolder(setup._replace(folder=stand_in.folder), reader, first)


def _list_scheduled_software(spec: JobSpec) -> list[ChangeSet]:
    """Return the sets that `SoftwareSending.complete_terms` has put into the terms of a job."""
    if spec.delivery is None or spec.delivery.software is None:
        return []
    packages = [ChangeSet(software=StoredContent(*blob), is_package=True) for blob in spec.delivery.packages]
    return [*packages, ChangeSet(software=StoredContent(*spec.delivery.software))]


def _manifest_of(spec: JobSpec) -> StoredContent:
    assert spec.delivery is not None and spec.delivery.manifest is not None
    return StoredContent(*spec.delivery.manifest)
