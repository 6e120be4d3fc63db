"""Writes the output of ended runs to stdout and stderr, each run in one piece, and then how they have ended."""

import json
import os
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import BinaryIO, Final

from meshwit.blob import BlobSource
from meshwit.client import console
from meshwit.client.each.runner import EndedRun
from meshwit.client.executor.progress_line import hide_progress
from meshwit.model.display_text import count_text, list_some, one_line
from meshwit.programs.halting import Halting
from meshwit.programs.templates import Template
from meshwit.reporting.closing_line import JobTime, format_closing
from meshwit.workspace.entries import Content, open_content

CAUSES_SHOWN_MAX: Final = 5
RUNS_NAMED_MAX: Final = 5
CAUSES_KEPT_MAX: Final = 1000
"""An error may name its run's files, so there can be as many as runs. Further ones are stated, but not remembered."""
WARNINGS_SHOWN: Final = 5
"""This many warnings of each kind are printed. The job's log has the others."""


def print_message(message: str) -> None:
    """Write one of our own lines among the output of programs."""
    with hide_progress():
        console.say(f"meshwit: {one_line(message, 2000)}\n", end="")


class StartPrinter:
    """Prints the command of each try to stderr. An attempt that only repeats a try is not printed."""

    def __init__(self) -> None:
        self._printed: set[int] = set()

    def start(self, run: EndedRun) -> None:
        """Note an attempt."""
        if run.order not in self._printed:
            self._printed.add(run.order)
            with hide_progress():
                sys.stderr.buffer.write(os.fsencode(run.command) + b"\n")
                sys.stderr.buffer.flush()

    def end(self, run: EndedRun) -> None:
        """Note the end of a try."""
        self._printed.discard(run.order)


def describe(run: EndedRun) -> str:
    """Name a run in a message."""
    return f"run {_name(run)}" + (f" on {run.reply.device}" if run.reply.device else "")


def _name(run: EndedRun) -> str:
    values = f" ({one_line(' '.join(run.inputs.values), 60)})" if run.inputs.values else ""
    return f"{run.inputs.number}{values}"


@dataclass
class _Cause:
    """The runs that no message has named yet. `stated_for` is the number of the one for which it was printed."""

    stated_for: int = 0
    count: int = 0
    names: dict[int, str] = field(default_factory=dict)
    devices: set[str] = field(default_factory=set)

    def name_runs(self) -> str:
        names = ", ".join(name for _, name in sorted(self.names.items()))
        more = f" and {self.count - len(self.names):,} more" if self.count > len(self.names) else ""
        devices = list_some(sorted(filter(None, self.devices)))
        return f"{'run' if self.count == 1 else 'runs'} {names}{more}" + (f" on {devices}" if devices else "")


class RunFailures:
    """Groups the failed runs of one job by their cause, so that each is stated once."""

    def __init__(self) -> None:
        self._causes: dict[str, _Cause] = {}

    def add(self, run: EndedRun) -> str:
        """Note a run, and return what to print at once.

        A program that exits with an error has usually said why. Any other cause must not wait for the end of the job.
        """
        reply = run.reply
        if not reply.failure:
            return ""
        if reply.failure not in self._causes and (reply.error or reply.signal):
            if len(self._causes) < CAUSES_KEPT_MAX:
                self._causes[reply.failure] = _Cause(stated_for=run.inputs.number)
            return f"{describe(run)}: {reply.failure}"
        cause = self._causes.setdefault(reply.failure, _Cause())
        cause.count += 1
        cause.devices.add(reply.device)
        if len(cause.names) < RUNS_NAMED_MAX:
            cause.names[run.inputs.number] = _name(run)
        return ""

    def summarize(self) -> Iterator[str]:
        """Yield the lines for the end of the job."""
        causes = [(text, cause) for text, cause in self._causes.items() if cause.count]
        for text, cause in causes[:CAUSES_SHOWN_MAX]:
            yield f"{cause.name_runs()}: {f'failed like run {cause.stated_for}' if cause.stated_for else text}"
        if rest := sum(cause.count for _, cause in causes[CAUSES_SHOWN_MAX:]):
            yield f"{count_text(rest, 'run')} failed for other reasons"


