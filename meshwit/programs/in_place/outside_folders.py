"""Finds what a run in place has created beside the paths that it names outside the job's folder.

Those folders are not watched, since they may be as large as a home folder. They are listed before and after the run.
"""

import contextlib
import itertools
import os
import posixpath
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from meshwit.programs.in_place.claims import Claim
from meshwit.workspace.folder_listing import list_names
from meshwit.workspace.paths import locate

EXAMINED_MAX: Final = 2000
"""The entries of a named folder whose times are compared. Each costs two system calls for each run."""


class OutsideFolders:
    """The outside folders that a run names, or in which it names a file, as they are before it starts."""

    def __init__(self, claim: Claim) -> None:
        self._claim = claim
        named = [path for path in claim.named if path.startswith("/")]
        self._times = {path: _read_time(path) for path in named if not os.path.isfile(_locate(path))}
        self._names = {folder: _list(folder) for folder in {*self._times, *map(posixpath.dirname, named)}}
        self._file_times = {path: time for folder in self._times for path, time in _read_file_times(folder)}

    def list_rewritten(self) -> list[str]:
        """Return the files in the named folders that have another time now, and are not named after the run."""
        now = (each for folder in self._times for each in _read_file_times(folder))
        changed = (path for path, time in now if self._file_times.get(path, time) != time)
        return [path for path in changed if not self._claim.rank(posixpath.basename(path))]

    def list_created(self) -> list[str]:
        """Return the new paths that are named after the run's arguments, with all below them."""
        added = (posixpath.join(folder, name) for folder, old in self._names.items() for name in _list(folder) - old)
        own = list(filter(self._claim.rank, added))
        folders = (path for path in own if not _locate(path).is_symlink())
        return own + [f"{folder}/{path}" for folder in folders for path in list_names(_locate(folder))]

    def list_unexplained(self, known: Iterable[str]) -> list[str]:
        """Return the named folders that have changed, although none of the run's known changes is in them."""
        explained = set(map(posixpath.dirname, known))
        return [path for path, before in self._times.items() if path not in explained and _read_time(path) != before]


def _locate(path: str) -> Path:
    return locate(Path(), path)


def _list(folder: str) -> set[str]:
    with contextlib.suppress(OSError, ValueError):
        return set(os.listdir(_locate(folder)))
    return set()


def _read_file_times(folder: str) -> Iterator[tuple[str, int]]:
    with contextlib.suppress(OSError, ValueError), os.scandir(_locate(folder)) as entries:
        for entry in filter(os.DirEntry.is_file, itertools.islice(entries, EXAMINED_MAX)):
            yield posixpath.join(folder, entry.name), entry.stat().st_mtime_ns


def _read_time(path: str) -> int:
    """The time of a folder that has entries, and otherwise 0."""
    with contextlib.suppress(OSError, ValueError), os.scandir(_locate(path)) as entries:
        return _locate(path).stat().st_mtime_ns if any(entries) else 0
    return 0
