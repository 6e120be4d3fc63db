"""Makes `os.path`, `os.sep` and patterns follow a caller whose paths have the other separator.

The caller's own code gets paths as its system spells them. Packages and Python's library have adapted to this device
when they were imported, so they get this device's separator, as in `C:/data`, and accept both. A path that is absolute
by the rules of this device names a place on it, and keeps its spelling for everyone.
"""

import fnmatch
import importlib
import ntpath
import os
import posixpath
import re
import shutil
import sys
from functools import partial
from pathlib import Path
from types import FrameType, ModuleType, SimpleNamespace
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.package_versions import is_installed_module
from meshwit.pycall.worker.conventions.replacement import Function, replace

_zipfile = lazy_module("zipfile")

DEVICE_PATHS: Final[Any] = os.path
CALLER_PATHS: Final[Any] = posixpath if DEVICE_PATHS is ntpath else ntpath

_COMPUTING: Final = (
    *("basename", "dirname", "split", "splitext", "splitdrive", "splitroot"),
    *("join", "normpath", "normcase", "isabs", "commonpath"),
)
"""The functions of `os.path` that look only at their arguments."""
_LOCATING: Final = ("abspath", "realpath", "relpath")
_PASSING_ON: Final = frozenset({"os", "glob", "fnmatch", "csv", "json", "json.encoder", "logging"})
"""Modules that build or print paths for whoever has called them."""
_CALLING: Final = frozenset(
    {
        "meshwit.plugins.python",
        "meshwit.pycall.pickling.call_pickles",
        "meshwit.pycall.worker.chunked_calls",
        "meshwit.pycall.worker.grouped_calls",
    }
)
"""Modules that call a task's function, which may be `glob.glob` itself."""
_ON_DRIVE: Final = re.compile(r"[A-Za-z]:[/\\]")
_is_program: Final[dict[str, bool]] = {}


def is_for_program() -> bool:
    """Whether the running function returns its result to the caller's own code."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        name = frame.f_globals.get("__name__") or "__main__"
        if name == "glob" and "Globber" in frame.f_code.co_qualname:  # it works for `pathlib`, which returns lazily
            return False
        if not (name in _PASSING_ON or name.startswith(__package__)):
            if name not in _is_program:
                _is_program[name] = name in _CALLING or not _is_library(name)
            return _is_program[name]
        frame = frame.f_back
    return False


def _is_library(module: str) -> bool:
    top = module.partition(".")[0]
    return top == "meshwit" or top in sys.stdlib_module_names or is_installed_module(sys.modules.get(module))


def is_device_path(path: str) -> bool:
    """Whether a path is absolute on this device."""
    return path.startswith("/") if DEVICE_PATHS is posixpath else bool(ntpath.splitdrive(path)[0])


def is_callers_whole_path(path: object) -> bool:
    """Whether a path is absolute on the caller's system, but not by the rules of this device."""
    if not isinstance(path, str):
        return False
    if DEVICE_PATHS is posixpath:
        return bool(_ON_DRIVE.match(path))
    return path.startswith(("/", "\\")) and not is_device_path(path)


def to_device(path: Any) -> Any:
    """A string path in a form that this device accepts. Other values stay as they are.

    A path that starts with a backslash stays too. It means a drive or a server of the caller, and the guard refuses it.
    """
    if isinstance(path, str) and DEVICE_PATHS is posixpath and not path.startswith("\\"):
        return path.replace("\\", "/") if "\\" in path else path
    return path


def to_caller(path: str) -> str:
    """A path that this device has built, as the caller's system would spell it."""
    return path if is_device_path(path) else path.replace(DEVICE_PATHS.sep, CALLER_PATHS.sep)


class _SeparatorModule(ModuleType):
    """A module whose separators depend on who asks."""

    @property
    def sep(self) -> Any:
        return (CALLER_PATHS if is_for_program() else DEVICE_PATHS).sep

    @property
    def altsep(self) -> Any:
        return (CALLER_PATHS if is_for_program() else DEVICE_PATHS).altsep

    def __reduce__(self) -> tuple[Any, ...]:
        return importlib.import_module, ("os" if self is os else "os.path",)


