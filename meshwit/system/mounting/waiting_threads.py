"""Inspects a thread that waits for the answer to a FUSE request, through `/proc`. Functions raise OSError."""

from __future__ import annotations

import errno
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

INSPECTABLE_MINOR: Final = 32
"""The FUSE version of Linux 5.10. Earlier kernels may block the inspection of a thread that is starting a program."""
WAIT_S: Final = 2.0
_ARGUMENT_BYTES_MAX: Final = 1 << 17
_PATH_BYTES_MAX: Final = 4096
_FLAGS_AT: Final = {"x86_64": {2: 1, 257: 2}, "aarch64": {56: 2}, "riscv64": {56: 2}}
"""The position of the flags, by the numbers of `open` and `openat`."""
_reader: Final = ThreadPoolExecutor(1, "meshwit-inspection")


def read_executable(thread: int) -> bytes:
    """The path of its binary."""
    return os.readlink(b"/proc/%d/exe" % thread)


def read_arguments(thread: int) -> bytes:
    """Its arguments, each ended by a null byte."""
    return _read_memory(thread, "cmdline", 0, _ARGUMENT_BYTES_MAX)


def read_path_argument(thread: int) -> bytes:
    """The first path that it has passed to its current system call."""
    _, first, second, *_ = _read_call(thread)
    is_descriptor = first < 1 << 16 or first & 0xFFFFFFFF == -100 & 0xFFFFFFFF  # AT_FDCWD
    address = (second if is_descriptor else first) & (1 << 56) - 1
    return _read_memory(thread, "mem", address, _PATH_BYTES_MAX).partition(b"\0")[0]


def read_creation_mode(thread: int) -> int | None:
    """The mode with which its current `open` would create an absent file; None if it is not known to do so."""
    number, *arguments = _read_call(thread)
    at = _FLAGS_AT.get(os.uname().machine, {}).get(number)
    if at is None or not arguments[at] & os.O_CREAT:
        return None
    umask = _read(thread, "status").partition(b"\nUmask:")[2].split()[:1]
    return arguments[at + 1] & ~int(umask[0], 8) & 0o7777 if umask else None


def _read_call(thread: int) -> list[int]:
    deadline = time.monotonic() + WAIT_S
    while (fields := _read(thread, "syscall").split()) == [b"running"] and time.monotonic() < deadline:
        time.sleep(1e-5)  # the request can arrive before its thread sleeps
    if len(fields) < 7:
        raise OSError(errno.EAGAIN, "the thread is not in a system call")
    return [int(field, 0) for field in fields[:7]]


def _read_memory(thread: int, name: str, offset: int, size: int) -> bytes:
    """Another thread of the process may hold the lock of its memory while it waits for the server."""
    if os.stat(f"/proc/{thread}/task").st_nlink <= 3:
        return _read(thread, name, offset, size)
    return _reader.submit(_read, thread, name, offset, size).result(WAIT_S)


def _read(thread: int, name: str, offset: int = 0, size: int = 512) -> bytes:
    descriptor = os.open(f"/proc/{thread}/{name}", os.O_RDONLY)
    try:
        return os.pread(descriptor, size, offset)
    finally:
        os.close(descriptor)
