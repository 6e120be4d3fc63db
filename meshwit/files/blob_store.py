"""The blob store of one device: a folder of files named by the hash of their bytes.

All processes of a device share it without a lock. A file appears under its name only when it is complete (written
beside, then renamed), and two processes that write the same bytes write the same file. A blob is protected from
eviction while it is pinned, for an hour after each use, and while a job that may need it is running.
"""

import contextlib
import errno
import hashlib
import math
import mmap
import os
import queue
import secrets
import shutil
import stat
import sys
import tempfile
import threading
import time
import weakref
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.blob import TRANSIENT_PREFIX, Blob, is_transient, size_text
from meshwit.codec import WireType
from meshwit.files.atomic_write import open_atomically, write_private
from meshwit.files.cache_quota import record_write_error
from meshwit.files.eviction import IN_USE, RECENT_S, CacheEntry, scan_files
from meshwit.files.media_types import DEFAULT_MEDIA_TYPE
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import replace_with_same_content

IN_USE_BYTES_MAX: Final = 20 * 10**9
"""The newest blobs that running jobs have used are protected up to this size. If lower, a long job loses
intermediate results; if higher, one that streams its data fills the disk."""
_CHUNK_BYTES = 1 << 20
SPARE_BYTES: Final = 1 << 30
"""A copy is skipped unless it leaves this much disk space free."""


def user_folder() -> Path:
    """The folder in which all processes of a user store blobs, unless another one is set."""
    return SYSTEM.cache_folder() / "blobs"


