"""The worker's side of a run.

An exception means that the program never started, so another device may try. Once it has started, every failure is
part of the reply, and only the caller decides whether the run is repeated.
"""

import contextlib
import os
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.attempts.causes import DiscardReason
from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.connections.passed_files import FilesToPass
from meshwit.programs.connections.run_claims import RunClaims
from meshwit.programs.in_place.supervised_run import run_in_place
from meshwit.programs.local_copy import HomeCopy
from meshwit.programs.messages import (
    HOME_VARIABLE,
    Packed,
    RunOutcome,
    RunReply,
    RunRequest,
    pack,
    unpack,
)
from meshwit.programs.missing_programs import ProgramStubs
from meshwit.programs.run_host import RunHost, check_device
from meshwit.programs.run_variables import adapt_variables, check_variables, rebase_variables
from meshwit.programs.running_program import RunningProgram, read_errors
from meshwit.programs.snaps import has_snaps, select_snaps
from meshwit.programs.write_fence import WriteFence, find_denied_path
from meshwit.system import SYSTEM
from meshwit.workspace.commits.validation import Attempt, check_findings
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.copies.kept_workspace import KeptWorkspace
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.copies.outdated_requests import OutdatedRequests
from meshwit.workspace.copies.parent_folders import Lineage
from meshwit.workspace.credentials import find_missing_path
from meshwit.workspace.entries import Completeness, ContentPacker, CopyFindings, EntryKind, open_content
from meshwit.workspace.file_view.availability import TURNED_OFF, NoViewError, is_wanted
from meshwit.workspace.interrupted_runs import collect_leftovers, marked_attempt

_sharing = lazy_module("meshwit.programs.run_cache.sharing")
_view_runs = lazy_module("meshwit.programs.view_runs")  # it exists only on Linux
_copy_guard = lazy_module("meshwit.programs.connections.copy_guard")  # so does this

_privileged_jobs: Final[deque[str]] = deque(maxlen=16)
"""Those that start a program such as sudo, which cannot gain its privileges if its calls are intercepted."""
_workspace: Final = KeptWorkspace()
_home_copy: Final = HomeCopy()
_fence: Final = WriteFence()
_outdated: Final = OutdatedRequests()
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
        left = collect_leftovers(host.scratch, request.job, ContentPacker(host.store))
        reply = RunReply(changes=left, has_connected=any(each.kind is EntryKind.APPENDED for each in left.values()))
    elif _outdated.includes(request.job, request.revision):
        reply = RunReply(device=host.name, is_outdated=True)
    else:
        claims = RunClaims(request)
        reply = claims.conclude(_Execution(request, host, claims, packed[1], log=log).perform())
        if reply.missed and not reply.findings.needs:
            _outdated.add(request.job, request.revision)
    contents = [reply.stdout, reply.stderr, *(change.content for change in reply.changes.values())]
    return reply, pack(reply, contents, host.store)


