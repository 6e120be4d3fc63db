"""A job of `meshwit each`, from its options to its summary."""

from __future__ import annotations

import codecs
import itertools
import os
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from meshwit.bench.cores import usable_cores
from meshwit.bench.durations import duration_text
from meshwit.client.each import inputs
from meshwit.client.each.commands import command_text, portable
from meshwit.client.each.halting import Halting
from meshwit.client.each.live_printing import LivePrinter
from meshwit.client.each.options import InputOptions, OutputOptions, parse_block, parse_jobs
from meshwit.client.each.printing import RunPrinter, describe, say
from meshwit.client.each.run_records import GrowingTable, JobLog, ResultFiles, Study, log_row
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.each.runner import EachPlan, EndedRun, RunInput, Runner
from meshwit.client.each.study_inputs import grid_sources, named_values, table_source
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.model.display_text import count_text, list_some
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.programs.caller_folder import CallerFolder, CommandOptions
from meshwit.programs.messages import RunReply
from meshwit.programs.studies import compile_patterns
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.destination import CompletionRecord
from meshwit.workspace.journal import lock_path, recover

FAILURES_SHOWN: Final = 5


class CommandInputs:
    """The command and its runs. Raises ValueError and OSError.

    Attributes:
        names: one for each column; empty if it has no name.
        total: the number of runs, if known.
    """

    def __init__(self, options: InputOptions) -> None:
        self._options, self._block = options, parse_block(options.block)
        try:
            separator = re.compile(options.colsep) if options.colsep else None
        except re.error as reason:
            raise ValueError(f"--colsep is not a regular expression: {reason}") from None
        delimiter = codecs.escape_decode(os.fsencode(options.delimiter))[0]
        if not (delimiter and options.marker):
            raise ValueError("--delimiter and -I cannot be empty")
        format = inputs.InputFormat(delimiter, separator, options.header, options.skip_empty)
        words, sources = inputs.parse_sources(options.arguments, format)
        sources[:0] = [format.source(format.lines(each)) for each in options.arg_files]
        sources += [table_source(options.table, say)] if options.table else []
        sources += grid_sources(named_values(options.grid, "--grid"))
        self.is_study = bool(options.table or options.grid)
        if options.pipe and (sources or not words):
            raise ValueError("--pipe takes a command, and reads only stdin")
        if not sources and sys.stdin.isatty():
            raise ValueError("there are no inputs: add `::: A B C`, `:::: FILE`, --grid or --table, or pipe them in")
        sources = sources or [inputs.InputSource(iter(())) if options.pipe else format.source(format.lines("-"))]
        records, names, count = inputs.combine(sources, link=options.link)
        first = list(itertools.islice(records, 1))
        self._records: Iterable[inputs.Record] = map(portable, itertools.chain(first, records))
        self.names = names or [""] * sum(map(len, first))
        self.total = None if count is None or options.fill else -(-count // (options.group or 1))
        self.text = command_text(words, names, options.marker, quoted=options.quoted, appends=not options.pipe)
        self.template = Template(self.text, names, options.marker, repeats_words=options.repeats_words)
        for name in self.template.unknown_names if self.is_study else ():
            say(f"{{{name}}} is not replaced: the parameters are {', '.join(filter(None, names))}")

    @property
    def is_numbered_by_slots(self) -> bool:
        """Whether the runs cannot be listed in advance."""
        return self._options.pipe or self._options.fill

    def list_runs(self) -> list[RunInput]:
        """All runs, without using them up."""
        self._records = list(self._records)
        return list(self.runs(1))

    def runs(self, slots: int) -> Iterator[RunInput]:
        """The runs; call it once."""
        options, records = self._options, iter(self._records)
        if options.pipe:
            blocks = inputs.blocks(inputs.read_chunks(0), self._block, options.group, header=options.header)
            return (RunInput(number, (), block) for number, block in enumerate(blocks, 1))
        if options.group is not None:
            return itertools.starmap(RunInput, enumerate(inputs.in_groups(records, options.group), 1))
        return itertools.starmap(
            RunInput, enumerate(inputs.spread(records, slots, self.text) if options.fill else records, 1)
        )


class CommandJob:
    """Runs or lists the commands, and records the results. Raises ValueError and OSError."""

    def __init__(self, given: CommandInputs, output: OutputOptions, jobs: str) -> None:
        self._given, self._output, self._jobs = given, output, jobs
        recover([lock_path(Path.cwd())])  # a killed job may have left half a run, and its record
        self._store, self._home = BlobStore(user_folder()), ""
        self._resumes = resume = output.resume or output.resume_failed
        self._log = JobLog(output.joblog, resume=resume) if output.joblog else None
        self._files = self._log_table = self._study = None
        self._failures: list[str] = []
        self._renumbered: list[list[str]] = []
        if output.results.endswith(".json") or output.results.startswith("-."):
            raise ValueError("--results takes a folder, or a .csv or .tsv file")
        if output.results.endswith((".csv", ".tsv")):
            self._log_table = GrowingTable(Path(output.results), resume=resume)
        elif output.results:
            self._files = ResultFiles(output.results, given.names, len(given.names))
        self._succeeded: dict[int, bool] | None = None
        """The runs in the table of a resumed study."""
        self._skipped = 0
        if given.is_study or output.collect or output.out:
            study = Study(given.names, compile_patterns(named_values(output.collect, "--collect")))
            self._study = study, self._open_table(study)
        if resume and not (self._log or self._study or (self._files and not output.resume_failed)):
            raise ValueError("there is no record to resume from: add --joblog FILE")

    def list_commands(self) -> None:
        """Print the commands that would run."""
        slots = parse_jobs(self._jobs, usable_cores()) or usable_cores()
        printer = self._printer(commands=True)
        for order, run in enumerate(self._remaining(slots)):
            values = Inputs(run.values, run.number, order % slots + 1)
            printer.add(EndedRun(order, values, self._given.template.command(values, os.path.lexists), RunReply()))

    def sent_names(self, options: CommandOptions) -> tuple[set[str], set[str]]:
        """The files and the environment variables that the runs would take to any device."""
        folder = CallerFolder(Path.cwd(), self._store, dict(os.environ))
        files, variables = set[str](), set[str]()
        for run in self._remaining(usable_cores()):
            command = self._given.template.command(Inputs(run.values, run.number), os.path.lexists)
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
        slots = streams.stream(at_home=options.in_place).slots
        jobs = parse_jobs(self._jobs, slots)
        plan = EachPlan(self._given.template, self._remaining(jobs or slots), self._given.total, options, jobs, tries)
        plan = plan._replace(record=self._plan_record)
        if halting.needs_total or (self._resumes and plan.total is not None):
            plan = plan._replace(runs=(runs := list(plan.runs)), total=len(runs))
        if self._log:
            self._log.begin()
        if self._study and len(self._renumbered) > 1:
            self._study[1].rewrite(self._renumbered)
        runner, printer = Runner(plan, streams, halting), self._printer(commands=self._output.verbose)
        progress = ProgressLine(plan.total)
        if isinstance(printer, LivePrinter):
            runner.on_start, runner.on_retry = printer.start, printer.retry
            printer.watch(streams.read_running)
            if self._output.ungroup:
                progress.close()  # it would overwrite half a line

        def ended(run: EndedRun) -> None:
            if run.reply.exit_code > 0 and len(self._failures) < FAILURES_SHOWN:
                self._failures.append(f"{describe(run)}: {run.reply.failure}")
            printer.add(run)
            progress.ended()

        try:
            runner.run(ended, lambda: is_interrupted() or printer.error is not None)
        finally:
            progress.close()
            printer.close()
            self._summarize(runner, halting, time.monotonic() - began)
        if printer.error:
            raise printer.error
        if printer.misprinted:
            raise ValueError(
                f"stdout has lines of discarded attempts, from run {list_some(list(map(str, printer.misprinted)))}. "
                "The files are not affected. For exact output, leave out -u and --linebuffer"
            )

    def _open_table(self, study: Study) -> GrowingTable:
        names = (Path(f"results-{count}.csv" if count > 1 else "results.csv") for count in itertools.count(1))
        earlier = list(itertools.takewhile(os.path.lexists, names))
        unused = Path(f"results-{len(earlier) + 1}.csv" if earlier else "results.csv")
        file = self._output.out or (earlier[-1] if self._resumes and earlier else unused)
        if file.suffix.lower() not in (".csv", ".tsv") or not file.parent.is_dir():
            raise ValueError(f"--out takes a .csv or .tsv file in an existing folder, not {file}")
        header, *rows = GrowingTable(file, resume=True).rows() or [study.columns]
        if header[-3:] != study.columns[-3:] or (self._resumes and header != study.columns):
            raise ValueError(f"{file} exists and has other columns: choose another file with --out")
        table = GrowingTable(file, resume=self._resumes)
        if self._resumes and (rows or not self._log) and not self._given.is_numbered_by_slots:
            rows = study.renumber([row for row in rows if len(row) == len(header)], self._given.list_runs(), table)
            self._succeeded = {int(row[0]): row[-3] == "0" for row in rows}
            self._renumbered = [header, *rows]
        elif self._resumes and not self._log:
            self._succeeded = {int(row[0]): row[-3] == "0" for row in rows if len(row) == len(header)}
        return table

    def _remaining(self, slots: int) -> Iterator[RunInput]:
        for run in self._given.runs(slots):
            values, outcome = Inputs(run.values, run.number), None
            if self._succeeded is not None:
                outcome = self._succeeded.get(run.number)
            elif self._log:
                outcome = self._log.take_outcome(self._given.template, values)
            elif self._resumes and self._files:
                outcome = self._files.has(values) or None
            if outcome is None or (self._output.resume_failed and not outcome):
                yield run
            else:
                self._skipped += 1

    def _printer(self, *, commands: bool) -> RunPrinter:
        output = self._output
        tag = None if output.tag is None else Template(output.tag.replace("\\t", "\t"), self._given.names)
        if (output.ungroup or output.linebuffer) and not output.results:
            return LivePrinter(
                self._store, keep_order=output.keep_order, tag=tag, commands=commands, by_line=not output.ungroup
            )
        return RunPrinter(
            self._store, keep_order=output.keep_order, tag=tag, commands=commands, outputs=not output.results
        )

    def _plan_record(self, run: EndedRun) -> CompletionRecord:
        files = [table.file for table in (self._log, self._log_table, self._study and self._study[1]) if table]
        return CompletionRecord(
            files + (self._files.list_new(run.inputs) if self._files else []), partial(self._record, run)
        )

    def _record(self, run: EndedRun) -> None:
        if self._files:
            self._files.add(run, self._store)
        if self._log_table:
            self._log_table.add(log_row(run, self._given.names, self._home, self._store))
        if self._study:
            self._study[1].add(self._study[0].row(run, self._store))
        if self._log:
            self._log.add(run, self._home)

    def _summarize(self, runner: Runner, halting: Halting, seconds: float) -> None:
        for line in (*self._failures, *runner.notices.summarize()):
            say(line)
        shares = ", ".join(f"{count:,} on {name}" for name, count in runner.devices.most_common())
        failed = f", {halting.failed:,} failed" if halting.failed else ""
        if self._skipped:
            say(f"{count_text(self._skipped, 'run')} skipped, as recorded by an earlier job")
        halted = "; stopped by --halt" if halting.is_reached else ""
        say(f"{count_text(halting.done, 'run')} in {duration_text(seconds)}{failed}{shares and ': '}{shares}{halted}")
        if self._study and self._study[1].file.exists():
            self._study[1].sort()
            say(f"the results are in {self._study[1].file}")
