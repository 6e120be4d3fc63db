"""Performs the kernel's requests on a `WriteLayer`, with the caller's permissions, and notes what each depends on."""

import errno
import itertools
import os
import stat
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.device_paths import SHARED_MEMORY
from meshwit.system.mounting.fuse import (
    OPENED_TO_EXECUTE,
    RENAME_NOREPLACE,
    ROOT_NODE,
    NodeAttributes,
    OpenedFile,
    pack_names,
    take_names,
)
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, count_blocks
from meshwit.workspace.file_view.nodes import PrivateContent, ViewNode
from meshwit.workspace.file_view.private_memory import MEMORY_PROBE, describe_memory_use
from meshwit.workspace.file_view.queries import SharingFaultError, ViewFaultError, join_path
from meshwit.workspace.file_view.read_tracking import stays_on_one_disk
from meshwit.workspace.file_view.software.special_programs import check_program, is_locker
from meshwit.workspace.file_view.write_layer import WriteLayer, refuse
from meshwit.workspace.observations import (
    HAS_ATTRIBUTES,
    IS_OWN,
    MAY_ENTER,
    MAY_READ,
    MAY_WRITE,
    Dependence,
    FileStatus,
    ViewFaultKind,
)
from meshwit.workspace.path_kinds import PathKind
from meshwit.workspace.paths import display_path, is_bytecode, is_shared_library, is_within

ENTRY_S: Final = 1
"""After this time the kernel looks up a name again, which shows that a task is waiting for a change."""
_NEW_INODES: Final = 1 << 62


class _FileHandle(NamedTuple):
    node: ViewNode
    writes: bool
    appends: bool


class _FolderHandle:
    def __init__(self, node: ViewNode) -> None:
        self.node = node
        self.records: list[bytes] = []


@dataclass
class Renewal:
    """Turns the next truncation by a thread of the view's server into a change of version; see `TaskSyncs.renew`.

    Attributes:
        node, has_changed: the file that it has reached, and whether that had another version.
    """

    thread: int
    path: bytes
    status: FileStatus
    node: ViewNode | None = None
    has_changed: bool = False


