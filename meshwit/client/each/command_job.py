"""A job of `meshwit each`, from its options to its summary."""

import itertools
import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from meshwit.bench.cores import usable_cores
from meshwit.client.each.command_inputs import CommandInputs
from meshwit.client.each.expansion.study_inputs import parse_named_values
from meshwit.client.each.live_printing import LivePrinter
from meshwit.client.each.options import OutputOptions, parse_jobs
from meshwit.client.each.printing import JsonPrinter, RunPrinter, StartPrinter, print_message, summarize_runs
from meshwit.client.each.read_ahead import RUNS_MAX, ReadAhead
from meshwit.client.each.run_recorder import RecordFiles, RunRecorder
from meshwit.client.each.run_records import GrowingTable, Study
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.each.runner import EachPlan, EndedRun, RunInput, Runner
from meshwit.client.each.saved_commands import CommandFolder
from meshwit.client.each.start_delay import StartDelay
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.client.streams import Stream
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import list_some
from meshwit.programs.halting import Halting
from meshwit.programs.messages import RunReply
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.programs.studies import compile_patterns
from meshwit.programs.templates import Inputs, Template
from meshwit.reporting.closing_line import JobTime
from meshwit.workspace.commits.destination import CompletionRecord
from meshwit.workspace.commits.journal import recover
from meshwit.workspace.commits.journal_folders import lock_path
from meshwit.workspace.entries import PathEntry
from meshwit.workspace.unfinished_files import UnfinishedFiles

PIPED_RUNS_MAX: Final = 100_000
"""An attached job reads a pipe this far ahead, so that it can be resumed."""


