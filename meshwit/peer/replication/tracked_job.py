"""One job as this peer knows it: its failover state, its term, and where its records are. Core."""

import logging
from collections.abc import Set
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import LeaderNotice, LogId, Term, Versions
from meshwit.peer.replication.electorates import SideStanding
from meshwit.peer.replication.failover_states import (
    LED_HERE,
    TRANSITIONS,
    FailoverState,
    IllegalTransitionError,
    JobEvent,
    OwnEvent,
)

NOBODY: Final[frozenset[PeerId]] = frozenset()
STORY_MAX: Final = 6
"""Number of recent events included in an illegal transition error."""
_log = logging.getLogger(__name__)


class Standby:
    """A standby as its leader knows it.

    Attributes:
        sent: records sent, by log; None until it has said what it has.
        has: records that it has.
        needs_mandate: see `StandbyRefusal`.
    """

    __slots__ = ("has", "needs_mandate", "sent")

    def __init__(self) -> None:
        self.sent: Versions | None = None
        self.has: Versions = {}
        self.needs_mandate = False


class Replicas:
    """Replicas of the log that this peer writes as a job's leader.

    Attributes:
        standbys: peers that hold or are receiving a copy.
        refused: peers that cannot stand by, and why.
        stored: records on the local disk.
        durable: records reported as durable.
        unwritable: disk writes fail, so only the standbys' copies count.
        unpreferred: the peers that were ever appointed without being preferred.
    """

    __slots__ = ("durable", "refused", "standbys", "stored", "unpreferred", "unwritable")

    def __init__(self) -> None:
        self.standbys: dict[PeerId, Standby] = {}
        self.refused: dict[PeerId, str] = {}
        self.stored = self.durable = 0
        self.unwritable = False
        self.unpreferred = NOBODY


class Lease:
    """The leader as a follower sees it.

    Attributes:
        heard_at: when it was last heard.
        left_at: when the connection to it ended; None while there is one.
        confirmed: it said itself, on this connection, that it leads.
        took_over: it took the job over and wants to know what workers hold.
    """

    __slots__ = ("confirmed", "heard_at", "left_at", "took_over")

    def __init__(self, now: float, *, took_over: bool = False, linked: bool = True) -> None:
        self.heard_at = now
        self.left_at = None if linked else now
        self.confirmed = False
        self.took_over = took_over


