"""Publishes this peer's records: stores them at the k closest nodes, renews them before they expire, withdraws them."""

import asyncio
import math
import random
from collections.abc import Callable

from kademlia.node import Node

from meshwit.dht.keys import LEVEL_MAX, key_of
from meshwit.dht.lookup import NodeLookup
from meshwit.dht.messages import StoreRecords, StoreReply, encode_record
from meshwit.dht.protocol import DirectoryProtocol
from meshwit.dht.routing import Contact
from meshwit.dht.storage import RecordStorage, StoredRecord, StoreOutcome
from meshwit.model.signed_records import Record

Sign = Callable[[str, int, bytes, float], Record]
"""Signs a record: topic, minimum version, payload, lifetime in seconds."""
AGAIN_S_MIN = 10.0
"""Pause before a record without a majority is stored again; doubled each time."""
AGAIN_SHARE = 3
"""Publications of a record within its lifetime: two may fail."""


PERMIT_PAUSE_S = 0.4
"""Pause between two uses of a permit: with four permits, ten records a second, half of what a node serves."""
VERSION_LEAP_MAX = 2 * 24 * 3600 * 1000
"""How far ahead a version claimed by another node may be, in milliseconds: two days."""
GROWN = 8
"""A publisher that knew this many times k nodes knew the relevant ones."""
VERSIONS_MAX = 4096
"""Topics whose last version is remembered; for others the clock must suffice."""


class Publication:
    """One record that this peer publishes."""

    __slots__ = ("at", "deepest", "ends_at", "nodes_known", "pause_s", "payload", "topic", "ttl_s", "version")

    def __init__(self, topic: str, payload: bytes, ttl_s: int) -> None:
        self.topic = topic
        self.payload = payload
        self.ttl_s = ttl_s
        self.version = 0
        self.pause_s = AGAIN_S_MIN
        self.at = 0.0
        self.ends_at = math.inf
        self.nodes_known = 1
        self.deepest = 0


class _Stores:
    """Responses to a store request; ready once a majority has stored the record or all have responded."""

    def __init__(self, targets: int, owners_max: int) -> None:
        self._targets = targets
        self._owners_max = owners_max
        self._open = targets
        self.stored = 0
        self.held_version = 0
        self.crowded = False
        self.ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def majority(self) -> bool:
        return self.stored * 2 > self._targets

    def receive(self, answer: object) -> None:
        self._open -= 1
        if isinstance(answer, list) and len(answer) == 1 and isinstance(answer[0], StoreReply):
            self.stored += answer[0].keeping == StoreOutcome.KEPT
            self.held_version = max(self.held_version, answer[0].version)
            self.crowded = self.crowded or answer[0].owners * 2 > self._owners_max
        if (self.majority or not self._open) and not self.ready.done():
            self.ready.set_result(None)


