"""Applies the change sets of other leaders to the submitter's folder, each once, through the journal.

A file is replaced or deleted only if it is as the job knew it, and no newer job has written it. Any other stays, with
the job's version beside it, where the job's later changes go too.
"""

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from meshwit.attempts.causes import Discard
from meshwit.blob import BlobSource
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.files.file_authors import Author, FileAuthors, describe_conflict
from meshwit.system import SYSTEM
from meshwit.system.disks.mount_points import find_mount_point, is_mounted
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState, PathState
from meshwit.workspace.ahead.manifest import OMITTED_FOLDER
from meshwit.workspace.commits.destination import NO_RECORD, CompletionRecord, Destination
from meshwit.workspace.commits.transactions import free_names
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import (
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    content_size,
    describe_changes,
    describe_status,
    open_content,
)
from meshwit.workspace.path_kinds import is_setting
from meshwit.workspace.paths import display_path, have_same_start, is_bytecode, listed_spelling, parents, status_of

_EXPORT_BATCH: Final = 256
_NTFS_TICK_NS: Final = 100


class FolderArrival:
    """Applies the change sets of one job in their order. Methods raise OSError and ValueError.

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
        author: Author,
        *,
        may_reject: bool,
    ) -> None:
        self.state = FolderState(store)
        self._log, self._destination, self._store, self._fetch = log, destination, store, fetch
        self._author, self._may_reject, self._mount_point = author, may_reject, find_mount_point(log.folder)
        self.withheld: set[bytes] = set()
        """The paths of rejected sets."""
        self._verified: dict[bytes, object] = {}
        """Saves comparing a file after each append."""

    def add(self, change_set: ChangeSet) -> None:
        """Apply a set unless the folder has it."""
        if not self._log.has(change_set):
            # Taking the lock reads what other processes have applied, so the test is repeated.
            with self._log.locked():
                if not self._log.has(change_set):
                    self._apply(change_set)
        self.state.add(change_set)
        if change_set.run and change_set.run.key in self._log.rejected:
            self.withheld.update(change_set.changes)

    def _apply(self, change_set: ChangeSet) -> None:
        log, logged = self._log, LoggedSet(change_set, is_foreign=True)
        # An unmounted drive can leave an empty folder behind, in which all files would seem deleted.
        if not (log.folder.is_dir() and is_mounted(self._mount_point)):
            raise FileNotFoundError(errno.ENOENT, "the job's folder is missing", str(log.folder))
        changes = {path: change for path, change in change_set.changes.items() if change.kind is not EntryKind.OMITTED}
        differing = {path for path in changes if not (self._is_as_expected(path) or self._is_respelled(path, changes))}
        of_others = {
            path for path in differing if not (self._is_from_job(path) or self._is_remnant(path, changes[path]))
        }
        # A newer job may have written just what this one has found there. Only a run that read it may replace that.
        authors, unread = FileAuthors(), changes.keys() - change_set.updated
        newer = {path for path in unread | differing if authors.is_newer(self._file(path), self._author)}
        differing, of_others = differing | newer, of_others | newer
        forked = differing - (of_others - self.withheld)
        if IS_DEBUGGING:
            log_debug("delivering to %s: %s", log.folder, describe_changes(changes))
            for path in differing:
                origin = "this job" if self._is_from_job(path) else "an interrupted delivery"
                log_debug(
                    "%r is not as the job knew it, because of %s", path, "others" if path in of_others else origin
                )
        # Two leaders may both have updated a file. The run that built on the other version is then repeated.
        if self._may_reject and not forked.isdisjoint(change_set.updated):
            log.append(replace(logged, is_rejected=True))
            return
        self.state.add(change_set)
        # From here on, `_is_as_expected` compares with the state after this set.
        staying = of_others | differing.intersection(change_set.updated)
        placed, owned = Entries(), []
        for path, change in sorted(changes.items()):
            if self._make_way(path, change, logged, placed, must_stay=path in staying):
                placed[self._locate(path)] = self._adapt(path, change, differing)
                # A file that the user has edited stays the user's, even after the job has appended to it.
                if not (change.kind is EntryKind.APPENDED and path in of_others):
                    owned.append(self._locate(path))
        _commit(self._destination, log.folder, placed, CompletionRecord([log.file], lambda: log.append(logged, owned)))
        for path in owned:
            authors.record(log.folder / os.fsdecode(path), self._author)
        for path in changes.keys() - differing:
            if changes[path].kind is EntryKind.APPENDED:
                self._verified[path] = self._identify(path)

    def _make_way(self, path: bytes, change: PathEntry, logged: LoggedSet, placed: Entries, *, must_stay: bool) -> bool:
        """Divert a change from whatever of the user is in its way. False if it is not needed, or cannot be made."""
        for parent in parents(path):
            if self._kind_at(parent) not in (EntryKind.FOLDER, EntryKind.ABSENT) and self._locate(parent) not in placed:
                if change.kind is EntryKind.ABSENT:
                    logged.notes.append(
                        f"{display_path(parent)} is no longer a folder, so {display_path(path)} is not deleted"
                    )
                    return False
                self._divert(parent, logged)
        kind = self._kind_at(path)
        if not must_stay or kind is EntryKind.ABSENT or (change.kind, kind) == (EntryKind.APPENDED, EntryKind.FILE):
            return True
        if change.kind is EntryKind.ABSENT:
            logged.notes.append(f"{display_path(path)} has changed since it was sent, and is not deleted")
            return False
        is_rival = path in logged.change_set.updated and self._is_from_job(path)  # such as two equal counts
        if not is_rival and self._is_as_expected(path):  # it has the result already
            return False
        self._divert(path, logged)
        return True

    def _divert(self, path: bytes, logged: LoggedSet) -> None:
        name = os.fsencode(next(free_names(self._file(path), self._author.conflict_label)).name)
        located = self._locate(path)
        logged.diverted[path] = self._log.diverted[path] = located[: located.rfind(b"/") + 1] + name
        logged.notes.append(describe_conflict(display_path(path), display_path(name)))

    def _locate(self, path: bytes) -> bytes:
        """Where the job's version of a path is."""
        diverted = self._log.diverted
        above = next((part for part in (path, *reversed(list(parents(path)))) if part in diverted), None)
        return path if above is None else diverted[above] + path[len(above) :]

    def _file(self, path: bytes) -> Path:
        return self._log.folder / os.fsdecode(self._locate(path))

    def _kind_at(self, path: bytes) -> EntryKind:
        return describe_status(status_of(self._file(path))).kind

    def _adapt(self, path: bytes, change: PathEntry, differing: set[bytes]) -> PathEntry:
        """A change that does not rely on a file which is different here."""
        if change.kind is not EntryKind.FILE:
            return replace(change, source=b"")
        is_in_place = all(used not in differing and self._locate(used) == used for used in (path, change.source))
        if change.content is None and not change.same_as and is_in_place:
            return change
        _fetch_parts(state := self.state.find(path), self._fetch)
        return state.joined(self._store)

    def _is_respelled(self, path: bytes, changes: Entries) -> bool:
        """Whether this disk finds another changed file under a path, as after a rename that changes only case."""
        exists = os.path.lexists(self._log.folder / os.fsdecode(path))
        return exists and (listed := listed_spelling(self._log.folder, path)) != path and listed in changes

    def _is_remnant(self, path: bytes, change: PathEntry) -> bool:
        """Whether a new file is what a power cut has left of an earlier try to apply this change."""
        status = status_of(self._file(path))
        if (
            status is None
            or change.kind is not EntryKind.FILE
            or self.state.find(path).entry.kind is not EntryKind.ABSENT
        ):
            return False
        # A delivered file gets the time of its change before it gets its name, and a disk keeps that order even if it
        # loses the content. Being empty proves nothing, since the user's `touch` makes such a file too.
        stored_ns = change.modified_ns, change.modified_ns - change.modified_ns % _NTFS_TICK_NS
        return stat.S_ISREG(status.st_mode) and status.st_mtime_ns in stored_ns

    def _is_from_job(self, path: bytes) -> bool:
        """Return whether the job, rather than the user, has written the present version of a file."""
        if (status := status_of(self._file(path))) is None or self._log.has_written(self._locate(path)):
            return status is not None
        return any(SYSTEM.changed_at_ns(status) in period for period in self._log.list_busy_periods())

    def _is_as_expected(self, path: bytes) -> bool:
        if path in self._verified and self._verified[path] == self._identify(path):
            return True
        return _has_state(self._file(path), self.state.find(path), self._store, self._fetch)

    def _identify(self, path: bytes) -> object:
        status = status_of(self._file(path))
        return self.state.find(path).entry, status and (status.st_size, SYSTEM.changed_at_ns(status))


