"""`control.json` in a profile folder: a running peer's port and token.

It grants control of the peer, so only the owner can read it. Each start creates a new token. While a member starts,
or restarts after an installation, the file has no port and clients wait.
"""

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import read_start, remove_file
from meshwit.system.home import MEMBERSHIP_FILE, default_folder, machine_folder

if TYPE_CHECKING:
    import logging

    import psutil

    from meshwit.system import start_watch
else:
    logging = lazy_module("logging")
    psutil = lazy_module("psutil")
    start_watch = lazy_module("meshwit.system.start_watch")

FILE_NAME: Final = "control.json"
PROTOCOL_HEADER: Final = "Meshwit-Protocol"
"""The header in which a client names its `PROTOCOL`."""
RELINK_VARIABLE: Final = "MESHWIT_RELINK"
"""Set while a peer restarts, to the ids of the peers that it was linked to."""
FILE_BYTES_MAX: Final = 4096
STARTS_WITHIN_S: Final = 30.0
"""A start usually takes some seconds. Commands wait longer than this only for one that keeps using the processor."""
TIME_RESOLUTION_S: Final = 2.0
"""The coarsest file systems round the time of a file by this much."""
REPORT_AFTER_S: Final = 1.0


class RuntimeFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of the file.

    Attributes:
        for_command: the peer ends with the command in which it runs.
        cache: the peer's cache folder, in the encoding of file names. Its clients exchange blobs with it there.
        root: the peer's `mount_tables.identify_root`.
        protocol: the peer's `PROTOCOL`. This field, like `port`, `token` and `pid`, is frozen.
    """

    port: int
    token: str
    pid: int
    for_command: bool = False
    cache: bytes = b""
    root: str = ""
    protocol: int = 1


def home_folder(home: Path | None = None) -> Path:
    """The configuration folder: the given one, MESHWIT_HOME, or the user's own."""
    return default_folder() if home is None else machine_folder(home)


def new_token() -> str:
    """A random token of 256 bits, as text."""
    return os.urandom(32).hex()


def write(folder: Path, content: RuntimeFile) -> None:
    """Write the file."""
    write_private(folder / FILE_NAME, msgspec.json.encode(content))


def read(folder: Path) -> RuntimeFile | None:
    """The content of the file in a profile folder; None if it is missing or invalid, or the peer starts."""
    found = _read(folder)
    return found if found is not None and found.port else None


def _read(folder: Path) -> RuntimeFile | None:
    try:
        found = msgspec.json.decode(read_start(folder / FILE_NAME, FILE_BYTES_MAX), type=RuntimeFile)
    except OSError, ValueError:
        return None
    return found if 0 <= found.port < 65536 and found.pid > 0 else None


def remove(folder: Path, content: RuntimeFile) -> None:
    """Remove the file, unless another peer has written its own by now. Never raises."""
    if _read(folder) == content:
        try:
            remove_file(folder / FILE_NAME)
        except OSError:  # a reader keeps it open; an empty file counts as missing
            with contextlib.suppress(OSError):
                os.truncate(folder / FILE_NAME, 0)


def starting_record() -> RuntimeFile:
    """What the file says while the peer of this process starts."""
    return RuntimeFile(0, "", os.getpid())


def list_running(home: Path | None = None, *, patient: bool = True) -> Iterator[tuple[Path, RuntimeFile]]:
    """The profile folders with a running peer, and their files. `patient` waits for a starting peer."""
    for folder in profile_folders(home_folder(home)):
        if patient:
            wait_for_start(folder)
        found = read(folder)
        if found is not None and SYSTEM.process_exists(found.pid):
            yield folder, found


def read_after_restart(folder: Path, before: RuntimeFile) -> RuntimeFile | None:
    """The file's new content if the peer restarted in its process; waits if it is starting."""
    wait_for_start(folder)
    found = read(folder)
    return found if found is not None and found != before and found.pid == before.pid else None


def wait_for_start(folder: Path) -> None:
    """Wait while another process starts the peer of this profile, unless that process stalls."""
    if not _is_still_starting(folder, REPORT_AFTER_S) or (found := _read(folder)) is None:
        return
    logging.getLogger(__name__).warning("waiting for the peer of this device to start")
    watch = start_watch.StartWatch(found.pid)
    watch.has_progressed()  # only what it does from now on counts
    while _is_still_starting(folder, STARTS_WITHIN_S):
        if not (is_starting(folder) and watch.has_progressed()):
            return


def is_starting(folder: Path) -> bool:
    """Whether the peer of this profile is starting. After a power cut, another process may have the recorded id."""
    found = _read(folder)
    if found is None or found.port:
        return False
    try:
        return SYSTEM.process_started_at(found.pid) <= (folder / FILE_NAME).stat().st_mtime + TIME_RESOLUTION_S
    except OSError, psutil.Error:
        return False


def _is_still_starting(folder: Path, after_s: float) -> bool:
    """Wait up to `after_s` for the end of a start, and return whether it continues."""
    until = time.monotonic() + after_s
    while (found := _read(folder)) is not None and not found.port:
        # A peer that installs an update starts its successor as a child.
        if found.pid in (os.getpid(), os.getppid()) or not SYSTEM.process_exists(found.pid):
            break
        if time.monotonic() > until:
            return True
        time.sleep(0.05)
    return False


def profile_folders(home: Path) -> list[Path]:
    """The folders of all profiles in a home folder, running or not."""
    try:
        return sorted(folder for folder in (home / "peers").iterdir() if folder.is_dir())
    except OSError:
        return []


def own_folder(home: Path) -> Path | None:
    """The profile folder of the peer that runs in this process."""
    for folder in profile_folders(home):
        found = read(folder)
        if found is not None and found.pid == os.getpid():
            return folder
    return None


def member_folder(home: Path | None = None) -> Path | None:
    """The first profile folder of this user that belongs to a member."""
    try:
        folders = profile_folders(home_folder(home))
        return next((folder for folder in folders if (folder / MEMBERSHIP_FILE).exists()), None)
    except OSError, RuntimeError:  # RuntimeError: a user without a home
        return None
