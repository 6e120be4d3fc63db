"""Keeps the runs of different supervisors, and those without one, from working in a folder at the same time.

A supervisor holds the lock for all its runs. But it may be killed while they go on, so each also holds one of its own.
"""

import contextlib
import glob
import uuid
from collections.abc import Iterator
from pathlib import Path

from meshwit.workspace.commits.journal_folders import hold_lock, lock_path


@contextlib.contextmanager
def hold_folder(folder: Path, purpose: str) -> Iterator[None]:
    """Wait for a folder's lock, and for the runs of its earlier holders. Raises OSError."""
    with hold_lock(path := lock_path(folder, purpose)):
        for of_run in list(path.parent.glob(f"{glob.escape(path.name)}-*")):
            with _hold_once(of_run):
                pass
        yield


def mark_run(folder: Path, purpose: str) -> contextlib.AbstractContextManager[None]:
    """Surrounds a run for which a supervisor holds the folder. Raises OSError."""
    return _hold_once(lock_path(folder, f"{purpose}-{uuid.uuid4().hex}"))


@contextlib.contextmanager
def _hold_once(path: Path) -> Iterator[None]:
    try:
        with hold_lock(path):
            yield
    finally:
        with contextlib.suppress(OSError):
            path.unlink()
