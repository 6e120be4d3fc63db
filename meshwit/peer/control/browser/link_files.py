"""Keeps a link with full access away from the files through which it could become this device's owner."""

from __future__ import annotations

import os
import sys
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import meshwit
from meshwit.lang.parameter_parsing import FileFinder
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.path_kinds import PathKind, PathKinds, find_roots

_SETTINGS_IN_HOME: Final = ("Library", "AppData/Roaming", "bin")
"""Like the hidden entries of a home folder, these hold credentials, or programs that start at login or by name."""
_Identity = tuple[int, int]


class ProtectedPaths:
    """The paths that no link may name. They are compared by identity, since some systems ignore letter case.

    Args:
        home: meshwit's home, as the peer uses it.
    """

    def __init__(self, home: Path | None) -> None:
        self._identify = cache(_identify)
        self._kinds = PathKinds(b"/", find_roots(os.environ))
        self._user = Path.home().resolve()
        software = Path(meshwit.__file__).parent, Path(sys.prefix), Path(sys.base_prefix)
        of_meshwit = *find_homes(), *([home] if home else []), SYSTEM.cache_folder(), *software
        folders = [each.resolve() for each in (*of_meshwit, *(self._user / name for name in _SETTINGS_IN_HOME))]
        self._protected = {*map(self._identify, folders)} - {None}
        self._above = {self._identify(each) for folder in folders for each in folder.parents} - {None}

    def check(self, path: Path) -> None:
        """Raise ValueError if a file or folder is protected, lies in a protected folder, or contains one."""
        real = Path(os.path.realpath(path))
        if (
            self._identify(real) in self._above
            or any(map(self._is_protected, (real, *real.parents)))
            or self._kinds.classify(os.fsencode(real.as_posix())) in (PathKind.SOFTWARE, PathKind.DEVICE)
        ):
            raise ValueError(f"a shared link cannot use {path}, which holds or belongs to keys, settings or software")

    def _is_protected(self, path: Path) -> bool:
        is_hidden_in_home = path.name.startswith(".") and self._identify(path.parent) == self._identify(self._user)
        return is_hidden_in_home or self._identify(path) in self._protected


class UnprotectedFiles(NamedTuple):
    """A `FileFinder` that refuses the protected ones among the files of another."""

    files: FileFinder
    protected: ProtectedPaths

    def exists(self, text: str) -> bool:
        """See `FileFinder`."""
        return self.files.exists(text)

    def find(self, text: str) -> list[Path]:
        """See `FileFinder`."""
        found = self.files.find(text)
        for path in found:
            self.protected.check(path)
        return found


def _identify(path: Path) -> _Identity | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
