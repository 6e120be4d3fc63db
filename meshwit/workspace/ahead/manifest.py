"""Chooses and stores the files that a job takes along.

Every folder of a manifest lists all its names. What is not sent is `OMITTED`, so no path is wrongly taken for absent.
"""

import contextlib
import glob
import os
import posixpath
import shutil
import stat
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.blob import BlobSource, size_text
from meshwit.files.overwrite_protection import FileStore, Replaced
from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.model.delivery import DeliveryTerms
from meshwit.model.display_text import count_text
from meshwit.system import SYSTEM
from meshwit.workspace.entries import (
    ContentPacker,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
    open_content,
    stored_content,
)
from meshwit.workspace.folder_listing import Audience, FolderListing, is_internal_name
from meshwit.workspace.listed_names import LISTED_FILES_MAX
from meshwit.workspace.paths import display_path, parents

NAMED_BYTES_MAX: Final = 20 * 10**9
OTHER_BYTES_MAX: Final = 200 * 10**6
"""Files that a job does not name are sent up to this total, the smallest first."""
NAMED_ENTRIES_MAX: Final = 1_000_000
OTHER_ENTRIES_MAX: Final = 20_000
"""Folders that a job does not name are listed only within this number of entries."""
_INLINE_BYTES: Final = 64 * 10**6
"""Small files are part of the manifest, since each blob costs a request."""
OMITTED_FOLDER: Final = PathEntry(EntryKind.OMITTED)


class CallerTraits(msgspec.Struct, frozen=True, omit_defaults=True):
    """What programs must know of the submitter's device. The first fields are those of a `RunRequest`.

    Attributes:
        top_names: the entries of its root folder, by which absolute paths are recognised.
        system: the value of `os` in requirements; a stored manifest may lack it.
        ignores_case: the disk of the job's folder finds a name in any letter case.
    """

    lineage: bytes = b""
    real_root: bytes = b""
    caller_programs: bytes = b""
    folder_variables: dict[bytes, list[bytes]] = {}
    top_names: frozenset[bytes] = frozenset()
    system: str = ""
    ignores_case: bool = False


class FolderManifest(msgspec.Struct, frozen=True, omit_defaults=True):
    """One state of a job's folder.

    Attributes:
        folder: its real path on the submitter's device, with `/`.
        named: patterns for the job's inputs, relative or absolute.
        follows: the job whose changes come first.
        inherited: the paths that such jobs have changed.
        late_paths: outputs that only delivery writes, such as a job log.
        has_unknown_outputs: there are further such outputs.
        protects_edits: results of scripts that the user has edited are omitted, since only this device knows them.
        programs: those that its command names, which a first run may reach only late.
        orders: the names in its folders, as the submitter's disk lists them. The top folder is `.`.
    """

    folder: bytes
    named: list[bytes] = []
    entries: Entries = {}
    traits: CallerTraits = CallerTraits()
    follows: str = ""
    inherited: list[bytes] = []
    late_paths: list[bytes] = []
    has_unknown_outputs: bool = False
    protects_edits: bool = False
    programs: list[str] = []
    orders: dict[bytes, list[bytes]] = {}


def store_manifest(manifest: msgspec.Struct, store: BlobSource) -> StoredContent:
    """Encode a manifest into a blob. Raises OSError."""
    return stored_content(store.put(msgspec.msgpack.encode(manifest)))


def load_manifest(content: StoredContent, store: BlobSource) -> FolderManifest:
    """Decode a stored manifest. Raises OSError and ValueError."""
    with open_content(content, store) as file:
        return msgspec.msgpack.decode(file.read(), type=FolderManifest)


def list_blobs(entries: Entries) -> list[StoredContent]:
    """The blobs with the contents of entries."""
    return list({entry.content: None for entry in entries.values() if isinstance(entry.content, StoredContent)})


def add_manifest(terms: DeliveryTerms, manifest: FolderManifest, store: BlobSource, unsent: str) -> DeliveryTerms:
    """Store a manifest, and return the terms that send it. `unsent` comes from its survey. Raises OSError."""
    content = store_manifest(manifest, store)
    return msgspec.structs.replace(
        terms,
        folder=manifest.folder,
        inputs=[*terms.inputs, *((blob.hash, blob.size) for blob in list_blobs(manifest.entries))],
        is_private=True,
        manifest=(content.hash, content.size),
        obstacle=terms.obstacle or unsent,
    )


