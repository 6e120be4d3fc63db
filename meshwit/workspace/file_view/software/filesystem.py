"""Answers the kernel's requests for a software mount. It accepts no change, except to Python's bytecode.

An environment may lack bytecode, as uv leaves it. The files that Python then stores in `__pycache__` stay on this
device, so that a module is compiled once and not by every run.
"""

import errno
import itertools
import os
import stat
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn, Protocol

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.fuse import ROOT_NODE, NodeAttributes, OpenedFile, pack_names, take_names
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, count_blocks
from meshwit.workspace.file_view.caller_files import FileSource
from meshwit.workspace.file_view.nodes import PrivateContent, ViewNode
from meshwit.workspace.file_view.queries import FileBlocks, SharingFaultError, ViewFaultError, join_path
from meshwit.workspace.file_view.software.messages import SoftwareShape, WrittenBytecode
from meshwit.workspace.file_view.software.special_programs import check_program, is_locker
from meshwit.workspace.file_view.write_layer import STAND_IN, refuse
from meshwit.workspace.observations import (
    HAS_ATTRIBUTES,
    MAY_ENTER,
    MAY_READ,
    MAY_WRITE,
    FileStatus,
    ViewFaultKind,
    is_same_version,
)
from meshwit.workspace.paths import display_path, is_bytecode, parents

_NEW_INODES: Final = 1 << 62


class SpoiledPagesError(SharingFaultError):
    """A program has written to pages that all views share."""


class Requester(Protocol):
    """The task that makes the current request."""

    def note_locker(self) -> None:
        """Note that it has looked up a program that takes locks."""

    def note_bytecode(self, node: ViewNode) -> None:
        """Note that it has completed a file of bytecode."""


