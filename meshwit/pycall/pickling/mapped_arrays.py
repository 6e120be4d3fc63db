"""Pass writable `numpy.memmap` arrays by file reference, so that tasks write to the same file.

Only the caller's device has the file, so opening it raises an audit event that makes other devices refuse the call.
Read-only mapped arrays are sent as data, like any other.
"""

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
    """Reduce a mapped array, or a view of one, for `pickle`."""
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
    """Reopen an array at offset `start` in a mapping of `size` bytes. Raises OSError."""
    sys.audit(PROGRAM_FILE, path)
    whole = np.memmap(path, np.uint8, "r+", offset, (size,))
    array = np.ndarray.__new__(np.memmap, shape, dtype, whole, start, strides)
    array.__array_finalize__(whole)  # as for a slice: it gets the file's name and mode
    return array


def reducers() -> dict[type, Callable[[Any], Any]]:
    """Return the reducers for memory-mapped arrays. A caller that has not loaded numpy has no such arrays."""
    memmap = getattr(sys.modules.get("numpy"), "memmap", None)
    return {} if memmap is None else {memmap: reduced}
