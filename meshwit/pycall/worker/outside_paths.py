"""Decides whose file a remote call means by a hidden, temporary or system path outside its folder.

Packages keep settings, caches and scratch files in these places, and every device has its own. But callers keep data
there too, and libraries such as zarr take a missing file for an empty value. Two questions separate the cases:

1. Does the caller name the path? If not, a package chose it for itself, and the call uses this device's file.
2. If so, does it make a difference which device is asked? It does not if both share the file, or both lack it.

A call may also create entries in the temporary folder, as long as it removes those that it names itself.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.lazy import lazy_module
from meshwit.model.job_variables import describes_device
from meshwit.named_paths.running_strings import RunningStrings, is_hidden
from meshwit.pycall.pickling.package_versions import is_installed_module

if TYPE_CHECKING:
    from meshwit.pycall import folder_queries as _queries
else:
    _queries = lazy_module("meshwit.pycall.folder_queries")

WITH_DATA: Final = ("/opt", "/var", "/run")
"""System folders that may also hold user data."""
_TEMPORARY: Final = ("/var/tmp", "/dev/shm")
_XDG: Final = ("XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME")
_PACKAGE_NAME_MIN: Final = 4
"""A shorter module name starts the names of temporary folders by chance."""
_MADE_MAX: Final = 1000
"""From this number of temporary entries on, those that are gone are forgotten."""
_CLOCK_SLACK_S: Final = 0.05

Locator = Callable[[str, "_queries.UserFolder", str], "list[_queries.Location]"]
"""Takes the fields of a `Locate` query, and returns its answer; nothing if the caller's device cannot be asked."""


class PathUse(NamedTuple):
    """One access.

    Attributes:
        path: absolute and normalized.
        creates: it creates the file or folder, replacing any existing one.
    """

    path: str
    writes: bool
    creates: bool
    is_by_program: bool


