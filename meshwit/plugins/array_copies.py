"""Writable copies of numpy arrays that cost memory only where they are written.

A large array is mapped copy-on-write from a file. One that a worker process has received is in a file already, in
shared memory. Any other is written to a temporary file when it is asked for a second time.

Filling a new mapping takes about as long as reading the array, so the next call gets the last mapping again if nobody
has written to it or still refers to it. Only Linux can tell the former.
"""

import mmap
import weakref
from functools import cache
from typing import IO, TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.array_buffers import VIEWED_BYTES_MIN, locate_buffer
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import tempfile

    import numpy as np
else:
    np, tempfile = lazy_module("numpy"), lazy_module("tempfile")

_DESCRIPTORS_SHARE: Final = 8
"""An array takes two descriptors, so mapped ones take at most a quarter of them. Further arrays are copied."""
_PAGES_PER_FAULT: Final = 256
"""Asking the system about this many pages takes as long as one page fault."""


class _Mapping:
    """A copy-on-write mapping of a file."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self.memory = mmap.mmap(file.fileno(), size, access=mmap.ACCESS_COPY, **SYSTEM.file_mapping_options)
        self._faults_at_start = self._faults_when_clean = SYSTEM.count_page_faults()

    def is_reusable(self) -> bool:
        """Whether it is known to be unchanged, and is worth keeping."""
        faults = SYSTEM.count_page_faults()
        if faults == self._faults_when_clean:  # the first write to a page is a fault
            return True
        if faults - self._faults_at_start < len(self.memory) // mmap.PAGESIZE // _PAGES_PER_FAULT:
            return False
        self._faults_when_clean = faults
        return not SYSTEM.may_have_written(np.frombuffer(self.memory, np.uint8).ctypes.data, len(self.memory))


class _Source:
    """A file that holds the bytes of an array from `offset` on."""

    def __init__(self, file: IO[bytes], offset: int, order: Any) -> None:
        self._file = file
        self._offset = offset
        self._order = order
        self._unused: list[_Mapping] = []
        self._reuses = _can_see_writes()
        weakref.finalize(self, file.close)

    def map(self, array: Any) -> Any:
        """A writable array that equals the one in the file. Raises OSError."""
        mapping = self._take_unused() or _Mapping(self._file, self._offset + array.nbytes)
        flat = np.frombuffer(mapping.memory, array.dtype, array.size, self._offset)
        # Every view refers to `flat`. Until the last is gone, `array` keeps its sender from overwriting the file.
        weakref.finalize(flat, self._release, mapping, array).atexit = False
        return flat.reshape(array.shape, order=self._order)

    def _take_unused(self) -> _Mapping | None:
        try:
            mapping = self._unused.pop()
        except IndexError:
            return None
        return mapping if mapping.is_reusable() else None

    def _release(self, mapping: _Mapping, _array: Any) -> None:
        if self._reuses and not self._unused:
            self._unused.append(mapping)


_sources: Final[dict[int, _Source]] = {}
_seen: Final[set[int]] = set()
"""Both hold the ids of arrays that still exist."""


def copy_array(array: Any) -> Any:
    """Return a writable array with the same contents. The given one must never change."""
    if array.nbytes < VIEWED_BYTES_MIN or array.dtype.hasobject:
        return array.copy(order="K")
    try:
        source = _sources.get(id(array)) or _open_source(array)
        return array.copy(order="K") if source is None else source.map(array)
    except OSError:  # no room, or the sender of the array has ended and its file is gone
        return array.copy(order="K")


def _open_source(array: Any) -> _Source | None:
    """The file for an array; None if a plain copy is better. Raises OSError."""
    key = id(array)
    is_new = key not in _seen
    if is_new:
        _seen.add(key)
        weakref.finalize(array, _forget, key).atexit = False
    if len(_sources) >= SYSTEM.open_files_max() // _DESCRIPTORS_SHARE:
        return None
    order = "F" if array.flags.f_contiguous and not array.flags.c_contiguous else "C"
    if array.flags.forc and (place := locate_buffer(_bytes_of(array, order))) is not None:
        path, offset = place
        source = _Source(path.open("rb", buffering=0), offset, order)
    elif is_new:  # most such arrays are results on their way to one other call
        return None
    else:
        source = _Source(file := tempfile.TemporaryFile(), 0, order)
        file.write(_bytes_of(array, order))
        file.flush()
    _sources[key] = source
    return source


def _forget(key: int) -> None:
    _seen.discard(key)
    _sources.pop(key, None)


def _bytes_of(array: Any, order: str) -> memoryview:
    return memoryview(array.ravel(order).view(np.uint8))


@cache
def _can_see_writes() -> bool:
    """Try it out, since systems that imitate Linux may report nothing."""
    try:
        with tempfile.TemporaryFile() as file:
            file.truncate(mmap.PAGESIZE)
            mapping = _Mapping(file, mmap.PAGESIZE)
    except OSError:
        return False
    mapping.memory[0] = 1
    return not mapping.is_reusable()