class BlobStore:
    """Content-addressed storage in a folder.

    Attributes:
        folder: created if needed.
        has_grown: its peer has added blobs since the last pruning.
        is_held: nothing may be evicted yet; see `hold`.
        promised: optional folder of hard links to pinned files, since users and systems clear caches.
            Owned by one process at a time; must be on the same file system.
    """

    def __init__(self, folder: Path, promised: Path | None = None) -> None:
        self.folder = folder
        self.promised = promised
        self._copies = FileLinker()
        self._pins: Counter[str] = Counter()
        self._pins_lock = threading.Lock()
        self.is_held = self.has_grown = False
        folder.mkdir(parents=True, exist_ok=True)

    def put(self, data: bytes | bytearray | memoryview, media_type: str = DEFAULT_MEDIA_TYPE) -> Blob:
        """Store bytes. Raises OSError if the disk does not accept them. Incomplete files are never visible."""
        view = memoryview(data).cast("B")
        return self._keep(self.handle(view, media_type), iter([view]))

    def lend(self, data: memoryview) -> Blob:
        """Store bytes for local processes while the returned handle lives. The name is random, since hashing is
        slower than writing, so other devices would reject it. Raises OSError."""
        blob = self._keep(self.bind(secrets.token_hex(32), data.nbytes, DEFAULT_MEDIA_TYPE), iter([data]))
        weakref.finalize(blob, _remove, self._place(blob.hash), os.getpid()).atexit = False  # calls run at exit too
        return blob

    def handle(self, data: bytes | memoryview, media_type: str = DEFAULT_MEDIA_TYPE) -> Blob:
        """The handle to these bytes, whether they are stored or not."""
        return self.bind(hashlib.blake2b(data, digest_size=32).hexdigest(), len(data), media_type)

    def put_file(self, path: Path, media_type: str = DEFAULT_MEDIA_TYPE, name: str = "") -> Blob:
        """Store a copy of a file, with an optional display name. Raises OSError."""
        with path.open("rb", buffering=0) as file:
            blob = self.put_open(file, sys.maxsize, media_type)
        if name and name != self.name(blob):
            with contextlib.suppress(OSError):  # it only makes messages clearer
                self._name_path(blob.hash).write_text(name, encoding="utf-8", errors="replace")
        return blob

    def put_open(self, file: BinaryIO, size_max: int, media_type: str = DEFAULT_MEDIA_TYPE) -> Blob:
        """Store the first bytes of an open file, which may be growing. Raises OSError, also if they change."""
        before = _version(file)
        hash, size = _hash_prefix(file, size_max)

        def checked_chunks() -> Iterator[bytes]:
            yield from _chunks(file, size)
            if _version(file) != before and _hash_prefix(file, size) != (hash, size):
                raise OSError(f"{file.name} was rewritten while it was read")

        return self._keep(self.bind(hash, size, media_type), checked_chunks())

    def put_written(self, write: Callable[[Path], None]) -> Blob:
        """Store the file that a function writes, without copying it. Raises OSError."""
        part = self.part_path(secrets.token_hex(32))
        try:
            part.parent.mkdir(parents=True, exist_ok=True)
            write(part)
            os.utime(part)  # a link to an older file would look unused
            with part.open("rb") as file:
                blob = self.bind(file_hash(file), part.stat().st_size, DEFAULT_MEDIA_TYPE)
            self._place(blob.hash).parent.mkdir(exist_ok=True)
            replace_with_same_content(part, self._place(blob.hash))
        finally:
            part.unlink(missing_ok=True)
        return blob

    def put_transient(self, write: Callable[[Path], None]) -> Blob:
        """Store the file that a function writes under a random name. Raises OSError.

        It must be larger than one chunk of a transfer, because the name of a smaller blob is the hash of that chunk.
        """
        place = self._place(name := TRANSIENT_PREFIX + secrets.token_hex(16))
        place.parent.mkdir(parents=True, exist_ok=True)
        write(place)  # nobody knows the name yet
        os.utime(place)
        return self.bind(name, place.stat().st_size, DEFAULT_MEDIA_TYPE)

    def name(self, blob: Blob) -> str:
        """The display name of the file last stored with these bytes; empty if unknown here."""
        try:
            return self._name_path(blob.hash).read_text(encoding="utf-8", errors="replace")
        except OSError:
            return ""

    def path(self, blob: Blob) -> Path:
        """The file with the bytes. Raises FileNotFoundError."""
        path = self._place(blob.hash)
        if self.find(blob.hash, blob.size) is None:
            raise FileNotFoundError(f"the bytes of {blob} are not on this device")
        return path

    def bind(self, hash: str, size: int, media_type: str) -> Blob:
        """Create a handle to bytes that are, or will be, in this store."""
        return Blob(hash, size, media_type, self)

    def wire_type(self) -> WireType:
        """The encoding of handles between processes: by name, bound to this store when decoded."""
        return WireType(
            "Blob",
            Blob,
            lambda blob: [blob.hash, blob.size, blob.media_type],
            lambda data: self._bind_received(*data),
            blob=lambda blob: (blob.hash, blob.size),
        )

    def _bind_received(self, hash: str, size: int, media_type: str) -> Blob:
        if not (isinstance(hash, str) and hash.isalnum()):  # it becomes a path
            raise ValueError("the hash of a blob is invalid")
        return self.bind(hash, size, media_type)

    def pin(self, hash: str) -> None:
        """Keep a blob, or its partial file, from eviction until as many calls of `unpin`."""
        with self._pins_lock:
            self._pins[hash] += 1
        self._secure(hash)

    def unpin(self, hash: str) -> None:
        """Undo one `pin`; has no effect without one."""
        with self._pins_lock:
            self._pins[hash] -= 1
            is_needed = self._pins[hash] > 0
            if not is_needed:
                del self._pins[hash]
        if is_needed:
            self._secure(hash)  # the pin of a fetch ends when its file is there
        elif self.promised is not None:
            with contextlib.suppress(OSError):
                (second := self.place_in(self.promised, hash)).unlink(missing_ok=True)
                _marker_path(second).unlink(missing_ok=True)

    def reserve(self, name: str, hashes: Iterable[str]) -> None:
        """Protect blobs across restarts, for an owner that renews its pins only after eviction is allowed again."""
        if self.promised is not None:
            with contextlib.suppress(OSError):  # the pins still protect them until the next start
                self.promised.mkdir(0o700, exist_ok=True)
                write_private(self.promised / f"{name}.reserved", "\n".join(hashes).encode())

    def retain_reservations(self, names: Container[str]) -> None:
        """End all reservations except these."""
        for file in self.promised.glob("*.reserved") if self.promised is not None else ():
            if file.stem not in names:
                with contextlib.suppress(OSError):
                    file.unlink()

    def secure(self) -> None:
        """Restore deleted pinned files, and hard-link new ones."""
        with self._pins_lock:
            pinned = list(self._pins)
        for hash in pinned:
            self._secure(hash, may_wait=True)

    def _secure(self, hash: str, *, may_wait: bool = False) -> None:
        if self.promised is None:
            return
        place, second = self._place(hash), self.place_in(self.promised, hash)
        with contextlib.suppress(OSError):
            if second.stat().st_size < place.stat().st_size:  # truncated by a power cut, and since fetched again
                second.unlink()
        for source, name in ((place, second), (second, place)):
            with contextlib.suppress(OSError):  # the other name exists, there is no file yet, or no room
                if source.exists() and not name.exists():
                    name.parent.mkdir(parents=True, exist_ok=True)
                    self._copies.link_or_copy(source, name, partial(self._is_pinned, name), may_wait=may_wait)
                    if not second.exists():
                        _marker_path(second).touch(0o600)

    def hold(self) -> None:
        """Evict nothing until `allow_eviction`, because needed blobs are not pinned yet."""
        self.is_held = True

    def allow_eviction(self) -> None:
        """Allow eviction: all needed blobs are pinned."""
        self.is_held = False
        if self.promised is None:
            return
        with contextlib.suppress(OSError):
            self.promised.mkdir(0o700, exist_ok=True)  # shows other processes that the pins are on disk
        reserved = read_reservations(self.promised)
        for path in self.promised.glob("??/*"):
            if not (self._is_pinned(path) or _parse_hash(path) in reserved):  # its job was deleted before a crash
                with contextlib.suppress(OSError):
                    path.unlink()

    def find(self, hash: str, size: int = -1) -> Path | None:
        """The file of a blob, None if it is not here; counts as a use. A file whose size is wrong does not count: a
        power cut kept part of it from the disk."""
        place = self._place(hash)
        if self.promised is not None and hash in self._pins and not place.exists():  # the cache was emptied
            self._secure(hash, may_wait=True)
        with contextlib.suppress(OSError):
            if size >= 0 and place.stat().st_size != size:
                return None
        try:
            os.utime(place)
        except OSError:
            return place if place.is_file() else None
        return place

    def view(self, hash: str) -> memoryview:
        """The bytes of a blob, mapped into memory for reading. Raises OSError if they are not here."""
        with self._place(hash).open("rb") as file:
            if not os.fstat(file.fileno()).st_size:
                return memoryview(b"")
            return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))

    def adopt(self, folder: Path, hash: str, size: int) -> Path | None:
        """Take a blob over from another store of this device and user; returns its file.

        Uses a hard link if both stores are on one file system, else a copy. The bytes are hashed before the file
        becomes visible here. Returns None if the blob is missing or wrong. Never raises.
        """
        source, place = BlobStore.place_in(folder, hash), self._place(hash)
        name = place.with_name(f".{hash[2:]}.{secrets.token_hex(6)}.part")
        try:
            about = source.lstat()
            if about.st_size != size or not stat.S_ISREG(about.st_mode):
                return None
            place.parent.mkdir(exist_ok=True)
            try:
                SYSTEM.hard_link(source, name)
            except OSError:
                shutil.copyfile(source, name)
            with name.open("rb") as file:
                if not is_transient(hash) and file_hash(file) != hash:
                    return None
            replace_with_same_content(name, place)
            os.utime(place)
        except OSError:
            return None
        finally:
            with contextlib.suppress(OSError):
                name.unlink(missing_ok=True)
        return place

    def part_path(self, hash: str) -> Path:
        """Path for the bytes of a blob while it is being fetched."""
        return self._place(hash).with_name(f".{hash[2:]}.part")

    def readable_paths(self, hash: str) -> list[Path]:
        """The files that may hold chunks of a blob, the complete one first."""
        return [self._place(hash), self.part_path(hash)]

    def _name_path(self, hash: str) -> Path:
        return self._place(hash).with_name(f".{hash[2:]}.name")

    def list_entries(self, promised: Sequence[Path] = (), busy_since: float = math.inf) -> list[CacheEntry]:
        """List the files for eviction.

        Args:
            promised: the folders with the pins of other processes.
            busy_since: blobs that were used after this time may belong to a running job.
        """
        pinned = {_parse_hash(path) for folder in promised for path in folder.glob("??/*")}
        pinned.update(*map(read_reservations, promised))
        scanned = (file for folder in self.folder.glob("??") for file in scan_files(folder))
        files = [(max(status.st_atime, status.st_mtime), status.st_size, path) for path, status in scanned]
        entries, room, remove = [], IN_USE_BYTES_MAX, self._remove_unused
        for used_at, size, path in sorted(files, reverse=True):
            is_needed = self.is_held or _parse_hash(path) in pinned or self._is_pinned(path)
            if not is_needed and room > 0 and used_at + RECENT_S > busy_since:
                is_needed, room = True, room - size
            until = IN_USE if is_needed else used_at + RECENT_S
            entries.append(CacheEntry(path, size, used_at, protected_until=until, remove=remove))
        return entries

    def _remove_unused(self, path: str) -> None:
        if self._is_pinned(path) or time.time() < os.lstat(path).st_mtime + RECENT_S:
            raise OSError(errno.EBUSY, "the blob is in use again", path)
        os.unlink(path)

    def _is_pinned(self, path: str | Path) -> bool:
        with self._pins_lock:
            return _parse_hash(path) in self._pins

    def _place(self, digest: str) -> Path:
        return self.place_in(self.folder, digest)

    @staticmethod
    def place_in(folder: Path, hash: str) -> Path:
        """Path of a blob in the store of that folder, whether it exists or not."""
        return folder / hash[:2] / hash[2:]

    def _keep(self, blob: Blob, chunks: Iterator[memoryview | bytes]) -> Blob:
        place = self._place(blob.hash)
        with contextlib.suppress(OSError):
            if place.stat().st_size == blob.size:
                os.utime(place)
                return blob
        name = ""
        try:
            place.parent.mkdir(exist_ok=True)
            handle, name = tempfile.mkstemp(dir=place.parent, prefix=".", suffix=".part")
            with os.fdopen(handle, "wb") as file:
                for chunk in chunks:
                    file.write(chunk)
            replace_with_same_content(name, place)
        except BaseException as reason:
            record_write_error(reason, self.folder)
            if name:
                with contextlib.suppress(OSError):
                    os.unlink(name)
            if isinstance(reason, OSError) and reason.errno in (errno.ENOSPC, errno.EDQUOT):
                raise OSError(
                    reason.errno,
                    f"{reason.strerror} for {size_text(blob.size)}, free some space there",
                    str(self.folder),
                ) from None
            raise
        return blob


