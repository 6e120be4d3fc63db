"""The records that this node stores for the mesh.

A key holds records of several owners, the highest version of each. Everything is limited: owners under a key, records
of an owner, records and bytes in total. Hashes decide which record is dropped, not the order of arrival: under a
crowded key each node keeps its own random choice, so that together they know many. A full node drops the keys farthest
from its id, which other nodes keep.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import Any, NamedTuple

import msgspec
from kademlia.storage import IStorage

from meshwit.dht.keys import Key
from meshwit.dht.messages import Stored, StoreReply, encode_record
from meshwit.dht.record_validity import RecordValidator
from meshwit.dht.settings import DirectorySettings
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record


class StoreOutcome(IntEnum):
    """The result of storing a record."""

    REFUSED = 0
    KEPT = 1
    STALE = 2
    FULL = 3


class StoredRecord(NamedTuple):
    """A stored record."""

    record: Record
    raw: bytes
    level: int

    @property
    def stored(self) -> Stored:
        """The record as an entry of a `store`."""
        return Stored(self.level, msgspec.Raw(self.raw))


class RecordStorage(IStorage):  # type: ignore[misc]
    """Records by key and owner; it replaces `ForgetfulStorage`, which keeps anything for a week."""

    def __init__(self, node_id: bytes, validity: RecordValidator, settings: DirectorySettings) -> None:
        self._node_id = node_id
        self._distance_from = int.from_bytes(node_id)
        self._validity = validity
        self._settings = settings
        self._keys: dict[Key, dict[PeerId, StoredRecord]] = {}
        self._owned: Counter[PeerId] = Counter()
        self.records = 0
        self.bytes = 0

    def store(self, key: Key, record: Record, level: int) -> StoreOutcome:
        """Stores a record if it is valid and there is room. The caller derives the key from topic and owner."""
        owners = self._keys.get(key, {})
        stored = owners.get(record.owner)
        if stored is not None and stored.record.version >= record.version:
            return StoreOutcome.KEPT if stored.record == record else StoreOutcome.STALE
        if self._validity.find_error(record, level):
            return StoreOutcome.REFUSED
        raw = encode_record(record)
        if stored is not None:
            self._drop(key, record.owner)
        if not self._make_room(key, record.owner, len(raw)):
            return StoreOutcome.FULL
        self._keys.setdefault(key, {})[record.owner] = StoredRecord(record, raw, level)
        self._owned[record.owner] += 1
        self.records += 1
        self.bytes += len(raw)
        return StoreOutcome.KEPT

    def answer(self, key: Key, record: Record, level: int) -> StoreReply:
        """Stores a record; returns the reply to its sender."""
        outcome = self.store(key, record, level)
        stored = self._keys.get(key, {}).get(record.owner)
        return StoreReply(
            outcome, self.owners(key), stored.record.version if stored and outcome == StoreOutcome.STALE else 0
        )

    def owners(self, key: Key) -> int:
        """Number of owners with a record under the key."""
        return len(self._keys.get(key, ()))

    def choose_records(self, key: Key, salt: int) -> list[StoredRecord]:
        """The live records under a key, in an order that depends on the salt, which makes the choice fair."""
        mark = (salt & (2**64 - 1)).to_bytes(8)
        entries = [each for each in self._keys.get(key, {}).values() if not self._validity.lifetime_error(each.record)]
        return sorted(entries, key=lambda each: _hash(mark, each.record.owner))

    def keys(self) -> list[Key]:
        """A copy of all keys with records."""
        return list(self._keys)

    def entries(self, key: Key) -> list[StoredRecord]:
        """The records under a key."""
        return list(self._keys.get(key, {}).values())

    def expire(self) -> int:
        """Removes expired records; returns their number."""
        old = [
            (key, owner)
            for key, owners in self._keys.items()
            for owner, entry in owners.items()
            if self._validity.lifetime_error(entry.record)
        ]
        for key, owner in old:
            self._drop(key, owner)
        return len(old)

    def check(self) -> None:
        """Checks the invariants; raises AssertionError."""
        entries = [each for owners in self._keys.values() for each in owners.values()]
        assert self.records == len(entries) <= self._settings.records_max
        assert self.bytes == sum(len(each.raw) for each in entries) <= self._settings.record_bytes_max
        assert all(0 < len(owners) <= self._settings.owners_max for owners in self._keys.values())
        assert self._owned == Counter(each.record.owner for each in entries)

    # --- the interface of the package, as far as it applies to records

    def __setitem__(self, key: Key, value: Record) -> None:
        self.store(key, value, 0)

    def __getitem__(self, key: Key) -> list[StoredRecord]:
        found = self.choose_records(key, 0)
        if not found:
            raise KeyError(key)
        return found

    def get(self, key: Key, default: Any = None) -> Any:
        """The live records under a key."""
        return self.choose_records(key, 0) or default

    def iter_older_than(self, seconds_old: float) -> Iterable[Any]:
        """Nothing: only the owner of a record can publish it again."""
        return []

    def __iter__(self) -> Iterator[tuple[Key, list[StoredRecord]]]:
        for key in self.keys():
            yield key, self.entries(key)

    def _make_room(self, key: Key, owner: PeerId, size: int) -> bool:
        settings = self._settings
        if self._owned.get(owner, 0) >= settings.owner_records_max:
            return False
        owners = self._keys.get(key, {})
        if len(owners) >= settings.owners_max:
            last = max(owners, key=self._rank)
            if self._rank(last) < self._rank(owner):
                return False
            self._drop(key, last)
        while self.records >= settings.records_max or self.bytes + size > settings.record_bytes_max:
            if not self._keys:
                return False
            farthest = max(self._keys, key=self._distance)
            if self._distance(farthest) <= self._distance(key):
                return False
            for stored_owner in list(self._keys[farthest]):
                self._drop(farthest, stored_owner)
        return True

    def _drop(self, key: Key, owner: PeerId) -> None:
        entry = self._keys[key].pop(owner)
        if not self._keys[key]:
            del self._keys[key]
        self.records -= 1
        self.bytes -= len(entry.raw)
        self._owned[owner] -= 1
        if not self._owned[owner]:
            del self._owned[owner]

    def _rank(self, owner: PeerId) -> bytes:
        return _hash(self._node_id, owner)

    def _distance(self, key: Key) -> int:
        return int.from_bytes(key) ^ self._distance_from


def _hash(mark: bytes, owner: PeerId) -> bytes:
    return hashlib.blake2b(owner.encode(), digest_size=8, key=mark).digest()
