"""mDNS for one IP version on some interfaces, by zeroconf: announces one record and receives those of others.

IPv4 and IPv6 have a responder each, so that a failure of one does not affect the other (and macOS refuses IPv4 groups
on IPv6 sockets). Instance names are random, so no probing for conflicts is needed, and announcing takes no time.

A response may contain only the addresses of the interface on which it is sent (RFC 6762, section 6.2), but zeroconf
sends the same packet on all of them. So its responses are narrowed on their way out. One zeroconf for each interface
would double the sockets, and on Linux each of them would receive and parse the packets of all interfaces.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, Literal

from meshwit.lazy import is_installed
from meshwit.peer.mesh.lan.interfaces import Interface, ip_address, local_networks, networks
from meshwit.peer.mesh.lan.sightings import MESH_FIELD, SERVICE, Sighting, read_sighting
from meshwit.peer.transport.addresses import is_inside, is_private, normalize_address

HAS_ZEROCONF: Final = is_installed("zeroconf")
"""It has no wheel for Android, and is optional there."""
if HAS_ZEROCONF:
    from zeroconf import (  # type: ignore[attr-defined]
        DNSAddress,
        DNSOutgoing,
        DNSQuestion,
        DNSQuestionType,
        Error,
        IPVersion,
        ServiceStateChange,
        Zeroconf,
    )
    from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

GROUPS: Final = {4: "224.0.0.251", 6: "ff02::fb"}
MDNS_PORT: Final = 5353
TYPE_PTR: Final = 12
CLASS_IN: Final = 1
RECORD_TTL_S: Final = 1125
"""Time for which others list a peer that was killed. zeroconf raises shorter ones to this."""
LOOKUPS_MAX: Final = 16
LOOKUP_MS: Final = 1500
CLOSE_LIMIT_S: Final = 2.0
INTERFACES_MAX: Final = 20
"""Interfaces of one responder. It receives on one socket, which Linux lets join 20 groups (`igmp_max_memberships`)."""
ANNOUNCED_MAX: Final = 12
"""Addresses of one interface in an announcement, which has to fit into one datagram."""

Family = Literal[4, 6]


class _LocalSources(asyncio.DatagramProtocol):
    """Drops packets from the internet (RFC 6762, section 11), which zeroconf would answer with larger ones."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def datagram_received(self, data: bytes, addr: Any) -> None:
        host, port = normalize_address(*addr[:2])
        if is_private(host) or (port == MDNS_PORT and is_inside(host, local_networks())):
            self._inner.datagram_received(data, addr)

    def error_received(self, exc: Exception) -> None:
        self._inner.error_received(exc)

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(exc)


if HAS_ZEROCONF:

    class _PerInterface(Zeroconf):
        """Sends each response with the addresses of the interface through which it leaves."""

        def __init__(self, sources: Mapping[str, Interface], version: IPVersion) -> None:
            self._sources = sources
            super().__init__(interfaces=list(sources), ip_version=version)

        def async_send(
            self,
            out: DNSOutgoing,
            addr: str | None = None,
            port: int = MDNS_PORT,
            v6_flow_scope: tuple[()] | tuple[int, int] = (),
            transport: Any = None,
        ) -> None:
            if out.is_query():
                super().async_send(out, addr, port, v6_flow_scope, transport)
                return
            for sender in [transport] if transport else self.engine.senders:
                interface = self._interface_of(sender) if addr is None else self._interface_to(addr, v6_flow_scope)
                hosts = {ip_address(host).packed for host in announced_hosts(interface)} if interface else set()
                super().async_send(_narrowed(out, hosts), addr, port, v6_flow_scope, sender)

        def _interface_of(self, sender: Any) -> Interface | None:
            return self._sources.get(str(ip_address(sender.sock_name[0])))

        def _interface_to(self, host: str, flow_scope: tuple[()] | tuple[int, int]) -> Interface | None:
            """The interface on whose network a host is."""
            if flow_scope and flow_scope[1]:
                in_zone = (each for each in self.engine.senders if each.sock_name[3] == flow_scope[1])
                return next(map(self._interface_of, in_zone), None)
            return next((each for each in self._sources.values() if is_inside(host, networks([each]))), None)


def announced_hosts(interface: Interface) -> tuple[str, ...]:
    """The addresses that are announced on an interface."""
    return interface.hosts[:ANNOUNCED_MAX]


def _narrowed(response: DNSOutgoing, hosts: Collection[bytes]) -> DNSOutgoing:
    """A copy of a response without the address records of other hosts than these, which are packed."""
    copy = DNSOutgoing(response.flags, response.multicast, response.id)
    for question in response.questions:
        copy.add_question(question)
    for record, now in response.answers:
        if not isinstance(record, DNSAddress) or record.address in hosts:
            copy.add_answer_at_time(record, now)
    for record in response.additionals:
        if not isinstance(record, DNSAddress) or record.address in hosts:
            copy.add_additional_answer(record)
    return copy


