"""Applies the change sets of other leaders to the submitter's folder, each once, through the journal.

A file is replaced or deleted only if it is as the job knew it. Any other stays, with the job's version beside it.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState, PathState
from meshwit.workspace.ahead.manifest import OMITTED_FOLDER
from meshwit.workspace.destination import NO_RECORD, CompletionRecord, Destination
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    content_size,
    describe_status,
    open_content,
)
from meshwit.workspace.paths import have_same_start, is_bytecode, listed_spelling, parents, shown, status_of
from meshwit.workspace.validation import Attempt, Discard

_OTHER_VERSION: Final = PathEntry(EntryKind.FILE, size=-1)
_EXPORT_BATCH: Final = 256


class FolderArrival:
    """Takes the sets of one job in their order. Methods raise OSError and ValueError.

    Args:
        fetch: makes sure that this device has a blob.
        may_reject: a run can be repeated if it has built on a file that the job has changed differently here.
    """

    def __init__(
        self,
        log: ChangeLog,
        destination: Destination,
        store: BlobSource,
        fetch: Callable[[StoredContent], None],
        *,
        may_reject: bool,
    ) -> None:
        self.state = FolderState(store)
        self._log, self._destination, self._store, self._fetch = log, destination, store, fetch
        self._may_reject = may_reject
        self.withheld: set[bytes] = set()
        """The paths of rejected sets."""

    def add(self, change_set: ChangeSet) -> None:
        """Apply a set unless the folder has it."""
        if not self._log.has(change_set):
            with self._log.locked():
                if not self._log.has(change_set):
                    self._apply(change_set)
        self.state.add(change_set)
        if change_set.run and change_set.run.key in self._log.rejected:
            self.withheld.update(change_set.changes)

    def _apply(self, change_set: ChangeSet) -> None:
        log, logged = self._log, LoggedSet(change_set, is_foreign=True)
        if not log.folder.is_dir():
            raise FileNotFoundError(errno.ENOENT, "the job's folder is missing", str(log.folder))
        changes = {path: change for path, change in change_set.changes.items() if change.kind is not EntryKind.OMITTED}
        replaced = (path for path, change in changes.items() if change.kind is not EntryKind.APPENDED)
        differing = {path for path in {*replaced, *change_set.updated} if not self._is_as_expected(path)}
        differing -= {path for path in differing if self._is_respelled(path, changes)}
        forked = {path for path in differing if path in self.withheld or self._is_from_job(path)}
        if self._may_reject and not forked.isdisjoint(change_set.updated):
            log.append(replace(logged, is_rejected=True))
            return
        staying = {path for path in differing if path in change_set.updated or not self._is_from_job(path)}
        self.state.add(change_set)
        changes = {path: self._adapt(path, change, differing) for path, change in changes.items()}
        deleted = (path for path in sorted(staying) if path in changes and changes[path].kind is EntryKind.ABSENT)
        present = (path for path in deleted if os.path.lexists(log.folder / os.fsdecode(path)))
        logged.notes.extend(f"{shown(path)} has changed since it was sent, and is not deleted" for path in present)
        written: list[bytes] = []

        def note(made: Entries, conflicts: list[str]) -> None:
            written.extend(path for path in made if path not in staying and changes.get(path))
            logged.notes.extend(conflicts)

        record = CompletionRecord([log.file], lambda: log.append(logged, written), note)
        _commit(self._destination, log.folder, changes, staying, record)

    def _adapt(self, path: bytes, change: PathEntry, differing: set[bytes]) -> PathEntry:
        """A change that does not rely on a file which is different here."""
        if change.kind is not EntryKind.FILE:
            return replace(change, source=b"")
        if change.content is None and not change.same_as and differing.isdisjoint((path, change.source)):
            return change
        return self._join(self.state.find(path))

    def _join(self, state: PathState) -> PathEntry:
        _fetch_parts(state, self._fetch)
        return state.joined(self._store)

    def _is_respelled(self, path: bytes, changes: Entries) -> bool:
        """Whether this disk finds another changed file under a path, as after a rename that changes only case."""
        exists = os.path.lexists(self._log.folder / os.fsdecode(path))
        return exists and (listed := listed_spelling(self._log.folder, path)) != path and listed in changes

    def _is_from_job(self, path: bytes) -> bool:
        status = status_of(self._log.folder / os.fsdecode(path))
        if status is None or self._log.versions.get(path) == (status.st_size, status.st_mtime_ns):
            return status is not None
        return any(SYSTEM.changed_at_ns(status) in period for period in self._log.list_busy_periods())

    def _is_as_expected(self, path: bytes) -> bool:
        return _has_state(self._log.folder / os.fsdecode(path), self.state.find(path), self._store, self._fetch)


def export_changes(
    state: FolderState, out: Path, destination: Destination, store: BlobSource, fetch: Callable[[StoredContent], None]
) -> list[bytes]:
    """Write the files that a job has left to another folder. Returns those that only its submitter can get.

    Raises:
        OSError, ValueError: a file cannot be written.
    """
    missing, batch = [], dict[bytes, PathEntry]()
    for path, found in sorted(state.changed.items()):
        is_state_of_tool = path.startswith(b"/") and (b"/." in path or found.entry == OMITTED_FOLDER)
        if found.entry.kind is EntryKind.ABSENT or is_bytecode(path) or is_state_of_tool:
            continue
        if found.entry.kind is EntryKind.OMITTED or os.path.isabs(path):
            missing.append(path)
        elif not _has_state(out / os.fsdecode(path), found, store, fetch):
            _fetch_parts(found, fetch)
            batch[path] = found.joined(store)
        if len(batch) >= _EXPORT_BATCH:
            _commit(destination, out, batch, set(), NO_RECORD)
            batch = {}
    _commit(destination, out, batch, set(), NO_RECORD)
    return missing


def _commit(
    destination: Destination, folder: Path, changes: Entries, staying: set[bytes], record: CompletionRecord
) -> None:
    seen = {}
    for path in {part for changed in changes for part in (*parents(changed), changed)}:
        now = describe_status(status_of(folder / os.fsdecode(path)))
        is_kept = path in staying and now != ABSENT_ENTRY and changes[path].kind is not EntryKind.APPENDED
        seen[path] = _OTHER_VERSION if is_kept else now
    destination.begin_next_round()
    attempt = Attempt(changes, seen, is_home=True, keeps_conflicts=_OTHER_VERSION in seen.values(), append_only=changes)
    if isinstance(outcome := destination.apply(attempt, destination.job[:6], record), Discard):
        raise ValueError(f"the job {outcome.detail}")


def _fetch_parts(state: PathState, fetch: Callable[[StoredContent], None]) -> None:
    for part in state.parts:
        if isinstance(part, StoredContent):
            fetch(part)


def _has_state(file: Path, state: PathState, store: BlobSource, fetch: Callable[[StoredContent], None]) -> bool:
    status, entry = status_of(file), state.entry
    if status is None or describe_status(status).kind is not entry.kind:
        return status is None and entry.kind in (EntryKind.ABSENT, EntryKind.OMITTED)
    if stat.S_ISLNK(status.st_mode):
        return os.fsencode(os.readlink(file)) == entry.content
    if entry.kind is not EntryKind.FILE or status.st_size != entry.size:
        return entry.kind is EntryKind.FOLDER
    if (status.st_mtime_ns, SYSTEM.changed_at_ns(status)) == (entry.modified_ns, entry.changed_ns):
        return True
    _fetch_parts(state, fetch)
    with file.open("rb") as present:
        for part in state.parts:
            with open_content(part, store) as expected:
                if not have_same_start(present, expected, content_size(part)):
                    return False
    return True
