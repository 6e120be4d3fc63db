"""Replicate signed records to all peers. Core.

A record is identified by its author and its topic, `kind:name`; the highest version wins. Copies therefore merge in
any order. Unlike gossip, the replica keeps the records of absent devices. It does not judge them: readers check whether
the author had the right.

An author pushes a new record over all its links. Everything else is pulled: records are hashed into buckets, peers
announce the digests of their buckets, and a peer whose digest differs asks for what it lacks. Digests go to each new
link, to all links after a change, and periodically to one link in turn, which repairs lost messages.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from hashlib import blake2b
from typing import Final

import msgspec

from meshwit.model.ids import PeerId, peer_id, rendezvous_key
from meshwit.model.signed_records import Record, Signer, Verifier, content_topic, record_error, sign_record

BUCKETS: Final = 256
REPAIR_EVERY_S: Final = 15.0
FEW_LINKS: Final = 16
LINKS_PER_TURN: Final = 2
"""A peer with more than `FEW_LINKS` links sends news to this many at a time. Most recipients already have it from its
author or another relay."""
RECORDS_PER_MESSAGE: Final = 48
"""Even the largest records then fit into one frame."""
AUTHOR_BYTES_MAX: Final = 8 * 1024 * 1024
"""Limit for one author's records of one kind: a year of usage at 150 jobs a day."""
KIND_BYTES_MAX: Final = 128 * 1024 * 1024
"""Limit for each kind, so that a flood of one kind cannot displace role changes."""
KINDS: Final = frozenset(
    (
        "role",
        "device",
        "limits",
        "job",
        "plan",
        "keep",
        "done",
        "usage",
        "lend",
        "credit",
        "exchange",
        "sponsor",
        "link",
        "due",
        "delivered",
        "drain",
        "failures",
        "admission",
    )
)
"""The kinds with a limit of their own. All others share one."""
_OVERHEAD_BYTES: Final = 512


