"""Inspects a thread that waits for the answer to a FUSE request, through `/proc`. Functions raise OSError."""

import errno
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.system.disks.descriptors import open_descriptor

assert sys.platform == "linux" or not TYPE_CHECKING

INSPECTABLE_MINOR: Final = 32
"""The FUSE version of Linux 5.10. Earlier kernels may block the inspection of a thread that is starting a program."""
WAIT_S: Final = 2.0
_ARGUMENT_BYTES: Final = 1 << 17
_FLAGS_AT: Final = {"x86_64": {2: 1, 257: 2}, "aarch64": {56: 2}, "riscv64": {56: 2}}
"""The position of the flags, by the numbers of `open` and `openat`."""
_FLAGS_FIELD, _EXIT_CODE_FIELD = 6, 49
"""Positions after the name of the program; see proc_pid_stat(5)."""
_PF_SIGNALED: Final = 0x400
_reader: Final = ThreadPoolExecutor(1, "meshwit-inspection")


def read_executable(thread: int) -> bytes:
    """Return the path of a thread's binary."""
    return os.readlink(b"/proc/%d/exe" % thread)


def read_arguments(thread: int) -> bytes:
    """Return the arguments of a thread's program, each ended by a null byte."""
    # That folder has two links, and one more for each thread. A single thread needs no guard; see `_read_whole`.
    is_alone = os.stat(f"/proc/{thread}/task").st_nlink <= 3
    if is_alone and len(arguments := _read(thread, "cmdline", _ARGUMENT_BYTES)) < _ARGUMENT_BYTES:
        return arguments
    return _read_whole(thread, "cmdline")


def read_variables(thread: int) -> dict[bytes, bytes]:
    """Return the environment variables with which a thread's program was started."""
    return dict(entry.partition(b"=")[::2] for entry in _read_whole(thread, "environ").split(b"\0"))


def read_working_folder(thread: int) -> bytes:
    """Return the path of a thread's working directory."""
    return os.readlink(b"/proc/%d/cwd" % thread)


def read_creation_mode(thread: int) -> int | None:
    """The mode that its current `open` requests for an absent file; None if it is not known to create one."""
    number, *arguments = _read_call(thread)
    at = _FLAGS_AT.get(os.uname().machine, {}).get(number)
    if at is None or not arguments[at] & os.O_CREAT:
        return None
    return arguments[at + 1] & 0o7777


def read_umask(thread: int) -> int:
    """Return a thread's current umask."""
    if not (fields := _read(thread, "status").partition(b"\nUmask:")[2].split()):
        raise OSError(errno.ESRCH, "the thread has ended")
    return int(fields[0], 8)


def is_failing(thread: int) -> bool:
    """Return whether it is ending because of a signal or with an exit code other than 0, or may be. Raises nothing."""
    try:
        # An ending thread gives up its memory before its files. Reading `stat` would block while one starts a program.
        if not _read(thread, "statm").startswith(b"0 "):
            return False
        fields = _read(thread, "stat", 4096).rpartition(b")")[2].split()
        return bool(int(fields[_FLAGS_FIELD]) & _PF_SIGNALED or int(fields[_EXIT_CODE_FIELD]))
    except OSError, IndexError:
        return True


def _read_call(thread: int) -> list[int]:
    """The number and the arguments of the system call in which it waits."""
    deadline = time.monotonic() + WAIT_S
    while (fields := _read(thread, "syscall").split()) == [b"running"] and time.monotonic() < deadline:
        time.sleep(1e-5)  # the request can arrive before its thread sleeps
    if len(fields) < 9:
        raise OSError(errno.EAGAIN, "the thread is not in a system call")
    return [int(field, 0) for field in fields[:7]]


def _read_whole(thread: int, name: str) -> bytes:
    """Read a file of `/proc` that shows the memory of a process.

    The wait is limited: another thread of the process may hold the lock of its memory, and wait for the server.
    """
    return _reader.submit(Path(f"/proc/{thread}/{name}").read_bytes).result(WAIT_S)


def _read(thread: int, name: str, size: int = 512) -> bytes:
    descriptor = open_descriptor(f"/proc/{thread}/{name}", os.O_RDONLY)
    try:
        return os.read(descriptor, size)
    finally:
        os.close(descriptor)
