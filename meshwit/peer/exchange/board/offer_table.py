"""Share a board's places and search results fairly. Core.

Keys are free, so shares go to networks first, and to parties only within a network.
"""

import ipaddress
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator

from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record
from meshwit.peer.exchange.board.offers import Posting, read_offer


def network_of(host: str) -> str:
    """The addresses that one customer easily gets: the /24 of an IPv4 address, or the /48 of an IPv6 address."""
    return str(ipaddress.ip_network((host.partition("%")[0], 48 if ":" in host else 24), strict=False))


def interleave[T](items: Iterable[T], key: Callable[[T], Hashable]) -> Iterator[T]:
    """The first item of each key, then the second of each, and so on."""
    groups: dict[Hashable, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    turns = deque(map(iter, groups.values()))
    while turns:
        group = turns.popleft()
        for item in group:
            yield item
            turns.append(group)
            break


class OfferTable:
    """The connected devices and their offers. `now` is seconds since 1970.

    Attributes:
        networks: of each device.
    """

    def __init__(self) -> None:
        self.networks: dict[PeerId, str] = {}
        self.postings: dict[PeerId, Posting] = {}
        self._devices: dict[str, dict[PeerId, None]] = {}

    def add(self, device: PeerId, network: str) -> None:
        """Give a device a place."""
        self.networks[device] = network
        devices = self._devices[network] = self._devices.pop(network, {})
        devices[device] = None

    def remove(self, device: PeerId) -> None:
        """Forget a device and its offer."""
        network = self.networks.pop(device)
        self.postings.pop(device, None)
        del self._devices[network][device]
        if not self._devices[network]:
            del self._devices[network]

    def next_to_evict(self) -> PeerId:
        """The newest device of the network with the most places."""
        largest = max(reversed(self._devices.values()), key=len)
        return next(reversed(largest))

    def post(self, device: PeerId, record: Record | None, now: float) -> None:
        """Replace or withdraw a device's offer. Raises ValueError."""
        if record is None:
            self.postings.pop(device, None)
        elif record.owner != device:
            raise ValueError("a device can post only its own offer")
        else:
            self.postings[device] = read_offer(record, now)

    def current(self, now: float) -> list[Posting]:
        """The offers that have not expired."""
        return [each for each in self.postings.values() if now < each.record.expires_at]

    def order_fairly(self, postings: Iterable[Posting], shuffle: Callable[[list[str]], None]) -> Iterator[Posting]:
        """Order offers so that networks take turns. Each is equally likely to be first, whatever its size."""
        by_network: dict[str, list[Posting]] = {}
        for posting in interleave(postings, lambda each: each.party):
            by_network.setdefault(self.networks[posting.record.owner], []).append(posting)
        shuffle(order := list(by_network))
        ordered = (each for network in order for each in by_network[network])
        return interleave(ordered, lambda each: self.networks[each.record.owner])