def export_changes(
    state: FolderState, out: Path, destination: Destination, store: BlobSource, fetch: Callable[[StoredContent], None]
) -> list[bytes]:
    """Write the files that a job has left to another folder. Returns those that only its submitter can get.

    Raises:
        OSError, ValueError: a file cannot be written.
    """
    missing, batch = [], dict[bytes, PathEntry]()
    for path, found in sorted(state.changed.items()):
        is_outer_folder = path.startswith(b"/") and found.entry == OMITTED_FOLDER
        if found.entry.kind is EntryKind.ABSENT or is_bytecode(path) or is_setting(path) or is_outer_folder:
            continue
        if found.entry.kind is EntryKind.OMITTED or os.path.isabs(path):
            missing.append(path)
        elif not _has_state(out / os.fsdecode(path), found, store, fetch):
            _fetch_parts(found, fetch)
            batch[path] = found.joined(store)
        if len(batch) >= _EXPORT_BATCH:
            _commit(destination, out, batch, NO_RECORD)
            batch = {}
    _commit(destination, out, batch, NO_RECORD)
    return missing


def _commit(destination: Destination, folder: Path, changes: Entries, record: CompletionRecord) -> None:
    """Apply changes to whatever is there now. Conflicts with the user's files must have been resolved before."""
    paths = {part for changed in changes for part in (*parents(changed), changed)}
    seen = {path: describe_status(status_of(folder / os.fsdecode(path))) for path in paths}
    destination.begin_next_round()
    attempt = Attempt(changes, seen, is_home=True, append_only=changes)
    if isinstance(outcome := destination.apply(attempt, destination.job[:6], record), Discard):
        raise ValueError(f"the job {outcome.detail}")


def _fetch_parts(state: PathState, fetch: Callable[[StoredContent], None]) -> None:
    for part in state.parts:
        if isinstance(part, StoredContent):
            fetch(part)


def _has_state(file: Path, state: PathState, store: BlobSource, fetch: Callable[[StoredContent], None]) -> bool:
    """Return whether a path has this state. Contents are compared only if size and times leave that open."""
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
