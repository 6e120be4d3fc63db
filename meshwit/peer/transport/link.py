"""The link to one peer: one connection, or two for a moment. Shell.

Two peers that dial each other at the same time make two connections. The one dialled by the lower id stays. The link is
the same object throughout, and is not reported as down. Each side sends `Over` as its last message on the other
connection, and `Switched` first on the one that stays if it had sent before; it reads the other connection to its
`Over` before it reads on. After both have sent `Over` the connection is closed. So no message is lost or doubled, and
the order holds. If the replaced connection breaks before its `Over` has arrived, messages may be lost: the link then
ends as `closed`.

A direct connection replaces a relayed one in the same way, whoever dialled it. So does a connection whose client names
the one that it replaces, which is how a link moves to the local network.

Both sides reach the same result, since the server of a connection counts it as proved before the client does. The side
that sends `Over` has both connections. The other side already has the one that stays, or is its client and waits for
the last message of its handshake.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Literal, Protocol, assert_never

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.frames import Channel, FrameTarget, Payload
from meshwit.peer.transport.link_errors import LinkEnd
from meshwit.peer.transport.peer_info import PeerInfo, printable
from meshwit.peer.transport.session_messages import (
    Goodbye,
    LinkPing,
    Over,
    Pong,
    SessionMessage,
    Switched,
    decode_session,
    encode_session,
)
from meshwit.peer.transport.sockets import DELAYED_S
from meshwit.peer.transport.traffic import Traffic

type LinkRoute = Literal["local", "direct", "relayed"]
type Handler = Callable[["Link", bytes], None]
type FrameHandler = Callable[["Link", memoryview], None]
type TargetFinder = Callable[["Link", memoryview, int], FrameTarget | None]
_LOG: Final = logging.getLogger(__name__)
ANSWER_S: Final = 2.0
"""Response timeout for a running peer. Lower: a busy link looks like a restart. Higher: a device reconnects more
slowly after a power cut."""
_PINGS_MAX: Final = 512
"""Unanswered pings that are remembered."""
_SMOOTHING: Final = 0.25
"""Weight of a new round trip in the average."""


class LinkOwner(Protocol):
    """The object that holds all links."""

    def expects_second_connection(self, link: Link) -> bool:
        """True if a second, outgoing connection to the same peer may still authenticate."""

    def link_ended(self, link: Link, end: LinkEnd) -> None:
        """Handles the end of a link."""


class Link:
    """The link to one peer, while it lasts.

    Attributes:
        peer: id of the peer.
        info: description of the peer from the handshake.
        round_trip_s: smoothed over the pings of `ping`; 0 until the first answer.
        on_pong: called with each round trip, and the bytes known to have crossed the link by then.
        ended: how the link ended; None while it lasts.
    """

    def __init__(
        self,
        connection: Connection,
        info: PeerInfo,
        outgoing_stays: bool,
        handlers: Mapping[int, FrameHandler],
        finders: Mapping[int, TargetFinder],
        owner: LinkOwner,
    ) -> None:
        self.peer = info.id
        self.info = info
        self.on_pong: Callable[[float, int], None] = lambda _seconds, _delivered: None
        self._clock = asyncio.get_running_loop().time
        self.round_trip_s = 0.0
        self.ended: LinkEnd | None = None
        self._current = connection
        self._retiring: Connection | None = None
        self._outgoing_stays = outgoing_stays
        self._handlers = handlers
        self._finders = finders
        self._owner = owner
        self._past = Traffic()
        self._waiting = False
        self._over_received: set[Connection] = set()
        self._retired_count = 0
        self._holds = 0
        self._pings: dict[int, tuple[float, int]] = {}
        self._ping = 0
        self._question = 0
        self._asked_at = -math.inf
        self._take_ownership(connection)

    def _take_ownership(self, connection: Connection) -> None:
        connection.owner = self
        if not connection.is_local or self.relay is not None:
            connection.tolerate_delays()
        connection.find_target = partial(self._find_target, connection)

    @property
    def connection(self) -> Connection:
        """The connection that carries new messages."""
        return self._current

    @property
    def route(self) -> LinkRoute:
        """How the peer is reached."""
        return "relayed" if self.relay is not None else "local" if self._current.is_local else "direct"

    @property
    def relay(self) -> PeerId | None:
        """The member that relays this link, if any."""
        return self._current.relay

    @property
    def remote_host(self) -> str:
        """The host at the other end of the connection, which may be a router or a relay."""
        return self._current.remote[0]

    @property
    def address(self) -> Address:
        """Where the peer was dialled, or else the best guess from what it announces."""
        connection, announced = self._current, self.info.addresses
        if not announced or (connection.outgoing and not connection.is_arranged):
            return connection.remote
        return announced[0] if self.relay is not None else (self.remote_host, announced[0][1])

    @property
    def can_redial(self) -> bool:
        """True if this side can expect to reach the peer at `address`."""
        return self._current.is_local or (self.outgoing and not self._current.is_arranged)

    @property
    def is_redialable(self) -> bool:
        """True if the peer can expect to reach this side's listening port."""
        return self._current.is_local or not (self.outgoing or self._current.is_arranged)

    @property
    def backlog_s(self) -> float:
        """The current round trip with queues: at least the age of the oldest unanswered ping."""
        oldest = next(iter(self._pings.values()), None)
        return max(self.round_trip_s, self._clock() - oldest[0] if oldest else 0.0)

    def read_ack_age_s(self) -> float | None:
        """Seconds since the peer's operating system responded, which it does however busy the peer is; or None."""
        return self._current.read_ack_age_s() if self.route == "local" else None

    # --- output ------------------------------------------------------------------------------------------------

    def send(self, channel: int, payload: Payload, rest: Payload = b"") -> bool:
        """Queues `payload` and `rest` as one message; False if the queue is full (see `drain`) or the link has ended.

        Neither may change afterwards. Raises ValueError if they are longer than their channel allows.
        """
        return self._current.send(channel, payload, rest)

    @property
    def queued_bytes(self) -> int:
        """Bytes not sent yet."""
        retiring = self._retiring
        return self._current.queued_bytes + (retiring.queued_bytes if retiring is not None else 0)

    async def drain(self) -> None:
        """Waits until `send` has room again, or the link has ended."""
        await self._current.drain()

    def ping(self) -> None:
        """Starts a measurement that updates `round_trip_s` when the answer arrives."""
        self._ping += 1
        if len(self._pings) >= _PINGS_MAX:
            self._pings.popitem()
        self._pings[self._ping] = self._clock(), self.stats.bytes_out
        self._send_session_message(LinkPing(self._ping))

    def answers(self) -> bool | None:
        """True if the peer just responded, False if it did not; None while waiting."""
        now = asyncio.get_running_loop().time()
        if now - self._asked_at > 2 * ANSWER_S:
            self.ping()
            self._question, self._asked_at = self._ping, now
        if self._question not in self._pings:
            return True
        return None if now - self._asked_at < ANSWER_S else False

    def close(self, reason: str = "", *, goodbye: bool = True) -> None:
        """Ends the link after all queued messages are sent; without goodbye at once, as if the process had died."""
        if self.ended is not None:
            return
        if goodbye:
            self._send_session_message(Goodbye(reason[:200]))
        self._end(LinkEnd("goodbye" if goodbye else "closed", reason, local=True), finish=goodbye)

    @property
    def stats(self) -> Traffic:
        """Bytes and messages so far."""
        total = self._past.copy()
        for connection in self._connections():
            total.add(connection.traffic)
        return total

    # --- input -------------------------------------------------------------------------------------------------

    def hold_input(self) -> None:
        """Stops reading until `release_input`, which slows the peer down; each call needs its own release."""
        self._holds += 1
        for connection in self._connections():
            connection.hold()

    def release_input(self) -> None:
        """Undoes one `hold_input`."""
        if self._holds > 0:
            self._holds -= 1
            for connection in self._connections():
                connection.release()

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Handles a frame of one of its connections."""
        if channel == Channel.SESSION:
            self._on_session_message(connection, bytes(payload))
            return
        if channel in (Channel.HANDSHAKE, Channel.JOIN) or connection in self._over_received:
            self.fail(f"a message on channel {channel} out of turn")
            return
        handler = self._handlers.get(channel)
        if handler is None:
            return  # links to outsiders serve only some channels
        try:
            handler(self, payload)
        except Exception:
            _LOG.exception("a handler of channel %d failed", channel)

    def _find_target(self, connection: Connection, channel: int, begun: memoryview, missing: int) -> FrameTarget | None:
        finder = self._finders.get(channel)
        try:
            return None if finder is None or connection in self._over_received else finder(self, begun, missing)
        except Exception:
            _LOG.exception("a handler of channel %d failed", channel)
            return None

    def replace(self) -> None:
        """Ends the link because the peer, which lost it or was restarted, has made a new one."""
        self._end(LinkEnd("closed", "the peer connected again"), finish=False)

    def fail(self, why: str) -> None:
        """Ends the link because the peer broke the rules."""
        self._end(LinkEnd("protocol", why, local=True), finish=False)

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Handles the end of one of its connections."""
        if self.ended is None and connection in self._connections():
            self._end(end, finish=False)

    def _on_session_message(self, connection: Connection, payload: bytes) -> None:
        message = decode_session(payload)
        match message:
            case None:
                pass
            case str():
                self.fail(message)
            case Goodbye(reason=reason):
                self._end(LinkEnd("goodbye", printable(reason, 200)), finish=True)
            case Over():
                self._on_over(connection)
            case Switched():
                self._on_switch(connection)
            case LinkPing(number=number):
                self._send_session_message(Pong(number), connection)
            case Pong(number=number):
                self._on_pong(number)
            case _ as never:
                assert_never(never)

    def _on_pong(self, number: int) -> None:
        sent = self._pings.pop(number, None)
        if sent is not None:
            self._pings = {later: each for later, each in self._pings.items() if later > number}
            taken_s = self._clock() - sent[0]
            self.on_pong(taken_s, sent[1] + self.stats.bytes_in)
            known_s = self.round_trip_s
            self.round_trip_s = known_s + _SMOOTHING * (taken_s - known_s) if known_s else taken_s

    # --- two connections ---------------------------------------------------------------------------------------

    @property
    def outgoing(self) -> bool:
        """True if this side dialled the connection in use."""
        return self._current.outgoing

    @property
    def local_host(self) -> str:
        """The address of this device that the connection in use was made from; empty if it is unknown."""
        return self._current.local

    @property
    def connection_id(self) -> bytes:
        """The id of the connection in use."""
        return self._current.id

    @property
    def is_switching(self) -> bool:
        """True until a replaced connection is read to its end. Later messages wait for that."""
        return self._retiring is not None

    def can_add(self, connection: Connection) -> bool:
        """True if a connection can become this link's second: it is an upgrade, or goes in the other direction."""
        return self.can_upgrade(connection) or (self._retiring is None and connection.outgoing != self.outgoing)

    def can_upgrade(self, connection: Connection) -> bool:
        """True if a direct connection can now replace a relayed one, or the one that it names."""
        is_named = bool(connection.replaces) and connection.replaces == self.connection_id
        return self._retiring is None and connection.relay is None and (self.relay is not None or is_named)

    def _rank(self, connection: Connection) -> tuple[bool, bool]:
        return connection.relay is None, connection.outgoing == self._outgoing_stays

    def add(self, connection: Connection) -> None:
        """Adds a second connection; one of the two is closed once it is read to its end."""
        is_upgrade = self.can_upgrade(connection)
        self._take_ownership(connection)
        for _ in range(self._holds):
            connection.hold()
        if is_upgrade or self._rank(connection) > self._rank(self._current):
            self._retiring, self._current = self._current, connection
            self._send_session_message(Over(), self._retiring)
            self._send_session_message(Switched())
        else:
            self._retiring = connection
            self._send_session_message(Over(), connection)
        if self._retiring in self._over_received:
            self._retire(self._retiring)

    def cancel_second_connection(self) -> None:
        """Note that this side's dial will not add a second connection."""
        if self._retiring is not None or self.ended is not None:
            return
        if self._current in self._over_received:
            self._end(LinkEnd("closed", "the peer switched to a connection that is gone"), finish=False)
        else:
            self._continue_reading()

    def _on_over(self, connection: Connection) -> None:
        if connection in self._over_received:
            self.fail("it ended one connection twice")
            return
        self._over_received.add(connection)
        if connection is self._retiring:
            self._retire(connection)
        elif self._retiring is not None:
            self.fail("it ended the connection that stays")
        elif not self._owner.expects_second_connection(self):
            self.cancel_second_connection()

    def _on_switch(self, connection: Connection) -> None:
        if connection is not self._current or self._waiting:
            return
        if self._retiring is not None or (not self._retired_count and self._owner.expects_second_connection(self)):
            self._waiting = True
            connection.hold()

    def _retire(self, connection: Connection) -> None:
        """Closes a connection on which both sides have sent `Over`."""
        self._retiring = None
        self._over_received.discard(connection)
        self._retired_count += 1
        self._past.add(connection.traffic)
        connection.finish(0.0 if connection.is_local else DELAYED_S)  # its queue may take long to send
        self._continue_reading()

    def _continue_reading(self) -> None:
        if self._waiting:
            self._waiting = False
            self._current.release()

    # --- end ---------------------------------------------------------------------------------------------------

    def _send_session_message(self, message: SessionMessage, connection: Connection | None = None) -> None:
        always = not isinstance(message, LinkPing | Pong)
        (connection or self._current).send(Channel.SESSION, encode_session(message), always=always)

    def _connections(self) -> tuple[Connection, ...]:
        return (self._current,) if self._retiring is None else (self._current, self._retiring)

    def _end(self, end: LinkEnd, *, finish: bool) -> None:
        if self.ended is not None:
            return
        self.ended = end
        for connection in self._connections():
            if finish:
                connection.finish()
            else:
                connection.abort()
        self._owner.link_ended(self, end)
