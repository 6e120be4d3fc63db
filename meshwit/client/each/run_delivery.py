"""The `KindDelivery` of `each`: the changes of its runs, their output, and the files that record them."""

import contextlib
import functools
import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import msgspec

from meshwit.client.delivery.folder_delivery import deliver_folder, list_notes, read_sets
from meshwit.client.delivery.recorded_job import RecordedItem, RecordedJob
from meshwit.client.delivery.recorded_time import read_time
from meshwit.client.each.printing import JsonPrinter, RunPrinter, print_message, summarize_runs
from meshwit.client.each.run_recorder import RecordFiles, RunRecorder
from meshwit.client.each.run_submission import EachDetails
from meshwit.client.each.runner import EndedRun
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.atomic_write import open_atomically
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.outcome import JobState
from meshwit.programs.halting import Halting
from meshwit.programs.in_place.record_list import RecordList
from meshwit.programs.messages import RunOutcome, RunReply, unpack
from meshwit.programs.portability.differing_tools import SystemsUsed
from meshwit.programs.recorded_commands import unpack_input
from meshwit.programs.templates import Template
from meshwit.system.disks.file_sync import sync_paths
from meshwit.workspace.ahead.change_sets import RecordedRun
from meshwit.workspace.commits.journal import note_job_log
from meshwit.workspace.commits.journal_folders import journal_path
from meshwit.workspace.commits.transactions import free_names

_CHOSEN_FILE = "record-files"


class _RecordedOnce:
    """Lets the record files get each run once, whenever a delivery is killed.

    Before a run is added, a file notes the sizes that they had. A second one lists the runs that they have.
    """

    def __init__(self, folder: Path) -> None:
        self._sizes, self._list = folder / "record-sizes", folder / "recorded-runs"
        self.done = set(self._list.read_bytes().splitlines()) if self._list.exists() else set()
        with contextlib.suppress(FileNotFoundError, ValueError):
            name, sizes = msgspec.msgpack.decode(self._sizes.read_bytes(), type=tuple[bytes, dict[bytes, int]])
            for path, size in sizes.items() if name not in self.done else ():
                if os.path.isfile(path) and os.path.getsize(path) > size:
                    os.truncate(path, size)

    def add(self, recorded: RecordedRun, run: EndedRun, recorder: RunRecorder, home: str) -> None:
        name = b"%d %d." % (recorded.item, recorded.generation)
        if name in self.done:
            return
        files = filter(Path.is_file, recorder.list_files(run.inputs))
        with open_atomically(self._sizes) as file:
            file.write(msgspec.msgpack.encode((name, {os.fsencode(path): path.stat().st_size for path in files})))
        recorder.add(run, home)
        with self._list.open("ab") as file:
            file.write(b"\n" + name)
        self.done.add(name)


def deliver(job: RecordedJob, out: Path | None) -> None:
    """See `KindDelivery`."""
    details = job.read_details(EachDetails)
    try:
        if out is not None:
            _export(job, details, out)
        elif job.is_undelivered():
            with contextlib.chdir(os.fsdecode(job.terms.folder)):
                _deliver_home(job, details)
    except ValueError as reason:
        raise CommandError(str(reason), code=ExitCode.EACH_ERROR) from None


def report(job: RecordedJob, *, as_json: bool) -> int:
    """See `KindDelivery`."""
    details = job.read_details(EachDetails)
    printer = _make_printer(job, details, JsonPrinter if as_json else RunPrinter)
    for run in (ended := read_ended_runs(job, details)):
        printer.add(run)
    printer.close()
    return _summarize(job, details, ended)


def read_ended_runs(job: RecordedJob, details: EachDetails) -> list[EndedRun]:
    """Wait for the end of a job, and return the last try of each run."""
    recorded = {last.item: last for change_set in read_sets(job) if (last := change_set.run) and not last.is_retried}
    return _list_ended(job, details, recorded)


def _deliver_home(job: RecordedJob, details: EachDetails) -> None:
    once, latest = _RecordedOnce(job.state_folder), dict[int, RecordedRun]()
    printer, open_recorder = _make_printer(job, details), functools.cache(lambda: _open_recorder(job, details))
    written, announced = set[Path](), RecordList(job.state_folder)
    tables = details.records.joblog.removeprefix(b"+"), details.records.results, details.records.table

    def take(recorded: RecordedRun) -> None:
        earlier, latest[recorded.item] = latest.get(recorded.item), recorded
        if earlier is None or earlier.generation < recorded.generation:
            run = _unpack_run(recorded, details)
            if details.records.joblog or details.records.results or details.records.table:
                written.update(files := open_recorder().list_files(run.inputs))
                announced.add(files)
                once.add(recorded, run, open_recorder(), details.home)
            if details.output_folder:
                printer.add(run)

    with _redirect_output(details.output_folder):
        announced.add(Path(os.fsdecode(path)) for path in tables if path)
        deliver_folder(job, None, take)
        if once.done:
            note_job_log(journal_path(Path.cwd(), job.id))
        if latest and (study := open_recorder().study):
            study.table.sort()
        printer.close()
        if details.output_folder:
            _summarize(job, details, _list_ended(job, details, latest))
    if details.output_folder and any(recorded.generation for recorded in latest.values()):
        with _redirect_output(details.output_folder):  # without the tries that were repeated
            report(job, as_json=False)
    if details.output_folder:
        written.update(Path(os.fsdecode(details.output_folder)).iterdir())
    sync_paths([*written, *(file.parent for file in written)])  # after the receipt, nothing would write them again