class BucketDigests(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The digests of some of the sender's buckets."""

    digests: dict[int, int]


class BucketRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Asks for the records of a bucket, except those with the fingerprints in `held`."""

    bucket: int
    held: list[int]


class PostedRecords(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Records that the receiver may lack."""

    records: list[Record]


type BulletinMessage = BucketDigests | BucketRequest | PostedRecords


class BulletinReplica:
    """One peer's copy of the bulletin. `now` is seconds since 1970.

    Attributes:
        outbox: messages to send; the caller empties it.
        unsaved: records to store; the caller empties it.
    """

    def __init__(self, signer: Signer, verify: Verifier, stored: Iterable[Record] = ()) -> None:
        self.me = peer_id(signer.public_key)
        self.outbox: list[tuple[PeerId, BulletinMessage]] = []
        self.unsaved: list[Record] = []
        self._signer = signer
        self._verify = verify
        self._records: dict[str, dict[str, dict[PeerId, Record]]] = {}
        self._buckets: dict[int, dict[int, Record]] = {}
        self._digests: dict[int, int] = {}
        self._bytes: Counter[tuple[str, str]] = Counter()
        self._links: list[PeerId] = []
        self._changed: set[int] = set()
        self._unannounced: dict[PeerId, set[int]] = {}
        self._repaired_at = 0.0
        self._readers: list[tuple[str, Callable[[list[Record]], None]]] = []
        for record in stored:
            self._put(record)

    def subscribe(self, kind: str, reader: Callable[[list[Record]], None]) -> None:
        """Call `reader` with the records of a kind: now with those held, and later with new ones."""
        self._readers.append((kind, reader))
        reader(list(self.records(kind)))

    def records(self, kind: str) -> Iterator[Record]:
        """All records of a kind."""
        for by_author in self._records.get(kind, {}).values():
            yield from by_author.values()

    def has(self, topic: str) -> bool:
        """True if anyone has written under a topic."""
        return bool(self._records_under(topic))

    def read[T](self, topic: str, form: type[T]) -> dict[PeerId, T]:
        """Each author's value under a topic, the latest last; malformed ones are left out."""
        records = sorted(self._records_under(topic).values(), key=lambda each: (each.version, each.owner))
        return {each.owner: value for each in records if (value := payload_of(each, form)) is not None}

    def publish(self, topic: str, value: object, now: float, expires_at: float = 0) -> None:
        """Sign a value, or an encoded one, as the latest under a topic. Raises ValueError if there is no room."""
        versions = (each.version + 1 for each in self._records_under(topic).values() if each.version < 2**62)
        payload = value if isinstance(value, bytes) else msgspec.msgpack.encode(value)
        record = sign_record(self._signer, topic, max([int(now * 1000), *versions]), payload, int(expires_at))
        if not self._put(record):
            raise ValueError(f"the mesh stores no more `{_kind_of(topic)}` records of this device")
        self.outbox += [(peer, PostedRecords([record])) for peer in self._links]
        self._report([record])

    def linked(self, peer: PeerId) -> None:
        """Start exchanging records with a peer."""
        self.unlinked(peer)
        self._links.append(peer)
        self.outbox.append((peer, BucketDigests(dict(self._digests))))

    def unlinked(self, peer: PeerId) -> None:
        """Stop sending to a peer."""
        self._links = [each for each in self._links if each != peer]
        self._unannounced.pop(peer, None)

    def receive(self, peer: PeerId, message: BulletinMessage, now: float) -> None:
        """Handle a linked peer's message."""
        match message:
            case BucketDigests(digests=digests):
                self.outbox += [
                    (peer, BucketRequest(bucket, list(self._buckets.get(bucket, ()))))
                    for bucket, digest in digests.items()
                    if 0 <= bucket < BUCKETS and digest != self._digests.get(bucket, 0)
                ]
            case BucketRequest(bucket=bucket):
                held = set(message.held)
                lacking = [record for mark, record in self._buckets.get(bucket, {}).items() if mark not in held]
                for start in range(0, len(lacking), RECORDS_PER_MESSAGE):
                    self.outbox.append((peer, PostedRecords(lacking[start : start + RECORDS_PER_MESSAGE])))
            case PostedRecords(records=records):
                added = [each for each in records[:RECORDS_PER_MESSAGE] if self._is_news(each, now) and self._put(each)]
                self._changed.update(map(_bucket_of, added))
                self._report(added)

    def tick(self, now: float) -> None:
        """Announce what was learned since the last call. The interval between calls is the delay per relay."""
        if self._changed:
            for peer in sorted(self._links, key=partial(rendezvous_key, self.me)):
                self._unannounced.setdefault(peer, set()).update(self._changed)
            self._changed.clear()
        for peer in take_turn(self._unannounced, len(self._links)):
            news = {bucket: self._digests[bucket] for bucket in sorted(self._unannounced.pop(peer))}
            self.outbox.append((peer, BucketDigests(news)))
        if abs(now - self._repaired_at) >= REPAIR_EVERY_S:
            self._repaired_at = now
            for bucket in self._buckets.values():
                for record in [each for each in bucket.values() if 0 < each.expires_at < now]:
                    self._remove(record)
            if self._links:
                self.linked(self._links[0])

    def _records_under(self, topic: str) -> Mapping[PeerId, Record]:
        return self._records.get(_kind_of(topic), {}).get(topic, {})

    def _is_news(self, record: Record, now: float) -> bool:
        held = self._records_under(record.topic).get(record.owner)
        if held is not None and _precedence(record) <= _precedence(held):
            return False
        return not 0 < record.expires_at < now and not record_error(record, self._verify)

    def _put(self, record: Record) -> bool:
        kind, held = _kind_of(record.topic), self._records_under(record.topic).get(record.owner)
        growth = _size(record) - (0 if held is None else _size(held))
        if (
            self._bytes[kind, record.owner] + growth > AUTHOR_BYTES_MAX
            or self._bytes[kind, ""] + growth > KIND_BYTES_MAX
        ):
            return False
        if held is not None:
            self._remove(held)
        self._records.setdefault(kind, {}).setdefault(record.topic, {})[record.owner] = record
        self._buckets.setdefault(_bucket_of(record), {})[_fingerprint(record)] = record
        self._count(record, 1)
        return True

    def _remove(self, record: Record) -> None:
        topics = self._records[_kind_of(record.topic)]
        del topics[record.topic][record.owner]
        if not topics[record.topic]:
            del topics[record.topic]
        self._buckets[_bucket_of(record)].pop(_fingerprint(record), None)
        self._count(record, -1)

    def _count(self, record: Record, sign: int) -> None:
        bucket = _bucket_of(record)
        self._digests[bucket] = self._digests.get(bucket, 0) ^ _fingerprint(record)
        for author in (record.owner, ""):
            self._bytes[_kind_of(record.topic), author] += sign * _size(record)

    def _report(self, records: list[Record]) -> None:
        self.unsaved += records
        for kind, reader in self._readers:
            if found := [each for each in records if _kind_of(each.topic) == kind]:
                reader(found)


def take_turn(waiting: Iterable[PeerId], links: int) -> list[PeerId]:
    """The waiting peers that get their news now, from a peer with this many links."""
    return list(itertools.islice(waiting, None if links <= FEW_LINKS else LINKS_PER_TURN))


def payload_of[T](record: Record, form: type[T]) -> T | None:
    """A record's value; None if it is malformed."""
    try:
        return msgspec.msgpack.decode(record.payload, type=form)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def _precedence(record: Record) -> tuple[bool, int, bytes]:
    """A permanent record that is named by its content cannot be replaced by other content, or withdrawn."""
    is_final = not record.expires_at and record.topic == content_topic(_kind_of(record.topic), record.payload)
    return is_final, record.version, record.signature


def _kind_of(topic: str) -> str:
    kind = topic.partition(":")[0]
    return kind if kind in KINDS else ""


def _bucket_of(record: Record) -> int:
    return blake2b(f"{record.owner} {record.topic}".encode(), digest_size=1).digest()[0]


def _fingerprint(record: Record) -> int:
    return int.from_bytes(blake2b(record.signature, digest_size=8).digest())


def _size(record: Record) -> int:
    return len(record.payload) + _OVERHEAD_BYTES
