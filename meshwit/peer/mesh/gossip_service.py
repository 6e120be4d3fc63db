"""Runs the gossip core: feeds it datagrams, messages, link events and the time, and performs its effects. Shell.

All effects pass through `_perform`. A datagram goes to the address from which the peer was last heard, or to that of
its link. A message that must arrive goes over the link, which is dialled if there is none; meanwhile a few messages
wait. Between sites, datagrams use the link too, since routers may not pass them.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol, assert_never

from meshwit.gossip.effects import (
    Connect,
    Effect,
    Evidence,
    MemberDied,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberSuspected,
    Misbehaved,
    RecordChanged,
    SendGossip,
)
from meshwit.gossip.swim import Gossip
from meshwit.model.ids import PeerId
from meshwit.peer.transport import datagrams as udp
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.datagrams import DatagramKind
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link import Handler, Link
from meshwit.peer.transport.link_errors import EndKind, ErrorKind, LinkEnd, LinkError

_log = logging.getLogger(__name__)

WAITING_MAX: Final = 32
"""Messages that wait for one peer while it is dialled; gossip repeats whatever matters."""
DIALS_MAX: Final = 64
"""Dials in progress at the same time."""
HEARD_MAX: Final = 4096
"""Senders whose address is remembered. A member can invent senders, so there is a limit; it is above any view."""

MemberEvent = (
    MemberJoined | MemberSuspected | MemberRecovered | MemberDied | MemberLeft | MemberForgotten | RecordChanged
)

_EVIDENCE_OF_END: Final[Mapping[EndKind, Evidence]] = {
    "goodbye": Evidence.GOODBYE,
    "refused": Evidence.REFUSED,
    "timeout": Evidence.UNREACHABLE,
}
"""Any other kind counts as CLOSED: a peer that breaks the rules is alive, and so is probed again."""
_EVIDENCE_OF_FAILURE: Final[Mapping[ErrorKind, Evidence]] = {"refused": Evidence.REFUSED}


class GossipLinks(Protocol):
    """The links of this peer, as `transport.links` provides them."""

    @property
    def links(self) -> Mapping[PeerId, Link]:
        """The links that are up."""

    def on_message(self, channel: int, handler: Handler) -> None:
        """Sets the handler of a channel."""

    async def connect(self, peer: PeerId, addresses: Sequence[Address]) -> Link:
        """The link to a peer, dialled if there is none. Raises LinkError."""


class GossipDatagrams(Protocol):
    """Sealed datagrams, as `transport.datagrams` provides them."""

    def on_datagram(self, kind: int, handler: udp.Handler) -> None:
        """Sets the handler of a kind of datagram."""

    def send(self, address: Address, kind: int, payload: bytes) -> bool:
        """Sends one datagram; False if there is no route."""


class GossipService:
    """Drives one `Gossip` on the running loop.

    Args:
        gossip: the core.
        addresses: returns where a peer may listen, the best address first.
        on_event: called with the events of members, in order.
        on_misbehaved: called with a peer that broke the rules, and how.
    """

    def __init__(
        self,
        gossip: Gossip,
        links: GossipLinks,
        datagrams: GossipDatagrams,
        addresses: Callable[[PeerId], Sequence[Address]],
        on_event: Callable[[MemberEvent], None],
        on_misbehaved: Callable[[PeerId, str], None],
    ) -> None:
        self.gossip = gossip
        self._links = links
        self._datagrams = datagrams
        self._addresses = addresses
        self._on_event = on_event
        self._on_misbehaved = on_misbehaved
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._dials: dict[PeerId, asyncio.Task[None]] = {}
        self._waiting: dict[PeerId, list[bytes]] = {}
        self._heard_at: dict[PeerId, Address] = {}
        self._closed = False

    def start(self, member_payload: bytes) -> None:
        """Starts gossip with the `member` record of this peer."""
        self._links.on_message(Channel.GOSSIP, self._from_link)
        self._datagrams.on_datagram(DatagramKind.GOSSIP, self._from_datagram)
        self._perform(self.gossip.start(self._loop.time(), member_payload))

    def publish(self, topic: str, payload: bytes, expires_at: int = 0) -> None:
        """Publishes a record of this peer. Peers drop it after `expires_at`, seconds since 1970; 0 for never."""
        self._perform(self.gossip.publish(topic, payload, self._loop.time(), expires_at))

    def greet(self, peer: PeerId) -> None:
        """Compares records with a peer that is linked or can be dialled."""
        self._perform(self.gossip.join(peer, self._loop.time()))

    def leave(self) -> None:
        """Says goodbye to all members; the messages are on their way when it returns."""
        self._perform(self.gossip.leave(self._loop.time()))

    def close(self) -> None:
        """Stops; nothing more is sent."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        for dial in self._dials.values():
            dial.cancel()

    def run(self, step: Callable[[Gossip, float], list[Effect]]) -> None:
        """Calls the core in any other way and performs the effects."""
        self._perform(step(self.gossip, self._loop.time()))

    # --- input -------------------------------------------------------------------------------------------------

    def link_up(self, link: Link) -> None:
        """Handles a new link."""
        if link.relay is None:
            self._heard_at[link.peer] = datagram_address(link)
        waiting = self._waiting.pop(link.peer, ())
        self._perform(self.gossip.link_up(link.peer, self._loop.time()))
        for raw in waiting:
            link.send(Channel.GOSSIP, raw)

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """Handles the end of a link."""
        evidence = _EVIDENCE_OF_END.get(end.kind, Evidence.CLOSED)
        self._perform(self.gossip.link_down(peer, self._loop.time(), evidence))

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """Handles a failed dial, no matter which part of the peer dialled."""
        if peer in self._links.links:
            return
        self._waiting.pop(peer, None)
        evidence = _EVIDENCE_OF_FAILURE.get(error.kind, Evidence.UNREACHABLE)
        self._perform(self.gossip.link_down(peer, self._loop.time(), evidence))

    def _from_link(self, link: Link, raw: bytes) -> None:
        self._perform(self.gossip.receive(raw, link.peer, self._loop.time(), reliable=True))

    def _from_datagram(self, sender: PeerId, address: Address, raw: bytes) -> None:
        self._heard_at[sender] = address
        if len(self._heard_at) > HEARD_MAX:
            del self._heard_at[next(iter(self._heard_at))]
        self._perform(self.gossip.receive(raw, sender, self._loop.time(), reliable=False))

    def _tick(self) -> None:
        self._timer = None
        self._perform(self.gossip.tick(self._loop.time()))

    # --- output ------------------------------------------------------------------------------------------------

    def _perform(self, effects: list[Effect]) -> None:
        if self._closed:
            return
        for effect in effects:
            match effect:
                case SendGossip(peer=peer, raw=raw, reliable=reliable):
                    self._send(peer, raw, reliable=reliable)
                case Connect(peer=peer):
                    self._connect(peer)
                case Misbehaved(peer=peer, why=why):
                    self._on_misbehaved(peer, why)
                case MemberForgotten(peer=peer):
                    self._heard_at.pop(peer, None)
                    self._notify(effect)
                case (
                    MemberJoined()
                    | MemberSuspected()
                    | MemberRecovered()
                    | MemberDied()
                    | MemberLeft()
                    | RecordChanged()
                ):
                    self._notify(effect)
                case _:
                    assert_never(effect)
        self._arm()

    def _notify(self, event: MemberEvent) -> None:
        """Reports an event. An exception caused by data of another peer must not stop the gossip."""
        try:
            self._on_event(event)
        except Exception:
            _log.exception("the handler of %s failed", type(event).__name__)

    def _arm(self) -> None:
        deadline = self.gossip.next_deadline()
        if self._timer is not None:
            if self._timer.when() == deadline:
                return
            self._timer.cancel()
            self._timer = None
        if deadline is not None and not self._closed:
            self._timer = self._loop.call_at(deadline, self._tick)

    def _send(self, peer: PeerId, raw: bytes, *, reliable: bool) -> None:
        link = self._links.links.get(peer)
        if not reliable and (link is None or link.route == "local"):
            address = self._heard_at.get(peer)
            if address is None and link is None:
                address = next(iter(self._addresses(peer)), None)
            if address is not None and self._datagrams.send(address, DatagramKind.GOSSIP, raw):
                return
        if link is not None:
            link.send(Channel.GOSSIP, raw)
        elif reliable:
            waiting = self._waiting.setdefault(peer, [])
            if len(waiting) < WAITING_MAX:
                waiting.append(raw)
            self._connect(peer)

    def _connect(self, peer: PeerId) -> None:
        if peer in self._dials:
            return
        if len(self._dials) >= DIALS_MAX:
            self._waiting.pop(peer, None)
            return
        self._dials[peer] = self._loop.create_task(self._dial(peer))

    async def _dial(self, peer: PeerId) -> None:
        try:
            link = await self._links.connect(peer, self._addresses(peer))
        except LinkError as error:
            self.dial_failed(peer, error)
        else:
            # `GossipLinks` does not report a link that existed already, but it answers `Connect`.
            self._loop.call_soon(self._answer, link)
        finally:
            del self._dials[peer]

    def _answer(self, link: Link) -> None:
        if self._links.links.get(link.peer) is link:
            self.link_up(link)


def datagram_address(link: Link) -> Address:
    """The address at which the peer of a link receives datagrams: its host, and the port at which it listens."""
    host, port = link.address
    return host, link.info.addresses[0][1] if link.info.addresses else port
