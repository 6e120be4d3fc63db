"""Send and receive job messages over the link to one peer. Shell.

There is one writer. A message is sent immediately if its frames fit the link's queue; otherwise it is queued and a
task writes it as the link drains. The queue is bounded by what leaders may assign and workers may hold.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from meshwit.codec import Buffer
from meshwit.peer.protocol.chunking import (
    PAUSE,
    Frame,
    MakeRoom,
    Packer,
    Parcel,
    PlaceBuffer,
    TransferError,
    Unpacker,
    ViewSegment,
)
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.transport.frames import Channel, FrameTarget

UNFINISHED_BYTES_MAX: Final = 2 * 1024**3
"""Byte limit for buffers whose message has not arrived."""
_log = logging.getLogger(__name__)


class RouteLink(Protocol):
    """The part of a link that a route uses."""

    def send(self, channel: int, payload: bytes, rest: Buffer = b"") -> bool:
        """Queue a message of two parts; False if the queue is full or the link has ended."""
        ...

    async def drain(self) -> None:
        """Wait until there is room, or the link has ended."""

    def fail(self, why: str) -> None:
        """End the link; messages under way are lost."""


class MessageRoute:
    """The route to one peer.

    Args:
        place: puts large buffers into memory that the other peer sees, without the link.
        view: reads buffers that the other peer has put there.
        room: gives the memory for buffers that arrive.
    """

    def __init__(
        self,
        link: RouteLink,
        place: PlaceBuffer = lambda *_: None,
        view: ViewSegment | None = None,
        room: MakeRoom | None = None,
        bytes_max: int = UNFINISHED_BYTES_MAX,
    ) -> None:
        self._link = link
        self._packer = Packer(place)
        self._unpacker = Unpacker(bytes_max, view, room)
        self._queue: deque[Iterator[Frame]] = deque()
        self._pump: asyncio.Task[None] | None = None
        self._closed = False

    def send(self, message: PeerMessage, buffers: Sequence[Buffer] = ()) -> None:
        """Send a message after those before it; `buffers` must not change."""
        if self._closed:
            return
        self._queue.append(self._packer.frames(message, buffers))
        if self._pump is None:
            rest = self._write()
            if rest is not None:
                self._pump = asyncio.get_running_loop().create_task(self._continue_writing(rest))

    @property
    def queued(self) -> int:
        """The number of messages that the link has not taken completely."""
        return len(self._queue)

    @property
    def unfinished_bytes(self) -> int:
        """The memory for buffers whose message has not arrived."""
        return self._unpacker.unfinished_bytes

    def send_now(self, message: PeerMessage) -> None:
        """Send a small message ahead of the queue; it is dropped if the link is full."""
        if not self._closed:
            for frame in self._packer.frames(message):
                self._link.send(Channel.JOB, *frame)

    def receive(self, frame: Buffer) -> Parcel | None:
        """Take a frame; return the message that it completes. Raises TransferError and GoneError."""
        return self._unpacker.receive(frame)

    def target(self, begun: memoryview, missing: int) -> FrameTarget | None:
        """The destination for the rest of a large frame; see `Unpacker.target`."""
        return self._unpacker.target(begun, missing)

    def close(self) -> None:
        """Drop all messages: the link has ended."""
        self._closed = True
        self._queue.clear()
        if self._pump is not None:
            self._pump.cancel()

    def _write(self) -> Frame | None:
        """Write what the link takes; return the frame that it did not take."""
        while self._queue:
            try:
                for frame in self._queue[0]:
                    if frame is PAUSE or not self._link.send(Channel.JOB, *frame):
                        return frame
            except TransferError as reason:
                _log.error("%s", reason)
            self._queue.popleft()
        return None

    async def _continue_writing(self, rest: Frame | None) -> None:
        try:
            while rest is not None and not self._closed:
                await self._link.drain()
                if rest is PAUSE:
                    await asyncio.sleep(0)
                elif not self._link.send(Channel.JOB, *rest):
                    if getattr(self._link, "ended", None) is not None:
                        return
                    await asyncio.sleep(0.001)
                    continue
                rest = self._write()
        finally:
            self._pump = None
