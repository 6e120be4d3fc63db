"""Inspects a thread that waits for the answer to a FUSE request, through `/proc`. Functions raise OSError."""

from __future__ import annotations

import errno
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from mmap import PAGESIZE
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

assert sys.platform == "linux" or not TYPE_CHECKING

INSPECTABLE_MINOR: Final = 32
"""The FUSE version of Linux 5.10. Earlier kernels may block the inspection of a thread that is starting a program."""
WAIT_S: Final = 2.0
_ARGUMENT_BYTES: Final = 1 << 17
_PATH_BYTES_MAX: Final = 4096
_FLAGS_AT: Final = {"x86_64": {2: 1, 257: 2}, "aarch64": {56: 2}, "riscv64": {56: 2}}
"""The position of the flags, by the numbers of `open` and `openat`."""
_reader: Final = ThreadPoolExecutor(1, "meshwit-inspection")
_PRESENT_OR_SWAPPED: Final = 3 << 62
_T = TypeVar("_T")


class SystemCall(NamedTuple):
    """With the addresses of the top of the stack and of the next instruction."""

    number: int
    arguments: list[int]
    stack: int
    code: int


class ResidentMemory:
    """The pages of a process that can be read without loading them from a file, which may be in the view."""

    def __init__(self, memory: int, page_map: int) -> None:
        self._memory, self._page_map = memory, page_map
        self._pages: dict[int, bytes] = {}

    def read(self, address: int, size: int) -> bytes:
        """Exactly `size` bytes."""
        first, start = divmod(address, PAGESIZE)
        pages = map(self._read_page, range(first, (address + size - 1) // PAGESIZE + 1))
        return b"".join(pages)[start : start + size]

    def follow(self, address: int, *offsets: int) -> int:
        """The 64-bit value at the end of a chain of pointers."""
        for offset in offsets:
            address = int.from_bytes(self.read(address + offset, 8), sys.byteorder)
        return address

    def _read_page(self, number: int) -> bytes:
        if number not in self._pages:
            state = int.from_bytes(os.pread(self._page_map, 8, 8 * number), sys.byteorder)
            is_resident = state & _PRESENT_OR_SWAPPED
            self._pages[number] = os.pread(self._memory, PAGESIZE, number * PAGESIZE) if is_resident else b""
        if not self._pages[number]:
            raise OSError(errno.EFAULT, "the page is not resident")
        return self._pages[number]


def inspect_memory(thread: int, inspect: Callable[[ResidentMemory], _T]) -> _T:
    """Call a function with its memory. The wait is limited, since a page may be evicted just before it is read."""

    def call() -> _T:
        with open(f"/proc/{thread}/mem", "rb", 0) as memory, open(f"/proc/{thread}/pagemap", "rb", 0) as page_map:
            return inspect(ResidentMemory(memory.fileno(), page_map.fileno()))

    return _reader.submit(call).result(WAIT_S)


def read_stack_word(thread: int, address: int) -> int:
    """The 64-bit value at an address in its stack."""
    return int.from_bytes(_read_memory(thread, "mem", address, 8), sys.byteorder)


def read_mappings(thread: int) -> bytes:
    """The lines of its `maps`."""
    return _read_whole(thread, "maps")


def read_executable(thread: int) -> bytes:
    """The path of its binary."""
    return os.readlink(b"/proc/%d/exe" % thread)


def read_arguments(thread: int) -> bytes:
    """Its arguments, each ended by a null byte."""
    arguments = _read_memory(thread, "cmdline", 0, _ARGUMENT_BYTES)
    return arguments if len(arguments) < _ARGUMENT_BYTES else _read_whole(thread, "cmdline")


def read_variables(thread: int) -> dict[bytes, bytes]:
    """Those with which its program was started."""
    return dict(entry.partition(b"=")[::2] for entry in _read_whole(thread, "environ").split(b"\0"))


def read_path_argument(thread: int) -> bytes:
    """The first path that it has passed to its current system call."""
    first, second, *_ = read_call(thread).arguments
    is_descriptor = first < 1 << 16 or first & 0xFFFFFFFF == -100 & 0xFFFFFFFF  # AT_FDCWD
    address = (second if is_descriptor else first) & (1 << 56) - 1
    return _read_memory(thread, "mem", address, _PATH_BYTES_MAX).partition(b"\0")[0]


def read_creation_mode(thread: int) -> int | None:
    """The mode that its current `open` requests for an absent file; None if it is not known to create one."""
    number, arguments, *_ = read_call(thread)
    at = _FLAGS_AT.get(os.uname().machine, {}).get(number)
    if at is None or not arguments[at] & os.O_CREAT:
        return None
    return arguments[at + 1] & 0o7777


def read_umask(thread: int) -> int:
    """Its current umask."""
    if not (fields := _read(thread, "status").partition(b"\nUmask:")[2].split()):
        raise OSError(errno.ESRCH, "the thread has ended")
    return int(fields[0], 8)


def read_call(thread: int) -> SystemCall:
    """The one in which it waits."""
    deadline = time.monotonic() + WAIT_S
    while (fields := _read(thread, "syscall").split()) == [b"running"] and time.monotonic() < deadline:
        time.sleep(1e-5)  # the request can arrive before its thread sleeps
    if len(fields) < 9:
        raise OSError(errno.EAGAIN, "the thread is not in a system call")
    number, *arguments, stack, code = (int(field, 0) for field in fields)
    return SystemCall(number, arguments, stack, code)


def _read_memory(thread: int, name: str, offset: int, size: int) -> bytes:
    """Another thread of the process may hold the lock of its memory while it waits for the server."""
    if os.stat(f"/proc/{thread}/task").st_nlink <= 3:
        return _read(thread, name, offset, size)
    return _reader.submit(_read, thread, name, offset, size).result(WAIT_S)


def _read_whole(thread: int, name: str) -> bytes:
    return _reader.submit(Path(f"/proc/{thread}/{name}").read_bytes).result(WAIT_S)


def _read(thread: int, name: str, offset: int = 0, size: int = 512) -> bytes:
    descriptor = os.open(f"/proc/{thread}/{name}", os.O_RDONLY)
    try:
        return os.pread(descriptor, size, offset)
    finally:
        os.close(descriptor)
