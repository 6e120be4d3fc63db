"""What a job has done to its folder, and the state that follows from it.

Paths are relative to the folder, or absolute outside it.
"""

import os
import posixpath
import shutil
import tempfile
import uuid
from collections.abc import Iterable, Iterator
from typing import Any, BinaryIO, NamedTuple

import msgspec
from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.workspace.ahead.manifest import OMITTED_FOLDER, FolderManifest, list_blobs, load_manifest
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    BundledContent,
    Content,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    content_size,
    open_content,
    stored_content,
)
from meshwit.workspace.paths import parents


class RecordedRun(msgspec.Struct, frozen=True, omit_defaults=True):
    """The run of a program that made a `ChangeSet`.

    Attributes:
        key: identifies its step, item and arguments under every leader.
        generation: the epoch in which a user last asked for the item again; 0 for never.
        epoch: of its leader.
        tries: including this one, which is the last unless it `is_retried`.
        outcome: an encoded `RunOutcome`, whose `outputs` are blobs.
    """

    key: bytes
    item: int
    generation: int = 0
    epoch: int = 0
    tries: int = 1
    is_retried: bool = False
    outcome: bytes = b""
    outputs: list[StoredContent] = []

    @property
    def identity(self) -> tuple[bytes, int, int]:
        """A key that is equal if two leaders have made the same try, of which only one may count."""
        return self.key, self.generation, self.tries if self.is_retried else 0


class ChangeSet(msgspec.Struct, frozen=True, omit_defaults=True):
    """One step in the history of a folder.

    Attributes:
        changes: as they took effect. An `OMITTED` one was made on the submitter's device, without room for a copy.
        updated: the changed paths whose earlier content the run has read.
        is_incomplete: a program has worked in the submitter's folder itself, so its changes are unknown.
        base: a `FolderManifest` that replaces the state so far.
        software: a `SoftwareManifest` that adds to it.
        inputs: the blobs to which those two refer.
        is_carried: it repeats changes of an earlier term that the records lack; see `losing_terms`.
        is_package: its `software` has only the files of one package, so its blobs serve every job that needs that. A
            later set adds their folders and the profile.
    """

    stamp: bytes = msgspec.field(default_factory=lambda: uuid.uuid4().bytes)
    changes: Entries = {}
    updated: list[bytes] = []
    run: RecordedRun | None = None
    is_incomplete: bool = False
    base: StoredContent | None = None
    software: StoredContent | None = None
    inputs: list[StoredContent] = []
    is_carried: bool = False
    is_package: bool = False

    @property
    def outputs(self) -> list[StoredContent]:
        """The blobs that delivery needs."""
        described = () if self.is_package else filter(None, (self.base, self.software))
        return [*list_blobs(self.changes), *(self.run.outputs if self.run else ()), *described]


class SoftwareManifest(msgspec.Struct, frozen=True):
    """The further files that a job names or uses, with which a standby can serve a file view.

    Attributes:
        read_only: paths that the caller may not change.
        profile: its encoded `CallerProfile`, without variables.
    """

    entries: Entries
    read_only: list[bytes]
    arch: str
    profile: bytes


class PathState(NamedTuple):
    """An entry, and what has been appended to it since."""

    entry: PathEntry
    appended: list[Content]

    @property
    def parts(self) -> list[Content]:
        """The pieces of the file's content, in their order."""
        return [self.entry.content or b"", *self.appended]

    def write(self, file: BinaryIO, store: BlobSource) -> None:
        """Write its content. Raises OSError."""
        for part in self.parts:
            with open_content(part, store) as content:
                shutil.copyfileobj(content, file, 1 << 20)

    def joined(self, store: BlobSource) -> PathEntry:
        """The entry with all of its content. Raises OSError."""
        if not self.appended:
            return self.entry
        with tempfile.TemporaryFile() as temporary:
            file: Any = temporary  # on Windows, a wrapper that acts as a BinaryIO
            self.write(file, store)
            file.seek(0)
            return replace(self.entry, content=stored_content(store.put_open(file, self.entry.size)))


def decode_sets(encoded: Iterable[bytes]) -> Iterator[ChangeSet]:
    """Decode change sets one at a time. Raises ValueError for an invalid one."""
    return (msgspec.msgpack.decode(data, type=ChangeSet) for data in encoded)


def list_package_blobs(sets: Iterable[ChangeSet]) -> list[tuple[str, int]]:
    """Return the blobs of those sets that hold packages, in their order."""
    return list({(blob.hash, blob.size): None for each in sets if each.is_package for blob in each.inputs})


def _leave_stored(entries: Entries, encoded: bytes, blob: StoredContent) -> Iterator[tuple[bytes, PathEntry]]:
    """Yield entries that refer to their contents within their encoding. Those of all packages could fill the memory."""
    offset = 0
    for path, entry in entries.items():
        if entry.kind is EntryKind.FILE and isinstance(entry.content, bytes) and (length := len(entry.content)):
            offset = encoded.index(entry.content, offset)
            entry = replace(entry, content=BundledContent(blob.hash, blob.size, offset, length))
        yield path, entry


