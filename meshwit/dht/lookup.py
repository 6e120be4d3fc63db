"""Lookups of the nodes closest to a key, and of records. A corrected `SpiderCrawl`.

Corrected: there are no rounds. The package asks alpha nodes and waits for the slowest, even a dead one. Here each
answer triggers the next request, and a node that is one try late no longer counts as in flight. The lookup widens from
alpha to k once answers bring no closer node (Kademlia, section 2.3), as in the package. A read asks several holders, so
the highest version wins, not the most frequent one; every record is verified.
"""

import asyncio
from bisect import insort
from collections.abc import Iterator, Sequence
from typing import Any

from kademlia.crawling import SpiderCrawl
from kademlia.node import Node, NodeHeap

from meshwit.dht.keys import Key
from meshwit.dht.messages import FindNode, FindValue, NodeAddress, Value
from meshwit.dht.protocol import DirectoryProtocol
from meshwit.dht.record_validity import RecordValidator
from meshwit.dht.routing import Contact
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record

SHORTLIST_FACTOR = 5
"""A shortlist holds this many times k nodes, since that many may turn out to be dead in a row."""
RECORDS_READ_MAX = 4096


class Shortlist(NodeHeap):  # type: ignore[misc]
    """The closest nodes, sorted; the package's version searches its whole heap at every push."""

    def __init__(self, node: Node, maxsize: int) -> None:
        super().__init__(node, maxsize)
        self.heap: list[tuple[int, Contact]] = []
        self._ids: set[bytes] = set()

    def __contains__(self, node: object) -> bool:
        return isinstance(node, Node) and node.id in self._ids

    def __iter__(self) -> Iterator[Contact]:
        return iter([node for _, node in self.heap[: self.maxsize]])

    def __len__(self) -> int:
        return min(len(self.heap), int(self.maxsize))

    def push(self, nodes: Sequence[Contact]) -> None:
        """Adds the new ones among these nodes."""
        for node in nodes:
            if node.id not in self._ids:
                self._ids.add(node.id)
                insort(self.heap, (self.node.distance_to(node), node), key=lambda pair: pair[0])
        del self.heap[self.maxsize * SHORTLIST_FACTOR :]

    def knows(self, node_id: bytes) -> bool:
        """True if the node was added before."""
        return node_id in self._ids

    def drop(self, node_id: bytes) -> None:
        """Removes a node that does not answer; it is not added again in this lookup."""
        self.heap = [pair for pair in self.heap if pair[1].id != node_id]

    def next_uncontacted(self, within: int) -> Contact | None:
        """The closest of the first `within` nodes that has not been asked yet."""
        return next((node for _, node in self.heap[:within] if node.id not in self.contacted), None)


class Lookup(SpiderCrawl):  # type: ignore[misc]
    """One lookup; call `run` once."""

    def __init__(self, protocol: DirectoryProtocol, key: bytes, start: Sequence[Contact] | None = None) -> None:
        settings = protocol.settings
        target = Node(key)
        super().__init__(protocol, target, [], settings.k, settings.alpha)
        self.nearest = Shortlist(target, settings.k)
        self.answered: list[Contact] = []
        self.wide = settings.k
        self._late: set[bytes] = set()
        self._in_flight = 0
        self._width = settings.alpha
        self._done: asyncio.Future[None] | None = None
        now = protocol.now()
        nodes = protocol.router.find_neighbors(target) if start is None else start
        self.nearest.push([each for each in nodes if start is not None or not protocol.shunned.holds(each, now)])

    async def run(self) -> None:
        """Runs until the k closest nodes have answered, or enough is known."""
        self.protocol.router.touch(self.node)
        self._done = asyncio.get_running_loop().create_future()
        self._proceed()
        await self._done

    def has_enough(self) -> bool:
        """True if the lookup can stop before all of the closest nodes have answered."""
        return False

    def request(self, node: Contact) -> Any:
        """Build the request for a node."""
        return FindNode(self.protocol.me.id, self.node.id)

    def read(self, node: Contact, answer: Any) -> list[NodeAddress]:
        """Process a response and return its nodes."""
        addresses: list[NodeAddress] = answer
        return addresses

    def waits_for_late(self) -> bool:
        """True if the lookup waits for late nodes once there is no other node to ask."""
        return True

    def send_extra_request(self, node: Contact, request: Any) -> None:
        """Sends a node an additional request."""
        self._in_flight += 1
        self.protocol.begin(node, request, self._on_reply)

    def _proceed(self) -> None:
        """Asks as many nodes as the width allows; ends when there is no node to ask or to wait for."""
        if self._done is None or self._done.done():
            return
        while not self.has_enough() and self._in_flight - len(self._late) < self._width:
            node = self.nearest.next_uncontacted(self.ksize + len(self._late))
            if node is None:
                break
            self.nearest.mark_contacted(node)
            self._in_flight += 1
            self.protocol.begin(node, self.request(node), self._on_reply, lambda late=node: self._on_stall(late))
        waiting = self._in_flight if self.waits_for_late() else self._in_flight - len(self._late)
        if self.has_enough() or not waiting:
            self._done.set_result(None)

    def _on_stall(self, node: Contact) -> None:
        self._late.add(node.id)
        self._proceed()

    def _on_reply(self, node: Contact, answer: Any) -> None:
        self._in_flight -= 1
        self._late.discard(node.id)
        if self._done is None or self._done.done():
            return
        if answer is None:
            self.nearest.drop(node.id)
        else:
            if node not in self.answered:
                self.answered.append(node)
            closest = self.nearest.heap[0][0] if self.nearest.heap else 1 << 160
            new_nodes = [each for each in self.read(node, answer) if not self.nearest.knows(each.id)]
            self.nearest.push(self.protocol.usable_contacts(new_nodes))
            nearer = bool(self.nearest.heap) and self.nearest.heap[0][0] < closest
            self._width = self.alpha if nearer else self.wide
        self._proceed()


