"""The folder in which a standby continues a job. What was not sent is an empty file or folder that nobody may use."""

import contextlib
import os
import stat
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

import msgspec
from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.files.file_names import is_valid_name
from meshwit.files.received_files import STAND_IN_ROOT, UnsentPathError
from meshwit.system import SYSTEM
from meshwit.workspace.ahead.change_sets import FolderState, PathState
from meshwit.workspace.ahead.manifest import CallerTraits
from meshwit.workspace.entries import Entries, EntryKind, PathEntry
from meshwit.workspace.listed_names import ListedNames
from meshwit.workspace.paths import ignores_case, join_inside, parents

_DESCRIPTION = "stand-in.msgpack"


class StandIn(msgspec.Struct, frozen=True, dict=True):
    """A folder that has been laid out.

    Attributes:
        root: stands for the root folder of the submitter.
        caller_folder: the job's folder below that, as an absolute path.
        unsent: by the paths that changes have.
        arch, profile, read_only: see `SoftwareManifest`; empty if there is none.
        has_own_software: apart from whole packages, that has files of the caller which no system package provides.
        twins: the files of the system that were not sent, but that this device has at the same paths.
        orders: see `FolderManifest`. Every step reads this description, but few need to decode them.
    """

    root: bytes
    caller_folder: bytes
    unsent: Entries
    traits: CallerTraits
    arch: str = ""
    profile: bytes = b""
    read_only: set[bytes] = set()
    has_own_software: bool = False
    orders: msgspec.Raw = msgspec.Raw(b"\x80")
    twins: set[bytes] = set()

    @cached_property
    def folder(self) -> Path:
        """The job's folder."""
        return Path(os.fsdecode(self.root + self.caller_folder))

    @cached_property
    def _partial_folders(self) -> dict[bytes, bytes]:
        return {parent: path for path in self.unsent for parent in parents(path)}

    @cached_property
    def _has_other_separator(self) -> bool:
        return bool(self.traits.system) and (self.traits.system == "windows") != (SYSTEM.name == "windows")

    @cached_property
    def reads_paths_alike(self) -> bool:
        """Whether every path means here what it means on the submitter's device."""
        has_other_case = bool(self.traits.system) and self.traits.ignores_case != ignores_case(self.folder)
        return not (self._has_other_separator or has_other_case)

    @cached_property
    def _names(self) -> ListedNames:
        system_name = self.traits.system if self.traits.ignores_case else SYSTEM.name
        return ListedNames(self.folder, system_name, imitates=self.traits.ignores_case)

    def translate(self, path: str) -> str:
        """The path here of the file that a script's path means on the submitter's device.

        Raises:
            UnsentPathError: this disk would take the path for another file, or it names a drive of that device.
        """
        inside = os.path.join(self.folder, "")
        relative = path[len(inside) :].replace(os.sep, "/") if path.startswith(inside) else path
        if self.reads_paths_alike or os.path.isabs(relative):
            return path
        relative = relative.replace("\\", "/") if self.traits.system == "windows" else relative
        names = (os.fsencode(name) for name in relative.split("/") if name not in ("", ".", ".."))
        is_portable = not self._has_other_separator or all(is_valid_name(name, on_windows=True) for name in names)
        if not is_portable or ((listed := self._names.spell(relative)) != relative and not self.traits.ignores_case):
            raise UnsentPathError(path)
        return listed

    def mistakes(self, path: bytes) -> bool:
        """Whether this disk finds a relative path, or its folder, in a letter case that the submitter's would not."""
        if self.reads_paths_alike or self.traits.ignores_case:
            return False
        return self._names.spell(name := os.fsdecode(path)) != name

    def list_in_order(self, folder: bytes) -> list[bytes]:
        """The names that a folder had when it was sent, in the order of the submitter's disk."""
        return self._orders.get(folder, [])

    @cached_property
    def _orders(self) -> dict[bytes, list[bytes]]:
        return msgspec.msgpack.decode(self.orders, type=dict[bytes, list[bytes]])

    def shorten(self, file: bytes) -> bytes:
        """A path on this device, in the form that changes have."""
        path = file.replace(os.sep.encode(), b"/").removeprefix(self.root.replace(os.sep.encode(), b"/"))
        return path.removeprefix(self.caller_folder + b"/")

    def find_unsent(self, path: bytes, *, with_contents: bool = False) -> bytes:
        """An unsent path at or above this one, or `with_contents` below it; empty if there is none."""
        found = next((part for part in (*parents(path), path) if part in self.unsent), b"")
        return found or (self._partial_folders.get(path, b"") if with_contents and not path.startswith(b"/") else b"")


