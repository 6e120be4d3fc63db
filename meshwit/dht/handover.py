"""Hands records to a new node that is closer to their keys (Kademlia, section 2.5).

Corrected: keys are compared directly (the package hashes them again, and so hands over to the wrong nodes, or to none).
A list shorter than k admits every new node. A node that does not fit into its bucket counts as new only once. Several
records travel in one datagram. The work runs in the background, with a few datagrams in flight.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator

from kademlia.node import Node

from meshwit.dht.keys import Key
from meshwit.dht.messages import HEAD_BYTES, STORED_AT_ONCE_MAX, Stored, StoreRecords
from meshwit.dht.routing import Contact, ExactRoutingTable
from meshwit.dht.settings import DATAGRAM_BYTES_MAX
from meshwit.dht.storage import RecordStorage, StoredRecord

WAITING_MAX = 1024
WELCOMED_MAX = 8192
KEYS_A_TURN = 32
"""Keys compared before the event loop can run other work."""
FRAME_BYTES = HEAD_BYTES + 40
"""Size of a `store` without its records."""
Asking = Callable[[Contact, StoreRecords], "asyncio.Future[object]"]


class Handover:
    """Sends new nodes the records that they should have."""

    def __init__(
        self, me: Contact, table: ExactRoutingTable, storage: RecordStorage, ask: Asking, parallel: int
    ) -> None:
        self._me = me
        self._table = table
        self._storage = storage
        self._ask = ask
        self._parallel = parallel
        self._waiting: deque[Contact] = deque(maxlen=WAITING_MAX)
        self._welcomed: OrderedDict[bytes, None] = OrderedDict()
        self._task: asyncio.Task[None] | None = None

    def welcome(self, node: Contact) -> None:
        """Send a node its records on first contact, or the first after `forget`."""
        if node.id in self._welcomed:
            return
        self._welcomed[node.id] = None
        if len(self._welcomed) > WELCOMED_MAX:
            self._welcomed.popitem(last=False)
        if not self._storage.records:
            return
        self._waiting.append(node)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._send_waiting())

    def forget(self, node_id: bytes) -> None:
        """Forgets a node that is gone; if it returns, it has no records."""
        self._welcomed.pop(node_id, None)

    async def close(self) -> None:
        """Stops."""
        self._waiting.clear()
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def is_due(self, node: Contact, key: Key) -> bool:
        """True if this node must hand the records of that key to the new node.

        The new node must be among the k closest, and this node the closest of the others, so that only one hands over.
        """
        target = Node(key)
        neighbours = self._table.find_neighbors(target, exclude=node)
        wanted = len(neighbours) < self._table.ksize or node.distance_to(target) < neighbours[-1].distance_to(target)
        return wanted and (not neighbours or self._me.distance_to(target) < neighbours[0].distance_to(target))

    async def _send_waiting(self) -> None:
        while self._waiting:
            node = self._waiting.popleft()
            due: list[StoredRecord] = []
            for number, key in enumerate(self._storage.keys()):
                if self.is_due(node, key):
                    due += self._storage.entries(key)
                if number % KEYS_A_TURN == KEYS_A_TURN - 1:
                    await asyncio.sleep(0)
            batches = list(pack_records(due))
            for start in range(0, len(batches), self._parallel):
                stores = [
                    self._ask(node, StoreRecords(self._me.id, batch))
                    for batch in batches[start : start + self._parallel]
                ]
                answers = await asyncio.gather(*stores)
                if all(each is None for each in answers):
                    break


def pack_records(entries: list[StoredRecord]) -> Iterator[list[Stored]]:
    """The records in as few datagrams as their order allows."""
    batch: list[Stored] = []
    size = FRAME_BYTES
    for entry in entries:
        if batch and (len(batch) == STORED_AT_ONCE_MAX or size + len(entry.raw) + 2 > DATAGRAM_BYTES_MAX):
            yield batch
            batch, size = [], FRAME_BYTES
        batch.append(entry.stored)
        size += len(entry.raw) + 2
    if batch:
        yield batch
