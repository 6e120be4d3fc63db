"""Reads the files that runs get from the caller's folder into `layers`."""

import bisect
import contextlib
import glob
import os
import posixpath
import stat
import threading
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from meshwit.blob import BlobSource
from meshwit.files.received_files import SMALL_BYTES_MAX
from meshwit.system import SYSTEM
from meshwit.workspace.copies.layers import (
    FILE_END,
    FOLDER_LOCK,
    SIBLINGS_MAX,
    FolderView,
    Layer,
    NotPortableError,
    find_excess,
)
from meshwit.workspace.copies.outside_listing import OutsideListing
from meshwit.workspace.copies.outside_snapshots import OutsideSnapshot
from meshwit.workspace.credentials import PrivatePaths
from meshwit.workspace.entries import (
    INLINE_BYTES_MAX,
    ContentPacker,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    stored_content,
)
from meshwit.workspace.folder_listing import (
    SMALL_FILE_BYTES,
    SMALL_TOTAL_BYTES,
    UNASKED,
    Audience,
    FolderListing,
    FolderSurvey,
    Listing,
)
from meshwit.workspace.paths import link_destination, locate, parents

LAYER_INLINE_BYTES: Final = 64_000_000
"""Further small files of a folder become blobs of their own, of which thousands take minutes to store and fetch."""
LAYER_PARTS: Final = 8
"""Larger files are grouped by extension, so that an edited script or new outputs do not resend the inputs."""


