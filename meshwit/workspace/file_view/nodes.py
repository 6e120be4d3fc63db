"""The files and folders that the kernel knows of a view, and the contents that a task has written."""

import contextlib
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.linux_constants import SEEK_HOLE
from meshwit.workspace.file_view.caller_files import FileSource, describe_change
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.observations import IS_OWN, MAY_ENTER, MAY_READ, MAY_WRITE, FileStatus, ViewFaultKind

_CHUNK_BYTES: Final = 1 << 20


class ViewNode:
    """An inode of a view. Each version of a file gets its own, so the kernel's cached pages never go stale.

    Attributes:
        origin, status: where and what it is on the caller's device; empty and None if the task made it.
        children: of a folder, the names that differ from the caller's; None for a removed one.
        content: of a file that has been written.
        is_system: it is part of the system, which no task changes.
        is_software: it is taken to be constant during a job, so the kernel keeps its name. So is all of the system.
        is_mounted: a path of this device is mounted on it, or below it.
        is_retired: its name now stands for another node, which the kernel may not know yet.
        has_new_attributes: its mode or time was set.
        inode: the number that programs were shown. SQLite refuses to write once it has changed.
        links: its names in the layer.
        read_blocks: the blocks that the kernel has asked for.
    """

    __slots__ = (
        "appenders",
        "children",
        "content",
        "default_mode",
        "disk",
        "handles",
        "has_new_attributes",
        "inode",
        "is_mounted",
        "is_retired",
        "is_software",
        "is_system",
        "links",
        "lookups",
        "mode",
        "modified_ns",
        "name",
        "number",
        "origin",
        "parent",
        "read_blocks",
        "size",
        "status",
        "target",
        "writers",
    )

    def __init__(self, number: int, state: FileStatus, origin: bytes = b"") -> None:
        self.number, self.origin, self.status = number, origin, state if origin else None
        self.mode, self.size, self.modified_ns = state.mode, state.size, state.modified_ns
        self.disk, self.target = state.disk, state.target
        self.default_mode = state.default_mode
        self.parent: ViewNode | None = None
        self.name = b""
        self.children: dict[bytes, ViewNode | None] = {}
        self.content: PrivateContent | None = None
        self.is_system = self.is_software = self.is_mounted = self.is_retired = self.has_new_attributes = False
        self.lookups = self.handles = self.writers = self.appenders = 0
        self.links, self.inode = 1, 0
        self.read_blocks: set[int] = set()

    @property
    def is_folder(self) -> bool:
        """Whether it is a folder."""
        return stat.S_ISDIR(self.mode)

    def mask_mode(self, mode: int, umask: int) -> int:
        """Return the mode of a new entry in this folder. A default ACL takes the place of the umask; see acl(5)."""
        return mode & ~(umask if self.default_mode is None else 0o777 & ~self.default_mode)

    def find_rights(self, *, is_root: bool) -> int:
        """What the caller may do with it; see `FileStatus.rights`."""
        if self.status is not None and self.status.mode == self.mode:
            return self.status.rights
        if is_root:
            may_enter = self.is_folder or self.mode & 0o111
            return IS_OWN | MAY_READ | MAY_WRITE | (MAY_ENTER if may_enter else 0)
        return IS_OWN | self.mode >> 6 & 7


class PrivateContent:
    """The bytes of a written file, at their offsets in a file of this device. Methods raise ViewFaultError.

    Attributes:
        inherited: this many bytes at the start are still the caller's, and are not stored here.
        appended_from: where the bytes begin that the caller lacks, as long as the task has only appended.
        is_pending: it has changes that the caller lacks.
        gap: the error because of which the kernel has cached zeros in place of inherited bytes.
    """

    def __init__(self, file: Path, node: ViewNode) -> None:
        self.file, self.inherited, self.is_pending = file, node.size, True
        self.appended_from: int | None = node.size
        self._origin, self._status = node.origin, node.status
        self._descriptor = -1
        self.gap: Exception | None = None

    def create(self) -> None:
        """Make the file, which is otherwise left until the first write."""
        with self._open():
            pass

    def close(self) -> None:
        """Free the descriptor until the next use."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def discard(self, *, is_open: bool) -> None:
        """Remove the file. Handles that are open keep working."""
        with contextlib.suppress(ViewFaultError, OSError):
            if is_open:
                # Once the name is gone, only a descriptor keeps the content.
                self.create()
            else:
                self.close()
            self.file.unlink()

    def read(self, source: FileSource, offset: int, size: int) -> bytes:
        """Return exactly `size` bytes. Those that are neither inherited nor written are zeros."""
        head = b""
        if offset < self.inherited:
            head = self._read_inherited(source, offset, size)
        with self._open() as descriptor:
            return (head + os.pread(descriptor, size - len(head), offset + len(head))).ljust(size, b"\0")

    def write(self, source: FileSource, offset: int, data: memoryview, *, appends: bool) -> None:
        """Store bytes. Only an append can leave the inherited ones on the caller's device."""
        self.is_pending = True
        if not appends:
            self.make_whole(source)
        with self._open() as descriptor:
            while data:
                written = os.pwrite(descriptor, data, offset)
                data, offset = data[written:], offset + written

    def resize(self, size: int) -> None:
        """Cut the file, or extend it with zeros."""
        self.inherited, self.appended_from, self.is_pending = min(self.inherited, size), None, True
        with self._open() as descriptor:
            # After a cut to 0, even of an empty file, ext4 writes the file to the disk as soon as it is closed.
            if os.fstat(descriptor).st_size != size:
                os.ftruncate(descriptor, size)

    def make_whole(self, source: FileSource) -> None:
        """Copy the inherited bytes."""
        self.appended_from = None
        for offset in range(0, self.inherited, _CHUNK_BYTES):
            self.write(source, offset, memoryview(self._read_inherited(source, offset, _CHUNK_BYTES)), appends=True)
        self.inherited = 0

    def count_holes(self) -> int:
        """About how many of its bytes were never written."""
        with self._open() as descriptor:
            status = os.fstat(descriptor)
            # The number of blocks alone would mislead on a disk that compresses files.
            is_sparse = status.st_size and os.lseek(descriptor, 0, SEEK_HOLE) < status.st_size
        return status.st_size - status.st_blocks * 512 if is_sparse else 0

    def note_applied(self) -> None:
        """Note that the caller has the appended bytes. The inherited ones are then read from its latest version."""
        self._status = None

    def _read_inherited(self, source: FileSource, offset: int, size: int) -> bytes:
        if (status := self._status or source.status(self._origin, is_fresh=True)) is None:
            raise describe_change(self._origin)
        return source.read(self._origin, status, offset, min(size, self.inherited - offset))

    @contextlib.contextmanager
    def _open(self) -> Iterator[int]:
        """Yield the descriptor, and turn errors into faults.

        An error of this device's disk is not one that the program would have had on the caller's.
        """
        try:
            if self._descriptor < 0:
                self._descriptor = open_descriptor(self.file, os.O_RDWR | os.O_CREAT)
            yield self._descriptor
        except OSError as reason:
            detail = f"could not store its files in {self.file.parent}: {reason.strerror}"
            raise ViewFaultError(ViewFaultKind.SERVING, detail) from None
