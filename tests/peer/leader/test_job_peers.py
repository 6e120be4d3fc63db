"""A job over several peers that come, go, freeze, refuse and fail, as dialogues in virtual time."""

import pytest
from leader_harness import GIB, LeaderHarness, grid, peer
from msgspec.structs import replace
from test_job_leader import kinds

from meshwit import events
from meshwit.model.ids import PeerId
from meshwit.peer.leader.progress.explanations import explain
from meshwit.peer.leader.steps.dispatcher import FEW_WORKERS, LARGE_HEARTBEAT_S
from meshwit.peer.leader.steps.retries import LOSSES_MAX
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.sched.rate_model import RatePrior

TWO = {"here": 1, "den": 1}
DOUBLES = [0, 2, 4, 6, 8, 10, 12, 14]


def left_out(job: LeaderHarness) -> dict[str, str]:
    """The peers that the latest event says are left out, and why."""
    return job.events_of(events.PeersLeftOut)[-1].peers


# --- who comes, goes and freezes ---------------------------------------------------------------------------------


@pytest.mark.parametrize("strategy", ["Adaptive", "Queued"])
def test_a_peer_that_joins_in_mid_step_gets_items(strategy):
    job = LeaderHarness(grid(8, strategy=strategy), slots=1)
    job.ends(0, seconds=1.0)
    job.joins("den")
    assert job.holds("den")
    assert ("den", 1) in job.openings
    assert job.works().variables == {"ys": DOUBLES}
    assert job.events_of(events.Progressed)[-1].peers.keys() == {"here", "den"}


def test_balanced_step_includes_new_peer():
    job = LeaderHarness(grid(8), slots=1)
    job.begins(job.takes()[0])
    job.now = 1.0
    job.ends(0, seconds=1.0)
    job.joins("den")
    job.answers({"here": [1]})
    assert job.holds("den")
    assert job.works().variables == {"ys": DOUBLES}


def test_only_unfinished_items_of_lost_peer_rerun():
    job = LeaderHarness(grid(8), workers=TWO)
    mine, theirs = job.holds("here"), job.holds("den")
    assert sorted(mine + theirs) == list(range(8)) and mine and theirs
    job.ends(theirs[0], at="den")
    job.takes()
    job.leaves("den")
    job.ends(*mine)
    assert job.holds("here") == theirs[1:]
    assert job.works().variables == {"ys": DOUBLES}
    assert job.events_of(events.Progressed)[-1].peers == {"here": 7, "den": 1}
    assert job.ended_steps == [(1, False)], "nobody tells a peer that is gone"


def test_a_peer_that_rejoins_gets_the_step_again():
    job = LeaderHarness(grid(8, strategy="Queued"), workers=TWO)
    job.leaves("den")
    job.joins("den")
    assert job.openings.count(("den", 1)) == 2
    assert job.works().variables == {"ys": DOUBLES}


def test_a_step_without_peers_waits_for_one():
    job = LeaderHarness(grid(8), workers=[peer("den")])
    job.leaves("den")
    assert job.state == "running"
    job.joins("attic")
    assert job.works().variables == {"ys": DOUBLES}


def test_late_result_of_frozen_peer_counts_once():
    job = LeaderHarness(grid(4), workers=TWO)
    theirs = job.takes("den")
    job.begins(theirs[0])
    stuck = theirs[0].numbers[0]
    mine = job.holds("here")
    job.beats("here", until=0.9)
    job.ends(*mine)
    assert stuck not in job.holds("here")
    job.beats("here", until=1.3)
    assert stuck in job.holds("here")
    job.ends(stuck, at="den")
    assert ("here", stuck) in job.dropped
    job.ends(stuck)
    assert job.works().variables == {"ys": [0, 2, 4, 6]}
    assert sum(job.events_of(events.Progressed)[-1].peers.values()) == 4


def test_a_large_step_allows_for_its_rarer_heartbeats():
    others = [f"node{number}" for number in range(FEW_WORKERS)]
    job = LeaderHarness(grid(FEW_WORKERS + 2), workers=TWO | dict.fromkeys(others, 1))
    (batch,) = job.takes("den")
    job.begins(batch)
    stuck, healthy = batch.numbers[0], ["here", *others]
    job.beats(*healthy, until=1.5 * LARGE_HEARTBEAT_S)
    job.ends(*job.holds("here"))
    assert not any(stuck in job.holds(name) for name in healthy)
    job.beats(*healthy, until=2.3 * LARGE_HEARTBEAT_S)
    assert any(stuck in job.holds(name) for name in healthy)


