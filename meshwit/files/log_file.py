"""Rotating log for a peer that may run for months: two size-limited files, the older with the suffix `.1`."""

import contextlib
import io
import os
import threading
from pathlib import Path
from typing import Final

from meshwit.system.disks.descriptors import open_descriptor

LOG_BYTES_MAX: Final = 1024 * 1024
_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_APPEND


class LogFile(io.TextIOBase):
    """Replaces stdout and stderr. Never raises: a full disk must not stop a peer.

    Args:
        path: the newer file; messages are appended to it.
        bytes_max: limit for each file.
    """

    def __init__(self, path: Path, bytes_max: int = LOG_BYTES_MAX) -> None:
        self._path = path
        self._bytes_max = bytes_max
        self._lock = threading.Lock()

    def move(self, path: Path) -> None:
        """Continue in another file."""
        with self._lock:
            self._path = path

    @property
    def path(self) -> Path:
        """The current file."""
        return self._path

    def writable(self) -> bool:
        """True."""
        return True

    def write(self, text: str) -> int:
        """Append the text. The file is opened for each text, so that it can be moved or removed in between."""
        with self._lock, contextlib.suppress(OSError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            if self._path.exists() and self._path.stat().st_size > self._bytes_max:
                with contextlib.suppress(PermissionError):  # a reader on Windows; the next write tries again
                    self._path.replace(self._path.with_name(f"{self._path.name}.1"))
            descriptor = open_descriptor(self._path, _FLAGS)
            with open(descriptor, "a", encoding="utf-8", errors="backslashreplace") as file:
                file.write(text)
        return len(text)
