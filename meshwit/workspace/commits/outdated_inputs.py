"""Compares what an attempt has seen with the caller's files, and distinguishes conflicts from edits.

Tasks conflict with the other tasks of their job, whose journal shows what those have changed. Any other change is an
edit, by a person or by another program. An attempt that only read the file counts all the same, as a program does
without meshwit. There are two exceptions: it may have relied on a lock, which a view does not share with other
programs, or the edit came before its start.
"""

import os
import stat
import threading
from pathlib import Path
from typing import NamedTuple

from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.system.network_mounts import read_current_status
from meshwit.workspace.commits.journal_file import JournalFile
from meshwit.workspace.commits.journal_folders import journal_path
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.folder_listing import is_internal_name
from meshwit.workspace.observations import CurrentFiles, FileStatus, TaskObservations, find_outdated
from meshwit.workspace.path_kinds import PathKind, PathKinds
from meshwit.workspace.paths import fold_name, locate, parents


class OutdatedInputs(NamedTuple):
    """The paths that have changed since an attempt used them. It counts unless there are `conflicts`."""

    conflicts: list[bytes]
    edits: list[bytes]


class JobChanges:
    """The paths that a job has changed in one folder, from any of its processes. Thread-safe."""

    def __init__(self, folder: Path, job: str) -> None:
        self._folder, self._job = folder, job
        self._paths: set[str] = set()
        self._offset, self._lock = 0, threading.Lock()

    def select(self, paths: list[bytes]) -> set[bytes]:
        """Return those of these paths that the job has changed. Raises OSError."""
        if not paths:
            return set()
        folder = Path(os.path.realpath(self._folder))

        def normalize(path: bytes) -> str:  # the disk may ignore case
            return fold_name(os.path.normpath(locate(folder, path)))

        with self._lock:
            journal = JournalFile(journal_path(self._folder, self._job) / "journal")
            # A journal that has shrunk has expired and begun anew.
            for record in journal.read(self._offset if journal.size >= self._offset else 0):
                self._paths.update(map(normalize, record.transaction.list_changed()))
                self._offset = record.end
            return {path for path in paths if normalize(path) in self._paths}


def check_inputs(attempt: Attempt, job_changes: JobChanges) -> OutdatedInputs:
    """Find the inputs of an attempt that have changed, and divide them into conflicts and edits.

    Only attempts in views are checked. One that cannot be repeated keeps its files, beside what others have written.
    """
    if (observed := attempt.observations) is None or not attempt.can_repeat:
        return OutdatedInputs([], [])
    kinds, changes = attempt.kinds or PathKinds(observed.folder), attempt.changes
    found = find_outdated(observed, changes, attempt.known, CurrentFiles(find_version, _list_names))
    if not found:
        return OutdatedInputs([], [])
    if attempt.has_connected:  # its stale reads count
        return OutdatedInputs([], [used for used, _ in found])
    written = changes.keys() - attempt.tool_state
    written |= {changes[path].same_as for path in written}
    above = {parent for path in written for parent in parents(path)}
    of_tasks, may_have_locked = job_changes.select([cause for _, cause in found]), _may_have_locked(attempt, kinds)
    conflicts, edits = dict[bytes, None](), dict[bytes, None]()
    for used, cause in found:
        kind = kinds.classify(cause)
        if used not in written and (kind in (PathKind.TOOL_STATE, PathKind.DEVICE) or cause in attempt.tool_state):
            continue
        is_only_read = used not in written and cause not in above
        is_harmless = kind is PathKind.SOFTWARE or (not may_have_locked and _is_later_edit(attempt, observed, cause))
        if is_only_read and is_harmless and cause not in of_tasks:
            edits[used] = None
        else:
            conflicts[used] = None
    if IS_DEBUGGING:
        log_debug("outdated: %s; changed by the job: %s; conflicts: %s", found, of_tasks, list(conflicts))
    return OutdatedInputs(list(conflicts), list(edits))


def _may_have_locked(attempt: Attempt, kinds: PathKinds) -> bool:
    """Return whether an attempt may have relied on a lock.

    A lock file stays empty. One that gets content is an output.
    """
    assert attempt.observations is not None
    observed = attempt.observations
    paths = (observed.shorten(path) for path in observed.possible_locks if not observed.is_live(path))
    return any(
        kinds.is_data(path) and not (path in attempt.changes and attempt.changes[path].content) for path in paths
    )


def _is_later_edit(attempt: Attempt, observed: TaskObservations, path: bytes) -> bool:
    """Return whether a path has changed so late that a run without meshwit could have missed that too."""
    if attempt.accepts_edits_after_ns is None:
        return False
    path = observed.lengthen(path)
    # The nearest folder that is left has the time of a deletion.
    upwards = path, *reversed(list(parents(path))), b"/"
    now = next(filter(None, map(find_version, upwards)))
    has_other_names = stat.S_ISREG(now.mode) and now.names > 1  # a task may have changed it through one of those
    return now.changed_ns > attempt.accepts_edits_after_ns and not has_other_names


def find_version(path: bytes) -> FileStatus | None:
    """Return as much of the current status of an absolute path as validation needs."""
    try:
        found = read_current_status(path)
    except OSError, ValueError:
        return None
    times = found.st_mtime_ns, found.st_ctime_ns
    return FileStatus(found.st_mode, found.st_size, *times, inode=found.st_ino, names=found.st_nlink)


def _list_names(path: bytes) -> list[bytes]:
    try:
        return [name for name in os.listdir(path) if not is_internal_name(name)]
    except OSError, ValueError:
        return []
