"""Reads the files that runs get from the caller's folder.

Whatever many runs share is read once, into a **layer**: a blob that each device fetches once. The small files are one
layer, and so is each named folder and pattern. Single files are read for each run.
"""

from __future__ import annotations

import bisect
import contextlib
import glob
import os
import posixpath
import stat
import threading
import zlib
from collections import ChainMap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource, size_text
from meshwit.files.received_files import SMALL_BYTES_MAX
from meshwit.system import SYSTEM
from meshwit.workspace.entries import Content, ContentPacker, Entries, EntryKind, PathEntry, StoredContent, stored
from meshwit.workspace.folder_listing import SMALL_FILE_BYTES, SMALL_TOTAL_BYTES, FolderListing, Listing, SmallFiles
from meshwit.workspace.paths import link_destination, parents

LAYER_FILES_MAX: Final = 20_000
LAYER_BYTES_MAX: Final = 20 * 10**9
LAYER_PARTS: Final = 8
"""Larger files are grouped by extension, so that an edited script or new outputs do not resend the inputs."""
SIBLINGS_MAX: Final = 32
"""`beam` also names `beam.inp` and `beam.msh`, unless there are more such files than this."""
FOLDER_LOCK: Final = threading.RLock()
"""Held to put a run's changes in place, and to list or open files, so that nobody sees half of a change. Changes only
replace or extend files, so the bytes that an open file had can be read without it."""


class NotPortableError(Exception):
    """A run cannot use a copy of the folder. The message completes "it ..."."""


class Layer(NamedTuple):
    """A stored set of entries, without their contents, and the blobs of its large files."""

    parts: list[StoredContent]
    entries: Entries
    contents: list[StoredContent]


class FolderView(NamedTuple):
    """What one run sees."""

    layers: list[Layer]
    files: Entries

    @property
    def entries(self) -> Mapping[bytes, PathEntry]:
        """All entries by path."""
        return ChainMap(self.files, *(each.entries for each in reversed(self.layers)))

    def contents(self) -> Iterator[Content | None]:
        """Everything that must reach the device."""
        for layer in self.layers:
            yield from layer.parts
            yield from layer.contents
        yield from (each.content for each in self.files.values())


