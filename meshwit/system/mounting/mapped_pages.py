"""Finds the parts of its program and libraries that this process has touched; see proc_pid_pagemap(5)."""

import contextlib
import mmap
import re
from typing import Final

_MAPPING: Final = re.compile(rb"(?m)^(\w+)-(\w+) r.(.)p (\w+) \S+ \d+ +(/.*)$")
_ENTRY_BYTES: Final = 8
_PRESENT: Final = re.compile(rb"[\x80-\xff]+")
"""Matches the top bytes of the entries of pages that are in memory."""


def list_touched_ranges() -> dict[bytes, list[tuple[int, int]]]:
    """Return ranges of bytes for each file with mapped code; nothing where the system does not show them."""
    touched: dict[bytes, list[tuple[int, int]]] = {}
    with (
        contextlib.suppress(OSError),
        open("/proc/self/maps", "rb") as maps,
        open("/proc/self/pagemap", "rb", buffering=0) as pages,
    ):
        mappings = _MAPPING.findall(maps.read())
        touched = {path: [] for _, _, executable, _, path in mappings if executable == b"x"}
        for start, stop, _, offset, path in mappings:
            if path not in touched:
                continue
            first, end, base = int(start, 16) // mmap.PAGESIZE, int(stop, 16) // mmap.PAGESIZE, int(offset, 16)
            pages.seek(first * _ENTRY_BYTES)
            flags = pages.read((end - first) * _ENTRY_BYTES)[_ENTRY_BYTES - 1 :: _ENTRY_BYTES]
            for run in _PRESENT.finditer(flags):
                touched[path].append((base + run.start() * mmap.PAGESIZE, base + run.end() * mmap.PAGESIZE))
    return touched
