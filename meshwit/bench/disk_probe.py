"""Measure a folder's disk speed by sequentially writing and reading up to 64 MiB."""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO

from meshwit.system import SYSTEM

SIZES = tuple(size << 20 for size in (1, 1, 2, 4, 8, 16, 32))
"""Chunk sizes in bytes, 64 MiB in total; each is flushed before the next. They grow so that early chunks show
whether a slow disk (an SD card at 10 MB/s) can finish the next in time."""


def probe_disk(folder: Path, limit_s: float = 0.6, clock: Callable[[], float] = time.perf_counter) -> float:
    """Combined write, flush and read speed in MB/s; 0 if the folder is not writable.

    The file is unnamed or deleted on last close, so it is never left behind. On Linux its cache is dropped, so reads
    hit the disk. Elsewhere they hit the cache, and the result is up to twice the write speed. Chunks after the first
    start only if they fit in `limit_s`.
    """
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=folder, prefix="meshwit-probe-", buffering=0) as file:
            began = clock()
            written = _write(file, began + limit_s * 2 / 3, clock)
            write_s = clock() - began
            SYSTEM.drop_file_cache(file.fileno())
            file.seek(0)
            began = clock()
            read = _read(file, written, began + limit_s / 3, clock)
            read_s = clock() - began
    except OSError:
        return 0.0
    # Both count equally, however much was read in the time.
    seconds = write_s / max(1, written) + read_s / max(1, read)
    return 2 / max(seconds, 1e-12) / 1e6


def _write(file: IO[bytes], until: float, clock: Callable[[], float]) -> int:
    piece = os.urandom(1 << 20)  # random, so that no file system can compress it
    written, began = 0, clock()
    for size in SIZES:
        now = clock()
        if written and now + size * (now - began) / written > until:
            break
        for _ in range(size // len(piece)):
            _write_all(file, piece)
        os.fsync(file.fileno())
        written += size
    return written


def _write_all(file: IO[bytes], piece: bytes) -> None:
    rest = memoryview(piece)
    while rest:
        rest = rest[file.write(rest) :]


def _read(file: IO[bytes], size: int, until: float, clock: Callable[[], float]) -> int:
    read = 0
    while read < size and (read == 0 or clock() < until):
        got = len(file.read(1 << 20))
        if not got:
            break
        read += got
    return read
