"""The folders of simulated jobs on their submitters' devices, which the product's own delivery fills.

Each call or step that a leader records counts as having written two files: `total.txt`, and a report whose name
depends on the leader. A completed job has two results that are files. Meanwhile newer jobs write the same names.

The folders are real, and so is all that decides about them: `save`, `carry_over`, `deliver_folder` and `write_values`,
with the history that `History` selects from the simulated disks. Only their callers are simulated. They add nothing to
the trace, and do not affect the peers.
"""

import contextlib
import io
import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final
from unittest.mock import patch

import msgspec

from meshwit.client.delivery.folder_delivery import deliver_folder, list_notes
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.delivery.script_delivery import write_values
from meshwit.client.jobs.result_files import ResultOwner
from meshwit.client.jobs.results import collect
from meshwit.files.blob_store import BlobStore
from meshwit.files.file_authors import Author
from meshwit.files.overwrite_protection import RunStart
from meshwit.lang.compiled_script import Block, CheckedJob
from meshwit.model.delivery import DeliveryTerms, JobKind, ScriptDetails
from meshwit.outcome import JobState, Outcome
from meshwit.peer.delivery.messages import DeliveryReceipt, RecordCursor
from meshwit.peer.protocol.replication import LogId
from meshwit.peer.replication.records import AnswerRecord, Body, ChangesRecord, LogRecord, StepEndRecord
from meshwit.peer.replication.valid_records import History
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import save
from meshwit.workspace.ahead import change_log
from meshwit.workspace.ahead.change_delivery import FolderArrival
from meshwit.workspace.ahead.change_log import ChangeLog, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet
from meshwit.workspace.ahead.losing_terms import carry_over
from meshwit.workspace.ahead.manifest import FolderManifest, ManifestSurvey, store_manifest
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.sync_groups import sync_all_groups
from meshwit.workspace.entries import EntryKind, PathEntry
from simulations.jobs.device import Device
from simulations.jobs.mesh import DONE, JobsMesh

LOOK_EVERY_S: Final = 0.25
NEWER_WITHIN_S: Final = 12.0
"""Newer jobs run in this time after a submission, in which the faults happen too."""
ZERO_S: Final = 1.7e9
"""The date of virtual time 0. It must be in the past, since the product distrusts times in the future."""
TOTAL: Final = "total.txt"
EARLIER: Final = b"an earlier job"
_RESULTS: Final = CheckedJob("Main", (), Block(()), 0, (("sum", 0, ""), ("parts", 1, "")))


class JobFolders:
    """Gives each job of a mesh a folder, in a temporary place that also holds the journals and the cache."""

    def __init__(self, mesh: JobsMesh) -> None:
        self.folders: list[JobFolder] = []
        self._mesh, stack = mesh, contextlib.ExitStack()
        mesh.simulation.at_end(stack.close)
        in_memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None  # syncs would take most of the time
        self._base = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=in_memory))).resolve()
        places = {"MESHWIT_HOME": str(self._base / "home"), "MESHWIT_CACHE": str(self._base / "cache")}
        stack.enter_context(patch.dict(os.environ, places))
        stack.callback(sync_all_groups)

    def add(self, job: str, home: Device) -> None:
        """Give a folder to a job that has just been submitted."""
        self.folders.append(JobFolder(self._mesh, job, home, self._base / job))

    def check(self, *, was_split: bool) -> None:
        """After all jobs have ended: check their folders, and count the runs that have put the rules to the test."""
        for folder in self.folders:
            folder.finish()
        cases = {
            "newer file met": [folder for folder in self.folders if folder.has_met_newer],
            "losing term's file": [folder for folder in self.folders if folder.has_overruled],
        }
        for name, folders in cases.items():
            if folders:
                self._mesh.run.sample(name, 1.0)
            if was_split and any(len(self._mesh.watch.led_at[folder.job]) > 1 for folder in folders):
                self._mesh.run.sample(f"{name} after a split", 1.0)


