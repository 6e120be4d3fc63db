"""Requests and replies on the NETWORK channel, directly or through one other member. Shell."""

import asyncio
import itertools
from collections.abc import Mapping
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link import Link
from meshwit.peer.transport.nat.messages import Forward, Message, PathReply, PathRequest, Question

REPLY_S: Final = 10.0
"""Longer than a dial, which some replies wait for."""


class PathRequests:
    """The requests that await a reply."""

    def __init__(self, links: Mapping[PeerId, Link]) -> None:
        self._links = links
        self._numbers = itertools.count(1)
        self._waiting: dict[tuple[PeerId, int], asyncio.Future[PathReply | None]] = {}

    def send(self, peer: PeerId, message: Message) -> bool:
        """Send a message; False if there is no link, or it is full."""
        link = self._links.get(peer)
        return link is not None and link.send(Channel.NETWORK, msgspec.msgpack.encode(message))

    def send_through(self, hop: PeerId, peer: PeerId, message: PathRequest | PathReply) -> bool:
        """Send a message over the link to `hop`, which may be `peer` itself."""
        return self.send(hop, message if hop == peer else Forward(peer, message))

    async def ask(
        self, peer: PeerId, question: Question, hop: PeerId | None = None, within_s: float = REPLY_S
    ) -> PathReply | None:
        """Wait for a peer's reply; None if there is none."""
        hop, number = hop or peer, next(self._numbers)
        if not self.send_through(hop, peer, PathRequest(number, question)):
            return None
        reply = self._waiting[hop, number] = asyncio.get_running_loop().create_future()
        try:
            await asyncio.wait([reply], timeout=within_s)
        finally:
            self._waiting.pop((hop, number), None)
        return reply.result() if reply.done() else None

    def resolve(self, hop: PeerId, reply: PathReply) -> None:
        """Handle a reply."""
        if (waiting := self._waiting.pop((hop, reply.number), None)) is not None:
            waiting.set_result(reply)

    def link_down(self, peer: PeerId) -> None:
        """Stop waiting for replies over a link that has ended."""
        for key in [key for key in self._waiting if key[0] == peer]:
            self._waiting.pop(key).set_result(None)
