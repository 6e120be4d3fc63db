"""Finds the Python functions from which a waiting thread has made its system call, as a sampling profiler does.

It reads the memory of a 64-bit CPython. For any other interpreter, and on any error, it finds none.
"""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting import waiting_threads
from meshwit.system.mounting.waiting_threads import ResidentMemory

_STACK_BYTES: Final = 4096
"""The interpreter's loop keeps a pointer to the thread's state this close to the top of the C stack."""
_LENGTH_AT: Final = 16
_NAME_BYTES_MAX: Final = 1024


class PythonFrame(NamedTuple):
    """The `co_filename` and `co_name` of a running function."""

    file: bytes
    function: bytes


class _Layout(NamedTuple):
    """Offsets from CPython's headers. A tuple is a chain of pointers that begins at a `PyThreadState`."""

    thread: tuple[int, ...]
    frame: tuple[int, ...]
    previous_frame: int = 8
    code: int = 0
    file: int = 112
    function: int = 120
    characters: int = 40


_LAYOUTS: Final = (
    _Layout(thread=(184,), frame=(72,)),  # 3.15
    _Layout(thread=(160,), frame=(72,)),  # 3.13 and 3.14
    _Layout(thread=(144,), frame=(56, 0)),  # 3.12
    _Layout(thread=(160,), frame=(56, 8), previous_frame=48, code=32, characters=48),  # 3.11
    # 3.9 and 3.10 store only a `pthread_t`; this is where glibc has its ID on x86-64
    _Layout(thread=(176, 720), frame=(24,), previous_frame=24, code=32, file=104, function=112, characters=48),
)


class PythonStack:
    """Of one thread."""

    def __init__(self, thread: int) -> None:
        self._thread = thread
        self._state: tuple[int, _Layout] | None = None

    def read_top(self, count: int) -> list[PythonFrame]:
        """Up to `count` frames, the innermost first."""
        try:
            return waiting_threads.inspect_memory(self._thread, lambda memory: self._search(memory, count))
        except OSError:
            return []

    def _search(self, memory: ResidentMemory, count: int) -> list[PythonFrame]:
        if self._state and (frames := self._walk(memory, *self._state, count)):
            return frames
        top = waiting_threads.read_stack_pointer(self._thread)
        for address in (memory.follow(top, offset) for offset in range(0, _STACK_BYTES, 8)):
            for layout in _LAYOUTS:
                if frames := self._walk(memory, address, layout, count):
                    self._state = address, layout
                    return frames
        return []

    def _walk(self, memory: ResidentMemory, state: int, layout: _Layout, count: int) -> list[PythonFrame]:
        frames: list[PythonFrame] = []
        with contextlib.suppress(OSError, ValueError):
            if memory.follow(state, *layout.thread) & 0xFFFFFFFF != self._thread:
                return []
            frame = memory.follow(state, *layout.frame)
            for _ in range(count):
                code = memory.follow(frame, layout.code) & ~7  # the low bits are tags
                names = (_read_name(memory, memory.follow(code, at), layout) for at in (layout.file, layout.function))
                frames.append(PythonFrame(*names))
                frame = memory.follow(frame, layout.previous_frame)
        return frames


def _read_name(memory: ResidentMemory, address: int, layout: _Layout) -> bytes:
    length = memory.follow(address, _LENGTH_AT)
    name = memory.read(address + layout.characters, min(length, _NAME_BYTES_MAX) + 1).partition(b"\0")[0]
    if not (name and len(name) == length and name.isascii()):
        raise ValueError("the object is no ASCII string")
    return name