class _Execution:
    """One attempt."""

    def __init__(
        self, request: RunRequest, host: RunHost, claims: RunClaims, blobs: Sequence[Blob] = (), *, log: bool
    ) -> None:
        self._request, self._host, self._blobs, self._logs = request, host, blobs, log
        self._environment, _, missing_locales = adapt_variables(request, host)
        self._environment.pop(HOME_VARIABLE, None)
        proof, _, folder = (host.variables.get(HOME_VARIABLE, "") if host.is_home else "").partition(":")
        folder = os.fsdecode(request.folder or bytes.fromhex(folder))
        self._home = Path(folder) if folder else None
        self._program = RunningProgram(request, host, self._environment, proof, missing_locales, claims, logs=log)
        self._denied, self._is_fenced = b"", False
        self._appended: set[bytes] = set()
        self._passed: FilesToPass | None = None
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
        request, why_in_place = self._request, _home_copy.recall_refusal(self._request) if self._home else ""
        if missing := find_missing_path(request.local_paths, os.environ):
            raise FileNotFoundError(f"{os.fsdecode(missing)} does not exist")
        check_device(request, self._host, self._environment.get("PATH"))
        if not (request.in_place or why_in_place):
            with _workspace.use(self._host.scratch, self._host.store) as workspace:
                began = time.thread_time()
                if not (why_in_place := self._lay_out(workspace)):
                    reply = self._run_in_copy(workspace)
                    return msgspec.structs.replace(reply, handling_s=time.thread_time() - began)
                _workspace.discard()
        assert self._home is not None
        with _workspace.use(self._host.scratch, self._host.store) as workspace:
            reply = run_in_place(self._program, self._home, workspace.private, why_in_place)
            return self._finish(reply, workspace, in_copy=False)

    def _lay_out(self, workspace: Workspace) -> str:
        """Fill the copy of the folder. Returns why the caller's device must work in place instead, if it must."""
        request = self._request
        if self._home and request.job:
            if snap := self._find_confined_snap(self._home):
                return f"runs {snap}, a snap that cannot see a copy of the folder"
            try:
                _home_copy.lay_out(workspace, self._home, request, self._program.proof)
            except NotPortableError as reason:
                return str(reason)
            except (OSError, ValueError) as reason:
                return f"has files that cannot be copied ({getattr(reason, 'strerror', None) or reason})"
            return ""
        with open_content(request.lineage, self._host.store) as encoded:
            lineage = unpack([encoded.read()], Lineage) if request.lineage else [(b"above", []), (b"folder", [])]
        workspace.allows_decoys = not self._host.is_own
        workspace.move_below(lineage, self._home, is_validated=bool(request.job), drive=self._real_root or b"")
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
        if request.marked:
            self._program.request = msgspec.structs.replace(request, command=request.marked.respell(workspace.locate))
        if request.caller_programs and not self._host.is_home:
            with open_content(request.caller_programs, self._host.store) as names:
                self._environment["PATH"] = stubs.extend(self._environment.get("PATH", os.defpath), names.read())
        with (
            marked_attempt(workspace.private, workspace.folder, request.job),
            workspace.watching([*request.files, *request.named], request.checked) as on_start,
        ):
            reply = self._run_guarded(workspace, on_start)
        errors, claims = read_errors(workspace.private) if self._is_fenced else b"", self._program.claims
        needs_privileges = claims.refusal is not None and claims.refusal.reason is DiscardReason.PRIVILEGES
        needs_privileges |= bool(errors and reply.exit_code) and _fence.open_if_needed(request.job, errors)
        if needs_privileges and not claims.has_connected:
            _workspace.discard()
            claims.refusal = None
            return _Execution(request, self._host, claims, log=self._logs)._perform_without_view()
        self._denied = find_denied_path(errors)
        return self._finish(reply, workspace, in_copy=True)

    def _run_guarded(self, workspace: Workspace, on_start: Callable[[Callable[[], None]], None]) -> RunReply:
        request, host, program = self._request, self._host, self._program
        run = partial(program.run, workspace.private, workspace.folder, roots=self._list_roots(workspace))
        is_privileged = request.job in _privileged_jobs
        may_fence = request.is_fenced and not (host.is_home or is_privileged) and _fence.applies_to(request.job)

        def enter_fence() -> None:
            self._is_fenced = may_fence and _fence.enter(request.job, host.scratch, self._environment)

        # The guard may have to stop a run, and start it again.
        if is_privileged or request.is_final or SYSTEM.name != "linux" or not _copy_guard.can_intercept():
            start = partial(run, on_start, confine=enter_fence if may_fence else None)
            return program.run_unguarded(start, may_hide=is_privileged)

        def has_missed() -> bool:
            was_denied = self._is_fenced and bool(find_denied_path(read_errors(workspace.private)))
            return was_denied or _stubs_of(workspace.private).has_started

        def confine() -> None:
            enter_fence()
            guard.install()

        def note_start(stop_run: Callable[[], None]) -> None:
            guard.note_start(stop_run)
            on_start(stop_run)

        guard = _copy_guard.CopyGuard(
            program.claims,
            workspace,
            has_missed,
            request.job,
            is_remote=not host.is_home,
            may_be_stale=not request.takes_turn,
        )
        with contextlib.closing(guard):
            reply = run(note_start, confine=confine)
        _privileged_jobs.extend([request.job] if guard.privileged else ())
        if program.claims.has_connected:
            self._appended = guard.appended
            self._passed = FilesToPass(workspace) if guard.reported else None
        return reply

    def _list_roots(self, workspace: Workspace) -> tuple[bytes, ...] | None:
        """See `CopyPaths`."""
        if self._real_root is None:
            return None
        return os.fsencode(workspace.root), self._real_root, *workspace.further_drives

    def _finish(self, reply: RunReply, workspace: Workspace, *, in_copy: bool) -> RunReply:
        request = self._request
        try:
            real_root = self._real_root
            reply = self._program.add_output(reply, workspace.private, self._list_roots(workspace) if in_copy else None)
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
            self._program.packer,
            self._appended.union(request.append_only),
            set(request.rewritten),
            real_root=real_root,
            checked=request.checked,
            finds_aliases=not request.is_final,
        )
        findings = msgspec.structs.replace(
            findings,
            outside=findings.outside or self._denied,
            programs=_stubs_of(workspace.private).take_started(),
            is_approximate=findings.is_approximate or bool(self._home and _home_copy.differs_in_case),
        )
        if request.marked:
            # Options such as those of `cp --parents` and `grep -Z` put a path where it cannot be replaced.
            is_in_name = any(os.fsencode(workspace.private.name) in path for path in changes)
            is_left = is_in_name or findings.with_copy_path or self._program.shows_copy_path
            findings = msgspec.structs.replace(
                findings,
                misspelled="wrote the path of its copy into a name or binary data" if is_left else findings.misspelled,
                is_approximate=True,  # a program may fail on the other spelling
                unused=None if reply.failure else findings.unused,
            )
        if self._passed is not None:
            self._program.claims.send(self._passed.complete(changes, self._host.store))
        if not request.job and (discard := check_findings(Attempt(changes, {}, findings, missed))):
            raise ValueError(f"it {discard.detail}")
        return msgspec.structs.replace(reply, changes=changes, missed=missed, findings=findings)
