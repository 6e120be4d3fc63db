"""A call of `Program.Run`. In a Grid step the leader prepares and finishes it; otherwise the worker does."""

import contextlib
import itertools
import os
import uuid
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.bench.capabilities import find_arch
from meshwit.files.access_log import FileAccess
from meshwit.lang.value_text import text_of
from meshwit.model.job_variables import IN_RUN_VARIABLE
from meshwit.plugins.context import Context
from meshwit.programs.execution import execute
from meshwit.programs.in_place.supervised_run import NESTING_VARIABLE
from meshwit.programs.in_place.supervisor import RunSupervisor
from meshwit.programs.messages import RunReply, RunRequest, unpack
from meshwit.programs.run_cache.cache_modes import check_mode
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_preparation import CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun, Settlement
from meshwit.programs.studies import SEARCHED_BYTES, check_columns, compile_patterns, output_text, result_row
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.commits.journal_folders import hold_lock, lock_path
from meshwit.workspace.commits.rerun_placement import RunCourse
from meshwit.workspace.commits.validation import Attempt, check_findings
from meshwit.workspace.entries import EntryKind, content_size, read_end
from meshwit.workspace.file_view.availability import ViewTerms, is_wanted
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.live_paths import check_live_paths
from meshwit.workspace.paths import display_path

SHOWN_BYTES: Final = 1000


class ScriptRun(NamedTuple):
    """The arguments of the call."""

    command: str
    values: Any = None
    collect: Mapping[str, str] | None = None
    include: Sequence[str] | None = None
    input: str = ""
    timeout: float = 0.0
    local: Sequence[str] | None = None
    cache: bool = False
    cache_by: str = ""
    live: Sequence[str] | None = None

    @property
    def named(self) -> dict[str, Any]:
        """The values that have names."""
        return self.values if isinstance(self.values, dict) else {}

    def prepare(self, folder: CallerFolder, course: RunCourse, audience: Audience) -> PreparedRun:
        """Read the files of the run. Raises ValueError and OSError."""
        stdin = self.input.encode()
        return folder.prepare(*self.expand(folder), stdin, course=course, audience=audience, may_be_copied=False)

    def expand(self, folder: CallerFolder) -> tuple[str, list[str], CommandOptions]:
        """The command with its values, the values, and the options. Raises ValueError."""
        if not 0 <= self.timeout < 10**6:
            raise ValueError(f"the timeout is a number of seconds below a million, not {self.timeout:g}")
        if relative := next((path for path in self.local or () if not os.path.isabs(os.path.expanduser(path))), ""):
            raise ValueError(f"a local path is absolute, unlike {relative}")
        local = tuple(os.fsencode(os.path.normpath(os.path.expanduser(path))) for path in self.local or ())
        command, values = self.command, []
        live = check_live_paths(self.live or ())
        if self.values is not None:
            given = self.named.values() or (self.values if isinstance(self.values, list | tuple) else [self.values])
            values = ["" if each is None else text_of(each) for each in given]
            if folder.system.name == "windows":
                values = [_respell_existing(value, folder.folder) for value in values]
            parse = partial(Template, names=list(self.named), system=folder.system.name)
            command += "" if parse(command).has_fields else " {}"
            command = parse(command).command(Inputs(values))
            live = tuple(parse(path).text(Inputs(values)) for path in live)
        options = CommandOptions(
            self.include or (),
            timeout_s=self.timeout or None,
            local_paths=local,
            cache=self.cache or bool(self.cache_by),
            cache_by=check_mode(self.cache_by),
            pipes_stdin=False,
            live=live,
        )
        return command, values, options


def _respell_existing(value: str, folder: Path) -> str:
    """Write the path of an existing file with `/`, which every system accepts."""
    slashed = value.replace("\\", "/")
    return slashed if slashed != value and os.path.lexists(folder / slashed) else value