def find_stand_in(folder: Path) -> StandIn | None:
    """The description of a job's folder, if it is a stand-in."""
    for above in folder.parents:
        if above.name == STAND_IN_ROOT and (file := above.with_name(_DESCRIPTION)).is_file():
            return msgspec.msgpack.decode(file.read_bytes(), type=StandIn)
    return None


def lay_out(state: FolderState, place: Path, store: BlobSource, *, with_software: bool) -> StandIn:
    """Write a state below a new folder. Raises OSError and ValueError, also for names that this disk cannot have."""
    root, software = Path(os.path.realpath(place), STAND_IN_ROOT), state.software if with_software else None
    caller_folder = state.manifest.folder if software else b"/folder"
    join_inside(root, caller_folder[1:]).mkdir(parents=True)
    unsent: Entries = {}
    folders = []
    for path, found in _list_reachable(state, with_outside=software is not None):
        file = join_inside(root, (path if path.startswith(b"/") else caller_folder + b"/" + path)[1:])
        file.parent.mkdir(parents=True, exist_ok=True)
        if (entry := _write(file, found, store)).kind is EntryKind.OMITTED:
            unsent[path] = entry
        elif entry.kind is EntryKind.FOLDER and entry.modified_ns:
            folders.append((file, entry.modified_ns))
    for file, modified_ns in folders:
        os.utime(file, ns=(modified_ns, modified_ns))
    orders = msgspec.Raw(msgspec.msgpack.encode(state.manifest.orders))
    stand_in = StandIn(os.fsencode(root), caller_folder, unsent, state.manifest.traits, orders=orders)
    if software is not None:
        stand_in = replace(stand_in, arch=software.arch, profile=software.profile, read_only=state.read_only)
        files = (path for path, found in state.paths.items() if found.entry.kind is EntryKind.FILE)
        added = (
            path for path in files if not (path in state.changed or path in state.packaged or _was_sent(path, state))
        )
        twins = {path for path, entry in unsent.items() if path not in state.changed and _has_twin(path, entry)}
        stand_in = replace(
            stand_in,
            has_own_software=not all(map(is_system_path, added)),
            unsent={path: entry for path, entry in unsent.items() if path not in twins},
            twins=twins,
        )
    root.with_name(_DESCRIPTION).write_bytes(msgspec.msgpack.encode(stand_in))
    return stand_in


def is_system_path(path: bytes) -> bool:
    """Whether a path belongs to the packages of a Linux system."""
    return (path + b"/").startswith((b"/usr/", b"/etc/", b"/lib", b"/bin/", b"/sbin/")) and b"/local/" not in path


def _has_twin(path: bytes, entry: PathEntry) -> bool:
    """A package gives its files the time at which it was built, so an equal time and size show the same package."""
    if not (entry.is_file and entry.size and path.startswith(b"/usr/") and is_system_path(path)):
        return False
    try:
        own = os.lstat(path)
    except OSError:
        return False
    is_equal = stat.S_ISREG(own.st_mode) and (own.st_size, own.st_mtime_ns) == (entry.size, entry.modified_ns)
    return is_equal and os.path.realpath(path) == path


def _was_sent(path: bytes, state: FolderState) -> bool:
    return path in state.manifest.entries and state.manifest.entries[path].kind is EntryKind.FILE


def _list_reachable(state: FolderState, *, with_outside: bool) -> Iterator[tuple[bytes, PathState]]:
    """The paths that have only folders above them, so that nothing is written through a link."""
    for path, found in sorted(state.paths.items()):
        above = (state.paths[parent].entry.kind for parent in parents(path) if parent in state.paths)
        is_reachable = all(kind in (EntryKind.FOLDER, EntryKind.ABSENT) for kind in above)
        if is_reachable and found.entry.kind is not EntryKind.ABSENT and (with_outside or not os.path.isabs(path)):
            yield path, found


def _write(file: Path, state: PathState, store: BlobSource) -> PathEntry:
    entry = state.entry
    if entry.kind is EntryKind.LINK and isinstance(entry.content, bytes):
        with contextlib.suppress(OSError):  # Windows may not allow it
            file.symlink_to(os.fsdecode(entry.content))
            return entry
        entry = PathEntry(EntryKind.OMITTED, is_file=True)
    if entry.kind is EntryKind.FILE:
        with file.open("xb") as opened:
            state.write(opened, store)
        os.utime(file, ns=(entry.modified_ns, entry.modified_ns))
        file.chmod(entry.mode | 0o400)
    elif entry.is_file:
        file.touch(exist_ok=False)
    else:
        file.mkdir(exist_ok=True)
        file.chmod(entry.mode | 0o700)
    return entry
