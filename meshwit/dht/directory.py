"""The directory API: publish this peer's records and find those of others.

Changes from `kademlia.Server`: joins are retried after datagram loss. An empty routing table is not an error. A
record counts as stored once a majority of its nodes have it (upstream always reports success). Only its owner
republishes it, or withdraws it with an empty record that outlives the last copy. Nothing is written to disk.

Everything runs on the current asyncio loop and uses its time; `clock` only governs record expiry.
"""

import asyncio
import random
from collections import OrderedDict
from collections.abc import Callable, Sequence

from meshwit.dht.keys import LETTERS, LEVEL_MAX, key_of, topic_of
from meshwit.dht.lookup import NodeLookup, ValueLookup
from meshwit.dht.messages import encode_record
from meshwit.dht.protocol import DirectoryProtocol
from meshwit.dht.publishing import Publisher
from meshwit.dht.record_validity import RecordValidator
from meshwit.dht.routing import Address, Contact
from meshwit.dht.settings import RECORD_BYTES_MAX, TTL_S_MAX, TTL_S_MIN, DirectorySettings
from meshwit.dht.storage import RecordStorage, StoredRecord
from meshwit.model.ids import PeerId, id_bytes, is_id
from meshwit.model.signed_records import Record, Signer, Verifier, sign_record

CONTACTS_MAX = 64
"""Contacts kept for rejoining if all nodes are lost."""
PINGS_AT_ONCE = 16
LOOKUPS_MAX = 128
"""Lookups in one `find` of a crowded capability."""
LOOKUPS_AT_ONCE = 4
REPAIRED_MAX = 2
"""Nodes that receive a missing record after a read."""


