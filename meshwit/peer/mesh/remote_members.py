"""Keep dialling the members that connect this site to others. Shell.

These are **anchors**, which have public addresses, and partners from an exchange of codes. Gossip cannot bring them
back, because their datagrams do not pass NAT.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.mesh.address_book import AddressBook, Meeting
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.transport.links import LinkError, Links
from meshwit.peer.transport.nat.relay_choice import anchor_pause_s, choose_anchors
from meshwit.peer.transport.nat.reply_codes import REPLY_S, ReplyCode, meeting_ports
from meshwit.peer.transport.nat.traversal import Spawn

CHECK_EVERY_S: Final = 1.0
MEETING_S: Final = 14 * 86_400.0
"""How long an absent partner is dialled. By then its address probably belongs to somebody else."""
_PUNCH_S: Final = 10.0


class RemoteMembers:
    """Dials anchors and partners that have no link."""

    def __init__(
        self,
        me: PeerId,
        links: Links,
        book: AddressBook,
        *,
        spawn: Spawn,
        alive: Callable[[], Collection[PeerId]],
        is_expelled: Callable[[PeerId], bool],
        wall: Callable[[], float],
    ) -> None:
        self._me = me
        self._links = links
        self._book = book
        self._spawn = spawn
        self._alive = alive
        self._is_expelled = is_expelled
        self._wall = wall
        self._loop = asyncio.get_running_loop()
        self._anchors: list[PeerId] = []
        self._dialling: set[PeerId] = set()
        self._meeting: set[PeerId] = set()
        self._joining: set[ReplyCode] = set()
        self._moved_at = self._loop.time()

    def moved(self) -> None:
        """Skip the backoff: this device is on another network."""
        self._moved_at = self._loop.time()

    async def run(self) -> None:
        """Dial until cancelled."""
        while True:
            known = self._book.peers.items()
            public = {peer: entry.heard_at for peer, entry in known if entry.public and not self._is_expelled(peer)}
            self._anchors = choose_anchors(public, set(self._alive())) if public else []
            for peer in self._anchors:
                if peer not in self._dialling and peer not in self._links.links:
                    self._dialling.add(peer)
                    self._spawn(self._dial_anchor(peer))
            for peer, meeting in self._book.meetings.items():
                if peer not in self._meeting and self._is_expected(peer, meeting):
                    self._meeting.add(peer)
                    self._spawn(self._meet(peer, meeting))
            await next_tick(CHECK_EVERY_S)

    async def _dial_anchor(self, peer: PeerId) -> None:
        since, dialled_at = self._loop.time(), float("-inf")
        try:
            while peer in self._anchors and peer not in self._links.links:
                now = self._loop.time()
                if now - dialled_at >= anchor_pause_s(now - max(since, self._moved_at)):
                    dialled_at = now
                    with suppress(LinkError):
                        await self._links.connect(peer, self._book.candidates(peer, self._wall()))
                await asyncio.sleep(CHECK_EVERY_S)
        finally:
            self._dialling.discard(peer)

    def _is_expected(self, peer: PeerId, meeting: Meeting) -> bool:
        entry = self._book.peers.get(peer)
        until = max(meeting.at + REPLY_S, entry.heard_at + MEETING_S if entry else 0.0)
        return self._wall() < until and peer not in self._links.links and not self._is_expelled(peer)

    async def _meet(self, peer: PeerId, meeting: Meeting) -> None:
        try:
            with suppress(LinkError, TimeoutError):
                async with asyncio.timeout(_PUNCH_S):
                    stream = await self._links.raw.punch(meeting.port, (meeting.host, meeting.port))
                await (self._links.link_over(stream, peer) if self._me < peer else self._links.accept_over(stream))
        finally:
            self._meeting.discard(peer)

    def expect(self, reply: ReplyCode) -> None:
        """Dial the device that sent a reply code, so that it can join and then link."""
        join_port, link_port = meeting_ports(reply.joiner)
        self._book.add_meeting(reply.joiner, Meeting(reply.host, link_port, self._wall()))
        if reply not in self._joining:
            self._joining.add(reply)
            self._spawn(self._await_join(reply, join_port))

    async def _await_join(self, reply: ReplyCode, port: int) -> None:
        try:
            while (meeting := self._book.meetings.get(reply.joiner)) and reply.joiner not in self._links.links:
                if meeting.host != reply.host or self._wall() > meeting.at + REPLY_S:
                    return
                with suppress(TimeoutError):
                    async with asyncio.timeout(_PUNCH_S):
                        stream = await self._links.raw.punch(port, (reply.host, port))
                    await self._links.accept_over(stream)
                    await asyncio.sleep(CHECK_EVERY_S)
        finally:
            self._joining.discard(reply)
