"""Finds the Python functions from which a waiting thread has made its system call, as a sampling profiler does.

It reads the memory of a 64-bit CPython. For any other interpreter, and on any error, it finds none.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting import waiting_threads
from meshwit.system.mounting.waiting_threads import ResidentMemory

_STACK_BYTES: Final = 4096
"""The interpreter's loop keeps a pointer to the thread's state this close to the top of the C stack."""
_LENGTH_AT: Final = 16
_NAME_BYTES_MAX: Final = 1024
_DEPTH_MAX: Final = 8
_T = TypeVar("_T")


class PythonFrame(NamedTuple):
    """The `co_filename` and `co_name` of a running function."""

    file: bytes
    function: bytes


_IsLast = Callable[[PythonFrame], bool]


class _Layout(NamedTuple):
    """Offsets from CPython's headers.

    `thread` and `frame` are chains of pointers that begin at a `PyThreadState`. `second_argument` has alternatives for
    versions that share the rest; in a method, only the right one can be the first string.
    """

    thread: tuple[int, ...]
    frame: tuple[int, ...]
    previous_frame: int = 8
    code: int = 0
    file: int = 112
    function: int = 120
    characters: int = 40
    second_argument: tuple[int, ...] = (80, 88)
    has_base_frame: bool = False


_LAYOUTS: Final = (
    _Layout(thread=(184,), frame=(72,), has_base_frame=True),  # 3.15
    _Layout(thread=(160,), frame=(72,)),  # 3.13 and 3.14
    _Layout(thread=(144,), frame=(56, 0)),  # 3.12
    _Layout(thread=(160,), frame=(56, 8), previous_frame=48, code=32, characters=48),  # 3.11
    # 3.9 and 3.10 store only a `pthread_t`; this is where glibc has its ID on x86-64
    _Layout(
        thread=(176, 720),
        frame=(24,),
        previous_frame=24,
        code=32,
        file=104,
        function=112,
        characters=48,
        second_argument=(360, 368),
    ),
)


class PythonStack:
    """Of one thread."""

    def __init__(self, thread: int) -> None:
        self._thread = thread
        self._state: tuple[int, _Layout] | None = None

    def read_top(self, is_last: _IsLast) -> list[PythonFrame]:
        """The frames from the innermost to the first that `is_last`, as far as they can be read."""
        try:
            return waiting_threads.inspect_memory(self._thread, lambda memory: self._search(memory, is_last))
        except OSError:
            return []

    def read_method_argument(self, depth: int) -> bytes | None:
        """The ASCII string after `self`, in a frame that `read_top` has just returned."""

        def read(memory: ResidentMemory, state: int, layout: _Layout) -> bytes | None:
            frame = memory.follow(state, *layout.frame, *[layout.previous_frame] * depth)
            for offset in layout.second_argument:
                with contextlib.suppress(OSError, ValueError):
                    return _read_name(memory, memory.follow(frame, offset) & ~7, layout)
            return None

        return self._inspect_state(read)

    def is_empty(self) -> bool:
        """Whether a thread that had frames has none now, as when the interpreter opens its script."""

        def check(memory: ResidentMemory, state: int, layout: _Layout) -> bool:
            frame = memory.follow(state, *layout.frame)
            return not frame or (layout.has_base_frame and not memory.follow(frame, layout.previous_frame))

        return bool(self._inspect_state(check))

    def _inspect_state(self, inspect: Callable[[ResidentMemory, int, _Layout], _T]) -> _T | None:
        if (known := self._state) is None:
            return None
        try:
            return waiting_threads.inspect_memory(
                self._thread, lambda memory: inspect(memory, *known) if self._is_own(memory, *known) else None
            )
        except OSError:
            return None

    def _is_own(self, memory: ResidentMemory, state: int, layout: _Layout) -> bool:
        return memory.follow(state, *layout.thread) & 0xFFFFFFFF == self._thread

    def _search(self, memory: ResidentMemory, is_last: _IsLast) -> list[PythonFrame]:
        if self._state and (frames := self._walk(memory, *self._state, is_last)):
            return frames
        top = waiting_threads.read_call(self._thread).stack
        for address in (memory.follow(top, offset) for offset in range(0, _STACK_BYTES, 8)):
            for layout in _LAYOUTS:
                if frames := self._walk(memory, address, layout, is_last):
                    self._state = address, layout
                    return frames
        return []

    def _walk(self, memory: ResidentMemory, state: int, layout: _Layout, is_last: _IsLast) -> list[PythonFrame]:
        frames: list[PythonFrame] = []
        with contextlib.suppress(OSError, ValueError):
            if not self._is_own(memory, state, layout):
                return []
            frame = memory.follow(state, *layout.frame)
            for _ in range(_DEPTH_MAX):
                code = memory.follow(frame, layout.code) & ~7  # the low bits are tags
                names = (_read_name(memory, memory.follow(code, at), layout) for at in (layout.file, layout.function))
                frames.append(PythonFrame(*names))
                if is_last(frames[-1]):
                    break
                frame = memory.follow(frame, layout.previous_frame)
        return frames


def _read_name(memory: ResidentMemory, address: int, layout: _Layout) -> bytes:
    length = memory.follow(address, _LENGTH_AT)
    name = memory.read(address + layout.characters, min(length, _NAME_BYTES_MAX) + 1).partition(b"\0")[0]
    if not (name and len(name) == length and name.isascii()):
        raise ValueError("the object is no ASCII string")
    return name
