"""Holds the real locks of tasks in views, on the caller's device."""

import contextlib
import errno
import os
import sys
import threading
import time
from collections.abc import Callable, Hashable, Iterable
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.file_locks import lock_by_name

WAIT_S: Final = 0.3
"""A request is answered after this time at the latest, so that a task which was killed stops waiting."""
RETRY_S: Final = 0.002


class HeldLocks:
    """Locks by their owners and paths. Thread-safe."""

    def __init__(self) -> None:
        self._held: dict[tuple[Hashable, bytes], contextlib.ExitStack] = {}
        self._lock = threading.Lock()

    def try_lock(self, owner: Hashable, path: bytes) -> bool:
        """Take a lock if it is free, and return whether the owner has it. Raises OSError."""
        with self._lock:
            if (owner, path) not in self._held and (lock := lock_by_name(path)) is not None:
                self._held[owner, path] = lock
            return (owner, path) in self._held

    def lock(self, owner: Hashable, path: bytes) -> None:
        """Wait a moment for a lock. Raises OSError, with EAGAIN if it stays taken."""
        until = time.monotonic() + WAIT_S
        while not self.try_lock(owner, path):
            if time.monotonic() > until:
                raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            time.sleep(RETRY_S)

    def unlock(self, is_owner: Callable[[Hashable], bool], paths: Iterable[bytes] = ()) -> None:
        """Release these locks of some owners; without paths, all of theirs."""
        paths = set(paths)
        with self._lock:
            for key in [key for key in self._held if is_owner(key[0]) and (key[1] in paths or not paths)]:
                self._held.pop(key).close()
