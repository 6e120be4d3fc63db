"""Lists the modules and libraries that a caller has loaded, so that a view can fetch each package in one go."""

import os
import sys
import types
import zlib
from functools import lru_cache
from importlib.machinery import ModuleSpec
from typing import Final

import msgspec

from meshwit.system.mounting.mapped_pages import list_touched_ranges

type LoadedFiles = dict[bytes, list[tuple[int, int]]]
"""Absolute paths, each with the ranges of bytes that were used; none for a file that was read whole."""
FILES_MAX: Final = 10_000
"""This keeps the message that opens a stream small."""


def pack_loaded_files() -> bytes:
    """Return the `LoadedFiles` of this process, in the order of their import."""
    return _pack(len(sys.modules))


def unpack_loaded_files(packed: bytes) -> LoadedFiles:
    """Decode what the caller has packed."""
    return msgspec.msgpack.decode(zlib.decompress(packed), type=LoadedFiles)


@lru_cache(1)
def _pack(_module_count: int) -> bytes:
    # Looking at a module of another type could make it load lazily.
    specs = (vars(module).get("__spec__") for module in list(sys.modules.values()) if type(module) is types.ModuleType)
    files = (spec.cached or spec.origin for spec in specs if isinstance(spec, ModuleSpec) and spec.has_location)
    paths = [os.fsencode(file) for file in files if file and os.path.isabs(file)]
    loaded: LoadedFiles = {path: [] for path in paths[:FILES_MAX]}
    return zlib.compress(msgspec.msgpack.encode(loaded | list_touched_ranges()), 1)
