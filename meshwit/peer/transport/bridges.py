"""Connections to members that use another protocol. Shell.

A bridge has passed the same handshake as a link, but carries only the UPDATE channel. So its peer gets no gossip, work
or secret. It stays open, which shows that the peer is running, and lets an update reach a peer that cannot be dialled.
"""

from collections.abc import Callable, Iterator
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link_errors import LinkEnd
from meshwit.peer.transport.peer_info import PeerInfo

BRIDGES_MAX: Final = 128
"""With more, the oldest is closed. Higher takes more descriptors while a large mesh is being updated."""


class Bridge:
    """One such connection. It has the part of a `Link` that an update needs."""

    def __init__(self, connection: Connection, info: PeerInfo, table: Bridges) -> None:
        self.info = info
        self.peer = info.id
        self.connection = connection
        self._table = table
        connection.owner = self
        connection.parser.only = Channel.UPDATE

    def send(self, channel: int, payload: bytes) -> bool:
        """Queue a message; False if the bridge is closed or full."""
        return self.connection.send(channel, payload)

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Handle a frame of the connection."""
        self._table.on_message(self, bytes(payload))

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Handle the end of the connection."""
        self._table.remove(self)


class Bridges:
    """The bridges of a peer. Two peers that have dialled each other keep both, which needs no agreement.

    Attributes:
        on_message: handles a payload of the UPDATE channel.
        on_met: called with a peer that has proved to be a member with another protocol, with or without a bridge.
        on_closed: called with a peer whose last bridge has closed.
        on_claimed: called with a peer that was refused before it could prove that.
    """

    def __init__(self) -> None:
        self.on_message: Callable[[Bridge, bytes], None] = lambda _bridge, _payload: None
        self.on_met: Callable[[PeerInfo], None] = lambda _info: None
        self.on_closed: Callable[[PeerId], None] = lambda _peer: None
        self.on_claimed: Callable[[PeerId], None] = lambda _peer: None
        self._open: dict[tuple[PeerId, bool], Bridge] = {}

    def __iter__(self) -> Iterator[Bridge]:
        return iter(list(self._open.values()))

    def get(self, peer: PeerId) -> Bridge | None:
        """A bridge to that peer."""
        return self._open.get((peer, True)) or self._open.get((peer, False))

    def add(self, connection: Connection, info: PeerInfo) -> None:
        """Take over a proved connection. It replaces those that the peer has lost, or has left in an earlier run."""
        key = info.id, connection.outgoing
        outdated = [
            bridge
            for other, bridge in self._open.items()
            if other == key or (bridge.peer == info.id and bridge.info.instance != info.instance)
        ]
        if not outdated and len(self._open) >= BRIDGES_MAX:
            outdated.append(next(iter(self)))
        self._open[key] = Bridge(connection, info, self)
        for bridge in outdated:
            bridge.connection.abort()
        self.on_met(info)

    def close(self, peer: PeerId) -> None:
        """Close the bridges to a peer."""
        while bridge := self.get(peer):
            bridge.connection.abort()

    def remove(self, bridge: Bridge) -> None:
        """Forget a bridge that has ended, which calls this itself."""
        key = bridge.peer, bridge.connection.outgoing
        if self._open.get(key) is bridge:
            del self._open[key]
            if self.get(bridge.peer) is None:
                self.on_closed(bridge.peer)
