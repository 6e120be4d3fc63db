"""Decide when a standby takes over a job, and under which term. Core.

A leader's lease expires `SILENCE_S` after its last heartbeat, or `GRACE_S` after its connection closed. The allowed
silence grows with each takeover, so that a job whose large values stall every leader does not circulate. Standbys
take over in order, `STAGGER_S` apart, so the first is announced before the second starts. A leader at another site
also gets the measured delay of its link, and the time to link again through a relay.
"""

from collections.abc import Iterable, Set

from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.settings import (
    BUSY_S,
    GRACE_S,
    PATIENCE_MAX,
    RELINK_ROUND_TRIPS,
    RELINK_S,
    SILENCE_S,
    STAGGER_S,
    STOP_NOTICE_S,
    WAKE_S,
)
from meshwit.peer.replication.tracked_job import TrackedJob


class Liveness:
    """Reasons to give a silent leader more time.

    Attributes:
        spoke_at: when a peer last sent anything, a piece of a large file included: its heartbeats may wait behind that.
        paths: the last known path to each peer; None at this site.
        woke_at: when this device last woke from sleep.
        parted_at: when the link to a peer ended, until it is known why.
    """

    def __init__(self) -> None:
        self.spoke_at: dict[PeerId, float] = {}
        self.paths: dict[PeerId, NetworkPath | None] = {}
        self.woke_at = float("-inf")
        self.parted_at: dict[PeerId, float] = {}
        self._silent: set[PeerId] = set()

    def note_activity(self, peer: PeerId, now: float) -> None:
        """A peer sent something."""
        self.spoke_at[peer] = now

    def unlinked(self, peer: PeerId, now: float) -> None:
        """The connection to a peer has ended."""
        self.spoke_at.pop(peer, None)
        self.parted_at = {each: at for each, at in self.parted_at.items() if now < at + STOP_NOTICE_S}
        if peer in self._silent:
            self._silent.remove(peer)
        else:
            self.parted_at[peer] = now

    def note_death(self, peer: PeerId, now: float, *, is_linked: bool, has_stopped: bool) -> bool:
        """Whether a peer stopped while in contact. One that fell silent first may have gone on with a job since."""
        was_in_contact = now < self.parted_at.pop(peer, float("-inf")) + STOP_NOTICE_S
        if is_linked:
            was_in_contact = peer not in self._silent
            self._silent.add(peer)
        return has_stopped and was_in_contact

    def overslept(self, jobs: Iterable[TrackedJob], now: float, *, suspended: bool) -> None:
        """Restart leases after this process stalled. Any wait for the network after sleep continues."""
        for job in jobs:
            if suspended or job.lease.heard_at > self.woke_at:
                job.lease.heard_at = now
            if job.lease.left_at is not None:
                job.lease.left_at = now
        if suspended:
            self.woke_at = now


def takeover_due(job: TrackedJob, me: PeerId, linked: Set[PeerId], liveness: Liveness) -> float | None:
    """When this peer takes a job over, if nothing is heard until then; None if it does not stand by."""
    if job.state is not FailoverState.STANDBY:
        return None
    if job.is_behind and job.lease.left_at is None:
        return None  # it cannot take over, and a silent leader may still send the rest
    # A standby that was appointed but not announced before the leader was lost comes after the announced ones.
    ahead = job.standbys[: job.standbys.index(me)] if me in job.standbys else job.standbys
    paths = [liveness.paths.get(peer) for peer in ahead if peer in linked]
    wait = sum(STAGGER_S + (2 * each.round_trip_s if each else 0.0) for each in paths)
    heard_at, left_at = job.lease.heard_at, job.lease.left_at
    spoke_at = min(liveness.spoke_at.get(job.term.leader, heard_at), heard_at + BUSY_S)
    silent = max(heard_at, spoke_at) + SILENCE_S * min(job.term.epoch, PATIENCE_MAX) + wait
    if (path := liveness.paths.get(job.term.leader)) is None:
        due = silent if left_at is None else min(silent, left_at + GRACE_S + wait)
    elif left_at is None:
        due = silent + path.delay_s
    else:
        due = left_at + RELINK_S + RELINK_ROUND_TRIPS * path.round_trip_s + wait
    if heard_at <= liveness.woke_at:
        due = max(due, liveness.woke_at + WAKE_S + wait)
    return due if job.standing.ask_at is None else max(due, job.standing.ask_at)


def next_term(job: TrackedJob, me: PeerId) -> Term:
    """The term under which this peer resumes a job, higher than any it has seen."""
    rank = job.standbys.index(me) + 1 if me in job.standbys else 0
    return Term(max([job.term.epoch, job.standing.rival_epoch, *(epoch for epoch, _ in job.versions)]) + 1, rank, me)
