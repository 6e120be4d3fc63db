"""Applies the attempts of one job to the caller's folder: all changes of an attempt, or none.

It looks up what `commits.validation` needs, stages the new contents, and turns the verdict into a journalled
transaction. The changes may come from a device that is not trusted.
"""

import contextlib
import errno
import os
import stat
import threading
from collections.abc import Callable, Iterator, Sequence, Set
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.blob import BlobSource
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_leases import is_open_for_writing
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.journal import FolderJournal, note_job_log
from meshwit.workspace.commits.outdated_inputs import JobChanges, check_inputs, find_version
from meshwit.workspace.commits.tool_state import find_contested, select_tool_state
from meshwit.workspace.commits.transaction_plan import TransactionPlan
from meshwit.workspace.commits.transactions import Transaction
from meshwit.workspace.commits.validation import (
    Approval,
    Attempt,
    CurrentPath,
    FileAction,
    check_findings,
    describe_conflict,
    validate,
)
from meshwit.workspace.copies.layers import FOLDER_LOCK
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    Entries,
    EntryKind,
    PathEntry,
    content_size,
    describe_changes,
    describe_status,
    open_content,
)
from meshwit.workspace.observations import is_same_version
from meshwit.workspace.paths import (
    check_inside,
    check_outside,
    display_path,
    have_same_start,
    link_destination,
    listed_spelling,
    locate,
    parents,
    status_of,
)
from meshwit.workspace.transient_contents import remove_transient

_file_locks = lazy_module("meshwit.system.mounting.file_locks")  # it exists only on Linux

LOCKED_S: Final = 0.3
"""An attempt is repeated in place if a file stays locked this long. Another job's commit should take less."""
_WRITES: Final = FileAction.PUT, FileAction.REWRITE, FileAction.APPEND
_JUNCTION_BIT: Final = 0x20000000


class CompletionRecord(NamedTuple):
    """Marks a task as done in the same transaction as its changes, by appending to or creating `files`.

    Attributes:
        note: is called before that, with the changes as they take effect, the `AppliedAttempt.conflicts`, and the
            paths of those changes that are tool state.
        has_job_log: one of the files is the user's, such as a job log or a result table.
    """

    files: Sequence[Path] = ()
    write: Callable[[], object] = lambda: None
    note: Callable[[Entries, list[str], Set[bytes]], object] | None = None
    has_job_log: bool = False


NO_RECORD: Final = CompletionRecord()


class AppliedAttempt(NamedTuple):
    """An attempt whose changes are in the folder.

    Attributes:
        conflicts: describe the changes that were made differently.
        written: the names that files were given.
        edits: inputs that someone else has changed since it used them.
    """

    approval: Approval
    conflicts: list[str]
    written: Sequence[bytes] = ()
    edits: Sequence[bytes] = ()


class _Group(threading.local):
    """What the attempts of one thread share within `Destination.grouped`. Outside of it, `stack` is None."""

    def __init__(self) -> None:
        self.stack: contextlib.ExitStack | None = None
        self.unsynced: list[Path] = []
        self.open_files: Set[tuple[int, int]] | None = None