class JobFolder:
    """The folder of one job. The content of each file shows who wrote it, so the checks need nothing of the product.

    Attributes:
        has_met_newer: the job has brought a file whose name a newer job had taken.
        has_overruled: the folder has a file of a losing term in the end.
    """

    def __init__(self, mesh: JobsMesh, job: str, home: Device, base: Path) -> None:
        self.job, self.has_met_newer, self.has_overruled = job, False, False
        self._mesh, self._home, self._base, self._path = mesh, home, base, base / "work"
        self._path.mkdir(parents=True)
        self._store, self._began = BlobStore(base / "blobs"), ZERO_S + mesh.simulation.now
        self._log = ChangeLog(base / change_log.FILE, self._path, self._store)
        self._reader = LogReader(self._log.file)
        self._bodies: dict[LogId, list[Body]] = {}
        self._sets: dict[tuple[LogId, int], list[ChangeSet]] = {}
        self._written: dict[tuple[LogId, int], dict[str, bytes]] = {}
        self._newer: dict[str, bytes] = {}
        self._receipt, self._followed, self._warnings = DeliveryReceipt(), list[tuple[LogId, int]](), io.StringIO()
        self._run_other_job("earlier", EARLIER, self._began - 1)
        self._newer.clear()
        self._first = self._survey()
        self._recorded = SimulatedRecordedJob(job, base, self._store, self._first, self._began)
        simulation, rng = mesh.simulation, mesh.simulation.rng(f"folder of {job}")
        for number in range(rng.choice((0, 1, 1, 2))):
            content = rng.choice((EARLIER, b"newer job %d" % number))  # it may write what the job has found there
            simulation.after(rng.uniform(0.1, NEWER_WITHIN_S), self._run_newer_job, f"newer{number}", content)
        simulation.every(LOOK_EVERY_S, self._look)

    def finish(self) -> None:
        """Deliver the rest, as if the submitter were back, and check that the folder has no unexplained file."""
        self._follow_leaders()
        if (holder := self._find_holder(set(self._mesh.running))) is None or holder.disk.outcome(self.job) not in DONE:
            return
        self._deliver(holder)
        history = holder.disk.history(self.job)
        won = {content for place in _list_view(history) for content in self._written.get(place, {}).values()}
        assert history.head is not None
        won.update(self._list_values(history.head) if holder.disk.outcome(self.job) is JobState.COMPLETED else ())
        notes = "\n".join([*list_notes(self._recorded), self._warnings.getvalue()])
        for name, content in self._read_files().items():
            if content.startswith(self.job.encode()) and content not in won:
                self.has_overruled = True
                is_named = any(name in note and "overruled" in note for note in notes.splitlines())
                self._mesh.run.expect(is_named, f"{self.job}: {name} of a losing term is not named")
        self._check_newer()

    # --- other jobs --------------------------------------------------------------------------------------------------

    def _run_newer_job(self, job: str, content: bytes) -> None:
        self._follow_leaders()
        self._run_other_job(job, content, ZERO_S + self._mesh.simulation.now)

    def _run_other_job(self, job: str, content: bytes, began: float) -> None:
        """Act as `meshwit run --here`."""
        self._save(job, began, {TOTAL: content})
        collect(self._make_outcome([content] * 3), _RESULTS, {}, self._path, owner=ResultOwner(job, "", began))
        self._newer = dict.fromkeys((TOTAL, "sum.bin", "parts/0000.bin", "parts/0001.bin"), content)
        self._check_newer()

    def _check_newer(self) -> None:
        files = self._read_files()
        for name in [name for name, content in self._newer.items() if files.get(name) != content]:
            self._mesh.run.fault(f"{self.job} has replaced the newer {name} with {files.get(name)!r}")
            del self._newer[name]

    # --- leaders -----------------------------------------------------------------------------------------------------

    def _look(self) -> None:
        self._follow_leaders()
        peer = self._mesh.running.get(self._home.id)
        is_free = peer is not None and peer not in self._mesh.leaders(self.job)
        if peer and is_free and (holder := self._find_holder({peer.id, *peer.links})):
            self._deliver(holder)

    def _follow_leaders(self) -> None:
        """Make the changes that belong to new records."""
        disks = [device.disk for device in self._mesh.devices if self.job in device.disk.specs]
        copies = [(log, count, disk) for disk in disks for log, count in disk.history(self.job).versions.items()]
        for log, count, disk in sorted(copies, key=lambda copy: copy[:2]):
            bodies = self._bodies.setdefault(log, [])
            for record in disk.read(self.job, log, len(bodies), count, 0):
                bodies.append(record.body)
                if len(bodies) == 1:
                    self._begin_term(log)
                elif isinstance(record.body, AnswerRecord | StepEndRecord):
                    self._write(log, len(bodies) - 1)

    def _begin_term(self, log: LogId) -> None:
        """Act as `JobFolders.open`."""
        history = History()
        for known in sorted(known for known in self._bodies if known == log or known[0] < log[0]):
            for number, body in enumerate(self._bodies[known]):
                history.add(known, number, body)
        if log[0] == 1:
            self._sets[log, 0] = [self._first]
        elif log[1] == self._home.id:
            author, destination = Author.since(self.job, self._began), Destination(self._path, self._store, self.job)
            own_log = ChangeLog(self._log.file, self._path, self._store)
            arrival = FolderArrival(own_log, destination, self._store, lambda _: None, author, may_reject=False)
            for change_set in self._list_sets(_list_view(history)):
                arrival.add(change_set)
            self._reader = LogReader(self._log.file)
            runs = carry_over(own_log, self._reader, arrival.state, is_adopted=False)
            self._sets[log, 0] = [*runs, self._survey(), *self._read_own_sets()]
            self._check_newer()

    def _write(self, log: LogId, number: int) -> None:
        writer = f"{self._name_term(log)}-{number}"
        files = self._written[log, number] = {
            TOTAL: f"{self.job} total {writer}".encode(),
            f"report-{writer}.txt": f"{self.job} report {writer}".encode(),
        }
        if log[1] != self._home.id:
            changes = {os.fsencode(name): PathEntry(EntryKind.FILE, data, 0o644) for name, data in files.items()}
            self._sets[log, number] = [ChangeSet(changes=changes)]
            return
        self._log.capture(map(os.fsencode, self._save(self.job, self._began, files)))
        self._sets[log, number] = self._read_own_sets()
        self._check_arrived(list(files.values()))

    def _save(self, job: str, began: float, files: dict[str, bytes]) -> list[str]:
        """Act as `Files.Write`, and return the paths that were written."""
        context = Context(self._store, [self._path], self._base, start=RunStart("", int(1000 * began), False))
        context.job = job
        with contextlib.redirect_stdout(self._warnings):
            return [save(context, name, content) for name, content in files.items()]

    def _read_own_sets(self) -> list[ChangeSet]:
        return [logged.change_set for logged in self._reader.read() if not logged.is_foreign]

    def _survey(self) -> ChangeSet:
        survey = ManifestSurvey(FolderManifest(os.fsencode(self._path.as_posix())), self._store, [], 10**6)
        return ChangeSet(base=store_manifest(survey.take(), self._store))

    # --- delivery ----------------------------------------------------------------------------------------------------

    def _find_holder(self, peers: set[str]) -> Device | None:
        """Choose the device with the latest records, as `RecordFeed` does."""
        copies = []
        for device in self._mesh.holders(self.job):
            if device.id in peers and (head := (history := device.disk.history(self.job)).head):
                copies.append(((history.term(head), history.count(head)), device))
        holder = max(copies, key=lambda copy: copy[0])[1] if copies else None
        return None if holder is None or holder.disk.history(self.job).lacking() else holder

    def _deliver(self, holder: Device) -> None:
        history, recorded = holder.disk.history(self.job), self._recorded
        head, view, state = history.head, _list_view(history), holder.disk.outcome(self.job)
        assert head is not None
        if self._receipt.covers(history.term(head)) or view == self._followed:
            return
        # The process that delivers has also read what earlier leaders recorded.
        recorded.expect(head, [self._list_sets(self._followed), self._list_sets(view)], state)
        logged = {entry.change_set.stamp for entry in LogReader(self._log.file).read()}
        new = [place for place in view if place in self._written and self._sets[place][0].stamp not in logged]
        deliver_folder(recorded, None)
        self._followed, due = view, list(self._written[new[-1]].values()) if new else []
        if state in DONE:
            values = self._list_values(head) if state is JobState.COMPLETED else []
            outcome = self._make_outcome(values) if values else Outcome(JobState.FAILED, {}, [], [])
            write_values(recorded, ScriptDetails(os.fsencode(self._path)), outcome, _RESULTS)
            self._receipt, self._followed = DeliveryReceipt(head[0], term=history.term(head)), []
            due += values
        self._check_arrived(due)

    def _check_arrived(self, contents: list[bytes]) -> None:
        """Check that the job's versions are in the folder, and that newer ones still are."""
        self._check_newer()
        self.has_met_newer |= bool(contents and self._newer)
        notes = "\n".join([*list_notes(self._recorded), self._warnings.getvalue()])
        places = {content: name for name, content in self._read_files().items()}
        for content in contents:
            if (name := places.get(content)) is None:
                self._mesh.run.fault(f"{self.job}: {content!r} is lost")
            elif "conflict" in name:
                self._mesh.run.expect(name.partition("/")[0] in notes, f"{self.job}: {name} is not named")

    def _list_sets(self, view: list[tuple[LogId, int]]) -> list[ChangeSet]:
        return [change_set for place in view for change_set in self._sets.get(place, ())]

    def _list_values(self, log: LogId) -> list[bytes]:
        """The sum and the parts of a leader's outcome. Their number depends on the leader."""
        count = 2 + (log[0] + self._mesh.device(log[1]).host.index) % 3
        return [f"{self.job} value {self._name_term(log)} {number}".encode() for number in range(count)]

    def _make_outcome(self, values: list[bytes]) -> Outcome:
        total, *parts = map(self._store.put, values)
        return Outcome(JobState.COMPLETED, {"sum": total, "parts": parts}, [], [])

    def _name_term(self, log: LogId) -> str:
        return f"{log[0]}-{self._mesh.device(log[1]).name}"

    def _read_files(self) -> dict[str, bytes]:
        files = (file for file in sorted(self._path.rglob("*")) if file.is_file())
        return {file.relative_to(self._path).as_posix(): file.read_bytes() for file in files}


