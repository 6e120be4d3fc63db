"""Finds what a run in place has created beside the paths that it names outside the job's folder.

Those folders are not watched, since they may be as large as a home folder. They are listed before and after the run.
"""

import contextlib
import os
import posixpath
from collections.abc import Iterable
from pathlib import Path

from meshwit.programs.in_place.claims import Claim
from meshwit.workspace.folder_listing import list_names
from meshwit.workspace.paths import locate


class OutsideFolders:
    """The outside folders that a run names, or in which it names a file, as they are before it starts."""

    def __init__(self, claim: Claim) -> None:
        self._claim = claim
        named = [path for path in claim.named if path.startswith("/")]
        self._times = {path: _read_time(path) for path in named if not os.path.isfile(_locate(path))}
        self._names = {folder: _list(folder) for folder in {*self._times, *map(posixpath.dirname, named)}}

    def list_created(self) -> list[str]:
        """Return the new paths that are named after the run's arguments, with all below them."""
        added = (posixpath.join(folder, name) for folder, old in self._names.items() for name in _list(folder) - old)
        own = list(filter(self._claim.rank, added))
        folders = (path for path in own if not _locate(path).is_symlink())
        return own + [f"{folder}/{path}" for folder in folders for path in list_names(_locate(folder))]

    def has_unexplained_change(self, known: Iterable[str]) -> bool:
        """Whether a named folder has changed, although none of the run's known changes is in it."""
        explained = set(map(posixpath.dirname, known))
        return any(_read_time(path) != before for path, before in self._times.items() if path not in explained)


def _locate(path: str) -> Path:
    return locate(Path(), path)


def _list(folder: str) -> set[str]:
    with contextlib.suppress(OSError, ValueError):
        return set(os.listdir(_locate(folder)))
    return set()


def _read_time(path: str) -> int:
    """The time of a folder that has entries, and otherwise 0."""
    with contextlib.suppress(OSError, ValueError), os.scandir(_locate(path)) as entries:
        return _locate(path).stat().st_mtime_ns if any(entries) else 0
    return 0
