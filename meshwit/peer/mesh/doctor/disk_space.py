"""Finds the full disks among those that a peer and its tasks write to, for its notices and `meshwit doctor`."""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from meshwit.peer.control.api import Finding
from meshwit.peer.exec.shared_directory import SCRATCH_VARIABLE
from meshwit.system import SYSTEM
from meshwit.system.full_disk import full_disk, is_full

FULL_BYTES: Final = 1_000_000
"""A disk with less room is full: the records of a job do not fit any more."""
_TRIAL_BYTES: Final = 16 * 1024


def list_written_folders(home: Path, scratch: Path) -> dict[Path, str]:
    """Return the folders, each with the variable that moves it. The home has none, since it holds the identity."""
    return {home: "", scratch: SCRATCH_VARIABLE, SYSTEM.cache_folder(): "MESHWIT_CACHE"}


def lacks_room(folder: Path) -> bool:
    """Ask the system, which costs no write. Raises OSError."""
    return shutil.disk_usage(folder).free < FULL_BYTES


def refuses_files(folder: Path) -> bool:
    """Also try to write a file, which reveals quotas and a lack of inodes. Raises OSError."""
    try:
        with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
            file.write(bytes(_TRIAL_BYTES))  # on a full disk files can be created, but not filled
    except OSError as error:
        if is_full(error):
            return True
    return lacks_room(folder)


def group_full_folders(folders: Mapping[Path, str], test: Callable[[Path], bool]) -> list[dict[Path, str]]:
    """Return the folders on each disk that the test finds full. One that is missing counts for its nearest parent."""
    disks: dict[int, dict[Path, str]] = {}
    for folder, variable in folders.items():
        with contextlib.suppress(OSError):
            existing = next(filter(os.path.isdir, (folder, *folder.parents)), folder)
            if test(existing):
                disks.setdefault(existing.stat().st_dev, {})[folder] = variable
    return list(disks.values())


def describe_full_disk(folders: Mapping[Path, str]) -> Finding:
    """Return the finding for one group of `group_full_folders`. This measures the cache, which can take seconds."""
    what, _, remedy = full_disk(next(iter(folders)))
    if variables := " and ".join(filter(None, folders.values())):
        remedy += f"; or choose another disk with {variables}, and restart the peer"
    return Finding(state="fail", what=what, why=f"nothing can be written to {', '.join(map(str, folders))}", do=remedy)
