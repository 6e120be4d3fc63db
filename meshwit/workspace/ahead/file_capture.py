"""Adds the files of a running training to its job's change log, from which another device can restart it."""

import contextlib
import os
import stat
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil

from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.ahead.change_log import ChangeLog
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.folder_listing import Audience, FolderListing, is_internal_name
from meshwit.workspace.paths import status_of

LOGS_PREFIX: Final = ".meshwit-train-"
SCAN_S: Final = 1.0
SCAN_SHARE_MAX: Final = 0.1
FREQUENT_BYTES_MAX: Final = 200 * 10**6
LOSS_SHARE_MAX: Final = 0.2
"""Every recorded version stays with the job. So beyond `FREQUENT_BYTES_MAX`, the pause is this share of the time so
far, and the number of versions grows with its logarithm."""


class FileCapture:
    """Scans the folder of a training during one leader's term, and logs what changes. Methods raise OSError."""

    def __init__(self, log: ChangeLog) -> None:
        self._log = log
        # An interrupted term may have written files that it never logged. Leaving those out makes them count as new.
        periods = log.list_busy_periods()
        self._known = {
            path: (status.st_size, status.st_mtime_ns)
            for path, status in _walk(log.folder)
            if not any(SYSTEM.changed_at_ns(status) in period for period in periods)
        }
        self._hidden = {path for path in self._known if "/." in f"/{path}"}
        self._is_ignored = FolderListing(log.folder, Audience.OWNER).is_ignored
        self._stored_bytes = 0
        self._has_ended = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Record changes during the block, and all that is left at its end unless it is interrupted."""
        alive = self._log.begin_busy_period()
        threads = [
            threading.Thread(target=self._scan_repeatedly),
            threading.Thread(target=self._send_heartbeats, args=(alive,)),
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._has_ended.set()
            for thread in threads:
                thread.join()
        self._capture(is_last=True)
        # The log is complete now. After an interruption the file stays, and its time marks the end of the period.
        alive.unlink()

    def _send_heartbeats(self, alive: Path) -> None:
        while not self._has_ended.wait(SCAN_S):
            with contextlib.suppress(OSError):
                os.utime(alive)

    def _scan_repeatedly(self) -> None:
        began, pause_s = time.monotonic(), SCAN_S
        while not self._has_ended.wait(pause_s):
            scan_began, before = time.monotonic(), self._stored_bytes
            with contextlib.suppress(OSError):  # a file is changing, so the next round gets it
                self._capture(is_last=False)
            pause_s = max(SCAN_S, (time.monotonic() - scan_began) / SCAN_SHARE_MAX)
            if self._stored_bytes > max(before, FREQUENT_BYTES_MAX):
                pause_s = max(pause_s, LOSS_SHARE_MAX * (time.monotonic() - began))

    def _capture(self, *, is_last: bool) -> None:
        folder, versions = self._log.folder, _list_versions(self._log.folder)
        changed = {path: version for path, version in versions.items() if self._known.get(path) != version}
        if changed and not is_last:
            unfinished = _list_unfinished()
            changed = {path: changed[path] for path in changed if str(folder / path) not in unfinished}
        size = sum(size for size, _ in changed.values())
        if not (is_last or (changed and self._log.has_room(size))):
            return
        gone = self._known.keys() - versions.keys()
        if is_last or all(versions[path] == self._known.get(path) for path in versions.keys() - changed.keys()):
            removed = gone
        else:  # an old checkpoint stays while a newer one is being written
            removed = set()
        private = {os.fsencode(path) for path in changed if path in self._hidden or self._is_ignored(path)}
        self._log.capture(map(os.fsencode, sorted({*changed, *removed})), withheld=private)
        self._known = {path: version for path, version in (self._known | changed).items() if path not in removed}
        self._stored_bytes += size


def _list_versions(folder: Path) -> dict[str, tuple[int, int]]:
    return {path: (status.st_size, status.st_mtime_ns) for path, status in _walk(folder)}


def _walk(folder: Path) -> Iterator[tuple[str, os.stat_result]]:
    """The files and links that can be outputs."""
    waiting, own = [""], {*find_homes(), undo_folder(), SYSTEM.cache_folder()}
    for prefix in waiting:
        with contextlib.suppress(OSError):
            for name in os.listdir(folder / prefix):
                is_skipped = name in (".git", BYTECODE_FOLDER) or name.startswith(LOGS_PREFIX) or is_internal_name(name)
                if is_skipped or (status := status_of(file := folder / prefix / name)) is None:
                    continue
                if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
                    yield prefix + name, status
                elif stat.S_ISDIR(status.st_mode) and file not in own and not (file / "pyvenv.cfg").exists():
                    waiting.append(f"{prefix}{name}/")


def _list_unfinished() -> set[str]:
    """The files that a process of the peer is writing. Any prefix of an appended file is usable."""
    found: set[str] = set()
    for process in SYSTEM.descendants(os.getppid()):
        with contextlib.suppress(psutil.Error):
            found.update(file.path for file in SYSTEM.list_open_files(process) if file.mode in ("w", "r+"))
    return found