class RunPrinter:
    """Prints runs as they end, or in input order.

    Args:
        tag: goes before each line.
        commands: print each command before its output.
        outputs: false if they go to files instead.

    Attributes:
        misprinted: the runs of which stdout has lines from a discarded attempt.
        error: why printing has failed in another thread.
    """

    def __init__(
        self, store: BlobSource, *, keep_order: bool, tag: Template | None, commands: bool, outputs: bool
    ) -> None:
        self._store, self._keep_order, self._tag = store, keep_order, tag
        self._commands, self._outputs = commands, outputs
        self._waiting: dict[int, EndedRun] = {}
        self._next = 0
        self.misprinted: list[int] = []
        self.error: OSError | None = None
        self._warnings: Counter[str] = Counter()
        self._failures = RunFailures()

    def add(self, run: EndedRun) -> None:
        """Print a run when it is its turn. Raises OSError."""
        self._waiting[run.order if self._keep_order else self._next] = run
        while self._next in self._waiting:
            self._next += 1
            self._print(self._waiting.pop(self._next - 1))

    def close(self) -> None:
        """Print the runs that waited for one that never ended, and then the failures."""
        for order in sorted(self._waiting):
            self._print(self._waiting.pop(order))
        for code, count in self._warnings.items():
            if count > WARNINGS_SHOWN:
                print_message(f"{count - WARNINGS_SHOWN:,} more warnings of the kind {code}")
        for line in self._failures.summarize():
            print_message(line)

    def _tag_of(self, run: EndedRun) -> bytes:
        return os.fsencode(self._tag.text(run.inputs)) + b"\t" if self._tag else b""

    def _print_output(self, run: EndedRun) -> None:
        reply, tag = run.reply, self._tag_of(run)
        if self._commands:
            self._copy(os.fsencode(run.command) + b"\n", tag, sys.stdout.buffer)
        if self._outputs:
            self._copy(reply.stdout, tag, sys.stdout.buffer)
            self._copy(reply.stderr, tag, sys.stderr.buffer)

    def _print(self, run: EndedRun) -> None:
        self._print_output(run)
        if failure := self._failures.add(run):
            print_message(failure)
        for warning in run.warnings:
            self._warnings[warning.code] += 1
            if self._warnings[warning.code] <= WARNINGS_SHOWN:
                print_message(f"{describe(run)}: {warning}")

    def _copy(self, content: Content, tag: bytes, target: BinaryIO) -> None:
        if not content:
            return
        with hide_progress(), open_content(content, self._store) as output:
            start = tag
            for chunk in iter(partial(output.read, 1 << 20), b""):
                target.write(start + chunk[:-1].replace(b"\n", b"\n" + tag) + chunk[-1:] if tag else chunk)
                start = tag if chunk.endswith(b"\n") else b""
            target.flush()


class JsonPrinter(RunPrinter):
    """Prints one line of JSON for each run instead of its output."""

    def _print_output(self, run: EndedRun) -> None:
        reply = run.reply
        fields = {"run": run.inputs.number, "inputs": list(run.inputs.values), "command": run.command}
        fields |= {"exit_code": reply.status, "error": reply.error, "device": reply.device, "seconds": reply.seconds}
        for name, content in (("stdout", reply.stdout), ("stderr", reply.stderr)):
            with open_content(content, self._store) as output:
                fields[name] = output.read().decode(errors="surrogateescape")
        self._copy(json.dumps(fields).encode() + b"\n", b"", sys.stdout.buffer)


def summarize_runs(
    halting: Halting, devices: Counter[str], time: JobTime, *, skipped: int = 0, ending: str = "", table: str = ""
) -> str:
    """Return the closing line of a job. `ending` says why it has stopped early, and `table` names its results."""
    return format_closing(
        count_text(halting.done, "run"),
        time,
        "stopped by --halt" if halting.is_reached else ending,
        table and f"the results are in {table}",
        counts={"failed": halting.failed, "skipped as recorded by an earlier job": skipped},
        devices=devices,
    )
