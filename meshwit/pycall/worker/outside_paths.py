"""Decides whose file a remote call means by a hidden, temporary or system path outside its folder.

Packages keep settings, caches and scratch files in these places, and every device has its own. But callers keep data
there too, and libraries such as zarr take a missing file for an empty value. Two questions separate the cases:

1. Does the caller name the path? If not, a package chose it for itself, and the call uses this device's file.
2. If so, does it make a difference which device is asked? It does not if both share the file, or both lack it.

A call may also create entries in the temporary folder, as long as it removes those that it names itself.
"""

from __future__ import annotations

import ast
import gc
import inspect
import itertools
import os
import re
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path, PurePath
from types import FrameType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.model.job_variables import describes_device
from meshwit.pycall.pickling.package_versions import is_installed_module

if TYPE_CHECKING:
    from meshwit.pycall import folder_queries as _queries
else:
    _queries = lazy_module("meshwit.pycall.folder_queries")

WITH_DATA: Final = ("/opt", "/var", "/run")
"""System folders that may also hold user data."""
_TEMPORARY: Final = ("/var/tmp", "/dev/shm")
_XDG: Final = ("XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME")
_CACHES: Final = frozenset({"__pycache__", "AppData", "Library", "site-packages", "dist-packages"})
_VALUES_MAX: Final = 1000
"""Searched per frame for a path. More would slow down every access of a package to its cache."""
_LEADING_MAX: Final = 2
"""Arguments that may be the file to open: the first, or the one after `self`."""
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
        self._state: list[object] = []
        self._variables: list[str] = []
        self._modules: tuple[int, list[str]] = 0, []
        self._item: object = ()
        self._claimed: set[str] = set()
        self._written: set[str] = set()
        self._verdicts: dict[tuple[str, bool], bool] = {}

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_state": [], "_item": ()}

    def adopt(self, calling: Mapping[str, Any]) -> None:
        """Note the fields of a `CallerContext`."""
        self._state = [calling.get(name, b"") for name in ("initializer", "settings", "values", "private_assignments")]
        self._variables = [text for name, text in calling.get("environment", {}).items() if not describes_device(name)]
        self._caller_temporary = calling.get("temporary_identity", "")

    def begin(self, item: object) -> None:
        """Start a call, whose pickles are in `item`."""
        self._item = item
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
        if not name or self._is_importing() or (root and not self._is_named(name, use.path)):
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
        elif self._caller_temporary == _queries.locate(self._temporary[0]).identity or (
            exists_here and not self._caller_temporary  # an older caller
        ):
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
        return self._is_importing() or (has_owner and not self._is_named(name, path))

    def _is_importing(self) -> bool:
        """True if an installed package is being imported, and no code of the caller runs within that."""
        for frame, _ in traceback.walk_stack(sys._getframe()):
            if self._is_of_caller(frame):
                return False
            if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") != "__main__":
                return frame.f_code.co_filename.startswith(self._installed)
        return False

    def _is_named(self, name: str, path: str) -> bool:
        """True if this component of a path is in what the call was sent, in its modules, or among its values."""
        encoded = os.fsencode(name)
        parts = [*self._state, *(self._item if isinstance(self._item, tuple | list) else ())]
        if any(_contains(part, encoded) for part in (*parts, *map(_path_literals, self._module_files()))):
            return True
        if any(_leads_to(text, name, path) for text in self._variables):
            return True
        # Libraries open files on threads of their own, while the caller waits on the main thread.
        innermost = sys._getframe(), sys._current_frames().get(threading.main_thread().ident or 0)
        for start in filter(None, innermost):
            frames = [frame for frame, _ in traceback.walk_stack(start)]
            for called, frame in itertools.pairwise(frames):
                if self._is_of_caller(frame) and (
                    any(_contains(text.encode(errors="replace"), encoded) for text in _path_strings(frame, called))
                    or any(_leads_to(text, name, path) for text in self._reachable_strings(frame, called))
                ):
                    return True
        return False

    def _module_files(self) -> list[str]:
        """Return the files of the caller's loaded modules."""
        if self._modules[0] != len(sys.modules):
            files = {name: _file_of(module) for name, module in sys.modules.copy().items() if name != "__main__"}
            self._modules = len(files) + 1, [file for name, file in files.items() if self._is_own(file, name)]
        return self._modules[1]

    def _reachable_strings(self, frame: FrameType, called: FrameType) -> Iterator[str]:
        """The strings and paths inside the objects that a frame uses, and inside the caller's modules and classes."""
        values, seen = _values_of(frame, called), set()
        for value in itertools.islice(values, _VALUES_MAX):
            kind = type(value)
            if issubclass(kind, str | PurePath):
                yield str(value)
            elif id(value) not in seen and kind is not FunctionType and len(values) < _VALUES_MAX:
                seen.add(id(value))
                if not issubclass(kind, ModuleType | type):
                    is_large = kind in (tuple, list, set, dict) and len(value) > _VALUES_MAX
                    values += () if is_large else gc.get_referents(value)[: _VALUES_MAX // 10]
                    continue
                module = str(getattr(value, "__module__" if issubclass(kind, type) else "__name__", ""))
                if self._is_own(_file_of(sys.modules.get(module)), module):
                    held = vars(value).copy()
                    values += [held[name] for name in frame.f_code.co_names if name in held]
                    values += [held[name] for name in held if not name.startswith("__")][: _VALUES_MAX // 10]

    def _is_of_caller(self, frame: FrameType) -> bool:
        return self._is_own(frame.f_code.co_filename or "<string>", str(frame.f_globals.get("__name__")))

    def _is_own(self, file: str, module: str) -> bool:
        return bool(file) and not (
            file.startswith((*self._installed, "<frozen ")) or module.partition(".")[0] == "meshwit"
        )


def is_hidden(path: str) -> bool:
    """True if a path leads through a folder that is meant for programs."""
    return any(part.startswith(".") or part in _CACHES for part in Path(path).parts)


def _file_of(module: object) -> str:
    """Does not load a lazy module."""
    names = object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
    return str(names.get("__file__") or "")


@lru_cache(4096)
def _path_literals(file: str) -> bytes:
    """The strings in a module's code that may be parts of paths, one per line."""
    try:
        nodes = list(ast.walk(ast.parse(Path(file).read_bytes())))
    except (OSError, SyntaxError, ValueError, RecursionError):
        return b""
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    values = (node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    texts = (text for text in values if isinstance(text, str) and (text in _CACHES or re.search(r"^\.|[/\\]", text)))
    return "\n".join(texts).encode(errors="replace")


def _leads_to(text: str, name: str, path: str) -> bool:
    """True if a text names `path`, or a folder above it that includes `name`, and is not called after a package.

    Objects also hold the paths that packages have chosen, such as `~/.cache/huggingface` for `huggingface_hub`.
    """
    if name not in text or not any(
        _containing_folders([os.path.join(os.path.normpath(os.path.expanduser(text)), "")], path)
    ):
        return False
    words = set(re.findall(r"[a-z0-9]+", text[text.index(name) :].lower()))
    modules = sys.modules.copy().items()
    return not any(
        "." not in package and package.partition("_")[0].lower() in words and is_installed_module(module)
        for package, module in modules
    )


def _values_of(frame: FrameType, called: FrameType) -> list[Any]:
    """What a frame uses, or has passed to the frame that it `called`."""
    code, variables = frame.f_code, frame.f_globals
    values: list[Any] = [*code.co_consts, *_passed_to(called)]
    values += [value for name, value in list(frame.f_locals.items()) if not str(name).startswith("__")]
    return values + [variables.get(name) for name in code.co_names if not name.startswith("__")]


def _path_strings(frame: FrameType, called: FrameType) -> Iterator[str]:
    """The strings and paths among `_values_of`, also in plain containers."""
    values = _values_of(frame, called)
    for value in itertools.islice(values, _VALUES_MAX):
        kind = type(value)  # `isinstance` would evaluate lazy proxies
        if issubclass(kind, str | PurePath):
            yield str(value)
        elif kind in (tuple, list, dict) and len(values) < _VALUES_MAX:
            values += itertools.islice(value.copy().values() if kind is dict else value, _VALUES_MAX // 10)


def _passed_to(frame: FrameType) -> list[object]:
    """The leading and the variadic arguments. Packages fill the others with the paths of their own caches."""
    declared = inspect.getargs(frame.f_code)
    names = *declared.args[: min(_LEADING_MAX, frame.f_code.co_argcount)], declared.varargs, declared.varkw
    return [frame.f_locals.get(name) for name in names if name]


def _contains(part: object, name: bytes) -> bool:
    if isinstance(part, Blob):
        return _blob_contains(part, name)
    return isinstance(part, bytes | memoryview) and _component_pattern(name).search(part) is not None


@lru_cache(64)
def _blob_contains(blob: Blob, name: bytes) -> bool:
    return _contains(blob.read(), name)


@lru_cache(64)
def _component_pattern(name: bytes) -> re.Pattern[bytes]:
    """Finds `.config`, but not in `dask.config`. In a pickle, the length before a short string may be a letter."""
    return re.compile(rb"(?s)%(name)s(?:(?<!\w%(name)s)|(?<=\x8c.%(name)s))" % {b"name": re.escape(name)})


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
