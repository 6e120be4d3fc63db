"""Applies the live files of running tasks on the caller's device, through the journal and without validation."""

import contextlib
import os
import sys
from collections import OrderedDict
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.causes import Discard
from meshwit.blob import BlobSource
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.journal_folders import hold_lock, journal_path, lock_path
from meshwit.workspace.commits.record_merging import RecordMerger
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import Entries
from meshwit.workspace.file_view.call_commits import observe_now
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.live_paths import PARTIAL_SUFFIX
from meshwit.workspace.observations import TaskObservations, ViewFaultKind
from meshwit.workspace.paths import display_path
from meshwit.workspace.transient_contents import discard_transient

APPEND_IDS_MAX: Final = 20_000
"""A job remembers this many appends. Each waits for the disk, so that covers far more than the pause before a retry."""
PARTIALS_NAMED_MAX: Final = 3
"""A job that is run again may have a log for each of its thousands of tasks."""


class LiveCommits:
    """Applies the live files of one job, whose `folder` is free of symbolic links. Thread-safe, and blocking."""

    def __init__(self, folder: bytes, store: BlobSource, job: str, title: str) -> None:
        self._folder, self._store = folder, store
        self._applied: OrderedDict[bytes, None] = OrderedDict()
        self._named_partials: set[bytes] = set()
        path = Path(os.fsdecode(folder))
        self._lock = lock_path(path, "live")
        self._destination = Destination(path, store, job, title)
        # The task will not send this version again, so it must survive a power cut once it is confirmed.
        self._destination.syncs_at_once = True
        self._merger = RecordMerger(journal_path(path, job))

    def describe_partial(self, path: bytes) -> str:
        """Return the warning that a path's new text is under another name; empty if the job has said that enough."""
        if path in self._named_partials or len(self._named_partials) >= PARTIALS_NAMED_MAX:
            return ""
        self._named_partials.add(path)
        name = TaskObservations(self._folder).shorten(path)
        further = "; further such files are not named" * (len(self._named_partials) >= PARTIALS_NAMED_MAX)
        return (
            f"the new text of {display_path(name)} is in {display_path(name + PARTIAL_SUFFIX)}, "
            f"because an unfinished file does not replace an earlier version{further}"
        )

    def commit(self, changes: Entries, append_id: bytes = b"") -> None:
        """Apply changes to absolute paths in their order. Raises ViewFaultError and OSError.

        Each is a transaction of its own, so that it can be merged with the next change to its path.

        Args:
            append_id: identifies changes that end with an append. A task that got no confirmation sends them again
                with the same id, and they are applied only once.
        """
        with hold_lock(self._lock):  # a task that came between a look and its change would cause a conflict
            if append_id in self._applied:
                discard_transient(changes, self._store)
                return
            for absolute, change in changes.items():
                path = TaskObservations(self._folder).shorten(absolute)
                shortened = replace(change, source=path) if change.source == absolute else change
                attempt = Attempt.in_view({path: shortened}, observe_now(self._folder, [path]))
                attempt = attempt._replace(replaceable=[path], keeps_conflicts=True)
                if isinstance(outcome := self._destination.apply(attempt, "live"), Discard):
                    raise ViewFaultError(ViewFaultKind.SPECIAL, outcome.detail)
                with contextlib.suppress(OSError):  # then the journal merely keeps one more version
                    self._merger.merge(path)
            if append_id:
                self._applied[append_id] = None
                if len(self._applied) > APPEND_IDS_MAX:
                    self._applied.popitem(last=False)
