"""A byte-limited queue of job events for one reader.

Only the newest Grid progress and worker activity events are kept, so a slow reader misses only stale ones. All
others are kept in order, though long `Trace` messages are truncated once the queue is half full. A reader that
exceeds the limit is disconnected.
"""

from __future__ import annotations

import asyncio
import itertools

from meshwit.events import JobEvent, LanesChanged, Progressed
from meshwit.peer.control.job_messages import happened
from meshwit.peer.protocol.event_encoding import shortened, text_chars


class ReaderTooSlow(Exception):  # noqa: N818  it is an ending
    """The backlog exceeds its byte limit."""


class JobOutbox:
    """Messages that wait for one reader.

    Args:
        bytes_max: limit for the waiting messages.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._waiting: dict[object, bytes] = {}
        self._bytes = 0
        self._numbers = itertools.count()
        self._ended = False
        self._overflowed = False
        self._changed = asyncio.Event()

    def put(self, event: JobEvent) -> None:
        """Add an event. Never blocks and never raises, because the leader calls it while it works."""
        if self._ended:
            return
        match event:
            case Progressed():
                key: object = ("progress", event.step)
            case LanesChanged():
                key = "lanes"
            case _:
                key = next(self._numbers)
        if self._bytes + text_chars(event) > self.bytes_max // 2:
            event = shortened(event)
        self._put(key, happened(event))

    def say(self, message: bytes) -> None:
        """Add a message in its turn, as `put` does for an event."""
        if not self._ended:
            self._put(next(self._numbers), message)

    def _put(self, key: object, message: bytes) -> None:
        self._bytes -= len(self._waiting.pop(key, b""))
        self._waiting[key] = message
        self._bytes += len(message)
        if self._bytes > self.bytes_max:
            self._waiting.clear()
            self._overflowed = self._ended = True
        self._changed.set()

    def end(self) -> None:
        """Close the outbox: no more messages follow."""
        self._ended = True
        self._changed.set()

    async def next(self) -> bytes | None:
        """The next message; None after the last. Raises ReaderTooSlow."""
        while True:
            if self._overflowed:
                raise ReaderTooSlow
            if self._waiting:
                key = next(iter(self._waiting))
                message = self._waiting.pop(key)
                self._bytes -= len(message)
                return message
            if self._ended:
                return None
            self._changed.clear()
            await self._changed.wait()
