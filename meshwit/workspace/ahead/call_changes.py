"""Logs the changes of a map's calls as they are applied, so that they reach its standbys and its submitter.

A call's value is recorded after its changes, so a new leader may repeat a call whose files the folder has. If the
repeat makes the same changes, they are not applied again, which matters for appending. Different ones are, since the
value that counts may refer to them.
"""

import hashlib
import threading
from collections.abc import Set

import msgspec

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.blob import BlobSource
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet, drop_tool_state
from meshwit.workspace.ahead.change_sets import ChangeSet, RecordedRun
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.ahead.relocation import move_changes
from meshwit.workspace.ahead.stand_in import find_stand_in
from meshwit.workspace.commits.destination import AppliedAttempt, CompletionRecord, Destination
from meshwit.workspace.commits.validation import Approval, Attempt
from meshwit.workspace.entries import Entries, EntryKind
from meshwit.workspace.paths import display_path


class CallChanges:
    """Applies the calls of one term of a map. It is thread-safe and blocks."""

    def __init__(self, setup: FolderSetup, store: BlobSource) -> None:
        self.stand_in = find_stand_in(setup.folder)
        self._setup, self._lock = setup, threading.Lock()
        self._log = ChangeLog(setup.log, setup.folder, store, may_omit=self.stand_in is None)

    def apply(
        self, destination: Destination, attempt: Attempt, label: str, item: int | None
    ) -> AppliedAttempt | Discard:
        """Act as `Destination.apply`. Without an `item`, as for a call that has failed, every repeat is applied."""
        if not attempt.changes:
            return destination.apply(attempt, label)
        if unsent := self.stand_in and next(filter(self.stand_in.find_unsent, self._restore(attempt.changes)), None):
            return Discard(DiscardReason.SPECIAL, f"changed {display_path(unsent)}, which was not sent ahead")
        run = None if item is None else self._identify(attempt, item)
        with self._lock, self._log.locked():
            if run is not None and self._log.find_ended(run.key, run.generation):
                return AppliedAttempt(Approval({}, set()), [])
            return destination.apply(attempt, label, self._plan_record(attempt, run))

    def _restore(self, changes: Entries) -> Entries:
        """Return changes with the submitter's absolute paths in place of the stand-in's."""
        return move_changes(changes, self.stand_in.root + b"/", b"/") if self.stand_in else changes

    def _identify(self, attempt: Attempt, item: int) -> RecordedRun:
        """Return a record whose key is equal for repeats of an item that write the same.

        Folders and tool state are left out, because they are made by whichever call comes first.
        """
        files = {
            path: change
            for path, change in attempt.changes.items()
            if change.kind is not EntryKind.FOLDER and not (attempt.kinds and attempt.kinds.is_tool_state(path))
        }
        contents = [(path, change.content) for path, change in sorted(self._restore(files or attempt.changes).items())]
        key = hashlib.blake2b(msgspec.msgpack.encode((item, contents)), digest_size=16).digest()
        return RecordedRun(key, item, self._setup.reopened_in, self._setup.epoch)

    def _plan_record(self, attempt: Attempt, run: RecordedRun | None) -> CompletionRecord:
        log, changes, of_others = self._log, Entries(), set[bytes]()

        # This runs before the folder changes, while it still shows whether others have written to an appended file.
        def note(made: Entries, _conflicts: list[str], tool_state: Set[bytes]) -> None:
            changes.update(log.keep_changes(self._restore(drop_tool_state(made, tool_state))))
            of_others.update(log.list_foreign_appends(changes))

        def write() -> None:
            observed = attempt.observations if self.stand_in else None
            read = {path: change for path, change in attempt.changes.items() if observed and observed.was_read(path)}
            updated = [path for path in self._restore(read) if path in changes]
            log.append(LoggedSet(ChangeSet(changes=changes, updated=updated, run=run)), changes.keys() - of_others)

        return CompletionRecord([log.file], write, note)
