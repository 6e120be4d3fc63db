"""The routing table: the k-buckets of the package, corrected.

Corrected: ranges are aligned (the package's are one too long, so a node at a boundary is searched for in the wrong
bucket). The k closest nodes are exact (the package takes the first k that it finds). A full bucket does not probe its
oldest node at every message. Time is that of the event loop.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache

from kademlia.node import Node
from kademlia.routing import KBucket, RoutingTable

from meshwit.model.ids import PeerId, id_bytes, id_text

Address = tuple[str, int]
ID_BITS = 160
OLD_S = 60.0
"""A node heard within the last minute is not probed to make room for a new one."""


@lru_cache(maxsize=8192)
def peer_of(node_id: bytes) -> PeerId:
    """The peer with that node id; cached, since every answer contains twenty."""
    return PeerId(id_text(node_id))


@lru_cache(maxsize=8192)
def node_id_of(peer: PeerId) -> bytes:
    """The node id of a peer. Raises ValueError if the peer id is invalid."""
    return id_bytes(peer)


class Contact(Node):  # type: ignore[misc]
    """A node, and the time at which it was last heard, in seconds of the event loop."""

    def __init__(self, node_id: bytes, address: Address = ("", 0), heard_at: float = 0.0) -> None:
        super().__init__(node_id, address[0], address[1])
        self.heard_at = heard_at

    @property
    def address(self) -> Address:
        """Host and port."""
        return (self.ip, self.port)

    @property
    def peer(self) -> PeerId:
        """The id of the peer."""
        return peer_of(self.id)


class Bucket(KBucket):  # type: ignore[misc]
    """Contacts in one id range, least recently seen first."""

    def __init__(self, first: int, last: int, k: int, time: Callable[[], float]) -> None:
        self._time = time
        super().__init__(first, last, k)

    def touch_last_updated(self) -> None:
        """Records a lookup in this range."""
        self.last_updated = self._time()

    def split(self) -> tuple[Bucket, Bucket]:
        """The two halves, with the contacts of each."""
        first, last = self.range
        middle = (first + last) // 2
        halves = Bucket(first, middle, self.ksize, self._time), Bucket(middle + 1, last, self.ksize, self._time)
        for half in halves:
            half.last_updated = self.last_updated
        for node in [*self.nodes.values(), *self.replacement_nodes.values()]:
            halves[node.long_id > middle].add_node(node)
        return halves

    def depth(self) -> int:
        """Number of leading bits that all ids of the range share."""
        return ID_BITS - int(self.range[1] - self.range[0]).bit_length()


class ExactRoutingTable(RoutingTable):  # type: ignore[misc]
    """The contacts of one node."""

    def __init__(
        self, k: int, node: Contact, time: Callable[[], float], probe: Callable[[Contact], None], refresh_s: float
    ) -> None:
        self._time = time
        self._probe = probe
        self._refresh_s = refresh_s
        super().__init__(None, k, node)

    def __iter__(self) -> Iterator[Contact]:
        for bucket in self.buckets:
            yield from bucket.nodes.values()

    def __len__(self) -> int:
        return sum(len(bucket) for bucket in self.buckets)

    def flush(self) -> None:
        """Removes all contacts."""
        self.buckets = [Bucket(0, 2**ID_BITS - 1, self.ksize, self._time)]

    def get(self, node_id: bytes) -> Contact | None:
        """The contact with that id; None if it is in no bucket."""
        found: Contact | None = self.buckets[self._index(int.from_bytes(node_id))].nodes.get(node_id)
        return found

    def get_bucket_for(self, node: Node) -> int:
        """The index of the bucket for an id; bounds are inclusive."""
        return self._index(node.long_id)

    def _index(self, long_id: int) -> int:
        low, high = 0, len(self.buckets) - 1
        while low < high:
            middle = (low + high) // 2
            if long_id <= self.buckets[middle].range[1]:
                high = middle
            else:
                low = middle + 1
        return low

    def add_contact(self, node: Contact) -> None:
        """Adds a node that was heard. A full bucket keeps its contacts as long as the oldest still answers."""
        if node.id == self.node.id:
            return
        while True:
            index = self.get_bucket_for(node)
            bucket = self.buckets[index]
            if bucket.add_node(node):
                return
            if not bucket.has_in_range(self.node) and bucket.depth() % 5 == 0:
                break
            self.split_bucket(index)
        oldest = bucket.head()
        if self._time() - oldest.heard_at > OLD_S:
            # Counts as heard now, so that no other new node causes another probe before this one is decided.
            oldest.heard_at = self._time()
            self._probe(oldest)

    def lonely_buckets(self) -> list[Bucket]:
        """Buckets without a lookup for a long time."""
        since = self._time() - self._refresh_s
        return [bucket for bucket in self.buckets if bucket.last_updated < since]

    def touch(self, node: Node) -> None:
        """Records the start of a lookup of that id."""
        self.buckets[self.get_bucket_for(node)].touch_last_updated()

    def find_neighbors(self, node: Node, k: int | None = None, exclude: Node | None = None) -> list[Contact]:
        """The k known nodes closest to an id, closest first, without the node itself and `exclude`.

        Ranges of buckets are aligned, so all ids of one bucket are closer than all of the next by the distance of their
        ranges. Buckets are taken in that order until k nodes are found.
        """
        wanted = self.ksize if k is None else k
        target: int = node.long_id
        skipped = {node.id} if exclude is None else {node.id, exclude.id}
        ranked = sorted(
            (((bucket.range[0] ^ target) & ~(bucket.range[1] - bucket.range[0])), index)
            for index, bucket in enumerate(self.buckets)
        )
        found: list[Contact] = []
        for _, index in ranked:
            if len(found) >= wanted:
                break
            near = [each for each in self.buckets[index].nodes.values() if each.id not in skipped]
            near.sort(key=lambda each: each.long_id ^ target)
            found += near
        return found[:wanted]
