"""The records of all members: which are valid, stored and passed on.

A record is valid if it has its owner's signature, and the payload of the owner's `member` record makes it a member.
Topics of one peer are stored for members in view. Shared topics (`mesh:`, `expel:`) are stored for any owner, together
with the owner's `member` record, which others need to judge them.
"""

import hashlib
from collections.abc import Callable
from typing import Final

from meshwit.gossip.effects import RecordChanged
from meshwit.gossip.members import KnownMember
from meshwit.gossip.messages import NUMBER_MAX, GossipRecord, VersionNote, from_wire, raw_of, to_wire
from meshwit.gossip.shared_state import SharedState
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record, Signer, Verifier, record_error, sign_record

MEMBER: Final = "member"
SHARED_PREFIXES: Final = ("mesh:", "expel:")
ITEM_BYTES: Final = 136
DIGEST_BYTES: Final = 8
AWAITED_MAX: Final = 256
REMOTE_VERSIONS_MAX: Final = 3
"""How many of our own records per topic may arrive from elsewhere before we assume another device has our key."""
RECLAIM_EVERY_S: Final = 10.0
"""Interval between records that override those of a device with the same key."""


def is_shared(topic: str) -> bool:
    """True for a topic that concerns all peers, wherever its owner is."""
    return topic.startswith(SHARED_PREFIXES)


def versions_hash(versions: list[tuple[str, int]]) -> bytes:
    """A digest of the versions held."""
    text = "\n".join(f"{topic} {version}" for topic, version in sorted(versions))
    return hashlib.blake2b(text.encode(), digest_size=DIGEST_BYTES).digest()


