"""Directories of a running process in memory or on disk, and the removal of those that dead processes left behind.

A pool shares its directory with its worker processes, and a peer another with the peers of its device.
"""

import contextlib
import os
import re
import shutil
import tempfile
import weakref
from pathlib import Path
from types import TracebackType
from typing import Final

import psutil

from meshwit.system import SYSTEM

NAME: Final = re.compile(r"meshwit-exec-(\d+)-(\d+)-\w+")
ROOM_BYTES_MIN: Final = 256 << 20
SCRATCH_VARIABLE: Final = "MESHWIT_SCRATCH"


class ProcessDirectory:
    """A directory of this process that only its user may enter. It is removed with the process, or if that was killed,
    by the next one that makes a directory beside it.

    Except on Windows it is locked. So other processes see that it is in use, also after a step of the clock, and the
    cleaner of temporary files leaves it (tmpfiles.d(5)).

    Attributes:
        path: of the directory.
    """

    def __init__(self, root: Path) -> None:
        """Create it in `root`, and remove those of dead processes there. Raises OSError."""
        sweep(root)
        self.path = Path(tempfile.mkdtemp(prefix=_prefix(), dir=root))
        self._lock()

    def restore(self) -> None:
        """Make the directory again, empty, if it was removed, as at the end of a session by logind.conf(5)
        (`RemoveIPC`). Raises OSError."""
        if not self.path.exists():
            self._unlock()
            self.path.mkdir(mode=0o700)
            self._lock()

    def remove(self) -> None:
        """Remove the directory and all in it, without errors."""
        self._remove()

    def __enter__(self) -> Path:
        """The path; the directory is removed at the end of the block."""
        return self.path

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Remove it."""
        self.remove()

    def _lock(self) -> None:
        self._handle = _acquire_lock(self.path)
        self._remove = weakref.finalize(self, _remove, self.path, self._handle)

    def _unlock(self) -> None:
        self._remove.detach()
        if self._handle is not None:
            os.close(self._handle)


def _remove(path: Path, handle: int | None) -> None:
    _remove_tree(path)
    if handle is not None:
        os.close(handle)


def _remove_tree(path: Path) -> None:
    """Also removes what a task made read-only."""
    shutil.rmtree(path, ignore_errors=True)
    if os.path.islink(path):
        return
    for folder, folders, files in os.walk(path):
        for name in folders if SYSTEM.can_remove_open_files else folders + files:  # Windows keeps read-only files
            if not os.path.islink(inner := os.path.join(folder, name)):
                with contextlib.suppress(OSError):
                    os.chmod(inner, 0o700)
    shutil.rmtree(path, ignore_errors=True)


def scratch_root() -> Path:
    """The folder for the files of tasks: `MESHWIT_SCRATCH`, or the first one that `suits_tasks`.

    The usual temporary folder comes last, because macOS and Windows delete old files there, and copies look old. The
    cache is not first, because a program that searches its parent folders would find the settings in the home folder.

    Raises:
        OSError: `MESHWIT_SCRATCH` cannot be created.
    """
    if chosen := os.environ.get(SCRATCH_VARIABLE):
        (root := Path(chosen).absolute()).mkdir(parents=True, exist_ok=True)
        return root
    cache = SYSTEM.cache_folder() / "scratch" / SYSTEM.host_name()  # machines may share a home folder
    temporary = Path(tempfile.gettempdir())
    folders = SYSTEM.preserved_folder(), cache, temporary
    for folder in folders:
        if folder is cache:
            with contextlib.suppress(OSError):
                cache.mkdir(parents=True, exist_ok=True)
        if suits_tasks(folder):
            return folder
    return min(filter(_is_usable, folders), key=SYSTEM.is_in_memory, default=temporary)


def suits_tasks(folder: Path) -> bool:
    """Whether a folder is on a local disk, on which this user can write and run programs."""
    return _is_usable(folder) and not (SYSTEM.is_in_memory(folder) or SYSTEM.is_on_network(folder))


def _is_usable(folder: Path) -> bool:
    return os.access(folder, os.W_OK) and SYSTEM.allows_programs(folder)


def memory_root() -> Path:
    """A folder whose files are in memory, if it has enough room; else the folder for temporary files."""
    shm = SYSTEM.memory_folder
    if shm is not None and os.access(shm, os.W_OK):
        with contextlib.suppress(OSError):
            if shutil.disk_usage(shm).free >= ROOM_BYTES_MIN:
                return shm
    return Path(tempfile.gettempdir())


def sweep(root: Path) -> None:
    """Remove directories whose process is gone."""
    with contextlib.suppress(OSError):
        for path in root.iterdir():
            found = NAME.fullmatch(path.name)
            if found is not None and not _is_alive(path, int(found[1]), int(found[2])):
                _remove_tree(path)


def _prefix() -> str:
    """Prefix for this process's directories. It lets `sweep` detect that the process is gone."""
    return f"meshwit-exec-{os.getpid()}-{int(SYSTEM.process_started_at() * 1000)}-"


def _is_alive(path: Path, pid: int, created_ms: int) -> bool:
    """True if the process of that directory lives.

    The creation time separates it from a later process with the same pid. On Linux that time moves with the clock, and
    then the lock counts.
    """
    try:
        same = abs(int(SYSTEM.process_started_at(pid) * 1000) - created_ms) < 1000
    except psutil.NoSuchProcess:
        same = False  # or it is in another container
    except psutil.Error:
        return True
    return same or _is_locked(path)


def _acquire_lock(path: Path) -> int | None:
    """A handle that holds the lock of a directory; None where there are no such locks."""
    handle = None
    with contextlib.suppress(OSError):  # a file system without locks
        handle = SYSTEM.open_folder(path)
        if handle is not None and SYSTEM.try_lock(handle):
            return handle
    if handle is not None:
        os.close(handle)
    return None


def _is_locked(path: Path) -> bool:
    handle = None
    try:
        handle = SYSTEM.open_folder(path)
        return handle is not None and not SYSTEM.try_lock(handle)
    except FileNotFoundError:
        return False
    except OSError:  # of another user
        return True
    finally:
        if handle is not None:
            os.close(handle)