class FolderSnapshot:
    """One state of a folder. Thread-safe. Raises ValueError or OSError if the folder cannot be listed.

    Args:
        store: None to describe files without reading them.
        local: all runs are on this device, so they copy large files straight from the folder.
        earlier: the previous snapshot, whose blobs are reused.

    Attributes:
        unlisted: see `SmallFiles`.
    """

    def __init__(
        self,
        folder: Path,
        store: BlobSource | None,
        *,
        with_small_files: bool = True,
        local: bool = False,
        earlier: FolderSnapshot | None = None,
    ) -> None:
        self._folder, self._store, self._local = folder, store, local
        self._listing = FolderListing(folder)
        self._lock = threading.RLock()
        self._blobs: dict[tuple[str, int, int], StoredContent] = earlier._blobs if earlier else {}
        self._layer = lru_cache(256)(self._read_layer)
        self._names = lru_cache(256)(self._list_names)
        small = self._listing.small_files() if with_small_files else SmallFiles({}, [], 0)
        self.unlisted = small.unlisted
        entries, packer = dict.fromkeys(map(os.fsencode, small.omitted), PathEntry(EntryKind.OMITTED)), self._packer()
        if store is not None and not (local or earlier):  # every batch checks every blob, so few are faster
            packer = ContentPacker(store, SMALL_FILE_BYTES, SMALL_TOTAL_BYTES)
        for path, status in small.sent.items():
            try:
                entries[os.fsencode(path)] = self._entry(path, status, packer)
            except (OSError, NotPortableError):
                entries[os.fsencode(path)] = PathEntry(EntryKind.OMITTED)
        self._small = self._stored_layer(entries)

    def view(self, paths: Iterable[str], patterns: Sequence[str], append_only: Iterable[str] = ()) -> FolderView:
        """The small files and what is named. Raises NotPortableError, and OSError if a file cannot be stored."""
        named: Listing = {}
        ancestors: Listing = {}
        missing: list[str] = []
        for path in paths:
            for each in (path, *self._siblings(path)):
                missing += [] if self._follow(each, named, ancestors) else [each]
        # In `cp a.txt .` and `convert a.png out/a.jpg --dir out`, the folder is a place, not an input.
        files = [path for path, status in named.items() if not stat.S_ISDIR(status.st_mode)]
        places = {posixpath.dirname(path) for path in files} | ({"."} if files else set())
        folders = [glob.escape(path) for path in named.keys() - files - places]
        with self._lock:
            layers = [self._layer(each) for each in (*patterns, *sorted(folders))]
        if reason := next((each for each in layers if isinstance(each, str)), ""):
            raise NotPortableError(reason)
        view = FolderView([self._small, *(each for each in layers if isinstance(each, Layer) and each.entries)], {})
        shared, packer = view.entries, self._packer()
        for path in append_only:
            self._follow(path, {}, ancestors)
            if shared.get(key := os.fsencode(path), PathEntry(EntryKind.OMITTED)).kind is EntryKind.OMITTED:
                view.files[key] = PathEntry(EntryKind.ABSENT)  # the run starts an empty file, and may append it to ours
        view.files.update({key: PathEntry(EntryKind.ABSENT) for key in map(os.fsencode, missing) if key in shared})
        for path, status in (ancestors | named).items():
            if path != "." and not is_current(shared.get(key := os.fsencode(path)), status):
                view.files[key] = self._entry(path, status, packer)
        return view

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
            os.fsencode(path): self._entry(path, status, packer) for path, status in found.items() if path != "."
        }
        return dict.fromkeys(absent, PathEntry(EntryKind.ABSENT)) | present

    def _packer(self) -> ContentPacker | None:
        return None if self._store is None else ContentPacker(self._store)

    def _follow(self, path: str, found: Listing, ancestors: Listing, depth: int = 0) -> bool:
        """Add a path if it exists, with the folders and links that lead to it."""
        for part in (*map(os.fsdecode, parents(os.fsencode(path))), path):
            try:
                status = os.lstat(os.path.join(self._folder, part))
            except (OSError, ValueError):
                return False
            if stat.S_ISLNK(status.st_mode):
                ancestors[part] = status
                destination = os.fsdecode(self._link(part)[1]) + path[len(part) :]
                if depth < 16:
                    self._follow(posixpath.normpath(destination), found, ancestors, depth + 1)
                return True
            (found if part == path else ancestors)[part] = status
        return True

    def _link(self, path: str) -> tuple[bytes, bytes]:
        target = os.fsencode(os.readlink(self._folder / path))
        if (destination := link_destination(os.fsencode(path), target)) is None:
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
        except (OSError, ValueError):
            return []

    def _read_layer(self, pattern: str) -> Layer | str:
        """All that matches a pattern, with the contents of folders; or why that cannot be sent."""
        listing: Listing = {}
        size, packer = 0, self._packer()
        try:
            with FOLDER_LOCK:
                for path, status in self._matches(pattern):
                    size += 0 if path in listing else status.st_size
                    listing[path] = status
                    if len(listing) > LAYER_FILES_MAX or size > LAYER_BYTES_MAX:
                        limit = f"{LAYER_FILES_MAX:,} files or {size_text(LAYER_BYTES_MAX)}"
                        return f"uses {pattern}, which has more than {limit}"
            listing.pop(".", None)
            entries = {
                key: self._entry(path, status, packer)
                for path, status in listing.items()
                if not is_current(self._small.entries.get(key := os.fsencode(path)), status)
            }
        except NotPortableError as reason:
            return str(reason)
        return self._stored_layer(entries)

    def _matches(self, pattern: str) -> Iterator[tuple[str, os.stat_result]]:
        for match in glob.iglob(pattern, root_dir=self._folder, recursive=True):
            found: Listing = {}
            ancestors: Listing = {}
            self._follow(posixpath.normpath(match.replace(os.sep, "/")), found, ancestors)
            yield from (ancestors | found).items()
            for path, status in found.items():
                yield from self._listing.tree(path) if stat.S_ISDIR(status.st_mode) else ()

    def _stored_layer(self, entries: Entries) -> Layer:
        if self._store is None:
            return Layer([], entries, [])
        contents = [each.content for each in entries.values() if isinstance(each.content, StoredContent)]
        versions = {path: msgspec.structs.replace(each, content=b"") for path, each in entries.items()}
        parts: dict[int, Entries] = {}
        for path, each in entries.items():
            is_large = isinstance(each.content, bytes) and len(each.content) > SMALL_BYTES_MAX
            part = zlib.crc32(posixpath.splitext(path)[1]) % LAYER_PARTS if is_large else -1
            parts.setdefault(part, {})[path] = each
        blobs = [stored(self._store.put(msgspec.msgpack.encode(each))) for each in parts.values()]
        return Layer(blobs, versions, contents)

    def _entry(self, path: str, status: os.stat_result, packer: ContentPacker | None) -> PathEntry:
        mode, version = status.st_mode & 0o777, (status.st_size, status.st_mtime_ns)
        if stat.S_ISDIR(status.st_mode):
            return PathEntry(EntryKind.FOLDER, mode=mode)
        if stat.S_ISLNK(status.st_mode):
            return PathEntry(EntryKind.LINK, self._link(path)[0], mode, *version)
        if not stat.S_ISREG(status.st_mode):
            raise NotPortableError(f"uses {path}, which is not a regular file")
        is_inline = packer is not None and packer.reserve(status.st_size)
        if not is_inline and (self._local or not packer):
            return PathEntry(EntryKind.FILE, None, mode, *version)
        return self._read_file(path, status.st_size if is_inline else -1)

    def _read_file(self, path: str, inline_bytes_max: int) -> PathEntry:
        """A file with the version that its content has, which may be newer than the one that was listed."""
        with contextlib.ExitStack() as stack:
            with FOLDER_LOCK:
                try:
                    file = stack.enter_context((self._folder / path).open("rb"))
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
            blob = self._blobs[path, *version] = stored(self._store.put_open(file, version[0]))
            return blob


def is_current(entry: PathEntry | None, status: os.stat_result | None) -> bool:
    """True if a path is still as a run saw it."""
    if entry is None or entry.kind in (EntryKind.ABSENT, EntryKind.OMITTED):
        return status is None
    if status is None or stat.S_ISDIR(status.st_mode) != (entry.kind is EntryKind.FOLDER):
        return False
    version = status.st_size, status.st_mtime_ns, status.st_mode & SYSTEM.stored_mode_mask
    return (
        entry.kind is EntryKind.FOLDER
        or (entry.size, entry.modified_ns, entry.mode & SYSTEM.stored_mode_mask) == version
    )
