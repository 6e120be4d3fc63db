"""Locates the journals of changes, and the locks that let one process at a time change a folder.

A peer, the processes that it starts and the user's commands must agree on these places, although their variables
differ. So a peer notes its choice in its home, and every process that uses this home follows the note.
"""

import contextlib
import hashlib
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.files.atomic_write import write_private
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.home import HOME_VARIABLE, default_folder, find_homes

_platformdirs = lazy_module("platformdirs")

LOCATION_FILE: Final = "undo-location"
_LOCK_POLL_S: Final = 0.001, 0.005
"""The first and the longest pause. Most changes take about a millisecond."""


def undo_folder() -> Path:
    """Return the folder for this user's new journals."""
    with contextlib.suppress(OSError, ValueError):
        noted = Path(os.fsdecode((default_folder() / LOCATION_FILE).read_bytes()))
        if noted.is_absolute() and os.access(noted, os.W_OK):  # the home may have been moved from another account
            return noted
    return _choose_by_variables()


def list_undo_folders() -> list[Path]:
    """Return all folders that may hold journals. Those of stored deliveries may be in the home."""
    folders = undo_folder(), _choose_by_variables(), default_folder() / "undo"
    return list({os.path.realpath(folder): folder for folder in folders}.values())


def share_undo_folder(home: Path) -> None:
    """Make all processes that use a starting peer's home keep their journals where that peer does."""
    folder = _choose_by_variables() if home == default_folder() else undo_folder()
    with contextlib.suppress(OSError):  # a peer also starts on a full disk
        if folder == home / "undo":
            (home / LOCATION_FILE).unlink(missing_ok=True)
        else:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            write_private(home / LOCATION_FILE, os.fsencode(folder))


def _choose_by_variables() -> Path:
    if os.environ.get(HOME_VARIABLE, "").strip():
        return next(find_homes()) / "undo"
    return Path(_platformdirs.user_state_dir("meshwit", False), "undo")


def folder_key(folder: Path) -> str:
    """Return what stands for a folder in the names of its journals and locks."""
    return hashlib.sha256(os.fsencode(os.path.realpath(folder))).hexdigest()[:16]


def journal_path(folder: Path, job: str) -> Path:
    """Return the folder with the journal of a job's changes to a folder."""
    return undo_folder() / f"{re.sub(r'[^A-Za-z0-9-]', '_', job)[:64]}.{folder_key(folder)}"


def lock_path(folder: Path, purpose: str = "changes") -> Path:
    """Return the lock file for a folder."""
    return undo_folder() / "locks" / f"{folder_key(folder)}.{purpose}"


def journal_lock_path(journal: Path) -> Path:
    """Return the lock file for the folder that a journal belongs to."""
    return journal.parent / "locks" / f"{journal.suffix[1:]}.changes"


@contextlib.contextmanager
def hold_lock(path: Path) -> Iterator[BinaryIO]:
    """Wait for a lock file, and yield it. Raises OSError."""
    if not path.parent.is_dir():
        path.parent.parent.mkdir(0o700, parents=True, exist_ok=True)
        path.parent.mkdir(exist_ok=True)
    with open(open_descriptor(path, os.O_RDWR | os.O_CREAT), "r+b", 0) as file:
        pause_s = _LOCK_POLL_S[0]
        while not SYSTEM.try_lock(file.fileno()):
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, _LOCK_POLL_S[1])
        yield file
