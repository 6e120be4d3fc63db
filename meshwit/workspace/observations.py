"""What an attempt in a file view has learned about the caller's files, and whether that still holds. Core.

Paths are absolute and free of symbolic links, since the kernel resolves those one name at a time.
"""

import enum
import fnmatch
import stat
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry
from meshwit.workspace.live_paths import LivePaths
from meshwit.workspace.paths import is_code

MAY_ENTER, MAY_WRITE, MAY_READ, IS_OWN, HAS_ATTRIBUTES, HAS_CAPABILITIES = 1, 2, 4, 8, 16, 32
"""The bits of `FileStatus.rights`. The first three are those of access(2)."""
_KINDS: Final = {stat.S_IFREG: EntryKind.FILE, stat.S_IFDIR: EntryKind.FOLDER, stat.S_IFLNK: EntryKind.LINK}


class FileStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `lstat` on the caller's device, with what the caller may do there, and the target of a link.

    Attributes:
        default_mode: the permissions that a folder's default ACL allows its new entries; None if it has no such ACL.
    """

    mode: int
    size: int = 0
    modified_ns: int = 0
    changed_ns: int = 0
    disk: int = 0
    inode: int = 0
    names: int = 1
    blocks: int = 0
    rights: int = 0
    target: bytes = b""
    accessed_ns: int | None = None
    default_mode: int | None = None

    @property
    def version(self) -> tuple[int, ...]:
        """Equal if the path has not changed. For a folder, that says nothing about its contents."""
        if stat.S_ISDIR(self.mode):
            return (self.mode,)
        return self.mode, self.size, self.modified_ns, self.changed_ns, self.inode

    def as_entry(self) -> PathEntry:
        """The same state, as `commits.validation` takes it."""
        kind = _KINDS.get(stat.S_IFMT(self.mode), EntryKind.OMITTED)
        return PathEntry(kind, None, self.mode & 0o777, self.size, self.modified_ns)


def is_same_version(one: FileStatus | None, other: FileStatus | None) -> bool:
    """Return whether two statuses show the same version of a path. None stands for an absent one."""
    return one is other or (one and one.version) == (other and other.version)


class Dependence(enum.IntEnum):
    """How much of a path can have influenced an attempt."""

    NAME = 0
    """What kind of thing has this name, if any; or nothing at all, if the attempt overwrote it or appended to it."""
    EMPTINESS = 1
    """It appended to an empty or new file, and may have noticed that, to begin with a header."""
    STATUS = 2
    CONTENT = 3


class Observation(msgspec.Struct, array_like=True, gc=False):
    """One path, as the attempt first found it."""

    status: FileStatus | None
    dependence: Dependence = Dependence.NAME


class ListingUse(enum.IntEnum):
    """Which changes to a folder's names can matter to whoever listed it."""

    IMPORT = 0
    """None: Python lists the folders of its modules at every start."""
    PATTERN = 1
    """A shell listed it, so those that match the patterns of the command."""
    SEARCH = 2
    """Removed names. New ones too, unless it looked for inputs there: runs that write beside those must overlap."""
    WHOLE = 3


class ObservedListing(msgspec.Struct, array_like=True):
    """The `names` of a folder, joined by `/`, and its `FileStatus.changed_ns` if that identifies them."""

    use: ListingUse
    names: bytes
    changed_ns: int


class ViewFaultKind(enum.IntEnum):
    """Why a view could not give an attempt what it needed."""

    SERVING = 0
    CHANGED = 1
    PRIVATE = 2
    UNSUPPORTED = 3
    """A copy of the folder may do."""
    SPECIAL = 4
    """Only the folder itself will do."""
    RECALLED = 5
    PROCESSOR = 6
    SERVICE = 7
    MEMORY = 8
    SHARED = 9
    OVERTAKEN = 10


_REASONS: Final = {
    ViewFaultKind.SERVING: DiscardReason.SERVING,
    ViewFaultKind.CHANGED: DiscardReason.CONFLICT,
    ViewFaultKind.PRIVATE: DiscardReason.PRIVATE,
    ViewFaultKind.UNSUPPORTED: DiscardReason.NO_VIEW,
    ViewFaultKind.SPECIAL: DiscardReason.SPECIAL,
    ViewFaultKind.SERVICE: DiscardReason.SERVICE,
    ViewFaultKind.MEMORY: DiscardReason.MEMORY,
    ViewFaultKind.RECALLED: DiscardReason.RECALLED,
    ViewFaultKind.PROCESSOR: DiscardReason.PROCESSOR,
    ViewFaultKind.SHARED: DiscardReason.SHARED,
    ViewFaultKind.OVERTAKEN: DiscardReason.OVERTAKEN,
}


