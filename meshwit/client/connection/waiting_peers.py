"""Find and stop background peers awaiting admission, which have no control API yet.

Each has a `waiting-<pid>.json` in the home folder. It includes the process start time, since PIDs are reused.
"""

import contextlib
import os
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import remove_file
from meshwit.system.home import default_folder

if TYPE_CHECKING:
    import logging

    import psutil
else:
    logging, psutil = lazy_module("logging"), lazy_module("psutil")

ENDED_WITHIN_S: Final = 5.0


class WaitingNote(msgspec.Struct, frozen=True):
    """The content of the file."""

    pid: int
    started_at: float


def note(home: Path) -> None:
    """Write the file of this process."""
    with contextlib.suppress(OSError):  # the process waits without a file
        home.mkdir(parents=True, exist_ok=True)
        content = msgspec.json.encode(WaitingNote(os.getpid(), SYSTEM.process_started_at()))
        _file(home, os.getpid()).write_bytes(content)


def forget(home: Path) -> None:
    """Remove the file of this process."""
    with contextlib.suppress(OSError):
        remove_file(_file(home, os.getpid()))


def list_waiting(home: Path) -> list[psutil.Process]:
    """The processes that wait. Files of processes that are gone are removed."""
    found = []
    for path in sorted(home.glob("waiting-*.json")):
        process = None
        with contextlib.suppress(OSError, msgspec.DecodeError, psutil.Error):
            content = msgspec.json.decode(path.read_bytes(), type=WaitingNote)
            one = psutil.Process(content.pid)
            is_same = abs(SYSTEM.process_started_at(one.pid) - content.started_at) < 1
            if is_same and one.status() != psutil.STATUS_ZOMBIE:
                process = one
        if process is not None:
            found.append(process)
        else:
            with contextlib.suppress(OSError):
                path.unlink(missing_ok=True)
    return found


@cache
def warn_awaiting_admission() -> None:
    """Warn once per process that it works alone despite `meshwit up`."""
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: a user without a home
        if list_waiting(default_folder()):
            logging.getLogger(__name__).warning(
                "this device works alone: its peer is still waiting to join a mesh (on a member: meshwit approve)"
            )


def end_waiting(home: Path) -> int:
    """End the processes that wait; returns their number."""
    found = list_waiting(home)
    for process in found:
        with contextlib.suppress(psutil.Error):
            process.terminate()
    for process in psutil.wait_procs(found, ENDED_WITHIN_S)[1]:
        with contextlib.suppress(psutil.Error):
            process.kill()
    list_waiting(home)  # removes their files
    return len(found)


def _file(home: Path, pid: int) -> Path:
    return home / f"waiting-{pid}.json"