def run_call(call: ScriptRun, context: Context, host: RunHost) -> dict[str, Any]:
    """Run the program, and return its row."""
    patterns = compile_patterns(call.collect or {})
    check_columns("stdout", "stderr", *call.named, *patterns)
    if isinstance(context.run_request, str):
        raise ValueError(context.run_request)
    if context.run_request is not None:
        reply, context.run_reply = execute(context.run_request, host, log=False)
        is_final = not unpack(context.run_request, RunRequest).job  # otherwise the leader may repeat it
    else:
        reply, is_final = _run_here(call, context, host), False
    outputs = {name: output_text(getattr(reply, name), context.blobs) for name in ("stdout", "stderr")}
    if max(content_size(reply.stdout), content_size(reply.stderr)) > SEARCHED_BYTES:
        context.warn("output-cut", f"only the last {SEARCHED_BYTES:,} bytes of the output are returned", call.command)
    if is_final:
        _warn_of_failure(reply, call.command, context)
    return call.named | result_row(reply, patterns, context.blobs) | outputs


def run_input(context: Context, host: RunHost) -> dict[str, Any]:
    """Run the request that the leader of a recorded `each` has prepared. Its log has the whole output."""
    if context.run_request is None or isinstance(context.run_request, str):
        raise ValueError(context.run_request or "only `meshwit each` can use it: scripts call Program.Run")
    reply, context.run_reply = execute(context.run_request, host)
    ends = {name: read_end(getattr(reply, name), context.blobs, SHOWN_BYTES) for name in ("stdout", "stderr")}
    return result_row(reply, {}, context.blobs) | {name: display_path(end) for name, end in ends.items()}


def _run_here(call: ScriptRun, context: Context, host: RunHost) -> RunReply:
    """Calls in other processes may share files with this one, so a repeat keeps them from applying their changes."""
    folder = CallerFolder(context.resolve("."), context.blobs, os.environ, Audience.HOME)
    folder.view = ViewTerms(find_arch()) if is_wanted(os.environ) and IN_RUN_VARIABLE not in os.environ else None
    settlement = Settlement(folder, context.job or folder.token, context.title or "Program.Run")
    settlement.destination.syncs_at_once = True
    outcome: SettledRun | RunCourse = RunCourse()
    with contextlib.ExitStack() as stack:
        supervisor = stack.enter_context(contextlib.closing(RunSupervisor(folder)))
        supervisor.listen(sends_secret=True, is_only_run=True)
        for attempt in itertools.count():
            assert isinstance(outcome, RunCourse)
            prepared = settlement.look_up(call.prepare(folder, outcome, Audience.HOME), host.variables or os.environ)
            supervisor.expect(prepared)
            packed = prepared.restored or execute(prepared.packed, host, log=False)[1]
            reply = unpack(packed, RunReply)
            may_repeat = reply.observations or check_findings(Attempt({}, {}, reply.findings, reply.missed))
            if not attempt and (reply.changes or may_repeat):
                stack.enter_context(hold_lock(lock_path(folder.folder, f"calls{os.environ.get(NESTING_VARIABLE, '')}")))
            if isinstance(outcome := settlement.settle(prepared, packed, uuid.uuid4().hex[:6]), SettledRun):
                break
    assert isinstance(outcome, SettledRun)
    report_run(call, prepared, outcome, context)
    return outcome.reply


def _warn_of_failure(reply: RunReply, command: str, context: Context) -> None:
    if reply.failure:
        last = output_text(reply.stderr, context.blobs).strip().rpartition("\n")[2][-200:]
        context.warn("program-failed", reply.failure + (f": {last}" if last else ""), command)


def report_run(call: ScriptRun, prepared: PreparedRun, settled: SettledRun, context: Context) -> None:
    """Give the warnings of a run, and record its changes. Raises ValueError if they could not be applied."""
    reply = settled.reply
    if not settled.is_applied:
        raise ValueError(reply.error)
    _warn_of_failure(reply, call.command, context)
    for warning in settled.warnings:
        context.warn(warning.code, warning.message, "Program.Run")
    if why := reply.observations is None and (prepared.why_in_place or reply.why_in_place):
        context.warn("ran-in-place", f"it ran in place on the job's device: it {why}", "Program.Run")
    if why or call.live:
        context.record(FileAccess.UNKNOWN, ".")
    for path, change in reply.changes.items():
        if change.kind is not EntryKind.FOLDER:
            access = {EntryKind.ABSENT: FileAccess.REMOVE, EntryKind.APPENDED: FileAccess.ADD}.get(
                change.kind, FileAccess.WRITE
            )
            context.record(access, display_path(path))
