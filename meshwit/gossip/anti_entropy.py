"""Anti-entropy: two members compare digests, and send each other only the differences.

Small meshes compare everything in one datagram, large ones a range of ids at a time, so the cost per peer does not grow
with the mesh. A new member, or one that was dead, compares everything over the link.
"""

from typing import Final

from meshwit.gossip.failure_detector import FailureDetector
from meshwit.gossip.members import KnownMember, MemberState
from meshwit.gossip.messages import (
    Digest,
    DigestEntry,
    MemberClaim,
    News,
    VersionNote,
    WantRecords,
    id_of,
    raw_of,
    to_wire,
)
from meshwit.gossip.outbox import HEAD_BYTES, Outbox
from meshwit.gossip.record_requests import ITEMS_BY_LINK, Item, RecordRequests
from meshwit.gossip.record_store import MEMBER, RecordStore, is_shared
from meshwit.gossip.shared_state import SharedState
from meshwit.gossip.timers import Due
from meshwit.model.ids import ID_BYTES, PeerId
from meshwit.model.signed_records import Record

LOWEST: Final = bytes(ID_BYTES)
HIGHEST: Final = b"\xff" * ID_BYTES
ENTRY_BYTES: Final = 44
RECENT_S: Final = 600.0
"""Seconds for which a death is included in digests."""
OFFERS_MAX: Final = 64
OFFERS_UNASKED: Final = 4
"""Members offered, as a sample, to a peer whose view is full."""
SHARED_NOTES: Final = 20
SETTLE_S: Final = 1.5
"""Time after a change in which news of it is still being pushed."""
COMPARE_SHARED_S: Final = 3.0
ANSWER_BYTES_MAX: Final = 1024 * 1024