class SoftwareFilesystem:
    """Implements `FuseFilesystem`. A node without an `origin` is bytecode that was made here.

    Attributes:
        unsettled: the paths that were read. A read makes the kernel forget their access time, and ask again at the
            next `stat`.
    """

    buffers_writes = sees_opens = False

    def __init__(self, source: FileSource, shape: SoftwareShape, disk: Path, requester: Requester) -> None:
        self.thread = 0
        self.entry_s: int | None = None
        self.unsettled: set[bytes] = set()
        self._source, self._disk, self._requester = source, disk, requester
        self._is_root, self._hidden = shape.user == 0, shape.hidden
        self._mount_points = dict(shape.mount_points)
        self._above_mounts = {parent for path in self._mount_points for parent in parents(path)}
        self._nodes = {ROOT_NODE: ViewNode(ROOT_NODE, STAND_IN, b"/")}
        self._numbers = itertools.count(ROOT_NODE + 1)
        self._shown: dict[tuple[ViewNode, bytes], ViewNode | None] = {}
        """What the kernel was told about the caller's names."""
        self._listings: dict[ViewNode, list[bytes]] = {}
        self._recent: set[ViewNode] = set()
        """The folders that were listed so soon after a change that a further one could leave their time the same."""
        self._disks: dict[int, int] = {}
        self._read: set[ViewNode] = set()

    def locate(self, node: int) -> bytes:
        """Return the path of a node that the kernel knows."""
        return _locate(self._nodes[node])

    def has_folder(self, path: bytes) -> bool:
        """Whether the caller has a folder at this path, which leads through no link."""
        node: ViewNode | None = self._nodes[ROOT_NODE]
        for name in path.strip(b"/").split(b"/"):
            node = self._find(node, name) if node and node.is_folder else None
        return node is not None and node.is_folder

    def find_changes(self) -> tuple[list[tuple[ViewNode, bytes]], list[ViewNode]]:
        """Compare with the caller's files. Return the outdated names, and the folders with other attributes."""
        paths = {key: join_path(key[0].origin, key[1]) for key in self._shown}
        self._source.refresh(set(paths.values()))
        statuses = {key: self._find_status_quietly(path) for key, path in paths.items()}
        names, folders = [], []
        recent, self._recent = self._recent, set()
        for key, now in statuses.items():
            node = self._shown[key]
            # A folder keeps its node, since processes and mounts may be in it.
            if node and node.status and now and node.is_folder and stat.S_ISDIR(now.mode):
                if (now.mode, now.changed_ns) != (node.mode, node.status.changed_ns) or node in recent:
                    node.status, node.mode, node.size, node.modified_ns = now, now.mode, now.size, now.modified_ns
                    folders.append(node)
            elif not is_same_version(now, node.status if node else None):
                del self._shown[key]
                names.append(key)
        return names, folders

    def _find_status_quietly(self, path: bytes) -> FileStatus | None:
        try:
            return self._find_status(path)
        except OSError:
            return FileStatus(0)
        except ViewFaultError as error:
            if error.fault.kind is not ViewFaultKind.PRIVATE:
                raise
            return FileStatus(0)

    def take_read_blocks(self) -> list[FileBlocks]:
        """Return the blocks of the files that were read since the last call."""
        read, self._read = self._read, set()
        return [FileBlocks(node.origin, node.status, sorted(node.read_blocks)) for node in read if node.status]

    def describe_bytecode(self, node: ViewNode) -> WrittenBytecode | None:
        """Return what the caller needs in order to have this file too; None if it was removed meanwhile."""
        if not (node.links and node.content and node.parent):
            return None
        shown = self._shown.get((node.parent, node.name))
        replaced = shown.status if shown else None
        content = node.content.read(self._source, 0, node.size)
        node.content.close()
        return WrittenBytecode(_locate(node), content, node.mode, replaced, bool(node.parent.origin))

    # --- looking ---------------------------------------------------------------------------------------------------

    def lookup(self, folder: int, name: bytes) -> NodeAttributes | None:
        """See `FuseFilesystem`."""
        if (node := self._find(self._nodes[folder], name)) is None:
            return None
        if stat.S_ISFIFO(node.mode) or stat.S_ISSOCK(node.mode):  # no request would show that nothing is behind it
            _refuse_use("used the special file", node)
        entered = self._enter(node)
        if node.mode & 0o111 and not node.is_folder and is_locker(name):
            self.entry_s = 0  # so that every use is noticed
            self._requester.note_locker()
        return entered

    def _find(self, folder: ViewNode, name: bytes) -> ViewNode | None:
        if name in folder.children or not folder.origin:
            return folder.children.get(name)
        if (folder, name) not in self._shown:
            status = self._find_status(path := join_path(folder.origin, name))
            node = self._shown[folder, name] = ViewNode(next(self._numbers), status, path) if status else None
            if node is not None:
                node.parent, node.name = folder, name
        return self._shown[folder, name]

    def _find_status(self, path: bytes) -> FileStatus | None:
        if path in self._mount_points:
            return STAND_IN if self._mount_points[path] else FileStatus(stat.S_IFREG)
        status = None if path in self._hidden else self._source.status(path)
        is_usable = status is not None and stat.S_ISDIR(status.mode) and status.rights & MAY_ENTER
        return STAND_IN if path in self._above_mounts and not is_usable else status

    def _enter(self, node: ViewNode) -> NodeAttributes:
        node.lookups += 1
        self._nodes[node.number], self.entry_s = node, None
        return self.examine(node.number)

    def forget(self, node: int, lookups: int) -> None:
        """See `FuseFilesystem`."""
        if (found := self._nodes.get(node)) is not None and found.parent is not None:
            found.lookups -= lookups
            if found.lookups <= 0:
                del self._nodes[node]
                if not found.is_folder and self._shown.get((found.parent, found.name)) is found:
                    del self._shown[found.parent, found.name]

    def examine(self, node: int) -> NodeAttributes:
        """See `FuseFilesystem`."""
        found = self._nodes[node]
        status = found.status or FileStatus(
            found.mode, changed_ns=found.modified_ns, inode=_NEW_INODES + node, blocks=-(-found.size // 512)
        )
        # All disks appear as one, so their inode numbers must not meet.
        inode = status.inode ^ self._disks.setdefault(status.disk, len(self._disks)) << 52
        return NodeAttributes(
            node=node,
            inode=inode or 1,
            mode=found.mode,
            size=found.size,
            blocks=status.blocks,
            names=1 if found.children else status.names,
            accessed_ns=found.modified_ns if status.accessed_ns is None else status.accessed_ns,
            modified_ns=found.modified_ns,
            changed_ns=status.changed_ns,
            # The kernel judges by the mode. For what the caller may not read or enter, it must use the bits for others.
            is_unmapped=bool(found.mode >> 6 & (MAY_READ | MAY_ENTER) & ~self._rights(found) and not found.target),
        )

    def check_access(self, node: int, mask: int) -> None:
        """See `FuseFilesystem`."""
        if mask & 7 & ~self._rights(self._nodes[node]):
            raise refuse(errno.EACCES)

    def _rights(self, node: ViewNode) -> int:
        return node.find_rights(is_root=self._is_root)

    def read_link(self, node: int) -> bytes:
        """See `FuseFilesystem`."""
        self.unsettled.add(self.locate(node))
        return self._nodes[node].target

    def open(self, node: int, flags: int) -> OpenedFile:
        """See `FuseFilesystem`."""
        raise refuse(errno.ENOSYS)

    def open_folder(self, node: int) -> int:
        """See `FuseFilesystem`."""
        raise refuse(errno.ENOSYS)

    def read(self, node: int, offset: int, size: int) -> bytes:
        """See `FuseFilesystem`. What is refused here never gets into the kernel's pages, so it is refused each time."""
        found = self._nodes[node]
        self.unsettled.add(_locate(found))
        if (size := min(size, found.size - offset)) <= 0:
            return b""
        if found.content:
            try:
                return found.content.read(self._source, offset, size)
            finally:
                found.content.close()
        assert found.status is not None
        if not (rights := self._rights(found)) & MAY_READ:  # at the caller, opening it would have failed
            _refuse_use("tried to read", found)
        try:
            if found.mode & 0o111:
                check_program(found, rights)
        except ViewFaultError:  # only a view that sees `open` can tell whether it is run or merely read
            _refuse_use("used the special program", found)
        found.read_blocks.update(range(offset // BLOCK_BYTES, count_blocks(offset + size)))
        self._read.add(found)
        return self._source.read(found.origin, found.status, offset, size)

    def list_folder(self, handle: int, offset: int, size: int) -> bytes:
        """See `FuseFilesystem`."""
        folder = self._nodes[handle]
        if not offset or folder not in self._listings:
            self.unsettled.add(_locate(folder))
            names = self._list_names(folder)
            self._listings[folder] = pack_names([(b".", stat.S_IFDIR), (b"..", stat.S_IFDIR), *names.items()])
        if not (records := take_names(self._listings[folder], offset, size)):
            del self._listings[folder]
        return records

    def _list_names(self, folder: ViewNode) -> dict[bytes, int]:
        names: dict[bytes, int] = {}
        if folder.status is STAND_IN:
            below = map(os.path.split, (*self._above_mounts, *self._mount_points))
            names = {name: 0 for parent, name in below if parent == folder.origin}
        elif folder.origin:
            if not self._rights(folder) & MAY_READ:
                _refuse_use("tried to list", folder)
            found = self._source.names(folder.origin)
            if not found.changed_ns:
                self._recent.add(folder)
            listed = zip(found.split(), found.types, strict=True)
            names = {name: kind << 12 for name, kind in listed if join_path(folder.origin, name) not in self._hidden}
        return names | {name: child.mode for name, child in folder.children.items() if child}

    def use_extended_attributes(self, node: int, new_name: bytes) -> None:
        """See `FuseFilesystem`."""
        found = self._nodes[node]
        if found.status and (new_name or found.status.rights & HAS_ATTRIBUTES):
            _refuse_use("used the extended attributes of", found)

    def measure_disk(self) -> os.statvfs_result:
        """See `FuseFilesystem`."""
        return os.statvfs(self._disk)

    # --- changing --------------------------------------------------------------------------------------------------

    def mask_mode(self, folder: int, mode: int, umask: int) -> int:
        """See `FuseFilesystem`."""
        return self._nodes[folder].mask_mode(mode, umask)

    def make(self, folder: int, name: bytes, mode: int, target: bytes = b"") -> NodeAttributes:
        """See `FuseFilesystem`."""
        parent = self._check_change(folder, name, is_allowed=stat.S_ISREG(mode) or stat.S_ISDIR(mode))
        node = parent.children[name] = ViewNode(next(self._numbers), FileStatus(mode, modified_ns=time.time_ns()))
        node.parent, node.name = parent, name
        if not node.is_folder:
            node.content = PrivateContent(self._disk / str(node.number), node)
        return self._enter(node)

    def create(self, folder: int, name: bytes, mode: int, flags: int) -> tuple[NodeAttributes, OpenedFile]:
        """See `FuseFilesystem`."""
        made = self.make(folder, name, mode)
        return made, OpenedFile(made.node, is_direct=False)

    def remove(self, folder: int, name: bytes) -> None:
        """See `FuseFilesystem`."""
        node = self._nodes[folder].children.get(name)
        parent = self._check_change(folder, name, is_allowed=node is not None and not node.is_folder)
        self._discard(parent, name)

    def rename(self, folder: int, name: bytes, new_folder: int, new_name: bytes, flags: int) -> None:
        """See `FuseFilesystem`. Python completes a file of bytecode by renaming it."""
        node = self._nodes[folder].children.get(name)
        is_allowed = node is not None and not node.is_folder and folder == new_folder and not flags
        parent = self._check_change(folder, name, is_allowed=is_allowed)
        assert node is not None
        self._discard(parent, new_name)
        parent.children[new_name], node.name = parent.children.pop(name), new_name
        self.unsettled.add(_locate(node))
        self._requester.note_bytecode(node)

    def _discard(self, folder: ViewNode, name: bytes) -> None:
        # Its file stays until the mount ends, since no request shows whether a program still has it open.
        if node := folder.children.pop(name, None):
            node.links = 0

    def link(self, node: int, folder: int, name: bytes) -> NodeAttributes:
        """See `FuseFilesystem`."""
        _refuse_use("made a hard link to", self._nodes[node])

    def _check_change(self, folder: int, name: bytes, *, is_allowed: bool) -> ViewNode:
        """Raise unless a name is bytecode, and the kind of change `is_allowed` for that. Returns the folder."""
        parent = self._nodes[folder]
        self.check_access(folder, MAY_WRITE | MAY_ENTER)
        path = join_path(_locate(parent), name)
        if not (is_allowed and is_bytecode(path)):
            raise SharingFaultError(f"changed {display_path(path)}, which is software", path)
        self.unsettled.add(_locate(parent))
        return parent

    def change(self, node: int, mode: int | None, size: int | None, modified_ns: int | None) -> NodeAttributes:
        """See `FuseFilesystem`."""
        if (found := self._nodes[node]).origin:
            _refuse_use("changed", found)
        if size is not None and found.content:
            found.content.resize(size)
            found.content.close()
            found.size = size
        found.mode, found.modified_ns = mode or found.mode, modified_ns or found.modified_ns
        return self.examine(node)

    def set_access_time(self, node: int) -> None:
        """See `FuseFilesystem`."""
        _refuse_use("changed", self._nodes[node])

    def write(self, handle: int, offset: int, data: memoryview) -> None:
        """See `FuseFilesystem`."""
        if (node := self._nodes[handle]).content is None:
            raise SpoiledPagesError(f"used software while {display_path(node.origin)} was written")
        node.content.write(self._source, offset, data, appends=False)
        node.content.close()
        node.size = max(node.size, offset + len(data))

    def flush(self, handle: int) -> None:
        """See `FuseFilesystem`."""

    def release(self, handle: int) -> None:
        """See `FuseFilesystem`."""


def _locate(node: ViewNode) -> bytes:
    return node.origin or join_path(_locate(node.parent) if node.parent else b"/", node.name)


def _refuse_use(action: str, node: ViewNode) -> NoReturn:
    path = _locate(node)
    raise SharingFaultError(f"{action} {display_path(path)}, which is software", path)