class NodeLookup(Lookup):
    """Finds the k closest nodes that answer."""

    async def find(self) -> list[Contact]:
        """The nodes found, closest first."""
        await self.run()
        return sorted(self.answered, key=self.node.distance_to)[: self.ksize]


class ValueLookup(Lookup):
    """Reads the records under a key.

    Attributes:
        found: by owner, the highest version seen; withdrawn ones (empty payload) included.
        crowded: a holder has as many owners as it can store.
        lacking: nodes that answered without the record, or with an older one; closest first.
    """

    def __init__(
        self, protocol: DirectoryProtocol, key: Key, topic: str, level: int, limit: int, validity: RecordValidator
    ) -> None:
        super().__init__(protocol, key)
        self.wide = 2 * self.alpha
        self.found: dict[PeerId, Record] = {}
        self.crowded = False
        self._topic = topic
        self._level = level
        self._limit = limit
        self._validity = validity
        self._versions: dict[bytes, dict[PeerId, int]] = {}
        self._owners_most = 0
        self._salts: dict[bytes, int] = {}
        self._pages: dict[bytes, int] = {}

    def has_enough(self) -> bool:
        """True if a quorum of holders has answered, and none has more of the wanted records.

        Under a crowded key each holder has its own choice of owners, so a read of many records asks all holders.
        """
        holders = sum(1 for versions in self._versions.values() if versions)
        if holders < self.protocol.settings.read_quorum:
            return False
        return self.live() >= self._limit or (not self.crowded and len(self.found) >= self._owners_most)

    def waits_for_late(self) -> bool:
        """False once a record was found: it is returned without waiting for late nodes."""
        return not self.found

    def live(self) -> int:
        """Number of owners found that have not withdrawn."""
        return sum(1 for record in self.found.values() if record.payload)

    @property
    def lacking(self) -> list[Contact]:
        """Nodes that answered without the record, or with an older one; closest first."""
        behind = [
            node
            for node in self.answered
            if any(self._versions.get(node.id, {}).get(owner, -1) < each.version for owner, each in self.found.items())
        ]
        return sorted(behind, key=self.node.distance_to)

    def add(self, record: Record) -> None:
        """Adds a verified record, from this node or from another."""
        newest = self.found.get(record.owner)
        if newest is None or (newest.version, newest.signature) < (record.version, record.signature):
            self.found[record.owner] = record

    def add_own(self, records: Sequence[Record]) -> None:
        """Adds the records stored at this node, which counts as a holder."""
        self._versions[self.protocol.me.id] = {each.owner: each.version for each in records}
        for record in records:
            self.add(record)

    def request(self, node: Contact) -> FindValue:
        """The request; its salt gives each holder another order, so that together they return many owners."""
        salt = self._salts.setdefault(node.id, self.protocol.rng.getrandbits(32))
        return FindValue(self.protocol.me.id, self.node.id, salt)

    def read(self, node: Contact, answer: Value) -> list[NodeAddress]:
        """Adds the valid records, and requests the next page if more are wanted."""
        versions = self._versions.setdefault(node.id, {})
        for wire in answer.records:
            record = wire.record()
            if len(self.found) < RECORDS_READ_MAX and self._is_valid(record):
                versions[record.owner] = record.version
                self.add(record)
        if versions:
            self._owners_most = max(self._owners_most, min(answer.owners, self.protocol.settings.owners_max))
            self.crowded = self.crowded or answer.owners >= self.protocol.settings.owners_max
        if self.live() < self._limit and self._pages.get(node.id, 0) < answer.next < RECORDS_READ_MAX and versions:
            self._pages[node.id] = answer.next
            self.send_extra_request(
                node, FindValue(self.protocol.me.id, self.node.id, self._salts[node.id], answer.next)
            )
        return answer.nodes

    def _is_valid(self, record: Record) -> bool:
        verified = self.found.get(record.owner)
        if record == verified:
            return True
        return record.topic == self._topic and not self._validity.find_error(record, self._level)
