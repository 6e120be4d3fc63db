"""Decides which members are alive, suspected, dead or gone: weighs claims, gives suspects time, refutes accusations.

A claim with a higher incarnation overrides; at equal incarnations LEFT overrides DEAD overrides SUSPECT overrides
ALIVE. Only a member raises its own incarnation. These rules are ours, beyond SWIM and Lifeguard:

- No peer declares another dead by the clock alone: one of its own probes must have failed since the suspicion.
- A member that answered this peer lately does not become suspect or dead by others' claims: it is warned, and refutes.
- A member at another site is alive while its link is: probes can wait behind data for many seconds.
- A linked member whose operating system acknowledges pings is late, not dead, for up to `late_s`.
- A closed connection followed by a refused one means death at once.
"""

import math
from typing import Final

from meshwit.gossip.effects import (
    Connect,
    DeathReason,
    MemberDied,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberSuspected,
)
from meshwit.gossip.members import KnownMember, MemberState
from meshwit.gossip.messages import NUMBER_MAX, MemberClaim, id_of, raw_of
from meshwit.gossip.outbox import Outbox
from meshwit.gossip.probing import Prober
from meshwit.gossip.shared_state import SharedState
from meshwit.gossip.timers import Due
from meshwit.model.ids import PeerId

EARLY_CLAIMS_MAX: Final = 1024
LEAP_MAX: Final = 2**40
"""How far an incarnation may exceed all known ones (35 years in milliseconds); honest peers stay below this."""