class TrackedJob:
    """A job's failover state, changed by `on`.

    Attributes:
        versions: locally stored records per log, including this peer's.
        coming: the same, including pending writes.
        needed: the log and the count of its records up to which this standby must catch up, if it was appointed late.
        standbys: in takeover order.
        standbys_wanted: the submitter's request, if this peer has led the job.
        origin: the job's start time on this peer's clock.
        lease: the leader's lease, if another peer leads.
        replicas: copies of the local log, if this peer leads.
        outcome: the final state, or HELD; None while running.
        rumoured_end: an outcome reported by a peer, whose record has not arrived.
        offered: records that other peers had when last gathered.
        cancelled: its leader reported it cancelled, so the next leader only finalizes it.
        parted: disconnected standbys and leaders, which may resume it or report another outcome.
        standing: its electorate, and this peer's side of a split.
    """

    __slots__ = (
        "_story",
        "cancelled",
        "coming",
        "lease",
        "needed",
        "offered",
        "origin",
        "outcome",
        "parted",
        "replicas",
        "rumoured_end",
        "standbys",
        "standbys_wanted",
        "standing",
        "state",
        "term",
        "versions",
    )

    def __init__(self, event: JobEvent, term: Term, now: float) -> None:
        self.state = TRANSITIONS[None][event]
        self.term = term
        self.standbys: tuple[PeerId, ...] = ()
        self.standbys_wanted = 0
        self.versions: Versions = {}
        self.coming: Versions = {}
        self.needed: tuple[LogId, int] | None = None
        self.origin = now
        self.lease = Lease(now)
        self.replicas = Replicas()
        self.outcome: JobState | None = None
        self.rumoured_end: JobState | None = None
        self.offered: Versions | None = None
        self.cancelled = False
        self.parted = NOBODY
        self.standing = SideStanding()
        self._story: tuple[JobEvent, ...] = (event,)

    def on(self, event: JobEvent) -> bool:
        """Apply an event. Return False for a remote event that is invalid in this state.

        Raises:
            IllegalTransitionError: a local event is invalid in this state.
        """
        after = TRANSITIONS[self.state].get(event)
        if after is None:
            story = ", ".join(each.value for each in self._story)
            if isinstance(event, OwnEvent):
                raise IllegalTransitionError(
                    f"a job that is {self.state.value} cannot be {event.value}; before: {story}"
                )
            _log.debug("ignored for a job that is %s: %s; before: %s", self.state.value, event.value, story)
            return False
        self.state = after
        self._story = (*self._story[1 - STORY_MAX :], event)
        return True

    @property
    def is_led_here(self) -> bool:
        """True if this peer is the leader, also after the outcome."""
        return self.state in LED_HERE

    @property
    def is_led(self) -> bool:
        """True if it has a known active leader."""
        if self.state in (FailoverState.FOLLOWING, FailoverState.STANDBY):
            return self.lease.confirmed and self.lease.left_at is None
        return self.state is FailoverState.LEADING

    @property
    def is_behind(self) -> bool:
        """True if this standby still lacks records from before its appointment. A leader sends the logs in order."""
        return self.needed is not None and not any(
            count and (log, count) >= self.needed for log, count in self.versions.items()
        )

    @property
    def is_over(self) -> bool:
        """True if it has its outcome; a held job has none."""
        return self.outcome not in (None, JobState.HELD)

    @property
    def end(self) -> JobState | None:
        """The outcome as recorded here, or as another peer named it."""
        return self.outcome or self.rumoured_end

    @property
    def is_storing_end(self) -> bool:
        """True if it has ended, and the record of that is on its way to the disk of this peer or of its standbys."""
        is_announced = self.state is FailoverState.STANDBY and self.rumoured_end not in (None, JobState.HELD)
        return is_announced or self.state is FailoverState.CLOSING

    @property
    def has_ended_elsewhere(self) -> bool:
        """True if a reachable peer has its end records, missing here due to a full disk or large files. Resuming
        would overwrite that outcome."""
        lacks = any(count > self.versions.get(log, 0) for log, count in (self.offered or {}).items())
        return lacks and not self.is_over and self.rumoured_end not in (None, JobState.HELD)

    @property
    def is_timed(self) -> bool:
        """True if heartbeats are sent or expected."""
        return self.state in (FailoverState.STANDBY, FailoverState.LEADING, FailoverState.CLOSING)

    @property
    def is_idle(self) -> bool:
        """True if this peer neither leads it nor stands by."""
        return not self.is_led_here and self.state is not FailoverState.STANDBY

    @property
    def needs_heartbeats(self) -> bool:
        """True while standbys need heartbeats: until the job has ended and they have all of its records."""
        if self.state not in (FailoverState.LEADING, FailoverState.CLOSING) or not self.replicas.standbys:
            return False
        return self.state is FailoverState.LEADING or not self.all_durable

    @property
    def all_durable(self) -> bool:
        """True if the whole local log is durable."""
        return self.replicas.durable == self.versions.get(self.term.log, 0)

    @property
    def safe_count(self) -> int:
        """Number of local log records that are at all standbys and, if it is writable, on disk."""
        own = self.term.log
        counts = [standby.has.get(own, 0) for standby in self.replicas.standbys.values()]
        counts += [] if self.replicas.unwritable else [self.replicas.stored]
        return min(min(counts, default=0), self.versions[own])

    def notice(self, job: str, me: PeerId, *, took_over: bool = False) -> LeaderNotice:
        """The message that names the job's leader, as far as this peer knows."""
        left = not self.is_led_here and (self.term.leader == me or not (self.lease.confirmed or self.end))
        own = self.standing.electorate
        is_current = self.is_led_here or (own is not None and own.term == self.term)
        electorate = own if is_current else self.standing.announced
        return LeaderNotice(job, self.term, list(self.standbys), took_over, self.end, left, electorate)

    def check(self, me: PeerId, linked: Set[PeerId]) -> None:
        """Invariants of the states."""
        assert not self.is_led_here or self.term.leader == me
        assert self.state is not FailoverState.STANDBY or self.term.leader != me
        assert self.is_led_here or not self.replicas.standbys
        assert set(self.replicas.standbys) <= linked
        assert self.replicas.durable <= self.versions.get(self.term.log, 0) or not self.is_led_here
        concluded = self.state in (FailoverState.CLOSING, FailoverState.CLOSED, FailoverState.ENDED)
        assert self.is_over == concluded
        assert self.state is not FailoverState.HELD or self.outcome is JobState.HELD
