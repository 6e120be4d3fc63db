"""Validates and applies, on the caller's device, what a Python call has done in a view on another one."""

from __future__ import annotations

import os
from pathlib import Path

from meshwit.blob import BlobSource
from meshwit.file_view.caller_files import CallerFiles
from meshwit.file_view.queries import CommitChanges, ViewFaultError
from meshwit.workspace.attempt_log import AttemptLog
from meshwit.workspace.destination import AppliedAttempt, Destination
from meshwit.workspace.observations import Observation, TaskObservations, ViewFaultKind
from meshwit.workspace.paths import parents, shown
from meshwit.workspace.snapshots import FOLDER_LOCK
from meshwit.workspace.validation import Attempt, Discard, DiscardReason


class CallCommits:
    """Those of one stream. As in a local pool, the last call to overwrite a file wins. Thread-safe, and blocking."""

    def __init__(self, folder: bytes, store: BlobSource, job: str, title: str) -> None:
        self._folder, self._log = folder, AttemptLog(job)
        self._destination = Destination(Path(os.fsdecode(folder)), store, job, title)
        self._destination.note_work_in_place()  # calls on the caller's device use the files themselves

    def commit(self, query: CommitChanges, item: int, device: str, *, has_home: bool) -> None:
        """Raises ViewFaultError and OSError.

        Args:
            has_home: the caller's device runs calls too. They work in place, so their locks mean nothing to this one.
        """
        query.observations.folder = self._folder
        with FOLDER_LOCK:
            observed = _observe_now(query) if query.is_live else query.observations
            attempt = Attempt.in_view(query.changes, observed)
            attempt = attempt._replace(replaceable=query.changes, keeps_conflicts=query.is_live)
            outcome: AppliedAttempt | Discard
            if has_home and (shared := [path for path in query.coordinated if path in query.changes]):
                outcome = Discard(DiscardReason.SPECIAL, f"updated {shown(shared[0])} in place, or under a lock")
            else:
                outcome = self._destination.apply(attempt, device)
            self._log.add(item, device, attempt, outcome.detail if isinstance(outcome, Discard) else "")
        if isinstance(outcome, Discard):
            is_conflict = outcome.reason is DiscardReason.CONFLICT
            raise ViewFaultError(ViewFaultKind.CHANGED if is_conflict else ViewFaultKind.SPECIAL, outcome.detail)


def _observe_now(query: CommitChanges) -> TaskObservations:
    observed, files = TaskObservations(query.observations.folder), CallerFiles()
    for path in {observed.lengthen(part) for changed in query.changes for part in (*parents(changed), changed)}:
        observed.paths[path] = Observation(files.status(path))
    return observed