def test_a_peer_with_heartbeats_keeps_its_items():
    job = LeaderHarness("Int:n = Lab.Double(21);", workers=[peer("den"), peer("attic")])
    (batch,) = job.takes()
    job.begins(batch)
    job.beats("den", "attic", until=60.0)
    assert job.takes() == []
    job.returns(batch)
    assert job.variables == {"n": 42}


def test_results_of_one_item_from_two_peers_count_once():
    job = LeaderHarness(grid(4), workers=TWO)
    number = job.holds("den")[0]
    job.ends(number, at="den")
    job.ends(number)
    job.ends(number, number, at="den")
    job.works()
    assert job.variables == {"ys": [0, 2, 4, 6]}
    last = job.events_of(events.Progressed)[-1]
    assert (last.done, sum(last.peers.values())) == (4, 4)


def test_an_item_named_twice_in_one_message_counts_once():
    job = LeaderHarness(grid(4), slots=1)
    job.ends(0, 0, 1, 1)
    assert job.state == "running"
    assert job.works().variables == {"ys": [0, 2, 4, 6]}


@pytest.mark.parametrize("worker", [False, True], ids=["a stranger", "a worker that was given nothing"])
def test_reports_from_unassigned_peer_are_ignored(worker):
    job = LeaderHarness(grid(4), workers=[peer("here"), peer("den", 0)] if worker else [peer("here")])
    held = job.holds("here")
    reported, given, den = len(job.events), len(job.given), PeerId("den")
    job.ends(*range(4), at="den", printed={0: "hello"})
    job.ends(*range(4), at="den", failing={0: "no"}, kind="killed")
    job.apply(job.leader.begun(1, den, range(8), 0.0))
    job.apply(job.leader.given_back(1, den, [*held, 99], 0.0))
    job.apply(job.leader.worker_died(1, den, 3, "killed by signal 9", 0.0))
    assert (len(job.events), len(job.given), job.holds("here")) == (reported, given, held)
    if not worker:
        job.apply(job.leader.granted(1, den, 8, 0.0))
        job.apply(job.leader.refused(1, den, "no", 0.0))
        assert (len(job.events), len(job.given), job.holds("here")) == (reported, given, held)
    assert job.works().variables == {"ys": DOUBLES[:4]}
    assert job.events_of(events.Progressed)[-1].peers.keys() == {"here"}


def test_the_last_results_of_a_peer_that_has_left_still_count():
    job = LeaderHarness(grid(2), workers=TWO)
    (number,) = job.holds("den")
    job.leaves("den")
    job.apply(
        job.leader.results(
            number=1,
            peer=PeerId("den"),
            numbers=[number],
            values=[DOUBLES[number]],
            seconds=[0.1],
            faults={},
            outputs={},
            worker=1,
            now=0.0,
        )
    )
    assert job.works().variables == {"ys": DOUBLES[:2]}
    assert job.events_of(events.Progressed)[-1].peers == {"here": 1, "den": 1}


# --- poison and once ---------------------------------------------------------------------------------------------


def losing(job: LeaderHarness, item: int, names: list[str]) -> None:
    """Lose one peer after the other while it runs the item."""
    for name in names:
        batch = next(each for each in job.takes() if item in each.numbers)
        assert batch.peer == name
        job.begins(batch)
        job.joins(f"{name}2")
        job.leaves(name)


def test_item_fails_after_three_lost_peers():
    names = ["a", "a2", "a22"]
    job = LeaderHarness(grid(1), workers=[peer("a")])
    losing(job, 0, names[: LOSSES_MAX - 1])
    assert job.state == "running"
    losing(job, 0, names[LOSSES_MAX - 1 :])
    assert job.state == "failed"
    assert job.leader.failure.message == f"{LOSSES_MAX} peers were lost while running this, most recently a22"
    assert (job.leader.failure.peer, job.leader.failure.item) == ("a22", 0)


@pytest.mark.parametrize(("has_survived", "state"), [(True, "running"), (False, "failed")])
def test_only_peers_that_died_count_against_an_item(has_survived, state):
    job = LeaderHarness(grid(1), workers=[peer("a")])
    losing(job, 0, ["a", "a2"])
    job.apply(job.leader.worker_joined(replace(peer("a"), slots=0, has_survived=has_survived), job.now))
    losing(job, 0, ["a22"])
    assert job.state == state