class Destination:
    """A folder that one job changes. Thread-safe.

    Attributes:
        job, title: name the journal, which is created at the first change.
        kept_files: how many files have been replaced or deleted.
        unfinished: the files and folders that unfinished attempts have created, as they were then. Its reader
            empties it.
        syncs_at_once: new files are durable when `apply` returns. A job needs this if it would not repeat a task
            whose files a power cut has destroyed, because it has no `CompletionRecord` for recovery to remove.
    """

    def __init__(self, folder: Path, store: BlobSource, job: str, title: str = "") -> None:
        self.job, self.title, self.kept_files = job, title, 0
        self._folder, self._store = folder, store
        self._journal: FolderJournal | None = None
        self._lock = threading.RLock()
        self._written: set[bytes] = set()
        self.unfinished: list[tuple[bytes, PathEntry]] = []
        self._job_changes = JobChanges(folder, job)
        self._unpruned_bytes = 0
        self._has_work_in_place = self._has_job_log = self.syncs_at_once = False
        self._group, self._is_locked = _Group(), False

    def note_work_in_place(self) -> None:
        """Let `undo` report that the journal does not cover all of the job."""
        if not self._has_work_in_place and self._journal is not None:
            self._journal.mark_incomplete()
        self._has_work_in_place = True

    def begin_next_round(self) -> None:
        """Let further tasks replace what earlier ones wrote, as they would in a loop."""
        self._written = set()

    @contextlib.contextmanager
    def grouped(self) -> Iterator[None]:
        """Keep the folder locked between the attempts that a block applies. Each is still a transaction of its own.

        The commits of other threads wait meanwhile. The block must not wait for anything else, nor report a result.

        Raises:
            OSError: with `syncs_at_once`, the new files of the block could not be made durable.
        """
        group = self._group
        group.unsynced, group.open_files = [], None
        try:
            with contextlib.ExitStack() as group.stack:
                yield
        finally:
            group.stack = None
        sync_paths(group.unsynced)
        with self._lock:
            self._prune_if_due()

    def apply(self, attempt: Attempt, label: str, record: CompletionRecord = NO_RECORD) -> AppliedAttempt | Discard:
        """Validate an attempt, and apply it if it counts. `label` is for the names of conflicting files.

        Raises:
            OSError: the folder cannot be changed, for example on a full disk. It is then as before.
        """
        if IS_DEBUGGING:
            log_debug("job %s, attempt %s in %s: %s", self.job, label, self._folder, describe_changes(attempt.changes))
        if discard := check_findings(attempt) or self._check_paths(attempt):
            return discard
        if attempt.kinds is not None:
            attempt = attempt._replace(tool_state=select_tool_state(attempt.changes, attempt.kinds))
        try:
            locks = self._exclude_lock_holders(attempt)
        except BlockingIOError as error:
            detail = f"opened {display_path(error.filename)}, which another program has locked"
            return Discard(DiscardReason.LOCKED, detail, [error.filename])
        with locks:
            return self._commit(attempt, label, record)

    def _commit(self, attempt: Attempt, label: str, record: CompletionRecord) -> AppliedAttempt | Discard:
        # Nothing needs a journal, but the attempt's output can still be based on outdated files.
        if not attempt.changes:
            with FOLDER_LOCK:
                conflicts, edits = check_inputs(attempt, self._job_changes)
            if conflicts:
                return describe_conflict(conflicts)
            record.write()
            return AppliedAttempt(Approval({}, set()), [], edits=edits)
        with self._lock:
            with contextlib.ExitStack() as alone:
                journal = self._lock_journal(self._group.stack or alone)
                if record.has_job_log and not self._has_job_log:
                    self._has_job_log = True
                    note_job_log(journal.path)
                outcome = self._apply(journal, attempt, label, record)
                if isinstance(outcome, Discard) and outcome.paths and attempt.tool_state >= set(outcome.paths):
                    outcome = self._apply(journal, attempt, label, record)  # it changed during staging
            self._prune_if_due()
        return outcome

    def _lock_journal(self, stack: contextlib.ExitStack) -> FolderJournal:
        """Return the journal, which stays locked until the stack is closed."""
        # A journal can expire or be deleted while its job is running.
        if self._journal is None or not (self._is_locked or self._journal.path.exists()):
            self._journal = FolderJournal.create(self._folder, self.job, self.title)
            if self._has_work_in_place:
                self._journal.mark_incomplete()
            undo.prune(only_if_due=True)
        if not self._is_locked:
            stack.enter_context(self._lock)
            stack.enter_context(self._journal.locked())
            stack.enter_context(self._journal.file.kept_open())
            self._is_locked = True
            stack.callback(setattr, self, "_is_locked", False)
        return self._journal

    def _prune_if_due(self) -> None:
        # Pruning locks the folders of the journals that it shrinks, so this one must be unlocked.
        if self._unpruned_bytes > undo.PRUNE_EVERY_BYTES and not self._is_locked:
            self._unpruned_bytes = 0
            undo.prune()

    def _exclude_lock_holders(self, attempt: Attempt) -> contextlib.ExitStack:
        """Keep other programs from locking what an attempt has opened. Raises BlockingIOError if one holds a lock.

        Until it connects, its locks do not meet those of other programs, so it must count while they hold none.
        """
        if SYSTEM.name != "linux" or attempt.observations is None or not attempt.can_repeat or attempt.has_connected:
            return contextlib.ExitStack()
        paths = attempt.observations.list_lockable(attempt.changes)
        paths = [path for path in paths if attempt.observations.shorten(path) not in attempt.locked]
        paths = list(filter(attempt.kinds.is_data, paths)) if attempt.kinds else paths
        changing = {
            attempt.observations.lengthen(path) for path, change in attempt.changes.items() if not change.is_empty_file
        }
        exclude: Callable[..., contextlib.ExitStack] = partial(
            _file_locks.exclude_lock_holders, paths, is_writer=bool(attempt.changes), changing=changing
        )
        if (group := self._group).stack is not None and paths:
            group.open_files = group.open_files or _file_locks.identify_open_files()
            with contextlib.suppress(BlockingIOError):
                return exclude(0.0, own=group.open_files)
            group.stack.close()  # the holder may be another job's commit, which waits for the folder
        return exclude(LOCKED_S)

    def _check_paths(self, attempt: Attempt) -> Discard | None:
        """Discard an attempt whose changes are malformed or leave the folder, before any of its paths is used."""
        for path, change in attempt.changes.items():
            try:
                (check_outside if path.startswith(b"/") and attempt.may_change_outside(path) else check_inside)(path)
            except ValueError:
                return Discard(DiscardReason.UNUSABLE, f"changed {display_path(path)}, which is not a valid path here")
            if change.kind is EntryKind.OMITTED or (change.content is None and not change.source):
                return Discard(DiscardReason.UNUSABLE, f"returned {display_path(path)} without content")
            if change.same_as and not attempt.observations:
                return Discard(DiscardReason.UNUSABLE, f"returned the hard link {display_path(path)}")
            if change.source and change.kind is not EntryKind.FILE:
                return Discard(DiscardReason.UNUSABLE, f"returned an invalid move to {display_path(path)}")
            if change.kind is EntryKind.LINK and not (
                isinstance(change.content, bytes) and (attempt.sees_all or link_destination(path, change.content))
            ):
                return Discard(DiscardReason.OUTSIDE, f"made {display_path(path)}, a link out of the folder")
        return None

    def _apply(
        self, journal: FolderJournal, attempt: Attempt, label: str, record: CompletionRecord
    ) -> AppliedAttempt | Discard:
        """Validate, stage and commit an attempt. The journal must be locked."""
        conflicts, edits = check_inputs(attempt, self._job_changes)
        if conflicts:
            return describe_conflict(conflicts)
        current = self._look_up_all(attempt)
        if attempt.tool_state and (contested := find_contested(attempt, current, partial(self._is_in_use, attempt))):
            changes = {path: change for path, change in attempt.changes.items() if path not in contested}
            attempt = attempt._replace(changes=changes, tool_state=attempt.tool_state - contested)
        if isinstance(verdict := validate(attempt, current), Discard):
            return verdict
        if IS_DEBUGGING:
            for path, action in verdict.actions.items():
                seen, now = attempt.seen.get(path, ABSENT_ENTRY), current[path].entry
                log_debug("%s %r; it saw %s, and there is %s", action.name, path, seen.version, now.version)
                log_debug(
                    "overwritten unread: %s; from this job: %s", path in verdict.overwritten, current[path].is_from_job
                )
        plan = TransactionPlan(self._folder, journal, attempt, current, label)
        plan.add(verdict.actions)
        if record.note is not None:
            record.note(plan.describe(verdict.actions), plan.conflicts, attempt.tool_state)
        plan.transaction.records = [(os.fsencode(file.absolute()), _size_of(file)) for file in record.files]
        try:
            with journal.staging(plan.list_spares()):
                plan.stage(self._store)
                # Staging and syncing can take seconds, so they precede the lock that keeps runs from getting copies.
                journal.sync_ahead(plan.transaction, always=self.syncs_at_once and self._group.stack is None)
                with FOLDER_LOCK:
                    if attempt.can_repeat and (edited := self._find_edited(plan.transaction, current)):
                        return describe_conflict(edited)
                    # A staged file may be a second name of its blob, and an output must not appear with a hard link.
                    remove_transient(attempt.changes, self._store)
                    notes = journal.commit(plan.transaction, record.write)
        except (OverflowError, ValueError) as reason:
            return Discard(DiscardReason.UNUSABLE, f"returned invalid changes ({reason})")
        except OSError as reason:
            if reason.errno == errno.EPERM and any(change.same_as for change in attempt.changes.values()):
                return Discard(DiscardReason.SPECIAL, "made a hard link that this disk refuses")
            if reason.errno not in (errno.EEXIST, errno.EXDEV):
                raise
            cause = "that are one name on this disk" if reason.errno == errno.EEXIST else "on another disk"
            return Discard(DiscardReason.SPECIAL, f"changed files {cause}")
        if self.syncs_at_once and self._group.stack is not None:
            self._group.unsynced += [locate(self._folder, step.path) for step in plan.transaction.placed]
        self._written.update(path for path, action in verdict.actions.items() if action in _WRITES)
        kept = [step.path for step in plan.transaction.taken if not step.is_moved]
        if not attempt.is_finished:
            created = [path for path, _ in plan.transaction.made_folders]
            created += [file.path for file in plan.staged if not file.is_append and file.path not in kept]
            if attempt.has_connected:  # a list of what has been sent must outlast `resume`
                created = [
                    path for path in created if attempt.changes.get(path, ABSENT_ENTRY).kind is not EntryKind.APPENDED
                ]
            self.unfinished += [(path, describe_status(status_of(locate(self._folder, path)))) for path in created]
        self.kept_files += len(set(kept) - attempt.tool_state)
        self._unpruned_bytes += sum(current[path].entry.size for path in kept if path in current)
        return AppliedAttempt(verdict, plan.conflicts + notes, [step.path for step in plan.transaction.placed], edits)

    def _look_up_all(self, attempt: Attempt) -> dict[bytes, CurrentPath]:
        current: dict[bytes, CurrentPath] = {}
        # Parents come first. Below one that is not a folder yet, `lstat` could follow a link to unrelated files.
        for path in sorted(attempt.paths):
            above = (parent for parent in parents(path) if parent in attempt.changes)
            is_new = any(current[parent].entry.kind is not EntryKind.FOLDER for parent in above)  # such as a link
            current[path] = CurrentPath() if is_new else self._look_up(path, attempt)
        # A copy reports its reads in this way.
        read = (path for path in attempt.findings.read or () if path in current and path in attempt.seen)
        outdated = [path for path in read if attempt.seen[path].version != current[path].entry.version]
        of_tasks = self._job_changes.select(outdated)
        for path in outdated:
            is_edit = attempt.accepts_edits_after_ns is not None and path not in of_tasks
            if is_edit or (attempt.kinds and attempt.kinds.is_tool_state(path)):
                current[path] = current[path]._replace(may_differ=True)
        return current

    def _is_in_use(self, attempt: Attempt, path: bytes) -> bool:
        """See `find_contested`."""
        file, observed = locate(self._folder, path), attempt.observations
        now, seen = find_version(os.fsencode(file)), observed and observed.paths.get(observed.lengthen(path))
        if seen and not is_same_version(seen.status, now):
            return True
        is_file = now is not None and stat.S_ISREG(now.mode)
        return is_file and is_open_for_writing(file) and not SYSTEM.is_on_network(file.parent)

    def _find_edited(self, transaction: Transaction, current: dict[bytes, CurrentPath]) -> list[bytes]:
        """The files to be replaced that have changed during staging, which takes seconds for a large output."""
        taken = (step.path for step in transaction.taken if step.path in current)
        return [
            path
            for path in taken
            if current[path].entry.kind is EntryKind.FILE
            and describe_status(status_of(locate(self._folder, path))).version != current[path].entry.version
        ]

    def _look_up(self, path: bytes, attempt: Attempt) -> CurrentPath:
        file = locate(self._folder, path)
        if (status := status_of(file)) is None:
            return CurrentPath()
        entry, listed_as = describe_status(status), listed_spelling(self._folder, path)
        if getattr(status, "st_reparse_tag", 0) & _JUNCTION_BIT:
            # A junction of Windows looks like a folder, but leads elsewhere as a link does.
            entry = PathEntry(EntryKind.LINK)
        change, seen = attempt.changes.get(path), attempt.seen.get(path, ABSENT_ENTRY)
        # Comparing contents reads both files, so it is done only where it can save a conflict.
        may_collide = path in self._written or seen.version != entry.version or not attempt.is_finished
        return CurrentPath(
            entry,
            listed_as=b"" if listed_as == path else listed_as,
            has_result=bool(change and may_collide and self._has_result(file, entry, change)),
            has_other_names=entry.kind is EntryKind.FILE and status.st_nlink > 1,
            is_from_job=path in self._written,
            is_being_written=_is_being_written(file, path, attempt),
        )

    def _has_result(self, file: Path, now: PathEntry, change: PathEntry) -> bool:
        if change.kind is EntryKind.LINK:
            return now.kind is EntryKind.LINK and os.fsencode(os.readlink(file)) == change.content
        if now.kind is not EntryKind.FILE or change.kind is not EntryKind.FILE or change.content is None:
            return False
        if content_size(change.content) != now.size:
            return False
        with file.open("rb") as old, open_content(change.content, self._store) as new:
            return have_same_start(old, new, now.size)


def _is_being_written(file: Path, path: bytes, attempt: Attempt) -> bool:
    change, read = attempt.changes.get(path), attempt.findings.read
    if not (change and change.source == path and change.content is not None and is_open_for_writing(file)):
        return False
    is_update = read is None or path in read
    return is_update or (attempt.can_repeat and not SYSTEM.is_on_network(file.parent))  # there, all files seem open


def _size_of(file: Path) -> int:
    """Return the size to which a reversal cuts a record file: -1 removes it, and a pipe or device is never cut."""
    if (status := status_of(file)) is None:
        return -1
    return status.st_size if stat.S_ISREG(status.st_mode) else 2**62
