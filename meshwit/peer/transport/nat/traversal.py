"""Link to members behind NAT: through a relay first, then directly if the routers allow it. Shell.

`Links` calls `reach` when a dial gets no answer. On a relayed link, the peer with the lower id then tries one method at
a time, so that two direct connections never compete: punching, dialling, and asking the other to dial.

Punching is TCP simultaneous open from fresh ports. It needs routers that preserve the source port.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol, assert_never

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.host_limits import TokenBuckets
from meshwit.peer.transport.links import Link, LinkError, Links
from meshwit.peer.transport.nat.messages import (
    AskDial,
    AskDialBack,
    AskPunch,
    AskRelay,
    Forward,
    Forwarded,
    PathReply,
    PathRequest,
    PathStatus,
    Question,
    RelayCall,
    decode,
)
from meshwit.peer.transport.nat.reachability import Reachability, is_remote_host, same_version
from meshwit.peer.transport.nat.relay import Relay
from meshwit.peer.transport.nat.relay_choice import RelayCandidate, choose_relays, punch_hosts, upgrade_pause_s
from meshwit.peer.transport.nat.requests import PathRequests

type Spawn = Callable[[Coroutine[Any, Any, object]], None]

PUNCH_S: Final = 3.5
"""Time for one punch: the first SYN and two retransmissions."""
DIAL_S: Final = 2.0
"""Time for TCP to connect in a dial-back or an upgrade."""
RELAY_REPLY_S: Final = 2.0
"""Time for a relay to reply, besides the delay measured on its link."""
MESSAGES_PER_S: Final = 10.0
MESSAGES_BURST: Final = 128
"""Messages per member that cause work here. The burst lets a new member reach all of its neighbours."""
_PUNCH_PORT_MIN: Final = 1024


class MemberFacts(Protocol):
    """What traversal needs from the mesh."""

    def reachable(self, peer: PeerId) -> list[Address]:
        """All addresses at which a member may listen."""

    def public_of(self, peer: PeerId) -> Sequence[Address]:
        """Its public addresses."""

    def is_on_battery(self, peer: PeerId) -> bool:
        """True if it reports that it is not plugged in."""

    def announce_public(self, addresses: Sequence[Address]) -> None:
        """Publish this device's public addresses."""

    def relay_found(self) -> None:
        """A member at another site is newly linked, so others may be reachable through it."""