class Responder:
    """Receives and announces on up to `INTERFACES_MAX` interfaces, from `open` to `close`.

    Args:
        on_seen: called with a new or changed record.
        on_gone: called with the name of an instance that withdrew its record.
    """

    def __init__(self, family: Family, on_seen: Callable[[Sighting], None], on_gone: Callable[[str], None]) -> None:
        self.family: Family = family
        self._on_seen = on_seen
        self._on_gone = on_gone
        self._interfaces: list[Interface] = []
        self._zeroconf: AsyncZeroconf | None = None
        self._browser: AsyncServiceBrowser | None = None
        self._record: AsyncServiceInfo | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def open(self, sources: Mapping[str, Interface]) -> None:
        """Starts to listen, and asks for peers. Raises OSError.

        Args:
            sources: the interfaces, each by the address from which it sends.
        """
        if not HAS_ZEROCONF:
            raise OSError("zeroconf is not installed (SKIP_CYTHON=1 pip install zeroconf)")
        # zeroconf ignores zones, and takes the first interface with an address. VLANs share their link-local one.
        bare: dict[str, Interface] = {}
        for host, interface in sources.items():
            bare.setdefault(str(ip_address(host)), interface)
        self._interfaces = list(bare.values())
        version = IPVersion.V4Only if self.family == 4 else IPVersion.V6Only
        try:
            self._zeroconf = AsyncZeroconf(zc=_PerInterface(bare, version))
        except (RuntimeError, ValueError) as error:
            raise OSError(str(error)) from error
        try:
            await self._zeroconf.zeroconf.async_wait_for_start()
        except Error as error:
            raise OSError(str(error) or "mDNS did not start") from error
        for reader in self._zeroconf.zeroconf.engine.readers:
            reader.transport.set_protocol(_LocalSources(reader.transport.get_protocol()))
        self._browser = AsyncServiceBrowser(self._zeroconf.zeroconf, SERVICE, handlers=[self._on_change])
        self.ask()

    def ask(self, direct: bool = False) -> None:
        """Query all peers.

        Args:
            direct: request unicast responses, which arrive immediately. Another program sharing the port may
                receive them, so this must not be the only query.
        """
        if self._zeroconf is not None:
            question = DNSQuestion(SERVICE, TYPE_PTR, CLASS_IN)
            question.unicast = direct
            asked = DNSOutgoing(0)
            asked.add_question(question)
            self._zeroconf.zeroconf.async_send(asked)

    async def announce(self, instance: str, server: str, mesh_hash: str, port: int) -> None:
        """Announces a peer of that mesh, in place of the previous announcement.

        Args:
            server: the name that owns the addresses. A new one makes others drop the earlier addresses at once.
        """
        await self.withdraw()
        if self._zeroconf is None:
            return
        hosts = (str(ip_address(host)) for each in self._interfaces for host in announced_hosts(each))
        record = AsyncServiceInfo(
            SERVICE,
            f"{instance}.{SERVICE}",
            port=port,
            properties={MESH_FIELD: mesh_hash},
            server=f"{server}.local.",
            parsed_addresses=list(dict.fromkeys(hosts)),
            other_ttl=RECORD_TTL_S,
        )
        with contextlib.suppress(Error):
            announcing = await self._zeroconf.async_register_service(record, cooperating_responders=True)
            self._record = record
            self._spawn(announcing)

    async def withdraw(self) -> None:
        """Withdraws the announcement."""
        record, self._record = self._record, None
        if self._zeroconf is not None and record is not None:
            with contextlib.suppress(Error):
                await (await self._zeroconf.async_unregister_service(record))

    async def close(self) -> None:
        """Withdraws the announcement and closes the sockets. Never raises; may be called again after a cancellation."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        browser, self._browser = self._browser, None
        if browser is not None:
            await browser.async_cancel()
        if self._zeroconf is not None:
            senders = list(self._zeroconf.zeroconf.engine.senders)
            for _ in range(2):  # if the first try ends during the withdrawal, only the second closes the sockets
                with contextlib.suppress(TimeoutError, Error, OSError):
                    async with asyncio.timeout(CLOSE_LIMIT_S):
                        await self._zeroconf.async_close()
                    break
            for sender in senders:  # on Windows, asyncio never finishes closing one that is still sending
                sender.transport.abort()
            await asyncio.sleep(0)
        self._zeroconf = None

    def _on_change(self, zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange) -> None:
        if state_change is ServiceStateChange.Removed:
            self._on_gone(name.partition(".")[0])
            return
        info = AsyncServiceInfo(service_type, name)
        if info.load_from_cache(zeroconf):
            self._notify(info)
        elif len(self._tasks) < LOOKUPS_MAX:
            self._spawn(self._look_up(zeroconf, info))

    async def _look_up(self, zeroconf: Zeroconf, info: AsyncServiceInfo) -> None:
        with contextlib.suppress(Error):
            if await info.async_request(zeroconf, LOOKUP_MS, DNSQuestionType.QM):
                self._notify(info)

    def _notify(self, info: AsyncServiceInfo) -> None:
        hosts = info.parsed_scoped_addresses(IPVersion.All)
        sighting = read_sighting(info.name, info.properties, info.port, hosts)
        if sighting is not None:
            self._on_seen(sighting)

    def _spawn(self, work: object) -> None:
        """Runs work in the background; it ends with the responder at the latest."""
        task = asyncio.ensure_future(work)  # type: ignore[call-overload]
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def check_group_join(family: Family, host: str) -> str:
    """The reason why the interface with that address cannot join the mDNS group; empty if it can. Sends nothing."""
    try:
        kind = socket.AF_INET if family == 4 else socket.AF_INET6
        target = socket.getaddrinfo(GROUPS[family], MDNS_PORT, kind, socket.SOCK_DGRAM)[0][4]
        own = socket.getaddrinfo(host, 0, kind, socket.SOCK_DGRAM)[0][4]
        with socket.socket(kind, socket.SOCK_DGRAM) as probe:
            zone = own[-1] if family == 6 else 0
            if zone or not ip_address(host).is_link_local:
                # A link-local address without a zone (Windows reports none) cannot be bound: the attempt decides.
                probe.bind(own)
            if family == 4:
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(host))
                membership = socket.inet_aton(GROUPS[4]) + socket.inet_aton(host)
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
                probe.connect(target)
            elif zone:
                probe.connect((*target[:2], 0, zone))
    except OSError as error:
        return f"no multicast from {host}: {error.strerror or error}"
    return ""