class FolderState:
    """A folder after some of a job's change sets. Methods raise OSError and ValueError.

    Args:
        with_packages: include the files of whole packages, which are many, and which only a stand-in needs.

    Attributes:
        paths: all that is known.
        packaged: those that whole packages have added.
        changed: what the job has left at the paths that it changed.
        is_stale: there have been unknown changes since the latest manifest.
        is_incomplete: there have been any.
    """

    def __init__(self, store: BlobSource, *, with_packages: bool = False) -> None:
        self.manifest = FolderManifest(b"")
        self.software: SoftwareManifest | None = None
        self.read_only: set[bytes] = set()
        self.packaged: set[bytes] = set()
        self.paths: dict[bytes, PathState] = {}
        self.changed: dict[bytes, PathState] = {}
        self.is_stale = self.is_incomplete = False
        self._store, self._with_packages = store, with_packages
        self._seen: set[object] = set()

    def has(self, change_set: ChangeSet) -> bool:
        """Whether this set, or another leader's for the same try, has been added."""
        return (change_set.run.identity if change_set.run else change_set.stamp) in self._seen

    def add(self, change_set: ChangeSet) -> None:
        """Take the next set; one that it `has` is ignored."""
        if self.has(change_set):
            return
        self._seen.add(change_set.run.identity if change_set.run else change_set.stamp)
        if change_set.base is not None:
            self.manifest, self.software, self.is_stale = load_manifest(change_set.base, self._store), None, False
            self.paths = {path: PathState(entry, []) for path, entry in self.manifest.entries.items()}
        if change_set.software is not None and (self._with_packages or not change_set.is_package):
            self._add_software(change_set.software, is_package=change_set.is_package)
        self.is_stale |= change_set.is_incomplete
        self.is_incomplete |= change_set.is_incomplete
        # All changes refer to the state before the set, as in a swap, so none is stored until all are known.
        after = {path: self._follow(path, change_set.changes) for path in change_set.changes}
        self.paths |= after
        self.changed |= after

    def find(self, path: bytes) -> PathState:
        """The state of a path; `OMITTED` if that is unknown."""
        if (known := self.paths.get(path)) is not None:
            return known
        above = (self.paths[parent].entry for parent in reversed(list(parents(path))) if parent in self.paths)
        nearest = next(above, None)
        is_unknown = nearest.kind is EntryKind.OMITTED if nearest else path.startswith(b"/")
        return PathState(PathEntry(EntryKind.OMITTED, is_file=True) if is_unknown else ABSENT_ENTRY, [])

    def _add_software(self, content: StoredContent, *, is_package: bool) -> None:
        with open_content(content, self._store) as file:
            encoded = file.read()
        self.software = msgspec.msgpack.decode(encoded, type=SoftwareManifest)
        self.read_only.update(self.software.read_only)
        entries = self.software.entries
        self.packaged.update(entries if is_package else ())
        self.paths |= {
            path: PathState(entry, [])
            for path, entry in (_leave_stored(entries, encoded, content) if is_package else entries.items())
            # Whether it was read before or after a change is unknown.
            if self.find(path).entry.kind is EntryKind.OMITTED
            and (path not in self.changed or entry.kind is EntryKind.FOLDER)
        }

    def _follow(self, path: bytes, changes: Entries) -> PathState:
        """Return the state of a path after a set of changes."""
        change, before = changes[path], self.find(path)
        if change.same_as and not change.is_file and change.same_as in changes:
            change = changes[change.same_as]
        origin = change.same_as or (change.source if change.content is None else b"")
        if change.kind is EntryKind.FOLDER and before.entry.kind is EntryKind.OMITTED:
            return PathState(OMITTED_FOLDER, [])  # it may have existed, with unknown contents
        if change.kind is EntryKind.APPENDED and before.entry.kind is not EntryKind.ABSENT:
            if before.entry.kind is not EntryKind.FILE:
                return before
            before.appended.append(added := change.content or b"")  # a copy would take quadratic time
            size = before.entry.size + content_size(added)
            return before._replace(entry=replace(before.entry, size=size, modified_ns=change.modified_ns))
        if origin:
            entry, appended = self.find(origin)
            return PathState(replace(entry, mode=change.mode, modified_ns=change.modified_ns), list(appended))
        if change.kind in (EntryKind.FILE, EntryKind.APPENDED):
            content = change.content or b""
            change = PathEntry(EntryKind.FILE, content, change.mode, content_size(content), change.modified_ns)
        return PathState(change, [])

    def overlay(self, later: FolderManifest) -> FolderManifest:
        """The manifest of a job that follows this one, with this one's outputs."""
        entries, inherited = dict(later.entries), []
        outputs = {path: self.find(path) for path in (*self.manifest.inherited, *self.changed)}
        outputs |= dict.fromkeys(self.manifest.late_paths, PathState(PathEntry(EntryKind.OMITTED, is_file=True), []))
        for own_path, state in outputs.items():
            path = posixpath.join(self.manifest.folder, own_path).removeprefix(later.folder + b"/")
            inherited.append(path)
            if not os.path.isabs(path):
                entries |= {parent: PathEntry(EntryKind.FOLDER) for parent in parents(path) if parent not in entries}
            if not (state.entry.kind is EntryKind.FOLDER and entries.get(path) == OMITTED_FOLDER):
                entries[path] = state.joined(self._store)
        return replace(later, entries=entries, inherited=inherited)
