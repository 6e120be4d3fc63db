"""Bundles the small buffers that consecutive calls repeat, such as the layers of a model, into one blob.

A blob for each would cost more than sending it again.
"""

import operator
import pickle
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.pickling.call_pickles import pickled
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.shared_arrays import SHARED_BYTES_MIN

_ALIGNMENT: Final = 64
"""Some numerical libraries copy or refuse an array that starts at an odd address."""


class BufferBundles:
    """The small buffers of one executor's latest call that had many. Thread-safe.

    Args:
        store: returns a blob, or None if the disk has no room.
    """

    def __init__(self, blobs: BlobStore, store: Callable[[memoryview], Blob | None]) -> None:
        self._blobs, self._store = blobs, store
        self._lock = threading.Lock()
        self.forget()

    def forget(self) -> None:
        """Release what was kept for later calls."""
        with self._lock:
            self._previous: set[bytes] = set()
            self._repeated: list[bytes] = []
            self._blob: Blob | None = None

    def bundle(self, head: bytes, buffers: list[Any]) -> tuple[bytes, list[Any]]:
        """Return an equivalent pickle and its buffers, with a blob for those that the previous call had too."""
        small = [at for at, part in enumerate(buffers) if type(part) is memoryview and part.nbytes < SHARED_BYTES_MIN]
        # Paths in an enclosed pickle would not be converted for another operating system.
        if sum(buffers[at].nbytes for at in small) < SHARED_BYTES_MIN or b"pathlib" in head:
            return head, buffers
        contents = {at: bytes(buffers[at]) for at in small}
        with self._lock:
            repeated = {at: data for at, data in contents.items() if data in self._previous}
            self._previous = set(contents.values())
            blob = self._find_blob(list(repeated.values()))
        return (head, buffers) if blob is None else _enclose(head, buffers, repeated, blob)

    def _find_blob(self, repeated: list[bytes]) -> Blob | None:
        before = self._repeated
        self._repeated = repeated if sum(map(len, repeated)) >= SHARED_BYTES_MIN else []
        if not self._repeated or (before and before != repeated):  # a sliding window would store a blob per call
            self._blob = None
        elif self._blob is None or self._blobs.find(self._blob.hash, self._blob.size) is None:
            self._blob = self._store(memoryview(b"".join(data.ljust(_pad(len(data)), b"\0") for data in repeated)))
        return self._blob


def _pad(size: int) -> int:
    return size + -size % _ALIGNMENT


def _enclose(head: bytes, buffers: list[Any], repeated: dict[int, bytes], blob: Blob) -> tuple[bytes, list[Any]]:
    """Wrap a pickle in one that cuts its repeated buffers out of the blob."""
    placeholder = pickle.PickleBuffer(bytearray(1))  # each use stands for the next buffer that is sent
    whole = DeferredCall(memoryview, (placeholder,))
    parts: list[object] = []
    sent: list[Any] = []
    start, first = 0, min(repeated)
    for at, buffer in enumerate(buffers):
        if at == first:
            sent.append(blob)
        if at in repeated:
            parts.append(DeferredCall(operator.getitem, (whole, slice(start, start + buffer.nbytes))))
            start += _pad(buffer.nbytes)
        else:
            parts.append(placeholder)
            sent.append(buffer)
    return pickled(DeferredCall(partial(pickle.loads, buffers=parts), (head,)))[0], sent
