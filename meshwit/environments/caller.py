"""Describes the environment of this process. Every stream pays for this, so it reads no package metadata."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable
from functools import cache, lru_cache
from pathlib import Path
from types import FunctionType, ModuleType

from meshwit.environments.descriptions import THIS_PYTHON, CallerPython, DeclaredNeeds
from meshwit.environments.script_metadata import read_metadata


def describe_caller(
    own_modules: Iterable[str], declared: DeclaredNeeds | None, *, sends_bytecode: bool
) -> CallerPython:
    """Describe this program, which consists of `__main__` and `own_modules`. `declared` replaces their needs."""
    folders = package_folders()
    available = _top_level_names(folders, stamp := stamp_of(folders))
    modules = () if declared else filter(None, map(sys.modules.get, ("__main__", *own_modules)))
    used = {_origin(value) for each in modules for value in _own_values(each)}
    imported = tuple(each for each in available if each in used)
    needs = declared or _main_metadata()
    return CallerPython(THIS_PYTHON, sys.executable, folders, stamp, available, imported, needs, sends_bytecode)


def package_folders() -> tuple[str, ...]:
    """The folders of installed packages, in the order of the search."""
    found = (os.path.abspath(each) for each in sys.path if str(each).endswith(("site-packages", "dist-packages")))
    return tuple(filter(os.path.isdir, dict.fromkeys(found)))


def stamp_of(folders: Iterable[str]) -> tuple[int, ...]:
    """A value that changes when a package is installed or removed."""
    return tuple(os.stat(each).st_mtime_ns for each in folders if os.path.isdir(each))


@lru_cache(1)
def _top_level_names(folders: tuple[str, ...], _stamp: object) -> tuple[str, ...]:
    names: set[str] = set()
    for folder in folders:
        with contextlib.suppress(OSError):
            entries = os.listdir(folder)
            if any(each.endswith("-info") for each in entries):  # without metadata, nothing can be installed elsewhere
                names.update(each.partition(".")[0] for each in entries)
    return tuple(sorted(filter(str.isidentifier, names - {"meshwit", "__pycache__"})))


def _own_values(module: ModuleType) -> list[object]:
    names = vars(module).copy()
    shell = getattr(names.get("get_ipython"), "__self__", None)
    injected = getattr(shell, "user_ns_hidden", ())
    return [value for name, value in names.items() if name not in injected]


def _origin(value: object) -> str:
    kind = type(value)  # `isinstance` would evaluate lazy proxies
    if issubclass(kind, ModuleType):
        name = object.__getattribute__(value, "__dict__").get("__name__")
    else:
        name = getattr(value if issubclass(kind, type | FunctionType) else kind, "__module__", "")
    return name.partition(".")[0] if isinstance(name, str) else ""


@cache
def _main_metadata() -> DeclaredNeeds:
    try:
        return DeclaredNeeds(read_metadata(Path(vars(sys.modules["__main__"]).get("__file__") or "")).requirements)
    except (OSError, ValueError):  # it has no file, or already runs without valid metadata
        return DeclaredNeeds()
