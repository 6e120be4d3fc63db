"""The caller's side of runs, after they end: applies a reply, or says how the run is repeated."""

import contextlib
import os
import re
import stat
import time
from collections import ChainMap
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from meshwit.attempts.causes import UNCHECKED_FAILURE, Discard, DiscardReason
from meshwit.attempts.claims import PASSED_BYTES_MAX
from meshwit.attempts.verdicts import AttemptVerdict, confines_job, describe_final_failure, judge
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.model.display_text import list_some, one_line
from meshwit.programs.error_messages import find_refusal
from meshwit.programs.messages import RunReply, derive_view_proof, unpack
from meshwit.programs.missing_programs import find_reported
from meshwit.programs.run_preparation import CallerFolder, PreparedRun
from meshwit.system import SYSTEM
from meshwit.system.disks.file_attributes import has_marks
from meshwit.workspace.attempt_log import AttemptLog, CacheUse, LoggedAttempt
from meshwit.workspace.commits.borrowed_runs import BorrowedRuns
from meshwit.workspace.commits.destination import NO_RECORD, AppliedAttempt, CompletionRecord, Destination
from meshwit.workspace.commits.rerun_placement import FileUse, RepeatPolicy, RunCourse, RunPlace
from meshwit.workspace.commits.validation import Attempt, check_findings, find_unexplained_deletion, select_unnamed
from meshwit.workspace.copies.copy_changes import digest_of
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    Completeness,
    CopyFindings,
    Entries,
    EntryKind,
    PathEntry,
    describe_status,
    open_content,
    read_end,
)
from meshwit.workspace.file_view.availability import UNGUARDED_NOTE
from meshwit.workspace.file_view.batches.slot_batch import SINGLE_AFTER_CONFLICT
from meshwit.workspace.folder_listing import UNASKED, Audience
from meshwit.workspace.observations import KnownUses, TaskObservations
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import display_path, join_inside, locate, parents, status_of
from meshwit.workspace.transient_contents import discard_transient, restore_parts
from meshwit.workspace.wasted_work import FileHandling, WastedWork

if TYPE_CHECKING:
    from meshwit.programs.run_cache import job_cache
    from meshwit.programs.run_cache.cached_runs import CachedRun
    from meshwit.programs.run_cache.sharing import OwnDevices
else:
    job_cache = lazy_module("meshwit.programs.run_cache.job_cache")

NOT_APPLIED: Final = "its changes were not applied"
_LINE_BYTES: Final = 4096
_STDERR_BYTES: Final = 64 * 1024
_COPY_LENGTH: Final = 130
"""More than a copy usually adds to each path."""
_AVOIDABLE: Final = (DiscardReason.UNSENT, DiscardReason.OUTSIDE, DiscardReason.CLEANED, DiscardReason.SPECIAL)
"""If a run fails for one of these reasons, its error names the option that avoids that."""


class SettledRun(NamedTuple):
    """A run whose attempt counts, or that has failed for good.

    Attributes:
        written: the files that it left.
        cause: completes "it ...", if its attempt was discarded.
    """

    reply: RunReply
    warnings: Sequence[ActivityWarning] = ()
    written: frozenset[bytes] = frozenset()
    is_applied: bool = True
    cause: str = ""