class ViewFault(msgspec.Struct, frozen=True, array_like=True):
    """Why an attempt does not count.

    Attributes:
        detail: completes "it ...".
        is_of_sharing: a view that does not use the device's software mount will do.
    """

    kind: ViewFaultKind
    detail: str
    path: bytes = b""
    is_of_sharing: bool = False

    @classmethod
    def of(cls, discard: Discard) -> ViewFault:
        """Return the fault for a refusal by the caller's device."""
        kinds = (kind for kind, reason in _REASONS.items() if reason is discard.reason)
        return cls(next(kinds, ViewFaultKind.SPECIAL), discard.detail, discard.paths[0] if discard.paths else b"")

    def as_discard(self) -> Discard:
        """The same cause, as `attempts` takes it."""
        reason = DiscardReason.SOFTWARE if self.is_of_sharing else _REASONS[self.kind]
        return Discard(reason, self.detail, [self.path] if self.path else ())


class TaskObservations(msgspec.Struct, omit_defaults=True):
    """All that one attempt has seen, except the system's own folders.

    Attributes:
        folder: its working directory. Changes below it have relative paths, and all others absolute ones.
        shared_folders: it made these in a way that accepts an existing folder, as `mkdir -p` does.
        fault: the first one; the attempt does not count.
        revised: it went on with a later state of these paths than it first found.
        possible_locks: paths by which it may have kept other programs away from its files.
        omitted: changes that the view took for tool state and could not send, each with the fault if it is data.
        live: these were sent while it ran, and are not validated.
        partial: while it runs, a live path whose new text has begun to grow under another name.
        has_connected: it has connected to another program.
        was_stopped: the fault is from the check before its first connection.
        has_synced: some of its changes were applied while it ran, and are not among the others.
    """

    folder: bytes = b""
    paths: dict[bytes, Observation] = {}
    listings: dict[bytes, ObservedListing] = {}
    shared_folders: list[bytes] = []
    opened_folders: set[bytes] = set()
    fault: ViewFault | None = None
    revised: set[bytes] = set()
    possible_locks: set[bytes] = set()
    omitted: dict[bytes, ViewFault] = {}
    live: LivePaths | None = None
    partial: bytes = b""
    has_connected: bool = False
    was_stopped: bool = False
    has_synced: bool = False

    def is_live(self, path: bytes) -> bool:
        """Return whether an absolute path is among the live ones."""
        return self.live is not None and self.live.covers(path)

    def shorten(self, path: bytes) -> bytes:
        """An absolute path in the form that changes have."""
        return path.removeprefix(self.folder.rstrip(b"/") + b"/") or path

    def lengthen(self, path: bytes) -> bytes:
        """Return the absolute form of the path of a change."""
        return path if path.startswith(b"/") else self.folder.rstrip(b"/") + b"/" + path

    def describe_seen(self, paths: Iterable[bytes]) -> dict[bytes, PathEntry]:
        """What the attempt saw at these paths of changes."""
        found = ((path, self.paths.get(self.lengthen(path))) for path in paths)
        return {path: seen.status.as_entry() if seen and seen.status else ABSENT_ENTRY for path, seen in found}

    def list_lockable(self, changed: Container[bytes]) -> list[bytes]:
        """The files and folders that the attempt has opened, and so may have locked."""
        files = [
            path
            for path, seen in self.paths.items()
            if not is_code(path) and (seen.dependence is Dependence.CONTENT or self.shorten(path) in changed)
        ]
        return [path for path in (*files, *(self.opened_folders - self.listings.keys())) if not self.is_live(path)]

    def was_read(self, path: bytes) -> bool:
        """Whether the attempt read the earlier content at the path of a change."""
        seen = self.paths.get(self.lengthen(path))
        return seen is not None and seen.dependence is Dependence.CONTENT


class KnownUses(NamedTuple):
    """What is known about an attempt beyond its observations, with the paths that changes have.

    Attributes:
        appended: files to which it appends the same, whether or not they are empty.
        overwritten: files that it replaces with the same, whatever it finds there.
        filled: folders into which it writes, whoever made them.
        patterns: those of its command.
    """

    appended: Container[bytes] = ()
    overwritten: Container[bytes] = ()
    filled: Container[bytes] = ()
    patterns: Iterable[bytes] = ()

    def select(self, kind: EntryKind) -> Container[bytes]:
        """The paths at which a change of this kind does not depend on what the attempt has found."""
        return {EntryKind.APPENDED: self.appended, EntryKind.FILE: self.overwritten, EntryKind.FOLDER: self.filled}.get(
            kind, ()
        )


