"""Estimates what the dynamic loader reads to start a 64-bit ELF program, without running anything."""

import contextlib
import glob
import os
import re
import struct
from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple

_LOAD, _DYNAMIC, _WRITABLE = 1, 2, 2
_NEEDED, _STRINGS, _RPATH, _RUNPATH = 1, 5, 15, 29
_HEAD_BYTES_MAX: Final = 4 << 20
"""Symbols and relocations come first. With older linkers, all code is in the same segment."""
AROUND_BYTES: Final = 64 << 10
"""The kernel reads this much on either side of a mapped page that a program touches."""
_LIBRARIES_MAX: Final = 1000


class _Image(NamedTuple):
    ranges: list[tuple[int, int]]
    needed: list[bytes]
    search_path: bytes


def list_loaded_parts(
    program: bytes, library_path: bytes, known: set[bytes]
) -> Iterator[tuple[bytes, list[tuple[int, int]]]]:
    """The program and its libraries in the order of loading, with ranges of bytes. Skips and extends `known`."""
    waiting = [program]
    for path in waiting:
        if path in known or len(waiting) > 20 * _LIBRARIES_MAX:
            continue
        known.add(path)
        try:
            image = _parse(path)
        except OSError, ValueError, OverflowError, struct.error, StopIteration:
            continue
        yield path, image.ranges
        folders = _list_folders(path, image, library_path)
        for name in image.needed[:_LIBRARIES_MAX]:
            if found := next(filter(os.path.isfile, (os.path.join(folder, name) for folder in folders)), None):
                waiting.append(os.path.realpath(found))


def list_search_folders(path: bytes, library_path: bytes) -> list[bytes]:
    """Return where the loader looks for the libraries of a file from `list_loaded_parts`."""
    return _list_folders(path, _parse(path), library_path)


def _list_folders(path: bytes, image: _Image, library_path: bytes) -> list[bytes]:
    own = re.sub(rb"\$\{?ORIGIN\}?", lambda _: os.path.dirname(path), image.search_path)
    return [*filter(None, b":".join((own, library_path)).split(b":")), *list_system_folders()]


def _parse(path: bytes) -> _Image:
    with open(path, "rb", buffering=0) as file:

        def read(offset: int, size: int) -> bytes:
            file.seek(offset)
            return file.read(min(size, 1 << 16))

        magic, table, count = struct.unpack_from("<6s26xQ16xH", read(0, 64))
        if magic != b"\x7fELF\x02\x01":
            raise ValueError(magic)
        segments = list(struct.iter_unpack("<IIQQ8xQ16x", read(table, 56 * count)))
        loaded = [segment[1:] for segment in segments if segment[0] == _LOAD]
        dynamic = next(read(offset, size) for kind, _, offset, _, size in segments if kind == _DYNAMIC)
        entries = list(struct.iter_unpack("<qQ", dynamic))
        address = next(value for tag, value in entries if tag == _STRINGS)
        strings = next(offset + address - start for _, offset, start, size in loaded if 0 <= address - start < size)
        named = [
            (tag, read(strings + value, 4096).partition(b"\0")[0])
            for tag, value in entries
            if tag in (_NEEDED, _RPATH, _RUNPATH)
        ]
    ranges = [(0, min(loaded[0][3], _HEAD_BYTES_MAX))]
    ranges += [(offset, offset + min(size, _HEAD_BYTES_MAX)) for flags, offset, _, size in loaded if flags & _WRITABLE]
    ranges += [(offset, offset + 1) for _, offset, _, _ in loaded]  # initializers begin the code, and finalizers end it
    ranges = [(max(0, start - AROUND_BYTES), stop + AROUND_BYTES) for start, stop in ranges]
    search_path = b":".join(text for tag, text in named if tag != _NEEDED)
    return _Image(ranges, [text for tag, text in named if tag == _NEEDED], search_path)


@cache
def list_system_folders() -> list[bytes]:
    """Return where the loader looks for libraries by default."""
    folders = []
    for name in sorted(glob.glob("/etc/ld.so.conf.d/*.conf")):
        with contextlib.suppress(OSError), open(name, "rb") as file:
            folders += re.findall(rb"(?m)^/\S+", file.read())
    return [*folders, b"/usr/lib64", b"/usr/lib"]
