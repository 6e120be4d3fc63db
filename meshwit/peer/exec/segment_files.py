"""The files behind segments of shared memory. Adapter."""

from __future__ import annotations

import contextlib
import mmap
import os
import threading
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

shutil = lazy_module("shutil")

_LARGE_BYTES: Final = 32 * 1024 * 1024
"""The system takes some 10 ms to free the pages of such a file."""


class SegmentFiles:
    """The files of one folder, by their names."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._unremoved: set[str] = set()

    def names(self, pattern: str) -> list[str]:
        """The files that match a pattern."""
        try:
            return [path.name for path in self._directory.glob(pattern)]
        except OSError:
            return []

    def exists(self, name: str) -> bool:
        """True if a file is there."""
        return os.path.exists(self._directory / name)

    def free_bytes(self) -> int:
        """Free space in bytes. Raises OSError."""
        return int(shutil.disk_usage(self._directory).free)

    def create(self, name: str, data: memoryview) -> None:
        """Create an owner-only file. Raises OSError, leaving no file behind."""
        (self._directory / name).touch(0o600, exist_ok=False)
        try:
            self.write(name, 0, data)
        except OSError:
            self.remove(name)
            raise

    def write(self, name: str, at: int, data: memoryview) -> None:
        """Write into a file. Raises OSError."""
        with (self._directory / name).open("r+b") as file:
            file.seek(at)
            file.write(data)

    def mapped(self, name: str) -> mmap.mmap:
        """Map a file. Raises OSError, or ValueError if it is empty."""
        with (self._directory / name).open("r+b") as file:
            return mmap.mmap(file.fileno(), 0, **SYSTEM.file_mapping_options)

    def remove(self, name: str) -> None:
        """Remove a file. Windows refuses while another process maps it; then a later call does it."""
        self._unremoved.add(name)
        for one in list(self._unremoved):
            with contextlib.suppress(OSError):
                _unlink(self._directory / one)
                self._unremoved.discard(one)


def _unlink(path: Path) -> None:
    """The pages of a large file are freed by the thread that closes it last."""
    last = None
    with contextlib.suppress(OSError):
        if SYSTEM.can_remove_open_files and path.stat().st_size > _LARGE_BYTES:
            last = os.open(path, os.O_RDONLY)
    try:
        path.unlink(missing_ok=True)
    finally:
        if last is not None:
            try:
                threading.Thread(target=os.close, args=(last,), daemon=True).start()
            except RuntimeError:  # interpreter shutdown
                os.close(last)