class CurrentFiles(NamedTuple):
    """Looks at the caller's files, by absolute paths.

    Attributes:
        status: needs only the fields of `FileStatus.version`, and the `changed_ns` of a folder.
    """

    status: Callable[[bytes], FileStatus | None]
    names: Callable[[bytes], Iterable[bytes]]


class OutdatedPath(NamedTuple):
    """A path that an attempt has `used`. The `cause` is the same path, or for a listing the entry that has changed."""

    used: bytes
    cause: bytes


def find_outdated(
    observed: TaskObservations, changes: Mapping[bytes, PathEntry], known: KnownUses, now: CurrentFiles
) -> list[OutdatedPath]:
    """The paths on which an attempt depends and that have changed since, in the form that changes have."""
    outdated = []
    shared = set(observed.shared_folders)
    for path, seen in observed.paths.items():
        status = now.status(path)
        if not is_same_version(status, seen.status) or path in observed.revised:
            short = observed.shorten(path)
            change = changes.get(short)
            is_known = path in shared or (change is not None and short in known.select(change.kind))
            if not _is_harmless(seen, status, change, is_known=is_known):
                outdated.append(OutdatedPath(short, short))
    for path, listing in observed.listings.items():
        status = now.status(path)
        if listing.use is ListingUse.IMPORT or (status and status.changed_ns == listing.changed_ns):
            continue
        for name in _find_relevant(observed, path, set(now.names(path)), known):
            outdated.append(OutdatedPath(observed.shorten(path), observed.shorten(path.rstrip(b"/") + b"/" + name)))
    return [found for found in outdated if not _is_from_live_files(observed, observed.lengthen(found.cause), now)]


def _is_from_live_files(observed: TaskObservations, path: bytes, now: CurrentFiles) -> bool:
    if observed.live is None:
        return False
    seen = observed.paths.get(path)
    status = now.status(path) or (seen.status if seen else None)
    return observed.live.may_change(path, is_folder=status is not None and stat.S_ISDIR(status.mode))


def _is_harmless(seen: Observation, now: FileStatus | None, change: PathEntry | None, *, is_known: bool) -> bool:
    before, kind = seen.status, now and stat.S_IFMT(now.mode)
    if change is None:
        return (
            seen.dependence is Dependence.NAME
            and before is not None
            and stat.S_IFMT(before.mode) == kind != stat.S_IFLNK
        )
    if change.kind is EntryKind.FOLDER:
        return kind == stat.S_IFDIR and (before is not None or is_known)
    if change.kind is EntryKind.APPENDED:
        is_blind = seen.dependence is Dependence.NAME or (seen.dependence is Dependence.EMPTINESS and is_known)
        return is_blind and kind == stat.S_IFREG
    is_file = change.kind is EntryKind.FILE and kind in (stat.S_IFREG, None)
    is_blind = seen.dependence is Dependence.NAME or (
        seen.dependence is Dependence.STATUS and is_known and change.content is not None
    )
    return is_file and is_blind


def _find_relevant(observed: TaskObservations, folder: bytes, names: set[bytes], known: KnownUses) -> Iterator[bytes]:
    listing = observed.listings[folder]
    seen = set(listing.names.split(b"/")) - {b""}
    changed = iter(seen ^ names)
    if listing.use is ListingUse.WHOLE:
        return changed
    patterns = _patterns_in(folder, map(observed.lengthen, known.patterns))
    if listing.use is ListingUse.PATTERN and patterns:
        return (name for name in changed if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns))
    inside = folder.rstrip(b"/") + b"/"
    is_source = folder == observed.folder or any(
        used.dependence >= Dependence.STATUS and used.status and path.startswith(inside)
        for path, used in observed.paths.items()
    )
    return (name for name in changed if name in seen or not is_source)


def _patterns_in(folder: bytes, patterns: Iterable[bytes]) -> list[bytes]:
    """The parts of absolute patterns that select names in a folder."""
    above = folder.rstrip(b"/").split(b"/")
    split = (pattern.split(b"/") for pattern in patterns)
    return [
        parts[len(above)] for parts in split if len(parts) > len(above) and all(map(fnmatch.fnmatchcase, above, parts))
    ]
