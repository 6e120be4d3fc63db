"""A call of `Program.Run`. In a Grid step the leader prepares and finishes it; otherwise the worker does."""

from __future__ import annotations

import os
import uuid
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from meshwit.files.ledger import FileAccess
from meshwit.lang.value_text import text_of
from meshwit.plugins.context import Context
from meshwit.programs.caller_folder import CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.execution import execute
from meshwit.programs.messages import RunReply, unpack
from meshwit.programs.run_host import RunHost
from meshwit.programs.studies import SEARCHED_BYTES, check_columns, compile_patterns, output_text, result_row
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.entries import EntryKind, content_size
from meshwit.workspace.paths import shown


class ScriptRun(NamedTuple):
    """The arguments of the call."""

    command: str
    values: Any = None
    collect: Mapping[str, str] | None = None
    include: Sequence[str] | None = None
    input: str = ""
    timeout: float = 0.0

    @property
    def named(self) -> dict[str, Any]:
        """The values that have names."""
        return self.values if isinstance(self.values, dict) else {}

    def prepare(self, folder: CallerFolder) -> PreparedRun:
        """Read the files of the run. Raises ValueError and OSError."""
        if not 0 <= self.timeout < 10**6:
            raise ValueError(f"the timeout is a number of seconds below a million, not {self.timeout:g}")
        command, values = self.command, []
        if self.values is not None:
            given = self.named.values() or (self.values if isinstance(self.values, list | tuple) else [self.values])
            values = ["" if each is None else text_of(each) for each in given]
            command += "" if Template(command, list(self.named)).has_fields else " {}"
            command = Template(command, list(self.named)).command(Inputs(values))
        options = CommandOptions(self.include or (), timeout_s=self.timeout or None)
        return folder.prepare(command, values, options, self.input.encode())


def run_call(call: ScriptRun, context: Context, host: RunHost) -> dict[str, Any]:
    """Run the program, and return its row."""
    patterns = compile_patterns(call.collect or {})
    check_columns("stdout", "stderr", *call.named, *patterns)
    if isinstance(context.run_request, str):
        raise ValueError(context.run_request)
    if context.run_request is not None:
        reply, context.run_reply = execute(context.run_request, host, log=False)
    else:
        folder = CallerFolder(context.resolve("."), context.blobs, os.environ, local=True)
        prepared = call.prepare(folder)
        reply, packed = execute(prepared.packed, host, log=False)
        finish_call(folder, prepared, packed, context)
    outputs = {name: output_text(getattr(reply, name), context.blobs) for name in ("stdout", "stderr")}
    if max(content_size(reply.stdout), content_size(reply.stderr)) > SEARCHED_BYTES:
        context.warn("output-cut", f"only the last {SEARCHED_BYTES:,} bytes of the output are returned", call.command)
    if reply.failure:
        last = outputs["stderr"].strip().rpartition("\n")[2][-200:]
        context.warn("program-failed", reply.failure + (f": {last}" if last else ""), call.command)
    return call.named | result_row(reply, patterns, context.blobs) | outputs


def finish_call(folder: CallerFolder, prepared: PreparedRun, packed: Any, context: Context) -> None:
    """Apply and record the changes of a run. Raises ValueError if that fails."""
    reply, warnings = folder.finish(prepared, packed, uuid.uuid4().hex[:6])
    if reply.error and not unpack(packed, RunReply).error:
        raise ValueError(reply.error)
    for each in warnings:
        context.warn(each.code, each.message, "Program.Run")
    if prepared.why_in_place:
        context.warn("ran-in-place", f"it ran in place on the job's device: it {prepared.why_in_place}", "Program.Run")
    for path, change in reply.changes.items():
        if change.kind is not EntryKind.FOLDER:
            access = {EntryKind.ABSENT: FileAccess.REMOVE, EntryKind.APPENDED: FileAccess.ADD}.get(
                change.kind, FileAccess.WRITE
            )
            context.record(access, shown(path))
