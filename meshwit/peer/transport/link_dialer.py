"""Dials peers and runs the handshake, up to a link or a join stream. Shell.

At most one outgoing handshake with a peer runs at a time. As soon as TLS has identified the peer, a second attempt
gives way to the first, and both give way to an existing link. So two connections to one peer exist only if each side
dialled one, or if an upgrade replaces a connection.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from meshwit.model.ids import PeerId, peer_id, short_id
from meshwit.peer.transport.addresses import Address, format_address, is_private
from meshwit.peer.transport.bridges import Bridges
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.handshake.factory import HandshakeFactory
from meshwit.peer.transport.handshake.failures import explain_other_protocol
from meshwit.peer.transport.handshake.runner import HandshakeRunner
from meshwit.peer.transport.handshake.states import ClientHandshake, Proved
from meshwit.peer.transport.happy_eyeballs import pick_failure
from meshwit.peer.transport.join_stream import JoinStream
from meshwit.peer.transport.link import Link
from meshwit.peer.transport.link_errors import DOUBLED, LinkError
from meshwit.peer.transport.peer_info import PeerInfo
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.tls_transport import LinkTransport

_TRIES: Final = 4
"""Attempts at one address that closes during the handshake: a peer rejects a burst of connections for a moment only."""
_TRY_PAUSE_S: Final = 0.1


class LinkDialer:
    """All dials in progress.

    Args:
        handshakes: makes this peer's side of each handshake.
        settings: the time limits.
        links: the links that are up.
        bridges: takes the connections to members with another protocol.
        gone: by peer, the id of the last connection that was lost.
        connection: makes an outgoing connection; its argument is called when TLS is up.
        established: makes the link of a proved connection, or adds the connection to the existing link.
        transport: carries the connections.
        rng: draws pauses.
    """

    def __init__(
        self,
        handshakes: HandshakeFactory,
        settings: LinkSettings,
        links: Mapping[PeerId, Link],
        bridges: Bridges,
        gone: Mapping[PeerId, bytes],
        connection: Callable[[Callable[[Connection], None]], Connection],
        established: Callable[[Connection, Proved], Link],
        transport: LinkTransport,
        rng: random.Random,
    ) -> None:
        self._handshakes = handshakes
        self._settings = settings
        self._links = links
        self._bridges = bridges
        self._gone = gone
        self._connection = connection
        self._established = established
        self._transport = transport
        self._rng = rng
        self._answered: list[PeerId | None] = []
        self._pending: dict[PeerId, tuple[HandshakeRunner, asyncio.Future[Link]]] = {}

    def proof_sent(self, peer: PeerId) -> bool:
        """True if that peer may already count one of these connections as proved."""
        pending = self._pending.get(peer)
        return pending is not None and pending[0].proof_sent

    def is_answered(self, peer: PeerId) -> bool:
        """True if TCP has connected at an address of that peer, and TLS or the handshake is in progress."""
        return peer in self._answered

    async def link(
        self,
        peer: PeerId | None,
        addresses: Sequence[Address],
        likely: Address | None,
        upgrade_s: float | None = None,
        replaces: bytes = b"",
    ) -> Link:
        """The link to a peer; with None, to any member at these addresses. Raises LinkError.

        Args:
            upgrade_s: if set, replace a relayed link, and give TCP this long to connect.
            replaces: the id of a direct connection that the upgrade may replace as well.
        """

        async def attempt(dialled: Any, address: Address) -> Link:
            result: asyncio.Future[Link] = asyncio.get_running_loop().create_future()

            def begin(connection: Connection) -> None:
                connection.replaces = replaces
                self._to_link(connection, peer, result, upgrades=upgrade_s is not None)

            self._answered.append(peer)
            try:
                return await self._open(dialled, address, result, begin)
            finally:
                self._answered.remove(peer)

        return await self._attempts(addresses, likely, attempt, upgrade_s)

    async def link_over(self, stream: Any, peer: PeerId, relay: PeerId | None) -> Link:
        """The link to a peer over a relayed or punched stream. Raises LinkError."""
        result: asyncio.Future[Link] = asyncio.get_running_loop().create_future()

        def begin(connection: Connection) -> None:
            connection.relay, connection.is_arranged = relay, True
            self._to_link(connection, peer, result, upgrades=True)

        return await self._open(stream, (short_id(peer), 0), result, begin)

    async def identify(self, address: Address, within_s: float) -> PeerId:
        """The peer whose key TLS proves at an address. Raises LinkError."""

        async def attempt(dialled: Any, address: Address) -> PeerId:
            result: asyncio.Future[PeerId] = asyncio.get_running_loop().create_future()

            def begin(connection: Connection) -> None:
                _resolve(result, peer_id(self._transport.server(connection)[1]))
                connection.abort()

            return await self._open(dialled, address, result, begin)

        return await self._attempts([address], None, attempt, within_s)

    async def check_member(self, addresses: Sequence[Address], within_s: float) -> None:
        """Returns once a member has proved itself at one of the addresses, without linking to it. Raises LinkError."""

        async def attempt(dialled: Any, address: Address) -> None:
            result: asyncio.Future[None] = asyncio.get_running_loop().create_future()

            def may_prove(runner: HandshakeRunner) -> bool:
                _resolve(result, None)
                runner.give_up(LinkError("unreachable", "no link is wanted"))
                return False

            def begin(connection: Connection) -> None:
                handshake = self._handshakes.client(*self._transport.server(connection), "member")
                failed = partial(_reject, result)
                HandshakeRunner(connection, handshake, self._settings.handshake_s, lambda *_: None, failed, may_prove)

            await self._open(dialled, address, result, begin)

        await self._attempts(addresses, None, attempt, within_s)

    async def join(self, address: Address) -> JoinStream:
        """A stream to a member, to ask it for admission. Raises LinkError."""
        return await self._attempts([address], None, self.join_over)

    async def join_over(self, stream: Any, address: Address) -> JoinStream:
        """The same over a stream that is already connected."""
        result: asyncio.Future[JoinStream] = asyncio.get_running_loop().create_future()
        try:
            return await self._open(stream, address, result, lambda found: self._to_stream(found, result))
        except asyncio.CancelledError:  # cancelled just as the stream was ready: nobody else would close it
            if result.done() and not result.cancelled() and result.exception() is None:
                result.result().close()
            raise

    def _to_link(
        self, connection: Connection, peer: PeerId | None, result: asyncio.Future[Link], *, upgrades: bool
    ) -> None:
        certificate, key = self._transport.server(connection)
        who = peer_id(key)
        if who == self._handshakes.me:
            if _is_other_host(connection):
                raise LinkError("identity", f"{DOUBLED}: it answers at {format_address(connection.remote)}")
            raise LinkError("identity", "the address leads to this device itself")
        if peer is not None and who != peer:
            raise LinkError("identity", f"another peer answers at {format_address(connection.remote)}")
        link, pending = self._links.get(who), self._pending.get(who)
        if link is not None and not (upgrades and link.can_upgrade(connection)):
            _resolve(result, link)
            connection.abort()
            return
        if pending is not None:
            pending[1].add_done_callback(lambda other: _copy(other, result))
            connection.abort()
            return

        def proved(runner: HandshakeRunner, done: Proved) -> None:
            del self._pending[who]
            if done.info.protocol == self._handshakes.protocol:
                _resolve(result, self._established(connection, done))
            else:
                self._bridges.add(connection, done.info)
                _reject(result, self._describe_other_protocol(done.info))

        def failed(error: LinkError) -> None:
            ended = self._pending.pop(who, None)
            if ended and (failure := ended[0].failure) and failure.member:
                self._bridges.on_met(failure.member)
            _reject(result, error)
            if who in self._links:
                self._links[who].cancel_second_connection()

        def may_prove(runner: HandshakeRunner) -> bool:
            """False if the peer has a link or bridge by now, unless that is from an earlier start of the peer."""
            assert isinstance(runner.handshake, ClientHandshake)
            link, bridge = self._links.get(who), self._bridges.get(who)
            if bridge is not None and bridge.info.instance == runner.handshake.server_instance:
                runner.give_up(self._describe_other_protocol(bridge.info))
                return False
            if link is None or link.info.instance != runner.handshake.server_instance:
                return True
            if upgrades and link.can_upgrade(connection):
                return True
            _resolve(result, link)
            runner.give_up(LinkError("unreachable", "there is already a link"))
            return False

        handshake = self._handshakes.client(certificate, key, "member", self._gone.get(who, b""), connection.replaces)
        runner = HandshakeRunner(connection, handshake, self._settings.handshake_s, proved, failed, may_prove)
        self._pending[who] = runner, result

    def _describe_other_protocol(self, info: PeerInfo) -> LinkError:
        failure = explain_other_protocol(info.name, info.protocol, self._handshakes.protocol)
        return LinkError(failure.kind, failure.message, failure.hint, local=True)

    def _to_stream(self, connection: Connection, result: asyncio.Future[JoinStream]) -> None:
        def proved(runner: HandshakeRunner, done: Proved) -> None:
            _resolve(result, JoinStream(connection, self._handshakes.key, done.info, "joiner", self._settings.join_s))

        handshake = self._handshakes.client(*self._transport.server(connection), "join")
        HandshakeRunner(connection, handshake, self._settings.handshake_s, proved, lambda error: _reject(result, error))

    async def _attempts[T](
        self,
        addresses: Sequence[Address],
        likely: Address | None,
        attempt: Callable[[Any, Address], Awaitable[T]],
        dial_s: float | None = None,
    ) -> T:
        settings = self._settings
        left = list(dict.fromkeys(addresses))
        failures: list[LinkError] = []
        tries: Counter[Address] = Counter()
        try:
            async with asyncio.timeout(settings.connect_s):
                while left:
                    try:
                        async with asyncio.timeout(dial_s):
                            dialled, address = await self._transport.dial(left, settings, likely)
                    except LinkError as error:
                        failures.append(error)
                        break
                    tries[address] += 1
                    try:
                        return await attempt(dialled, address)
                    except LinkError as error:
                        if error.kind == "unreachable" and tries[address] < _TRIES:
                            await asyncio.sleep(_TRY_PAUSE_S * tries[address] * self._rng.uniform(0.5, 1.5))
                            continue
                        failures.append(error)
                        left.remove(address)
        except TimeoutError:
            failures.append(LinkError("timeout", f"there was no link within {settings.connect_s:g} s"))
        raise pick_failure(failures)

    async def _open[T](
        self, dialled: Any, address: Address, result: asyncio.Future[T], begin: Callable[[Connection], None]
    ) -> T:
        """Opens a connection to the dialled peer; `begin` then starts the work that sets `result`."""

        def ready(connection: Connection) -> None:
            try:
                begin(connection)
            except LinkError as error:
                _reject(result, error)
                connection.abort()

        connection = self._connection(ready)
        try:
            await self._transport.open(connection, dialled, address, self._settings)
            return await result
        finally:
            if not result.done() or result.cancelled():  # a cancelled task cancels the future that it awaits
                result.cancel()
                connection.abort()


def _is_other_host(connection: Connection) -> bool:
    """True if the other end is a different host on the same network: a connection to this host would originate from
    the dialled address.

    Public addresses are inconclusive: a router may loop them back to this device.
    """
    host = connection.remote[0]
    return bool(connection.local) and host != connection.local and is_private(host) and not connection.is_arranged


def _resolve[T](future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


def _reject(future: asyncio.Future[Any], error: LinkError) -> None:
    if not future.done():
        future.set_exception(error)
        future.exception()  # nobody may be waiting any more, which is no reason for a traceback


def _copy[T](source: asyncio.Future[T], target: asyncio.Future[T]) -> None:
    if source.cancelled():
        _reject(target, LinkError("unreachable", "the dial was cancelled"))
        return
    error = source.exception()
    if error is None:
        _resolve(target, source.result())
    elif not target.done():
        target.set_exception(error)
