"""Hard-link files, or copy them if the target is on another disk. Adapter."""

from __future__ import annotations

import contextlib
import queue
import shutil
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from meshwit.files.atomic_write import whole_file
from meshwit.system import SYSTEM

SPARE_BYTES: Final = 1 << 30
"""A copy is skipped unless it leaves this much disk space free."""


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
        except (FileExistsError, FileNotFoundError):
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
        with source.open("rb") as old, whole_file(name) as new:
            shutil.copymode(source, new.name)
            shutil.copyfileobj(old, new)
        if not is_wanted():
            name.unlink()