class Settlement:
    """Ends the attempts of one job, one at a time.

    Attributes:
        waste: the repeats and cache misses so far.
        handling: compares what the files of the runs have cost with their work.
        on_attempt: called with each attempt that has ended.
        policy: what has been learned about the job.
        has_runs_in_place: some runs use the folder itself, so their locks mean nothing to those in views.
        trusts_view_failures: a run that fails in a view is not repeated to check that.
    """

    def __init__(self, folder: CallerFolder, job: str, title: str = "", *, allows_repeats: bool = True) -> None:
        self.destination = Destination(folder.folder, folder.store, job, title)
        folder.job, folder.title = job, title
        self.policy = RepeatPolicy(folder.may_send, allows_repeats=allows_repeats)
        self.has_runs_in_place = self.trusts_view_failures = False
        self._log = AttemptLog(job)
        self._folder, self._real_folder = folder, os.path.realpath(os.fsencode(folder.folder))
        self._reserved: set[bytes] = set()
        """Shared files that runs change in place, which no copy can be validated against."""
        self.waste, self._borrowed = WastedWork(), BorrowedRuns()
        self.handling = FileHandling()
        self.on_attempt: Callable[[LoggedAttempt], object] = lambda _: None
        self._reported_edits: set[bytes] = set()
        self._scripts: set[bytes] = set()
        self._unguarded: set[str] = set()
        self._cache: job_cache.JobCache | None = None

    def look_up(self, run: PreparedRun, variables: Mapping[str, str], devices: OwnDevices | None = None) -> PreparedRun:
        """Add what the run cache has for a run that wants it. Any thread may call it.

        Args:
            variables: those that all runs of the job get.
            devices: they are asked for results that this one lacks.
        """
        if not (run.wants_cache and run.has_view):
            return run
        self._cache = self._cache or job_cache.JobCache(self._folder, variables, devices)
        return self._cache.look_up(run) if run.course.may_restore else run

    def settle(
        self,
        run: PreparedRun,
        packed: Any,
        label: str,
        record: Callable[[RunReply], CompletionRecord] = lambda _: NO_RECORD,
        item: int = 0,
    ) -> SettledRun | RunCourse:
        """Handle a reply; call it once per attempt. Unless a course is returned, the result has been recorded.

        Args:
            label: for the names of conflicting files.
            item: the run's number for `meshwit explain`.

        Raises:
            OSError: it cannot be recorded.
        """
        try:
            reply = unpack(packed, RunReply)
        except ValueError as reason:
            reply = RunReply().failed(str(reason))
        if reply.is_borrowed:  # to borrow is to ask for repeats
            reply = msgspec.structs.replace(reply, has_connected=False, refusal=None)
        if self._folder.takes_transient:
            restore_parts(reply.changes, reply.parts)
        began = time.thread_time()
        try:
            outcome = self._settle(run, reply, label, record, item)
        except OSError as reason:
            cause = f"{reason.strerror or reason}{self._keep_held(run, reply, label, reason)}"
            outcome = _fail(reply, f"{NOT_APPLIED}: {cause}", record)
        if not run.restored:
            handling_s = reply.answering_s + reply.handling_s + time.thread_time() - began
            self.handling.add(handling_s, work_s=reply.own_s or reply.seconds - reply.answering_s - reply.stalled_s)
        if self._folder.takes_transient and not (isinstance(outcome, SettledRun) and outcome.is_applied):
            discard_transient(reply.changes, self._folder.store)
        return outcome

    def keep_leftovers(self, packed: Any) -> list[str]:
        """Add the files of interrupted runs on one of the owner's devices, and replace none. Returns their names.

        Raises:
            OSError, ValueError: none was added.
        """
        reply = unpack(packed, RunReply)
        return self._add_files(reply.changes, "interrupted", merges_appends=reply.has_connected)

    def _keep_held(self, run: PreparedRun, reply: RunReply, label: str, reason: OSError) -> str:
        """Save the files of a valid attempt that a program's open file has blocked. Returns the end of the message."""
        held = [path for name in (reason.filename, reason.filename2) if name and SYSTEM.is_held(path := Path(name))]
        if not held or run.audience is Audience.OTHERS or reply.is_borrowed:  # `_add_files` trusts the device
            return ""
        written = {path: change for path, change in reply.changes.items() if change.content is not None}
        with contextlib.suppress(OSError, ValueError):
            if names := self._add_files(written, label):
                return f"; another program has {held[0].name} open, so the output is saved as {list_some(names)}"
        return f"; another program has {held[0].name} open"

    def _add_files(self, files: Entries, label: str, *, merges_appends: bool = False) -> list[str]:
        folder = self._folder.folder
        kinds = (EntryKind.FILE, EntryKind.APPENDED) if merges_appends else (EntryKind.FILE,)
        changes = {path: file for path, file in files.items() if file.kind in kinds and _is_plain(folder, path)}
        attempt = Attempt(changes, {}, is_home=True, is_finished=False, has_connected=merges_appends)
        outcome = self.destination.apply(attempt, label)
        return list(map(display_path, outcome.written)) if isinstance(outcome, AppliedAttempt) else []

    def _settle(
        self, run: PreparedRun, reply: RunReply, label: str, record: Callable[[RunReply], CompletionRecord], item: int
    ) -> SettledRun | RunCourse:
        if run.completeness < min(reply.findings.needs, Completeness.CONTENTS):  # nothing has run, so this is no repeat
            self._folder.complete(reply.findings.needs, reply.missed, is_final=not self.policy.allows_repeats)
            cause = f"had to wait until {reply.device} had more of the folder"
            return self.policy.update(run.course)._replace(cause=cause)
        if reply.is_outdated and run.course.revision:  # nor has it here
            cause = run.course.cause or "was prepared before an earlier run had missed files"
            return self.policy.plan_restart(run.course)._replace(cause=cause)
        policy, attempt = self.policy, self._describe(run, reply)
        # A restored result costs nothing to discard. Runs in place are tasks too, but their changes look like edits.
        accepts_edits = not (run.restored or self.has_runs_in_place or self._reserved)
        attempt = attempt._replace(
            kinds=PathKinds(self._real_folder, self._folder.roots, run.named, reply.changes),
            accepts_edits_after_ns=0 if accepts_edits else None,
            has_connected=reply.has_connected and not run.restored,
        )
        failure = self._identify_failure(run, reply)
        entry = self._describe_for_cache(run, reply, attempt)
        obstacles = self._list_obstacles(run, reply, attempt, failure)
        outcome: AppliedAttempt | Discard | None = next(
            (
                each
                for each in obstacles
                if judge(each, has_connected=attempt.has_connected) is not AttemptVerdict.COUNTS
            ),
            None,
        )
        if not outcome and reply.was_group_killed and attempt.is_finished and (deleted := attempt.list_deleted()):
            cause = f"it deleted {display_path(deleted[0])}, and left processes running that had to be killed"
            return _fail(reply, f"{NOT_APPLIED}: {cause}; let the command wait for them, or stop them", record)
        summary = _summarize(reply)
        outcome = outcome or self._apply(attempt, reply, label, record(summary))
        log = partial(self._log.add, item, reply.device, attempt, seconds=reply.seconds, title=run.title)
        if isinstance(outcome, Discard):
            trees = self._add_trees(run, attempt) if outcome.reason is DiscardReason.UNSENT else []
            if trees:  # the advice must name all that the run needs
                outcome = outcome._replace(paths=[path.removesuffix(UNASKED.encode()) for path in trees])
            logged = log(outcome, cache=CacheUse(is_hit=bool(run.restored)))
            if run.restored:  # nothing has run, so this is no repeat
                return run.course._replace(may_restore=False, cause=outcome.detail)
            if outcome.reason is DiscardReason.OUTSIDE and (beside := self._folder.name_sendable(outcome.paths)):
                outcome = Discard(DiscardReason.UNSENT, outcome.detail, beside)
            if outcome.reason is DiscardReason.UNSENT:
                outcome = outcome._replace(paths=trees or self._folder.add_alike(outcome.paths, run.course.extra))
            remedy = self.waste.find_remedy(outcome.reason, logged.path)
            if judge(outcome, has_connected=attempt.has_connected) is AttemptVerdict.FAILS:
                policy.learn_from_failure(run.course, outcome, attempt, reply.device)
                self.has_runs_in_place |= policy.start.shares_files and policy.has_home
                self.on_attempt(logged)
                if outcome.reason is DiscardReason.CONFLICT:
                    remedy = self.waste.find_remedy(DiscardReason.SHARED, logged.path)
                error = describe_final_failure(outcome) + (f"; {remedy}" if confines_job(outcome) else "")
                return self._keep_remains(reply, attempt, label, error, record)._replace(cause=outcome.detail)
            if (course := policy.plan_repeat(run.course, outcome, attempt, reply.device)) is None:
                error = f"{NOT_APPLIED}: it {outcome.detail}" + (f"; {remedy}" if outcome.reason in _AVOIDABLE else "")
                return _fail(reply, error, record)._replace(cause=outcome.detail)
            self._note(logged)
            self.has_runs_in_place |= course.shares_files and policy.has_home
            if outcome.reason is DiscardReason.CONFLICT and not course.shares_files:
                self._folder.refresh()
                self._folder.single_runs = SINGLE_AFTER_CONFLICT
                self._reserved.update(outcome.paths if course.place is RunPlace.IN_PLACE else ())
            return course
        if outcome.edits and entry:
            entry = f"used {display_path(outcome.edits[0])}, which changed meanwhile"
        obstacle = entry if isinstance(entry, str) else job_cache.store_run(entry)
        use = msgspec.structs.replace(run.miss, is_hit=bool(run.restored), obstacle="" if reply.failure else obstacle)
        self._note(log(cache=use, has_failed=bool(reply.failure)))
        self._folder.single_runs -= 1
        if (run.in_place and not attempt.observations) or reply.why_in_place:
            self.has_runs_in_place |= run.course.place is not RunPlace.IN_PLACE  # those are alone
            if not reply.is_journalled:
                self.destination.note_work_in_place()
        policy.accept(run.course, attempt, outcome.approval, reply.device, failure)
        if run.course.place >= RunPlace.ALONE:
            self._folder.refresh()
        return SettledRun(summary, self._list_warnings(reply, attempt, outcome), frozenset(outcome.written))

    def _list_obstacles(
        self, run: PreparedRun, reply: RunReply, attempt: Attempt, failure: Hashable
    ) -> Iterator[Discard | None]:
        """Yield what may be wrong with an attempt apart from the state of the folder, the most telling first."""
        if attempt.observations or reply.refusal:
            yield check_findings(attempt)
        yield reply.refusal
        yield self._check_view(run, reply, attempt)
        needs_check = (not attempt.is_home or attempt.findings.is_approximate) and not reply.timed_out
        needs_check &= not (reply.was_signalled or (self.trusts_view_failures and attempt.observations))
        if failure is not None and needs_check and self.policy.must_check(failure):
            yield check_findings(attempt)
            last_line = self._read_errors(reply).strip().rpartition(b"\n")[2].decode(errors="replace")
            how = ": ".join(filter(None, (reply.failure, one_line(last_line, 200))))
            yield UNCHECKED_FAILURE._replace(detail=f"failed on {reply.device} ({how})")
        yield self._check_marks(run, reply, attempt)
        if reserved := sorted(self._reserved & attempt.changes.keys()):
            detail = f"changed {display_path(reserved[0])}, as other runs do"
            yield Discard(DiscardReason.CONFLICT, detail, reserved, is_unconfirmed=True)

    def _keep_remains(
        self, reply: RunReply, attempt: Attempt, label: str, error: str, record: Callable[[RunReply], CompletionRecord]
    ) -> SettledRun:
        """Fail a run that nothing will repeat, and add its files to the folder without replacing any."""
        failed = _add_error(reply, error)
        outcome = self._apply(attempt.as_remains(), reply, label, record(failed))
        if isinstance(outcome, Discard):
            return _fail(reply, error, record)
        warnings = [ActivityWarning("file-conflict", conflict) for conflict in outcome.conflicts]
        return SettledRun(failed, warnings, frozenset(outcome.written), is_applied=False)

    def _add_trees(self, run: PreparedRun, attempt: Attempt) -> list[bytes]:
        """Widen missed paths to their subfolders that are too deep to list. Returns nothing unless those can be sent.

        Each attempt would find only the next part that it lacks, as of `node_modules`.
        """
        if attempt.observations or not attempt.is_trusted:
            return []
        folders = [path for path in attempt.missed if attempt.is_home and locate(self._folder.folder, path).is_dir()]
        return self._widen(run, attempt.missed, folders)

    def add_script_trees(self, run: PreparedRun) -> bool:
        """Give the job the subfolders that hold a run's scripts and are too deep to list. Returns whether it did.

        Otherwise the first run in each slot would miss the modules of its script. Any thread may call it.
        """
        if run.is_pinned or run.audience is not Audience.OWNER:
            return False
        paths = {path for path in run.named if b"/" in path[1:]} - set(map(os.fsencode, run.values)) - self._scripts
        scripts = [path for path in paths if _is_script(locate(self._folder.folder, path))]
        self._scripts.update(scripts)
        return bool(scripts and self._widen(run, scripts))

    def _widen(self, run: PreparedRun, paths: Sequence[bytes], unlisted: Sequence[bytes] = ()) -> list[bytes]:
        guards = [path for path, entry in run.seen.items() if entry.kind is EntryKind.OMITTED and not entry.is_file]
        guards += unlisted
        deep = {path.partition(b"/")[0] for path in guards if b"/" in path and b"/." not in b"/" + path} - {b""}
        trees = {top + UNASKED.encode() for path in paths if (top := path.partition(b"/")[0]) in deep}
        if not trees or trees & run.course.extra or not self._folder.may_send(sorted(trees)):
            return []
        self.policy.start = self.policy.start._replace(extra=self.policy.start.extra | trees)
        return [*trees, *(path for path in paths if path.partition(b"/")[0] not in deep)]

    def _describe_for_cache(self, run: PreparedRun, reply: RunReply, attempt: Attempt) -> CachedRun | str:
        if not run.wants_cache or run.restored:
            return ""
        if attempt.observations is None or not attempt.is_trusted:
            return "had no file view"
        if attempt.observations.has_synced:
            return "shared a locked file with other programs"
        if self._cache is None or attempt.kinds is None:
            return "has variables that its job's leader does not know"
        return self._cache.describe(run, reply, attempt.kinds)

    def _apply(
        self, attempt: Attempt, reply: RunReply, label: str, record: CompletionRecord
    ) -> AppliedAttempt | Discard:
        if not reply.is_borrowed:
            self._borrowed.learn(attempt)
        elif isinstance(adapted := self._borrowed.adapt(attempt, self._list_headless), Discard):
            return adapted
        else:
            attempt = adapted
        try:
            return self.destination.apply(attempt, label, record)
        except FileNotFoundError as reason:  # another device may name a blob that it never sent
            return Discard(DiscardReason.UNUSABLE, f"returned changes that cannot be read ({reason.strerror})")

    def _note(self, logged: LoggedAttempt) -> None:
        self.waste.add(logged)
        self.on_attempt(logged)

    def _check_view(self, run: PreparedRun, reply: RunReply, attempt: Attempt) -> Discard | None:
        """Find the results that are due to a view, although it has reported no fault."""
        if attempt.observations is None:
            return None
        if not attempt.is_trusted:
            return Discard(DiscardReason.UNUSABLE, "claims a view that it was not offered")
        may_repeat = self.policy.allows_repeats and not self.policy.requires_view
        if reply.failure and may_repeat and (refusal := find_refusal(self._read_errors(reply))):
            return Discard(DiscardReason.NO_VIEW, f'failed in a view with "{refusal}"', is_unconfirmed=True)
        updated = [path for path in attempt.findings.read or () if attempt.kinds and attempt.kinds.is_data(path)]
        if run.in_place and self.has_runs_in_place and updated:
            detail = f"updated {display_path(updated[0])}, while other runs work in place"
            return Discard(DiscardReason.NO_VIEW, detail, is_unconfirmed=True)
        return None

    def _check_marks(self, run: PreparedRun, reply: RunReply, attempt: Attempt) -> Discard | None:
        """Copies on other devices lack flags and extended attributes, so removing or listing those does nothing there.

        A run without any effect is therefore repeated here, until one has had no effect here either.
        """
        policy, has_effect = self.policy, reply.changes or reply.stdout or reply.failure or check_findings(attempt)
        if has_effect or policy.ignores_marks or attempt.observations or run.in_place or reply.why_in_place:
            return None
        marked = next((path for path in run.named if has_marks(self._folder.folder / os.fsdecode(path))), None)
        if marked is None or not (policy.has_home and policy.allows_repeats):
            return None
        policy.ignores_marks = attempt.is_home
        detail = f"did nothing on {reply.device}, where {display_path(marked)} lacks its attributes"
        return None if attempt.is_home else Discard(DiscardReason.MARKS, detail, [marked], is_unconfirmed=True)

    def _describe_in_view(self, run: PreparedRun, reply: RunReply, observed: TaskObservations) -> Attempt:
        is_home, policy = run.audience >= Audience.HOME or reply.proof == self._folder.secret, self.policy
        is_served = run.audience is Audience.OWNER or reply.proof == derive_view_proof(self._folder.secret)
        observed.folder = self._real_folder
        appended = policy.files_with(FileUse.APPEND) if policy.allows_repeats else self._list_headless(reply.changes)
        return Attempt.in_view(reply.changes, observed)._replace(
            is_home=is_home,
            is_trusted=is_home or is_served or (run.is_pinned and run.has_view),
            is_finished=not (reply.timed_out or reply.signal),
            replaceable=run.course.replaceable,
            known=KnownUses(
                appended=appended,
                overwritten=policy.files_with(FileUse.OVERWRITE),
                filled=policy.files_with(FileUse.FILL),
                patterns=run.patterns,
            ),
        )

    def _list_headless(self, changes: Entries) -> set[bytes]:
        """Without a repeat: the appends that do not begin with the first line of their file, as a header would."""
        found: set[bytes] = set()
        for path, change in changes.items():
            if change.kind is EntryKind.APPENDED and change.content is not None:
                file = self._folder.folder / os.fsdecode(path)
                with contextlib.suppress(OSError), open_content(change.content, self._folder.store) as added:
                    if file.is_file():
                        with file.open("rb") as present:
                            found.update([path] if present.readline(_LINE_BYTES) != added.readline(_LINE_BYTES) else ())
        return found

    def _describe(self, run: PreparedRun, reply: RunReply) -> Attempt:
        if reply.observations is not None:
            return self._describe_in_view(run, reply, reply.observations)
        is_home, findings, policy = run.is_pinned or reply.proof == self._folder.secret, reply.findings, self.policy
        if not is_home:
            programs = findings.programs or find_reported(self._read_errors(reply), self._folder.search_path)
            findings = msgspec.structs.replace(findings, programs=programs, seen={})
        elif reply.failure and not (run.in_place or reply.why_in_place) and self._reports_long_path(reply):
            findings = msgspec.structs.replace(findings, is_approximate=True)
        seen = ChainMap(findings.seen, dict.fromkeys(run.append_only, ABSENT_ENTRY)) if is_home else run.seen
        is_trusted = is_home or run.audience is not Audience.OTHERS
        is_suspect = findings.swept and policy.suspects_deletions(run.course)
        return Attempt(
            changes=reply.changes,
            seen={**seen, **self._recognize(findings.received)} if findings.received and is_trusted else seen,
            findings=findings,
            missed=reply.missed,
            is_home=is_home,
            is_trusted=is_trusted,
            is_finished=not (reply.timed_out or reply.signal),
            checks_deletions=not is_home and policy.has_home,
            swept=select_unnamed(findings.swept, run.named) if is_suspect else (),
            checks_swept=policy.allows_repeats,
            append_only=run.append_only,
            appended=policy.files_with(FileUse.APPEND) if policy.allows_repeats else None,
            overwritten=run.overwritten | policy.files_with(FileUse.OVERWRITE),
            earlier=run.course.contested,
            replaceable=run.course.replaceable,
        )

    def _recognize(self, received: Mapping[bytes, bytes]) -> Entries:
        """Return the entries of those files that have the contents which a run has got from an earlier one."""
        found = {}
        for path, digest in received.items():
            with contextlib.suppress(OSError, ValueError):
                status = (file := join_inside(self._folder.folder, path)).lstat()
                is_alike = stat.S_ISREG(status.st_mode) and status.st_size <= PASSED_BYTES_MAX
                if is_alike and digest_of(file.read_bytes()) == digest:
                    found[path] = describe_status(status)
        return found

    def _reports_long_path(self, reply: RunReply) -> bool:
        """Whether the errors of a run have a path that may have been too long only in its copy."""
        if (limit := SYSTEM.path_length_max) is None:
            return False
        folder = os.fsencode(self._folder.folder)
        parts = re.split(rb"""['"\n]|: """, self._read_errors(reply).replace(folder, b""))
        return any(re.search(rb"[/\\]", part) and len(folder) + len(part) + _COPY_LENGTH > limit for part in parts)

    def _identify_failure(self, run: PreparedRun, reply: RunReply) -> Hashable:
        """Equal for runs that fail in the same way on different inputs; None for a success."""
        if not reply.failure:
            return None
        line = self._read_errors(reply).strip().rpartition(b"\n")[2][-500:]
        for value in run.values[:100]:
            line = line.replace(os.fsencode(value), b"")
        return reply.status, reply.error, re.sub(rb"\d+", b"", line)

    def _read_errors(self, reply: RunReply) -> bytes:
        try:
            return read_end(reply.stderr, self._folder.store, _STDERR_BYTES)
        except OSError:
            return b""

    def _list_warnings(self, reply: RunReply, attempt: Attempt, applied: AppliedAttempt) -> list[ActivityWarning]:
        warnings = [ActivityWarning("file-conflict", conflict) for conflict in applied.conflicts]
        if attempt.swept and attempt.is_finished:
            message = f"it or a cleaner deleted {display_path(attempt.swept[0])}; `meshwit undo` restores it"
            warnings.append(ActivityWarning("file-deleted", message))
        elif not attempt.sees_all and attempt.is_finished and (deleted := find_unexplained_deletion(attempt)):
            message = (
                f"it deleted {display_path(deleted)} and left no file of a similar name; `meshwit undo` restores it"
            )
            warnings.append(ActivityWarning("file-deleted", message))
        observed, kinds = attempt.observations, attempt.kinds
        read = {
            path for path in applied.edits if observed and observed.was_read(path) and kinds and kinds.is_data(path)
        }
        # The edits of a connected run include the changes of other runs, which GNU parallel would not mention either.
        if not attempt.has_connected and (edited := sorted(read - self._reported_edits)):
            self._reported_edits.update(edited)
            message = f"{list_some(list(map(display_path, edited)))} changed after the run had begun; its result counts"
            warnings.append(ActivityWarning("file-edited", message))
        if reply.is_borrowed and (unreturned := self._borrowed.take_unreturned()):
            message = f"lenders return only the job's folder, so their runs do not write {display_path(unreturned)}"
            warnings.append(ActivityWarning("file-not-returned", message))
        if reply.is_unguarded and reply.device not in self._unguarded:
            self._unguarded.add(reply.device)
            warnings.append(ActivityWarning("localhost-differs", f"{reply.device} {UNGUARDED_NOTE}"))
        return warnings + list_run_warnings(reply)


