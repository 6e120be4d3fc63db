"""Loads pickles from other operating systems: Windows cannot create a `PosixPath`, nor others a `WindowsPath`."""

from __future__ import annotations

import io
import pickle
from collections.abc import Iterable
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, Final

_FOREIGN: Final = PurePosixPath if issubclass(type(Path()), PureWindowsPath) else PureWindowsPath
_FOREIGN_NAME: Final = _FOREIGN.__name__.removeprefix("Pure")
_MARK: Final = _FOREIGN_NAME.encode()


def loads(data: bytes, buffers: Iterable[Any] = ()) -> Any:
    """Load a pickle, in which concrete paths become this system's `Path`. Pure paths keep their flavour."""
    if _MARK in data:
        return _Unpickler(io.BytesIO(data), buffers=buffers).load()
    return pickle.loads(data, buffers=buffers)


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if name == _FOREIGN_NAME and module.partition(".")[0] == "pathlib":
            return _native_path
        return super().find_class(module, name)


def _native_path(*parts: str) -> Path:
    return Path(_FOREIGN(*parts).as_posix())
