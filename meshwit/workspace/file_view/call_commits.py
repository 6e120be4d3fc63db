"""Validates and applies, on the caller's device, what a Python call or a running task has done in a view."""

import contextlib
import itertools
import os
import sys
import threading
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.blob import BlobSource
from meshwit.system.mounting.file_locks import hold_file_locks
from meshwit.workspace.ahead.call_changes import CallChanges
from meshwit.workspace.ahead.relocation import move_changes, move_observations
from meshwit.workspace.attempt_log import AttemptLog
from meshwit.workspace.commits.destination import AppliedAttempt, Destination
from meshwit.workspace.commits.outdated_inputs import JobChanges, check_inputs
from meshwit.workspace.commits.validation import Attempt, describe_conflict
from meshwit.workspace.entries import EntryKind
from meshwit.workspace.file_view.caller_files import CallerFiles
from meshwit.workspace.file_view.queries import CommitChanges, CommitStage, ViewFaultError
from meshwit.workspace.observations import KnownUses, Observation, TaskObservations, ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import PathKinds, PathRoots
from meshwit.workspace.paths import display_path, parents, status_of
from meshwit.workspace.transient_contents import discard_transient, restore_parts

LOCK_S: Final = 10.0
"""A call whose locks stay taken for this long is repeated on the caller's device."""


class CallCommits:
    """Commits the calls of one stream.

    As in a local pool, the last call to overwrite a file wins. The methods are thread-safe, and block.

    Args:
        recorded: is given for a map whose folder was sent ahead.
        has_unrecorded: the job's calls on the caller's device are not in its journal.
    """

    def __init__(
        self,
        folder: bytes,
        roots: PathRoots,
        store: BlobSource,
        job: str,
        title: str,
        recorded: CallChanges | None = None,
        *,
        has_unrecorded: bool = False,
    ) -> None:
        self._recorded, self._store = recorded, store
        self._root = recorded.stand_in.root if recorded and recorded.stand_in else b""
        self._roots = roots.move_below(self._root)
        self._folder, self._log, self._lock = folder, AttemptLog(job), threading.RLock()
        self._destination, self._job_changes = (
            Destination(Path(os.fsdecode(folder)), store, job, title),
            JobChanges(Path(os.fsdecode(folder)), job),
        )
        if has_unrecorded:
            self._destination.note_work_in_place()

    def commit_all(
        self, calls: Mapping[int, tuple[CommitChanges, int]], device: str, *, has_home: bool
    ) -> dict[int, ViewFault]:
        """Validate calls and apply their changes, each by itself. Return why any of them do not count, by their keys.

        Args:
            calls: each with its item. If there are several, none has held a lock.
            has_home: the caller's device runs calls too. They work in place, so they are not validated against this
                one, and only the locks that both take keep them apart.
        """
        faults = {}
        with contextlib.ExitStack() as stack:
            if len(calls) > 1 and self._recorded is None:  # the lock of a change log comes before that of the folder
                stack.enter_context(self._lock)
                stack.enter_context(self._destination.grouped())
            for key, (query, item) in calls.items():
                try:
                    self._commit(query, item, device, has_home=has_home)
                except ViewFaultError as error:
                    faults[key] = error.fault
                except OSError as reason:
                    faults[key] = ViewFault(ViewFaultKind.SERVING, f"could not be served ({reason!a})")
                if key in faults:
                    discard_transient(query.changes, self._store)
        return faults

    def _commit(self, query: CommitChanges, item: int, device: str, *, has_home: bool) -> None:
        restore_parts(query.changes, query.parts)
        query = _move_below(query, self._root) if self._root else query
        query.observations.folder = self._folder
        kinds = PathKinds(self._folder, self._roots, changed=query.changes)
        # A worker process lasts, so it may have looked at a file before the caller changed it and submitted this call.
        began_ns = time.time_ns() - int(query.seconds * 1e9)
        accepts_edits = query.seconds and not (query.possible_lock or any(map(kinds.is_data, query.locked)))
        is_running = query.stage is not CommitStage.END
        with contextlib.ExitStack() as stack:
            # This can take `LOCK_S`, so it comes before the lock that all commits of the stream need.
            has_private_locks = not (is_running or query.observations.has_connected)
            obstacle = _take_locks(query, kinds, stack) if query.changes and has_private_locks else ""
            observed = observe_now(self._folder, query.changes) if query.is_interim else query.observations
            attempt = Attempt.in_view(query.changes, observed)
            attempt = attempt._replace(
                replaceable=query.changes,
                keeps_conflicts=query.is_interim,
                kinds=None if query.is_interim else kinds,  # the ranks of a training wait for each other's files
                accepts_edits_after_ns=began_ns if accepts_edits else None,
                locked=set(map(observed.shorten, query.held)),
            )
            if query.stage is CommitStage.CHECK:
                discard = self._check(attempt)
            elif has_home and obstacle:
                discard = Discard(DiscardReason.SPECIAL, obstacle)
            else:
                stack.enter_context(self._lock)
                discard = self._apply(attempt, device, None if query.has_raised or is_running else item)
        if not is_running or (discard and not query.journal):  # a command's settlement logs it
            self._log.add(item, device, attempt, discard)
        if discard:
            raise ViewFaultError.of(discard)

    def _check(self, attempt: Attempt) -> Discard | None:
        # Whichever task comes first makes a folder, and a repeat would append the same.
        known = KnownUses(appended=attempt.changes, filled=attempt.changes)
        conflicts, _ = check_inputs(attempt._replace(known=known), self._job_changes)
        return describe_conflict(conflicts) if conflicts else None

    def _apply(self, attempt: Attempt, device: str, item: int | None) -> Discard | None:
        if self._recorded is None:
            outcome = self._destination.apply(attempt, device)
        else:
            outcome = self._recorded.apply(self._destination, attempt, device, item)
        if isinstance(outcome, AppliedAttempt):
            return None
        if attempt.has_connected and attempt.is_finished:  # nothing will write its files again
            self._apply(attempt.as_remains(), device, None)
        return outcome