class Traversal:
    """Finds paths for this peer, and helps members find theirs.

    Attributes:
        reachability: this device's addresses; call `refresh` after changing it.
        statuses: the latest status of each linked member.
    """

    def __init__(self, me: PeerId, links: Links, members: MemberFacts, spawn: Spawn) -> None:
        self.reachability = Reachability()
        self.relay = Relay(links.raw, links.entropy)
        self.statuses: dict[PeerId, PathStatus] = {}
        self._me = me
        self._links = links
        self._members = members
        self._spawn = spawn
        self._loop = asyncio.get_running_loop()
        self._requests = PathRequests(links.links)
        self._budget = TokenBuckets(MESSAGES_PER_S, MESSAGES_BURST)
        self._sent: dict[PeerId, PathStatus] = {}
        self._announced: tuple[Address, ...] = ()
        self._failures: dict[PeerId, Counter[PeerId]] = {}
        self._upgrades: dict[Link, asyncio.Event] = {}
        links.on_message(Channel.NETWORK, self._receive)
        links.on_ticket = self.relay.redeem
        links.on_unanswered = self.reach

    # --- addresses ---------------------------------------------------------------------------------------------------

    @property
    def outside(self) -> tuple[str, ...]:
        """This device's hosts as other sites see them."""
        local = (status for peer, status in self.statuses.items() if self._links.links[peer].route == "local")
        return self.reachability.outside(self._own_hosts(), (host for each in local for host in each.outside))

    def _own_hosts(self) -> list[str]:
        return [host for host, _ in self._links.own_addresses]

    def refresh(self) -> None:
        """Send what has changed about this device's addresses."""
        if self.reachability.public != self._announced:
            self._announced = self.reachability.public
            self._members.announce_public(self._announced)
        # Neighbours get first-hand hosts only, or an outdated one would circulate among them.
        outside, first_hand = self.outside, self.reachability.outside(self._own_hosts())
        for peer, link in self._links.links.items():
            observed = link.remote_host if link.route == "direct" else ""
            status = PathStatus(observed, first_hand if link.route == "local" else outside, self.relay.budget.mbit > 0)
            if self._sent.get(peer) != status and self._requests.send(peer, status):
                self._sent[peer] = status
                self.retry_upgrade(peer)

    def check_addresses(self) -> None:
        """Have members at other sites dial back again."""
        for peer, status in self.statuses.items():
            if status.observed:
                self.reachability.observe(peer, status.observed)
                self._spawn(self._check_address(peer))
        self.refresh()

    async def _check_address(self, peer: PeerId) -> None:
        for _, port in self._links.own_addresses[:1]:
            for address in self.reachability.candidates(peer, port):
                if (reply := await self._requests.ask(peer, AskDialBack(address[1]))) is not None:
                    self.reachability.record_check(peer, address, answered=reply.accepted)
                    self.refresh()

    # --- links -------------------------------------------------------------------------------------------------------

    def link_up(self, link: Link) -> None:
        """Handle a new link."""
        self.forget(link.peer)
        self.refresh()
        if link.relay is not None and self._me < link.peer:
            self._upgrades[link] = asyncio.Event()
            self._spawn(self._upgrade(link))

    def link_down(self, peer: PeerId) -> None:
        """Handle the end of a link."""
        self.statuses.pop(peer, None)
        self._sent.pop(peer, None)
        self._requests.link_down(peer)
        self.relay.drop(peer)
        self.retry_upgrade(peer)

    def forget(self, peer: PeerId) -> None:
        """Forget which relays failed to reach a member."""
        self._failures.pop(peer, None)

    async def reach(self, peer: PeerId) -> None:
        """Try to link to a member with the help of others. Never raises."""
        failures = self._failures.setdefault(peer, Counter())
        candidates = (
            RelayCandidate(
                failures[peer],
                not status.relays,
                not self._members.public_of(peer),
                self._members.is_on_battery(peer),
                link.round_trip_s,
                peer,
            )
            for peer, status in self.statuses.items()
            if (link := self._links.links[peer]).relay is None
        )
        introducers = []
        for relay in choose_relays(candidates):
            if peer in self._links.links or (hop := self._links.links.get(relay)) is None:
                continue
            failures[relay] += 1
            reply = await self._requests.ask(relay, AskRelay(peer), within_s=RELAY_REPLY_S + 2 * hop.backlog_s)
            if reply is not None and reply.ticket:
                with suppress(LinkError):
                    await self._links.link_over(await self._open_circuit(hop, reply.ticket), peer, relay)
            elif reply is not None and reply.accepted:
                introducers.append(relay)
        for host in self.outside if introducers else ():
            await self._punch(peer, host, introducers[0])

    async def _open_circuit(self, relay: Link, ticket: bytes) -> Any:
        public = () if relay.can_redial else self._members.public_of(relay.peer)
        return await self._links.dial_relay([*public, relay.address], ticket)

    # --- direct links ------------------------------------------------------------------------------------------------

    def retry_upgrade(self, peer: PeerId) -> None:
        """Try for a direct link again now, because an address has changed."""
        for link, changed in self._upgrades.items():
            if link.peer == peer:
                changed.set()

    async def _upgrade(self, link: Link) -> None:
        peer, changed, failures = link.peer, self._upgrades[link], 0
        try:
            while link.ended is None and link.relay is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(upgrade_pause_s(failures)):
                        await changed.wait()
                    failures = 0
                changed.clear()
                if link.ended is not None or peer not in self.statuses:
                    continue
                for host in punch_hosts(self.outside, self.statuses[peer].outside):
                    await self._punch(peer, host)
                await self._dial(peer)
                if link.ended is None and link.relay is not None:
                    await self._requests.ask(peer, AskDial())
                if link.backlog_s < PUNCH_S / 2:  # otherwise the two sides may not have dialled at the same time
                    failures += 1
        finally:
            del self._upgrades[link]

    def _is_direct(self, peer: PeerId) -> bool:
        return peer in self._links.links and self._links.links[peer].relay is None

    async def _dial(self, peer: PeerId) -> None:
        if not self._is_direct(peer):
            with suppress(LinkError):
                await self._links.upgrade(peer, self._members.reachable(peer), DIAL_S)

    async def _punch(self, peer: PeerId, host: str, hop: PeerId | None = None) -> None:
        if self._is_direct(peer) or (hop is not None and peer in self._links.links):
            return
        with suppress(LinkError, TimeoutError):
            port = self._links.raw.free_port(host)
            reply = await self._requests.ask(peer, AskPunch(host, port), hop)
            if reply is not None and reply.accepted and _may_punch(reply.host, reply.port):
                async with asyncio.timeout(PUNCH_S):
                    stream = await self._links.raw.punch(port, (reply.host, reply.port))
                await self._links.link_over(stream, peer)

    # --- serving -----------------------------------------------------------------------------------------------------

    def _receive(self, link: Link, payload: bytes) -> None:
        match message := decode(payload):
            case None:
                pass
            case (PathReply() as reply) | Forwarded(message=PathReply() as reply):
                self._requests.resolve(link.peer, reply)
            case _ if not self._budget.spend(link.peer, self._loop.time()):
                pass
            case PathStatus():
                self._store_status(link, message)
            case PathRequest():
                self._spawn(self._reply(link, link.peer, message))
            case Forwarded(origin, PathRequest(question=AskPunch()) as request):
                self._spawn(self._reply(link, origin, request))
            case Forward(target, inner):
                self._requests.send(target, Forwarded(link.peer, inner))
            case RelayCall(ticket):
                self._spawn(self._accept_circuit(link, ticket))

    def _store_status(self, link: Link, status: PathStatus) -> None:
        before = self.statuses.get(link.peer, PathStatus())
        self.statuses[link.peer] = status
        self.retry_upgrade(link.peer)
        if status.observed and status.observed != before.observed:
            self.reachability.observe(link.peer, status.observed)
            self._spawn(self._check_address(link.peer))
            self._members.relay_found()
        if status.observed or status.outside != before.outside:
            self.refresh()

    async def _reply(self, link: Link, asker: PeerId, request: PathRequest) -> None:
        try:
            reply = await self._handle_request(link, request.question)
        except LinkError:
            reply = PathReply()
        self._requests.send_through(link.peer, asker, msgspec.structs.replace(reply, number=request.number))

    async def _handle_request(self, link: Link, question: Question) -> PathReply:
        match question:
            case AskDialBack(port):
                if link.relay is not None:
                    return PathReply()
                return PathReply(accepted=await self._links.identify((link.remote_host, port), DIAL_S) == link.peer)
            case AskRelay(target):
                return self._reserve(link, target)
            case AskPunch(host, port):
                own = same_version(self.outside, host)
                if not own or not _may_punch(host, port):
                    return PathReply()
                own_port = self._links.raw.free_port(host)
                self._spawn(self._accept_punch(own_port, (host, port), PUNCH_S + link.backlog_s))
                return PathReply(accepted=True, host=own, port=own_port)
            case AskDial():
                await self._dial(link.peer)
                return PathReply(accepted=self._is_direct(link.peer))
            case _:
                assert_never(question)

    def _reserve(self, caller: Link, target: PeerId) -> PathReply:
        if target not in self.statuses or target == caller.peer or caller.ended is not None:
            return PathReply()
        return PathReply(accepted=True, ticket=self.call(caller.peer, target) if self._can_arrive(caller) else b"")

    def call(self, caller: PeerId, target: PeerId) -> bytes:
        """Ask a linked member to connect to this relay. Returns the ticket for the other end; empty if impossible."""
        can_arrive = target in self.statuses and self._can_arrive(self._links.links[target])
        tickets = self.relay.reserve(caller, target) if can_arrive else []
        return tickets[0] if tickets and self._requests.send(target, RelayCall(tickets[1])) else b""

    def _can_arrive(self, link: Link) -> bool:
        return link.relay is None and (link.is_redialable or bool(self.reachability.proven))

    async def _accept_circuit(self, relay: Link, ticket: bytes) -> None:
        with suppress(LinkError):
            await self._links.accept_over(await self._open_circuit(relay, ticket), relay.peer)

    async def _accept_punch(self, port: int, address: Address, within_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                stream = await self._links.raw.punch(port, address)
            await self._links.accept_over(stream)


def _may_punch(host: str, port: int) -> bool:
    return is_remote_host(host) and port >= _PUNCH_PORT_MIN