class AntiEntropy:
    """Compares records and member states with other members, and repairs differences."""

    def __init__(
        self,
        state: SharedState,
        outbox: Outbox,
        record_store: RecordStore,
        record_requests: RecordRequests,
        failure_detector: FailureDetector,
    ) -> None:
        self.state = state
        self.outbox = outbox
        self.record_store = record_store
        self.record_requests = record_requests
        self.failure_detector = failure_detector
        self._rounds = 0
        self._shared_digest = b""
        self._shared_at = 0.0

    # --- requests --------------------------------------------------------------------------------------------------

    def next_sync(self, now: float) -> None:
        """Compares digests with a random member; in a large mesh every other time with a neighbour."""
        state, config = self.state, self.state.config
        self._rounds += 1
        state.mesh_size = state.table.known_count()
        joining = self._rounds <= config.sync_join_rounds
        period_s = config.sync_join_s if joining else config.sync_period_s
        state.timers.at(now + period_s * (0.75 + state.rng.random() / 2), Due.SYNC)
        partners = state.table.present.draw(state.rng, 1)
        if partners and state.table.full and self._rounds % 2:
            partners = [state.rng.choice(state.table.nearest(state.raw, 16)).id]
        for peer in partners:
            self.compare(peer, now)

    def compare_returned(self, now: float) -> None:
        """Compares everything with one returned member; the probability grows with their share of all members."""
        state = self.state
        back = [each for each in state.returned if each in state.table.present]
        count, state.returned = len(state.returned), {}
        if back and state.rng.random() * len(state.table) < count * 2:
            self.compare(state.rng.choice(back), now, whole=True)

    def compare(self, peer: PeerId, now: float, whole: bool = False) -> None:
        """Sends a digest: of everything over the link if `whole`, else as much as fits into a datagram."""
        state = self.state
        limit = now - RECENT_S
        entries = [DigestEntry(state.raw, MemberState.ALIVE, state.incarnation, self.record_store.own_digest())]
        for member in state.table.members.values():
            if member.present or member.died_at > limit:
                entries.append(
                    DigestEntry(member.raw, int(member.state), member.incarnation, self.record_store.digest(member))
                )
        entries.sort(key=lambda each: each.subject)
        low, high = LOWEST, HIGHEST
        room = (state.config.datagram_bytes_max - HEAD_BYTES) // ENTRY_BYTES
        if len(entries) > room and not whole:
            first = state.rng.randrange(len(entries))
            last = first + room
            low = entries[first].subject if first else LOWEST
            high = entries[last - 1].subject if last < len(entries) else HIGHEST
            entries = entries[first:last]
        digest = Digest(low, high, entries, self.record_store.shared_digest(), not state.table.full)
        state.send(peer, digest, reliable=whole)

    def compare_shared(self, peer: PeerId, now: float) -> None:
        """Handles a ping whose digest of shared records differs: compares them, unless news is still on its way."""
        digest = self.record_store.shared_digest()
        if digest != self._shared_digest:
            self._shared_digest = digest
            self._shared_at = now + SETTLE_S
        elif now >= self._shared_at:
            self._shared_at = now + COMPARE_SHARED_S
            self.outbox.send_all(peer, [], [], self._shared_notes(), compare=True, reliable=False)
            if not self.record_store.shared:
                self.compare(peer, now)

    def _shared_notes(self) -> list[VersionNote]:
        """Notes on the newest shared records and on a sample of the rest."""
        records = sorted(self.record_store.shared.values(), key=lambda each: -each.version)
        newest, rest = records[: SHARED_NOTES // 2], records[SHARED_NOTES // 2 :]
        return self._notes_of(newest + self.state.rng.sample(rest, min(len(rest), SHARED_NOTES // 2)))

    # --- answers ---------------------------------------------------------------------------------------------------

    def receive_digest(self, message: Digest, sender: PeerId, now: float, reliable: bool) -> None:
        """Handles a digest: sends what the sender lacks, and requests what this peer lacks."""
        state = self.state
        claims: list[MemberClaim] = []
        notes: list[VersionNote] = []
        wants: list[Item] = []
        seen: set[PeerId] = set()
        for entry in message.entries:
            peer = id_of(entry.subject)
            seen.add(peer)
            claim = MemberClaim(entry.subject, entry.state, entry.incarnation)
            if peer == state.me:
                self.failure_detector.evaluate_claim(claim, sender, now, synced=True)
                if entry.records != self.record_store.own_digest():
                    notes += self._notes_of(list(self.record_store.own.values()))
                if entry.incarnation < state.incarnation:
                    claims.append(state.own_claim(MemberState.ALIVE))
                continue
            member = state.table.members.get(peer)
            if member is None:
                if entry.state <= MemberState.SUSPECT and (peer == sender or state.table.wants(entry.subject)):
                    wants.append((peer, "", 0))
                self.failure_detector.evaluate_claim(claim, sender, now, synced=True)
                continue
            if (entry.incarnation, entry.state) < (member.incarnation, member.state):
                claims.append(self.failure_detector.claim_of(member))
            else:
                self.failure_detector.evaluate_claim(claim, sender, now, synced=True)
            if (
                entry.state <= MemberState.SUSPECT
                and member.present
                and entry.records != self.record_store.digest(member)
            ):
                notes += self._notes_of(list(member.records.values()))
        self._offer(message, seen, claims, notes, reliable)
        if message.shared != self.record_store.shared_digest():
            notes += self._notes_of(list(self.record_store.shared.values())) if reliable else self._shared_notes()
        self.outbox.send_all(sender, claims, [], notes, compare=True, reliable=reliable)
        self.record_requests.request(sender, wants, now, reliable)

    def _offer(
        self, message: Digest, seen: set[PeerId], claims: list[MemberClaim], notes: list[VersionNote], reliable: bool
    ) -> None:
        """Adds members that the sender does not know: all if it has room for them, else a few."""
        state = self.state
        absent = [
            member
            for member in (state.table.members[peer] for peer in state.table.present.listed())
            if member.id not in seen and message.low <= member.raw <= message.high
        ]
        most = OFFERS_UNASKED if not message.room else state.config.view_max if reliable else OFFERS_MAX // 4
        if len(absent) > most:
            absent = state.rng.sample(absent, most)
        for member in absent:
            claims.append(self.failure_detector.claim_of(member))
            record = member.records.get(MEMBER)
            if record is not None:
                notes.append(VersionNote(member.raw, MEMBER, record.version))

    @staticmethod
    def _notes_of(records: list[Record]) -> list[VersionNote]:
        return [VersionNote(raw_of(each.owner), each.topic, each.version) for each in records]

    def receive_news(self, message: News, sender: PeerId, now: float, reliable: bool) -> None:
        """Handles notes: requests newer records, and with `compare` returns those that are newer here."""
        wants: list[Item] = []
        newer: list[Record] = []
        for note in message.notes:
            owner = id_of(note.owner)
            record = self.record_store.find(owner, note.topic)
            if record is not None and record.version >= note.version:
                if record.version > note.version and message.compare:
                    newer.append(record)
                elif record.version == note.version:
                    self.state.rumors.mark_known((owner, note.topic), sender)
            elif self.record_store.lacks(owner, note.owner, note.topic, note.version):
                is_unknown_member = note.topic == MEMBER and owner not in self.state.table.members
                wants.append((owner, "" if is_unknown_member and message.compare else note.topic, note.version))
        self.outbox.send_all(sender, [], [to_wire(each) for each in newer], [], compare=False, reliable=reliable)
        self.record_requests.request(sender, wants, now, reliable)

    def receive_request(self, message: WantRecords, sender: PeerId, reliable: bool) -> None:
        """Sends the requested records."""
        claims: list[MemberClaim] = []
        records: list[Record] = []
        size = 0
        for raw, topic in message.items[:ITEMS_BY_LINK]:
            owner = id_of(raw)
            found = self._stored_records(owner, topic)
            size += sum(len(each.payload) + 200 for each in found)
            if size > ANSWER_BYTES_MAX:
                break
            records += found
            if topic in ("", MEMBER):
                claims += self._claim_on(owner)
        # The member record of an owner comes first: the receiver needs it to judge the others.
        records.sort(key=lambda each: each.topic != MEMBER)
        self.outbox.send_all(sender, claims, [to_wire(each) for each in records], [], compare=False, reliable=reliable)

    def _stored_records(self, owner: PeerId, topic: str) -> list[Record]:
        if topic:
            record = self.record_store.find(owner, topic)
            return [] if record is None else [record]
        if owner == self.state.me:
            return [each for each in self.record_store.own.values() if not is_shared(each.topic)]
        member = self.state.table.members.get(owner)
        return [] if member is None else list(member.records.values())

    def _claim_on(self, owner: PeerId) -> list[MemberClaim]:
        if owner == self.state.me:
            return [self.state.own_claim(MemberState.ALIVE)]
        member = self.state.table.members.get(owner)
        return [] if member is None else [self.failure_detector.claim_of(member)]

    def greet(self, member: KnownMember | None, peer: PeerId, now: float) -> None:
        """Handles a new link: compares digests with a new or returned member, of everything unless the view is full."""
        if member is None or not member.present:
            self.compare(peer, now, whole=not self.state.table.full)