def describe_omitted(status: os.stat_result) -> PathEntry:
    """The entry for a path that is not sent."""
    if stat.S_ISDIR(status.st_mode):
        return OMITTED_FOLDER
    return PathEntry(EntryKind.OMITTED, b"", status.st_mode & 0o777, status.st_size, status.st_mtime_ns, is_file=True)


def read_entry(file: Path, status: os.stat_result, packer: ContentPacker) -> PathEntry:
    """The entry for a path, with its content. One that cannot be read, or that changes meanwhile, is omitted."""
    mode, version = status.st_mode & 0o777, (status.st_size, status.st_mtime_ns)
    if stat.S_ISDIR(status.st_mode):
        return PathEntry(EntryKind.FOLDER, mode=mode, modified_ns=status.st_mtime_ns)
    with contextlib.suppress(OSError):
        if stat.S_ISLNK(status.st_mode):
            return PathEntry(EntryKind.LINK, os.fsencode(os.readlink(file)), mode, *version)
        if stat.S_ISREG(status.st_mode):
            with file.open("rb") as opened:
                mode = SYSTEM.portable_mode(status, opened)
            content, after = packer.file(file, status.st_size), file.lstat()
            if (after.st_size, after.st_mtime_ns) == version:
                return PathEntry(EntryKind.FILE, content, mode, *version, changed_ns=SYSTEM.changed_at_ns(status))
    return describe_omitted(status)


