"""Makes `pathlib.Path` follow a caller whose paths have the other separator; see `separators`.

Python cannot create the caller's `Path` class here. So this device's class learns the caller's way to compare, sort,
match and print paths, from the pure class of that system.
"""

import operator
import os
import posixpath
from functools import lru_cache, wraps
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from typing import Any, Final

from meshwit.pycall.worker.conventions.replacement import Function, copy_module
from meshwit.pycall.worker.conventions.separators import (
    CALLER_PATHS,
    is_callers_whole_path,
    is_device_path,
    is_for_program,
    to_caller,
    to_device,
)

_CallerPath: Final[Any] = PurePosixPath if CALLER_PATHS is posixpath else PureWindowsPath
_DevicePath: Final[Any] = type(Path())
_DevicePurePath: Final[Any] = type(PurePath())
_device_str: Final = PurePath.__str__


def install(folder: str) -> None:
    """Adapt this device's class. The caller's rules hold for relative paths, and for those inside `folder`."""
    inside = os.path.join(folder, "")

    def as_callers(path: object) -> Any:
        if isinstance(path, _DevicePath):
            text = _device_str(path)
            if text.startswith(inside) or not is_device_path(text):
                return _make_pure(text)
        return None

    def compare(name: str, on_device: Function) -> Function:
        on_caller = getattr(operator, name)

        def method(path: Path, other: object) -> Any:
            left, right = as_callers(path), as_callers(other)
            return on_device(path, other) if left is None or right is None else on_caller(left, right)

        return method

    def match(name: str, on_device: Function) -> Function:
        def method(path: Path, pattern: Any, **named: Any) -> Any:
            pure = as_callers(path)
            return on_device(path, pattern, **named) if pure is None else getattr(pure, name)(pattern, **named)

        return method

    def hash_path(path: Path) -> int:
        return PurePath.__hash__(path if as_callers(path) is None else _make_lower(_device_str(path)))

    for name in ("__eq__", "__lt__", "__le__", "__gt__", "__ge__"):
        setattr(_DevicePath, name, compare(name, getattr(_DevicePath, name)))
    for name in ("match", "full_match"):
        setattr(_DevicePath, name, match(name, getattr(_DevicePath, name)))
    _DevicePath.__hash__, _DevicePath.__str__ = hash_path, _spell
    _adapt_anchors()
    _adapt_pure_path()
    _adapt_methods()


@lru_cache(1 << 16)
def _make_pure(text: str) -> Any:
    """Sorting compares each path many times, and a pure path remembers its parts."""
    return _CallerPath(text.replace("\\", "/"))


@lru_cache(1 << 16)
def _make_lower(text: str) -> Any:
    return _DevicePurePath(text.lower())


def _spell(path: Path) -> str:
    return to_caller(_device_str(path)) if is_for_program() else _device_str(path)


def _adapt_anchors() -> None:
    """Let the caller's absolute paths be absolute here, and begin as they do for the caller."""
    is_absolute = _DevicePath.is_absolute

    def read(name: str, on_device: property) -> property:
        def get(path: Path) -> Any:
            value = on_device.__get__(path)
            if name == "parts":
                is_anchored = value and is_callers_whole_path(value[0]) and is_for_program()
                return (to_caller(value[0]), *value[1:]) if is_anchored else value
            return to_caller(value) if is_callers_whole_path(value) and is_for_program() else value

        return property(get)

    def as_uri(path: Path, on_device: Function = _DevicePath.as_uri) -> Any:
        text = _device_str(path)
        return _make_pure(text).as_uri() if is_callers_whole_path(text) else on_device(path)

    for name in ("parts", "anchor"):
        setattr(_DevicePath, name, read(name, getattr(_DevicePath, name)))
    _DevicePath.is_absolute = lambda path: is_absolute(path) or is_callers_whole_path(_device_str(path))
    _DevicePath.as_uri = as_uri


def _split_root(path: str) -> tuple[str, str, str]:
    """Split off a caller's drive, which `posixpath` would take for a name."""
    if is_callers_whole_path(path):
        return path[:2], "/", path[3:].lstrip("/")
    rest = path.lstrip("/")
    return "", "//" if len(path) - len(rest) == 2 else "/" * (rest != path), rest


def _join(*paths: Any) -> Any:
    start = max((place for place, path in enumerate(paths) if is_callers_whole_path(path)), default=0)
    return posixpath.join(*paths[start:])


def _reduce_joined(path: Path) -> tuple[Any, ...]:
    """Python would pickle the parts as they were given, and whoever loads them would not start anew at a drive."""
    return type(path), (_device_str(path),)


def _adapt_pure_path() -> None:
    """`PurePath("a")` makes the pure class of the system."""
    original = PurePath.__new__

    def create(cls: type[PurePath], *parts: Any, **named: Any) -> Any:
        if cls is PurePath and is_for_program():
            return original(_CallerPath, *parts, **named)
        return original(cls, *parts, **named)

    PurePath.__new__ = staticmethod(create)  # type: ignore[method-assign]


def _adapt_methods() -> None:
    initialize = _DevicePath.__init__

    def accept_backslashes(path: Path, *parts: Any) -> None:
        initialize(path, *map(to_device, parts))

    def search(on_device: Function) -> Function:
        @wraps(on_device)
        def method(path: Path, pattern: Any, *, case_sensitive: bool | None = None, **named: Any) -> Any:
            is_sensitive = CALLER_PATHS is posixpath if case_sensitive is None else case_sensitive
            return on_device(path, to_device(pattern), case_sensitive=is_sensitive, **named)

        return method

    if CALLER_PATHS is not posixpath:
        parser = copy_module(posixpath)
        vars(parser).update(splitroot=_split_root, join=_join)
        _DevicePath.__reduce__ = _reduce_joined
        _DevicePath.parser = parser
    _DevicePath.__init__ = accept_backslashes
    _DevicePath.glob, _DevicePath.rglob = search(_DevicePath.glob), search(_DevicePath.rglob)