def test_abandoned_item_is_dropped_at_next_peer():
    """The item was just assigned to it, so the message to drop it must come after that."""
    job = LeaderHarness(grid(2, OnError='"Skip"'), workers=[peer("a")])
    losing(job, 0, ["a", "a2", "a22"])
    assert 0 not in job.holds("a222")
    assert job.works().variables == {"ys": [None, 2]}
    (failed,) = job.events_of(events.ItemFailed)
    assert (failed.failure.peer, failed.failure.item, failed.retried) == ("a22", 0, False)


def test_at_most_once_items_fail_with_lost_peer():
    call = "Lab.Send(x)"
    job = LeaderHarness(grid(6, call, OnError='"Skip"', Retries=3), workers=TWO)
    gone = job.holds("den")
    assert len(gone) == 1, "no item is given ahead"
    job.leaves("den")
    job.takes()
    given = job.holds("here")
    while held := job.holds("here"):
        given += held
        job.ends(*held)
    assert gone[0] not in given
    assert job.variables["ys"][gone[0]] is None
    (failed,) = job.events_of(events.ItemFailed)
    assert (failed.failure.item, failed.retried) == (gone[0], False)
    assert failed.failure.message == "den was lost while it ran this, and it must not run twice"
    job = LeaderHarness(grid(6, call), workers=TWO)
    job.leaves("den")
    assert (job.state, job.leader.failure.peer) == ("failed", "den")


# --- who may run what --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [{}, {"MaxClients": 2}])
def test_refusing_peer_is_excluded_with_reason(options):
    job = LeaderHarness(grid(8, **options), workers=TWO)
    job.refuses("den", "the disk is full")
    assert left_out(job) == {"den": "the disk is full"}
    job.joins("den", 3)
    job.joins("attic")
    assert not job.holds("den")
    assert job.openings.count(("den", 1)) == 1
    assert job.works().variables == {"ys": DOUBLES}


def test_capability_change_retries_refusing_peer():
    job = LeaderHarness(grid(8, strategy="Queued"), workers=TWO)
    job.refuses("den", "no controller")
    job.joins("den", controllers={"leader_harness:Lab": "1.0.0"})
    assert job.holds("den")


def test_job_fails_when_all_peers_refuse():
    job = LeaderHarness(grid(8), workers=TWO)
    job.refuses("den", "no room")
    job.refuses("here", "the disk is full")
    assert job.state == "failed"
    assert job.leader.failure.message == (
        "no peer can run `Lab.Double`; den refuses it: no room; here refuses it: the disk is full"
    )
    assert kinds(job).count("PeersLeftOut") == 2


def test_another_build_excludes_a_peer_unless_it_is_unknown():
    owners = {"Lab.Double": ControllerVersion("lab:Lab", "1.2.3", "aaa")}
    builds = {"here": {"lab": "aaa"}, "twin": {"lab": "aaa", "x": "y"}, "stale": {"lab": "bbb"}, "released": {}}
    workers = [peer(name, controllers={"lab:Lab": "1.2.3"}, builds=each) for name, each in builds.items()]
    job = LeaderHarness(grid(8), workers=workers, owners=owners)
    assert {name for name, _ in job.openings} == {"here", "twin", "released"}
    assert left_out(job) == {"stale": "has another build of lab 1.2.3"}


def test_controller_version_mismatch_excludes_peer():
    owners = {"Lab.Double": ControllerVersion("lab:Lab", "1.2.3")}
    workers = [
        peer("here", controllers={"lab:Lab": "1.2.3"}),
        peer("older", controllers={"lab:Lab": "0.9.0"}),
        peer("without", controllers={}),
        peer("newer", controllers={"lab:Lab": "1.4.0"}),
    ]
    job = LeaderHarness(grid(8), workers=workers, owners=owners)
    assert {name for name, _ in job.openings} == {"here"}
    reported = left_out(job)
    assert reported["newer"] == "has lab 1.4.0, the job wants 1.2.3"
    assert reported["older"] == "has lab 0.9.0, the job wants 1.2.3"
    assert reported["without"] == "has no controller leader_harness:Lab, or lacks its dependencies"


def test_max_clients_limits_and_replaces_peers():
    workers = {"here": 4, "den": 3, "attic": 2}
    job = LeaderHarness(grid(30, strategy="Queued", MaxClients=2), workers=workers)
    assert {name for name, _ in job.openings} == {"here", "den"}
    assert left_out(job) == {"attic": "the step uses at most 2 peers"}
    job.joins("barn", 1)
    assert not job.holds("barn")
    job.leaves("den")
    assert job.holds("attic") and not job.holds("barn")
    assert job.works().variables == {"ys": [2 * number for number in range(30)]}