def install() -> None:
    """Put a new module in place of `os.path`. `posixpath` and `ntpath` stay, for code that asks for one by name."""
    paths = _SeparatorModule(DEVICE_PATHS.__name__)
    vars(paths).update(vars(DEVICE_PATHS))
    for name in _COMPUTING:
        replace(paths, name, partial(_wrap_computing, name), "os.path")
    for name in _LOCATING:
        replace(paths, name, _wrap_locating, "os.path")
    replace(paths, "expanduser", _wrap_expanduser, "os.path")
    replace(os, "getcwd", _wrap_locating)
    replace(os, "fspath", _wrap_fspath)
    for name in ("copy", "copy2", "move"):
        replace(shutil, name, _wrap_placing)
    _adapt_zip_names()
    vars(fnmatch)["os"] = SimpleNamespace(path=CALLER_PATHS)  # its `normcase` decides whether patterns ignore case
    vars(os)["path"] = sys.modules["os.path"] = paths
    os.__class__ = _SeparatorModule
    for names in (vars(os), vars(paths)):  # in a loop, Python would prefer these to the properties
        del names["sep"], names["altsep"]


def _adapt_zip_names() -> None:
    """An archive always has `/`, but `zipfile` replaces only the separator of its own system."""
    initialize: Function = _zipfile.ZipInfo.__init__

    def describe(member: Any, filename: Any = "NoName", *arguments: Any, **named: Any) -> None:
        initialize(member, filename, *arguments, **named)
        member.filename = to_device(member.filename)

    _zipfile.ZipInfo.__init__ = describe


def _wrap_computing(name: str, on_device: Function) -> Function:
    on_caller = getattr(CALLER_PATHS, name)

    def compute(*arguments: Any, **named: Any) -> Any:
        if is_for_program():
            given = _map_paths(_to_text, arguments)
            if not any(isinstance(path, str) and is_device_path(path) for path in _flatten(given)):
                return on_caller(*given, **named)
        elif any(map(is_callers_whole_path, _flatten(given := _map_paths(_to_text, arguments)))):
            if name == "isabs":
                return True
            if DEVICE_PATHS is posixpath and name != "normcase":
                return _compute_with_drives(on_caller, given)
        return on_device(*_map_paths(to_device, arguments), **named)

    return compute


def _compute_with_drives(on_caller: Function, arguments: list[Any]) -> Any:
    """A path of this device ends those before it, rather than continuing on their drive."""
    if own := [place for place, path in enumerate(arguments) if isinstance(path, str) and is_device_path(path)]:
        arguments = arguments[own[-1] :]
    found = on_caller(*arguments)
    return tuple(map(to_device, found)) if isinstance(found, tuple) else to_device(found)


def _wrap_locating(on_device: Function) -> Function:
    def locate(*arguments: Any, **named: Any) -> Any:
        found = on_device(*map(to_device, arguments), **{name: to_device(value) for name, value in named.items()})
        return to_caller(found) if isinstance(found, str) and is_for_program() else found

    return locate


def _wrap_expanduser(on_device: Function) -> Function:
    def expanduser(path: Any) -> Any:
        if not is_for_program():
            return on_device(to_device(path))
        if (text := os.fspath(path))[:2] in ("~", "~/", f"~{CALLER_PATHS.sep}"):
            home = to_caller(on_device("~"))
            return home + (to_device(text[1:]) if is_device_path(home) else text[1:])
        return on_device(to_device(path)) if text[:1] in ("~", b"~") else text

    return expanduser


def _wrap_fspath(on_device: Function) -> Function:
    def fspath(path: Any) -> Any:
        return to_caller(on_device(path)) if isinstance(path, Path) and is_for_program() else on_device(path)

    return fspath


def _wrap_placing(on_device: Function) -> Function:
    """These functions return a path that they have built, if the target is a folder."""

    def place(src: Any, dst: Any, *arguments: Any, **named: Any) -> Any:
        placed = on_device(src, dst, *arguments, **named)
        if placed is dst or not (isinstance(placed, str) and is_for_program()):
            return placed
        return os.path.join(dst, DEVICE_PATHS.basename(placed))

    return place


def _to_text(path: Any) -> Any:
    return os.fspath(path) if isinstance(path, os.PathLike) else path


def _map_paths(function: Function, arguments: tuple[Any, ...]) -> list[Any]:
    return [list(map(function, each)) if isinstance(each, list | tuple) else function(each) for each in arguments]


def _flatten(arguments: list[Any]) -> list[Any]:
    return [path for each in arguments for path in (each if isinstance(each, list) else [each])]
