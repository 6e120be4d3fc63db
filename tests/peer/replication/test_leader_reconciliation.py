"""Peers that were apart or restarted agree on a job again: on its latest leader and its outcome."""

import pytest
from succession_world import World

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import LeaderNotice, Term
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.leadership import Leadership

A, B = PeerId("a"), PeerId("b")


def partitioned_world() -> World:
    """Two halves, each with a leader that has ended the job."""
    world = World("a", "b", "c", "d")
    world.lead("a", standbys=2)
    world.write("a", 3)
    world.cut(("a", "b"), ("a", "c"), ("a", "d"))
    world.run(4.0)
    assert world["b"].core.jobs["job"].is_led_here
    world.write("a", 9, over=JobState.COMPLETED)
    world.write("b", 7, over=JobState.COMPLETED)
    return world


def test_separate_endings_are_exchanged():
    world = partitioned_world()
    world.heal()
    world.run(1.0)
    for name in ("a", "b"):
        assert world[name].disk["job"] == {(1, A): 9, (2, B): 7}
        assert world[name].core.jobs["job"].term == Term(2, 1, B)
    assert world["a"].stepped_down == [("job", Term(2, 1, B))]


def test_standbys_of_lower_leader_learn_of_higher():
    """The higher one knows nothing of them: it tells those alone that it had lost."""
    world = World("a", "b", "c", "d", "e")
    world.lead("a", standbys=2)
    world.write("a", 3)
    world.cut(*((one, other) for one in "ade" for other in "bc"))
    world.run(4.0)
    assert world["a"].core.jobs["job"].standbys == ("d", "e")
    world.write("a", 9, over=JobState.COMPLETED)
    world.write("b", 7, over=JobState.COMPLETED)
    world.heal()
    world.run(1.0)
    for name in "abcde":
        assert world[name].core.jobs["job"].term == Term(2, 1, B), name
        assert world[name].disk["job"][2, B] == 7, name
    assert world.leaders() == ["b"]


def test_uninformed_standby_takes_over_last():
    """It has the history; and nobody else may."""
    late = Leadership(PeerId("c"))
    late.linked(A, 0.0)
    late.may_stand_by(A, "job", Term(1, 0, A), 0.0)
    late.stand_by("job", Term(1, 0, A), {(1, A): 1}, 0.0)
    assert late.jobs["job"].standbys == ()
    late.unlinked(A, 1.0)
    due = late.next_deadline()
    assert due is not None
    assert [each for each in late.tick(due) if isinstance(each, do.TakeOver)]


def takes_over(standby: Leadership, leader: PeerId) -> bool:
    standby.unlinked(leader, 100.0)
    return any(isinstance(each, do.TakeOver) for each in standby.tick(200.0))


def appointed(term: Term, versions: dict, durable: int = 0, standby: Leadership | None = None) -> Leadership:
    standby = standby or Leadership(PeerId("c"))
    standby.linked(term.leader, 0.0)
    standby.may_stand_by(term.leader, "job", term, 0.0)
    standby.stand_by("job", term, versions, 0.0, durable)
    return standby


@pytest.mark.parametrize(
    ("term", "durable", "records", "is_ready"),
    [
        (Term(1, 0, A), 0, {}, True),
        (Term(1, 0, A), 5, {}, False),
        (Term(1, 0, A), 5, {(1, A): 4}, False),
        (Term(1, 0, A), 5, {(1, A): 5}, True),
        (Term(2, 1, B), 0, {}, False),
        (Term(2, 1, B), 0, {(1, A): 9}, False),
        (Term(2, 1, B), 0, {(1, A): 9, (2, B): 1}, True),
        (Term(2, 1, B), 3, {(1, A): 9, (2, B): 2}, False),
    ],
)
def test_a_late_standby_takes_over_only_after_it_has_caught_up(term, durable, records, is_ready):
    standby = appointed(term, {}, durable)
    for log, count in records.items():
        standby.stored("job", log, count, None, 0.0)
    assert takes_over(standby, term.leader) == is_ready
    assert standby.jobs["job"].is_idle != is_ready
    assert standby.next_deadline() is None or is_ready


@pytest.mark.parametrize(("count", "is_ready"), [(4, False), (5, True)])
def test_a_standby_of_the_previous_leader_needs_no_record_of_the_next(count, is_ready):
    standby = appointed(Term(1, 0, A), {(1, A): count}, durable=5)
    standby.linked(B, 0.0)
    standby.receive(B, LeaderNotice("job", Term(2, 1, B), [standby.me], took_over=True), 0.0)
    assert takes_over(appointed(Term(2, 1, B), {(1, A): count}, standby=standby), B) == is_ready


def test_a_late_standby_waits_for_a_silent_leader():
    standby = appointed(Term(1, 0, A), {}, durable=5)
    assert standby.tick(50.0) == []
    standby.stored("job", (1, A), 5, None, 50.0)
    assert takes_over(standby, A)


def test_earlier_ending_does_not_bind_later_standbys():
    standby = Leadership(PeerId("c"))
    standby.linked(B, 0.0)
    standby.may_stand_by(B, "job", Term(2, 1, B), 0.0)
    standby.stand_by("job", Term(2, 1, B), {}, 0.0)
    standby.stored("job", (1, A), 9, JobState.COMPLETED, 0.0)
    assert standby.jobs["job"].outcome is None
    standby.stored("job", (2, B), 4, JobState.FAILED, 0.0)
    assert standby.jobs["job"].outcome is JobState.FAILED


def test_resuming_peer_collects_logs():
    world = World("a", "b")
    world.lead("a", standbys=1)
    world.write("a", 3)
    world.kill("a")
    world.run(2.0)
    world.write("b", 5)
    world.kill("b")
    world.restart("a")
    world.restart("b")
    world.run(1.0)
    a = world["a"]
    world.perform(a, a.core.gather("job"))
    world.settle()
    assert a.disk["job"] == {(1, A): 3, (2, B): 5}


def test_workers_report_holdings_to_late_successor():
    peer = Leadership(PeerId("d"))
    term = Term(2, 1, B)
    assert peer.receive(PeerId("c"), LeaderNotice("job", term), 0.0) == [do.TermChanged("job", term, took_over=False)]
    said = LeaderNotice("job", term, took_over=True)
    assert do.TermChanged("job", term, took_over=True) in peer.receive(B, said, 0.0)
    assert do.TermChanged("job", term, took_over=True) not in peer.receive(B, said, 0.0)


def test_restarted_leader_is_not_considered_leader():
    world = World("a", "b")
    world.lead("a", standbys=1)
    world.write("a", 3)
    world.kill("a", "b")
    world.restart("a")
    world.restart("b")
    world.run(1.0)
    b = world["b"]
    world.perform(b, b.core.gather("job"))
    world.settle()
    assert not b.core.jobs.is_led("job")


def test_restarted_leader_informs_lower_term_leader():
    world = World("a", "b", "c")
    world.lead("a", standbys=1)
    world.write("a", 3)
    world.cut(("a", "b"), ("a", "c"))
    world.run(4.0)
    world.write("a", 9, over=JobState.COMPLETED)
    world.kill("a", "b", "c")
    world.heal()
    for name in "abc":
        world.restart(name)
    world.run(1.0)
    for name in "abc":
        assert world[name].core.jobs["job"].term.log == (2, B)
        assert world[name].core.jobs["job"].outcome is None
        assert not world[name].core.jobs.is_led("job")
