"""Captures the output of each task, from Python and from C, and from processes that the task starts.

File descriptors 1 and 2 point at one file opened for appending. All duplicates of a descriptor share its offset, so
``lseek`` alone shows whether anything was printed. A silent task costs one system call and no copy.
"""

from __future__ import annotations

import io
import os
import sys
from pathlib import Path
from typing import Final

OUTPUT_BYTES_MAX: Final = 64 * 1024
"""Limit for one task; further output is cut."""


class Capture:
    """Owns descriptors 0, 1 and 2 of a worker process; its pipes must have been moved to others before."""

    def __init__(self, path: Path) -> None:
        self.fd: Final = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | getattr(os, "O_BINARY", 0), 0o600)
        null = os.open(os.devnull, os.O_RDONLY)
        os.dup2(null, 0)
        os.close(null)
        os.dup2(self.fd, 1)
        os.dup2(self.fd, 2)
        sys.stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115 - lives as long as the process
        # Unbuffered, so that output of one task never appears with the next.
        sys.stdout = _text(1)
        sys.stderr = _text(2)

    def take(self) -> str:
        """See `take_output`."""
        return take_output(self.fd)


def has_output(fd: int) -> bool:
    """True if anything was printed since the last output was taken."""
    return os.lseek(fd, 0, os.SEEK_CUR) > 0


def take_output(fd: int) -> str:
    """The output since the last call, cut at `OUTPUT_BYTES_MAX`; empties the file that is open as `fd`."""
    size = os.lseek(fd, 0, os.SEEK_CUR)
    os.lseek(fd, 0, os.SEEK_SET)
    data = os.read(fd, OUTPUT_BYTES_MAX)
    os.ftruncate(fd, 0)
    os.lseek(fd, 0, os.SEEK_SET)
    text = data.decode("utf-8", "replace")
    return text + f"\n[{size - len(data):,} more bytes cut]" if size > len(data) else text


def _text(fd: int) -> io.TextIOWrapper:
    return io.TextIOWrapper(io.FileIO(fd, "wb", closefd=False), "utf-8", "backslashreplace", write_through=True)