def _move_below(query: CommitChanges, root: bytes) -> CommitChanges:
    return replace(
        query,
        changes=move_changes(query.changes, b"/", root + b"/"),
        observations=move_observations(query.observations, root),
        locked=[root + path for path in query.locked],
        patched=[root + path for path in query.patched],
        held=[root + path for path in query.held],
    )


def _take_locks(query: CommitChanges, kinds: PathKinds, stack: contextlib.ExitStack) -> str:
    """Take the locks that a call held in its view, on the caller's own files.

    Returns why the changes cannot be kept apart from calls in place, or an empty string. A lock belongs to an inode, so
    it does not protect a file that the commit replaces.
    """
    observed, changes = query.observations, query.changes
    needed = {path for path in changes if not kinds.is_tool_state(path)}
    if patched := [path for path in map(observed.shorten, query.patched) if path in needed]:
        return f"wrote into {display_path(patched[0])}"
    if query.possible_lock and (updated := next(filter(observed.was_read, sorted(needed)), None)):
        return (
            f"updated {display_path(updated)}, "
            f"and may have used {display_path(observed.shorten(query.possible_lock))} as a lock"
        )
    to_lock = []
    for path in itertools.filterfalse(kinds.is_tool_state, query.locked):
        change, status = changes.get(short := observed.shorten(path)), status_of(path)
        if status is None and change and change.content:  # a new output, which a library locks as it writes
            continue
        if status is None:
            return f"locked {display_path(short)}, which is not here"
        to_lock.append(path)
        if change and change.is_empty_file and not status.st_size:
            # Validation only keeps an empty file's inode. A known lock is also no dependency, whoever created it.
            del changes[short]
            observed.paths.pop(path, None)
        elif change and change.kind is not EntryKind.APPENDED:
            return f"replaced {display_path(short)} while it had locked it"
    try:
        stack.enter_context(hold_file_locks(to_lock, LOCK_S))
    except OSError:
        return f"could not lock {display_path(observed.shorten(to_lock[0]))} here"
    return ""


def observe_now(folder: bytes, paths: Iterable[bytes]) -> TaskObservations:
    """Return observations with which changes to these paths apply to whatever is there now."""
    observed, files = TaskObservations(folder), CallerFiles()
    for path in {observed.lengthen(part) for changed in paths for part in (*parents(changed), changed)}:
        observed.paths[path] = Observation(files.status(path))
    return observed
