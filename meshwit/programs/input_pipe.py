"""A pipe that supplies a program's stdin. It has a thread, because Windows cannot poll pipes."""

import contextlib
import os
import queue
import threading
from typing import Final

from meshwit.system.standard_streams import count_unread

_WRITE_BYTES: Final = 4096
"""A larger write can block halfway, and would not be counted."""


class InputPipe:
    """`stream` is the program's end. Raises OSError."""

    def __init__(self) -> None:
        source, target = os.pipe()
        self.stream = open(source, "rb", buffering=0)  # noqa: SIM115
        self._chunks: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._written = 0
        threading.Thread(target=self._feed, args=(target,), name="meshwit-stdin", daemon=True).start()

    def send(self, data: bytes, *, is_last: bool) -> None:
        """Queue further input."""
        if data:
            self._chunks.put(data)
        if is_last:
            self._chunks.put(b"")

    def count_used(self) -> int:
        """The bytes that the program has read."""
        return self._written - count_unread(self.stream.fileno())

    def close(self) -> None:
        """Discard the rest."""
        self.send(b"", is_last=True)
        self.stream.close()

    def _feed(self, target: int) -> None:
        with contextlib.suppress(OSError), open(target, "wb", buffering=0) as pipe:
            while data := memoryview(self._chunks.get()):
                while data:
                    size = pipe.write(data[:_WRITE_BYTES])
                    self._written, data = self._written + size, data[size:]