class Publisher:
    """Keeps this peer's records in the directory."""

    def __init__(self, protocol: DirectoryProtocol, storage: RecordStorage, sign: Sign, rng: random.Random) -> None:
        self._protocol = protocol
        self._storage = storage
        self._sign = sign
        self._rng = rng
        self._publications: dict[str, Publication] = {}
        self._versions: dict[str, int] = {}
        self._permits: asyncio.Semaphore = asyncio.Semaphore(protocol.settings.publish_at_once)
        self._pauses: set[asyncio.TimerHandle] = set()
        self._due = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def publish(self, topic: str, payload: bytes, ttl_s: int) -> int:
        """Stores a record now, and again until `withdraw`.

        Returns the number of nodes that store it so far; 0 if a newer payload replaced it before its turn.
        """
        publication = Publication(topic, payload, ttl_s)
        if topic in self._publications:
            publication.deepest = self._publications[topic].deepest
        self._publications[topic] = publication
        return await self._store(publication)

    async def withdraw(self, topic: str) -> None:
        """Replaces a record by an empty one, which outlives the copies that it did not reach.

        This is repeated until a majority has the empty record, or the copies have expired.
        """
        publication = self._publications.get(topic)
        if publication is not None and publication.payload:
            publication.payload = b""
            publication.ends_at = self._protocol.now() + publication.ttl_s
            await self._store(publication)

    def renew_outgrown(self) -> None:
        """Publishes records again that were stored while few nodes were known, since other nodes are the closest now.

        With handover alone they would stay at the first nodes that were met.
        """
        nodes_known = len(self._protocol.router) + 1
        for publication in self._publications.values():
            if (
                nodes_known >= 2 * publication.nodes_known
                and publication.nodes_known < GROWN * self._protocol.settings.k
            ):
                publication.at = self._protocol.now()
                self._due.set()

    async def close(self) -> None:
        """Stops publishing."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        for pause in self._pauses:
            pause.cancel()

    def _free_permit_later(self) -> None:
        def free() -> None:
            self._pauses.discard(pause)
            self._permits.release()

        pause = asyncio.get_running_loop().call_later(PERMIT_PAUSE_S, free)
        self._pauses.add(pause)

    async def _store(self, publication: Publication) -> int:
        # Due again whatever happens now; a successful store sets a later time below.
        publication.at = self._protocol.now() + publication.pause_s
        await self._permits.acquire()
        try:
            if not self._is_current(publication):
                return 0
            payload = publication.payload
            stored, majority, overtaken = await self._store_once(publication)
            if overtaken and self._is_current(publication):
                stored, majority, _ = await self._store_once(publication)
        finally:
            # A permit is free again only after a pause: many records at once would overload the other nodes.
            self._free_permit_later()
        if majority:
            publication.pause_s = AGAIN_S_MIN
            wait_s = publication.ttl_s / AGAIN_SHARE
        else:
            wait_s = min(publication.pause_s, publication.ttl_s / AGAIN_SHARE)
            publication.pause_s *= 2
        publication.at = self._protocol.now() + wait_s * self._rng.uniform(0.9, 1.0)
        ended = publication.at > publication.ends_at or (majority and not payload)
        if ended and self._is_current(publication):
            del self._publications[publication.topic]
        self._due.set()
        if self._task is None and not self._protocol.closed:
            self._task = asyncio.get_running_loop().create_task(self._publish_forever())
        return stored

    def _is_current(self, publication: Publication) -> bool:
        """True if no newer payload has replaced it: a record that is signed later has the higher version."""
        return self._publications.get(publication.topic) is publication

    async def _store_once(self, publication: Publication) -> tuple[int, bool, bool]:
        """Signs and stores; returns the number of nodes that have it, if they are a majority, and if a later version
        exists."""
        topic = publication.topic
        record = self._sign(topic, self._versions.get(topic, 0) + 1, publication.payload, publication.ttl_s)
        self._remember_version(topic, record.version)
        publication.nodes_known = len(self._protocol.router) + 1
        stored, majority, overtaken = 0, False, False
        for level in range(LEVEL_MAX + 1):
            stores = await self._store_at(record, level)
            stored += stores.stored
            majority = majority or stores.majority
            if record.version < stores.held_version < record.version + VERSION_LEAP_MAX:
                # The clock was set back since that version: counting continues from there.
                self._remember_version(topic, stores.held_version)
                overtaken = True
            if stores.crowded and topic.startswith("capability:"):
                publication.deepest = max(publication.deepest, level + 1)
            # A record that was once published deeper is renewed or withdrawn there, too.
            if level >= publication.deepest:
                break
        return stored, majority, overtaken

    def _remember_version(self, topic: str, version: int) -> None:
        self._versions[topic] = max(version, self._versions.pop(topic, 0))
        if len(self._versions) > VERSIONS_MAX:
            del self._versions[next(iter(self._versions))]

    async def _store_at(self, record: Record, level: int) -> _Stores:
        """Stores a record at the k closest nodes, which may include this one."""
        key = key_of(record.topic, record.owner[:level])
        entry = StoredRecord(record, encode_record(record), level)
        target = Node(key)
        found: list[Contact] = await NodeLookup(self._protocol, key).find()
        nodes = sorted([*found, self._protocol.me], key=target.distance_to)[: self._protocol.settings.k]
        stores = _Stores(len(nodes), self._protocol.settings.owners_max)
        request = StoreRecords(self._protocol.me.id, [entry.stored])
        for node in nodes:
            if node is self._protocol.me:
                stores.receive([self._storage.answer(key, record, level)])
            else:
                self._protocol.begin(node, request, lambda _node, answer: stores.receive(answer))
        await stores.ready
        return stores

    async def _publish_forever(self) -> None:
        """Stores due records; sleeps until the next is due, or until a new one is published."""
        loop = asyncio.get_running_loop()
        while True:
            self._due.clear()
            next_at = min((each.at for each in self._publications.values()), default=loop.time() + 3600)
            timer = loop.call_at(next_at, self._due.set)
            try:
                await self._due.wait()
            finally:
                timer.cancel()
            due = [each for each in self._publications.values() if each.at <= loop.time()]
            await asyncio.gather(*(self._store(each) for each in due))