class FailureDetector:
    """Weighs claims and evidence about members."""

    def __init__(self, state: SharedState, outbox: Outbox, prober: Prober) -> None:
        self.state = state
        self.outbox = outbox
        self.prober = prober
        self.suspicions: dict[PeerId, Suspicion] = {}
        self.early_claims: dict[bytes, MemberClaim] = {}
        self._strangers = 0.0
        self._strangers_at = 0.0
        prober.failed = self.probe_failed
        prober.answered = self.answered
        prober.claim_on = self.claim_on

    # --- own claims ------------------------------------------------------------------------------------------------

    def claim_on(self, member: KnownMember) -> MemberClaim | None:
        """The claim that a member must hear so that it can refute it; None while it counts as alive."""
        if member.state is MemberState.ALIVE:
            return None
        return self.claim_of(member)

    def claim_of(self, member: KnownMember) -> MemberClaim:
        """A member's state as seen by this peer."""
        by = self.state.raw if member.state is MemberState.SUSPECT else b""
        return MemberClaim(member.raw, int(member.state), member.incarnation, by)

    def _spread(self, claim: MemberClaim, now: float, reported_by: PeerId | None = None) -> None:
        self.state.rumors.add(("", id_of(claim.subject)), claim, True, reported_by)
        self.outbox.start_pushing(now)

    # --- claims ----------------------------------------------------------------------------------------------------

    def evaluate_claim(self, claim: MemberClaim, sender: PeerId, now: float, synced: bool = False) -> None:
        """Weighs a claim.

        Args:
            synced: the claim comes from a comparison of digests, so it may be old: a death then counts as a suspicion
                only.
        """
        state = self.state
        subject = id_of(claim.subject)
        if subject == state.me:
            self._refute(claim, sender, now)
            return
        member = state.table.members.get(subject)
        if member is None:
            if (
                self._store_early_claim(claim)
                and claim.state >= MemberState.DEAD
                and not synced
                and self._may_forward_death(now)
            ):
                self._spread(claim, now, sender)
            return
        ceiling = max(member.incarnation, state.wall_ms(now)) + LEAP_MAX
        if claim.incarnation > ceiling:
            state.misbehaved(sender, f"an incarnation {claim.incarnation} of {subject}")
            return
        if (claim.incarnation, claim.state) == (member.incarnation, member.state):
            state.rumors.mark_known(("", subject), sender)
            if member.state is MemberState.SUSPECT and claim.by:
                self._confirm(member, id_of(claim.by) if len(claim.by) == len(claim.subject) else sender, now)
            return
        if (claim.incarnation, claim.state) < (member.incarnation, member.state):
            if sender == subject and member.state is not MemberState.ALIVE and claim.state == MemberState.ALIVE:
                self.outbox.send_claims(subject, [self.claim_of(member)])
            return
        match MemberState(claim.state):
            case MemberState.ALIVE:
                self._mark_alive(member, claim, sender, now)
            case MemberState.SUSPECT:
                by = id_of(claim.by) if len(claim.by) == len(claim.subject) else sender
                self._evaluate_suspicion(member, claim, by, sender, now)
            case MemberState.DEAD:
                self._evaluate_death(member, claim, sender, now, synced)
            case MemberState.LEFT:
                member.incarnation = claim.incarnation
                self._mark_left(member, now, sender)

    def _may_forward_death(self, now: float) -> bool:
        """True if another death of a peer out of view may be passed on, to those that have it in view."""
        rate = self.state.config.strangers_per_s
        self._strangers = min(4 * rate, self._strangers + (now - self._strangers_at) * rate)
        self._strangers_at = now
        if self._strangers < 1:
            return False
        self._strangers -= 1
        return True

    def _store_early_claim(self, claim: MemberClaim) -> bool:
        """Stores a claim about a peer that is not in view; True if it is new."""
        stored = self.early_claims.get(claim.subject)
        if stored is None or (stored.incarnation, stored.state) < (claim.incarnation, claim.state):
            self.early_claims.pop(claim.subject, None)
            self.early_claims[claim.subject] = claim
            if len(self.early_claims) > EARLY_CLAIMS_MAX:
                del self.early_claims[next(iter(self.early_claims))]
            return True
        return False

    def _refute(self, claim: MemberClaim, sender: PeerId, now: float) -> None:
        """Refutes a claim about this peer: raises its incarnation above the claim's, and notifies the sender first."""
        state = self.state
        if claim.incarnation > max(state.incarnation, state.wall_ms(now)) + LEAP_MAX:
            state.misbehaved(sender, f"an incarnation {claim.incarnation} of ours")
            return
        alive = claim.state == MemberState.ALIVE
        if state.left or claim.incarnation < state.incarnation or (alive and claim.incarnation == state.incarnation):
            if not alive and not state.left:
                self.outbox.send_claims(sender, [state.own_claim(MemberState.ALIVE)])
            return
        state.incarnation = min(NUMBER_MAX, claim.incarnation + 1)
        if not alive:
            state.awareness = min(state.config.awareness_max, state.awareness + 1)
        own = state.own_claim(MemberState.ALIVE)
        self._spread(own, now)
        self.outbox.send_claims(sender, [own])
        by = id_of(claim.by) if len(claim.by) == len(claim.subject) else sender
        if by not in (sender, state.me) and by in state.table.members:
            self.outbox.send_claims(by, [own])

    # --- alive -----------------------------------------------------------------------------------------------------

    def joined(self, peer: PeerId, raw: bytes, now: float) -> KnownMember | None:
        """Handles a valid `member` record: adds the member, unless the view is full of nearer ones."""
        state = self.state
        claim = self.early_claims.pop(raw, None)
        if peer == state.me or not state.table.wants(raw):
            return None
        member = state.table.add(peer, raw, 0 if claim is None else claim.incarnation, now)
        if claim is not None and claim.state >= MemberState.DEAD:
            member.died_at = now
            state.table.set_state(member, MemberState(claim.state))
            return member
        state.emit(MemberJoined(peer))
        for other in state.table.excess_members():
            self.forget(other)
        return member

    def forget(self, member: KnownMember) -> None:
        """Removes a member from view."""
        self._clear(member)
        self.prober.drop(member.id)
        self.state.table.remove(member.id)
        self.state.emit(MemberForgotten(member.id))

    def _mark_alive(self, member: KnownMember, claim: MemberClaim, sender: PeerId, now: float) -> None:
        was = member.state
        member.incarnation = claim.incarnation
        if was is MemberState.SUSPECT:
            self.state.count_false_alarms(1, now)
            self._clear(member)
        if was is not MemberState.ALIVE:
            self.state.table.set_state(member, MemberState.ALIVE)
            self.state.emit(MemberRecovered(member.id))
        if sender == member.id:
            member.answered_at = now
        if was >= MemberState.DEAD:
            self._on_return(member, now)
        self._spread(claim, now, sender)

    def _on_return(self, member: KnownMember, now: float) -> None:
        """Handles a returned member: a few of all members request its newer records, or this peer does if it was away
        itself."""
        if self._is_verifier():
            self.prober.probe(member, now)  # the answer brings its newer records
        if not self.state.returned:
            self.state.timers.at(now + self.state.config.sync_join_s, Due.REPAIR_HINT)
        self.state.returned[member.id] = None

    def answered(self, member: KnownMember, now: float) -> None:
        """Handles an answer, direct or through another peer: it ends a suspicion."""
        member.answered_at = now
        if member.state is MemberState.SUSPECT:
            self.state.count_false_alarms(1, now)
            self._clear(member)
            self.state.table.set_state(member, MemberState.ALIVE)
            self.state.emit(MemberRecovered(member.id))

    def _clear(self, member: KnownMember) -> None:
        if self.suspicions.pop(member.id, None) is not None:
            rumor = self.state.rumors.get(("", member.id))
            if isinstance(rumor, MemberClaim) and rumor.state == MemberState.SUSPECT:
                self.state.rumors.drop(("", member.id))

    # --- suspected -------------------------------------------------------------------------------------------------

    def _evaluate_suspicion(
        self, member: KnownMember, claim: MemberClaim, by: PeerId, sender: PeerId, now: float
    ) -> None:
        fresh_s = self.state.config.fresh_s * (1 + self.state.caution)
        member.incarnation = max(member.incarnation, claim.incarnation)
        if member.vouched or now - member.answered_at < fresh_s:
            self.outbox.send_claims(member.id, [claim])
            return
        self._suspect(member, by, now)
        self._spread(claim, now, sender)

    def _suspect(self, member: KnownMember, by: PeerId, now: float) -> Suspicion:
        """Starts a suspicion, and probes the member if this peer is one of the few verifiers."""
        state, config = self.state, self.state.config
        present = len(state.table)
        suspicion = Suspicion(now, min(config.confirmations, present - 1))
        self.suspicions[member.id] = suspicion
        if by != member.id:
            suspicion.accusers.add(by)
        state.table.set_state(member, MemberState.SUSPECT)
        state.emit(MemberSuspected(member.id, by))
        self._schedule(member, suspicion)
        if by != state.me and self._is_verifier():
            self.prober.probe(member, now)
        return suspicion

    def _is_verifier(self) -> bool:
        """True if this peer is one of the few that check at once a claim that all have received."""
        present, verifiers = len(self.state.table), self.state.config.verifiers
        return present <= verifiers or self.state.rng.random() < verifiers / present

    def _schedule(self, member: KnownMember, suspicion: Suspicion) -> None:
        config = self.state.config
        scale = max(1.0, math.log10(len(self.state.table) + 1)) * self.state.patience
        length_s = suspicion.suspicion_timeout_s(config.suspicion_min_s * scale, config.suspicion_max_s * scale)
        until = suspicion.started_at + length_s
        if until < suspicion.until:
            suspicion.until = until
            self.state.timers.at(until, Due.VERDICT, member.id)

    def _confirm(self, member: KnownMember, by: PeerId, now: float) -> None:
        suspicion = self.suspicions.get(member.id)
        if suspicion is None or by in suspicion.accusers or len(suspicion.accusers) > suspicion.quorum:
            return
        suspicion.accusers.add(by)
        self._schedule(member, suspicion)
        if by != self.state.me:
            self._spread(MemberClaim(member.raw, MemberState.SUSPECT, member.incarnation, raw_of(by)), now, by)

    def probe_failed(self, member: KnownMember, now: float) -> None:
        """Handles a failed probe by this peer."""
        suspicion = self.suspicions.get(member.id)
        first = suspicion is None or not suspicion.failed
        if suspicion is None:
            suspicion = self._suspect(member, self.state.me, now)
        suspicion.failed = True
        if first:
            claim = MemberClaim(member.raw, MemberState.SUSPECT, member.incarnation, self.state.raw)
            suspicion.accusers.add(self.state.me)
            self._schedule(member, suspicion)
            self._spread(claim, now)
            self.outbox.send_claims(member.id, [claim])
            if member.linked or len(suspicion.accusers) == 1 or not self.state.caution:  # a dial adds to its load
                self.outbox.send_claims(member.id, [claim], reliable=True)
        if now >= suspicion.until:
            self._mark_dead(member, DeathReason.UNRESPONSIVE, now)
        else:
            self.prober.probe(member, now)

    def decide(self, peer: PeerId, now: float) -> None:
        """Handle a suspicion timeout."""
        suspicion = self.suspicions.get(peer)
        member = self.state.table.members.get(peer)
        if suspicion is None or member is None or now < suspicion.until:
            return
        if suspicion.failed and not member.vouched:
            self._mark_dead(member, DeathReason.UNRESPONSIVE, now)
        else:
            self.prober.probe(member, now)

    # --- dead and gone ---------------------------------------------------------------------------------------------

    def _evaluate_death(
        self, member: KnownMember, claim: MemberClaim, sender: PeerId, now: float, synced: bool
    ) -> None:
        """Handles the claim that a member is dead: believed, unless the member answered lately."""
        why = DeathReason(claim.why) if claim.why else DeathReason.UNRESPONSIVE
        config = self.state.config
        lately = now - member.answered_at < (config.fresh_s if why is DeathReason.REFUSED else config.belief_s)
        is_contested = synced or member.vouched or (lately and (member.linked or why is DeathReason.UNRESPONSIVE))
        if member.state is MemberState.ALIVE and is_contested:
            member.incarnation = max(member.incarnation, claim.incarnation)
            self.outbox.send_claims(member.id, [claim])
            self.prober.probe(member, now)
            return
        member.incarnation = claim.incarnation
        if why is DeathReason.REFUSED or not member.present:
            self._mark_dead(member, why, now, sender)
            return
        # A restored link delivers old claims: no member dies by a claim without a suspicion before it.
        suspicion = self.suspicions.get(member.id) or self._suspect(member, sender, now)
        can_check = self.state.ack_age_s(member.id) is not None  # the sender may not know that it is only late
        if suspicion.failed or (
            now - suspicion.started_at >= (1 + self.state.caution) * config.suspicion_min_s / 2 and not can_check
        ):
            self._mark_dead(member, why, now, sender)
        else:
            suspicion.certain = True
            self._schedule(member, suspicion)

    def _mark_dead(self, member: KnownMember, why: DeathReason, now: float, reported_by: PeerId | None = None) -> None:
        self._end(member, MemberState.DEAD, now)
        self.state.emit(MemberDied(member.id, why))
        self._spread(MemberClaim(member.raw, MemberState.DEAD, member.incarnation, b"", int(why)), now, reported_by)

    def _mark_left(self, member: KnownMember, now: float, reported_by: PeerId | None = None) -> None:
        was_present = member.present
        self._end(member, MemberState.LEFT, now)
        if was_present:
            self.state.emit(MemberLeft(member.id))
        self._spread(MemberClaim(member.raw, MemberState.LEFT, member.incarnation), now, reported_by)

    def _end(self, member: KnownMember, state: MemberState, now: float) -> None:
        self._clear(member)
        self.prober.drop(member.id)
        member.died_at = now
        self.state.table.set_state(member, state)
        for topic in [each for each in member.records if each != "member"]:
            self.state.rumors.drop((member.id, topic))
            del member.records[topic]
        self.state.rumors.drop((member.id, "member"))
        member.digest = None
        for other in self.state.table.oldest_tombstones():
            self.forget(other)

    # --- evidence --------------------------------------------------------------------------------------------------

    def closed(self, member: KnownMember, now: float) -> None:
        """Handles a link that ended without goodbye."""
        member.closed_at = now
        if not member.present:
            return
        if member.state is MemberState.ALIVE:
            self._suspect(member, self.state.me, now)
            self.suspicions[member.id].accusers.clear()
        self.state.emit(Connect(member.id))
        self.prober.probe(member, now)

    def refused(self, member: KnownMember, now: float) -> None:
        """Handles a refused connection. It means death if the member was linked and has not answered since."""
        if not member.present:
            return
        if member.closed_at > member.answered_at:
            self._mark_dead(member, DeathReason.REFUSED, now)
        else:
            self.prober.probe(member, now)

    def goodbye(self, member: KnownMember, now: float) -> None:
        """Handles the goodbye of a member."""
        if member.state is not MemberState.LEFT:
            self._mark_left(member, now)

    def postpone(self, by_s: float) -> None:
        """Extends all suspicions by the time in which this peer did not run: suspects could not refute them."""
        for suspicion in self.suspicions.values():
            suspicion.until += by_s
            suspicion.started_at += by_s


class Suspicion:
    """The suspicion against one member.

    Attributes:
        failed: a probe by this peer has failed since.
        certain: another peer has already declared the member dead.
        until: time of the decision; a timer that fires earlier is outdated.
    """

    __slots__ = ("accusers", "certain", "failed", "quorum", "started_at", "until")

    def __init__(self, started_at: float, quorum: int) -> None:
        self.started_at = started_at
        self.quorum = quorum
        self.accusers: set[PeerId] = set()
        self.failed = False
        self.certain = False
        self.until = math.inf

    def suspicion_timeout_s(self, least_s: float, most_s: float) -> float:
        """Seconds that the suspect has (Lifeguard, section IV-B): the more accusers, the fewer."""
        if self.certain:
            return least_s
        if self.quorum < 1:
            return (least_s + most_s) / 2
        confirmed = max(0, len(self.accusers) - 1)
        share = math.log(confirmed + 1) / math.log(self.quorum + 1)
        return max(least_s, most_s - (most_s - least_s) * share)