def find_room(blob_folder: Path, *, has_standby: bool) -> int:
    """The bytes that a manifest may hold. Without a standby, they only serve `meshwit result --out`."""
    return min(shutil.disk_usage(blob_folder).free // 3, NAMED_BYTES_MAX if has_standby else _INLINE_BYTES)


def make_packer(store: BlobSource) -> ContentPacker:
    """Return a packer for the contents of one manifest."""
    return ContentPacker(store, room=_INLINE_BYTES)


class ManifestSurvey:
    """Reads the folder of a manifest, reusing its contents for unchanged files. Raises OSError and ValueError.

    Args:
        private: folders that are never sent.
        room: the bytes that may be stored.

    Attributes:
        left_out: the named files that did not fit, with their sizes.
    """

    def __init__(self, earlier: FolderManifest, store: BlobSource, private: Iterable[Path], room: int) -> None:
        self.left_out: dict[bytes, int] = {}
        self._unread: set[bytes] = set()
        self._orders: dict[bytes, list[bytes]] = {}
        self._earlier, self._store, self._room = earlier, store, room
        self._folder = Path(os.fsdecode(earlier.folder))
        self._private = {Path(os.path.realpath(folder)) for folder in private}
        self._is_ignored = FolderListing(self._folder, Audience.OWNER).is_ignored
        self._named = set(self._match(earlier.named))
        self._passed = {parent for path in self._named for parent in parents(path)}

    def take(self, on_progress: Callable[[int, int], None] = lambda *_: None) -> FolderManifest:
        """The new manifest. `on_progress` gets the bytes that have been read, and their total."""
        entries: Entries = {}
        packer, files = make_packer(self._store), []
        for path, status, is_named, may_send in self._walk():
            if may_send and stat.S_ISREG(status.st_mode):
                files.append((not is_named, status.st_size, path, status))
            is_complete = may_send and not stat.S_ISREG(status.st_mode)
            entries[path] = read_entry(self._file(path), status, packer) if is_complete else describe_omitted(status)
        chosen, total, other = [], 0, 0
        for is_other, size, path, status in sorted(files):
            other_size = size if is_other else 0
            if total + size <= self._room and other + other_size <= OTHER_BYTES_MAX:
                chosen.append((path, status, is_other))
                total, other = total + size, other + other_size
            elif not is_other:
                self.left_out[path] = size
        done, results = 0, FileStore()
        for path, status, is_other in chosen:
            file = self._file(path)
            is_result = self._earlier.protects_edits and results.was_saved(file)
            if not (is_result and results.classify(file, (-1, 0)) is Replaced.CHANGED):
                entries[path] = self._reuse(path, status) or read_entry(file, status, packer)
                if entries[path].kind is EntryKind.OMITTED and not is_other:
                    self._unread.add(path)
            on_progress(done := done + status.st_size, total)
        return msgspec.structs.replace(self._earlier, entries=dict(sorted(entries.items())), orders=self._orders)

    def describe_unsent(self, logged: Iterable[bytes] = ()) -> str:
        """Say which of the files that the job names `take` has left out; empty if it has left out none.

        Args:
            logged: paths whose state goes with the job's changes instead; see `ChangeLog.recapture`.
        """
        if left := self.left_out:
            files = f"{count_text(len(left), 'file')} of {size_text(sum(left.values()))}"
            return f"only {size_text(self._room)} can be sent ahead, without {files}, such as {display_path(min(left))}"
        if unread := self._unread.difference(logged):
            return f"{display_path(min(unread))} could not be read completely, or changed while it was read"
        named = (path + b"/" * self._file(path).is_dir() for path in self._named - {b"."})
        ignored = (path for path in named if self._is_ignored(os.fsdecode(path)))
        first = min(ignored, default=None)
        return "" if first is None else f".meshwitignore keeps {display_path(first)} from being sent"

    def _file(self, path: bytes) -> Path:
        return self._folder / os.fsdecode(path)

    def _match(self, patterns: Sequence[bytes]) -> Iterator[bytes]:
        for pattern in patterns:
            relative = pattern.removeprefix(glob.escape(self._earlier.folder) + b"/")
            if not (os.path.isabs(relative) or relative.startswith(b"../") or b"\0" in relative):
                for match in glob.iglob(os.fsdecode(relative), root_dir=self._folder, recursive=True):
                    yield os.fsencode(posixpath.normpath(match.replace(os.sep, "/")))

    def _reuse(self, path: bytes, status: os.stat_result) -> PathEntry | None:
        known = self._earlier.entries.get(path)
        if known is None or not isinstance(known.content, StoredContent):
            return None
        now = status.st_size, status.st_mtime_ns, SYSTEM.changed_at_ns(status)
        return known if (known.size, known.modified_ns, known.changed_ns) == now else None

    def _walk(self) -> Iterator[tuple[bytes, os.stat_result, bool, bool]]:
        """Each path, whether the job names it or a folder above it, and whether it may be sent."""
        waiting = deque([(b"", self._scan(b""), b"." in self._named)])
        room = {True: NAMED_ENTRIES_MAX, False: OTHER_ENTRIES_MAX}
        while waiting:
            prefix, children, is_in_named = waiting.popleft()
            if 1 < len(children) <= LISTED_FILES_MAX:
                self._orders[prefix[:-1] or b"."] = [name for name, _ in children]
            for name, status in children:
                path = prefix + name
                is_named, may_send = is_in_named or path in self._named, self._may_send(path, status)
                if may_send and stat.S_ISDIR(status.st_mode):
                    is_needed, may_send = is_named or path in self._passed, False
                    with contextlib.suppress(OSError):
                        if room[is_needed] > 0 and len(inside := self._scan(path)) <= room[is_needed]:
                            room[is_needed], may_send = room[is_needed] - len(inside), True
                            waiting.append((path + b"/", inside, is_named))
                    if is_needed and not may_send:
                        self._unread.add(path)
                yield path, status, is_named, may_send

    def _scan(self, path: bytes) -> list[tuple[bytes, os.stat_result]]:
        found = []
        with os.scandir(self._file(path)) as entries:
            for entry in entries:
                if entry.name != BYTECODE_FOLDER and not is_internal_name(entry.name):
                    with contextlib.suppress(FileNotFoundError):
                        found.append((os.fsencode(entry.name), entry.stat(follow_symlinks=False)))
        return found

    def _may_send(self, path: bytes, status: os.stat_result) -> bool:
        """Hidden files may hold secrets, and only a view can use a virtual environment."""
        is_folder = stat.S_ISDIR(status.st_mode)
        if self._is_ignored(os.fsdecode(path) + ("/" if is_folder else "")):
            return False
        if is_folder and (self._file(path) in self._private or os.path.exists(self._file(path) / "pyvenv.cfg")):
            return False
        return not posixpath.basename(path).startswith(b".") or path in self._named or path in self._passed