class OutsidePaths:
    """The record of one worker process. Its children get a copy.

    Args:
        installed: the folders of Python and its packages; other code is the caller's.
    """

    def __init__(self, installed: tuple[str, ...]) -> None:
        self._made: dict[str, None] = {}
        self._made_max = _MADE_MAX
        self._installed = installed
        self._home = _spellings(str(Path.home()))
        self._temporary = _spellings(tempfile.gettempdir())
        self._roots = [*self._temporary, *(root for folder in _TEMPORARY for root in _spellings(folder))]
        self._with_data = [root for folder in WITH_DATA for root in _spellings(folder)]
        self.user_folders = tuple(
            root for folder in filter(None, map(os.environ.get, _XDG)) for root in _spellings(folder)
        )
        """Where this device's owner has moved the caches and settings of packages."""
        self._began = time.time() - _CLOCK_SLACK_S
        self._caller_temporary = ""
        self._strings = RunningStrings(installed, is_installed_module)
        self._claimed: set[str] = set()
        self._written: set[str] = set()
        self._verdicts: dict[tuple[str, bool], bool] = {}

    def adopt(self, calling: Mapping[str, Any]) -> None:
        """Note the fields of a `CallerContext`."""
        state = [calling.get(name, b"") for name in ("initializer", "settings", "values", "private_assignments")]
        variables = [text for name, text in calling.get("environment", {}).items() if not describes_device(name)]
        self._strings.adopt(state, variables)
        self._caller_temporary = calling.get("temporary_identity", "")

    def begin(self, item: object) -> None:
        """Start a call, whose pickles are in `item`."""
        self._strings.begin(item)
        if self._verdicts:
            self._verdicts, self._claimed, self._written = {}, set(), set()

    def note_made(self, path: str) -> None:
        """Note a file or folder that `tempfile` creates."""
        if len(self._made) >= self._made_max:
            self._made = dict.fromkeys(filter(os.path.lexists, list(self._made)))
            self._made_max = max(_MADE_MAX, 2 * len(self._made))
        if root := self.temporary_root(path):
            self._made |= dict.fromkeys(spelling + path.removeprefix(root) for spelling in _spellings(root))

    def leftover(self) -> str:
        """A temporary file or folder that the call named and wrote, and that the caller would lack."""
        return next(filter(os.path.lexists, sorted(self._written)), "") if self._written else ""

    def temporary_root(self, path: str) -> str:
        """The temporary folder that holds a path; empty if there is none, or a home folder within it does."""
        root = max(_containing_folders(self._roots, path), key=len, default="")
        return "" if any(len(home) > len(root) for home in _containing_folders(self._home, path)) else root

    def temporary_top(self, path: str) -> str:
        """The entry of a temporary folder that holds a path; empty if there is none."""
        root = self.temporary_root(path)
        return root + parts[0] if root and (parts := _parts_below(root, path)) else ""

    def is_callers(self, use: PathUse, ask: Locator) -> bool:
        """True if the access must happen on the caller's device."""
        if root := self.temporary_root(use.path):
            return self._is_callers_temporary(use, root, ask)
        home = next(_containing_folders(self._home, use.path), "")
        root = home or next(_containing_folders(self._with_data, use.path), "")
        parts = _parts_below(root, use.path)
        name = next(filter(is_hidden, parts), parts[0] if parts else "")
        if chosen := next(_containing_folders(self.user_folders, use.path), ""):
            root, name = chosen, name if is_hidden(chosen) else chosen.rstrip(os.sep)
        if use.is_by_program:
            return True
        if not name or self._strings.is_importing() or (root and not self._strings.is_named(name, use.path)):
            return False
        if (key := (use.path, use.writes)) not in self._verdicts:
            there = ask(use.path, "home" if home else "", "/".join(parts) if home else "")
            here = _queries.locate(use.path)
            is_absent = bool(there) and all(location.missing for location in (here, *there))
            is_shared = bool(there) and there[-1] == here
            self._verdicts[key] = not (is_shared or (is_absent and not use.writes))
        return self._verdicts[key]

    def _is_callers_temporary(self, use: PathUse, root: str, ask: Locator) -> bool:
        parts = _parts_below(root, use.path)
        top = root + parts[0] if parts else ""
        if top in self._made or (not use.is_by_program and self._is_of_package("".join(parts[:1]), use.path)):
            return False
        if top not in self._claimed:
            if (key := (use.path, use.writes)) not in self._verdicts:
                self._verdicts[key] = self._compare_temporary(use, root, ask)
            if self._verdicts[key]:
                return True
        if use.writes and top in self._claimed:
            self._written.add(top)
        return False

    def _compare_temporary(self, use: PathUse, root: str, ask: Locator) -> bool:
        """Decide `is_callers` for a temporary path. The call claims its top entry if only this device will have it."""
        parts = _parts_below(root, use.path)
        top, is_default = root + "".join(parts[:1]), root in self._temporary
        there = ask(use.path, "temporary" if is_default else "", "/".join(parts) if is_default else "")
        here = _queries.locate(use.path)
        exists_here = here.missing < len(parts)
        if there:
            if there[0] == here and (there[-1] == here or there[-1].missing >= len(parts) > 0):
                return False
            if not parts or any(location.missing < len(parts) for location in there):
                return True
        elif self._caller_temporary == _queries.locate(self._temporary[0]).identity:
            return False
        elif not (use.creates and len(parts) == 1):
            return True
        if exists_here and not use.creates and _changed_at(top) < self._began:
            return True
        self._claimed.add(top)
        return False

    def _is_of_package(self, name: str, path: str) -> bool:
        """True for the temporary entries that packages choose, such as `torchinductor_anna`."""
        starts = (name[:length] for length in range(_PACKAGE_NAME_MIN, len(name) + 1))
        files = (str(getattr(sys.modules.get(start), "__file__", "")) for start in starts)
        has_owner = any(file.startswith(self._installed) and "-packages" in file for file in files)
        return self._strings.is_importing() or (has_owner and not self._strings.is_named(name, path))


def _changed_at(path: str) -> float:
    try:
        return os.lstat(path).st_ctime
    except OSError:
        return time.time()


def _parts_below(folder: str, path: str) -> tuple[str, ...]:
    return Path(os.path.join(path, "").removeprefix(folder)).parts


@lru_cache(64)
def _spellings(folder: str) -> list[str]:
    return list(dict.fromkeys(os.path.join(spelling, "") for spelling in (folder, os.path.realpath(folder))))


def _containing_folders(folders: Iterable[str], path: str) -> Iterator[str]:
    return (folder for folder in folders if os.path.join(path, "").startswith(folder))