class FolderSnapshot:
    """One state of a folder. Thread-safe. Raises ValueError or OSError if the folder cannot be listed.

    Args:
        store: None to describe files without reading them.
        earlier: the previous snapshot, whose blobs are reused.
        unsent: the entries for the placeholders of a stand-in.
        lists_all: see `FolderListing`.
        variables: those of the caller, which say where it has credentials.

    Attributes:
        survey: what every run sees.
        unlisted: the number of paths that a run sees only if it names them.
    """

    def __init__(
        self,
        folder: Path,
        store: BlobSource | None,
        *,
        with_small_files: bool = True,
        audience: Audience = Audience.OTHERS,
        earlier: FolderSnapshot | None = None,
        unsent: Entries | None = None,
        lists_all: bool = False,
        variables: Mapping[str, str] = os.environ,
    ) -> None:
        self._variables = variables
        self._unsent = unsent or {}
        self._folder, self._store, self._audience = folder, store, audience
        self._listing = FolderListing(folder, audience, lists_all=lists_all)
        self._lock = threading.RLock()
        self._blobs: dict[tuple[str, int, int], StoredContent] = earlier._blobs if earlier else {}
        self._layer = lru_cache(256)(self._read_layer)
        self._children = lru_cache(256)(self._describe_children)
        self._names = lru_cache(256)(self._list_names)
        self._has_survey = with_small_files
        self.survey = self._listing.survey() if with_small_files else FolderSurvey()
        self.unlisted = self.survey.unlisted
        unlisted = (os.fsdecode(path) for path, entry in self._unsent.items() if not entry.is_file)
        visible = (path for path in unlisted if path in self.survey.sent and "/." not in f"/{path}")
        self.survey.partial |= {posixpath.dirname(path) or "." for path in visible}
        entries, packer = self.describe_stand_ins(self.survey), self.make_packer()
        if store is not None and not earlier:  # every batch checks every blob, so few are faster
            packer = ContentPacker(store, SMALL_FILE_BYTES, SMALL_TOTAL_BYTES)
        for path, status in self.survey.sent.items():
            try:
                entry = self.describe_path(path, status, packer)
            except OSError, NotPortableError:
                entry = PathEntry(EntryKind.OMITTED)
            is_partial = path in self.survey.partial and entry.kind is not EntryKind.OMITTED
            entries[os.fsencode(path)] = msgspec.structs.replace(entry, is_partial=True) if is_partial else entry
        self._small = self.store_layer(entries)
        self._require_whole(".", self.survey)

    def view(self, paths: Iterable[str], patterns: Sequence[str], append_only: Iterable[str] = ()) -> FolderView:
        """The small files and what is named. Raises NotPortableError, and OSError if a file cannot be stored."""
        paths, append_only = list(paths), list(append_only)
        if not any(path.startswith("/") for path in (*paths, *patterns, *append_only)):
            return self._view_inside(paths, patterns, append_only)
        if self._audience is Audience.OTHERS:
            raise NotPortableError("uses a path outside the folder, which other people's devices do not get")
        return self._outside.view(paths, patterns, append_only)

    @cached_property
    def _outside(self) -> OutsideSnapshot:
        is_home = self._audience >= Audience.HOME
        listing = OutsideListing(self._folder, None if is_home else PrivatePaths(self._variables))
        return OutsideSnapshot(self._folder, listing, self, is_home=is_home)

    def _view_inside(self, paths: Iterable[str], patterns: Sequence[str], append_only: Sequence[str]) -> FolderView:
        named: Listing = {}
        ancestors: Listing = {}
        missing: list[str] = []
        for path in paths:
            for related in (path, *self._siblings(path)):
                missing += [] if self._follow(related, named, ancestors) else [related]
        for path in append_only:
            is_found = self._follow(path, named if self._audience >= Audience.HOME else {}, ancestors)
            missing += [] if is_found else [path]
        # In `cp a.txt .` and `convert a.png out/a.jpg --dir out`, the folder is a place, not an input.
        files = [path for path, status in named.items() if not stat.S_ISDIR(status.st_mode)]
        places = {posixpath.dirname(path) for path in files} | ({"."} if files else set())
        folders = [glob.escape(path) for path in named.keys() - files - places]
        with self._lock:
            found = [self._layer(each) for each in (*patterns, *sorted(folders))]
            if reason := next((each for each in found if isinstance(each, str)), ""):
                raise NotPortableError(reason)
            layers = [layer for layer in found if isinstance(layer, Layer)]
            passed = {*self._unlisted_folders(ancestors | named), *(path for layer in layers for path in layer.passed)}
            layers[:0] = map(self._children, sorted(passed))
        is_top_partial = "." in self.survey.partial and "." not in (*patterns, *folders)
        view = FolderView([self._small, *(layer for layer in layers if layer.entries)], {}, is_top_partial)
        shared, packer = view.entries, self.make_packer()
        for path in append_only:
            if shared.get(key := os.fsencode(path), PathEntry(EntryKind.OMITTED)).kind is EntryKind.OMITTED:
                view.files[key] = FILE_END if os.path.isfile(self._folder / path) else PathEntry(EntryKind.ABSENT)
        view.files.update({key: PathEntry(EntryKind.ABSENT) for key in map(os.fsencode, missing) if key in shared})
        for path, status in (ancestors | named).items():
            if path != "." and not is_current(shared.get(key := os.fsencode(path)), status):
                view.files[key] = self.describe_path(path, status, packer)
        return view

    def _unlisted_folders(self, listing: Listing) -> list[str]:
        folders = (path for path, status in listing.items() if stat.S_ISDIR(status.st_mode) and path != ".")
        return [path for path in folders if self._has_survey and path not in self.survey.sent]

    def _describe_children(self, folder: str) -> Layer:
        survey = self._listing.survey_children(folder)
        self._require_whole(folder, survey)
        self.unlisted += survey.unlisted
        itself = self.describe_path(folder, os.lstat(self._folder / folder), None)
        itself = msgspec.structs.replace(itself, is_partial=bool(survey.partial))
        return self.store_layer(self.describe_stand_ins(survey) | {os.fsencode(folder): itself})

    def _require_whole(self, folder: str, survey: FolderSurvey) -> None:
        is_unguarded = self._audience is Audience.HOME_UNGUARDED and survey.guarded
        if self._audience >= Audience.HOME and (survey.unlisted or is_unguarded):
            where = "a folder" if folder == "." else f"{folder}, a folder"
            raise NotPortableError(f"works in {where} that has too many files to copy")

    def describe_stand_ins(self, survey: FolderSurvey) -> Entries:
        """Return the entries for what a survey does not send."""
        guards = dict.fromkeys(map(os.fsencode, survey.guarded), PathEntry(EntryKind.OMITTED))
        return guards | {os.fsencode(path): self._stand_in(path, status) for path, status in survey.described.items()}

    def _stand_in(self, path: str, status: os.stat_result) -> PathEntry:
        if (stat.S_ISLNK(status.st_mode) and self._audience >= Audience.HOME) or os.fsencode(path) in self._unsent:
            return self.describe_path(path, status, None)
        if not stat.S_ISREG(status.st_mode):
            return PathEntry(EntryKind.OMITTED)
        if self._audience is Audience.OTHERS:
            return PathEntry(EntryKind.OMITTED, mode=0o644, size=1, is_file=True)
        mode, version = status.st_mode & 0o777, (status.st_size, status.st_mtime_ns)
        return PathEntry(EntryKind.OMITTED, b"", mode, *version, is_file=True, changed_ns=self._changed_ns(status))

    def _changed_ns(self, status: os.stat_result) -> int:
        return SYSTEM.changed_at_ns(status) if self._audience >= Audience.HOME else 0

    def entries(self, paths: Sequence[str], listed: Sequence[str], packer: ContentPacker | None = None) -> Entries:
        """Exactly these paths, the children of the `listed` folders, and what leads to them. Raises as `view`."""
        found: Listing = {}
        for path in listed:
            folders: Listing = {}
            self._follow(path, folders, found)
            for folder, status in folders.items():
                found |= folders | (self._listing.children(folder) if stat.S_ISDIR(status.st_mode) else {})
        links = [path for path, status in found.items() if stat.S_ISLNK(status.st_mode)]
        absent = [os.fsencode(path) for path in (*paths, *links) if not self._follow(path, found, found)]
        present = {
            os.fsencode(path): self.describe_path(path, status, packer) for path, status in found.items() if path != "."
        }
        return dict.fromkeys(absent, PathEntry(EntryKind.ABSENT)) | present

    def make_packer(self, room: int = INLINE_BYTES_MAX) -> ContentPacker | None:
        """Return a packer for one message; None if files are not read."""
        return None if self._store is None else ContentPacker(self._store, room=room)

    def _follow(self, path: str, found: Listing, ancestors: Listing, depth: int = 0) -> bool:
        """Add a path if it exists, with the folders and links that lead to it."""
        for part in (*map(os.fsdecode, parents(os.fsencode(path))), path):
            try:
                status = os.lstat(os.path.join(self._folder, part))
            except OSError, ValueError:
                return False
            if stat.S_ISLNK(status.st_mode):
                ancestors[part] = status
                if (destination := self._link(part)[1]) and depth < 16:
                    target = posixpath.normpath(os.fsdecode(destination) + path[len(part) :])
                    self._follow(target, found, ancestors, depth + 1)
                return True
            (found if part == path else ancestors)[part] = status
        return True

    def _link(self, path: str) -> tuple[bytes, bytes]:
        target = os.fsencode(os.readlink(self._folder / path))
        if not (destination := link_destination(os.fsencode(path), target) or b"") and self._audience < Audience.HOME:
            raise NotPortableError(f"uses {path}, a link out of the folder")
        return target, destination

    def _siblings(self, path: str) -> list[str]:
        folder, name = posixpath.split(path)
        names = self._names(folder)
        start, stop = (bisect.bisect_left(names, name + each) for each in "./")
        found = [posixpath.join(folder, each) for each in names[start:stop]] if stop - start <= SIBLINGS_MAX else []
        return [each for each in found if os.path.isfile(self._folder / each) and not self._listing.is_ignored(each)]

    def _list_names(self, folder: str) -> list[str]:
        try:
            return sorted(os.listdir(self._folder / folder))
        except OSError, ValueError:
            return []

    def _read_layer(self, pattern: str) -> Layer | str:
        """All that matches a pattern, with the contents of folders; or why that cannot be sent."""
        listing: Listing = {}
        ancestors: Listing = {}
        entries: Entries = {}
        size, packer = 0, self.make_packer(LAYER_INLINE_BYTES)
        try:
            with FOLDER_LOCK:
                for path, status, is_sent in self._matches(pattern, ancestors):
                    if not is_sent:
                        if (key := os.fsencode(path)) not in self._small.entries:
                            entries[key] = self._stand_in(path, status)
                        continue
                    size += 0 if path in listing else status.st_size
                    listing[path] = status
                    if excess := find_excess(pattern, len(listing), size):
                        return excess
            passed = self._unlisted_folders(ancestors)
            for path, status in (ancestors | listing).items():
                shared = self._small.entries.get(key := os.fsencode(path))
                is_completed = path in listing and shared is not None and shared.is_partial
                if (
                    path != "."
                    and (path in listing or path not in passed)
                    and (is_completed or not is_current(shared, status))
                ):
                    entries[key] = self.describe_path(path, status, packer)
        except NotPortableError as reason:
            return str(reason)
        return self.store_layer(entries)._replace(passed=passed)

    def _matches(self, pattern: str, ancestors: Listing) -> Iterator[tuple[str, os.stat_result, bool]]:
        for match in glob.iglob(pattern, root_dir=self._folder, recursive=True):
            found: Listing = {}
            self._follow(posixpath.normpath(match.replace(os.sep, "/")), found, ancestors)
            for path, status in found.items():
                yield path, status, True
                is_unasked = pattern.endswith(UNASKED)
                yield from self._listing.tree(path, is_unasked=is_unasked) if stat.S_ISDIR(status.st_mode) else ()

    def store_layer(self, entries: Entries) -> Layer:
        """Store entries that many runs share. Raises OSError."""
        if self._store is None:
            return Layer([], entries, [])
        contents = [each.content for each in entries.values() if isinstance(each.content, StoredContent)]
        versions = {path: msgspec.structs.replace(each, content=b"") for path, each in entries.items()}
        parts: dict[int, Entries] = {}
        for path, entry in entries.items():
            is_large = isinstance(entry.content, bytes) and len(entry.content) > SMALL_BYTES_MAX
            part = zlib.crc32(posixpath.splitext(path)[1]) % LAYER_PARTS if is_large else -1
            parts.setdefault(part, {})[path] = entry
        blobs = [stored_content(self._store.put(msgspec.msgpack.encode(each))) for each in parts.values()]
        return Layer(blobs, versions, contents)

    def describe_path(self, path: str, status: os.stat_result, packer: ContentPacker | None) -> PathEntry:
        """Return the entry of a path; without a packer, it has no content. Raises NotPortableError and OSError."""
        if self._unsent and (omitted := self._unsent.get(os.fsencode(path))):
            return omitted
        mode, version = status.st_mode & 0o777, (status.st_size, status.st_mtime_ns)
        if stat.S_ISDIR(status.st_mode):
            return PathEntry(EntryKind.FOLDER, mode=mode, modified_ns=status.st_mtime_ns)
        if stat.S_ISLNK(status.st_mode):
            return PathEntry(EntryKind.LINK, self._link(path)[0], mode, *version)
        if not stat.S_ISREG(status.st_mode):
            raise NotPortableError(f"uses {path}, which is not a regular file")
        if packer is None:
            return PathEntry(EntryKind.FILE, None, mode, *version, changed_ns=self._changed_ns(status))
        return self._read_file(path, status.st_size if packer.reserve(status.st_size) else -1)

    def _read_file(self, path: str, inline_bytes_max: int) -> PathEntry:
        """A file with the version that its content has, which may be newer than the one that was listed."""
        with contextlib.ExitStack() as stack:
            with FOLDER_LOCK:
                try:
                    file = stack.enter_context(locate(self._folder, path).open("rb"))
                except FileNotFoundError:
                    return PathEntry(EntryKind.ABSENT)
                status = os.fstat(file.fileno())
            mode = SYSTEM.portable_mode(status, file)
            version = status.st_size, status.st_mtime_ns
            content = (
                file.read(status.st_size) if status.st_size <= inline_bytes_max else self._blob(path, file, version)
            )
        return PathEntry(EntryKind.FILE, content, mode, *version)

    def _blob(self, path: str, file: BinaryIO, version: tuple[int, int]) -> StoredContent:
        assert self._store is not None
        with self._lock:
            with contextlib.suppress(KeyError, FileNotFoundError):  # new, or evicted since
                self._store.path(self._blobs[path, *version].bind(self._store))
                return self._blobs[path, *version]
            blob = self._blobs[path, *version] = stored_content(self._store.put_open(file, version[0]))
            return blob


def is_current(entry: PathEntry | None, status: os.stat_result | None) -> bool:
    """True if a path is still as a run saw it."""
    if entry is None or entry.kind in (EntryKind.ABSENT, EntryKind.OMITTED):
        return status is None
    if status is None or stat.S_ISDIR(status.st_mode) != (entry.kind is EntryKind.FOLDER):
        return False
    if entry.changed_ns and entry.changed_ns != SYSTEM.changed_at_ns(status):
        return False
    version = status.st_size, status.st_mtime_ns, status.st_mode & SYSTEM.stored_mode_mask
    return (
        entry.kind is EntryKind.FOLDER
        or (entry.size, entry.modified_ns, entry.mode & SYSTEM.stored_mode_mask) == version
    )
