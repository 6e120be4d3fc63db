"""A peer's description of itself, which peers exchange in the handshake and check when it arrives. Core."""

from typing import Final

import msgspec

from meshwit.model.ids import PeerId, peer_id
from meshwit.peer.transport.addresses import Address, normalize_address
from meshwit.peer.transport.handshake.messages import About, Purpose
from meshwit.version import PROTOCOL

INSTANCE_BYTES: Final = 8
_NAME_LENGTH_MAX: Final = 64
_LISTED_MAX: Final = 256
"""Controllers and addresses that are read of one peer."""


class PeerInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A peer as the handshake proves and describes it.

    Attributes:
        id: hash of `key`, proved.
        key: Ed25519 public key, proved.
        name: given by the owner; printable.
        version: of meshwit.
        controllers: versions by name.
        addresses: where the peer listens.
        datagram_counter: current counter of the peer's datagrams; smaller ones are replays.
        instance: random bytes, new at each start of the program.
        protocol: its `PROTOCOL`.
        chain: certificates by which the peer was admitted, judged again at each expulsion; empty for a device that
            wants to join.
    """

    id: PeerId
    key: bytes
    name: str = ""
    version: str = ""
    controllers: dict[str, str] = {}
    addresses: tuple[Address, ...] = ()
    datagram_counter: int = 0
    instance: bytes = b""
    protocol: int = PROTOCOL
    chain: bytes = b""


def about_of(info: PeerInfo, purpose: Purpose) -> About:
    """The part of `info` to send: all of it between members, the name alone when a device joins."""
    if purpose == "join":
        return About(info.name)
    return About(info.name, info.version, info.controllers, info.addresses, info.datagram_counter)


def proved_info(key: bytes, about: About, instance: bytes, protocol: int, chain: bytes) -> PeerInfo:
    """Describe an authenticated peer, limiting its strings, lists and numbers."""
    return PeerInfo(
        id=peer_id(key),
        key=key,
        name=printable(about.name),
        version=printable(about.version),
        controllers={
            printable(name): printable(version) for name, version in list(about.controllers.items())[:_LISTED_MAX]
        },
        addresses=tuple(each for each in map(_valid_address, about.addresses[:_LISTED_MAX]) if each),
        datagram_counter=max(0, min(about.datagram_counter, 2**63)),
        instance=instance[:INSTANCE_BYTES],
        protocol=protocol,
        chain=chain,
    )


def printable(text: str, length_max: int = _NAME_LENGTH_MAX) -> str:
    """Truncate a remote string and strip control characters for the terminal."""
    return "".join(filter(str.isprintable, text[:length_max]))


def _valid_address(address: tuple[str, int]) -> Address | None:
    try:
        return normalize_address(*address)
    except ValueError:
        return None
