"""The table of failover states: illegal own events raise with the events before them, those of peers change nothing."""

import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.failover_states import (
    LED_HERE,
    TRANSITIONS,
    FailoverState,
    IllegalTransitionError,
    OwnEvent,
    PeerEvent,
)
from meshwit.peer.replication.tracked_job import TrackedJob

TERM = Term(1, 0, PeerId("a"))


def tracked(*events: OwnEvent | PeerEvent) -> TrackedJob:
    """A job to which this has happened."""
    first, *others = events
    job = TrackedJob(first, TERM, 0.0)
    for event in others:
        assert job.on(event)
    return job


def test_every_state_is_reachable_and_in_table():
    reached = {after for events in TRANSITIONS.values() for after in events.values()}
    assert reached == set(FailoverState) == set(TRANSITIONS) - {None}


def test_illegal_transition_raises_with_history():
    job = tracked(OwnEvent.SUBMITTED, OwnEvent.CONCLUDED, OwnEvent.REPLICATED)
    with pytest.raises(IllegalTransitionError) as caught:
        job.on(OwnEvent.RESUMED)
    assert str(caught.value) == "a job that is closed cannot be resumed; before: submitted, concluded, replicated"
    assert job.state is FailoverState.CLOSED


@pytest.mark.parametrize("state", sorted(LED_HERE, key=lambda state: state.value))
def test_leader_ignores_remote_appointment_and_end(state):
    ways = {
        FailoverState.LEADING: [],
        FailoverState.CLOSING: [OwnEvent.CONCLUDED],
        FailoverState.CLOSED: [OwnEvent.CONCLUDED, OwnEvent.REPLICATED],
    }
    job = tracked(OwnEvent.SUBMITTED, *ways[state])
    for event in (PeerEvent.APPOINTED, PeerEvent.DISMISSED, PeerEvent.END_RECORDED, PeerEvent.HOLD_ANNOUNCED):
        assert not job.on(event)
    assert job.state is state


@pytest.mark.parametrize("state", FailoverState)
def test_a_higher_term_ends_every_claim_to_lead(state):
    after = TRANSITIONS[state][PeerEvent.OVERRULED]
    assert after is (FailoverState.STANDBY if state is FailoverState.STANDBY else FailoverState.FOLLOWING)


def test_only_a_standby_takes_over_by_itself():
    assert [state for state, events in TRANSITIONS.items() if OwnEvent.LEASE_ENDED in events] == [FailoverState.STANDBY]


def test_history_keeps_latest_events():
    job = tracked(PeerEvent.ANNOUNCED, *[PeerEvent.APPOINTED] * 50)
    with pytest.raises(IllegalTransitionError) as caught:
        job.on(OwnEvent.CONCLUDED)
    assert str(caught.value).count("appointed") == 6
