"""Passes the large arrays of pickled calls between processes with one copy, into shared memory.

The codec decodes `bytes` as a copy but an array as a view, so these buffers travel as arrays of bytes.
The recipient maps them copy-on-write: it may modify them, and nobody else sees that.
"""

import os
import sys
import weakref
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

VIEWED_BYTES_MIN: Final = 1024 * 1024
"""Mapping a smaller buffer costs as much as copying it."""


class SharedMemory(Protocol):
    """What is needed of `Segments`."""

    @property
    def folder(self) -> Path: ...
    def spare_room(self, size: int) -> memoryview | None: ...
    def map_privately(self, buffer: memoryview) -> memoryview | None: ...
    def locate(self, buffer: memoryview) -> tuple[Path, int] | None: ...


_memories: Final[list[weakref.ref[SharedMemory]]] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_memories.clear)


def register_memory(memory: SharedMemory) -> None:
    """Use this memory for as long as it exists."""
    _memories[:] = [*map(weakref.ref, _list_memories()), weakref.ref(memory)]


def list_memory_folders() -> list[Path]:
    """The folders whose files hold received buffers. Opening those is no access to a user's file."""
    return [memory.folder for memory in _list_memories()]


def wrap_buffer(buffer: Any) -> Any:
    """The form in which to send a buffer or blob of a call."""
    return np.frombuffer(buffer, np.uint8) if _is_large_array(buffer) else buffer


def snapshot_buffer(buffer: memoryview) -> Any:
    """A copy to send later, if possible in shared memory, so that sending does not copy it again."""
    if not _is_large_array(buffer):
        return bytes(buffer)
    for memory in _list_memories():
        if (room := memory.spare_room(buffer.nbytes)) is not None:
            room[:] = buffer
            return np.frombuffer(room, np.uint8)
    return np.frombuffer(buffer, np.uint8).copy()


def make_writable(received: Any) -> bytearray | memoryview:
    """The bytes of a received buffer, in memory that belongs to the recipient alone."""
    if not _is_large_array(buffer := memoryview(received)):
        return bytearray(buffer)
    for memory in _list_memories():
        if (mapped := memory.map_privately(buffer)) is not None:
            return mapped
    return np.frombuffer(buffer, np.uint8).copy().data  # numpy asks for huge pages, which fill faster


def locate_buffer(buffer: memoryview) -> tuple[Path, int] | None:
    """The file in shared memory that holds a received buffer for as long as that exists, and the offset in it."""
    return next(filter(None, (memory.locate(buffer) for memory in _list_memories())), None)


def _list_memories() -> list[SharedMemory]:
    return [memory for reference in _memories.copy() if (memory := reference()) is not None]


def _is_large_array(buffer: object) -> bool:
    """Other buffers stay bytes, since their recipient may lack numpy."""
    if not isinstance(buffer, memoryview) or buffer.nbytes < VIEWED_BYTES_MIN:
        return False
    return isinstance(buffer.obj, getattr(sys.modules.get("numpy"), "ndarray", ()))
