"""The worker's side of a run.

An exception means that the program never started, so another device may try. Once it has started, every failure is
part of the reply, and only the caller decides whether the run is repeated.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.programs.command_needs import CommandNeeds
from meshwit.programs.local_copy import HomeCopy
from meshwit.programs.messages import HOME_VARIABLE, Packed, RunOutcome, RunReply, RunRequest, pack, unpack
from meshwit.programs.missing_programs import ProgramStubs
from meshwit.programs.run_host import RunHost, check_device
from meshwit.programs.run_variables import adapt_variables, check_variables, rebase_variables
from meshwit.programs.running_program import RunningProgram, read_errors
from meshwit.programs.snaps import has_snaps, select_snaps
from meshwit.programs.write_fence import WriteFence, find_denied_path
from meshwit.workspace.commits.journal_folders import hold_lock, lock_path
from meshwit.workspace.commits.validation import Attempt, check_findings
from meshwit.workspace.copies.folder_copy import KeptWorkspace, Workspace
from meshwit.workspace.copies.parent_folders import Lineage
from meshwit.workspace.copies.snapshots import NotPortableError
from meshwit.workspace.entries import Completeness, ContentPacker, CopyFindings, open_content
from meshwit.workspace.file_view.availability import TURNED_OFF, NoViewError, is_wanted
from meshwit.workspace.file_view.credentials import find_missing_path
from meshwit.workspace.interrupted_runs import collect_leftovers, marked_attempt

_sharing = lazy_module("meshwit.programs.run_cache.sharing")
_view_runs = lazy_module("meshwit.programs.view_runs")  # it exists only on Linux

NESTING_VARIABLE: Final = "MESHWIT_RUN_NESTING"
"""A run that holds a folder's lock may start a job there, whose runs need another lock."""
_workspace: Final = KeptWorkspace()
_home_copy: Final = HomeCopy()
_fence: Final = WriteFence()
_stubs_of: Final = lru_cache(1)(ProgramStubs)


def execute(packed: Any, host: RunHost, *, log: bool = True) -> tuple[RunReply, Packed]:
    """Run a request, and return the reply, also packed. Raises OSError or ValueError if it cannot start here."""
    request = unpack(packed, RunRequest)
    host = host._replace(
        variables=request.caller_variables or host.variables, is_home=host.is_home and not request.is_away
    )
    if request.reply:
        reply = unpack([request.reply], RunOutcome).reply
    elif request.cache_query:
        reply = _sharing.answer_query(request.cache_query, host)
    elif request.wants_leftovers:
        reply = RunReply(changes=collect_leftovers(host.scratch, request.job, ContentPacker(host.store)))
    else:
        reply = _Execution(request, host, packed[1], log=log).perform()
    contents = [reply.stdout, reply.stderr, *(change.content for change in reply.changes.values())]
    return reply, pack(reply, contents, host.store)


