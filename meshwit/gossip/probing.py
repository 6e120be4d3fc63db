"""Probes: who is pinged, over which path, and when a missing answer counts.

A probe is a ping by datagram. If there is no answer in time, `indirect` other members are asked to ping the target, and
it is also pinged over its link; if it answers none of these the probe has failed. Helpers without an answer report that
(nack): if no helper reports anything, this peer itself is probably the slow one (Lifeguard, section IV).

A ping can reach the wrong member, because separate networks use the same private addresses. So only the target's ack
answers a ping. Requests to helpers have a sequence number of their own, since the wrong member may also be a helper.

Sources: SWIM (Das, Gupta, Motivala 2002), Lifeguard (Dadgar, Phillips, Currey 2018).
"""

from collections.abc import Callable
from typing import Final

from meshwit.gossip.effects import Connect
from meshwit.gossip.members import KnownMember
from meshwit.gossip.messages import MemberClaim, Nack, PingReq
from meshwit.gossip.outbox import Outbox
from meshwit.gossip.record_store import RecordStore
from meshwit.gossip.shared_state import LOST_BEFORE_LINK, SharedState, loses_datagrams
from meshwit.gossip.timers import Due
from meshwit.model.ids import PeerId

RELAYS_MAX: Final = 256
DATAGRAM_RETRY: Final = 0.125
"""Share of probes that try datagrams again."""
PACE_SLOWEST: Final = 3.0
"""Largest slowdown of probes. Without it a peer that is cut off would notice late that it is alone."""
ROUND_TRIP_WEIGHT: Final = 0.125


class PendingProbe:
    """One probe in progress."""

    __slots__ = ("asked", "nacks", "over_link", "request_seq", "seq", "started_at", "target", "timeout_s")

    def __init__(self, seq: int, target: KnownMember, started_at: float, timeout_s: float, over_link: bool) -> None:
        self.seq = seq
        self.target = target
        self.started_at = started_at
        self.timeout_s = timeout_s
        self.over_link = over_link
        self.request_seq: int | None = None
        self.asked = 0
        self.nacks = 0


class IndirectPing:
    """A ping sent on behalf of another peer."""

    __slots__ = ("asker", "asker_seq", "target")

    def __init__(self, asker: PeerId, asker_seq: int, target: PeerId) -> None:
        self.target = target
        self.asker = asker
        self.asker_seq = asker_seq


