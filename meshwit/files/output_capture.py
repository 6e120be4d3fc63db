"""Captures the output of each task, from Python and from C, and from processes that the task starts.

File descriptors 1 and 2 point at one file opened for appending. All duplicates of a descriptor share its offset, so
``lseek`` alone shows whether anything was printed. A silent task costs one system call and no copy.

A process that works for a Python caller gives stderr a second file. The output of a task is still one string in
messages: see `meshwit.model.joined_output`.
"""

import io
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar, Final

from meshwit.model.joined_output import decode_output, join_streams
from meshwit.system.disks.descriptors import open_descriptor

OUTPUT_BYTES_MAX: Final = 64 * 1024
"""Limit for one stream of one task; further output is cut."""
STDERR_SUFFIX: Final = ".err"
"""Replaces the suffix of the capture file to name the file of a separate stderr."""


class Capture:
    """Owns descriptors 0, 1 and 2 of a worker process; its pipes must have been moved to others before."""

    current: ClassVar[Capture]
    """The capture of this worker process."""

    def __init__(self, path: Path) -> None:
        Capture.current = self
        self._path = path
        self.fd: Final = _open(path)
        self.stderr_fd = 0
        """0 while stderr shares the file of stdout."""
        null = open_descriptor(os.devnull, os.O_RDONLY)
        os.dup2(null, 0)
        os.close(null)
        os.dup2(self.fd, 1)
        os.dup2(self.fd, 2)
        sys.stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115 - lives as long as the process
        unbuffer_streams()

    def separate_stderr(self) -> None:
        """Capture stderr in a file of its own from now on."""
        if not self.stderr_fd:
            self.stderr_fd = _open(self._path.with_suffix(STDERR_SUFFIX))
            os.dup2(self.stderr_fd, 2)

    def take(self) -> str:
        """Remove and return the joined output since the last call."""
        return join_streams(_take(self.fd), _take(self.stderr_fd) if self.stderr_fd else "")


def unbuffer_streams() -> None:
    """Replace stdout and stderr by streams without a buffer, so that output of one task never appears with the next."""
    sys.stdout, sys.stderr = _text(1), _text(2)


def rewrite_output(rewrite: Callable[[bytes], bytes]) -> None:
    """Pass what the running task has printed through a function, if this process captures that."""
    capture = getattr(Capture, "current", None)
    for fd in filter(None, (capture.fd, capture.stderr_fd) if capture else ()):
        if size := os.lseek(fd, 0, os.SEEK_CUR):
            os.lseek(fd, 0, os.SEEK_SET)
            data = os.read(fd, size)
            if (new := rewrite(data)) != data:
                os.ftruncate(fd, 0)
                os.write(fd, new)
            os.lseek(fd, 0, os.SEEK_END)


def _open(path: Path) -> int:
    return open_descriptor(path, os.O_RDWR | os.O_CREAT | os.O_APPEND)


def _take(fd: int) -> str:
    """The output since the last call, cut at `OUTPUT_BYTES_MAX`; empties the file that is open as `fd`."""
    size = os.lseek(fd, 0, os.SEEK_CUR)
    if not size:
        return ""
    os.lseek(fd, 0, os.SEEK_SET)
    data = os.read(fd, OUTPUT_BYTES_MAX)
    os.ftruncate(fd, 0)
    os.lseek(fd, 0, os.SEEK_SET)
    text = decode_output(data)
    return text + f"\n[{size - len(data):,} more bytes cut]" if size > len(data) else text


def _text(fd: int) -> io.TextIOWrapper:
    """Line ends are translated where the output is shown, which may be on another system."""
    return io.TextIOWrapper(
        io.FileIO(fd, "wb", closefd=False), "utf-8", "backslashreplace", newline="\n", write_through=True
    )
