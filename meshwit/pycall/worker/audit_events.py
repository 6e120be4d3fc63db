"""The audit events of Python that show a use of files or programs, by what they do."""

import os
from typing import Any, Final

PATH_COUNTS: Final[dict[str, int]] = {
    "open": 1,
    "os.listdir": 1,
    "os.scandir": 1,
    "os.remove": 1,
    "os.rmdir": 1,
    "os.mkdir": 1,
    "os.rename": 2,
    "os.link": 2,
    "os.symlink": 2,
    "os.truncate": 1,
    "os.chmod": 1,
    "os.chown": 1,
    "os.utime": 1,
    "os.chdir": 1,
    "glob.glob": 1,
    "pathlib.Path.glob": 1,
    "pathlib.Path.rglob": 1,
    "sqlite3.connect": 1,
    "shutil.rmtree": 1,
    "os.fwalk": 1,
    "_winapi.CopyFile2": 2,
}
"""The number of leading arguments that are paths, for each event that has some."""
LISTING_EVENTS: Final = frozenset({"os.listdir", "os.scandir", "glob.glob", "pathlib.Path.glob", "pathlib.Path.rglob"})
MODE_COPYING_EVENTS: Final = ("shutil.copymode", "shutil.copystat")
UNTRANSLATED_EVENTS: Final = frozenset(
    {"glob.glob", "pathlib.Path.glob", "pathlib.Path.rglob", "shutil.rmtree", "os.fwalk", *MODE_COPYING_EVENTS}
)
"""Their functions only call other file functions, so they report a path as the call spells it."""
PROGRAM_EVENTS: Final = frozenset({"subprocess.Popen", "os.system", "os.exec", "os.posix_spawn", "os.spawn"})
COORDINATING_EVENTS: Final = frozenset({"mmap.__new__", "fcntl.flock", "fcntl.lockf", "msvcrt.locking"})
READING_EVENTS: Final = LISTING_EVENTS | {*MODE_COPYING_EVENTS, "", "os.readlink", "os.chdir", "os.fwalk"}
WRITE_FLAGS: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT
"""The flags of an `open` event that allow a change."""
BY_DESCRIPTOR: Final = "meshwit.dir_fd"
"""Our own event for a path that is relative to an open folder, which Python's events do not reveal."""


def is_exclusive_lock(event: str, arguments: tuple[Any, ...]) -> bool:
    """Whether one of the `COORDINATING_EVENTS` takes such a lock. Windows has no other kind, and unlocks with 0."""
    lock_ex = 2
    return event != "mmap.__new__" and bool(arguments[1] if event == "msvcrt.locking" else arguments[1] & lock_ex)