class ViewFilesystem:
    """Implements `FuseFilesystem`, so that a request has the result that it would have on the caller's disk.

    Args:
        reserved: folders of meshwit itself, which a task cannot share with it through a view.
        on_complete: called after each change but a write, with the file if a program has just closed one.

    Attributes:
        cached_names: what the kernel may have cached since the last task began, except software.
        opened: the caller's files that were opened for reading since then.
        guards_memory: see `private_memory`.
        beside_software: the folders that have a folder of the software mount among their entries.
        buffers_writes: see `FuseFilesystem`.
    """

    sees_opens = True

    def __init__(
        self, layer: WriteLayer, disk: Path, reserved: tuple[bytes, ...], on_complete: Callable[[ViewNode | None], None]
    ) -> None:
        self.thread = 0
        self.guards_memory = self.buffers_writes = False
        self.beside_software: frozenset[bytes] = frozenset()
        self.entry_s: int | None = None
        self.cached_names: dict[tuple[ViewNode, bytes], ViewNode] = {}
        self.opened: dict[ViewNode, None] = {}
        self.renewal: Renewal | None = None
        self._layer, self._disk, self._reserved, self._on_complete = layer, disk, reserved, on_complete
        self._nodes = {ROOT_NODE: layer.root}
        self._files: dict[int, _FileHandle] = {}
        self._folders: dict[int, _FolderHandle] = {}
        self._handles = itertools.count(1)
        self._disks: dict[int, int] = {}
        self._reopening: dict[int, bytes] = {}

    def list_open(self) -> list[tuple[ViewNode, bool]]:
        """The open files, and whether each may be written other than by appending."""
        return [(handle.node, handle.writes and not handle.appends) for handle in self._files.values()]

    def locate(self, node: int) -> bytes:
        """Return the path of a node that the kernel knows."""
        return self._layer.locate(self._nodes[node])

    # --- names -----------------------------------------------------------------------------------------------------

    def lookup(self, folder: int, name: bytes) -> NodeAttributes | None:
        """See `FuseFilesystem`."""
        parent, record = self._nodes[folder], self._layer.record
        # The overlay on /dev/shm asks here for each name that it lacks; see `private_memory`.
        if parent.origin == MEMORY_PROBE:
            path = join_path(SHARED_MEMORY, name)
            if self.guards_memory and record.find_status(path):
                raise describe_memory_use(path)
            raise refuse(errno.ENOENT)
        is_callers = bool(parent.origin) and name not in parent.children
        path = join_path(self._layer.locate(parent), name)
        if name not in parent.children and not parent.is_software:
            record.count_lookup(path)
        if (node := self._layer.find(parent, name)) is None:
            # The kernel may remember that software is absent. For data it gets ENOENT, so that each test is observed.
            if is_callers and path in self._layer.software_paths and parent.is_software:
                return None
            record.note_absence(path, self.thread)
            record.extend_absence(path)
            raise refuse(errno.ENOENT)
        # Nothing listens behind a view's sockets, and opening a pipe would block. No request would show either.
        is_special = is_callers and stat.S_IFMT(node.mode) not in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK)
        is_harmless = record.writes_through or node.status is None or record.has_listed_whole(parent.origin)
        if is_special and (stat.S_ISFIFO(node.mode) or not is_harmless):
            raise ViewFaultError(ViewFaultKind.UNSUPPORTED, f"used the special file {display_path(path)}")
        return self._enter(parent, name, node)

    def _enter(self, folder: ViewNode, name: bytes, node: ViewNode) -> NodeAttributes:
        """Hand a node to the kernel, and decide how long it may cache the name and the attributes."""
        # The kernel counts these replies too, and returns the count with `forget`.
        node.lookups += 1
        self._nodes[node.number] = node
        if (node.is_software and name not in folder.children) or node.origin in self._layer.rules.mount_points:
            self.entry_s = None
        elif node.is_mounted or self._layer.record.writes_through:
            self.entry_s = ENTRY_S if node.is_folder else 0
        else:
            self.entry_s = ENTRY_S
            self.cached_names[folder, name] = node
            if node.status and not node.content and name.endswith((b".py", b".pyc")):
                return self.examine(node.number)  # Python always does, which would be a request per file
        # Without cached attributes, a `stat` is a request of its own, which shows that the task depends on them.
        return self._describe(node, is_watched=not (node.is_software or node.is_folder))

    def forget(self, node: int, lookups: int) -> None:
        """See `FuseFilesystem`."""
        if (found := self._nodes.get(node)) is not None and node != ROOT_NODE:
            found.lookups -= lookups
            if found.lookups <= 0:
                del self._nodes[node]
                self._layer.drop(found)

    def mask_mode(self, folder: int, mode: int, umask: int) -> int:
        """See `FuseFilesystem`."""
        return self._nodes[folder].mask_mode(mode, umask)

    def make(self, folder: int, name: bytes, mode: int, target: bytes = b"") -> NodeAttributes:
        """See `FuseFilesystem`."""
        node = self._make(parent := self._nodes[folder], name, mode, target)
        self._depend_on_absence(parent, name)
        entered = self._enter(parent, name, node)
        self._on_complete(None)
        return entered

    def _make(self, folder: ViewNode, name: bytes, mode: int, target: bytes = b"") -> ViewNode:
        self._check_change(folder, name)
        if self._layer.find(folder, name) is not None:
            raise refuse(errno.EEXIST)
        path = join_path(self._layer.locate(folder), name)
        if mode & 0o7000 & ~(folder.mode & stat.S_ISGID):
            raise ViewFaultError(ViewFaultKind.SPECIAL, f"gave {display_path(path)} a special mode")
        self._layer.record.note_creation(path, mode, self.thread)
        return self._layer.make(folder, name, mode, target)

    def _depend_on_absence(self, folder: ViewNode, name: bytes) -> None:
        """Note a request that would have failed if the name had been taken, such as `mkdir`."""
        path = join_path(self._layer.locate(folder), name)
        if folder.origin or self._layer.record.extend_absence(path):
            self._layer.record.depend(path, None, Dependence.STATUS)

    def link(self, node: int, folder: int, name: bytes) -> NodeAttributes:
        """See `FuseFilesystem`."""
        found, parent = self._nodes[node], self._nodes[folder]
        self._check_change(parent, name)
        # The view is a single mount, so the kernel cannot see the boundaries between the caller's disks.
        if found.disk != parent.disk:
            raise refuse(errno.EXDEV)
        if found.is_system or (found.origin and found.status is None):
            raise ViewFaultError(ViewFaultKind.SPECIAL, f"made a hard link to {display_path(found.origin)}")
        self._depend_on_absence(parent, name)
        self._layer.record.exclusive_names.add(join_path(self._layer.locate(parent), name))
        self._layer.depend(found, Dependence.STATUS)
        self._layer.own(found)
        if found.content:
            found.content.make_whole(self._layer.source)
        found.links += 1
        self._layer.attach(parent, name, found)
        return self._enter(parent, name, found)

    def remove(self, folder: int, name: bytes) -> None:
        """See `FuseFilesystem`."""
        self._check_change(parent := self._nodes[folder], name)
        self._remove(parent, name, self._find(parent, name))
        self._on_complete(None)

    def _remove(self, folder: ViewNode, name: bytes, node: ViewNode) -> None:
        if node.is_mounted:
            raise refuse(errno.EBUSY)
        if node.is_folder and self._layer.list_names(node, None):
            raise refuse(errno.ENOTEMPTY)
        if folder.mode & stat.S_ISVTX and not (self._rights(node) | self._rights(folder)) & IS_OWN:
            raise refuse(errno.EPERM)
        # A name that a task makes and removes again leaves no change, but may have served as a lock.
        if folder.origin and not node.origin and not self._layer.record.writes_through:
            self._layer.record.transient.append(join_path(folder.origin, name))
        self._layer.delete(folder, name, node)

    def rename(self, folder: int, name: bytes, new_folder: int, new_name: bytes, flags: int) -> None:
        """See `FuseFilesystem`."""
        parent, new_parent = self._nodes[folder], self._nodes[new_folder]
        if flags & ~RENAME_NOREPLACE:
            raise ViewFaultError(ViewFaultKind.UNSUPPORTED, "exchanged two files")
        if parent.disk != new_parent.disk:
            raise refuse(errno.EXDEV)
        self._check_change(parent, name)
        self._check_change(new_parent, new_name)
        node, replaced = self._find(parent, name), self._layer.find(new_parent, new_name)
        if replaced is not None and flags:
            raise refuse(errno.EEXIST)
        if replaced and replaced.status and node.status and replaced.status.inode == node.status.inode:
            raise ViewFaultError(ViewFaultKind.SPECIAL, f"renamed {display_path(node.origin)} to another of its names")
        if node.is_folder and is_within(self._layer.record.observed.folder, self._layer.locate(node)):
            raise ViewFaultError(ViewFaultKind.SPECIAL, "moved its own folder")
        self._layer.depend(node, Dependence.STATUS)
        if replaced is not None:
            self._remove(new_parent, new_name, replaced)
        elif flags:
            self._depend_on_absence(new_parent, new_name)
        if node.is_folder:
            self._layer.take_over(node, new_parent)
        elif node.content:
            node.content.make_whole(self._layer.source)
        self._layer.detach(parent, name, node)
        self._layer.attach(new_parent, new_name, node)
        if not self._layer.record.writes_through:
            # The kernel moves its cached name without a lookup, and that name must expire with the others.
            self.cached_names[new_parent, new_name] = node
        self._on_complete(None)

    def _find(self, folder: ViewNode, name: bytes) -> ViewNode:
        if (node := self._layer.find(folder, name)) is None:
            raise refuse(errno.ENOENT)
        return node

    def _check_change(self, folder: ViewNode, name: bytes) -> None:
        """Raise unless the task may add or remove this name."""
        self._require(folder, MAY_WRITE | MAY_ENTER)
        if not folder.links:
            raise refuse(errno.ENOENT)
        path = join_path(self._layer.locate(folder), name)
        if path in self._layer.rules.withheld and self._layer.source.status(path):
            raise refuse(errno.EACCES)  # the change would replace something of the caller's that the task cannot see
        if folder.is_system or path.startswith(self._reserved):
            if is_bytecode(path):
                # Python carries on without its bytecode, whereas a fault would discard the attempt.
                raise refuse(errno.EROFS)
            raise ViewFaultError(ViewFaultKind.UNSUPPORTED, f"changed {display_path(path)}")

    # --- attributes ------------------------------------------------------------------------------------------------

    def _describe(self, node: ViewNode, *, is_watched: bool) -> NodeAttributes:
        status = node.status
        if status is None or node.content:
            inode = status.inode if status else _NEW_INODES + node.number
            names = node.links + 1 if node.is_folder else node.links
            pages = -(-node.size // 4096)
            blocks = pages * 8  # `stat` counts in units of 512 bytes
            changed_ns = node.modified_ns
        else:  # all disks appear as one, so their inode numbers must not meet
            inode, blocks, changed_ns = status.inode, status.blocks, status.changed_ns
            # Tools such as `find` infer the number of subfolders from this count. 1 means that it is unknown.
            names = 1 if node.is_folder and node.children else status.names + node.links - 1
        if status is not None:
            inode ^= self._disks.setdefault(status.disk, len(self._disks)) << 52
        node.inode = inode if node.is_folder else node.inode or inode
        accessed_ns = status.accessed_ns if status and not node.has_new_attributes else None
        return NodeAttributes(
            node=node.number,
            inode=node.inode or 1,
            mode=node.mode,
            size=node.size,
            blocks=blocks,
            names=names,
            accessed_ns=node.modified_ns if accessed_ns is None else accessed_ns,
            modified_ns=node.modified_ns,
            changed_ns=changed_ns,
            is_watched=is_watched,
        )

    def examine(self, node: int) -> NodeAttributes:
        """See `FuseFilesystem`. A file that is open for writing is examined by the kernel and by libraries too."""
        found = self._nodes[node]
        if found.writers:
            return self._describe(found, is_watched=found.appenders == found.writers)
        if found.is_folder:
            self._layer.record.note_examined_folder(found.origin, self.thread)
        else:
            self._layer.depend(found, Dependence.STATUS)
        return self._describe(found, is_watched=False)

    def check_access(self, node: int, mask: int) -> None:
        """See `FuseFilesystem`."""
        self._require(self._nodes[node], mask & 7)

    def _require(self, node: ViewNode, rights: int) -> None:
        if rights & ~self._rights(node):
            raise refuse(errno.EACCES)

    def _rights(self, node: ViewNode) -> int:
        return node.find_rights(is_root=self._layer.rules.is_root)

    def change(self, node: int, mode: int | None, size: int | None, modified_ns: int | None) -> NodeAttributes:
        """See `FuseFilesystem`."""
        found = self._nodes[node]
        if (renewal := self.renewal) is not None and renewal.thread == self.thread:
            renewal.node = found
            renewal.has_changed = found.status is None or found.status.version != renewal.status.version
            found.size = renewal.status.size
            self._layer.rebase(found, renewal.path, renewal.status)
            return self._describe(found, is_watched=True)
        if found.is_retired and (size, mode) != (None, None):
            raise refuse(errno.ESTALE)
        if size is not None:
            if not found.writers:
                self._check_write(found)
            self._resize(found, size)
        if mode is not None and mode != found.mode:
            self._check_attributes(found, IS_OWN)
            if (mode ^ found.mode) & 0o7000:
                raise ViewFaultError(
                    ViewFaultKind.SPECIAL, f"gave {display_path(self._layer.locate(found))} a special mode"
                )
            self._layer.depend(found, Dependence.STATUS)
            self._layer.own(found)
            found.mode, found.has_new_attributes = mode, True
        if modified_ns is not None and modified_ns != found.modified_ns:
            if not found.content:
                self._check_attributes(found, IS_OWN | MAY_WRITE)
                self._layer.own(found)
            found.has_new_attributes |= not (found.writers and self._layer.record.is_recent(modified_ns))
            found.modified_ns = modified_ns
        if not found.writers:
            if found.content and not found.handles:
                found.content.close()
            self._on_complete(None)
        # The kernel sets the time after a buffered append, and a later look at the size must still be noticed.
        return self._describe(found, is_watched=bool(found.content and found.content.appended_from is not None))

    def set_access_time(self, node: int) -> None:
        """See `FuseFilesystem`. A change carries only the modification time."""
        path = self._layer.locate(self._nodes[node])
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"set the access time of {display_path(path)}")

    def _check_attributes(self, node: ViewNode, sufficient: int) -> None:
        if not (rights := self._rights(node)) & sufficient:
            raise refuse(errno.EPERM)
        if node.origin and (node.is_system or node is self._layer.root or not rights & IS_OWN):
            raise ViewFaultError(ViewFaultKind.SPECIAL, f"changed the attributes of {display_path(node.origin)}")

    def _resize(self, node: ViewNode, size: int) -> None:
        if size:
            self._layer.depend(node, Dependence.CONTENT)
        self._layer.write_to(node).resize(size)
        node.size, node.modified_ns = size, time.time_ns()

    def read_link(self, node: int) -> bytes:
        """See `FuseFilesystem`."""
        return self._nodes[node].target

    def use_extended_attributes(self, node: int, new_name: bytes) -> None:
        """See `FuseFilesystem`. Views have none, and programs that copy files set those of the system regardless."""
        found = self._nodes[node]
        if new_name.startswith(b"user.") or (not new_name and found.status and found.status.rights & HAS_ATTRIBUTES):
            detail = f"used the extended attributes of {display_path(self._layer.locate(found))}"
            raise ViewFaultError(ViewFaultKind.SPECIAL if new_name else ViewFaultKind.UNSUPPORTED, detail)

    def measure_disk(self) -> os.statvfs_result:
        """See `FuseFilesystem`."""
        return os.statvfs(self._disk)

    # --- files -----------------------------------------------------------------------------------------------------

    def create(self, folder: int, name: bytes, mode: int, flags: int) -> tuple[NodeAttributes, OpenedFile]:
        """See `FuseFilesystem`."""
        parent = self._nodes[folder]
        if not flags & os.O_EXCL and (node := self._layer.find(parent, name)) is not None:  # it has just appeared
            opened = self._open(node, flags)
            return self._enter(parent, name, node), opened
        node = self._make(parent, name, mode)
        if flags & os.O_EXCL:
            self._depend_on_absence(parent, name)
            self._layer.record.exclusive_names.add(self._layer.locate(node))
            flags |= os.O_TRUNC  # the file is known to be new, so its writes are not appends to be merged
        return self._enter(parent, name, node), self._add_handle(node, flags)

    def open(self, node: int, flags: int) -> OpenedFile:
        """See `FuseFilesystem`."""
        return self._open(self._nodes[node], flags)

    def _open(self, node: ViewNode, flags: int) -> OpenedFile:
        access = flags & os.O_ACCMODE
        self._layer.record.note_open(node.name, self.thread)
        is_second_try = self._reopening.pop(self.thread, None) == node.origin
        # The kernel has used a cached name, which stands for another version by now.
        if node.is_retired and (access != os.O_RDONLY or not node.handles):
            raise self._ask_to_reopen(node)
        if flags & OPENED_TO_EXECUTE:
            self._require(node, MAY_ENTER)
            if is_locker(node.name):
                self._layer.record.note_locker()
            check_program(node, self._rights(node))
        elif access != os.O_WRONLY:
            self._require(node, MAY_READ)
        if access != os.O_RDONLY or flags & os.O_TRUNC:
            self._check_write(node)
            # The kernel handles locks without a request. Opening an empty file for writing is their only sign.
            if node.status and not node.status.size:
                self._layer.record.observed.possible_locks.add(node.origin)
        try:
            self._hold_content(node, flags)
        except ViewFaultError as error:
            if error.fault.kind is not ViewFaultKind.CHANGED or is_second_try:
                raise
            # The version has gone since the lookup. This `open` has returned nothing yet, so it can take the new one.
            self._layer.record.catch_up()
            self._layer.software_paths.pop(node.origin, None)
            raise self._ask_to_reopen(node) from None
        return self._add_handle(node, flags)

    def _ask_to_reopen(self, node: ViewNode) -> OSError:
        """Return the error after which the kernel looks up the name again. It does so only once for each `open`."""
        self._reopening[self.thread] = node.origin
        return refuse(errno.ESTALE)

    def _hold_content(self, node: ViewNode, flags: int) -> None:
        """Fetch the beginning of a file that is being opened, or all of it for tool state; see `held_contents`."""
        access, source = flags & os.O_ACCMODE, self._layer.source
        is_unread = flags & os.O_TRUNC or (access == os.O_WRONLY and flags & os.O_APPEND)
        is_cached = access == os.O_RDONLY and len(node.read_blocks) == count_blocks(node.size)  # by the kernel
        if node.status is None or node.content or node.is_system or is_unread or is_cached:
            return
        may_hold_all = BLOCK_BYTES < node.size <= source.room and not is_shared_library(node.name)
        if may_hold_all and self._layer.record.classify(node.origin) is PathKind.TOOL_STATE:
            source.hold(node.origin, node.status, node.size)
        elif access != os.O_WRONLY:
            source.hold(node.origin, node.status, min(node.size, BLOCK_BYTES))

    def _check_write(self, node: ViewNode) -> None:
        """Raise unless the task may write to a file. A commit replaces it, which also needs a writable folder."""
        self._require(node, MAY_WRITE)
        if node.status is not None and node.parent is not None and not node.content:
            if node.is_system or node.origin.startswith(self._reserved):
                raise ViewFaultError(ViewFaultKind.UNSUPPORTED, f"changed {display_path(node.origin)}")
            if not self._rights(node.parent) & MAY_WRITE:
                raise ViewFaultError(
                    ViewFaultKind.SPECIAL, f"wrote to {display_path(node.origin)}, in a read-only folder"
                )

    def _add_handle(self, node: ViewNode, flags: int) -> OpenedFile:
        access = flags & os.O_ACCMODE
        appends = access == os.O_WRONLY and bool(flags & os.O_APPEND)
        # A reader would get the zeros that `_read_written` has left in the kernel's cache.
        if node.content and node.content.gap and not appends:
            raise node.content.gap
        was_written = node.content is not None and node.content.is_pending and bool(node.size)
        if flags & os.O_TRUNC:
            self._resize(node, 0)
        elif access != os.O_WRONLY:
            self._layer.depend(node, Dependence.CONTENT)
            if node.origin and not self._layer.record.writes_through:
                self.opened[node] = None
        elif appends and not node.size and self._layer.may_exist_at_caller(node):
            self._layer.record.note_append_to_empty(self._layer.locate(node), node.status, self.thread)
        if access != os.O_RDONLY:
            self._layer.write_to(node)
        node.appenders += appends
        node.handles += 1
        node.writers += access != os.O_RDONLY
        if appends or (was_written and access != os.O_RDONLY):  # that decides how it is recovered after a kill
            self._layer.report_names(node)
        self._files[handle := next(self._handles)] = _FileHandle(node, access != os.O_RDONLY, appends)
        return OpenedFile(handle, is_direct=appends and not self.buffers_writes)

    def read(self, node: int, offset: int, size: int) -> bytes:
        """See `FuseFilesystem`."""
        found = self._nodes[node]
        if (size := min(size, found.size - offset)) <= 0:
            return b""
        if found.content:
            return self._read_written(found, found.content, offset, size)
        assert found.status is not None
        found.read_blocks.update(range(offset // BLOCK_BYTES, count_blocks(offset + size)))
        return self._layer.source.read(found.origin, found.status, offset, size)

    def _read_written(self, node: ViewNode, content: PrivateContent, offset: int, size: int) -> bytes:
        """Read from a file that the task has changed.

        To buffer an append, the kernel reads the last page. That must work after appends by others too.
        """
        try:
            return content.read(self._layer.source, offset, size)
        except (ViewFaultError, OSError) as error:
            is_recall = isinstance(error, ViewFaultError) and error.fault.kind is ViewFaultKind.RECALLED
            if is_recall or node.appenders < node.handles or offset >= content.inherited:
                raise
            content.gap, missing = error, min(size, content.inherited - offset)
            return bytes(missing) + content.read(self._layer.source, content.inherited, size - missing)

    def write(self, handle: int, offset: int, data: memoryview) -> None:
        """See `FuseFilesystem`."""
        node, _, appends = self._files[handle]
        # The kernel writes cached pages whole, and through any handle.
        start = node.content.appended_from if node.content else None
        if self.buffers_writes and start is not None and node.appenders == node.writers:
            data, offset, is_tail = data[max(0, start - offset) :], max(offset, start), True
        else:
            is_tail = appends and offset >= node.size and not self.buffers_writes
        if not is_tail:
            self._layer.depend(node, Dependence.CONTENT)
            if node.content and node.content.inherited:
                self._layer.record.patched.add(node.origin)
        self._layer.write_to(node).write(self._layer.source, offset, data, appends=is_tail)
        node.size, node.modified_ns = max(node.size, offset + len(data)), time.time_ns()

    def flush(self, handle: int) -> None:
        """See `FuseFilesystem`."""
        node, writes, _ = self._files[handle]
        if writes:
            self._on_complete(node)

    def release(self, handle: int) -> None:
        """See `FuseFilesystem`."""
        if self._folders.pop(handle, None) is None:
            node, writes, appends = self._files.pop(handle)
            node.appenders -= appends
            node.handles -= 1
            node.writers -= writes
            if node.content and not node.handles:
                node.content.close()
            elif node.status and not node.handles:
                self._layer.source.release(node.origin, node.status)
            if writes:
                self._on_complete(None)

    # --- folders ---------------------------------------------------------------------------------------------------

    def open_folder(self, node: int) -> int:
        """See `FuseFilesystem`."""
        self._require(found := self._nodes[node], MAY_READ)
        if found.origin and not found.is_software:
            self._layer.record.observed.opened_folders.add(found.origin)
        self._folders[handle := next(self._handles)] = _FolderHandle(found)
        return handle

    def list_folder(self, handle: int, offset: int, size: int) -> bytes:
        """See `FuseFilesystem`."""
        opened = self._folders[handle]
        if opened.node.origin == MEMORY_PROBE:
            raise describe_memory_use(SHARED_MEMORY)
        if not offset:
            if opened.node.origin in self.beside_software and stays_on_one_disk(self.thread):
                raise SharingFaultError(f"would have skipped the software in {display_path(opened.node.origin)}")
            names = self._layer.list_names(opened.node, self.thread)
            opened.records = pack_names([(b".", stat.S_IFDIR), (b"..", stat.S_IFDIR), *names.items()])
        return take_names(opened.records, offset, size)
