"""The kernel's FUSE protocol, version 7.38, as <linux/fuse.h> defines it. No wheel offers it without libfuse."""

import contextlib
import enum
import errno
import itertools
import mmap
import os
import stat
import struct
import sys
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

assert sys.platform == "linux" or not TYPE_CHECKING

ROOT_NODE: Final = 1
OPENED_TO_EXECUTE: Final = 0x20
"""A flag of `open` that only the kernel sets."""
RENAME_NOREPLACE: Final = 1
EXPIRES_MINOR: Final = 38
"""From this version on, which is Linux 6.2, a name can expire while the pages of its file stay cached."""
DROP_VARIABLE: Final = "MESHWIT_FILE_VIEW_DROP"
"""Set to behave as on Linux before 6.2."""
_WRITE_BYTES_MAX: Final = 1 << 20
_FOREVER_S: Final = 10**8
_UNKNOWN_INODE: Final = 0xFFFFFFFF
_ASYNC_READ, _ATOMIC_O_TRUNC, _BIG_WRITES, _DONT_MASK = 1, 1 << 3, 1 << 5, 1 << 6
_PARALLEL_DIROPS, _MAX_PAGES, _CACHE_SYMLINKS = 1 << 18, 1 << 22, 1 << 23
_FEATURES: Final = (
    _ASYNC_READ | _ATOMIC_O_TRUNC | _BIG_WRITES | _DONT_MASK | _PARALLEL_DIROPS | _MAX_PAGES | _CACHE_SYMLINKS
)
_WRITEBACK_CACHE: Final = 1 << 16
_FLUSHES_MINOR: Final = 32
"""That of Linux 5.10. Earlier kernels may let `close` return before a buffered file has been written."""
_DIRECT_IO, _KEEP_CACHE = 1, 2
_SET_MODE, _SET_SIZE, _SET_ATIME, _SET_MTIME, _SET_MTIME_NOW = 1, 8, 1 << 4, 1 << 5, 1 << 8
_INVALIDATE_INODE, _INVALIDATE_ENTRY = 2, 3
_REQUEST: Final = struct.Struct("<IIQQ8xI4x")
_REPLY: Final = struct.Struct("<IiQ")
_ENTRY: Final = struct.Struct("<Q8xQQ8x")
_ATTRIBUTES: Final = struct.Struct("<3Q3q7I12x")
_OPENED: Final = struct.Struct("<QI4x")
_RANGE: Final = struct.Struct("<QQI")
_NAME: Final = struct.Struct("<QQII")


class _Opcode(enum.IntEnum):
    """The kinds of request that are answered."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    SETXATTR = 21
    LISTXATTR = 23
    FLUSH = 25
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    ACCESS = 34
    CREATE = 35
    INTERRUPT = 36
    BATCH_FORGET = 42
    FALLOCATE = 43
    RENAME2 = 45


class NodeAttributes(NamedTuple):
    """What `stat` shows of a node. The kernel caches it, unless it `is_watched`.

    If it `is_unmapped`, it has an owner and a group that the namespace does not know.
    """

    node: int
    inode: int
    mode: int
    size: int
    blocks: int
    names: int
    accessed_ns: int
    modified_ns: int
    changed_ns: int
    is_watched: bool = False
    is_unmapped: bool = False


class OpenedFile(NamedTuple):
    """The reply to `open`. If it `is_direct`, reads and writes bypass the kernel's cache."""

    handle: int
    is_direct: bool


class FuseFilesystem(Protocol):
    """The operations that a `FuseConnection` needs.

    Methods raise OSError. A `lookup` that returns None is cached by the kernel; ENOENT is not.

    Attributes:
        thread: of the program that makes the current request.
        entry_s: how long the kernel may cache the name that was last returned; None for ever.
        buffers_writes: the kernel collects small writes until a file is closed, and owns its size and time.
        sees_opens: if not, `open` and `open_folder` raise ENOSYS, and the handle of a file or folder is its node.
    """

    thread: int
    entry_s: int | None
    buffers_writes: bool
    sees_opens: bool

    def lookup(self, folder: int, name: bytes) -> NodeAttributes | None: ...
    def forget(self, node: int, lookups: int) -> None: ...
    def examine(self, node: int) -> NodeAttributes: ...
    def check_access(self, node: int, mask: int) -> None: ...
    def set_access_time(self, node: int) -> None: ...
    def change(self, node: int, mode: int | None, size: int | None, modified_ns: int | None) -> NodeAttributes: ...
    def read_link(self, node: int) -> bytes: ...
    def mask_mode(self, folder: int, mode: int, umask: int) -> int: ...
    def make(self, folder: int, name: bytes, mode: int, target: bytes = b"") -> NodeAttributes: ...
    def create(self, folder: int, name: bytes, mode: int, flags: int) -> tuple[NodeAttributes, OpenedFile]: ...
    def link(self, node: int, folder: int, name: bytes) -> NodeAttributes: ...
    def remove(self, folder: int, name: bytes) -> None: ...
    def rename(self, folder: int, name: bytes, new_folder: int, new_name: bytes, flags: int) -> None: ...
    def open(self, node: int, flags: int) -> OpenedFile: ...
    def read(self, node: int, offset: int, size: int) -> bytes: ...
    def write(self, handle: int, offset: int, data: memoryview) -> None: ...
    def flush(self, handle: int) -> None: ...
    def release(self, handle: int) -> None: ...
    def open_folder(self, node: int) -> int: ...
    def list_folder(self, handle: int, offset: int, size: int) -> bytes: ...
    def use_extended_attributes(self, node: int, new_name: bytes) -> None: ...
    def measure_disk(self) -> os.statvfs_result: ...


