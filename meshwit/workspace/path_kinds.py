"""Decides which of four kinds a path is. Views, copies, Python calls, the cache and the checks of lenders all ask here.

A path has the kind of its folder, unless a rule names the path itself. So the innermost rule wins: a job's folder
inside `~/.cache` holds data, and a `__pycache__` inside that holds tool state again.

Only the caller's device knows everything, such as what a command names. What a worker decides is provisional, and the
caller checks it.
"""

import contextlib
import enum
import os
import posixpath
import re
import shutil
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from functools import cached_property
from pathlib import Path
from typing import Final

import msgspec

from meshwit.system import SYSTEM, known_tools
from meshwit.workspace.paths import locate, locate_quickly, name_outside, parents

CACHE_TAG: Final = b"CACHEDIR.TAG"
STATE_VARIABLE: Final = "MESHWIT_TOOL_STATE"
"""Lists the absolute paths of further tool state, in the form of `PATH`."""
_ENVIRONMENT_FILE: Final = b"pyvenv.cfg"


class PathKind(enum.Enum):
    """Which rules apply to a path."""

    DATA = enum.auto()
    """It is validated, journalled and undoable."""
    SOFTWARE = enum.auto()
    """It is taken to be constant during a job, unless the job itself changes it."""
    TOOL_STATE = enum.auto()
    """A tool keeps it for itself, and can do without a change to it. It never causes a repeat."""
    DEVICE = enum.auto()
    """Each device has its own, which is neither served nor validated."""


class PathRoots(msgspec.Struct, frozen=True):
    """The places that depend on a caller's variables, free of symbolic links.

    Attributes:
        declared: see `STATE_VARIABLE`. These are tool state even if a command names them.
    """

    software: frozenset[bytes] = frozenset()
    tool_state: frozenset[bytes] = frozenset()
    declared: frozenset[bytes] = frozenset()

    def move_below(self, root: bytes) -> PathRoots:
        """Return the same places in a stand-in for the caller's device."""
        return PathRoots(*(frozenset(root + path for path in paths) for paths in msgspec.structs.astuple(self)))


NO_ROOTS: Final = PathRoots()


def find_roots(variables: Mapping[str, str], python: str = "") -> PathRoots:
    """Return the roots of a caller on this device. `python` is its interpreter, if its tasks are Python calls."""
    python = python or shutil.which("python", path=variables.get("PATH")) or ""
    software = [*known_tools.ACTIVE_ENVIRONMENTS.expand(variables), *_list_python_folders(python)]
    declared = filter(os.path.isabs, variables.get(STATE_VARIABLE, "").split(os.pathsep))
    # A variable such as `XDG_CACHE_HOME=/tmp` must not turn a folder that holds all kinds of files into a cache.
    general = (_resolve(os.fsencode(variables.get(name) or "/tmp")) for name in ("HOME", "TMPDIR"))
    excluded = {b"/", b"/tmp", *(path for folder in general for path in (*parents(folder), folder))}
    return PathRoots(
        software=frozenset(map(_resolve, software)) - excluded,
        tool_state=frozenset(map(_resolve, known_tools.TOOL_STATE.expand(variables))) - excluded,
        declared=frozenset(map(_resolve, map(os.fsencode, declared))) - excluded,
    )


def _list_python_folders(python: str) -> Iterator[bytes]:
    """Yield the virtual environment of an interpreter, and the installation behind it."""
    for file in (Path(python), Path(os.path.realpath(python))) if python else ():
        prefix = file.parent.parent
        with contextlib.suppress(OSError):
            if (prefix / os.fsdecode(_ENVIRONMENT_FILE)).exists() or any(prefix.glob("lib/python3*/os.py")):
                yield os.fsencode(prefix)


def _resolve(path: bytes) -> bytes:
    return _as_outside(os.path.realpath(locate_quickly(b"", path)))


def _as_outside(path: bytes) -> bytes:
    return path if os.sep == "/" else os.fsencode(name_outside(locate(Path(), path)))


