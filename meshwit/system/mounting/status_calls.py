"""Finds the native code that gets the result of a waiting thread's `stat`. Functions raise OSError."""

from __future__ import annotations

import os
import re
import sys
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting import waiting_threads

_MACHINE: Final = os.uname().machine
_GENERIC_CALLS: Final = {
    79: "fstatat",
    80: "fstat",
    **dict.fromkeys((48, 49, 56, 62, 63, 64, 65, 66, 67, 68, 221, 439), ""),
}
_CALLS: Final = {
    "x86_64": {4: "stat", 5: "fstat", 6: "lstat", 262: "fstatat"}
    | dict.fromkeys((0, 1, 2, 8, 17, 18, 19, 20, 21, 59, 80, 257, 269, 439), ""),
    "aarch64": _GENERIC_CALLS,
    "riscv64": _GENERIC_CALLS,
}.get(_MACHINE, {})
"""By number. In those without a name, such as `read` and `access`, the kernel needs the status for itself."""
_AT_EMPTY_PATH: Final = 0x1000
_CODE_BYTES: Final = 16
_RETURNS: Final = re.compile(rb"\x48?\x3d\x00\xf0\xff\xff\x77.(?:\x31\xc0)?(\x5d)?\xc3", re.S)
"""On x86-64, after a system call in a function without a frame: `cmp; ja; [xor;] [pop %rbp;] ret`."""
_TESTS_RESULT: Final = (b"\x85\xc0", b"\x83\xf8\xff")
"""`test %eax,%eax` and `cmp $-1,%eax`."""
_C_LIBRARY: Final = re.compile(rb".*/(libc|ld-linux-x86-64|(libc|ld)-[\d.]+)\.so[\d.]*")
_CODE_MAPPING: Final = re.compile(rb"^(\w+)-(\w+) r-xp (\w+) \S+ \S+ +(/.*)\n", re.M)


class StatusCall(NamedTuple):
    """A system call that returns a status, with the addresses of its result, its stack and its next instruction."""

    buffer: int
    stack: int
    code: int
    is_by_descriptor: bool


class CallSite(NamedTuple):
    """A position in a binary, with the machine code that follows."""

    binary: bytes
    offset: int
    code: bytes

    @property
    def is_within_c_library(self) -> bool:
        """Whether glibc uses the result itself, as to size a buffer. A wrapper would return it untested."""
        return bool(_C_LIBRARY.fullmatch(self.binary)) and self.code.startswith(_TESTS_RESULT)


def read_status_call(thread: int) -> StatusCall | None:
    """Its current system call; None if that returns no status."""
    call = waiting_threads.read_call(thread)
    if (name := _CALLS.get(call.number)) is None:
        raise OSError(f"the system call {call.number} is unknown")
    if name == "fstatat":
        is_by_descriptor = bool(call.arguments[3] & _AT_EMPTY_PATH)
        return StatusCall(call.arguments[2], call.stack, call.code, is_by_descriptor)
    return StatusCall(call.arguments[1], call.stack, call.code, name == "fstat") if name else None


class CallSites:
    """Of one thread of one program."""

    def __init__(self, thread: int) -> None:
        self._thread = thread
        self._mappings: dict[range, tuple[bytes, int]] = {}
        self._sites: dict[int, CallSite] = {}

    def find_caller(self, call: StatusCall) -> CallSite:
        """Where the C library's function for a system call returns to."""
        if _MACHINE != "x86_64" or not (returns := _RETURNS.match(self._locate(call.code).code)):
            raise OSError("the position of the return address is unknown")
        return self._locate(waiting_threads.read_stack_word(self._thread, call.stack + (8 if returns[1] else 0)))

    def _locate(self, address: int) -> CallSite:
        if address not in self._sites:
            binary, offset = self._find_mapping(address)
            code = waiting_threads.inspect_memory(self._thread, lambda memory: memory.read(address, _CODE_BYTES))
            self._sites[address] = CallSite(binary, offset, code)
        return self._sites[address]

    def _find_mapping(self, address: int) -> tuple[bytes, int]:
        if not any(address in span for span in self._mappings):
            self._mappings = {
                range(int(start, 16), int(end, 16)): (binary, int(offset, 16))
                for start, end, offset, binary in _CODE_MAPPING.findall(waiting_threads.read_mappings(self._thread))
            }
        for span, (binary, offset) in self._mappings.items():
            if address in span:
                return binary, offset + address - span.start
        raise OSError("the code is in no binary")
