"""Turns what a view has seen of a Python call into stamps. So the reads of native code and subprocesses count too.

The stamps describe the versions that the call was shown, whatever has happened to the caller's files since.
"""

import contextlib
import os
import stat
import sys
from collections.abc import Container, Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.workspace.entries import EntryKind, PathEntry, StoredContent
from meshwit.workspace.file_view.call_protocol import CallStamps
from meshwit.workspace.file_view.caller_files import FileSource
from meshwit.workspace.file_view.mounted_view import TaskOutcome
from meshwit.workspace.file_view.private_memory import is_memory_file
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.observations import Dependence, FileStatus, ListingUse, Observation, TaskObservations
from meshwit.workspace.path_kinds import PathKind, PathKinds, PathRoots, name_database
from meshwit.workspace.path_stamps import (
    FILLED,
    HASHED_BYTES_MAX,
    CallInput,
    InputKind,
    hash_content,
    stamp_listing,
    stamp_status,
    stamp_type,
)

_CHUNK_BYTES: Final = 1 << 20
_REMEMBERED_MAX: Final = 4096


class ViewedStamps:
    """Stamps the calls of one worker process."""

    def __init__(self, source: FileSource, roots: PathRoots) -> None:
        self._source, self._roots = source, roots
        self._hash = lru_cache(_REMEMBERED_MAX)(self._hash_version)

    def describe(self, outcome: TaskOutcome, searched: Container[bytes]) -> CallStamps:
        """Return the stamps of a call. `searched` are the folders that Python code has listed other than to import."""
        observed, changes = outcome.observations, outcome.changes
        kinds = PathKinds(observed.folder, self._roots, changed=changes, exists=self._exists)
        stamps = CallStamps()
        written = {observed.lengthen(path): change for path, change in changes.items()}
        databases = {name_database(observed.lengthen(path)) for path in (*changes, *observed.omitted)}
        for path, change in written.items():
            if kinds.is_data(path):
                stamps.outputs.append(_stamp_change(path, change))
                if observed.was_read(path):
                    stamps.inputs.append(stamps.outputs[-1])
        for path, seen in observed.paths.items():
            # The call that opened an inherited file has reported it.
            if path in written or path in outcome.inherited or b"/__pycache__" in path:
                continue
            kind = kinds.classify(path)
            # Of tool state, only what a call merely reads is an input, such as a model.
            is_read = seen.dependence is Dependence.CONTENT
            if kind is PathKind.DATA or (
                kind is PathKind.TOOL_STATE and is_read and name_database(path) not in databases
            ):
                stamps.inputs.append(self._stamp_use(path, seen))
                if is_read and seen.status:
                    stamps.statuses[path] = stamp_status(seen.status.size, seen.status.modified_ns)
            elif is_memory_file(path):  # it was absent, or the call would not count
                stamps.inputs.append(self._stamp_use(path, seen))
        stamps.inputs.extend(self._stamp_listings(observed, kinds, searched))
        if live := observed.live:  # logs and checkpoints change while a call runs, and are not validated
            stamps.inputs = [seen for seen in stamps.inputs if not live.may_change(seen.name, is_folder=not seen.stamp)]
            stamps.outputs = [seen for seen in stamps.outputs if not live.covers(seen.name)]
        return stamps

    def _stamp_use(self, path: bytes, seen: Observation) -> CallInput:
        if (status := seen.status) is None:
            return CallInput(InputKind.NAME, path)
        if not stat.S_ISREG(status.mode) or seen.dependence < Dependence.STATUS:
            return CallInput(InputKind.NAME, path, stamp_type(status.mode, status.target))
        if seen.dependence is Dependence.CONTENT and status.size <= HASHED_BYTES_MAX:
            with contextlib.suppress(OSError, ViewFaultError):  # that version is gone, which its status shows too
                return CallInput(InputKind.CONTENT, path, self._hash(path, status))
        return CallInput(InputKind.STATUS, path, stamp_status(status.size, status.modified_ns))

    def _hash_version(self, path: bytes, status: FileStatus) -> str:
        offsets = range(0, status.size, _CHUNK_BYTES)
        chunks = (self._source.read(path, status, at, min(_CHUNK_BYTES, status.size - at)) for at in offsets)
        return hash_content(b"".join(chunks))

    def _stamp_listings(
        self, observed: TaskObservations, kinds: PathKinds, searched: Container[bytes]
    ) -> Iterator[CallInput]:
        for path, listing in observed.listings.items():
            if not kinds.is_data(path) or (listing.use is ListingUse.IMPORT and path not in searched):
                continue
            names = listing.names
            if listing.use is ListingUse.IMPORT:  # the view keeps no names of those
                with contextlib.suppress(OSError, ViewFaultError):
                    names = self._source.names(path).names
            yield CallInput(InputKind.LISTING, path, stamp_listing(os.fsdecode(names).split("/")))

    def _exists(self, path: bytes) -> bool:
        try:
            return self._source.status(path) is not None
        except OSError, ViewFaultError:
            return False


def _stamp_change(path: bytes, change: PathEntry) -> CallInput:
    if change.kind is EntryKind.ABSENT:
        return CallInput(InputKind.NAME, path)
    if change.kind is EntryKind.FOLDER:
        return CallInput(InputKind.NAME, path, stamp_type(stat.S_IFDIR))
    if change.kind is EntryKind.APPENDED and change.content:
        return CallInput(InputKind.APPENDED, path, FILLED)
    if change.kind is EntryKind.APPENDED or change.content is None or change.same_as:
        return CallInput(InputKind.NAME, path, stamp_type(stat.S_IFREG))
    if isinstance(change.content, StoredContent):
        return CallInput(InputKind.BLOB, path, change.content.hash)
    if change.kind is EntryKind.LINK:
        return CallInput(InputKind.NAME, path, stamp_type(stat.S_IFLNK, change.content))
    return CallInput(InputKind.CONTENT, path, hash_content(change.content))
