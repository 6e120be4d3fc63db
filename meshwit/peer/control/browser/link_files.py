"""Keeps a link with full access away from the files through which it could become this device's owner."""

import importlib.util
import os
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from platformdirs import user_config_path

from meshwit.lang.parameter_parsing import FileFinder
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.path_kinds import PathKind, PathKinds, find_roots

_SETTINGS_IN_HOME: Final = ("Library", "AppData/Roaming", "bin")
"""Like the hidden entries of a home folder, these hold credentials, or programs that start at login or by name."""
_Identity = tuple[int, int]


class ProtectedPaths:
    """The paths that no link may name. They are compared by identity, since some systems ignore letter case. Blocks.

    Args:
        home: meshwit's home, as the peer uses it.
        packages: those whose code a job can call, wherever they are installed.
    """

    def __init__(self, home: Path | None, packages: Iterable[str]) -> None:
        self._identify = cache(_identify)
        self._kinds = PathKinds(b"/", find_roots(os.environ))
        user = Path.home()
        of_meshwit = *find_homes(), *([home] if home else []), SYSTEM.cache_folder()
        software = Path(sys.prefix), Path(sys.base_prefix), *_locate_packages({"meshwit", *packages})
        # Settings are often links into a repository.
        settings = *user.glob(".*"), *(user / name for name in _SETTINGS_IN_HOME), user_config_path()
        protected = [Path(os.path.realpath(each)) for each in (*of_meshwit, *software, *settings)]
        searched = [Path(os.path.realpath(each)) for each in sys.path]  # a new module there would hide another
        above = {*searched, *(parent for each in (*protected, *searched) for parent in each.parents)}
        self._protected = {*map(self._identify, protected)} - {None}
        self._above = {*map(self._identify, above)} - {None}

    def check(self, path: Path) -> None:
        """Raise ValueError if a file or folder is protected, is in a protected folder, or contains one."""
        real = Path(os.path.realpath(path))
        if (
            self._identify(real) in self._above
            or any(self._identify(each) in self._protected for each in (real, *real.parents, *path.parents))
            or self._kinds.classify(os.fsencode(real.as_posix())) in (PathKind.SOFTWARE, PathKind.DEVICE)
        ):
            raise ValueError(f"a shared link cannot use {path}, which holds or belongs to keys, settings or software")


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


def _locate_packages(names: Iterable[str]) -> Iterator[Path]:
    """The folders of packages, or the files of single modules. Nothing is imported."""
    for name in names:
        if spec := importlib.util.find_spec(name.partition(".")[0]):
            yield from map(Path, spec.submodule_search_locations or filter(None, [spec.origin]))


def _identify(path: Path) -> _Identity | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