class RecordStore:
    """Stores local and remote records.

    Args:
        admits: returns why a `member` record's payload does not prove membership; empty if it does.
        joined: called when a record makes its owner a member in view.
    """

    def __init__(
        self,
        state: SharedState,
        signer: Signer,
        verify: Verifier,
        admits: Callable[[PeerId, bytes], str],
        joined: Callable[[PeerId, bytes, float], KnownMember | None],
    ) -> None:
        self.state = state
        self.own: dict[str, Record] = {}
        self.shared: dict[tuple[PeerId, str], Record] = {}
        self.vouchers: dict[PeerId, Record] = {}
        self._awaited: dict[PeerId, None] = {}
        self._shared_count: dict[PeerId, int] = {}
        self._signer = signer
        self._verify = verify
        self._admits = admits
        self._joined = joined
        self._version = 0
        self._reclaim_at = 0.0
        self._remote_versions: dict[str, int] = {}
        """Per topic, how many received records have our key but were not made in this run."""
        self._own_digest: bytes | None = None
        self._shared_digest: bytes | None = None

    # --- own records -----------------------------------------------------------------------------------------------

    def publish(self, topic: str, payload: bytes, now: float, expires_at: int = 0, above: int = 0) -> Record:
        """Sign the next version of a local topic. Raises ValueError if it exceeds a limit."""
        config = self.state.config
        if topic not in self.own and len(self.own) >= config.owner_topics_max:
            raise ValueError(f"one more topic, {topic!r}: {config.owner_topics_max} are allowed")
        stored_bytes = sum(len(each.payload) for each in self.own.values() if each.topic != topic)
        if stored_bytes + len(payload) > config.owner_bytes_max:
            raise ValueError(f"{stored_bytes + len(payload)} bytes in all topics, {config.owner_bytes_max} are allowed")
        self._version = min(NUMBER_MAX, max(self.state.wall_ms(now), self._version + 1, above + 1))
        record = sign_record(self._signer, topic, self._version, payload, expires_at)
        self.own[topic] = record
        self._own_digest = None
        if is_shared(topic):
            self._store_shared(record)
        self._spread(record, None)
        return record

    def own_digest(self) -> bytes:
        """The digest of this peer's records, excluding shared ones."""
        if self._own_digest is None:
            self._own_digest = versions_hash(
                [(each.topic, each.version) for each in self.own.values() if not is_shared(each.topic)]
            )
        return self._own_digest

    def digest(self, member: KnownMember) -> bytes:
        """The digest of the records held of a member."""
        if member.digest is None:
            member.digest = versions_hash([(each.topic, each.version) for each in member.records.values()])
        return member.digest

    def digests_for(self, member: KnownMember) -> tuple[bytes, bytes]:
        """The two digests in a ping to that member."""
        return self.digest(member), self.shared_digest()

    def shared_digest(self) -> bytes:
        """The digest of the shared records."""
        if self._shared_digest is None:
            versions = [(f"{owner} {topic}", each.version) for (owner, topic), each in self.shared.items()]
            self._shared_digest = versions_hash(versions)
        return self._shared_digest

    # --- records of others -----------------------------------------------------------------------------------------

    def find(self, owner: PeerId, topic: str) -> Record | None:
        """The record of that owner and topic."""
        if is_shared(topic):
            return self.shared.get((owner, topic))
        if owner == self.state.me:
            return self.own.get(topic)
        member = self.state.table.members.get(owner)
        found = None if member is None else member.records.get(topic)
        return self.vouchers.get(owner) if found is None and topic == MEMBER else found

    def lacks(self, owner: PeerId, raw: bytes, topic: str, version: int) -> bool:
        """True if a record with that version is new here and would be stored."""
        stored = self.find(owner, topic)
        if stored is not None:
            return stored.version < version
        if owner == self.state.me or is_shared(topic):
            return True
        member = self.state.table.members.get(owner)
        if member is None:
            return topic == MEMBER and (owner in self._awaited or self.state.table.wants(raw))
        return member.present or topic == MEMBER

    def receive(self, wire: GossipRecord, sender: PeerId, now: float) -> list[tuple[PeerId, str, int]]:
        """Handles a received record: stores it and passes it on if it is valid and new.

        Returns:
            Records that the sender must be asked for before this one can be judged: owner, topic, version.
        """
        record = from_wire(wire)
        owner, topic = record.owner, record.topic
        stored = self.find(owner, topic)
        if stored is not None and stored.version >= record.version:
            if stored.version == record.version:
                self.state.rumors.mark_known((owner, topic), sender)
            return []
        tolerance_s = self.state.config.clock_tolerance_s
        if record.expires_at and record.expires_at + tolerance_s < self.state.wall_ms(now) / 1000:
            return []
        if is_shared(topic):
            return self._accept_shared(record, sender)
        if owner == self.state.me:
            self._accept_own(record, sender, now)
        elif topic == MEMBER:
            self._accept_member(record, sender, now)
        else:
            member = self.state.table.members.get(owner)
            if member is not None and member.present and self._is_valid(record, sender):
                self._store(member, record, sender)
        return []

    def _is_valid(self, record: Record, sender: PeerId) -> bool:
        fault = record_error(record, self._verify)
        if fault:
            self.state.misbehaved(sender, f"a record {record.topic!r} of {record.owner}: {fault}")
        return not fault

    def _is_member(self, record: Record, sender: PeerId) -> bool:
        fault = self._admits(record.owner, record.payload)
        if fault:
            self.state.misbehaved(sender, f"a record of {record.owner}, who is not a member: {fault}")
        return not fault

    def _accept_own(self, record: Record, sender: PeerId, now: float) -> None:
        """Handle our own record from an earlier run or before a clock reset: publish a newer version, or withdraw an
        unused topic."""
        if not self._is_valid(record, sender):
            return
        if self._is_key_duplicated(record):
            self.state.misbehaved(self.state.me, "another device publishes in the name of this one")
            if now < self._reclaim_at:
                return  # each would answer the other at once, for ever
            self._reclaim_at = now + RECLAIM_EVERY_S
        current = self.own.get(record.topic)
        if current is not None:
            self.publish(record.topic, current.payload, now, current.expires_at, above=record.version)
        elif record.payload and len(self.own) < self.state.config.owner_topics_max:
            self.publish(record.topic, b"", now, above=record.version)

    def _is_key_duplicated(self, record: Record) -> bool:
        """True if another process with the same key runs now: records from after the start of this one keep coming.

        A few such records can also come from an earlier run, if the clock was set back since.
        """
        if record.version > self.state.wall_ms_at_start:
            self._remote_versions[record.topic] = self._remote_versions.get(record.topic, 0) + 1
        return self._remote_versions.get(record.topic, 0) > REMOTE_VERSIONS_MAX

    def _accept_member(self, record: Record, sender: PeerId, now: float) -> None:
        owner = record.owner
        member = self.state.table.members.get(owner)
        vouching = owner in self._shared_count or owner in self._awaited
        raw = raw_of(owner)
        if member is None and not vouching and not self.state.table.wants(raw):
            return
        if not self._is_valid(record, sender) or not self._is_member(record, sender):
            return
        if vouching:
            self.vouchers[owner] = record
        if member is None:
            member = self._joined(owner, raw, now)
        if member is not None:
            self._store(member, record, sender)

    def _store(self, member: KnownMember, record: Record, sender: PeerId) -> None:
        config = self.state.config
        if record.topic not in member.records and len(member.records) >= config.owner_topics_max:
            self.state.misbehaved(record.owner, f"more than {config.owner_topics_max} topics")
            return
        stored_bytes = sum(len(each.payload) for each in member.records.values() if each.topic != record.topic)
        if stored_bytes + len(record.payload) > config.owner_bytes_max:
            self.state.misbehaved(record.owner, f"more than {config.owner_bytes_max} bytes of records")
            return
        member.records[record.topic] = record
        member.digest = None
        self.state.emit(RecordChanged(record))
        if member.present:
            self._spread(record, sender)

    def _accept_shared(self, record: Record, sender: PeerId) -> list[tuple[PeerId, str, int]]:
        owner = record.owner
        if owner != self.state.me:
            voucher = self.find(owner, MEMBER)
            if voucher is None:
                self._await(owner)
                return [(owner, MEMBER, 0), (owner, record.topic, record.version)]
            if not self._is_valid(record, sender) or not self._is_member(voucher, sender):
                return []
            self.vouchers[owner] = voucher
        elif not self._is_valid(record, sender):
            return []
        if not self._store_shared(record):
            self.state.misbehaved(owner, f"more than {self.state.config.owner_topics_max} shared topics")
            return []
        self.state.emit(RecordChanged(record))
        self._spread(record, sender)
        return []

    def _await(self, owner: PeerId) -> None:
        """Remembers that the owner's `member` record is requested, although the owner is not in view."""
        self._awaited[owner] = None
        if len(self._awaited) > AWAITED_MAX:
            oldest = next(iter(self._awaited))
            del self._awaited[oldest]
            if oldest not in self._shared_count:
                self.vouchers.pop(oldest, None)

    def _store_shared(self, record: Record) -> bool:
        key = record.owner, record.topic
        config = self.state.config
        count = self._shared_count.get(record.owner, 0)
        if key not in self.shared:
            if count >= config.owner_topics_max:
                return False
            if len(self.shared) >= config.shared_records_max:
                oldest = min(self.shared.values(), key=lambda each: each.version)
                self._drop_shared(oldest)
            self._shared_count[record.owner] = count + 1
        self.shared[key] = record
        self._shared_digest = None
        return True

    def _drop_shared(self, record: Record) -> None:
        del self.shared[record.owner, record.topic]
        self._shared_digest = None
        left = self._shared_count[record.owner] - 1
        if left:
            self._shared_count[record.owner] = left
        else:
            del self._shared_count[record.owner]
            self._awaited.pop(record.owner, None)
            self.vouchers.pop(record.owner, None)

    def _spread(self, record: Record, reported_by: PeerId | None) -> None:
        """Passes on a small record itself, a large one by a note."""
        pushed = record.topic not in self.state.config.quiet_topics
        key = record.owner, record.topic
        if ITEM_BYTES + len(record.topic) + len(record.payload) <= self.state.config.push_bytes_max:
            self.state.rumors.add(key, to_wire(record), pushed, reported_by)
        else:
            note = VersionNote(raw_of(record.owner), record.topic, record.version)
            self.state.rumors.add(key, note, pushed, reported_by)

    # --- time ------------------------------------------------------------------------------------------------------

    def sweep(self, now: float) -> None:
        """Removes expired records."""
        limit = self.state.wall_ms(now) / 1000 - self.state.config.clock_tolerance_s
        for record in [each for each in self.shared.values() if each.expires_at and each.expires_at < limit]:
            self._drop_shared(record)
        for record in [each for each in self.own.values() if each.expires_at and each.expires_at < limit]:
            del self.own[record.topic]
            self._own_digest = None
        for member in self.state.table.members.values():
            expired = [each.topic for each in member.records.values() if each.expires_at and each.expires_at < limit]
            for topic in expired:
                del member.records[topic]
                member.digest = None
