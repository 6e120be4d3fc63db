"""Keeps the copy of a worker process between its runs, so that only differences have to be written."""

import contextlib
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from meshwit.blob import BlobSource
from meshwit.workspace.copies.folder_copy import Workspace

IDLE_S: Final = 10.0
"""An unused copy is deleted after this time."""


class KeptWorkspace:
    """Keeps one workspace while runs follow each other."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._workspace: Workspace | None = None
        self._used_at = 0.0

    @contextlib.contextmanager
    def use(self, parent: Path, store: BlobSource) -> Iterator[Workspace]:
        """The workspace for one run. An error discards it."""
        with self._lock:
            if self._workspace is None or not self._workspace.is_reusable:
                self.discard()
                self._workspace = Workspace(parent, store)
                threading.Thread(target=self._expire, args=(self._workspace,), daemon=True).start()
            try:
                yield self._workspace
            except BaseException:
                self.discard()
                raise
            finally:
                self._used_at = time.monotonic()

    def discard(self) -> None:
        """Delete the workspace."""
        if self._workspace is not None:
            self._workspace.close()
            self._workspace = None

    def _expire(self, workspace: Workspace) -> None:
        while self._workspace is workspace:
            time.sleep(IDLE_S / 4)
            with self._lock:
                if time.monotonic() - self._used_at > IDLE_S:
                    self.discard()
