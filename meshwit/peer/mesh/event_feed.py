"""Broadcast mesh events to this peer's subscribers."""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator
from typing import Final

from meshwit.peer.control.api import MeshEvent

WAITING_MAX: Final = 256
"""Events that wait for one watcher; a watcher further behind is cut off."""
KEPT_MAX: Final = 200
"""Latest events, for watchers that were away."""


class EventFeed:
    """Passes events to everybody who iterates over `subscribe()`."""

    def __init__(self) -> None:
        self._queues: set[asyncio.Queue[MeshEvent | None]] = set()
        self._closed = False
        self._kept: deque[MeshEvent] = deque(maxlen=KEPT_MAX)
        self._number = 0

    def publish(self, kind: str, text: str, peer: str = "", job: str = "") -> None:
        """Passes an event to all watchers."""
        now = time.time()
        self._number = max(self._number + 1, int(now * 1000))  # greater than those before a restart
        event = MeshEvent(kind=kind, peer=peer, text=text, time=now, number=self._number, job=job)
        self._kept.append(event)
        for queue in list(self._queues):
            if queue.qsize() >= WAITING_MAX:
                self._queues.discard(queue)
                queue.put_nowait(None)
            else:
                queue.put_nowait(event)

    def subscribe(self, after: int | None = None) -> AsyncIterator[MeshEvent]:
        """Yield new events, or recent ones after the given number.

        Iteration ends when the peer stops or the subscriber falls too far behind.
        """
        queue: asyncio.Queue[MeshEvent | None] = asyncio.Queue()
        if self._closed:
            queue.put_nowait(None)
        else:
            self._queues.add(queue)
            for event in self._kept if after is not None else ():
                if event.number > (after or 0):
                    queue.put_nowait(event)
        return self._events(queue)

    async def _events(self, queue: asyncio.Queue[MeshEvent | None]) -> AsyncIterator[MeshEvent]:
        try:
            while (event := await queue.get()) is not None:
                yield event
        finally:
            self._queues.discard(queue)

    def close(self) -> None:
        """Ends all iterations, and later ones at once."""
        self._closed = True
        for queue in self._queues:
            queue.put_nowait(None)
        self._queues.clear()
