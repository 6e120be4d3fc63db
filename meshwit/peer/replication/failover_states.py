"""The failover state machine of one job on one peer. Core.

A leader writes the job's log and appoints standbys, which hold copies. Heartbeats renew the lease that each standby
grants the leader. When the lease expires, the first standby takes over with the next term. If two leaders meet, the
higher term wins: the other steps down and hands over records only it has. A finished job stays with its leader until
all standbys have the full log.

`TRANSITIONS` defines the whole machine. An `OwnEvent` comes from local code, so an unexpected one raises
`IllegalTransitionError`. A `PeerEvent` comes from another peer, so an unexpected one is ignored: messages race.
"""

import enum
from typing import Final


class FailoverState(enum.Enum):
    """One job as one peer sees it."""

    FOLLOWING = "following"
    """Another peer leads it."""
    STANDBY = "standby"
    """This peer holds its log and watches the leader's lease."""
    LEADING = "leading"
    """This peer leads it."""
    CLOSING = "closing"
    """Finished under this leader, but not yet fully on disk or at the standbys."""
    CLOSED = "closed"
    """Finished under this leader, and fully on disk and at the standbys."""
    ENDED = "ended"
    """Finished under another leader, or this one before a restart; the outcome record is stored here."""
    STORED = "stored"
    """Found on disk; no leader is known."""
    GATHERING = "gathering"
    """All peers are asked for their records: it is about to be resumed here."""
    HELD = "held"
    """Waiting for a user's decision."""


class OwnEvent(enum.Enum):
    """Caused by this peer: its owner, its disk, its clock."""

    SUBMITTED = "submitted"
    FOUND = "found on disk"
    FOUND_ENDED = "found on disk with its outcome"
    GATHERED = "gathered"
    RESUMED = "resumed"
    REOPENED = "reopened"
    """A user resumes a failed job from before its failure."""
    LEASE_ENDED = "lease ended"
    LEFT_BEHIND = "left behind"
    """The leader was lost before this standby had caught up."""
    CONCLUDED = "concluded"
    QUESTIONED = "stopped with a question"
    REPLICATED = "replicated"
    REFUSED = "refused by the disk"


class PeerEvent(enum.Enum):
    """Caused by a message of another peer."""

    ANNOUNCED = "announced"
    """Its leader says that it leads; or a peer names a job that is new here."""
    OVERRULED = "overruled by a higher term"
    APPOINTED = "appointed as a standby"
    DISMISSED = "dismissed as a standby"
    END_RECORDED = "end recorded"
    """Its outcome record has arrived."""
    HOLD_ANNOUNCED = "hold announced"


type JobEvent = OwnEvent | PeerEvent

_BY_OTHERS: Final[dict[JobEvent, FailoverState]] = {
    PeerEvent.ANNOUNCED: FailoverState.FOLLOWING,
    PeerEvent.OVERRULED: FailoverState.FOLLOWING,
    PeerEvent.APPOINTED: FailoverState.STANDBY,
    PeerEvent.END_RECORDED: FailoverState.ENDED,
    PeerEvent.HOLD_ANNOUNCED: FailoverState.HELD,
    OwnEvent.GATHERED: FailoverState.GATHERING,
    OwnEvent.RESUMED: FailoverState.LEADING,
}
"""Transitions of a job that this peer neither leads nor stands by for."""

TRANSITIONS: Final[dict[FailoverState | None, dict[JobEvent, FailoverState]]] = {
    None: {
        OwnEvent.SUBMITTED: FailoverState.LEADING,
        OwnEvent.FOUND: FailoverState.STORED,
        OwnEvent.FOUND_ENDED: FailoverState.ENDED,
        PeerEvent.ANNOUNCED: FailoverState.FOLLOWING,
    },
    FailoverState.FOLLOWING: _BY_OTHERS,
    FailoverState.STORED: _BY_OTHERS,
    # It is being resumed here because it is held; that leader's records are still needed.
    FailoverState.GATHERING: {**_BY_OTHERS, PeerEvent.HOLD_ANNOUNCED: FailoverState.GATHERING},
    FailoverState.HELD: {
        **_BY_OTHERS,
        PeerEvent.ANNOUNCED: FailoverState.HELD,
        PeerEvent.APPOINTED: FailoverState.HELD,
    },
    FailoverState.STANDBY: {
        PeerEvent.ANNOUNCED: FailoverState.STANDBY,
        PeerEvent.OVERRULED: FailoverState.STANDBY,
        PeerEvent.APPOINTED: FailoverState.STANDBY,
        PeerEvent.DISMISSED: FailoverState.FOLLOWING,
        PeerEvent.END_RECORDED: FailoverState.ENDED,
        PeerEvent.HOLD_ANNOUNCED: FailoverState.HELD,
        OwnEvent.REFUSED: FailoverState.FOLLOWING,
        OwnEvent.RESUMED: FailoverState.LEADING,
        OwnEvent.LEASE_ENDED: FailoverState.LEADING,
        OwnEvent.LEFT_BEHIND: FailoverState.FOLLOWING,
    },
    FailoverState.LEADING: {
        PeerEvent.OVERRULED: FailoverState.FOLLOWING,
        OwnEvent.CONCLUDED: FailoverState.CLOSING,
        OwnEvent.QUESTIONED: FailoverState.HELD,
    },
    FailoverState.CLOSING: {
        PeerEvent.OVERRULED: FailoverState.FOLLOWING,
        OwnEvent.REPLICATED: FailoverState.CLOSED,
    },
    FailoverState.CLOSED: {
        PeerEvent.OVERRULED: FailoverState.FOLLOWING,
        OwnEvent.REOPENED: FailoverState.LEADING,
    },
    FailoverState.ENDED: {
        PeerEvent.ANNOUNCED: FailoverState.ENDED,
        PeerEvent.OVERRULED: FailoverState.FOLLOWING,
        PeerEvent.APPOINTED: FailoverState.ENDED,
        PeerEvent.END_RECORDED: FailoverState.ENDED,
        OwnEvent.REOPENED: FailoverState.LEADING,
    },
}
"""The next state for each state and event. None is the state of an unknown job."""

LED_HERE: Final = frozenset({FailoverState.LEADING, FailoverState.CLOSING, FailoverState.CLOSED})
"""States in which this peer is the leader."""


class IllegalTransitionError(Exception):
    """Local code requested an invalid transition: a bug in meshwit."""
