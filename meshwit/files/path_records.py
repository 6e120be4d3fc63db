"""Small records about paths, in this user's cache.

They are kept in 256 shards, chosen by the hash of a path. Processes append to a shard concurrently, and a key's last
entry wins. A store that cannot be read or written is not an error, so a missing record must be the safe answer.
"""

import contextlib
import os
import stat
import struct
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.files.atomic_write import open_atomically
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import hashlib
else:
    hashlib = lazy_module("hashlib")

_KEPT_MAX: Final = 1000
"""Entries in each shard; the oldest are forgotten."""


class PathRecords:
    """A view of one store for one operation; it does not see later writes by other processes.

    Args:
        name: of its folder.
        fields: the `struct` format of a record, whose fields are integers.
    """

    def __init__(self, name: str, fields: str) -> None:
        self.folder = SYSTEM.cache_folder() / name
        self._entry = struct.Struct(f"<16s{fields}")
        self._shards: dict[int, bytes] = {}

    def get(self, file: Path, kind: str = "") -> tuple[int, ...] | None:
        """Return the record of this kind for a path, if there is one."""
        data = self._shard(_key_of(file)[0])
        at = data.rfind(_key_of(file, kind)) if data else -1
        return None if at < 0 else self._entry.unpack_from(data, at)[1:]

    def put(self, file: Path, by_kind: dict[str, tuple[int, ...]]) -> None:
        """Store records for a path."""
        number, entry = _key_of(file)[0], self._entry
        path = self.folder / f"{number:02x}"
        self._shards.pop(number, None)
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            with path.open("ab") as shard:
                shard.write(b"".join(entry.pack(_key_of(file, kind), *value) for kind, value in by_kind.items()))
                size = shard.tell()
            if size > 2 * _KEPT_MAX * entry.size or size % entry.size:
                latest: dict[bytes, bytes] = {}
                for key, *value in entry.iter_unpack(self._shard(number)):
                    latest.pop(key, None)
                    latest[key] = entry.pack(key, *value)
                with open_atomically(path) as compacted:
                    compacted.writelines(list(latest.values())[-_KEPT_MAX:])
        except OSError:
            with contextlib.suppress(OSError):
                path.unlink()  # or an outdated record would count

    def _shard(self, number: int) -> bytes:
        """A shard's entries; empty if it is truncated."""
        if number not in self._shards:
            try:
                data = (self.folder / f"{number:02x}").read_bytes()
            except OSError:
                data = b""
            self._shards[number] = b"" if len(data) % self._entry.size else data
        return self._shards[number]


def read_stamp(path: Path) -> tuple[int, int] | None:
    """Return the size of a regular file, and the CRC of its modification time."""
    try:
        found = path.stat()
    except OSError:
        return None
    return (found.st_size, zlib.crc32(b"%d" % found.st_mtime_ns)) if stat.S_ISREG(found.st_mode) else None


def _key_of(file: Path, kind: str = "") -> bytes:
    return hashlib.blake2b(os.fsencode(f"{file}\0{kind}" if kind else file), digest_size=16).digest()
