"""Takes the locks that a task has taken in its view, on the caller's own files."""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import sys
import time
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

_WHOLE_FILE: Final = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
_RETRY_S: Final = 0.002


@contextlib.contextmanager
def hold_file_locks(paths: Iterable[bytes], patience_s: float) -> Iterator[None]:
    """Lock existing files against both `flock` and `lockf`: all or none, so nobody deadlocks. Raises OSError."""
    until = time.monotonic() + patience_s
    while True:
        with contextlib.ExitStack() as stack:
            try:
                for path in paths:
                    _lock(path, stack)
            except BlockingIOError:
                if time.monotonic() > until:
                    raise
            else:
                yield
                return
        time.sleep(_RETRY_S)


def _lock(path: bytes, stack: contextlib.ExitStack) -> None:
    is_writable = os.path.isfile(path) and os.access(path, os.W_OK)
    stack.callback(os.close, descriptor := os.open(path, (os.O_RDWR if is_writable else os.O_RDONLY) | os.O_NONBLOCK))
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    if is_writable:
        with contextlib.suppress(PermissionError):  # NFS has one kind of lock, which is now held
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _WHOLE_FILE)