class _Execution:
    def __init__(self, request: RunRequest, host: RunHost, blobs: Sequence[Blob] = (), *, log: bool) -> None:
        self._request, self._host, self._blobs, self._logs = request, host, blobs, log
        self._environment, _, missing_locales = adapt_variables(request, host)
        self._environment.pop(HOME_VARIABLE, None)
        proof, _, folder = (host.variables.get(HOME_VARIABLE, "") if host.is_home else "").partition(":")
        folder = os.fsdecode(request.folder or bytes.fromhex(folder))
        self._home = Path(folder) if folder else None
        self._program = RunningProgram(request, host, self._environment, proof, missing_locales, logs=log)
        self._denied = b""
        self._real_root = os.fsencode(self._home.drive) if self._home else request.real_root

    def perform(self) -> RunReply:
        request = self._request
        if request.view is None:
            return self._perform_without_view()
        try:
            if not is_wanted(os.environ):
                raise NoViewError(TURNED_OFF)
            reply: RunReply = _view_runs.run_in_view(self._program, self._home if self._host.is_home else None)
            return reply
        except NoViewError as reason:
            if request.view.is_required:
                raise OSError(f"it cannot mount a file view: {reason}") from None
            if self._host.view_access and not self._host.is_home:
                _view_runs.fetch_skipped(self._host, self._blobs)
            return msgspec.structs.replace(self._perform_without_view(), why_no_view=str(reason))

    def _perform_without_view(self) -> RunReply:
        request, why_in_place = self._request, ""
        if missing := find_missing_path(request.local_paths, os.environ):
            raise FileNotFoundError(f"{os.fsdecode(missing)} does not exist")
        check_device(request, self._host, self._environment.get("PATH"))
        if not request.in_place:
            with _workspace.use(self._host.scratch, self._host.store) as workspace:
                began = time.thread_time()
                if not (why_in_place := self._lay_out(workspace)):
                    reply = self._run_in_copy(workspace)
                    return msgspec.structs.replace(reply, handling_s=time.thread_time() - began)
                _workspace.discard()
        assert self._home is not None
        with contextlib.ExitStack() as stack:
            if request.alone or why_in_place:
                nesting = self._environment.get(NESTING_VARIABLE, "")
                stack.enter_context(hold_lock(lock_path(self._home, f"runs{nesting}")))
                self._environment[NESTING_VARIABLE] = f"{nesting}+"
            workspace = stack.enter_context(_workspace.use(self._host.scratch, self._host.store))
            reply = msgspec.structs.replace(self._program.run(workspace.private, self._home), why_in_place=why_in_place)
            return self._finish(reply, workspace, in_copy=False)

    def _lay_out(self, workspace: Workspace) -> str:
        """Fill the copy of the folder. Returns why the caller's device must work in place instead, if it must."""
        request = self._request
        if self._home and request.job:
            if snap := self._find_confined_snap(self._home):
                return f"runs {snap}, a snap that cannot see a copy of the folder"
            try:
                _home_copy.lay_out(workspace, self._home, request)
            except NotPortableError as reason:
                return str(reason)
            except (OSError, ValueError) as reason:
                return f"has files that cannot be copied ({getattr(reason, 'strerror', None) or reason})"
            return ""
        with open_content(request.lineage, self._host.store) as encoded:
            lineage = unpack([encoded.read()], Lineage) if request.lineage else [(b"above", []), (b"folder", [])]
        workspace.allows_decoys = not self._host.is_own
        workspace.move_below(lineage, self._home, is_validated=bool(request.job))
        workspace.lay_out([*workspace.read_layers(request.layers), request.files], is_partial=request.is_partial)
        return ""

    def _find_confined_snap(self, folder: Path) -> str:
        if not has_snaps():
            return ""
        programs = CommandNeeds(os.fsdecode(self._request.command), folder, self._environment).programs
        snaps = select_snaps(programs, self._environment.get("PATH"))
        return next((snap.name for snap in snaps if snap.is_confined), "")

    def _run_in_copy(self, workspace: Workspace) -> RunReply:
        request, stubs = self._request, _stubs_of(workspace.private)
        offered = request.completeness if request.job else Completeness.CONTENTS
        needs, missed = workspace.find_needs(offered, is_final=request.is_final)
        if needs:
            return RunReply(device=self._host.name, missed=missed, findings=CopyFindings(needs=needs))
        check_variables(request, self._host, self._environment, workspace.folder)
        self._environment |= rebase_variables(request, self._host, self._environment, workspace.folder)
        if request.caller_programs and not self._host.is_home:
            with open_content(request.caller_programs, self._host.store) as names:
                self._environment["PATH"] = stubs.extend(self._environment.get("PATH", os.defpath), names.read())
        with (
            marked_attempt(workspace.private, workspace.folder, request.job),
            workspace.watching([*request.files, *request.named]) as on_start,
        ):
            roots = None if self._real_root is None else (os.fsencode(workspace.root), self._real_root)
            run = partial(self._program.run, workspace.private, workspace.folder, on_start, roots=roots)
            if request.is_fenced and not self._host.is_home:
                reply, was_fenced = _fence.call(run, request.job, self._host.scratch, self._environment)
            else:
                reply, was_fenced = run(), False
        errors = read_errors(workspace.private) if was_fenced else b""
        if errors and reply.exit_code and _fence.open_if_needed(request.job, errors):
            _workspace.discard()
            return _Execution(request, self._host, log=self._logs)._perform_without_view()
        self._denied = find_denied_path(errors)
        return self._finish(reply, workspace, in_copy=True)

    def _finish(self, reply: RunReply, workspace: Workspace, *, in_copy: bool) -> RunReply:
        request = self._request
        try:
            real_root = self._real_root
            roots = (os.fsencode(workspace.root), real_root) if in_copy and real_root is not None else None
            reply = self._program.add_output(reply, workspace.private, roots)
            is_unfinished = reply.timed_out or reply.signal
            if in_copy and ((is_unfinished and not request.job) or (reply.exit_code and not request.keep_failed)):
                _workspace.discard()
            elif in_copy:
                reply = self._add_changes(reply, workspace, real_root)
        except (OSError, ValueError) as reason:
            _workspace.discard()
            message = f"its results were discarded: {getattr(reason, 'strerror', None) or reason}"
            reply = reply.failed(reply.error or message.encode(errors="backslashreplace").decode())
        return reply

    def _add_changes(self, reply: RunReply, workspace: Workspace, real_root: bytes | None) -> RunReply:
        request = self._request
        changes, missed, findings = workspace.collect(
            self._program.packer, set(request.append_only), set(request.rewritten), real_root=real_root
        )
        findings = msgspec.structs.replace(
            findings,
            outside=findings.outside or self._denied,
            programs=_stubs_of(workspace.private).take_started(),
            is_approximate=findings.is_approximate or bool(self._home and _home_copy.differs_in_case),
        )
        if not request.job and (discard := check_findings(Attempt(changes, {}, findings, missed))):
            raise ValueError(f"it {discard.detail}")
        return msgspec.structs.replace(reply, changes=changes, missed=missed, findings=findings)
