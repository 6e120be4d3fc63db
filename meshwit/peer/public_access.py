"""Apply the owner's network options, and report how this peer is reached. Shell."""

import asyncio
from typing import Final

import msgspec

from meshwit.model.ids import PeerId, short_id
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.control.views import NetworkView, PeerView
from meshwit.peer.mesh.member_contact import MemberContact
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.nat.doctor_findings import remedy
from meshwit.peer.transport.nat.port_mapping import PortMapping
from meshwit.peer.transport.nat.reachability import first_per_version, routable
from meshwit.peer.transport.nat.reply_codes import decode_reply
from meshwit.peer.trust.join_tokens import ADDRESSES_MAX

CHECK_EVERY_S: Final = 600.0
"""Interval between dial-backs, which notice a port that was opened or closed."""
MEET_WITHIN_S: Final = 8.0
"""How long `approve` waits for the device of a reply code."""
_INTERFACE_ADDRESSES: Final = 3
"""Places among a token's first addresses that stay free for the issuer's own interfaces."""


class PublicAccess:
    """Public addresses, port mapping and relaying of the peer that listens on `port`."""

    def __init__(self, contact: MemberContact, options: UpOptions, port: int) -> None:
        self._contact = contact
        self._port = port
        self._traversal = contact.traversal
        self._reachability = contact.traversal.reachability
        self._reachability.declared = tuple((host, each or port) for host, each in options.public_addresses or ())
        if options.relay_rate is not None:
            self._traversal.relay.budget.mbit = options.relay_rate
        self._mapping = PortMapping(port, self._on_port_mapping) if options.map_port else None

    async def map_port(self) -> None:
        """Keep a port open on the router until cancelled, if the owner asked for it."""
        if self._mapping is not None:
            await self._mapping.run()

    async def check_addresses(self) -> None:
        """Announce the public addresses, and have them checked regularly until cancelled."""
        while True:
            self._traversal.check_addresses()
            await asyncio.sleep(CHECK_EVERY_S)

    def _on_port_mapping(self, address: Address | None) -> None:
        if address != self._reachability.mapped:
            self._reachability.mapped = address
            self._traversal.check_addresses()

    async def wait_for_mapping(self) -> None:
        """Wait for the router's first answer, so that a token includes its port."""
        if self._mapping is not None:
            await self._mapping.attempted.wait()

    def entry_addresses(self) -> list[Address]:
        """Where a new device may find a member: this one's public addresses, those of others, then its interfaces."""
        contact, own = self._contact, self._contact.links.own_addresses
        others = [contact.public_of(peer) for peer in sorted(contact.linkable())]
        ranked = sorted((rank, each) for public in others for rank, each in enumerate(public))
        public = [*self._reachability.public, *(each for _, each in ranked)]
        room = ADDRESSES_MAX - min(len(own), _INTERFACE_ADDRESSES)
        return list(dict.fromkeys([*public[:room], *self._interfaces()]))

    def own_addresses(self) -> tuple[Address, ...]:
        """Where others may find this device, the public addresses first."""
        found = dict.fromkeys([*self._reachability.public, *self._interfaces()])
        return tuple(found)[:ADDRESSES_MAX] or (("127.0.0.1", self._port),)

    def _interfaces(self) -> list[Address]:
        own = self._contact.links.own_addresses
        preferred = first_per_version(routable(host for host, _ in own))
        return sorted(own, key=lambda each: each[0] not in preferred)

    def outside_hosts(self) -> tuple[str, ...]:
        """The hosts at which a joiner can meet this device; a declared name outlasts the router's address."""
        return first_per_version([*(host for host, _ in self._reachability.declared), *self._traversal.outside])

    def token_note(self) -> str:
        """What limits a token made now; empty if it names a public address."""
        if routable(host for host, _ in self.entry_addresses()):
            return ""
        failure = f" ({self._mapping.error})" if self._mapping else ""
        return (
            f"it has only private addresses{failure}, so NAT limits it to this network\n"
            f"to reach this device from elsewhere, {remedy(self._port)}"
        )

    async def accept_reply(self, text: str) -> str:
        """Meet the device that sent a reply code; returns a message. Raises PeerError."""
        try:
            reply = decode_reply(text, self._contact.me)
        except ValueError as error:
            raise PeerError(str(error), "copy it again, and use it on the device that made the token") from error
        self._contact.remote_members.expect(reply)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + MEET_WITHIN_S
        while loop.time() < deadline:
            if (link := self._contact.links.links.get(reply.joiner)) is not None:
                return f"{link.info.name} is connected"
            await asyncio.sleep(0.1)
        return (
            f"no link to {reply.host} yet; this peer keeps trying. If `meshwit up` is waiting there and both public "
            f"addresses are right, a router's NAT changes ports: forward TCP port {self._port} to this device, or add "
            "a member with a public address"
        )

    def view(self) -> NetworkView:
        """This peer's addresses and relaying."""
        relay = self._traversal.relay
        return NetworkView(
            public=list(map(format_address, self._reachability.public)),
            proven=list(map(format_address, self._reachability.proven)),
            outside=list(self._traversal.outside),
            checked=self._reachability.is_checked,
            mapping_error=self._mapping.error if self._mapping else "",
            relay_mbit=relay.budget.mbit,
            relayed_bytes=relay.budget.relayed_bytes,
            circuits=relay.circuit_count,
        )

    def with_route(self, view: PeerView) -> PeerView:
        """Add the route and traffic of a peer's link."""
        link = self._contact.links.links.get(PeerId(view.id))
        if link is None:
            return view
        relay = "" if link.relay is None else self._contact.roster.name(link.relay) or short_id(link.relay)
        return msgspec.structs.replace(
            view, route=link.route, relay=relay, bytes_in=link.stats.bytes_in, bytes_out=link.stats.bytes_out
        )
