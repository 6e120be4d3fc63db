"""The connection between a device that wants to join and a member, as either of them sees it. Shell."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Literal

from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link_errors import LinkEnd, LinkError
from meshwit.peer.transport.peer_info import PeerInfo

_QUEUE_MAX: Final = 4
"""Messages that wait for `receive`; with more, reading pauses."""
_MESSAGES_MAX: Final = 256
"""Total message limit; a join needs about a dozen."""


class JoinStream:
    """Messages of at most 16 KiB, both ways, between a device and the member that may admit it.

    Both sides have proved their keys, but neither has proved membership: that is the subject of the messages.

    Attributes:
        own_key: this side's Ed25519 public key.
        peer_key: the other side's.
        role: `joiner` dialled, `admitter` was dialled.
        peer_info: description of the other side, by itself.
    """

    def __init__(
        self,
        connection: Connection,
        own_key: bytes,
        info: PeerInfo,
        role: Literal["joiner", "admitter"],
        life_s: float,
        ended: Callable[[JoinStream], None] = lambda _: None,
    ) -> None:
        self.own_key = own_key
        self.peer_key = info.key
        self.peer_info = info
        self.role: Literal["joiner", "admitter"] = role
        self._connection = connection
        self._ended = ended
        self._queue: deque[bytes] = deque()
        self._count = 0
        self._held = False
        self._end: LinkEnd | None = None
        self._arrived = asyncio.Event()
        self._timer = asyncio.get_running_loop().call_later(life_s, self.close)
        connection.owner = self
        connection.parser.only = Channel.JOIN

    @property
    def remote(self) -> str:
        """The remote host."""
        return self._connection.remote[0]

    @property
    def is_nearby(self) -> bool:
        """True if the joiner is on the admitter's local network."""
        return self._connection.is_local

    @property
    def ended(self) -> bool:
        """True if either side has closed the stream."""
        return self._end is not None

    def send(self, payload: bytes) -> bool:
        """Queues a message; False if the stream is closed. Raises ValueError if the message is too long."""
        return self._connection.send(Channel.JOIN, payload)

    async def receive(self, timeout_s: float | None = None) -> bytes:
        """The next message. Raises LinkError: `timeout`, or `unreachable` if the other side has disconnected."""
        try:
            async with asyncio.timeout(timeout_s):
                while not self._queue:
                    if self._end is not None:
                        raise LinkError("unreachable", f"the other side is gone: {self._end.reason}")
                    self._arrived.clear()
                    await self._arrived.wait()
        except TimeoutError:
            raise LinkError("timeout", f"the other side sent nothing for {timeout_s:g} s") from None
        payload = self._queue.popleft()
        if self._held and len(self._queue) < _QUEUE_MAX:
            self._held = False
            self._connection.release()
        return payload

    def close(self) -> None:
        """Closes the stream once all queued messages are sent."""
        self._connection.finish()
        self._on_end(LinkEnd("closed", "closed here", local=True))

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Handles a frame of the connection."""
        self._count += 1
        if self._count > _MESSAGES_MAX:
            connection.fail(LinkEnd("protocol", "too many messages", local=True))
            return
        self._queue.append(bytes(payload))
        self._arrived.set()
        if len(self._queue) >= _QUEUE_MAX and not self._held:
            self._held = True
            connection.hold()

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Handles the end of the connection."""
        self._on_end(end)

    def _on_end(self, end: LinkEnd) -> None:
        if self._end is None:
            self._end = end
            self._timer.cancel()
            self._arrived.set()
            self._ended(self)
