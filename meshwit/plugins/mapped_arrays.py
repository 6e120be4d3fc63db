"""Passes arrays that write to a file (`numpy.memmap`) as a reference to it, so that tasks write there too.

Only the device of the program has that file. So a process that opens one says so by an audit event, by which other
devices refuse the call. Arrays that are mapped for reading cross as data, like all others.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

PROGRAM_FILE: Final = "meshwit.program_file"
"""The audit event; its argument is the path."""
_WRITABLE: Final = ("r+", "w+")


def reduced(array: np.memmap[Any, Any]) -> str | tuple[Any, ...]:
    """The array as `pickle` wants it; also a part of a mapped array."""
    whole = array
    while isinstance(whole.base, np.memmap):
        whole = whole.base
    if whole.filename is None or whole.mode not in _WRITABLE or not np.may_share_memory(array, whole):
        return np.asarray(array).__reduce_ex__(5)
    start = array.ctypes.data - whole.ctypes.data
    return reopened, (str(whole.filename), whole.offset, whole.nbytes, start, array.shape, array.dtype, array.strides)


def reopened(
    path: str,
    offset: int,
    size: int,
    start: int,
    shape: tuple[int, ...],
    dtype: np.dtype[Any],
    strides: tuple[int, ...],
) -> np.ndarray[Any, Any]:
    """The part of a file that an array is, `start` bytes into `size` mapped ones. Raises OSError."""
    sys.audit(PROGRAM_FILE, path)
    whole = np.memmap(path, np.uint8, "r+", offset, (size,))
    return np.ndarray(shape, dtype, whole, start, strides)


def reducers() -> dict[type, Callable[[Any], Any]]:
    """For the `dispatch_table` of a pickler. A program that has not loaded numpy has no such arrays."""
    memmap = getattr(sys.modules.get("numpy"), "memmap", None)
    return {} if memmap is None else {memmap: reduced}
