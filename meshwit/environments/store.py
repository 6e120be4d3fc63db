"""The environments on a device's disk, which all its peers share.

An environment is complete once it has a manifest, and never changes afterwards. It is in use while a lease file in it
is locked. Only the holder of the store's lock adds or removes environments.
"""

import asyncio
import contextlib
import errno
import os
import shutil
import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.environments import MANIFEST
from meshwit.environments.descriptions import BuildError
from meshwit.environments.installer import DISK_FULL, POLL_S
from meshwit.environments.recipes import EnvironmentRecipe
from meshwit.files.eviction import IN_USE, RECENT_S, CacheEntry, evict, is_locked, sum_sizes
from meshwit.model.sizes import rough_size
from meshwit.system import SYSTEM

RESERVE_BYTES: Final = 64 * 10**6
"""Stays free, so that the peer can still record its jobs."""


class StoredEnvironment(msgspec.Struct, frozen=True):
    """A manifest. `size` includes files that are shared with other environments."""

    recipe: EnvironmentRecipe
    size: int


class EnvironmentLease:
    """Keeps an environment on disk until `close`. Raises OSError if it is incomplete, or its Python is gone."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._path = folder / f"{uuid.uuid4().hex}.lease"
        self._file = self._path.open("wb")
        try:
            SYSTEM.try_lock(self._file.fileno())
            (folder / SYSTEM.venv_python).stat()
            os.utime(folder / MANIFEST)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Allow the removal."""
        self._file.close()
        with contextlib.suppress(OSError):
            self._path.unlink()


class EnvironmentStore:
    """A folder of environments that take at most `bytes_max`."""

    def __init__(self, folder: Path, bytes_max: int) -> None:
        self.folder, self.bytes_max = folder, bytes_max

    def lease(self, key: str) -> EnvironmentLease | None:
        """Start using an environment; None if it must be built."""
        try:
            return EnvironmentLease(self.folder / key)
        except OSError:
            return None

    @contextlib.asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Wait for other builds, and remove what interrupted ones left. Raises OSError."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "lock").open("ab") as file:
            while not SYSTEM.try_lock(file.fileno()):
                await asyncio.sleep(POLL_S)
            for folder in set(filter(Path.is_dir, self.folder.iterdir())) - self.complete().keys():
                if not _is_leased(folder):
                    await asyncio.to_thread(remove_environment, folder)
            yield

    def complete(self) -> dict[Path, StoredEnvironment]:
        """The environments, least recently used first."""
        found = {}
        for file in sorted(self.folder.glob(f"*/{MANIFEST}"), key=os.path.getmtime):
            with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError):
                found[file.parent] = msgspec.json.decode(file.read_bytes(), type=StoredEnvironment)
        return found

    def make_room(self, size: int, unwritten: int) -> None:
        """Evict for a new environment of `size`, for which `unwritten` bytes must still be free. Raises BuildError."""
        entries = list(_scan(self.folder))
        if size + (used := sum(entry.size for entry in entries if entry.protected_until == IN_USE)) > self.bytes_max:
            others = f", running jobs use {rough_size(used)}," if used else ""
            limit = rough_size(self.bytes_max)
            raise BuildError(f"it takes {rough_size(size)}{others} and `meshwit up --environments` allows {limit}")
        evict(entries, self.bytes_max - size)
        while missing := self._shortfall(unwritten):  # one at a time: with shared files, sizes overstate what is freed
            entries = list(_scan(self.folder))
            if not evict(entries, sum_sizes(entries) - 1):
                raise BuildError(f"{DISK_FULL}: {rough_size(missing)} more must be free")

    def commit(self, recipe: EnvironmentRecipe) -> None:
        """Mark a built environment as complete. Raises BuildError and OSError."""
        folder = self.folder / recipe.key
        size = sum(os.lstat(os.path.join(at, name)).st_size for at, _, names in os.walk(folder) for name in names)
        self.make_room(size, 0)
        (folder / MANIFEST).write_bytes(msgspec.json.encode(StoredEnvironment(recipe, size)))

    def _shortfall(self, size: int) -> int:
        return max(0, size + RESERVE_BYTES - SYSTEM.free_bytes(self.folder))


def remove_environment(folder: Path) -> None:
    """Delete as much as possible; the rest counts as incomplete."""
    with contextlib.suppress(OSError):
        (folder / MANIFEST).unlink()
    shutil.rmtree(folder, ignore_errors=True)


def default_folder() -> Path:
    """Where the environments of this user are."""
    return SYSTEM.cache_folder() / "environments"


def list_entries() -> Iterator[CacheEntry]:
    """List the environments for eviction by a process that does not hold the store's lock."""
    for entry in _scan(default_folder()):
        until = max(entry.protected_until, entry.used_at + RECENT_S)
        yield entry._replace(protected_until=until, remove=_remove_between_builds)


def _scan(store: Path) -> Iterator[CacheEntry]:
    for file in store.glob(f"*/{MANIFEST}"):
        with contextlib.suppress(OSError, msgspec.MsgspecError, UnicodeDecodeError):
            yield CacheEntry(
                path=str(file.parent),
                size=msgspec.json.decode(file.read_bytes(), type=StoredEnvironment).size,
                used_at=file.stat().st_mtime,
                protected_until=IN_USE if _is_leased(file.parent) else 0.0,
                remove=_remove_unused,
            )


def _remove_between_builds(path: str) -> None:
    with Path(path).with_name("lock").open("ab") as file:
        if not SYSTEM.try_lock(file.fileno()):
            raise OSError(errno.EBUSY, "a build may be copying from the environment", path)
        _remove_unused(path)


def _remove_unused(path: str) -> None:
    if _is_leased(Path(path)):
        raise OSError(errno.EBUSY, "the environment is in use again", path)
    Path(path, MANIFEST).unlink()
    remove_environment(Path(path))


def _is_leased(folder: Path) -> bool:
    return any(map(is_locked, folder.glob("*.lease")))
