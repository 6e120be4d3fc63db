"""Restricts this process's access to files with Landlock, which needs no user namespace; see landlock(7)."""

import contextlib
import ctypes
import os
import struct
import sys
from collections.abc import Iterable
from functools import cache
from typing import TYPE_CHECKING, Final

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.linux_constants import O_PATH
from meshwit.system.sandbox.policy import DEVICES, SandboxPolicy

assert sys.platform == "linux" or not TYPE_CHECKING

ABI_MIN: Final = 3
"""Linux 6.2. Before it, any of the user's files could be truncated."""
ABI_SIGNALS: Final = 6
"""Linux 6.12, which can confine signals."""
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_EXECUTE, _WRITE_FILE, _READ_FILE, _READ_DIR, _TRUNCATE = 1, 2, 4, 8, 1 << 14
_MAKE_DEVICE: Final = 1 << 6 | 1 << 11
_ALL: Final = (1 << 15) - 1
_SCOPE_SOCKETS_AND_SIGNALS: Final = 3
_PR_SET_NO_NEW_PRIVS: Final = 38
_CAPABILITY_VERSION: Final = 0x20080522
_OF_PROC: Final = ("/proc/self", "/proc/cpuinfo", "/proc/meminfo", "/proc/stat", "/proc/filesystems")


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def call_libc(name: str, *arguments: int | bytes) -> int:
    """Call a function of the C library. Raises OSError."""
    result: int = _libc()[name](*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def landlock_abi() -> int:
    """The kernel's version of Landlock. Raises OSError if it is missing or too old."""
    try:
        abi = call_libc("syscall", _CREATE_RULESET, 0, 0, 1)
    except OSError:
        abi = 0
    if abi < ABI_MIN:
        raise OSError("it needs Linux 6.2 or later with Landlock enabled")
    return abi


def limit_writes(writable: Iterable[str]) -> None:
    """Let the calling thread and its future children change files only at or below these paths. Raises OSError."""
    landlock_abi()
    writes = _ALL & ~(_EXECUTE | _READ_FILE | _READ_DIR)
    ruleset = call_libc("syscall", _CREATE_RULESET, struct.pack("=Q", writes), 8, 0)
    try:
        for path in writable:
            with contextlib.suppress(OSError):
                _allow(ruleset, path, writes if os.path.isdir(path) else _WRITE_FILE | _TRUNCATE)
        call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        call_libc("syscall", _RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)


def _allow(ruleset: int, path: str, rights: int) -> None:
    descriptor = open_descriptor(path, O_PATH)
    try:
        call_libc("syscall", _ADD_RULE, ruleset, 1, struct.pack("=Qi", rights, descriptor), 0)
    finally:
        os.close(descriptor)


def restrict_self(policy: SandboxPolicy, abi: int) -> None:
    """Give up all other files and all capabilities, also for future children. Raises OSError."""
    handled = struct.pack("=QQQ", _ALL, 0, _SCOPE_SOCKETS_AND_SIGNALS if abi >= ABI_SIGNALS else 0)
    ruleset = call_libc("syscall", _CREATE_RULESET, handled, len(handled), 0)
    rules = dict.fromkeys(DEVICES, _READ_FILE | _WRITE_FILE | _TRUNCATE)
    for path in (*policy.readable, *_OF_PROC, str(policy.inputs)):
        rules[path] = _EXECUTE | _READ_FILE | (_READ_DIR if os.path.isdir(path) else 0)
    rules[str(policy.scratch)] = _ALL & ~_MAKE_DEVICE
    for path in filter(os.path.exists, rules):
        _allow(ruleset, path, rules[path])
    call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    call_libc("capset", struct.pack("=Ii", _CAPABILITY_VERSION, 0), bytes(24))
    call_libc("syscall", _RESTRICT_SELF, ruleset, 0)
    os.close(ruleset)
