"""A lock between processes that the system releases when its holder dies.

The package `filelock` does not fit. On Windows it locks a file's first byte, which then cannot be read, so it cannot
replace `SYSTEM.try_lock`. And with both in use, their locks would not exclude each other.
"""

import errno
import os
from pathlib import Path
from typing import Final

from meshwit.peer.trust.errors import TrustError
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor

LOCK_FILE: Final = "lock"
"""In the folder of a profile."""


class FileLock:
    """A held lock on a file; made by `take`."""

    def __init__(self, handle: int) -> None:
        self._handle: int | None = handle

    @classmethod
    def take(cls, path: Path) -> FileLock | None:
        """The lock; None if another process, or another holder in this one, has it. Raises TrustError."""
        try:
            handle = open_descriptor(path, os.O_RDWR | os.O_CREAT)
        except OSError as error:
            protected = error.errno == errno.EROFS
            hint = "set MESHWIT_HOME to another folder" if protected else "does it belong to another user?"
            raise TrustError(f"{path} cannot be opened ({error.strerror})", hint) from error
        try:
            if SYSTEM.try_lock(handle):
                return cls(handle)
        except OSError as error:
            os.close(handle)
            raise TrustError(
                f"{path} cannot be locked ({error.strerror})", "keep MESHWIT_HOME on a local disk"
            ) from error
        os.close(handle)
        return None

    @classmethod
    def is_free(cls, path: Path) -> bool:
        """True if nobody has the lock. A process that ends keeps it until the last of its threads has."""
        lock = cls.take(path)
        if lock is not None:
            lock.release()
        return lock is not None

    def release(self) -> None:
        """Releases the lock; a second call does no harm. The file stays, since removing it would be a race."""
        if self._handle is not None:
            os.close(self._handle)
            self._handle = None

    @property
    def held(self) -> bool:
        """True until `release`."""
        return self._handle is not None