def test_resting_peer_is_replaced_after_draining():
    job = LeaderHarness(grid(30, strategy="Queued", MaxClients=1), workers={"den": 2, "here": 1})
    running = job.takes()[0]
    job.joins("den", 0)
    assert not job.holds("here")
    job.returns(running)
    assert job.works().variables == {"ys": [2 * number for number in range(30)]}
    assert [name for name, _ in job.openings] == ["den", "here"]


def test_refusing_peer_is_replaced():
    job = LeaderHarness(grid(30, strategy="Queued", MaxClients=2), workers={"here": 4, "den": 3, "attic": 2})
    job.refuses("den", "no")
    assert job.holds("attic") and not job.holds("den")


def test_local_activities_run_at_home_only():
    job = LeaderHarness(grid(4, "Lab.Read(x)"), workers={"here": 1, "den": 8})
    job.joins("attic", 8)
    assert job.works().variables == {"ys": [1, 2, 3, 4]}
    assert {name for name, _ in job.openings} == {"here"}
    job = LeaderHarness("Int:n = Lab.Read(1);", workers=[peer("den")])
    assert job.leader.failure.message == "no peer can run `Lab.Read`: there is no peer"
    assert job.openings == []


def test_single_calls_stay_at_home_where_they_can():
    job = LeaderHarness("Int:n = Lab.Double(1);", workers=[peer("den", 8), peer("here")])
    job.joins("attic", 8)
    assert [batch.peer for batch in job.takes()] == ["here"]
    assert job.openings == [("here", 1)]


CALLS = "Parallel.Invoke() { Int:a = Lab.Double(1); Int:b = Lab.Double(2); Int:c = Lab.Double(3); }"


def test_resting_peer_gets_no_single_calls():
    job = LeaderHarness(CALLS, workers=[peer("den", 0), peer("here")])
    assert job.works("here").state == "completed"


def test_single_calls_leave_a_peer_that_begins_to_rest():
    job = LeaderHarness(CALLS, workers=[peer("den", 1), peer("here")])
    assert "den" in dict(job.openings)
    job.joins("den", 0)
    job.answers()
    assert job.works("here").state == "completed"


def test_single_calls_move_if_home_is_incapable():
    workers = [peer("here", capabilities={"memory": 2 * GIB}), peer("den", capabilities={"memory": 16 * GIB})]
    job = LeaderHarness("Int:n = Lab.Heavy(2);", workers=workers)
    assert [batch.peer for batch in job.takes()] == ["den"]
    assert job.works().variables == {"n": 6}


def test_a_failure_names_the_peer_where_it_failed():
    job = LeaderHarness(grid(4, Retries=1), workers=TWO)
    number = job.holds("den")[0]
    job.ends(number, at="den", failing={number: "no"})
    assert [each.failure.peer for each in job.events_of(events.ItemFailed)] == ["den"]
    job = LeaderHarness(grid(4), workers=TWO)
    number = job.holds("den")[0]
    for name in ("here", "den"):
        job.ends(number, at=name, failing={number: "no"}, printed={number: "hm"})
    assert (job.leader.failure.peer, job.events_of(events.Printed)[1].peer) == ("den", "den")


def test_step_end_reports_peer_rates():
    job = LeaderHarness(grid(4), workers=TWO).works()
    (over,) = job.over_steps
    assert over.activity == "Lab.Double"
    assert over.seen.keys() == {"here", "den"}
    assert over.seen[PeerId("den")].per_s == pytest.approx(1000)


def test_restart_distributes_missing_items():
    job = LeaderHarness(grid(8), workers=TWO)
    job.ends(*job.holds("den"), at="den")
    missing = job.holds("here")
    again = LeaderHarness(grid(8), workers={"here": 1, "den": 1, "attic": 1}, journal=job.leader.journal)
    assert sorted(number for name in ("here", "den", "attic") for number in again.holds(name)) == missing
    assert again.works().variables == {"ys": DOUBLES}


def test_unused_peer_causes_warning():
    slow = peer("slow", speed_at=lambda _: RatePrior(0.001, 0.05))
    job = LeaderHarness(
        grid(3, strategy="Adaptive"), workers=[peer("here", speed_at=lambda _: RatePrior(1.0, 0.05)), slow]
    )
    job.works()
    assert job.over_steps[-1].idle == ["slow"]
    assert "  slow: none, others were expected to finish each sooner" in explain(job.leader, None)
