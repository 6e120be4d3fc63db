"""Validates and applies, on the caller's device, what a Python call has done in a view on another one."""

from __future__ import annotations

from meshwit.file_view.caller_files import CallerFiles
from meshwit.file_view.queries import CommitChanges, ViewFaultError
from meshwit.workspace.destination import Destination
from meshwit.workspace.observations import Observation, TaskObservations, ViewFaultKind
from meshwit.workspace.paths import parents, shown
from meshwit.workspace.snapshots import FOLDER_LOCK
from meshwit.workspace.validation import Attempt, Discard


def commit_call(destination: Destination, query: CommitChanges, *, has_home: bool) -> None:
    """As in a local pool, the last call to overwrite a file wins. Raises ViewFaultError and OSError.

    Args:
        has_home: the caller's device runs calls too. They work in place, so they cannot be validated against this one.
    """
    with FOLDER_LOCK:
        observed = _observe_now(query) if query.is_live else query.observations
        attempt = Attempt.in_view(query.changes, observed)
        attempt = attempt._replace(replaceable=query.changes, keeps_conflicts=query.is_live)
        if has_home and (shared := [path for path in query.coordinated if path in query.changes]):
            raise ViewFaultError(ViewFaultKind.SPECIAL, f"updated {shown(shared[0])} in place, or under a lock")
        if isinstance(outcome := destination.apply(attempt, "call"), Discard):
            raise ViewFaultError(ViewFaultKind.CHANGED, outcome.detail)


def _observe_now(query: CommitChanges) -> TaskObservations:
    observed, files = TaskObservations(query.observations.folder), CallerFiles()
    for path in {observed.lengthen(part) for changed in query.changes for part in (*parents(changed), changed)}:
        observed.paths[path] = Observation(files.status(path))
    return observed
