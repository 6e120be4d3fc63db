"""Holds the changes of short Python calls, so that one exchange commits those of a whole batch."""

import threading
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from meshwit.workspace.entries import EntryKind
from meshwit.workspace.file_view.queries import CommitChanges, CommitGroup, ViewAnswer, ViewFaultError
from meshwit.workspace.observations import ViewFault

QUEUED_BYTES_MAX: Final = 4 * 10**6


class _QueuedCall(NamedTuple):
    position: int
    query: CommitChanges
    queued_at: float


def _may_wait(query: CommitChanges) -> bool:
    """Whether a call has at most written small files that it had not read, and has succeeded without a lock.

    Such a call rarely conflicts, and others rarely wait for its files.
    """
    if query.has_raised or query.locked or query.possible_lock or query.patched or not query.seconds:
        return False
    if query.observations.has_connected:
        return False
    return all(
        change.kind in (EntryKind.FILE, EntryKind.FOLDER)
        and isinstance(change.content, bytes)
        and not query.observations.was_read(path)
        for path, change in query.changes.items()
    )


class CommitQueue:
    """The calls of one worker process that have ended, and are not committed yet. Thread-safe."""

    def __init__(self, ask: Callable[[CommitGroup], ViewAnswer]) -> None:
        self._ask, self._lock = ask, threading.RLock()
        self._calls: list[_QueuedCall] = []
        self._bytes = 0
        self._has_unreported = False
        self._faults: dict[int, ViewFault] = {}

    def offer(self, position: int, query: CommitChanges) -> bool:
        """Queue a call if it may wait, and return whether it does. If not, the results so far are sent after it.

        That is urgent once calls have been committed early: if their process died, they would be repeated.
        """
        contents = (change.content for change in query.changes.values())
        size = sum(len(content) for content in contents if isinstance(content, bytes))
        with self._lock:
            if self._has_unreported or self._bytes + size > QUEUED_BYTES_MAX or not _may_wait(query):
                return False
            self._calls.append(_QueuedCall(position, query, time.monotonic()))
            self._bytes += size
            return True

    def commit(self) -> None:
        """Have the caller's device validate and apply the queued calls, in their order."""
        with self._lock:
            calls, self._calls, self._bytes = self._calls, [], 0
            if not calls:
                return
            self._has_unreported = True
            now, positions = time.monotonic(), [call.position for call in calls]
            queries = [replace(query, seconds=query.seconds + now - queued_at) for _, query, queued_at in calls]
            try:
                faults = self._ask(CommitGroup(queries, positions)).faults
            except ViewFaultError as error:
                faults = dict.fromkeys(range(len(calls)), error.fault)
            self._faults |= {positions[place]: fault for place, fault in faults.items()}

    def take_faults(self) -> dict[int, ViewFault]:
        """Before results are sent: commit, and return why calls do not count, by position."""
        with self._lock:
            self.commit()
            faults, self._faults, self._has_unreported = self._faults, {}, False
            return faults
