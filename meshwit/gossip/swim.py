"""The gossip core: which members there are, which of them are alive, and the records that they publish.

It takes messages, timers and link events, and returns messages to send and changes. It has no clock, no socket and no
randomness of its own. Its parts share one `state`: `probing` (pings), `failure_detector` (states of members),
`record_store` (records), `record_requests` (missing records), `anti_entropy` (comparisons), `outbox` (messages and
pushes).

Invariants (`check`): the pools agree with the states; every suspect has a suspicion with a running time; the records of
a member are its own; nothing exceeds its limit.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, assert_never

from meshwit.gossip.anti_entropy import AntiEntropy
from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import Effect, Evidence
from meshwit.gossip.failure_detector import FailureDetector
from meshwit.gossip.members import KnownMember, MemberState
from meshwit.gossip.messages import (
    Ack,
    Digest,
    GossipRecord,
    MemberClaim,
    Nack,
    News,
    Ping,
    PingReq,
    VersionNote,
    WantRecords,
    decode,
    id_of,
    raw_of,
    to_wire,
)
from meshwit.gossip.outbox import Outbox
from meshwit.gossip.probing import Prober
from meshwit.gossip.random_source import RandomSource
from meshwit.gossip.record_requests import Item, RecordRequests
from meshwit.gossip.record_store import MEMBER, RecordStore, is_shared
from meshwit.gossip.shared_state import SharedState
from meshwit.gossip.timers import Due
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record, Signer, Verifier

SWEEP_S: Final = 60.0
LINKS_MAX: Final = 65536


class Gossip:
    """One peer's gossip.

    Args:
        me: this peer's id, the hash of the signer's key.
        admits: returns why a `member` record's payload does not prove membership; empty if it does.
        epoch_ms: Unix time at startup, in milliseconds; higher than at any earlier start.
        ack_age_s: seconds since the operating system of a linked member acknowledged data; None if unknown.
    """

    def __init__(
        self,
        me: PeerId,
        config: GossipConfig,
        rng: RandomSource,
        signer: Signer,
        verify: Verifier,
        admits: Callable[[PeerId, bytes], str],
        epoch_ms: int,
        ack_age_s: Callable[[PeerId], float | None] = lambda _: None,
    ) -> None:
        self.me = me
        self._state = state = SharedState(me, config, rng, epoch_ms)
        state.ack_age_s = ack_age_s
        self._admits = admits
        self._outbox = Outbox(state)
        self._record_store = RecordStore(state, signer, verify, admits, self._on_join)
        self._prober = Prober(state, self._outbox, self._record_store)
        self._failure_detector = FailureDetector(state, self._outbox, self._prober)
        self._record_requests = RecordRequests(state, self._record_store)
        self._anti_entropy = AntiEntropy(
            state, self._outbox, self._record_store, self._record_requests, self._failure_detector
        )
        self._links: set[PeerId] = set()
        self.members: Mapping[PeerId, KnownMember] = MappingProxyType(state.table.members)

    # --- queries ---------------------------------------------------------------------------------------------------

    @property
    def own_records(self) -> Mapping[str, Record]:
        """The records published by this peer, by topic."""
        return MappingProxyType(self._record_store.own)

    @property
    def shared_records(self) -> Mapping[tuple[PeerId, str], Record]:
        """The shared records, by owner and topic."""
        return MappingProxyType(self._record_store.shared)

    @property
    def incarnation(self) -> int:
        """The incarnation of this peer."""
        return self._state.incarnation

    @property
    def awareness(self) -> int:
        """Lifeguard's local health: 0 if all is well; the higher, the less this peer trusts its own probes."""
        return self._state.awareness

    @property
    def known_count(self) -> int:
        """The estimated number of members in the mesh, this peer included; exact while all are in view."""
        return self._state.table.known_count()

    def alive(self) -> list[KnownMember]:
        """The members that are alive or only suspected."""
        table = self._state.table
        return [table.members[each] for each in table.present.listed()]

    # --- commands --------------------------------------------------------------------------------------------------

    def start(self, now: float, member_payload: bytes) -> list[Effect]:
        """Starts with the `member` record of this peer."""
        state, config = self._state, self._state.config
        state.start_clock(now)
        self._record_store.publish(MEMBER, member_payload, now)
        state.rumors.add(("", self.me), state.own_claim(MemberState.ALIVE), True)
        state.timers.at(now + state.rng.random() * config.probe_period_s, Due.PROBE)
        state.timers.at(now + config.sync_join_s * (0.5 + state.rng.random()), Due.SYNC)
        state.timers.at(now + config.revive_period_s * (0.5 + state.rng.random()), Due.REVIVE)
        state.timers.at(now + SWEEP_S, Due.SWEEP)
        return state.take()

    def join(self, peer: PeerId, now: float) -> list[Effect]:
        """Compares everything with a linked member, to get to know the mesh."""
        if self._state.started and peer != self.me:
            self._anti_entropy.compare(peer, now, whole=True)
        return self._state.take()

    def publish(self, topic: str, payload: bytes, now: float, expires_at: int = 0) -> list[Effect]:
        """Publishes a record, which replaces the last one of that topic; an empty payload withdraws it.

        Raises ValueError if it is too long, or one topic too many.
        """
        self._record_store.publish(topic, payload, now, expires_at)
        if topic not in self._state.config.quiet_topics:
            self._outbox.start_pushing(now)
        return self._state.take()

    def leave(self, now: float) -> list[Effect]:
        """Says goodbye. From now on this peer answers nothing, and no timer runs."""
        state = self._state
        if state.started:
            claim = state.own_claim(MemberState.LEFT)
            for peer in state.table.present.draw(state.rng, 32):
                self._outbox.send_claims(peer, [claim])
                if peer in self._links:
                    self._outbox.send_claims(peer, [claim], reliable=True)
            state.left = True
        return state.take()

    def forget(self, peer: PeerId, now: float) -> list[Effect]:
        """Removes a member from view; if it is alive it will return."""
        member = self._state.table.members.get(peer)
        if member is not None:
            self._failure_detector.forget(member)
        return self._state.take()

    def recheck(self, now: float) -> list[Effect]:
        """Removes all members that `admits` no longer accepts, after an expulsion."""
        for member in list(self._state.table.members.values()):
            record = member.records.get(MEMBER)
            if record is not None and self._admits(member.id, record.payload):
                self._failure_detector.forget(member)
        return self._state.take()

    # --- links -----------------------------------------------------------------------------------------------------

    def link_up(self, peer: PeerId, now: float) -> list[Effect]:
        """Handles a new link to a member, no matter who dialled."""
        self._links.add(peer)
        member = self._state.table.members.get(peer)
        if member is not None:
            member.linked = True
            member.heard_at = now
            if member.present:
                self._prober.probe(member, now)
        if self._state.started:
            self._anti_entropy.greet(member, peer, now)
        return self._state.take()

    def vouch(self, peer: PeerId, round_trip_s: float | None) -> None:
        """Count a linked member as alive until `link_down`, however late its answers are. None undoes it."""
        if (member := self._state.table.members.get(peer)) is not None:
            member.vouched = round_trip_s is not None
            member.round_trip_s = round_trip_s or member.round_trip_s

    def link_down(self, peer: PeerId, now: float, evidence: Evidence) -> list[Effect]:
        """Handles the end of a link, or a failed dial."""
        self._links.discard(peer)
        member = self._state.table.members.get(peer)
        if member is None or not self._state.started:
            return self._state.take()
        member.linked = member.vouched = False
        match evidence:
            case Evidence.CLOSED:
                self._failure_detector.closed(member, now)
            case Evidence.REFUSED:
                self._failure_detector.refused(member, now)
            case Evidence.GOODBYE:
                self._failure_detector.goodbye(member, now)
            case Evidence.UNREACHABLE:
                if member.present:
                    self._prober.probe(member, now)
            case _:
                assert_never(evidence)
        return self._state.take()

    def _on_join(self, peer: PeerId, raw: bytes, now: float) -> KnownMember | None:
        member = self._failure_detector.joined(peer, raw, now)
        if member is not None:
            member.linked = peer in self._links
        return member

    # --- messages --------------------------------------------------------------------------------------------------

    def receive(self, raw: bytes, sender: PeerId, now: float, reliable: bool) -> list[Effect]:
        """Handles a message from a holder of the mesh secret, by datagram or over its link."""
        state = self._state
        if not state.started or sender == self.me:
            return []
        try:
            message = decode(raw)
        except ValueError as fault:
            state.misbehaved(sender, f"not a gossip message: {fault}"[:200])
            return state.take()
        member = state.table.members.get(sender)
        if member is not None:
            member.heard_at = now
        match message:
            case Ping():
                self._apply_news(message.claims, message.records, message.notes, sender, now, reliable)
                self._answer(message, member, sender, now, reliable)
            case Ack():
                self._apply_news(message.claims, message.records, message.notes, sender, now, reliable)
                self._prober.on_ack(message.seq, sender, now, reliable)
            case PingReq():
                self._apply_news(message.claims, message.records, message.notes, sender, now, reliable)
                target = state.table.members.get(id_of(message.target))
                self._prober.relay(message, target, sender, now)
            case Nack():
                self._prober.on_nack(message.seq)
            case News():
                self._apply_news(message.claims, message.records, [], sender, now, reliable, message.compare)
                if message.notes:
                    self._anti_entropy.receive_news(message, sender, now, reliable)
            case Digest():
                self._anti_entropy.receive_digest(message, sender, now, reliable)
            case WantRecords():
                self._anti_entropy.receive_request(message, sender, reliable)
            case _:
                assert_never(message)
        if member is None and sender not in state.table.members:
            self._on_unknown_peer(sender, now, reliable)
        return state.take()

    def _on_unknown_peer(self, peer: PeerId, now: float, reliable: bool) -> None:
        """Handles a message of an unknown peer: requests its records if there is room for it."""
        if self._state.table.wants(raw_of(peer)):
            self._record_requests.request(peer, [(peer, "", 0)], now, reliable)

    def _apply_news(
        self,
        claims: list[MemberClaim],
        records: list[GossipRecord],
        notes: list[VersionNote],
        sender: PeerId,
        now: float,
        reliable: bool,
        synced: bool = False,
    ) -> None:
        for claim in claims:
            self._failure_detector.evaluate_claim(claim, sender, now, synced)
        if records:
            missing: list[Item] = []
            for record in records:
                missing += self._record_store.receive(record, sender, now)
            if missing:
                self._record_requests.request(sender, missing, now, reliable)
            if self._state.rumors.pushed:
                self._outbox.start_pushing(now)
        if notes:
            self._anti_entropy.receive_news(News(notes=notes), sender, now, reliable)

    def _answer(self, ping: Ping, member: KnownMember | None, sender: PeerId, now: float, reliable: bool) -> None:
        claims: list[MemberClaim] = []
        records: list[GossipRecord] = []
        notes: list[VersionNote] = []
        used = 0
        if member is not None and member.state is not MemberState.ALIVE:
            claims.append(self._failure_detector.claim_of(member))
            used += 56
        if ping.known and ping.known != self._record_store.own_digest():
            used += self._add_local_news(records, notes)
        if ping.shared and ping.shared != self._record_store.shared_digest():
            self._anti_entropy.compare_shared(sender, now)
        self._outbox.ack(sender, ping.seq, reliable, claims, records, notes, used)

    def _add_local_news(self, records: list[GossipRecord], notes: list[VersionNote]) -> int:
        """Add the local records the requester lacks: the newest in full if small, the rest as notes."""
        own = sorted(
            (each for each in self._record_store.own.values() if not is_shared(each.topic)), key=lambda e: -e.version
        )
        used = 0
        for place, record in enumerate(own):
            if place == 0 and len(record.payload) <= self._state.config.push_bytes_max:
                records.append(to_wire(record))
                used += 136 + len(record.topic) + len(record.payload)
            elif place < 8:
                notes.append(VersionNote(raw_of(self.me), record.topic, record.version))
                used += 36 + len(record.topic)
        return used

    # --- time ------------------------------------------------------------------------------------------------------

    def next_deadline(self) -> float | None:
        """The time of the next `tick`."""
        return self._state.timers.next() if self._state.started else None

    def tick(self, now: float) -> list[Effect]:
        """Handles all due timers. If they are much too late, this peer did not run for a while."""
        state = self._state
        if not state.started:
            return []
        due_at = state.timers.next()
        if due_at is not None and now - due_at > state.config.stall_s:
            self._was_away(now, now - due_at)
        while (due := state.timers.pop(now)) is not None:
            self._on_timer(due[0], due[1], now)
        return state.take()

    def _was_away(self, now: float, late_s: float) -> None:
        state = self._state
        state.awareness = min(state.config.awareness_max, state.awareness + 1)
        state.count_false_alarms(1, now)
        state.timers.postpone(late_s)
        self._failure_detector.postpone(late_s)
        self._prober.restart(now)

    def _on_timer(self, due: Due, key: int | str, now: float) -> None:
        match due:
            case Due.PROBE:
                self._prober.next_probe(now)
            case Due.ASK:
                self._prober.probe_indirectly(int(key), now)
            case Due.FAIL:
                self._prober.fail(int(key), now)
            case Due.RELAY:
                self._prober.on_relay_timeout(int(key))
            case Due.VERDICT:
                self._failure_detector.decide(PeerId(str(key)), now)
            case Due.PUSH:
                self._outbox.push(now)
            case Due.SYNC:
                self._anti_entropy.next_sync(now)
            case Due.REVIVE:
                self._prober.ping_dead(now)
            case Due.SWEEP:
                self._sweep(now)
            case Due.ASK_AGAIN:
                self._record_requests.retry(int(key), now)
            case Due.REPAIR_HINT:
                self._anti_entropy.compare_returned(now)
            case _:
                assert_never(due)

    def _sweep(self, now: float) -> None:
        state = self._state
        state.timers.at(now + SWEEP_S, Due.SWEEP)
        self._record_store.sweep(now)
        limit = now - state.config.dead_s
        for peer in [each for each in state.table.absent.listed() if state.table.members[each].died_at < limit]:
            self._failure_detector.forget(state.table.members[peer])

    def check(self) -> None:
        """Checks the invariants; raises AssertionError."""
        table = self._state.table
        assert self.me not in table.members
        assert len(table.present) + len(table.absent) == len(table.members)
        for member in table.members.values():
            assert (member.id in table.present) == member.present, member
            assert (member.id in table.dead) == (member.state is MemberState.DEAD), member
            assert (member.id in self._failure_detector.suspicions) == (member.state is MemberState.SUSPECT), member
            assert all(each.owner == member.id for each in member.records.values()), member
        for peer, probe in self._prober.by_target.items():
            assert self._prober.probes[probe.seq] is probe and probe.target.id == peer
        assert self._state.awareness <= self._state.config.awareness_max
