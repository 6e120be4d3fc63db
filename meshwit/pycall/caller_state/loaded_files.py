"""Lists the files of the modules that a caller has imported, so that a view can fetch each package in one go."""

from __future__ import annotations

import os
import sys
import types
import zlib
from functools import lru_cache
from importlib.machinery import ModuleSpec
from typing import Final

FILES_MAX: Final = 10_000
"""This keeps the message that opens a stream small."""


def pack_loaded_files() -> bytes:
    """Return the paths in the order of their import, for `unpack_loaded_files`."""
    return _pack(len(sys.modules))


def unpack_loaded_files(packed: bytes) -> list[bytes]:
    """Return the absolute paths of bytecode files and extension modules."""
    return zlib.decompress(packed).split(b"\0")[:-1] if packed else []


@lru_cache(1)
def _pack(_module_count: int) -> bytes:
    # Looking at a module of another type could make it load lazily.
    specs = (vars(module).get("__spec__") for module in list(sys.modules.values()) if type(module) is types.ModuleType)
    files = (spec.cached or spec.origin for spec in specs if isinstance(spec, ModuleSpec) and spec.has_location)
    paths = [os.fsencode(file) + b"\0" for file in files if file and os.path.isabs(file)]
    return zlib.compress(b"".join(paths[:FILES_MAX]), 1)
