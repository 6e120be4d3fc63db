"""Share large buffers between calls, so an array used by 60 tasks is sent once per device.

Buffers that repeat or exceed the message size go to the local blob store, where workers map them. Others are sent
with their calls, which is faster. Bytes are compared each time, since the caller may mutate an array between calls.
"""

import shutil
import threading
import zlib
from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.chained_results import CHAINED_BYTES_MIN

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray
else:
    np = lazy_module("numpy")

SHARED_BYTES_MIN: Final = 1024 * 1024
ALONE_BYTES_MAX: Final = 64 * 1024 * 1024
"""A larger buffer is written to the store at once."""
REMEMBERED_MAX: Final = 64
DISK_FREE_SHARE_MIN: Final = 0.05
"""Fraction of the disk kept free; below it, buffers are sent with their calls."""
_PIECE: Final = 4096
_PIECES: Final = 64
_COMPARED: Final = 1024 * 1024


class _Known(NamedTuple):
    sample: int
    blob: Blob | None


class SharedArrays:
    """The large buffers a caller has sent. Thread-safe.

    Args:
        here: an in-process peer runs all calls, which hold their blob handles until they finish.
    """

    def __init__(self, blobs: BlobStore, *, here: bool) -> None:
        self._store = blobs.lend if here else blobs.put
        self._blobs = blobs
        self._lock = threading.Lock()
        self._known: OrderedDict[tuple[int, int], _Known] = OrderedDict()
        self._results: deque[int] = deque(maxlen=REMEMBERED_MAX)

    def note_result(self, buffers: Sequence[Any]) -> None:
        """Note the buffers of a result that another device may have kept; see `chained_results`."""
        for buffer in buffers:
            if not isinstance(buffer, Blob) and len(buffer) >= CHAINED_BYTES_MIN:
                self._results.append(_sample(np.frombuffer(buffer, np.uint8)))

    def share(self, calls: Sequence[list[Any]]) -> None:
        """Replace shared buffers with blobs in calls submitted together."""
        places: dict[tuple[int, int], list[tuple[list[Any], int]]] = {}
        for buffers in calls:
            for at, buffer in enumerate(buffers):
                if buffer.nbytes >= SHARED_BYTES_MIN:
                    key = np.frombuffer(buffer, np.uint8).ctypes.data, buffer.nbytes
                    places.setdefault(key, []).append((buffers, at))
        for key, found in places.items():
            buffers, at = found[0]
            crossing = self._wire_form(key, buffers[at], is_repeated=len(found) > 1)
            for buffers, at in found:
                buffers[at] = crossing

    def forget(self) -> None:
        """Release the blobs kept for later calls."""
        with self._lock:
            self._known.clear()

    def _wire_form(self, key: tuple[int, int], buffer: memoryview, *, is_repeated: bool) -> memoryview | Blob:
        """The wire form of the buffer at an address: itself or a blob."""
        data = np.frombuffer(buffer, np.uint8)
        with self._lock:
            sample = _sample(data)
            known = self._known.pop(key, None)
            blob = known.blob if known is not None else None
            comes_again = known is not None and known.sample == sample
            if not (blob is not None and comes_again and self._is_current(blob, data)):
                wanted = is_repeated or comes_again or buffer.nbytes > ALONE_BYTES_MAX or sample in tuple(self._results)
                blob = self.put(buffer) if wanted else None
            self._known[key] = _Known(sample, blob)
            if len(self._known) > REMEMBERED_MAX:
                self._known.popitem(last=False)
        return blob or buffer

    def put(self, buffer: memoryview) -> Blob | None:
        """Store a buffer as a blob, unless the disk is nearly full."""
        try:
            disk = shutil.disk_usage(self._blobs.folder)
            if disk.free - buffer.nbytes < disk.total * DISK_FREE_SHARE_MIN:
                return None
            return self._store(buffer)
        except OSError:
            return None

    def _is_current(self, blob: Blob, data: NDArray[np.uint8]) -> bool:
        """True if the store still has the blob, and the array still has its bytes."""
        if self._blobs.find(blob.hash, blob.size) is None:
            return False
        try:
            stored = np.frombuffer(self._blobs.view(blob.hash), np.uint8)
        except OSError:
            return False
        places = range(0, len(data), _COMPARED)
        return all(np.array_equal(data[at : at + _COMPARED], stored[at : at + _COMPARED]) for at in places)


def _sample(data: NDArray[np.uint8]) -> int:
    """A checksum of a sample of the bytes: another array may have reused the address."""
    checksum = 0
    for at in range(0, len(data), max(_PIECE, len(data) // _PIECES)):
        checksum = zlib.crc32(data[at : at + _PIECE].data, checksum)
    return checksum
