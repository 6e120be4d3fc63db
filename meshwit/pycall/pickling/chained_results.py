"""Spares a device from receiving a large array that it has just returned, as in a chain of calls.

The worker also stores such a result as a blob, and the caller sends it on as a blob, which that device need not fetch.
Both sides only guess, so they need no agreement: a blob is named by its content, and a missing one is fetched.
"""

import contextlib
from collections import deque
from collections.abc import Iterable
from typing import Final

from meshwit.blob import Blob, BlobSource

CHAINED_BYTES_MIN: Final = 8 << 20
UNUSED_MAX: Final = 4
"""A process stops storing results after this many in a row have not come back, as with a plain map."""


class ChainedResults:
    """The latest results that one worker process has stored."""

    def __init__(self) -> None:
        self._hashes: deque[str] = deque(maxlen=4 * UNUSED_MAX)
        self._unused = 0

    def note_call(self, arguments: Iterable[object], results: Iterable[memoryview], store: BlobSource) -> None:
        """Store the large buffers of a call's result, unless that has not paid off."""
        if any(isinstance(argument, Blob) and argument.hash in self._hashes for argument in arguments):
            self._unused = 0
        for result in results:
            if result.nbytes >= CHAINED_BYTES_MIN and self._unused < UNUSED_MAX:
                self._unused += 1
                with contextlib.suppress(OSError):
                    self._hashes.append(store.put(result).hash)