def _parse_hash(path: str | Path) -> str:
    """The hash of the blob that a file belongs to, also if it is partial or a marker."""
    folder, name = os.path.split(path)
    return folder[-2:] + name.removeprefix(".").partition(".")[0]


def read_reservations(promised: Path) -> set[str]:
    """Return all that `BlobStore.reserve` has recorded in this folder."""
    hashes: set[str] = set()
    for file in promised.glob("*.reserved"):
        with contextlib.suppress(OSError):
            hashes.update(file.read_text(encoding="ascii", errors="replace").split())
    return hashes


def _marker_path(promised: Path) -> Path:
    """Shows a pin to other processes while the blob has no second name, as when its copy does not fit on the disk."""
    return promised.with_name(f".{promised.name}.pin")


def file_hash(file: BinaryIO) -> str:
    """BLAKE2b-256 of the rest of a file. Raises OSError."""
    digest = hashlib.blake2b(digest_size=32)
    while piece := file.read(_CHUNK_BYTES):
        digest.update(piece)
    return digest.hexdigest()


def _remove(path: Path, owner: int) -> None:
    if os.getpid() == owner:  # not in a forked child
        with contextlib.suppress(OSError):  # Windows keeps a mapped file: it is evicted later
            path.unlink()


def _version(file: BinaryIO) -> tuple[int, int]:
    status = os.fstat(file.fileno())
    return status.st_size, status.st_mtime_ns


