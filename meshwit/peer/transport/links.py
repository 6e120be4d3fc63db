"""The links of this peer: it listens, dials, and holds one link for each peer. Shell.

Messages of a peer reach their handlers in the order in which they were sent, each once. A link that `link_up` reported
is reported by `link_down` exactly once, as soon as its connection closes. All callbacks run in the event loop and must
not block; exceptions in them are logged.
"""

import asyncio
import logging
import os
import random
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network
from types import MappingProxyType
from typing import Any, Final, Protocol

from meshwit.cancel_shield import wait_shielded
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.transport.addresses import Address, in_dialling_order, is_inside, is_neighbour, is_unrouted
from meshwit.peer.transport.bridges import Bridges
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.duplicate_keys import IdentityGuard
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.handshake.factory import HandshakeFactory
from meshwit.peer.transport.handshake.runner import HandshakeRunner
from meshwit.peer.transport.handshake.states import Authority, Proved
from meshwit.peer.transport.host_limits import choose_eviction
from meshwit.peer.transport.join_stream import JoinStream
from meshwit.peer.transport.link import FrameHandler, Handler, Link, TargetFinder
from meshwit.peer.transport.link_dialer import LinkDialer
from meshwit.peer.transport.link_errors import DOUBLED, ErrorKind, LinkEnd, LinkError
from meshwit.peer.transport.peer_info import PeerInfo
from meshwit.peer.transport.redialer import Redialer
from meshwit.peer.transport.settings import DEFAULTS, LinkSettings
from meshwit.peer.transport.tls_transport import LinkListener, LinkTransport
from meshwit.peer.transport.traffic import Traffic
from meshwit.peer.trust.keys import verify as verify_signature

__all__ = [
    "Address",
    "Authority",
    "Channel",
    "JoinStream",
    "Link",
    "LinkEnd",
    "LinkError",
    "LinkSettings",
    "Links",
    "PeerInfo",
    "Traffic",
]


_LOG: Final = logging.getLogger(__name__)
_GONE_MAX: Final = 4096
"""Peers whose last lost connection is remembered."""


class LinkObserver(Protocol):
    """Gets the events of links; see `Links.report_to`."""

    def link_up(self, link: Link) -> None:
        """Called with each new link."""

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """Called when a link has ended, also if this side ended it (`LinkEnd.local`)."""

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """Called for each failed dial of a peer in `keep`."""


