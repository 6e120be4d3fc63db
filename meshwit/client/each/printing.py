"""Writes the output of ended runs to stdout and stderr, each run in one piece."""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from functools import partial
from typing import BinaryIO, Final

from meshwit.blob import BlobSource
from meshwit.client import console
from meshwit.client.each.runner import EndedRun
from meshwit.client.executor.progress_line import hide_progress
from meshwit.model.display_text import count_text, list_shares, one_line
from meshwit.model.durations import format_duration
from meshwit.programs.halting import Halting
from meshwit.programs.templates import Template
from meshwit.workspace.entries import Content, open_content

FAILURES_SHOWN: Final = 5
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

    def add(self, run: EndedRun) -> None:
        """Print a run when it is its turn. Raises OSError."""
        self._waiting[run.order if self._keep_order else self._next] = run
        while self._next in self._waiting:
            self._next += 1
            self._print(self._waiting.pop(self._next - 1))

    def close(self) -> None:
        """Print the runs that waited for one that never ended."""
        for order in sorted(self._waiting):
            self._print(self._waiting.pop(order))
        for code, count in self._warnings.items():
            if count > WARNINGS_SHOWN:
                print_message(f"{count - WARNINGS_SHOWN:,} more warnings of the kind {code}")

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
        reply = run.reply
        self._print_output(run)
        if reply.error or reply.signal:
            print_message(f"{describe(run)}: {reply.failure}")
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


def summarize_runs(halting: Halting, devices: Counter[str], seconds: float) -> str:
    """The last line of a job."""
    shares = list_shares(devices)
    failed = f", {halting.failed:,} failed" if halting.failed else ""
    halted = "; stopped by --halt" if halting.is_reached else ""
    return f"{count_text(halting.done, 'run')} in {format_duration(seconds)}{failed}{shares and ': '}{shares}{halted}"


def describe(run: EndedRun) -> str:
    """Name a run in a message."""
    values = f" ({one_line(' '.join(run.inputs.values), 60)})" if run.inputs.values else ""
    return f"run {run.inputs.number}{values}" + (f" on {run.reply.device}" if run.reply.device else "")
