"""The stores whose folders cannot be recreated, and are therefore kept for a promised time."""

import contextlib
import errno
import math
import os
import shutil
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.eviction import DAY_S, IN_USE, CacheEntry, is_locked, scan_files

LOCK_FILE: Final = "lock"
"""A folder stays beyond its time while a process holds this file in it."""


class KeptFolders(NamedTuple):
    """The folders that match `pattern` in the folder `name`. Each is protected for `days` after its last change.

    Attributes:
        expires: if False, a folder then stays until its space is needed.
    """

    name: str
    days: int
    pattern: str = "*"
    expires: bool = True

    def list_entries(self, parents: Iterable[Path]) -> Iterator[CacheEntry]:
        """Yield an entry for each such folder below these parents."""
        for folder in (folder for parent in parents for folder in (parent / self.name).glob(self.pattern)):
            with contextlib.suppress(OSError):
                files = [status for _, status in scan_files(folder)]
                changed_at = max(status.st_mtime for status in (folder.lstat(), *files))
                until = changed_at + self.days * DAY_S
                yield CacheEntry(
                    path=str(folder),
                    size=sum(status.st_size for status in files),
                    used_at=changed_at,
                    protected_until=IN_USE if until <= time.time() and _is_held(folder / LOCK_FILE) else until,
                    expires_at=until if self.expires else math.inf,
                    remove=_remove,
                )


DETACHED_OUTPUT: Final = KeptFolders("each", days=30)
SAVED_COMMANDS: Final = KeptFolders("commands", days=30)
UPLOADS: Final = KeptFolders("uploads", days=3, pattern="*/*", expires=False)
"""A scheduled job may still read an old upload."""


def _is_held(lock: Path) -> bool:
    return lock.is_file() and is_locked(lock)


def _remove(path: str) -> None:
    shutil.rmtree(path, ignore_errors=True)
    if os.path.lexists(path):
        raise OSError(errno.ENOTEMPTY, "some files could not be deleted", path)