class Prober:
    """Probes members; reports results by `failed` and `answered`."""

    failed: Callable[[KnownMember, float], None]
    answered: Callable[[KnownMember, float], None]
    claim_on: Callable[[KnownMember], MemberClaim | None]

    def __init__(self, state: SharedState, outbox: Outbox, record_store: RecordStore) -> None:
        self.state = state
        self.outbox = outbox
        self.record_store = record_store
        self.probes: dict[int, PendingProbe] = {}
        self.by_target: dict[PeerId, PendingProbe] = {}
        self.by_request: dict[int, PendingProbe] = {}
        self.relays: dict[int, IndirectPing] = {}
        self._seq = state.rng.getrandbits(24)

    def next_probe(self, now: float) -> None:
        """Probes the next member of the round."""
        self.state.count_false_alarms(0, now)
        self.state.timers.at(now + self.state.period_s() * min(PACE_SLOWEST, self.state.patience), Due.PROBE)
        member = self.state.table.next_to_probe()
        if member is not None:
            self.probe(member, now)

    def probe(self, member: KnownMember, now: float) -> None:
        """Probes a member now, unless a probe of it is in progress."""
        if member.id in self.by_target:
            return
        over_link = loses_datagrams(member) and self.state.rng.random() >= DATAGRAM_RETRY
        probe = PendingProbe(self._next_seq(), member, now, self.state.timeout_s(member.id), over_link)
        self.probes[probe.seq] = self.by_target[member.id] = probe
        self.outbox.ping(member, probe.seq, self.record_store.digests_for(member), over_link, self.claim_on(member))
        self.state.timers.at(now + probe.timeout_s, Due.ASK, probe.seq)

    def _next_seq(self) -> int:
        self._seq += 1
        return self._seq

    def probe_indirectly(self, seq: int, now: float) -> None:
        """Handles a late answer: asks others to ping, and pings over the link too."""
        probe = self.probes.get(seq)
        if probe is None:
            return
        state, member = self.state, probe.target
        if member.vouched:
            self.fail(seq, now)
            return
        rest_s = max(state.period_s() * state.patience - probe.timeout_s, probe.timeout_s * 1.5)
        probe.request_seq = self._next_seq()
        self.by_request[probe.request_seq] = probe
        for helper in state.table.present.draw(state.rng, state.config.indirect, but=member.id):
            self.outbox.request_ping(helper, probe.request_seq, member.raw, rest_s * 0.6)
            probe.asked += 1
        claim = self.claim_on(member)
        digests = self.record_store.digests_for(member)
        self.outbox.ping(member, seq, digests, reliable=False, claim=claim)
        if member.linked:
            self.outbox.ping(member, seq, digests, reliable=True, claim=claim)
        state.timers.at(now + rest_s, Due.FAIL, seq)

    def fail(self, seq: int, now: float) -> None:
        """Handles a probe that nobody answered."""
        probe = self.probes.get(seq)
        if probe is None:
            return
        self._forget(probe)
        if probe.target.vouched:
            self.answered(probe.target, now)
            return
        if probe.asked >= 2 and probe.nacks == 0:
            self.state.awareness = min(self.state.config.awareness_max, self.state.awareness + 1)
        if not probe.target.present:
            return
        if not self._is_only_late(probe, now):
            self.failed(probe.target, now)
        elif probe.target.heard_at >= probe.started_at:
            self.answered(probe.target, now)
        else:
            self.probe(probe.target, now)

    def _is_only_late(self, probe: PendingProbe, now: float) -> bool:
        """True for an overloaded member: its device received the ping over the link, which it still holds open."""
        member, age_s = probe.target, self.state.ack_age_s(probe.target.id)
        if age_s is None or now - age_s < probe.started_at:
            return False
        if member.late_since < member.heard_at:
            member.late_since = max(probe.started_at, member.heard_at)
        return now - member.late_since < self.state.config.late_s * self.state.patience

    def _forget(self, probe: PendingProbe) -> None:
        self.probes.pop(probe.seq, None)
        if probe.request_seq is not None:
            self.by_request.pop(probe.request_seq, None)
        if self.by_target.get(probe.target.id) is probe:
            del self.by_target[probe.target.id]

    def drop(self, peer: PeerId) -> None:
        """Ends the probe of a member without a result."""
        probe = self.by_target.get(peer)
        if probe is not None:
            self._forget(probe)

    def restart(self, now: float) -> None:
        """Repeats all open probes after a time in which this peer did not run."""
        targets = [each.target for each in self.probes.values()]
        self.probes.clear()
        self.by_target.clear()
        self.by_request.clear()
        self.relays.clear()
        for member in targets:
            if member.present:
                self.probe(member, now)

    # --- answers ---------------------------------------------------------------------------------------------------

    def on_ack(self, seq: int, sender: PeerId, now: float, reliable: bool) -> None:
        """Handles an answer, from the target or from a helper."""
        relay = self.relays.get(seq)
        if relay is not None and sender == relay.target:
            del self.relays[seq]
            asker = self.state.table.members.get(relay.asker)
            by_link = asker is not None and loses_datagrams(asker)
            self.outbox.ack(relay.asker, relay.asker_seq, by_link, [], [], [], 0)
            return
        probe = self.probes.get(seq) or self.by_request.get(seq)
        if probe is None or (seq == probe.seq and sender != probe.target.id):
            return
        member = probe.target
        self._forget(probe)
        self.state.timers.cancel_next(Due.ASK, probe.seq)
        self.state.awareness = max(0, self.state.awareness - 1)
        if sender == member.id:
            if reliable and not probe.over_link:
                member.datagrams_lost = min(LOST_BEFORE_LINK, member.datagrams_lost + 1)
            elif not reliable:
                member.datagrams_lost = 0
                if not probe.asked:
                    self._smooth(member, now - probe.started_at)
        self.answered(member, now)

    def _smooth(self, member: KnownMember, round_trip_s: float) -> None:
        if member.round_trip_s is None:
            member.round_trip_s = round_trip_s
        else:
            member.round_trip_s += ROUND_TRIP_WEIGHT * (round_trip_s - member.round_trip_s)

    def on_nack(self, seq: int) -> None:
        """Handles the report of a helper that the target did not answer it."""
        probe = self.by_request.get(seq)
        if probe is not None:
            probe.nacks += 1

    # --- for other peers -------------------------------------------------------------------------------------------

    def relay(self, message: PingReq, target: KnownMember | None, asker: PeerId, now: float) -> None:
        """Pings a member on behalf of another peer."""
        if target is None or len(self.relays) >= RELAYS_MAX:
            self.state.send(asker, Nack(message.seq), reliable=False)
            return
        seq = self._next_seq()
        self.relays[seq] = IndirectPing(asker, message.seq, target.id)
        self.outbox.ping(target, seq, self.record_store.digests_for(target), loses_datagrams(target))
        within_s = min(message.within_ms / 1000, self.state.config.ping_timeout_max_s * 4)
        self.state.timers.at(now + within_s, Due.RELAY, seq)

    def on_relay_timeout(self, seq: int) -> None:
        """Reports that the target of a relayed ping has not answered."""
        relay = self.relays.pop(seq, None)
        if relay is not None:
            self.state.send(relay.asker, Nack(relay.asker_seq), reliable=False)

    # --- dead members ----------------------------------------------------------------------------------------------

    def ping_dead(self, now: float) -> None:
        """Pings a dead member: after a partition it answers, and refutes its death."""
        state = self.state
        state.timers.at(now + state.config.revive_period_s * (0.75 + state.rng.random() / 2), Due.REVIVE)
        for peer in state.table.dead.draw(state.rng, 1):
            member = state.table.members[peer]
            self.outbox.ping(
                member, self._next_seq(), self.record_store.digests_for(member), False, self.claim_on(member)
            )
            if state.rng.random() < 0.1 and not member.linked:
                state.emit(Connect(peer))