class Directory:
    """One peer's part of the directory. Only `received`, `add_contact` and `forget` may be called at any time."""

    def __init__(
        self,
        me: PeerId,
        signer: Signer,
        verify: Verifier,
        admits: Callable[[PeerId], bool],
        send: Callable[[Address, bytes], object],
        clock: Callable[[], float],
        rng: random.Random,
        settings: DirectorySettings | None = None,
    ) -> None:
        self.settings = settings or DirectorySettings()
        self.validity = RecordValidator(verify, admits, clock)
        self.storage = RecordStorage(id_bytes(me), self.validity, self.settings)
        self.protocol = DirectoryProtocol(me, self.storage, admits, send, rng, self.settings)
        self._me = me
        self._signer = signer
        self._clock = clock
        self._rng = rng
        self._contacts: OrderedDict[PeerId, Address] = OrderedDict()
        self._publisher = Publisher(self.protocol, self.storage, self._sign, rng)
        self._maintenance: asyncio.Task[None] | None = None

    def received(self, sender: PeerId, address: Address, payload: bytes) -> None:
        """Handle a decrypted datagram from that peer. Never raises."""
        self.protocol.received(sender, address, payload)

    async def join(self, contacts: Sequence[tuple[PeerId, Address]]) -> int:
        """Joins the directory through peers that may be in it; returns the number of nodes known afterwards.

        Silent contacts are asked again in later rounds. If none answers, joining is repeated from time to time.
        """
        self._maintain()
        for peer, address in contacts:
            self._remember(peer, address)
        await self._bootstrap(self.settings.join_rounds)
        self._publisher.renew_outgrown()
        return len(self.protocol.router)

    def add_contact(self, peer: PeerId, address: Address) -> None:
        """Adds a peer that gossip has found."""
        if not is_id(peer) or peer == self._me or self.protocol.closed:
            return
        self._remember(peer, address)
        node = Contact(id_bytes(peer), address, self.protocol.now())
        if not self.protocol.shunned.holds(node, node.heard_at):
            self.protocol.router.add_contact(node)
            self.protocol.handover.welcome(node)

    def forget(self, peer: PeerId) -> None:
        """Removes a peer that gossip considers gone."""
        if not is_id(peer):
            return
        self._contacts.pop(peer, None)
        node = self.protocol.router.get(id_bytes(peer))
        if node is not None:
            self.protocol.failed(node)

    async def publish(self, kind: str, name: str, payload: bytes, ttl_s: int = 3600) -> int:
        """Publishes a record of this peer until `withdraw`; returns the number of nodes that store it so far.

        It is published again well before it expires, with the latest payload. Raises ValueError for an invalid kind,
        name, payload (1 to about 900 bytes) or lifetime (a minute to a day).
        """
        topic = topic_of(kind, name)
        if not payload or not TTL_S_MIN <= ttl_s <= TTL_S_MAX:
            raise ValueError(f"a record has a payload and lives {TTL_S_MIN} to {TTL_S_MAX} s: {topic}, {ttl_s} s")
        if kind == "peer" and name != self._me:
            raise ValueError(f"only the peer itself says where it is: {name}")
        size = len(encode_record(self._sign(topic, 0, payload, ttl_s)))
        if size > RECORD_BYTES_MAX:
            raise ValueError(f"the record {topic} has {size} bytes, {RECORD_BYTES_MAX} are allowed")
        self._maintain()
        return await self._publisher.publish(topic, payload, ttl_s)

    async def withdraw(self, kind: str, name: str) -> None:
        """Withdraws a record; does nothing if there is none."""
        await self._publisher.withdraw(topic_of(kind, name))

    async def find(self, kind: str, name: str, limit: int = 16) -> list[Record]:
        """The records of members under that name, the latest of each; at most `limit`, from a fair choice.

        Raises ValueError for an invalid kind or name.
        """
        topic = topic_of(kind, name)
        self._maintain()
        found: dict[PeerId, Record] = {}
        pending, lookups = [""], 0
        while pending and lookups < LOOKUPS_MAX and _count_live(found) < limit:
            batch, pending = pending[:LOOKUPS_AT_ONCE], pending[LOOKUPS_AT_ONCE:]
            lookups += len(batch)
            wanted = limit - _count_live(found)
            lookups_done = await asyncio.gather(*(self._read(topic, each, wanted) for each in batch))
            for prefix, lookup in zip(batch, lookups_done, strict=True):
                for record in lookup.found.values():
                    newest = found.get(record.owner)
                    if newest is None or newest.version < record.version:
                        found[record.owner] = record
                if lookup.crowded and kind == "capability" and len(prefix) < LEVEL_MAX:
                    deeper = [prefix + letter for letter in LETTERS]
                    self._rng.shuffle(deeper)
                    pending += deeper
        return [record for record in found.values() if record.payload][:limit]

    async def find_peer(self, peer: PeerId) -> Record | None:
        """The record with the addresses of a peer."""
        found = await self.find("peer", peer, 1)
        return found[0] if found else None

    async def find_capable(self, capability: str, limit: int = 16) -> list[Record]:
        """Records of peers with a capability: `gpu.cuda`, an activity, `score:8`."""
        return await self.find("capability", capability, limit)

    def neighbours(self, limit: int) -> list[tuple[PeerId, Address]]:
        """Known peers to gossip with: half of them the closest, the others a random choice."""
        nodes = self.protocol.router.find_neighbors(self.protocol.me, len(self.protocol.router))
        near, far = nodes[: (limit + 1) // 2], nodes[(limit + 1) // 2 :]
        drawn = self._rng.sample(far, min(len(far), limit - len(near))) if len(near) < limit else []
        return [(each.peer, each.address) for each in near + drawn]

    async def close(self) -> None:
        """Stops; calls in progress return what they have found so far."""
        self.protocol.close()
        await self.protocol.handover.close()
        await self._publisher.close()
        if self._maintenance is not None:
            self._maintenance.cancel()
            await asyncio.gather(self._maintenance, return_exceptions=True)

    def _sign(self, topic: str, version: int, payload: bytes, ttl_s: float) -> Record:
        now = self._clock()
        return sign_record(self._signer, topic, max(version, int(now * 1000)), payload, int(now + ttl_s))

    def _remember(self, peer: PeerId, address: Address) -> None:
        if is_id(peer) and peer != self._me:
            self._contacts.pop(peer, None)
            self._contacts[peer] = address
            if len(self._contacts) > CONTACTS_MAX:
                self._contacts.popitem(last=False)

    # --- reads -----------------------------------------------------------------------------------------------------

    async def _read(self, topic: str, prefix: str, limit: int) -> ValueLookup:
        key = key_of(topic, prefix)
        lookup = ValueLookup(self.protocol, key, topic, len(prefix), limit, self.validity)
        own = self.storage.choose_records(key, self._rng.getrandbits(32))
        if own:
            lookup.add_own([each.record for each in own])
        await lookup.run()
        self._repair(lookup, len(prefix))
        return lookup

    def _repair(self, lookup: ValueLookup, level: int) -> None:
        """Sends the one record found to those of its closest nodes that lack it."""
        if len(lookup.found) != 1 or self.protocol.closed:
            return
        record = next(iter(lookup.found.values()))
        entry = StoredRecord(record, encode_record(record), level)
        for node in lookup.lacking[:REPAIRED_MAX]:
            if node in lookup.nearest:
                self.protocol.send_records(node, [entry.stored])

    # --- maintenance -----------------------------------------------------------------------------------------------

    def _maintain(self) -> None:
        if self._maintenance is None and not self.protocol.closed:
            self._maintenance = asyncio.get_running_loop().create_task(self._maintain_forever())

    async def _maintain_forever(self) -> None:
        while True:
            await asyncio.sleep(self.settings.maintain_s * self._rng.uniform(0.9, 1.1))
            self.storage.expire()
            self._publisher.renew_outgrown()
            if not len(self.protocol.router):
                await self._bootstrap(1)
            for bucket in self.protocol.router.lonely_buckets():
                await NodeLookup(self.protocol, self._rng.randint(*bucket.range).to_bytes(20)).run()

    async def _bootstrap(self, rounds: int) -> None:
        """Pings the contacts until some answer, then looks up the local id and an id in each distant part of the id
        space."""
        pause_s = self.settings.join_pause_s
        answered: list[Contact] = []
        for number in range(rounds):
            answered = await self._ping_contacts()
            if answered or not self._contacts or self.protocol.closed:
                break
            if number + 1 < rounds:
                await asyncio.sleep(pause_s * self._rng.uniform(0.8, 1.2))
                pause_s *= 2
        if not answered:
            return
        await NodeLookup(self.protocol, self.protocol.me.id, answered).run()
        for bucket in list(self.protocol.router.buckets):
            if not bucket.has_in_range(self.protocol.me):
                await NodeLookup(self.protocol, self._rng.randint(*bucket.range).to_bytes(20)).run()

    async def _ping_contacts(self) -> list[Contact]:
        contacts = [Contact(id_bytes(peer), address) for peer, address in reversed(self._contacts.items())]
        answered: list[Contact] = []
        for start in range(0, len(contacts), PINGS_AT_ONCE):
            some = contacts[start : start + PINGS_AT_ONCE]
            answers = await asyncio.gather(*(self.protocol.ping(each) for each in some))
            answered += [node for node, answer in zip(some, answers, strict=True) if answer == node.id]
            if len(answered) >= self.settings.alpha:
                break
        return answered


def _count_live(found: dict[PeerId, Record]) -> int:
    return sum(1 for record in found.values() if record.payload)