def _open_recorder(job: RecordedJob, details: EachDetails) -> RunRecorder:
    """The first time, empty the job's tables, or choose other names for those that have changed since submission."""
    if (records := _find_chosen(job)) is None:
        records = _clear_tables(details.records, job.id, older_than_ns=details.submitted_ns)
        with open_atomically(job.state_folder / _CHOSEN_FILE) as file:
            file.write(msgspec.msgpack.encode(records))
    if (recorder := RunRecorder(records, job.store, resumes=True)).log:
        recorder.log.begin()
    return recorder


def _find_chosen(job: RecordedJob) -> RecordFiles | None:
    file = job.state_folder / _CHOSEN_FILE
    return msgspec.msgpack.decode(file.read_bytes(), type=RecordFiles) if file.exists() else None


def _clear_tables(records: RecordFiles, job: str, *, older_than_ns: int) -> RecordFiles:
    def clear(path: bytes) -> bytes:
        if records.resumes or not os.path.isfile(path) or not os.path.getsize(path):
            return path
        if os.stat(path).st_mtime_ns >= older_than_ns:
            other = next(free_names(Path(os.fsdecode(path)), f"conflict-{job[:6]}"))
            print_message(f"{os.fsdecode(path)} stays as it is; the job's version is saved as {other.name}")
            return os.fsencode(other)
        os.truncate(path, 0)
        return path

    joblog, results, table = map(clear, (records.joblog, records.results, records.table))
    return msgspec.structs.replace(records, joblog=joblog, results=results, table=table, resumes=False)


def _export(job: RecordedJob, details: EachDetails, out: Path) -> None:
    latest: dict[int, RecordedRun] = {}
    deliver_folder(job, out, lambda recorded: latest.update({recorded.item: recorded}))
    with contextlib.chdir(out):
        records = _clear_tables(_select_inside(details.records), job.id, older_than_ns=0)
        if (recorder := RunRecorder(records, job.store, resumes=False)).log:
            recorder.log.begin()
        for _, recorded in sorted(latest.items()):
            recorder.add(_unpack_run(recorded, details), details.home)


def _select_inside(records: RecordFiles) -> RecordFiles:
    """The same files for another folder. Those outside the job's go into it, under their names."""

    def place(path: bytes) -> bytes:
        if os.path.isabs(path) or b".." in path.replace(b"\\", b"/").split(b"/"):
            return os.path.basename(os.path.normpath(path))
        if b"{" not in (folder := os.path.dirname(path)) and folder:
            os.makedirs(folder, exist_ok=True)
        return path

    joblog, results, table = map(place, (records.joblog.removeprefix(b"+"), records.results, records.table))
    return msgspec.structs.replace(records, joblog=joblog, results=results, table=table, resumes=False)


@contextlib.contextmanager
def _redirect_output(output_folder: bytes) -> Iterator[None]:
    """Each delivery writes these two files from the start."""
    with contextlib.ExitStack() as stack:
        if output_folder:
            (folder := Path(os.fsdecode(output_folder))).mkdir(parents=True, exist_ok=True)
            for name, redirect in (("stdout", contextlib.redirect_stdout), ("stderr", contextlib.redirect_stderr)):
                file = (folder / name).open("w", encoding="utf-8", errors="backslashreplace", buffering=1)
                stack.enter_context(redirect(stack.enter_context(file)))
        yield


def _make_printer(job: RecordedJob, details: EachDetails, kind: type[RunPrinter] = RunPrinter) -> RunPrinter:
    names = list(map(os.fsdecode, details.records.names))
    tag = None if details.tag is None else Template(os.fsdecode(details.tag).replace("\\t", "\t"), names)
    outputs = not details.records.results
    return kind(job.store, keep_order=details.keep_order, tag=tag, commands=details.verbose, outputs=outputs)


def _unpack_run(recorded: RecordedRun, details: EachDetails) -> EndedRun:
    outcome = unpack([recorded.outcome], RunOutcome)
    inputs = unpack_input(details.inputs[recorded.item], outcome.slot)
    warnings = [ActivityWarning(code, message) for code, message in outcome.warnings]
    return EndedRun(recorded.item, inputs, os.fsdecode(outcome.command), outcome.reply, warnings)


def _list_ended(job: RecordedJob, details: EachDetails, recorded: dict[int, RecordedRun]) -> list[EndedRun]:
    """The recorded runs, and those that were skipped or that no device could start."""
    runs = {item: _unpack_run(run, details) for item, run in recorded.items()}
    for result in job.read_items() if len(runs) < len(details.inputs) else ():
        if isinstance(result, RecordedItem) and result.error and (item := result.number) not in recorded:
            runs[item] = EndedRun(item, unpack_input(details.inputs[item], 1), "", RunReply().failed(result.error))
    return list(runs.values())


def _summarize(job: RecordedJob, details: EachDetails, runs: list[EndedRun]) -> int:
    halting = Halting(details.plan.halt)
    for run in runs:
        halting.count(run.reply.status, len(details.inputs))
    systems = SystemsUsed(run.reply.system for run in runs).take_notice()
    for line in filter(None, (*list_notes(job), systems)):
        print_message(line)
    devices = Counter(run.reply.device for run in runs if run.reply.device)
    table = os.fsdecode((_find_chosen(job) or details.records).table)
    print_message(summarize_runs(halting, devices, read_time(job), table=table))
    if job.state is JobState.COMPLETED or (halting.is_reached and job.state is JobState.FAILED):
        if halting.failed and halting.exit_code:
            print_message(f"to run what has not succeeded: meshwit resume {job.id}")
        return halting.exit_code
    error = job.error.replace("`Program.RunInput`", "the command") or "the job was cancelled"
    print_message(f"{error}; to continue: meshwit resume {job.id}")
    return ExitCode.CANCELLED if job.state is JobState.CANCELLED else ExitCode.EACH_ERROR