class PathKinds:
    """The kinds of the paths of one attempt. Paths are absolute, or relative to the folder.

    Args:
        folder: the job's, free of symbolic links.
        named: the paths and patterns that its command names.
        changed: the paths of its changes, since a tool tags its cache when it creates it.
        exists: tells whether the caller has an absolute path.
    """

    def __init__(
        self,
        folder: bytes,
        roots: PathRoots = NO_ROOTS,
        named: Iterable[bytes] = (),
        changed: Container[bytes] = (),
        exists: Callable[[bytes], bool] = os.path.lexists,
    ) -> None:
        self._inside = _as_outside(folder).rstrip(b"/") + b"/"
        self._roots, self._words, self._changed, self._exists = roots, named, changed, exists
        self._known = {b"": PathKind.DATA, self._inside[:-1]: PathKind.DATA}

    def classify(self, path: bytes) -> PathKind:
        """Return the kind of a path."""
        path = path if path.startswith(b"/") else self._inside + path
        unknown = []
        while (kind := self._known.get(path)) is None:
            unknown.append(path)
            path = path.rpartition(b"/")[0]
        for path in reversed(unknown):
            kind = self._apply_rules(path, kind)
            if self._roots.declared and not self._roots.declared.isdisjoint((path, name_database(path))):
                kind = PathKind.TOOL_STATE
            elif kind is PathKind.TOOL_STATE and path in self._named:
                kind = PathKind.DATA
            self._known[path] = kind
        return kind

    def is_data(self, path: bytes) -> bool:
        """Whether a path is data."""
        return self.classify(path) is PathKind.DATA

    def is_tool_state(self, path: bytes) -> bool:
        """Whether a path is tool state."""
        return self.classify(path) is PathKind.TOOL_STATE

    def _apply_rules(self, path: bytes, inherited: PathKind) -> PathKind:
        is_of_device = path in known_tools.KERNEL_INTERFACES.entries or known_tools.PROCESS_RECORDS.matches(path)
        if is_of_device or inherited is PathKind.DEVICE:
            return PathKind.DEVICE
        if path in self._roots.software or path in known_tools.SYSTEM_SOFTWARE.entries:
            return PathKind.SOFTWARE
        if self._inside.startswith(path + b"/"):  # a job in a cache folder may have further data beside its own folder
            return inherited
        is_listed = path in self._roots.tool_state or name_database(path) in self._roots.tool_state
        if is_listed or known_tools.TOOL_STATE_NAMES.matches(path) or self._is_tagged(path):
            return PathKind.TOOL_STATE
        return inherited

    def _is_tagged(self, path: bytes) -> bool:
        """Cargo tags its `target`, and uv tags virtual environments. Both are results, unlike other tagged folders."""
        is_hidden = path.rpartition(b"/")[2].startswith(b".")
        return is_hidden and self._has(path + b"/" + CACHE_TAG) and not self._has(path + b"/" + _ENVIRONMENT_FILE)

    def _has(self, path: bytes) -> bool:
        return path.removeprefix(self._inside) in self._changed or self._exists(locate_quickly(b"", path))

    @cached_property
    def _named(self) -> set[bytes]:
        """A pattern stands for the folder in which it begins to match."""
        paths = (re.sub(rb"(?s)[^/]*[*?\[].*", b"", word) for word in self._words if b"\0" not in word)
        return {_resolve(posixpath.join(self._inside, path)) for path in paths}


def name_database(path: bytes) -> bytes:
    """Return the path of the database if this is one of its journals, and otherwise the same path."""
    if not path.endswith(endings := known_tools.DATABASE_JOURNALS.entries):
        return path
    return path.removesuffix(next(filter(path.endswith, endings)))


def is_mere_place(real: Path, folder: Path) -> bool:
    """Whether a job in a folder names a real path only as a place, and not for all that is in it.

    That holds for the folders above its own and the temporary ones, as in `cd ..` or `sort -T /tmp`.
    """
    temporary = (Path("/tmp"), *SYSTEM.temporary_folders())  # the first stays one if `TMPDIR` names another
    return folder.is_relative_to(real) or any(real == place.resolve() for place in temporary)


def is_setting(path: bytes) -> bool:
    """Whether a change is to a hidden path outside the job's folder. That is data, but not among the job's results."""
    return path.startswith(b"/") and b"/." in path


def is_by_product(path: bytes) -> bool:
    """Whether a change is to a setting or to a temporary file outside the job's folder."""
    return is_setting(path) or path.startswith(b"/tmp/")


def classify_by_names(changed: Container[bytes] = ()) -> PathKinds:
    """Return the kinds as far as the changes of an attempt show them, for code that has no access to the caller."""
    return PathKinds(b"/folder", changed=changed, exists=lambda _: False)