class Links:
    """All links of this peer.

    Args:
        key: the device key.
        transport: carries the connections, with the certificate of that key.
        authority: the membership of this peer.
        info: returns the description of this peer; id, key and instance are filled in here.
        settings: the limits.
        verify: checks signatures.
        rng: draws pauses.
        entropy: returns random bytes that nobody can guess.

    Attributes:
        on_double: called with a peer that runs on two devices at once, by a copied key; it may be this peer.
        on_join: serves a device that wants to join; the stream is closed when it returns. With None nobody can join.
        on_ticket: is offered each stream that presents a relay ticket.
        on_unanswered: tries other ways to a peer whose addresses do not answer.
        on_rerouted: called with a link whose route has changed.
        networks: returns the local networks of this device.
        links: the links that are up.
        bridges: the connections to members with another protocol; see `allow_bridges`.
        duplicates: how often both sides had dialled.
    """

    def __init__(
        self,
        key: Signer,
        transport: LinkTransport,
        authority: Authority,
        info: Callable[[], PeerInfo],
        settings: LinkSettings = DEFAULTS,
        *,
        verify: Verifier = verify_signature,
        rng: random.Random | None = None,
        entropy: Callable[[int], bytes] = os.urandom,
    ) -> None:
        self._observer: LinkObserver | None = None
        self.on_double: Callable[[PeerId], None] = lambda _peer: None
        self.on_join: Callable[[JoinStream], Awaitable[None]] | None = None
        self.on_ticket: Callable[[bytes, Any], bool] = lambda _ticket, _stream: False
        self.on_unanswered: Callable[[PeerId], Coroutine[Any, Any, None]] | None = None
        self.on_rerouted: Callable[[Link], None] = lambda _link: None
        self.networks: Callable[[], Sequence[IPv4Network | IPv6Network]] = tuple
        self.raw = transport.raw
        self.entropy = entropy
        self.duplicates = 0
        self._info = info
        self._could_redial: dict[PeerId, bool] = {}
        self._awaited: dict[PeerId, asyncio.Future[None]] = {}
        self._attempts: dict[asyncio.Task[Any], None] = {}
        self._settings = settings
        self._transport = transport
        self._rng = rng or random.Random()
        self._handshakes = HandshakeFactory(key, transport, authority, info, verify, entropy)
        self._handlers: dict[int, FrameHandler] = {}
        self._finders: dict[int, TargetFinder] = {}
        self._links: dict[PeerId, Link] = {}
        self.links: Mapping[PeerId, Link] = MappingProxyType(self._links)
        self.bridges = Bridges()
        self._gone: OrderedDict[PeerId, bytes] = OrderedDict()
        self._guard = IdentityGuard(self._links, lambda peer: self.on_double(peer))
        self._dialer = LinkDialer(
            handshakes=self._handshakes,
            settings=settings,
            links=self._links,
            bridges=self.bridges,
            gone=self._gone,
            connection=lambda ready: self._connection(True, ready),
            established=self._establish,
            transport=transport,
            rng=self._rng,
        )
        self._listener: LinkListener | None = None
        self._connections: set[Connection] = set()
        self._past = Traffic()
        self._dials: dict[PeerId, asyncio.Task[Link]] = {}
        self._redialers: dict[PeerId, Redialer] = {}
        self._join_streams: list[JoinStream] = []
        self._joins: set[asyncio.Task[None]] = set()
        self._closed = False

    def report_to(self, observer: LinkObserver) -> None:
        """Sets the observer. Before that there are no links: this peer only joins a mesh."""
        self._observer = observer

    def allow_bridges(self) -> None:
        """Bridge to members with another protocol from now on, instead of refusing them."""
        self._handshakes.can_bridge = True

    def _report(self, event: Callable[[LinkObserver], None]) -> None:
        if self._observer is not None:
            try:
                event(self._observer)
            except Exception:
                _LOG.exception("%r failed", self._observer)

    def on_message(self, channel: int, handler: Handler) -> None:
        """Sets the handler of a channel: `handler(link, payload)`. Messages of a channel without one are dropped."""
        self.on_frame(channel, lambda link, payload: handler(link, bytes(payload)))

    def on_frame(self, channel: int, handler: FrameHandler) -> None:
        """As `on_message` without a copy: the payload is overwritten after the call."""
        self._handlers[channel] = handler

    def on_large_frame(self, channel: int, finder: TargetFinder) -> None:
        """Offer large frames as they start: `finder(link, begun, missing)`. A frame with a target skips the handler."""
        self._finders[channel] = finder

    async def start(self, hosts: Sequence[str] = ("0.0.0.0", "::"), port: int = 0) -> int:
        """Listens on one port for all hosts; returns it. IPv6 may be missing. Raises OSError if the port is taken."""
        self._listener = self._transport.listener(self._settings, self._incoming)
        self._listener.on_ticket = lambda ticket, stream: self.on_ticket(ticket, stream)
        return self._listener.start(hosts, port)

    def separate(self, authority: Authority, settings: LinkSettings) -> Links:
        """Links with this device's key that share no peers or handlers with these, and reveal no name or address."""
        anonymous = PeerInfo(id=self._handshakes.me, key=self._handshakes.key)
        return Links(authority.signer, self._transport, authority, lambda: anonymous, settings)

    def set_entrance(self, ticket: bytes, links: Links | None) -> None:
        """Pass connections that present a fixed ticket to separate links, within this port's limits; None stops."""
        assert self._listener is not None
        if links is None:
            self._listener.entrances.pop(ticket, None)
        else:
            self._listener.entrances[ticket] = links._incoming

    async def connect(self, peer: PeerId | None, addresses: Sequence[Address], likely: Address | None = None) -> Link:
        """The link to a peer, dialled if there is none. Raises LinkError.

        Args:
            peer: the expected peer; None accepts any that proves membership.
            addresses: where to dial; the first at which a valid peer answers is used, by `in_order`.
            likely: the address of the last link, if known: if that one refuses, the peer counts as refusing.
        """
        if self._closed:
            raise LinkError("unreachable", "this peer is closing")
        if peer == self._handshakes.me:
            raise LinkError("identity", "the address leads to this device itself")
        if peer is None:
            try:
                return await self._dialer.link(None, self.in_order(addresses), likely)
            except LinkError as error:
                self._check_duplicate_identity(error)
                raise
        if peer in self._links:
            return self._links[peer]
        task = self._dials.get(peer)
        if task is None:
            task = asyncio.get_running_loop().create_task(self._reach(peer, self.in_order(addresses), likely))
            self._dials[peer] = task
            task.add_done_callback(lambda done: self._on_dial_done(peer, done))
        return await wait_shielded(task)

    async def _reach(self, peer: PeerId, addresses: Sequence[Address], likely: Address | None) -> Link:
        """Dial a peer, and try other ways while it does not answer. Returns as soon as any link to it is up.

        Attempts that lose run to their end, because the peer may already have switched to their connection.
        """
        if self.on_unanswered is None:
            return await self._dialer.link(peer, addresses, likely)
        linked = self._awaited[peer] = asyncio.get_running_loop().create_future()
        direct = self._attempt(self._dialer.link(peer, addresses, likely))
        pause_s = self._settings.relay_after_s
        try:
            while not (linked.done() or direct.done() or peer in self._links):
                await asyncio.wait((linked, direct), timeout=pause_s, return_when=asyncio.FIRST_COMPLETED)
                pause_s = min(2 * pause_s, 4 * self._settings.relay_after_s)
                error = direct.exception() if direct.done() else None
                has_stopped = _has_kind(error, "refused") and self._could_redial.get(peer)
                is_answered = _has_kind(error, "other_protocol") or self._dialer.is_answered(peer)
                if not (linked.done() or has_stopped or is_answered):
                    helped = self._attempt(self.on_unanswered(peer))
                    await asyncio.wait((linked, helped), return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._awaited.pop(peer, None)
        if peer in self._links:
            return self._links[peer]
        if not direct.done():
            raise LinkError("unreachable", "the connection was lost during setup")
        if _has_kind(direct.exception(), "refused") and not self._could_redial.get(peer, True):
            # Its router refused, or a device with the same private address did. The peer may well be running.
            raise LinkError("unreachable", "it accepts no connections from this network")
        return direct.result()

    def _attempt[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        def finished(task: asyncio.Task[T]) -> None:
            del self._attempts[task]
            if not task.cancelled() and not isinstance(task.exception(), LinkError | None):
                _LOG.error("a dial failed", exc_info=task.exception())

        task = asyncio.get_running_loop().create_task(work)
        self._attempts[task] = None
        task.add_done_callback(finished)
        return task

    @property
    def own_addresses(self) -> tuple[Address, ...]:
        """Where this peer listens on its interfaces."""
        return self._info().addresses

    def in_order(self, addresses: Iterable[Address]) -> list[Address]:
        """Another peer's addresses in the order in which this one dials them."""
        return in_dialling_order(addresses, self.networks(), self.own_addresses)

    async def dial_relay(self, addresses: Sequence[Address], ticket: bytes) -> Any:
        """A raw stream through the relay that issued a ticket. Raises LinkError."""
        try:
            async with asyncio.timeout(self._settings.handshake_s):
                stream, _ = await self._transport.dial(addresses, self._settings, None)
                try:
                    await self.raw.present(stream, ticket)
                except BaseException:
                    self.raw.discard(stream)
                    raise
        except TimeoutError:
            raise LinkError("timeout", "the other end did not arrive at the relay") from None
        return stream

    async def identify(self, address: Address, within_s: float) -> PeerId:
        """The peer that answers at an address, without linking to it. Raises LinkError."""
        return await self._dialer.identify(address, within_s)

    async def check_member(self, addresses: Sequence[Address], within_s: float) -> None:
        """Check that a member of this mesh answers at one of the addresses, without linking to it. Raises LinkError."""
        await self._dialer.check_member(addresses, within_s)

    async def move(self, link: Link, addresses: Sequence[Address], within_s: float) -> None:
        """Move a link to a connection to one of these addresses, without losing a message. Raises LinkError.

        The peer must not move the link at the same time.
        """
        await self._dialer.link(link.peer, addresses, None, within_s, link.connection_id)

    async def upgrade(self, peer: PeerId, addresses: Sequence[Address], within_s: float) -> None:
        """Move a relayed link to a connection to one of these addresses. Raises LinkError."""
        await self._dialer.link(peer, addresses, None, within_s)

    async def link_over(self, stream: Any, peer: PeerId, relay: PeerId | None = None) -> Link:
        """Link as the client over a relayed stream, or a punched one, which replaces a relay. Raises LinkError."""
        return await self._dialer.link_over(stream, peer, relay)

    async def join_over(self, stream: Any, address: Address) -> JoinStream:
        """Ask for admission over a relayed or punched stream. Raises LinkError."""
        return await self._dialer.join_over(stream, address)

    async def accept_over(
        self, stream: Any, relay: PeerId | None = None, settled: Callable[[], None] = lambda: None
    ) -> None:
        """Serve a relayed or punched stream like an incoming connection; calls `settled` when its handshake ends."""
        connection = self._incoming(settled)
        connection.relay, connection.is_arranged = relay, True
        try:
            await self._transport.accept(connection, stream, self._settings)
        except BaseException as error:
            connection.abort()
            if not isinstance(error, OSError):
                raise

    async def open_join(self, address: Address) -> JoinStream:
        """A stream to a member, to ask it for admission. Raises LinkError."""
        return await self._dialer.join(address)

    def keep(self, peer: PeerId, addresses: Sequence[Address]) -> None:
        """Stays linked to a peer: dials whenever there is no link, with growing pauses, until `stop_redialing`.

        A further call replaces the addresses; if they changed, it dials at once.
        """
        if self._closed or peer == self._handshakes.me:
            return
        redialer = self._redialers.get(peer)
        if redialer is not None:
            redialer.set_addresses(addresses)
            return
        redialer = Redialer(
            lambda order, last: self.connect(peer, order, last),
            lambda error: self._report(lambda observer: observer.dial_failed(peer, error)),
            addresses,
            self._settings,
            lambda: self._rng.uniform(0.5, 1.0),
        )
        self._redialers[peer] = redialer
        if peer in self._links:
            redialer.link_up(self._links[peer].address)

    def stop_redialing(self, peer: PeerId) -> None:
        """Stop redialling the peer; an existing link stays up."""
        redialer = self._redialers.pop(peer, None)
        if redialer is not None:
            redialer.stop()

    def own_addresses_changed(self, hosts: Collection[str]) -> None:
        """Handles a move of this device to another network or address; `hosts` are all that it has now.

        Links from an address that is gone can carry nothing any more, but TCP would keep them. Peers without a link are
        dialled at once.
        """
        bare = {host.split("%")[0] for host in hosts}
        for link in list(self._links.values()):
            if link.local_host and link.local_host.split("%")[0] not in bare:
                link.close("this device has another address now", goodbye=False)
        self.redial_now()

    def redial_now(self) -> None:
        """Dial all kept peers without a link, skipping their backoff."""
        for redialer in self._redialers.values():
            redialer.reset_backoff()

    def stats(self) -> Traffic:
        """Bytes and messages of all connections so far, both ways, without TLS (22 bytes a write) and TCP."""
        total = self._past.copy()
        for connection in self._connections:
            total.add(connection.traffic)
        return total

    @property
    def connection_count(self) -> int:
        """Open connections of any kind."""
        return len(self._connections)

    @property
    def turned_away(self) -> int:
        """Connections closed unread because too many were unauthenticated."""
        return self._listener.turned_away if self._listener is not None else 0

    @property
    def unproven(self) -> int:
        """Incoming connections that are not yet authenticated."""
        return self._listener.unproven if self._listener is not None else 0

    async def close(self) -> None:
        """Says goodbye to all peers and stops; takes little more than `close_s`."""
        self._closed = True
        tasks: list[asyncio.Task[Any]] = [redialer.stop() for redialer in self._redialers.values()]
        self._redialers.clear()
        if self._listener is not None:
            await self._listener.close()
        for link in list(self._links.values()):
            link.close("this peer is stopping")
        for task in [*self._dials.values(), *self._attempts, *self._joins]:
            task.cancel()
            tasks.append(task)
        await asyncio.gather(*tasks, return_exceptions=True)
        for stream in list(self._join_streams):
            stream.close()
        for connection in list(self._connections):
            connection.finish()
        await asyncio.gather(*(connection.closed() for connection in list(self._connections)))

    # --- connections -------------------------------------------------------------------------------------------

    def _connection(
        self, outgoing: bool, ready: Callable[[Connection], None], closed: Callable[[], None] = lambda: None
    ) -> Connection:
        def gone(connection: Connection) -> None:
            self._connections.discard(connection)
            self._past.add(connection.traffic)
            closed()

        connection = Connection(self._settings, outgoing, ready, gone)
        self._connections.add(connection)
        return connection

    def _incoming(self, leave: Callable[[], None]) -> Connection:
        """Makes a connection whose other side has to prove itself."""

        def ready(connection: Connection) -> None:
            host = connection.remote[0]
            nearby = connection.is_local = not connection.is_arranged and is_neighbour(host, self.networks())

            def failed(error: LinkError) -> None:
                _LOG.debug("a connection was refused: %s", error)
                if runner.failure and runner.failure.claimed:
                    self.bridges.on_claimed(runner.failure.claimed)

            runner = HandshakeRunner(
                connection,
                self._handshakes.server(
                    self._accepts_joins(host), self._guard.refusal_reason, self._can_move, nearby=nearby
                ),
                self._settings.handshake_s,
                proved,
                failed,
            )

        def proved(runner: HandshakeRunner, done: Proved) -> None:
            leave()
            if done.purpose == "join":
                self._on_join_request(runner.connection, done)
            elif done.info.protocol != self._handshakes.protocol:
                self.bridges.add(runner.connection, done.info)
            else:
                self._establish(runner.connection, done)

        return self._connection(False, ready, leave)

    def _can_move(self, peer: PeerId, connection_id: bytes) -> bool:
        """False while the previous switch is incomplete here, although the client may have completed it."""
        link = self._links.get(peer)
        return link is not None and link.connection_id == connection_id and not link.is_switching

    def _establish(self, connection: Connection, done: Proved) -> Link:
        """The link of a proved connection: a new one, or the existing one."""
        info = done.info
        self.bridges.close(info.id)
        connection.parser.only = None
        connection.replaces = done.replaces
        connection.is_local = self._is_local(connection, [host for host, _ in info.addresses])
        link = self._links.get(info.id)
        if link is not None:
            if link.info.instance == info.instance and link.connection_id != done.gone and link.can_add(connection):
                self.duplicates += 1
                route = link.route
                link.add(connection)
                if link.route != route and link.ended is None:
                    self.on_rerouted(link)
                return link
            link.replace()
        link = Link(connection, info, self._handshakes.me < info.id, self._handlers, self._finders, self)
        self._links[info.id] = link
        if info.id in self._redialers:
            self._redialers[info.id].link_up(link.address)
        if (awaited := self._awaited.pop(info.id, None)) is not None:
            awaited.set_result(None)
        self._report(lambda observer: observer.link_up(link))
        return link

    def _is_local(self, connection: Connection, member_hosts: Collection[str]) -> bool:
        """True if a member is on one of this device's networks under its own address, not that of a router."""
        host = connection.remote[0]
        is_nearby = is_unrouted(host) or (host in member_hosts and is_inside(host, self.networks()))
        return is_nearby and not connection.is_arranged

    def update_route(self, link: Link, member_hosts: Collection[str]) -> bool:
        """Make a direct link local if the addresses that its peer announces show that it is. True if it changed.

        A device can use a new address before it has noticed it, so a handshake may not name the one that it runs on.
        """
        has_changed = link.route == "direct" and self._is_local(link.connection, member_hosts)
        link.connection.is_local |= has_changed
        return has_changed

    def expects_second_connection(self, link: Link) -> bool:
        """Return whether a second, outgoing connection to the link's peer may still authenticate."""
        return self._dialer.proof_sent(link.peer)

    def link_ended(self, link: Link, end: LinkEnd) -> None:
        """Handle the end of a link, which calls this itself."""
        peer = link.peer
        if self._links.get(peer) is not link:
            return
        if end.reason == DOUBLED:
            end = LinkEnd("closed", DOUBLED, end.local)  # the reporting peer is still running
            if not end.local:
                self.on_double(self._handshakes.me)
        del self._links[peer]
        self._gone[peer] = link.connection_id
        self._could_redial[peer] = link.can_redial
        self._gone.move_to_end(peer)
        if len(self._gone) > _GONE_MAX:
            self._could_redial.pop(self._gone.popitem(last=False)[0], None)
        if peer in self._redialers:
            self._redialers[peer].link_down()
        self._report(lambda observer: observer.link_down(peer, end))

    def _on_dial_done(self, peer: PeerId, task: asyncio.Task[Link]) -> None:
        self._dials.pop(peer, None)
        if not task.cancelled():
            self._check_duplicate_identity(task.exception())  # reported to the callers of `connect`, if any still wait

    def _check_duplicate_identity(self, error: BaseException | None) -> None:
        if isinstance(error, LinkError) and DOUBLED in error.message:
            self.on_double(self._handshakes.me)

    # --- joining -----------------------------------------------------------------------------------------------

    def _accepts_joins(self, host: str) -> bool:
        has_room = len(self._join_streams) < self._settings.join_streams_max
        return self.on_join is not None and (has_room or self._evictable_join(host) is not None)

    def _evictable_join(self, host: str) -> JoinStream | None:
        """The request from outside the local network that would give way to one from this host."""
        outside = [each for each in self._join_streams if not each.is_nearby]
        index = choose_eviction([each.remote for each in outside], host)
        return None if index is None else outside[index]

    def _on_join_request(self, connection: Connection, done: Proved) -> None:
        host = connection.remote[0]
        if not self._accepts_joins(host):
            connection.finish()
            return
        if len(self._join_streams) >= self._settings.join_streams_max and (evicted := self._evictable_join(host)):
            evicted.close()
        stream = JoinStream(
            connection, self._handshakes.key, done.info, "admitter", self._settings.join_s, self._join_streams.remove
        )
        self._join_streams.append(stream)
        task = asyncio.get_running_loop().create_task(self._serve_join(stream))
        self._joins.add(task)
        task.add_done_callback(self._joins.discard)

    async def _serve_join(self, stream: JoinStream) -> None:
        try:
            if self.on_join is not None:
                await self.on_join(stream)
        except LinkError as error:
            _LOG.info("a device did not join: %s", error)
        except Exception:
            _LOG.exception("a join failed")
        finally:
            stream.close()


def _has_kind(error: BaseException | None, kind: ErrorKind) -> bool:
    return isinstance(error, LinkError) and error.kind == kind
