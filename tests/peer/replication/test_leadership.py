"""Leadership of a job: standbys are appointed and kept up to date, take over by rank, and of two leaders one
remains."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import (
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogPositions,
    StandbyRefusal,
    Term,
    counts_of,
)
from meshwit.peer.replication import effects as do
from meshwit.peer.replication import job_table
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.leadership import Leadership
from meshwit.peer.replication.settings import (
    BEAT_S,
    BUSY_S,
    GRACE_S,
    SILENCE_S,
    STAGGER_S,
    STANDBYS_MAX,
    TIMED_MIN,
    WAKE_S,
)
from tests.peer.replication.succession_world import World


def test_standbys_replicate_all_records():
    world = World("a", "b", "c", "d")
    world.lead("a")
    world.write("a", 5)
    assert world["b"].disk == world["c"].disk == {"job": {(1, "a"): 5}}
    assert world["d"].disk == {}
    assert world["a"].durable == {"job": 5}


def test_other_standbys_are_appointed_only_without_a_preferred_one():
    core = Leadership(PeerId("a"))
    core.prefer_standbys(lambda _, peer: peer == "c")
    for peer in "bc":
        core.linked(PeerId(peer), 0.0)
    core.rank(map(PeerId, "bc"))
    core.lead("job", 2, 0.0)
    job = core.jobs["job"]
    assert job.standbys == ("c",) and not job.replicas.unpreferred
    core.unlinked(PeerId("c"), 1.0)
    assert job.standbys == ("b",) and job.replicas.unpreferred == {"b"}


def test_nothing_is_durable_before_all_standbys_have_it():
    world = World("a", "b", "c")
    world.lead("a")
    world["c"].frozen = True
    world.write("a", 3)
    assert world["a"].durable["job"] == 1
    world["c"].frozen = False
    world.settle()
    assert world["a"].durable["job"] == 3


def test_stale_acknowledgement_is_ignored():
    """It may come late; what it lacks by it is under way already, so nobody would ever ask again."""
    world = World("a", "b", "c")
    world.lead("a")
    world["c"].frozen = True
    world.write("a", 3, over=JobState.COMPLETED)
    leader = world["a"]
    older = LogPositions("job", counts_of({(1, leader.name): 1}))
    world.perform(leader, leader.core.receive(PeerId("b"), older, world.now))
    world["c"].frozen = False
    world.settle()
    assert leader.durable["job"] == 3
    assert leader.finished == ["job"]


def test_durability_without_standbys_or_disk():
    alone = World("a")
    alone.lead("a")
    alone.write("a", 4)
    assert alone["a"].durable["job"] == 4
    full = World("a", "b")
    full.lead("a", standbys=1)
    full["a"].disk_full = True
    full.write("a", 4)
    assert full["a"].durable["job"] == 4


def test_the_first_standby_takes_over_when_the_leader_dies():
    world = World("a", "b", "c", "d")
    world.lead("a")
    world.write("a", 5)
    world.kill("a")
    world.run(GRACE_S + 0.1)
    assert world.leaders() == ["b"]
    assert world["b"].taken == [("job", Term(2, 1, PeerId("b")))]
    world.run(5)
    assert world.leaders() == ["b"]
    # The other standby stands by for the new leader, and a third peer takes the place of the first.
    assert world["b"].core.jobs["job"].standbys == ("c", "d")
    assert world["d"].disk["job"] == {(1, "a"): 5, (2, "b"): 1}


def test_job_continues_during_lease_wait():
    world = World("a", "b", "c")
    world.lead("a", standbys=1)
    world.write("a", 3)
    world.kill("a")
    assert not world["b"].core.jobs.is_led("job")
    assert world["b"].core.jobs.will_continue("job")
    assert not world["c"].core.jobs.will_continue("job")


def test_leader_and_first_standby_lost_together():
    world = World("a", "b", "c")
    world.lead("a")
    world.kill("a", "b")
    world.run(GRACE_S + STAGGER_S + 0.1)
    assert world.leaders() == ["c"]


def test_three_leaders_in_a_row():
    world = World("a", "b", "c", "d")
    world.lead("a")
    for name in ("a", "b", "c"):
        world.write(name, 3)
        world.kill(name)
        world.run(2)
    assert world.leaders() == ["d"]
    assert world["d"].disk["job"] == {(1, "a"): 3, (2, "b"): 3, (3, "c"): 3, (4, "d"): 1}


def test_quick_reconnect_is_not_a_death():
    world = World("a", "b", "c")
    world.lead("a")
    world.cut(("a", "b"), ("a", "c"))
    world.heal()
    world.run(10)
    assert world.leaders() == ["a"]
    world.write("a", 7)
    assert world["b"].disk["job"] == {(1, "a"): 7}


def test_frozen_leader_is_replaced_and_steps_down():
    world = World("a", "b", "c")
    world.lead("a")
    world["a"].frozen = True
    world.run(SILENCE_S + 0.3)
    assert world.leaders() == ["a", "b"]
    world["a"].frozen = False
    world.run(1)
    assert world.leaders() == ["b"]
    assert world["a"].stepped_down == [("job", Term(2, 1, PeerId("b")))]


def test_job_stalling_every_leader_does_not_circulate():
    """As one with values so large that each of them needs seconds to read them."""
    world = World("a", "b", "c")
    world.lead("a")
    terms = []
    for _ in range(8):
        (leader,) = world.leaders()
        world[leader].frozen = True
        world.run(SILENCE_S + 1.0)
        world[leader].frozen = False
        world.run(1)
        terms.append(world[leader].core.jobs["job"].term.epoch)
    assert terms == [2] * 8


def test_deposed_leader_hands_over_unreplicated_records():
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 3)
    world.cut(("a", "b"), ("a", "c"))
    world.write("a", 9)
    world.run(2)
    assert world.leaders() == ["a", "b"]
    world.heal()
    world.run(1)
    assert world.leaders() == ["b"]
    assert world["b"].disk["job"][1, PeerId("a")] == 9
    assert world["b"].learned
    assert world["c"].disk["job"][1, PeerId("a")] == 9, "what the new leader learned reaches its standbys"


def test_split_brain_resolves():
    world = World("a", "b", "c", "d")
    world.lead("a")
    world.kill("a")
    world.cut(("b", "c"), ("b", "d"))
    world.run(3)
    assert world.leaders() == ["b", "c"]
    world.write("b", 4)
    world.write("c", 6)
    world.heal()
    world.run(3)
    assert world.leaders() == ["c"], "of two of the same epoch the higher rank leads"
    assert world["c"].disk["job"] == {(1, "a"): 1, (2, "b"): 4, (2, "c"): 6}


def test_leaderless_term_does_not_depose_leader():
    """Who took it, cut off and alone, ended, and came back: it leads nothing, and nobody else would."""
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 4)
    world.cut(("b", "a"), ("b", "c"))
    world.run(SILENCE_S + 2.0)
    assert world.leaders() == ["a", "b"]
    world.kill("b")
    world.write("a", 9)
    world.heal()
    world.restart("b")
    world.run(0.2)
    assert world.leaders() == ["a"]
    tracked = world["a"].core.jobs["job"]
    assert tracked.term.epoch == 3
    assert sorted(tracked.standbys) == ["b", "c"]
    assert tracked.versions[1, PeerId("a")] == 9, "nothing that it had is lost"


@pytest.mark.parametrize("over", [None, JobState.COMPLETED])
def test_progressing_leader_resolves_held_job(over):
    """Also if it has led the job to its end since. The job would run again from the question on, else."""
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 4)
    world.cut(("a", "b"), ("a", "c"))
    world.run(SILENCE_S + 2.0)
    world.write("b", 6, over=JobState.HELD)
    world.write("a", 9, over=over)
    world.heal()
    world.run(1.0)
    tracked = world["a"].core.jobs["job"]
    assert world.leaders() == ["a"] and tracked.term.epoch == 3
    assert tracked.versions[1, PeerId("a")] >= 9, "nothing that it had is lost"


@pytest.mark.parametrize("over", [JobState.COMPLETED, JobState.CANCELLED])
def test_higher_term_ending_deposes_leader(over):
    """Though nobody leads by it any more."""
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 4)
    world.cut(("a", "b"), ("a", "c"))
    world.run(SILENCE_S + 2.0)
    assert world.leaders() == ["a", "b"]
    world.write("b", 6, over=over)
    world.kill("b")
    world.heal()
    world.run(1.0)
    assert world.leaders() == []


def test_cancellation_survives_leaderless_higher_term():
    world = World("a", "b")
    world.lead("a", standbys=1)
    world.write("a", 4)
    world.cut(("a", "b"))
    world.run(SILENCE_S + 1.0)
    world.kill("b")
    world.write("a", 9, over=JobState.CANCELLED)
    world.heal()
    world.restart("b")
    world.run(0.2)
    assert world["a"].to_end == ["job"]


def test_relayed_ending_deposes_leader():
    """Its record may come later: a film is fetched before it."""
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 4)
    world.cut(("a", "b"), ("a", "c"))
    world.run(SILENCE_S + 2.0)
    world.perform(world["b"], world["b"].core.ended("job", JobState.COMPLETED))
    world.settle()
    assert world["c"].core.jobs["job"].outcome is None
    world.kill("b")
    world.heal()
    world.settle()
    assert "a" not in world.leaders()


def test_rumor_of_term_does_not_depose_leader():
    world = World("a", "b", "c", "d")
    world.lead("a")
    world.write("a", 4)
    world.cut(("b", "a"), ("b", "c"), ("d", "a"), ("d", "c"))
    world.run(SILENCE_S + 2.0)
    assert world.leaders() == ["a", "b"]
    world.kill("b", "d")
    world.heal()
    world.restart("d")
    world.run(0.2)
    assert world.leaders() == ["a"]
    assert world["a"].core.jobs["job"].term.epoch == 3


def test_returning_device_learns_leader():
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 5)
    world.kill("a")
    world.run(2)
    world.restart("a")
    world.run(1)
    assert world.leaders() == ["b"]
    assert world["a"].core.jobs["job"].term == Term(2, 1, PeerId("b"))


def test_restarted_mesh_waits_for_resume():
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 5)
    world.kill("a", "b", "c")
    for name in ("a", "b", "c"):
        world.restart(name)
    world.run(10)
    assert world.leaders() == []
    node = world["b"]
    world.perform(node, node.core.resume("job", 3.0, 2, world.now))
    world.run(1)
    assert world.leaders() == ["b"]
    assert world["b"].core.jobs["job"].term.epoch == 2
    assert world["a"].core.jobs["job"].state is FailoverState.STANDBY


def test_unfit_standby_is_replaced():
    world = World("a", "b", "c", "d")
    world["b"].refuses = "it has no controller for this"
    world.lead("a")
    assert world["a"].core.jobs["job"].standbys == ("c", "d")


def test_a_standby_whose_disk_is_full_is_replaced():
    world = World("a", "b", "c", "d")
    world.lead("a")
    world["b"].disk_full = True
    world.write("a", 5)
    assert world["a"].core.jobs["job"].standbys == ("c", "d")
    assert world["a"].durable["job"] == 5


def test_job_finishes_once_when_fully_durable():
    world = World("a", "b")
    world.lead("a", standbys=1)
    world.write("a", 5)
    assert world["a"].finished == []
    world.write("a", 6, over=JobState.COMPLETED)
    assert world["a"].finished == ["job"]
    world.cut(("a", "b"))
    assert world["a"].finished == ["job"]


def test_heartbeats_continue_until_end_is_replicated():
    """Who is being brought images still would take over what has ended."""
    world = World("a", "b")
    world.lead("a", standbys=1)
    world["b"].frozen = True
    world.write("a", 3, over=JobState.COMPLETED)
    leader = world["a"].core
    assert leader.jobs.closing_count == 1
    for _ in range(3):
        due = leader.next_deadline()
        assert due is not None
        sent = [effect.message for effect in leader.tick(due) if isinstance(effect, do.SendToPeer)]
        assert any(isinstance(message, LeaderHeartbeat) and "job" in message.jobs for message in sent)
    world["b"].frozen = False
    world.settle()
    assert leader.next_deadline() is None
    assert leader.jobs.closing_count == 0


def test_records_count_as_heartbeats():
    """Its beats may wait behind them."""
    world = World("a", "b")
    world.lead("a", standbys=1)
    standby = world["b"].core
    before = standby.next_deadline()
    later = world.now + SILENCE_S / 2
    welcome, _ = standby.may_append(PeerId("a"), "job", (1, PeerId("a")), 1, 4, later)
    assert welcome
    assert before is not None and standby.next_deadline() == before + SILENCE_S / 2


def test_standby_takes_over_to_cancel():
    """Its record may have been lost with its leader: nobody goes on with what a person was told is cancelled."""
    world = World("a", "b")
    world.lead("a", standbys=1)
    world["a"].disk_full = True
    leader = world["a"]
    world.perform(leader, leader.core.ended("job", JobState.CANCELLED))
    world.settle()
    world.kill("a")
    world.run(GRACE_S + 0.1)
    assert world["b"].to_end == ["job"]


def test_job_finishes_after_disk_is_freed():
    world = World("a", "b")
    world.lead("a", standbys=1)
    a = world["a"]
    a.disk_full = True
    world.write("a", 6, over=JobState.COMPLETED)
    assert (a.durable["job"], a.finished) == (6, [])
    world.perform(a, a.core.stored("job", (1, PeerId("a")), 6, JobState.COMPLETED, world.now))
    assert a.finished == ["job"]


@pytest.mark.parametrize("state", [JobState.COMPLETED, JobState.HELD])
def test_a_job_that_has_ended_or_stopped_is_not_taken_over(state):
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 5, over=state)
    for name in ("b", "c"):
        tracked = world[name].core.jobs["job"]
        if state is not JobState.HELD:  # as the record of its end says, which came with the others
            world.perform(world[name], world[name].core.stored("job", (1, PeerId("a")), 5, state, world.now))
        assert tracked.outcome is state
    world.kill("a")
    world.run(10)
    assert world.leaders() == []


def test_resuming_peer_leads_held_job():
    world = World("a", "b", "c")
    world.lead("a")
    world.write("a", 5, over=JobState.HELD)
    assert world.leaders() == []
    for name in ("a", "b"):
        world.perform(world[name], world[name].core.resume("job", 1.0, 2, world.now))
        world.settle()
        assert world.leaders() == [name]
        assert world[name].core.jobs["job"].outcome is None


def test_woken_standby_waits_for_network():
    """It comes back after seconds, and finds the old connections ended: its leader may live."""
    world = World("a", "b")
    world.lead("a", standbys=1)
    world.write("a", 3)
    standby = world["b"].core
    standby.overslept(world.now, suspended=True)
    woke_at = world.now
    world.cut(("a", "b"))
    world.run(WAKE_S - 1.0)
    assert world.leaders() == ["a"]
    world.heal()
    world.run(1.0)
    assert world.leaders() == ["a"]
    world.kill("a")
    world.run(GRACE_S + 0.1)
    assert world.leaders() == ["b"], "it has heard its leader since: it waits no longer than usual"
    assert world.now < woke_at + WAKE_S + 5.0


def test_stall_does_not_end_network_wait():
    world = World("a", "b")
    world.lead("a", standbys=1)
    standby = world["b"].core
    standby.overslept(world.now, suspended=True)
    world.cut(("a", "b"))
    world.run(5.0)
    standby.overslept(world.now)
    world.run(WAKE_S - 7.0)
    assert world.leaders() == ["a"]


def test_queued_heartbeats_get_bounded_grace():
    world = World("a", "b")
    world.lead("a", standbys=1)
    standby, leader = world["b"].core, PeerId("a")
    heard_at = world.now
    for after, due in ((2.0, 2.0 + SILENCE_S), (BUSY_S, BUSY_S + SILENCE_S), (BUSY_S + 5.0, BUSY_S + SILENCE_S)):
        standby.liveness.note_activity(leader, heard_at + after)
        assert standby.next_deadline() == pytest.approx(heard_at + due, abs=BEAT_S)
    standby.liveness.note_activity(PeerId("c"), heard_at + 90.0)
    world.kill("a")
    world.run(GRACE_S + 0.1)
    assert world.leaders() == ["b"], "where the connection has ended nothing is waited for"


def test_woken_standby_replaces_absent_leader():
    world = World("a", "b")
    world.lead("a", standbys=1)
    world["b"].core.overslept(world.now, suspended=True)
    world.kill("a")
    world.run(WAKE_S - 1.0)
    assert world.leaders() == []
    world.run(2.0)
    assert world.leaders() == ["b"]


def test_own_sleep_is_not_leader_death():
    world = World("a", "b")
    world.lead("a")
    world["b"].frozen = True
    world.run(30)
    world["b"].frozen = False
    world["b"].core.overslept(world.now)
    world.run(5)
    assert world.leaders() == ["a"]


def test_job_clock_survives_takeover():
    world = World("a", "b")
    world.run(100)
    world.lead("a")
    world.run(7)
    world.kill("a")
    world.run(1)
    assert world.leaders() == ["b"]
    assert world.now - world["b"].core.jobs["job"].origin == pytest.approx(8, abs=0.4)


def test_leader_ignores_claims_about_own_log():
    world = World("a", "b")
    world.lead("a")
    welcome, _ = world["a"].core.may_append(PeerId("b"), "job", (1, PeerId("a")), 1, 5, world.now)
    assert not welcome


TEXTS = st.sampled_from(["a", "b", "c", "x", ""])
TERMS = st.builds(Term, st.integers(-1, 2**40), st.integers(-1, 99), TEXTS)
COUNTS = st.lists(st.tuples(st.integers(-1, 9), TEXTS, st.integers(-5, 2**40)), max_size=5)
MESSAGES = st.one_of(
    st.builds(LeaderNotice, st.sampled_from(["job", "other"]), TERMS, st.lists(TEXTS, max_size=STANDBYS_MAX + 2)),
    st.builds(LogPositions, st.sampled_from(["job", "other"]), COUNTS, st.booleans()),
    st.builds(StandbyRefusal, st.sampled_from(["job", "other"]), TEXTS),
    st.builds(LeaderQuery, st.sampled_from(["job", "other"])),
    st.builds(
        LeaderHeartbeat, st.dictionaries(st.sampled_from(["job", "other"]), st.tuples(st.integers(), st.floats()))
    ),
)


@given(st.lists(st.tuples(TEXTS, MESSAGES), max_size=30))
def test_arbitrary_messages_break_nothing(said):
    core = Leadership(PeerId("a"))
    for peer in ("b", "c"):
        core.linked(PeerId(peer), 0.0)
    core.rank([PeerId("b"), PeerId("c")])
    core.lead("job", 2, 0.0)
    for number, (peer, message) in enumerate(said):
        core.receive(PeerId(peer), message, float(number))
        core.tick(float(number))
        core.check()


@pytest.mark.parametrize("seed", range(60))
def test_random_failures_leave_one_leader_and_all_records(seed):
    chance = random.Random(seed)
    names = ["a", "b", "c", "d", "e"]
    world = World(*names)
    world.lead("a")
    written: dict[tuple[int, PeerId], int] = {}
    for _ in range(30):
        match chance.choice(["write", "write", "kill", "restart", "cut", "heal", "freeze", "thaw", "run"]):
            case "write":
                for leader in world.leaders():
                    node = world[leader]
                    if not node.frozen:
                        tracked = node.core.jobs["job"]
                        count = tracked.versions[tracked.term.log] + chance.randint(1, 3)
                        world.write(leader, count)
                        written[tracked.term.log] = max(count, written.get(tracked.term.log, 0))
            case "kill" if sum(node.alive for node in world.nodes.values()) > 2:
                world.kill(chance.choice([name for name in names if world[name].alive]))
            case "restart":
                for name in names:
                    if not world[name].alive:
                        world.restart(name)
                        break
            case "cut":
                one, other = chance.sample([name for name in names if world[name].alive], 2)
                if world.connected(world[one], world[other]):
                    world.cut((one, other))
            case "heal":
                world.heal()
            case "freeze":
                world[chance.choice(names)].frozen = True
            case "thaw" | "run":
                for node in world.nodes.values():
                    if node.frozen:
                        node.frozen = False
                        node.core.overslept(world.now)
                world.run(chance.uniform(0.1, 5))
    for name in names:
        world[name].frozen = False
    world.heal()
    for name in names:
        if not world[name].alive:
            world.restart(name)
    world.run(10)
    if not world.leaders():  # all who knew of it were off at once
        holder = next(node for node in world.nodes.values() if node.disk.get("job"))
        world.perform(holder, holder.core.resume("job", 0.0, 2, world.now))
        world.run(3)
    world.run(10)
    assert len(world.leaders()) == 1
    leader = world[world.leaders()[0]]
    assert written.items() <= {log: count for log, count in leader.disk["job"].items() if log in written}.items()
    for standby in leader.core.jobs["job"].standbys:
        assert world[standby].disk["job"] == leader.disk["job"]


def test_finished_jobs_cost_no_work():
    world = World("a", "b", "c")
    for number in range(5 * TIMED_MIN):
        job = f"job-{number}"
        world.lead("a", job)
        world.write("a", 2, job, over=JobState.COMPLETED)
    assert all(len(world[name].core.jobs) == 5 * TIMED_MIN for name in "abc")
    assert all(len(world[name].core.jobs.timed) <= TIMED_MIN for name in "abc")
    assert all(world[name].core.next_deadline() is None for name in "abc")


def test_finished_job_is_forgotten_after_retention():
    world = World("a")
    world.lead("a")
    core = world["a"].core
    core.forget("job")
    assert "job" in core.jobs, "it runs"
    world.write("a", 2, over=JobState.COMPLETED)
    core.forget("job")
    assert "job" not in core.jobs


def test_new_job_is_tracked_despite_many_others(monkeypatch):
    """Its leader waits for the answer of a standby that forgot it at once."""
    monkeypatch.setattr(job_table, "KNOWN_MAX", 5)
    world = World("a", "b")
    for number in range(8):
        world.lead("a", f"old{number}", standbys=1)
    world.lead("a", "new", standbys=1)
    assert world["b"].core.jobs["new"].state is FailoverState.STANDBY
    core = world["b"].core
    core.receive(PeerId("a"), LeaderNotice("another", Term(1, 0, PeerId("a"))), world.now)
    assert "another" in core.jobs


def test_peer_without_log_cannot_resume():
    """A standby that is named may still be waiting for the job's scene, or refuse."""
    world = World("a", "b")
    world["b"].frozen = True
    world.lead("a", standbys=1)
    assert world["a"].core.jobs["job"].standbys == ("b",)
    assert not world["a"].core.jobs.is_followed("job")
    world["b"].frozen = False
    world.settle()
    assert world["a"].core.jobs.is_followed("job")


@pytest.mark.parametrize("is_full", [True, False])
def test_standby_failing_to_store_end_does_not_resume(is_full):
    world = World("a", "b")
    world.lead("a")
    world.write("a", 2)
    world.kill("b")
    world.write("a", 4, over=JobState.COMPLETED)
    world["b"].disk_full = is_full
    world.restart("b")
    world.settle()
    world.perform(world["b"], world["b"].core.gather("job"))
    world.settle()
    job = world["b"].core.jobs["job"]
    assert (job.has_ended_elsewhere, job.is_over) == (is_full, not is_full)
