"""Tracks which part of a journal may not have reached the disk yet.

The transactions that a process makes within `SYNC_AFTER_S` form a group. Before the first of them, the process creates
a durable marker file, and locks it. A thread then syncs the whole group at once, and removes the marker. So a marker
that nobody has locked shows that its process was killed or lost power, and says which records recovery must check.

A marker is named `JOURNAL.OFFSET-RANDOM`, or `JOURNAL.undo-RANDOM`. It lists the folders in which files were staged.
"""

import atexit
import contextlib
import os
import re
import threading
import uuid
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_replacement import remove_file

SYNC_AFTER_S: Final = 1.0
"""A power cut can cost the new files of this period. A shorter one makes quick runs wait for the disk more often."""
_FOLDER: Final = "unsettled"
_NAME: Final = re.compile(r"(.+\.(\w+))\.(\d+|undo)-\w+")
_open_groups: Final[dict[str, SyncGroup]] = {}


class GroupMarker(NamedTuple):
    """The marker of a group whose records begin at `offset`. An undo can concern any record."""

    path: Path
    journal: Path
    offset: int
    is_undo: bool

    def is_abandoned(self) -> bool:
        """Return whether its process has ended without syncing the group. Call it with the folder locked."""
        try:
            with self.path.open("r+b", 0) as file:
                # Its owner may have finished and removed it between the `open` and the lock.
                return SYSTEM.try_lock(file.fileno()) and self.path.exists()
        except FileNotFoundError, PermissionError:  # Windows refuses to open a file that is being removed
            return False

    def list_staging_folders(self) -> list[bytes]:
        """Return the folders that may hold staged files of the group."""
        try:
            return list(set(self.path.read_bytes().split(b"\0")[:-1]))
        except FileNotFoundError:
            return []


def list_markers(undo_folder: Path, folder_key: str = "", *, with_own: bool = False) -> list[GroupMarker]:
    """Return the markers of one folder, or of all. Those of this process are left out unless `with_own` is set."""
    try:
        names = os.listdir(os.path.join(undo_folder, _FOLDER))
    except OSError:
        return []
    markers = []
    for name in names:
        if (with_own or name not in _open_groups) and (parts := _NAME.fullmatch(name)) and folder_key in ("", parts[2]):
            is_undo = parts[3] == "undo"
            offset = 0 if is_undo else int(parts[3])
            markers.append(GroupMarker(undo_folder / _FOLDER / name, undo_folder / parts[1], offset, is_undo))
    return markers


class SyncGroup:
    """Transactions of this process that are synced together. Create it with the folder locked. Raises OSError.

    Args:
        offset: that of its first record; None for an undo.
        sync: makes the group durable. If it raises OSError, the marker stays for recovery.

    Attributes:
        in_use: is held during each transaction, which joins the group only if that `is_open`.
        additions: counts the transactions that only create files.
    """

    def __init__(self, journal: Path, offset: int | None, sync: Callable[[], object]) -> None:
        self.in_use, self.is_open, self.is_undo, self.additions = threading.Lock(), True, offset is None, 0
        self._sync, self._closing = sync, threading.Lock()
        self._staging_folders: set[bytes] = set()
        name = f"{journal.name}.{'undo' if offset is None else offset}-{uuid.uuid4().hex[:12]}"
        self._path = journal.parent / _FOLDER / name
        self._path.parent.mkdir(exist_ok=True)
        self._file = self._path.open("ab", 0)
        _open_groups[name] = self
        self._timer = threading.Timer(SYNC_AFTER_S, self.close)
        self._timer.name, self._timer.daemon = "meshwit sync", True
        # Nobody can have taken the new marker for abandoned, since that test needs the folder's lock.
        SYSTEM.try_lock(self._file.fileno())
        sync_paths([self._path.parent])
        with contextlib.suppress(RuntimeError):  # Python is exiting, and then closes all groups
            self._timer.start()

    def note_staged(self, staged: Iterable[bytes], *, durable: bool) -> None:
        """Note where files are about to be staged, so that recovery finds those that never get a record."""
        if new := set(map(os.path.dirname, staged)) - self._staging_folders:
            self._file.write(b"".join(folder + b"\0" for folder in new))
            self._staging_folders |= new
            if durable:
                sync_paths([self._path])

    def close(self) -> None:
        """Sync the group and remove its marker. Never call it with the folder locked."""
        self._timer.cancel()
        with self._closing:
            if self._file.closed:
                return
            # This waits for a running transaction. Later ones start a new group, and need not wait for the sync.
            with self.in_use:
                self.is_open = False
            with contextlib.suppress(OSError), self._file:
                self._sync()
                if not SYSTEM.can_remove_open_files:
                    self._file.close()
                remove_file(self._path)
                sync_paths([self._path.parent])
            del _open_groups[self._path.name]

    def leave_to_parent(self) -> None:
        """Drop the group in a forked child, which must not keep the marker locked."""
        # The thread that may have held the old lock does not exist in the child.
        self.in_use, self.is_open = threading.Lock(), False
        self._file.close()


@atexit.register
def sync_all_groups() -> None:
    """Wait until all transactions of this process are durable. Never call it with a folder locked."""
    for group in list(_open_groups.values()):
        group.close()


def _leave_all_to_parent() -> None:
    while _open_groups:
        _open_groups.popitem()[1].leave_to_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_all_to_parent)