class SimulatedRecordedJob(RecordedJob):
    """A `RecordedJob` that gets its records from the simulation instead of a peer."""

    def __init__(self, job: str, base: Path, store: BlobStore, first: ChangeSet, began: float) -> None:
        assert first.base is not None
        self.id, self.store, self.state_folder, self.is_home = job, store, base, True
        self.terms = DeliveryTerms(
            JobKind.SCRIPT, os.fsencode(base / "work"), manifest=(first.base.hash, first.base.size)
        )
        self._began, self._checked = began, set()
        self._histories: list[list[ChangeSet]] = []

    def expect(self, head: LogId, histories: list[list[ChangeSet]], state: JobState | None) -> None:
        """Let the next read give all these histories, and later ones only the last."""
        self._cursor, self._histories, self.state = RecordCursor(*head), histories, state

    def read_records(self, *, changes: bool, on_wait: Callable[[], object]) -> Iterator[tuple[int, LogRecord]]:
        histories, self._histories = self._histories, self._histories[-1:]
        for sets in histories:
            yield self._cursor.epoch, LogRecord(ChangesRecord(list(map(msgspec.msgpack.encode, sets)), [], []))

    def find_title(self) -> str:
        return ""

    def find_start(self) -> float:
        return self._began


def _list_view(history: History) -> list[tuple[LogId, int]]:
    return [(log, number) for log, count in history.lineage() for number in range(count)]