class CommandJob:
    """Runs or lists the commands, and records the results. Raises ValueError and OSError.

    Args:
        resumed: the folder of the job that `meshwit resume` continues.
        delay_s: the least time between two starts.
    """

    def __init__(
        self,
        given: CommandInputs,
        output: OutputOptions,
        jobs: str,
        resumed: CommandFolder | None = None,
        *,
        delay_s: float = 0,
    ) -> None:
        self.given, self.output, self.jobs = given, output, jobs
        self._delay_s, self._starts = delay_s, StartPrinter()
        self._tag = None
        if output.tag is not None:
            self._tag = Template(output.tag.replace("\\t", "\t"), given.names, syntax=given.syntax)
        recover([lock_path(Path.cwd())])  # a killed job may have left half a run, and its record
        self._store, self._home, self._saved = BlobStore(user_folder()), "", resumed
        self._resumes = resume = output.resume or output.resume_failed
        self._is_continued = resumed is not None
        self._renumbered: list[list[str]] = []
        self._succeeded: dict[int, bool] | None = None
        """The runs in the table of a resumed study."""
        self._skipped = 0
        self._read_ahead: ReadAhead | None = None
        self.record_files = resumed.load().records if resumed else self._choose_files()
        recorder = self._recorder = RunRecorder(
            self.record_files, self._store, resumes=resume or bool(resumed), syntax=given.syntax
        )
        self._log, self._files, self._study = recorder.log, recorder.files, recorder.study
        if resume and not (self._log or self._study or (self._files and not output.resume_failed)):
            raise ValueError("there is no record to resume from: add --joblog FILE")
        if resume:
            self._check_resumable()

    def _check_resumable(self) -> None:
        """Refuse to recognise runs by numbers that may have stood for other inputs."""
        given = self.given
        if given.has_blocks_per_slot and not (self.jobs.isdecimal() and int(self.jobs)):
            raise ValueError("to resume --pipepart, both jobs need the same --block SIZE or -j N")
        if not given.options.shuffle:
            return
        templates = [given.template, *([self._files.template] if self._files else [])]
        if given.is_grouped or any(template.uses_number or template.is_volatile for template in templates):
            raise ValueError(
                "--shuf cannot be resumed if runs are grouped or use their numbers: shuffle a file instead"
            )
        if self._succeeded is None and self._log and not self._log.is_from(given.template):
            raise ValueError("--shuf cannot be resumed from the job log of another command")

    def find_obstacle(self, *, repeats: bool) -> str:
        """Why only this process can lead the job; empty if nothing in its inputs and outputs requires that."""
        needs = {
            "--delay": self._delay_s,
            "--verbose": self.output.announces_starts,
            "--shuf": repeats and self.given.options.shuffle,
            **self.given.syntax.fields,
        }
        return next((f"it has {name}" for name, is_given in needs.items() if is_given), "")

    def _choose_files(self) -> RecordFiles:
        given, output, patterns = self.given, self.output, parse_named_values(self.output.collect, "--collect")
        has_table = given.is_study or output.collect or output.out
        table = self._open_table(Study(given.names, compile_patterns(patterns))).file if has_table else ""
        return RecordFiles(
            names=list(map(os.fsencode, given.names)),
            joblog=os.fsencode(output.joblog),
            results=os.fsencode(output.results),
            table=os.fsencode(table),
            patterns=dict(patterns),
            resumes=self._resumes,
        )

    def list_finite(self, slots: int, timeout_s: float) -> list[RunInput] | None:
        """The runs, if their input ends in time and is within the limits. Otherwise `run` still gets all of them."""
        if self.given.options.pipe:
            return None
        found: list[list[RunInput]] = []
        self._read_ahead = ReadAhead(self._remaining_runs(slots), RUNS_MAX, found.append)
        self._read_ahead.wait(timeout_s if self.given.total is None else None)
        return found[0] if found else None

    def reserve_table(self) -> None:
        """Prepare the table of a study, and keep other jobs from choosing its name."""
        if self._study and len(self._renumbered) > 1:
            self._study.table.rewrite(self._renumbered)
        elif self._study and not os.path.lexists(self._study.table.file):
            self._study.table.file.touch()

    def list_commands(self) -> None:
        """Print the commands that would run."""
        slots = self.given.syntax.slots = parse_jobs(self.jobs, usable_cores()) or usable_cores()
        printer = self._make_printer(commands=True)
        for order, run in enumerate(self._admit(self._remaining_runs(slots))):
            values = Inputs(run.values, run.number, order % slots + 1)
            printer.add(EndedRun(order, values, self.given.template.command(values, os.path.lexists), RunReply()))

    def sent_names(self, options: CommandOptions) -> tuple[set[str], set[str]]:
        """The files and the environment variables that the runs would take to any device."""
        folder = CallerFolder(Path.cwd(), self._store, dict(os.environ))
        files, variables = set[str](), set[str]()
        for run in self._admit(self._remaining_runs(usable_cores())):
            command = self.given.template.command(Inputs(run.values, run.number), os.path.lexists)
            sent_files, sent_variables = folder.list_sent(command, run.values, options)
            files.update(sent_files)
            variables.update(sent_variables)
        return files, variables

    def run(
        self,
        streams: RunStreams,
        options: CommandOptions,
        tries: int,
        halting: Halting,
        is_interrupted: Callable[[], bool],
    ) -> None:
        """Run the commands, and print a summary. Raises as `Runner.run`."""
        began, self._home = time.monotonic(), streams.home
        slots = streams.count_slots(at_home=options.in_place)
        jobs = parse_jobs(self.jobs, slots)
        streams.oversubscribe(jobs, slots)
        self.given.syntax.slots = jobs or slots
        runs, total = self._plan_runs(streams, streams.stream(at_home=options.in_place), jobs or slots, halting)
        delay = StartDelay(self._delay_s, streams.read_running, is_interrupted) if self._delay_s else None
        plan = EachPlan(
            template=self.given.template,
            runs=delay.pace(runs) if delay else runs,
            total=total,
            options=options,
            jobs=jobs,
            tries=tries,
            record=self._plan_record,
            submits_ahead=not (delay or self.output.announces_starts),
        )
        if self._log:
            self._log.begin()
        if len(self._renumbered) > 1:
            self.reserve_table()
        runner, printer = Runner(plan, streams, halting), self._make_printer(commands=self.output.verbose)
        self._handle_unfinished(runner)
        progress = ProgressLine(plan.total)
        self._follow_attempts(runner, printer, delay)
        if isinstance(printer, LivePrinter):
            printer.watch(streams.read_running)
            if self.output.ungroup:
                progress.erase()  # it would overwrite half a line

        def ended(run: EndedRun) -> None:
            self._starts.end(run)
            printer.add(run)
            progress.ended()

        times = None
        try:
            runner.run(ended, lambda: is_interrupted() or printer.error is not None)
            if not (is_interrupted() or printer.error or halting.is_reached):
                times = streams.read_times()
        finally:
            progress.erase()
            printer.close()
            spent = JobTime.from_account(time.monotonic() - began, times)
            self._summarize(runner, halting, spent, is_interrupted=is_interrupted())
        if self._saved is not None:
            self._saved.release()
            if halting.failed or is_interrupted() or printer.error:
                print_message(f"to run what has not succeeded: meshwit resume {self._saved.job}")
            else:
                self._saved.remove()
        if printer.error:
            raise printer.error
        if printer.misprinted:
            raise ValueError(
                f"stdout has lines of discarded attempts, from run {list_some(list(map(str, printer.misprinted)))}. "
                "The files are not affected. For exact output, leave out -u and --linebuffer"
            )

    def _handle_unfinished(self, runner: Runner) -> None:
        """Set aside what the job that this one resumes has left unfinished, and note the same for the next one."""
        files, destination = self.record_files, runner.destination
        records = list(filter(None, (files.joblog.removeprefix(b"+"), files.results, files.table)))
        if not (records or self._saved):
            return
        unfinished = UnfinishedFiles(Path.cwd(), destination.job, records)

        def set_aside(run: RunInput | None) -> bool:
            if names := unfinished.set_aside(destination, run.key if run else b""):
                print_message(f"set aside what unfinished runs had left: {list_some(names)}")
            return bool(names)

        if self._resumes or self._is_continued:
            unfinished.continue_earlier()
            set_aside(None)
            runner.make_way = set_aside
        else:
            unfinished.forget_earlier()

        def note(created: Sequence[tuple[bytes, PathEntry]], failed: RunInput | None) -> None:
            try:
                unfinished.add(created, failed.key if failed else b"")
            except OSError as reason:
                print_message(
                    f"delete the files of unfinished runs before you resume, since they cannot be noted: {reason}"
                )

        runner.on_unfinished = note

    def _follow_attempts(self, runner: Runner, printer: RunPrinter, delay: StartDelay | None) -> None:
        def start(run: EndedRun) -> None:
            if delay:
                delay.take_turn(run.inputs.number)
            if self.output.announces_starts:
                self._starts.start(run)
            if isinstance(printer, LivePrinter):
                printer.start(run)

        def retry(run: EndedRun) -> None:
            self._starts.end(run)
            if isinstance(printer, LivePrinter):
                printer.retry(run)

        runner.on_start, runner.on_retry = start, retry
        if delay:
            runner.on_submit = delay.follow

    def _plan_runs(
        self, streams: RunStreams, main: Stream, slots: int, halting: Halting
    ) -> tuple[Iterable[RunInput], int | None]:
        """The runs to start, and their number if it is known."""
        runs, may_skip = self._list_for(streams, main, slots), self.given.syntax.may_skip
        if halting.needs_total or (self._resumes and self.given.total is not None):
            runs = list(self._admit(runs))
            return runs, len(runs)
        return self._admit(runs), None if may_skip else len(runs) if isinstance(runs, list) else self.given.total

    def _admit(self, runs: Iterable[RunInput]) -> Iterator[RunInput]:
        """Leave out the runs that a replacement string skips. One that fails ends the input."""
        return (run for run in runs if self.given.syntax.admits(Inputs(run.values, run.number)))

    def _list_for(self, streams: RunStreams, main: Stream, slots: int) -> Iterable[RunInput]:
        """The runs. If the job is listed, they are also saved for `meshwit resume`."""
        if self._saved is not None:
            self._saved.claim()
            return self._saved.list_remaining()
        runs, total = iter(self._read_ahead or self._remaining_runs(slots)), self.given.total
        if streams.peer is None or self.given.options.pipe or (total or 0) > RUNS_MAX:
            return runs
        self._saved = CommandFolder.create(streams.peer.folder, streams.job)
        self._saved.claim()
        saved = self._saved

        def save(listed: list[RunInput]) -> None:
            saved.save(self.given.text, self.record_files, listed, total=self.given.syntax.total)
            if not self.given.syntax.may_skip:
                main.report(total=len(listed))

        return ReadAhead(runs, PIPED_RUNS_MAX if total is None else total, save)

    def _open_table(self, study: Study) -> GrowingTable:
        names = (Path(f"results-{count}.csv" if count > 1 else "results.csv") for count in itertools.count(1))
        earlier = list(itertools.takewhile(os.path.lexists, names))
        unused = Path(f"results-{len(earlier) + 1}.csv" if earlier else "results.csv")
        file = self.output.out or (earlier[-1] if self._resumes and earlier else unused)
        if file.suffix.lower() not in (".csv", ".tsv") or not file.parent.is_dir():
            raise ValueError(f"--out takes a .csv or .tsv file in an existing folder, not {file}")
        header, *rows = GrowingTable(file, resume=True).rows() or [study.columns]
        if header[-3:] != study.columns[-3:] or (self._resumes and header != study.columns):
            raise ValueError(f"{file} exists and has other columns: choose another file with --out")
        table = GrowingTable(file, resume=self._resumes)
        if self._resumes and (rows or not self.output.joblog) and not self.given.is_numbered_by_slots:
            rows = study.renumber([row for row in rows if len(row) == len(header)], self.given.list_runs(), table)
            self._succeeded = {int(row[0]): row[-3] == "0" for row in rows}
            self._renumbered = [header, *rows]
        elif self._resumes and not self.output.joblog:
            self._succeeded = {int(row[0]): row[-3] == "0" for row in rows if len(row) == len(header)}
        return table

    def _remaining_runs(self, slots: int) -> Iterator[RunInput]:
        for run in self.given.runs(slots):
            values, outcome = Inputs(run.values, run.number), None
            if self._succeeded is not None:
                outcome = self._succeeded.get(run.number)
            elif self._log:
                outcome = self._log.take_outcome(self.given.template, values)
            elif self._resumes and self._files:
                outcome = self._files.has(values) or None
            if outcome is None or (self.output.resume_failed and not outcome):
                yield run
            else:
                self._skipped += 1

    def _make_printer(self, *, commands: bool) -> RunPrinter:
        output, tag = self.output, self._tag
        if output.as_json:
            return JsonPrinter(self._store, keep_order=output.keep_order, tag=None, commands=False, outputs=True)
        if (output.ungroup or output.linebuffer) and not output.results:
            return LivePrinter(
                self._store, keep_order=output.keep_order, tag=tag, commands=commands, by_line=not output.ungroup
            )
        return RunPrinter(
            self._store, keep_order=output.keep_order, tag=tag, commands=commands, outputs=not output.results
        )

    def _plan_record(self, run: EndedRun) -> CompletionRecord:
        logs = self._recorder.list_files(run.inputs)
        files = logs + ([self._saved.ended_file] if self._saved else [])
        return CompletionRecord(files, partial(self._record, run), has_job_log=bool(logs))

    def _record(self, run: EndedRun) -> None:
        self._recorder.add(run, self._home)
        if self._saved is not None:
            self._saved.add(run)

    def _summarize(self, runner: Runner, halting: Halting, spent: JobTime, *, is_interrupted: bool) -> None:
        for line in runner.notices.conclude():
            print_message(line)
        table = ""
        if self._study and self._study.table.file.exists():
            self._study.table.sort()
            table = str(self._study.table.file)
        ending = "interrupted: unfinished runs were stopped" if is_interrupted else ""
        print_message(summarize_runs(halting, runner.devices, spent, skipped=self._skipped, ending=ending, table=table))
