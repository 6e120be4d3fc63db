"""Peers seen on the local network: read from their mDNS records, merged, limited in number.

Anybody on the network can announce anything. So a sighting is only a hint where to dial. Its form is checked, and the
number of sightings and the rate of reports are limited.
"""

import hashlib
import ipaddress
import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from meshwit.model.ids import MeshId
from meshwit.peer.transport.addresses import Address, normalize_address

SERVICE: Final = "_meshwit._tcp.local."
MESH_FIELD: Final = "m"
ADDRESSES_MAX: Final = 16
"""Addresses of one sighting. Lower may drop the only one that is on this network."""
SIGHTINGS_MAX: Final = 256
OWN_MAX: Final = 32
NEWS_BURST: Final = 256
NEWS_PER_S: Final = 16.0
_HASH_LENGTH: Final = 20
_LABEL: Final = b"meshwit discovery 1\0"
_HASH: Final = re.compile(r"[0-9a-f]{20}")
_INSTANCE: Final = re.compile(r"[0-9a-f]{32}")


class Sighting(msgspec.Struct, frozen=True):
    """A peer seen by mDNS; it may be false or outdated.

    Attributes:
        mesh_hash: of its mesh, by `mesh_hash`.
        addresses: where it claims to listen; IPv4 first.
        instance: a random name, new for each start of the peer.
    """

    mesh_hash: str
    addresses: tuple[Address, ...]
    port: int
    instance: str


def mesh_hash(mesh: MeshId) -> str:
    """The hash of a mesh in mDNS records: members recognise it, and others cannot derive the id."""
    return hashlib.sha256(_LABEL + mesh.encode()).hexdigest()[:_HASH_LENGTH]


def read_sighting(
    name: str, fields: Mapping[bytes, bytes | None], port: int | None, hosts: Iterable[str]
) -> Sighting | None:
    """The sighting in a record; None if the record has another form.

    Args:
        name: of the service, `<instance>._meshwit._tcp.local.`.
    """
    instance, _, service = name.partition(".")
    found = fields.get(MESH_FIELD.encode())
    if service.lower() != SERVICE or not _INSTANCE.fullmatch(instance) or not isinstance(found, bytes):
        return None
    mesh = found.decode("ascii", "replace")
    if not _HASH.fullmatch(mesh) or not port or not 0 < port <= 65535:
        return None
    addresses = _addresses(hosts, port)
    return Sighting(mesh, addresses, port, instance) if addresses else None


class Sightings:
    """Peers seen now. Times are `now`, monotonic seconds.

    Several responders see the same peer: `via` says which, and the peer is gone only when none sees it any more.
    When there are too many, the oldest is dropped: a flood of invented peers cannot keep out the next real one.
    """

    def __init__(self) -> None:
        self._own: deque[str] = deque(maxlen=OWN_MAX)
        self._seen: dict[str, dict[str, Sighting]] = {}
        self._news = float(NEWS_BURST)
        self._at = 0.0

    def __len__(self) -> int:
        return len(self._seen)

    def __iter__(self) -> Iterator[Sighting]:
        return iter([_merge(each) for each in self._seen.values()])

    def ignore(self, instance: str) -> None:
        """Ignores that instance from now on, which is this peer itself."""
        self._own.append(instance)

    def add(self, sighting: Sighting, via: str, now: float) -> Sighting | None:
        """Records a sighting; returns the merged one if it is new or changed, else None."""
        if sighting.instance in self._own:
            return None
        by_responder = self._seen.pop(sighting.instance, {})
        before = _merge(by_responder) if by_responder else None
        by_responder[via] = sighting
        self._seen[sighting.instance] = by_responder
        while len(self._seen) > SIGHTINGS_MAX:
            del self._seen[next(iter(self._seen))]
        after = _merge(by_responder)
        return after if after != before and self._may_notify(now) else None

    def remove(self, instance: str, via: str) -> Sighting | None:
        """Remove a withdrawn or expired record; return the sighting if the peer is gone for all responders."""
        by_responder = self._seen.get(instance)
        if by_responder is None or via not in by_responder:
            return None
        last = _merge(by_responder)
        del by_responder[via]
        if by_responder:
            return None
        del self._seen[instance]
        return last

    def clear(self) -> None:
        """Forgets all peers, so that each is reported again: the network has changed."""
        self._seen.clear()

    def _may_notify(self, now: float) -> bool:
        self._news = min(float(NEWS_BURST), self._news + max(0.0, now - self._at) * NEWS_PER_S)
        self._at = now
        if self._news < 1:
            return False
        self._news -= 1
        return True


def _merge(by_responder: Mapping[str, Sighting]) -> Sighting:
    """Merges the sightings of one peer; the newest determines mesh and port."""
    *_, newest = by_responder.values()
    hosts = [host for each in by_responder.values() for host, _ in each.addresses]
    return msgspec.structs.replace(newest, addresses=_addresses(hosts, newest.port))


def _addresses(hosts: Iterable[str], port: int) -> tuple[Address, ...]:
    """Addresses that can be dialled, each once: IPv4, then IPv6, then link-local."""
    ranked: dict[Address, tuple[bool, bool, int]] = {}
    for host in hosts:
        try:
            address = normalize_address(host, port)
            ip = ipaddress.ip_address(address[0].partition("%")[0])
        except ValueError:
            continue
        zone_missing = ip.version == 6 and ip.is_link_local and "%" not in address[0]
        if zone_missing or ip.is_unspecified or ip.is_multicast:
            continue
        ranked[address] = ip.is_loopback, ip.is_link_local, ip.version
    return tuple(sorted(ranked, key=lambda each: ranked[each])[:ADDRESSES_MAX])