def pack_names(names: Iterable[tuple[bytes, int]]) -> list[bytes]:
    """The records that `list_folder` returns, for names with their modes. An offset counts records."""
    return [
        _NAME.pack(_UNKNOWN_INODE, place, len(name), mode >> 12) + name + bytes(-len(name) % 8)
        for place, (name, mode) in enumerate(names, 1)
    ]


def take_names(records: list[bytes], offset: int, size: int) -> bytes:
    """Return as many of the records from `pack_names` as fit in one reply."""
    # No record is shorter than 32 bytes.
    records = records[offset : offset + size // 32]
    count = sum(end <= size for end in itertools.accumulate(map(len, records)))
    return b"".join(records[:count])


class FuseConnection:
    """Answers the requests for one mount, whose files belong to the user and group of `owner`.

    Args:
        lock: held during each request.
        on_error: receives any exception besides OSError. The request fails.
        reports_closes: whether the file system needs `flush`.

    Attributes:
        minor: the version of the kernel's protocol.
    """

    def __init__(
        self,
        device: int,
        files: FuseFilesystem,
        owner: tuple[int, int],
        lock: contextlib.AbstractContextManager[object],
        on_error: Callable[[Exception], None],
        *,
        reports_closes: bool = False,
    ) -> None:
        self.minor = 0
        self._device, self._files, self._owner, self._lock, self._on_error = device, files, owner, lock, on_error
        self._handlers: dict[int, Callable[[int, memoryview], bytes | None]] = {
            _Opcode.LOOKUP: self._lookup,
            _Opcode.FORGET: lambda node, body: files.forget(node, int.from_bytes(body[:8], "little")),
            _Opcode.GETATTR: lambda node, _: self._pack_status(files.examine(node)),
            _Opcode.SETATTR: self._set_attributes,
            _Opcode.READLINK: lambda node, _: files.read_link(node),
            _Opcode.SYMLINK: self._make_link,
            _Opcode.MKNOD: self._make_node,
            _Opcode.MKDIR: self._make_folder,
            _Opcode.UNLINK: self._remove,
            _Opcode.RMDIR: self._remove,
            _Opcode.RENAME: lambda node, body: self._rename(node, body, body[8:], 0),
            _Opcode.LINK: self._link,
            _Opcode.OPEN: lambda node, body: _pack_opened(files.open(node, _number(body))),
            _Opcode.READ: lambda node, body: files.read(node, *_RANGE.unpack_from(body)[1:]),
            _Opcode.WRITE: self._write,
            _Opcode.STATFS: self._measure_disk,
            _Opcode.RELEASE: self._release,
            _Opcode.SETXATTR: self._set_extended_attribute,
            _Opcode.LISTXATTR: self._list_extended_attributes,
            _Opcode.INIT: self._initialize,
            _Opcode.OPENDIR: lambda node, _: _OPENED.pack(files.open_folder(node), 0),
            _Opcode.READDIR: lambda node, body: files.list_folder(*self._read_range(node, body)),
            _Opcode.RELEASEDIR: self._release,
            _Opcode.ACCESS: self._check_access,
            _Opcode.CREATE: self._create,
            _Opcode.INTERRUPT: lambda *_: None,  # every request is answered soon anyway
            _Opcode.BATCH_FORGET: self._forget_many,
            _Opcode.FALLOCATE: self._allocate,
            _Opcode.RENAME2: lambda node, body: self._rename(node, body, body[16:], _number(body[8:])),
        }
        if reports_closes:
            # This costs a request for each `close`. But unlike a release, it arrives while the program still waits.
            self._handlers[_Opcode.FLUSH] = self._flush

    def serve(self) -> None:
        """Run until the mount is gone. After ENOSYS, the kernel stops making that kind of request."""
        # The kernel refuses a buffer that could not hold the largest write with its headers.
        # Unlike a bytearray, a mapping takes memory only as far as requests fill it.
        buffer = memoryview(mmap.mmap(-1, _WRITE_BYTES_MAX + 4096, flags=mmap.MAP_PRIVATE))
        while True:
            try:
                size = os.readv(self._device, [buffer])
            except FileNotFoundError:  # the request was interrupted
                continue
            except OSError:
                return
            _, code, unique, node, self._files.thread = _REQUEST.unpack_from(buffer)
            error, reply = errno.ENOSYS, b""
            if handler := self._handlers.get(code):
                with self._lock:
                    try:
                        # The kernel expects no reply to FORGET and INTERRUPT.
                        if (result := handler(node, buffer[_REQUEST.size : size])) is None:
                            continue
                        error, reply = 0, result
                    except OSError as reason:
                        error = reason.errno or errno.EIO
                    except Exception as reason:  # without a reply, the program could not even be killed
                        error = errno.EIO
                        self._on_error(reason)
            self._send(-error, unique, reply)

    @property
    def can_expire(self) -> bool:
        """Whether a name can expire while the kernel keeps its pages and the mounts below it."""
        return self.minor >= EXPIRES_MINOR and not os.environ.get(DROP_VARIABLE)

    def expire_name(self, folder: int, name: bytes, *, drop: bool) -> None:
        """Make the kernel look up a name again. With `drop`, it also frees its pages, and detaches mounts below it.

        It waits for requests in that folder, so call it from another thread than `serve`, and without the lock.
        """
        self._send(_INVALIDATE_ENTRY, 0, struct.pack("<QII", folder, len(name), not drop) + name + b"\0")

    def expire_attributes(self, node: int, *, with_listing: bool = False) -> None:
        """Make the kernel ask for the attributes of a node again, and optionally for the names in a folder."""
        # A negative offset leaves the cached pages alone.
        self._send(_INVALIDATE_INODE, 0, struct.pack("<Qqq", node, 0 if with_listing else -1, 0))

    def _send(self, code: int, unique: int, body: bytes) -> None:
        try:
            os.writev(self._device, [_REPLY.pack(_REPLY.size + len(body), code, unique), body])
        except OSError:  # the request or the name is gone
            return

    def _pack_attributes(self, node: NodeAttributes) -> bytes:
        accessed_s, accessed_ns = divmod(node.accessed_ns, 10**9)
        modified_s, modified_ns = divmod(node.modified_ns, 10**9)
        changed_s, changed_ns = divmod(node.changed_ns, 10**9)
        times = accessed_s, modified_s, changed_s, accessed_ns, modified_ns, changed_ns
        user, group = self._owner
        owner = (user + 1, group + 1) if node.is_unmapped else self._owner
        return _ATTRIBUTES.pack(node.inode, node.size, node.blocks, *times, node.mode, node.names, *owner)

    def _pack_entry(self, node: NodeAttributes) -> bytes:
        entry_s = _FOREVER_S if self._files.entry_s is None else self._files.entry_s
        return _ENTRY.pack(node.node, entry_s, 0 if node.is_watched else _FOREVER_S) + self._pack_attributes(node)

    def _pack_status(self, node: NodeAttributes) -> bytes:
        return struct.pack("<Q8x", 0 if node.is_watched else _FOREVER_S) + self._pack_attributes(node)

    def _initialize(self, _: int, body: memoryview) -> bytes:
        _, self.minor, read_ahead, offered = struct.unpack_from("<4I", body)
        background_requests_max, congested_from = 64, 48
        time_unit_ns, pages_max, map_alignment = 1, _WRITE_BYTES_MAX // 4096, 0
        limits = background_requests_max, congested_from, _WRITE_BYTES_MAX, time_unit_ns, pages_max, map_alignment
        self._files.buffers_writes &= self.minor >= _FLUSHES_MINOR
        wanted = _FEATURES | (_WRITEBACK_CACHE if self._files.buffers_writes else 0)
        if not self._files.sees_opens:  # the kernel would leave the truncation to a request that it does not make
            wanted &= ~_ATOMIC_O_TRUNC
        return struct.pack("<4I2H2I2H32x", 7, EXPIRES_MINOR, read_ahead, offered & wanted, *limits)

    def _lookup(self, folder: int, body: memoryview) -> bytes:
        found = self._files.lookup(folder, _name(body))
        # The node 0 stands for an absence that the kernel may cache.
        return self._pack_entry(found) if found else _ENTRY.pack(0, _FOREVER_S, 0) + bytes(_ATTRIBUTES.size)

    def _forget_many(self, _: int, body: memoryview) -> None:
        for node, lookups in struct.iter_unpack("<QQ", body[8 : 8 + 16 * _number(body)]):
            self._files.forget(node, lookups)

    def _set_attributes(self, node: int, body: memoryview) -> bytes:
        valid, size, modified_s, modified_ns, mode = struct.unpack_from("<I12xQ16xq12xI4xI", body)
        if valid & _SET_ATIME and not valid & _SET_MTIME:
            self._files.set_access_time(node)
        modified_ns = time.time_ns() if valid & _SET_MTIME_NOW else modified_s * 10**9 + modified_ns
        changed = self._files.change(
            node,
            mode=mode if valid & _SET_MODE else None,
            size=size if valid & _SET_SIZE else None,
            modified_ns=modified_ns if valid & _SET_MTIME else None,
        )
        return self._pack_status(changed)

    def _allocate(self, node: int, body: memoryview) -> bytes:
        offset, length, mode = struct.unpack_from("<8xQQI", body)
        if mode & ~1:  # anything but keeping the size
            raise OSError(errno.EOPNOTSUPP, "")
        if not mode and offset + length > self._files.examine(node).size:
            self._files.change(node, mode=None, size=offset + length, modified_ns=None)
        return b""

    def _make_node(self, folder: int, body: memoryview) -> bytes:
        mode, umask = struct.unpack_from("<I4xI", body)
        mode = self._files.mask_mode(folder, mode, umask)
        return self._pack_entry(self._files.make(folder, _name(body[16:]), mode))

    def _make_folder(self, folder: int, body: memoryview) -> bytes:
        mode, umask = struct.unpack_from("<II", body)
        mode = self._files.mask_mode(folder, stat.S_IFDIR | mode, umask)
        return self._pack_entry(self._files.make(folder, _name(body[8:]), mode))

    def _make_link(self, folder: int, body: memoryview) -> bytes:
        name, target, _ = bytes(body).split(b"\0")
        return self._pack_entry(self._files.make(folder, name, stat.S_IFLNK | 0o777, target))

    def _link(self, folder: int, body: memoryview) -> bytes:
        return self._pack_entry(self._files.link(int.from_bytes(body[:8], "little"), folder, _name(body[8:])))

    def _create(self, folder: int, body: memoryview) -> bytes:
        flags, mode, umask = struct.unpack_from("<III", body)
        node, opened = self._files.create(folder, _name(body[16:]), self._files.mask_mode(folder, mode, umask), flags)
        return self._pack_entry(node) + _pack_opened(opened)

    def _remove(self, folder: int, body: memoryview) -> bytes:
        self._files.remove(folder, _name(body))
        return b""

    def _rename(self, folder: int, body: memoryview, names: memoryview, flags: int) -> bytes:
        name, new_name, _ = bytes(names).split(b"\0")
        self._files.rename(folder, name, int.from_bytes(body[:8], "little"), new_name, flags)
        return b""

    def _read_range(self, node: int, body: memoryview) -> tuple[int, int, int]:
        handle, offset, size = _RANGE.unpack_from(body)
        return handle if self._files.sees_opens else node, offset, size

    def _write(self, node: int, body: memoryview) -> bytes:
        handle, offset, size = self._read_range(node, body)
        self._files.write(handle, offset, body[40 : 40 + size])
        return struct.pack("<I4x", size)

    def _flush(self, _: int, body: memoryview) -> bytes:
        self._files.flush(int.from_bytes(body[:8], "little"))
        return b""

    def _release(self, _: int, body: memoryview) -> bytes:
        self._files.release(int.from_bytes(body[:8], "little"))
        return b""

    def _check_access(self, node: int, body: memoryview) -> bytes:
        self._files.check_access(node, _number(body))
        return b""

    def _set_extended_attribute(self, node: int, body: memoryview) -> bytes:
        self._files.use_extended_attributes(node, bytes(body[8:]).partition(b"\0")[0])
        raise OSError(errno.EOPNOTSUPP, "")

    def _list_extended_attributes(self, node: int, body: memoryview) -> bytes:
        self._files.use_extended_attributes(node, b"")
        # A request with the size 0 asks for the length of the list, instead of the list.
        return b"" if _number(body) else bytes(8)

    def _measure_disk(self, *_: object) -> bytes:
        disk = self._files.measure_disk()
        counts = disk.f_blocks, disk.f_bfree, disk.f_bavail, disk.f_files, disk.f_ffree
        return struct.pack("<5Q3I28x", *counts, disk.f_bsize, 255, disk.f_frsize)


def _pack_opened(opened: OpenedFile) -> bytes:
    # By default, each `open` drops the file's pages. They can stay, since another version would be another node.
    return _OPENED.pack(opened.handle, _KEEP_CACHE | (_DIRECT_IO if opened.is_direct else 0))


def _name(body: memoryview) -> bytes:
    return bytes(body[:-1])


def _number(body: memoryview) -> int:
    return int.from_bytes(body[:4], "little")
