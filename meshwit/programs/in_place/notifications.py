"""Learns what changes in a folder, from the system's notifications.

They arrive late, but in order. So to know that all have arrived, we create a file and wait for its own notification, as
Watchman does with its cookies. That also shows whether the disk sends any: network drives may not.
"""

import contextlib
import os
import threading
from pathlib import Path
from typing import Final, NamedTuple

from watchdog import events

from meshwit.system.disks.change_observers import WRITE_EVENT, make_observer
from meshwit.system.file_replacement import remove_file
from meshwit.workspace.folder_listing import is_internal_name, staging_name

ARRIVAL_S_MAX: Final = 10.0
"""After this time without any notification, the awaited one counts as lost."""
_WANTED: Final[list[type[events.FileSystemEvent]]] = [
    events.FileCreatedEvent,
    events.FileDeletedEvent,
    WRITE_EVENT,
    events.FileMovedEvent,
    events.DirCreatedEvent,
    events.DirDeletedEvent,
    events.DirMovedEvent,
    events.EventsLostEvent,
]


class Changes(NamedTuple):
    """The relative paths that have changed, and whether there may be others."""

    paths: list[str]
    is_incomplete: bool


class FolderWatch(events.FileSystemEventHandler):
    """Watches a folder and all below it. Close it after use. Raises OSError if the system cannot.

    Args:
        folder: free of symbolic links.
    """

    def __init__(self, folder: str) -> None:
        self._folder, self._prefix = folder, os.path.join(folder, "")
        self._arrival = threading.Condition()
        self._paths: dict[str, None] = {}
        self._is_incomplete = self._is_deaf = False
        self._cookie, self._count, self._began_ns = "", 0, 0
        self._observer = make_observer()
        try:
            self._observer.schedule(self, folder, recursive=True, event_filter=_WANTED)
            self._observer.start()
            # Windows begins to watch only a moment later, so the first cookies may go unnoticed.
            if not any(self._await_cookie(ARRIVAL_S_MAX / 50) for _ in range(10)):
                raise OSError("its disk sends no notifications")
        except BaseException:
            self.close()
            raise

    def take_changes(self) -> Changes:
        """Return all that has changed since the last call. Only one thread at a time may call it."""
        try:
            self._is_deaf = self._is_deaf or not self._await_cookie(ARRIVAL_S_MAX)
        except OSError:
            self._is_deaf = True
        with self._arrival:
            changes = Changes(list(self._paths), self._is_incomplete or self._is_deaf)
            self._paths, self._is_incomplete = {}, False
        return changes

    def close(self) -> None:
        """Stop watching."""
        self._observer.stop()
        with contextlib.suppress(RuntimeError):  # it has not started
            self._observer.join()

    def dispatch(self, event: events.FileSystemEvent) -> None:
        """Receive a notification from watchdog."""
        is_unwritten = isinstance(event, events.FileClosedEvent) and self._is_older(event.src_path)
        with self._arrival:
            self._count += 1
            if is_unwritten:
                return
            if isinstance(event, events.EventsLostEvent):
                self._is_incomplete, self._cookie = True, ""  # it may be among them
            for file in map(os.fsdecode, filter(None, (event.src_path, event.dest_path))):
                path = file[len(self._prefix) :].replace(os.sep, "/")
                if path == self._cookie:
                    self._cookie = ""
                elif path and not (_is_nameless(file) or any(map(is_internal_name, filter(None, path.split("/"))))):
                    self._paths[path] = None
            if not self._cookie:
                self._arrival.notify()

    def _is_older(self, file: bytes | str) -> bool:
        """Whether a file is as before the watch began, such as a database that runs open for writing but only read."""
        try:
            return os.lstat(file).st_ctime_ns < self._began_ns
        except OSError:
            return False

    def _await_cookie(self, silence_s: float) -> bool:
        with self._arrival:
            self._cookie = staging_name()
            cookie = Path(self._folder, self._cookie)
        cookie.touch()
        try:
            self._began_ns = self._began_ns or cookie.stat().st_mtime_ns  # by the disk's own clock
            with self._arrival:
                count = -1
                while self._cookie and count != self._count:
                    count = self._count
                    self._arrival.wait_for(lambda: not self._cookie, silence_s)
                return not self._cookie
        finally:
            remove_file(cookie)


def _is_nameless(file: str) -> bool:
    """Linux reports a file from `O_TMPFILE`, which no other process can find, under the number of its inode."""
    name = os.path.basename(file)
    return name.startswith("#") and name[1:].isdecimal() and not os.path.lexists(file)
