"""The blocks of other devices' files that this device has fetched. Its peer stores them, and its views read them."""

import contextlib
import hashlib
import os
import threading
import zlib
from pathlib import Path
from typing import Final

from meshwit.files.cache_budget import find_share, fit_to_disk
from meshwit.files.cache_quota import record_write_error
from meshwit.files.eviction import RECENT_S, CacheEntry, evict, scan_files, sum_sizes
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, PIECE_BLOCKS
from meshwit.workspace.observations import FileStatus

NAME: Final = "blocks"
_KEPT_SHARE: Final = 0.8
_STORED_BYTES: Final = BLOCK_BYTES + 4


def default_folder() -> Path:
    """Where the cache of this user is."""
    return SYSTEM.cache_folder() / NAME


def list_entries(folder: Path | None = None) -> list[CacheEntry]:
    """List the blocks for eviction. A view fetches a missing one again, so only unfinished files are protected."""
    files = (file for part in (folder or default_folder()).glob("??") for file in scan_files(part))
    return [
        CacheEntry(
            path=path,
            size=status.st_size,
            used_at=status.st_mtime,
            protected_until=status.st_mtime + RECENT_S if "." in os.path.basename(path) else 0.0,
        )
        for path, status in files
    ]


def name_version(device: str, path: bytes, status: FileStatus) -> str:
    """The key for the blocks of one version of a file. Not all disks have stable inode numbers, so the path counts."""
    return hashlib.blake2b(repr((device, path, status.version)).encode(), digest_size=16).hexdigest()


class BlockCache:
    """Stores each block with a checksum: in the file of its piece if that arrived whole, or else alone. Thread-safe.

    Blocks arrive too fast to wait for the next pruning, so this store keeps to its share of the budget as it writes.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._room = 0
        self._lock = threading.Lock()

    def has(self, version: str, block: int) -> bool:
        """Whether `read` will probably succeed."""
        return any(os.path.exists(file) for file, _ in self._list_places(version, block))

    def read(self, version: str, block: int) -> bytes | None:
        """Return a block, or None if it is absent. A damaged one, as after a power cut, is removed."""
        for file, offset in self._list_places(version, block):
            with contextlib.suppress(OSError):
                descriptor = open_descriptor(file, os.O_RDONLY)
                try:
                    os.lseek(descriptor, offset, os.SEEK_SET)
                    stored = os.read(descriptor, _STORED_BYTES)
                    # Eviction takes the modification time for the time of the last use.
                    os.utime(descriptor)
                finally:
                    os.close(descriptor)
                if len(stored) > 4 and _compute_checksum(data := stored[:-4]) == stored[-4:]:
                    return data
                os.unlink(file)
        return None

    def store(self, version: str, first: int, data: bytes) -> None:
        """Store consecutive blocks. Raises OSError."""
        try:
            self._write(version, first, data)
        except OSError as error:
            if not record_write_error(error, self.folder):
                raise
            self._room = 0  # the budget is lower now, so eviction makes room
            self._write(version, first, data)

    def _write(self, version: str, first: int, data: bytes) -> None:
        with self._lock:
            self._room -= len(data)
            if self._room < 0:
                self._evict(len(data))
        blocks = [memoryview(data)[start : start + BLOCK_BYTES] for start in range(0, len(data), BLOCK_BYTES)]
        while blocks:
            count = PIECE_BLOCKS if first % PIECE_BLOCKS == 0 and len(blocks) >= PIECE_BLOCKS else 1
            self._write_file(self._locate(version, first, count), blocks[:count])
            first, blocks = first + count, blocks[count:]

    def _write_file(self, file: str, blocks: list[memoryview]) -> None:
        if not os.path.isdir(folder := os.path.dirname(file)):
            os.makedirs(folder, exist_ok=True)
        try:
            # Views read without a lock, so a file gets its name only when it is whole. The checksums save a sync.
            with open(part := f"{file}.{threading.get_native_id()}", "wb") as stored:
                stored.writelines(data for block in blocks for data in (block, _compute_checksum(block)))
            os.replace(part, file)
        except OSError:
            self._room = 0
            Path(part).unlink(missing_ok=True)
            raise

    def _evict(self, needed: int) -> None:
        """Make room for this many bytes.

        Scanning takes long, so it frees a fifth at once, and the next scan waits until that is used.
        """
        self.folder.mkdir(0o700, parents=True, exist_ok=True)
        used = sum_sizes(entries := list_entries(self.folder))
        limit = fit_to_disk(find_share(NAME, used), used, self.folder)
        used -= sum_sizes(evict(entries, limit * _KEPT_SHARE - needed))
        self._room = min(limit - used - needed, int(limit * (1 - _KEPT_SHARE)))

    def _list_places(self, version: str, block: int) -> list[tuple[str, int]]:
        """Return the files that may hold a block, each with its offset there."""
        place = block % PIECE_BLOCKS
        piece = self._locate(version, block - place, PIECE_BLOCKS)
        return [(self._locate(version, block, 1), 0), (piece, place * _STORED_BYTES)]

    def _locate(self, version: str, first: int, count: int) -> str:
        # The blocks of a large file are spread over the 256 folders, so that none of them grows huge.
        name = f"{version}-{first}" if count == 1 else f"{version}-{first}-{count}"
        return f"{self.folder}/{(int(version[:2], 16) + first // 64) % 256:02x}/{name}"


def _compute_checksum(block: bytes | memoryview) -> bytes:
    return zlib.crc32(block).to_bytes(4, "little")
