"""Loads pickles from other operating systems, which name classes and modules that only their own system has."""

import io
import os
import pickle
from collections.abc import Iterable
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, Final

_FOREIGN: Final = PurePosixPath if issubclass(type(Path()), PureWindowsPath) else PureWindowsPath
_FOREIGN_NAME: Final = _FOREIGN.__name__.removeprefix("Pure")
_BEHIND_OS: Final = ("nt", "posix")
"""The modules that define most functions of `os`. Using those directly would also bypass the guard of a remote call."""
_MARKS: Final = (
    _FOREIGN_NAME.encode(),
    *(pickle.SHORT_BINUNICODE + bytes([len(name)]) + name.encode() + pickle.MEMOIZE for name in _BEHIND_OS),
)


def loads(data: bytes, buffers: Iterable[Any] = ()) -> Any:
    """Load a pickle, in which concrete paths become this system's `Path`. Pure paths keep their flavour."""
    if _MARKS[0] in data or _MARKS[1] in data or _MARKS[2] in data:
        return _Unpickler(io.BytesIO(data), buffers=buffers).load()
    return pickle.loads(data, buffers=buffers)


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if name == _FOREIGN_NAME and module.partition(".")[0] == "pathlib":
            return _native_path
        if module in _BEHIND_OS:
            owner = os.path if name.startswith("_path_") else os  # `os.path.exists` is `nt._path_exists`
            if found := getattr(owner, name.removeprefix("_path_"), None):
                return found
        return super().find_class(module, name)


def _native_path(*parts: str) -> Path:
    is_drive = len(parts) == 1 and parts[0][1:] == ":/"  # `PurePosixPath` would drop its root
    return Path(parts[0] if is_drive else _FOREIGN(*parts).as_posix())