def _hash_prefix(file: BinaryIO, size_max: int) -> tuple[str, int]:
    digest = hashlib.blake2b(digest_size=32)
    for chunk in _chunks(file, size_max):
        digest.update(chunk)
    return digest.hexdigest(), file.tell()


def _chunks(file: BinaryIO, size_max: int) -> Iterator[bytes]:
    file.seek(0)
    while chunk := file.read(min(_CHUNK_BYTES, size_max - file.tell())):
        yield chunk


class FileLinker:
    """Copies files sequentially, on a thread that exits when idle."""

    def __init__(self) -> None:
        self._waiting: queue.SimpleQueue[tuple[Path, Path, Callable[[], bool]]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._is_copying = False

    def link_or_copy(self, source: Path, name: Path, is_wanted: Callable[[], bool], *, may_wait: bool) -> None:
        """Link a file, or copy it while it `is_wanted`; in the background unless the caller `may_wait`. Raises
        OSError."""
        try:
            SYSTEM.hard_link(source, name)
        except FileExistsError, FileNotFoundError:
            raise
        except OSError:
            if may_wait:
                _copy(source, name, is_wanted)
                return
            with self._lock:
                self._waiting.put((source, name, is_wanted))
                if not self._is_copying:
                    threading.Thread(target=self._copy_all, name="meshwit-copies", daemon=True).start()
                    self._is_copying = True

    def _copy_all(self) -> None:
        while True:
            with self._lock:
                self._is_copying = not self._waiting.empty()
                if not self._is_copying:
                    return
            with contextlib.suppress(OSError):
                _copy(*self._waiting.get())


def _copy(source: Path, name: Path, is_wanted: Callable[[], bool]) -> None:
    if is_wanted() and not name.exists() and shutil.disk_usage(name.parent).free > source.stat().st_size + SPARE_BYTES:
        with source.open("rb") as old, open_atomically(name) as new:
            shutil.copymode(source, new.name)
            shutil.copyfileobj(old, new)
        if not is_wanted():
            name.unlink()