def _summarize(reply: RunReply) -> RunReply:
    """Return a reply without what only its settlement needs."""
    return msgspec.structs.replace(
        reply,
        changes={path: PathEntry(change.kind) for path, change in reply.changes.items()},
        findings=CopyFindings(),
        observations=reply.observations and TaskObservations(),
        inputs=None,
        parts={},
    )


def _add_error(reply: RunReply, error: str) -> RunReply:
    return _summarize(reply).failed(f"{reply.error}; {error}" if reply.error else error)


def _fail(reply: RunReply, error: str, record: Callable[[RunReply], CompletionRecord]) -> SettledRun:
    """Record a run as failed, without any of its changes. Raises OSError."""
    record(failed := _add_error(reply, error)).write()
    return SettledRun(failed, is_applied=False)


def list_run_warnings(reply: RunReply) -> list[ActivityWarning]:
    """The warnings that do not depend on the folder."""
    warnings = []
    for path in reply.findings.with_copy_path[:1]:
        warnings.append(ActivityWarning("copy-path", f"{display_path(path)} contains the path of a temporary copy"))
    for locale in reply.missing_locales[:1]:
        message = f"{reply.device} lacks the locale {locale}, and ran it with a neutral one in UTF-8"
        warnings.append(ActivityWarning("locale-missing", message))
    if reply.left_processes:
        warnings.append(ActivityWarning("processes-killed", "processes that it left running were killed"))
    return warnings


def _is_script(file: Path) -> bool:
    with contextlib.suppress(OSError, ValueError):
        if file.is_file():
            with file.open("rb") as opened:
                return opened.read(2) == b"#!"
    return False


def _is_plain(folder: Path, path: bytes) -> bool:
    """Whether a path is a file or free, and has only folders above it."""
    folder, path = (Path("/"), path[1:]) if path.startswith(b"/") else (folder, path)
    *above, file = (status_of(join_inside(folder, part)) for part in (*parents(path), path))
    return (not file or stat.S_ISREG(file.st_mode)) and all(not found or stat.S_ISDIR(found.st_mode) for found in above)
