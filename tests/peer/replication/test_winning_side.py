"""A job that has connected runs on one side of a split only, and never continues by itself from older records."""

import itertools

import msgspec
import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, SideReport, Term
from meshwit.peer.replication.electorates import wins
from meshwit.peer.replication.settings import GRACE_S, STOP_NOTICE_S
from tests.peer.replication.split_world import JOB, SplitWorld


def connected(names, standbys=2, **options):
    world = SplitWorld(names, standbys, **options)
    assert world.connects("a")
    return world


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5])
def test_two_sides_never_both_win_whatever_each_knows_of_stopped_voters(count):
    voters = "abcde"[:count]
    for places in itertools.product(("left", "right", "off", "left knows", "right knows", "both know"), repeat=count):
        at = {place: {peer for peer, its in zip(voters, places, strict=True) if its == place} for place in places}
        left, right, both = (at.get(place, set()) for place in ("left", "right", "both know"))
        has_left_won = wins(voters, left, both | at.get("left knows", set()))
        has_right_won = wins(voters, right, both | at.get("right knows", set()))
        assert not (left and right and has_left_won and has_right_won), places
        assert has_left_won or has_right_won or not set(places) <= {"left", "right", "both know"}, places


@pytest.mark.parametrize("has_connected", [True, False], ids=["connected", "before the first connection"])
@pytest.mark.parametrize(
    ("groups", "options", "winner"),
    [
        ("a b", {}, "a"),
        ("a b", {"is_released": True}, "b"),
        ("a bc", {}, "b"),
        ("ab c", {"is_released": True}, "a"),
        ("ac b", {"is_released": True}, "a"),
        ("a b c", {}, ""),
        ("a bc", {"is_portable": False}, "a"),
        ("ade bc", {}, "b"),
        ("ab cde", {"standbys": 4}, "c"),
        ("ab cd", {"standbys": 3}, "a"),
        ("ab cd", {"standbys": 3, "is_released": True}, "a"),
    ],
)
def test_one_side_goes_on_and_the_job_has_one_leader_after_the_split(groups, options, winner, has_connected):
    world = SplitWorld("".join(sorted(groups.replace(" ", ""))), **options)
    assert not has_connected or world.connects("a")
    world.split(*groups.split())
    assert world.connecting() == winner
    world.heal()
    assert len(world.connecting()) == len(world.leaders()) == 1
    assert not any(map(world.awaited, world.nodes))


def test_the_losing_side_names_the_devices_that_it_waits_for():
    world = connected("abc")
    world.split("a", "b", "c")
    world.run(5.0)
    assert [world.awaited(name) for name in "abc"] == ["bc", "ac", "ab"]
    assert world.leaders() == ["a"] and not world["b"].core.jobs.will_continue(JOB)


def test_a_job_that_never_connects_goes_on_everywhere_and_waits_for_nobody():
    world = SplitWorld("abc")
    world.split("a", "b", "c")
    world.run(5.0)
    assert world.leaders() == ["a", "b", "c"] and not any(map(world.awaited, "abc"))


def test_a_leader_that_has_not_noticed_the_split_lets_nothing_connect():
    world = connected("abc")
    world.split("a", "bc", is_noticed=False)
    question, effects = world["a"].core.confirm(JOB)
    world.perform(world["a"], effects)
    assert world["a"].core.is_confirmed(JOB, 0) and not world["a"].core.is_confirmed(JOB, 0, question)
    assert world.connecting() == "b"


def test_a_standby_does_not_take_over_from_a_leader_that_the_other_one_hears():
    world = connected("abc")
    world.split("a", "b")
    assert world.connecting() == "a" and not world["b"].taken


def test_the_electorate_shrinks_with_the_standbys():
    world = connected("abc")
    world.split("ab", "c")
    assert world.connecting() == "a"
    world.cuts -= {frozenset("bc")}
    world.split("a", "b")
    for here, there in ("bc", "cb"):
        world.perform(world[here], world[here].core.linked(PeerId(there), world.now))
    assert world.connecting() == "a" and world.leaders() == ["a"]


@pytest.mark.parametrize("options", [{}, {"is_released": True}, {"is_portable": False}])
@pytest.mark.parametrize("names", ["ab", "abc"])
def test_a_killed_leader_is_taken_over_at_once(names, options):
    world = connected(names, **options)
    world.stop("a")
    world.run(GRACE_S + 0.1)
    assert world.leaders() == ["b"] and world.connects("b")


def test_a_leader_goes_on_without_standbys_that_have_stopped():
    world = connected("abc", is_released=True)
    world.stop("b", "c")
    assert world.connects("a")


@pytest.mark.parametrize("was_declared_dead", [True, False])
def test_a_leader_that_stops_during_a_split_may_have_later_records(was_declared_dead):
    world = connected("ab")
    if was_declared_dead:
        world.split("a", "b")
    else:
        world.cut(("a", "b"))
        world.run(STOP_NOTICE_S + 0.1)
    assert world.connects("a")
    world.kill("a")
    world.perform(world["b"], world["b"].core.died(PeerId("a"), world.now, has_stopped=True))
    assert (world.connecting(), world.awaited("b")) == ("", "a")


def test_a_person_overrides_the_wait_of_a_leader_or_a_standby():
    world = connected("abc")
    world.split("a", "b", "c")
    world.run(5.0)
    world.perform(world["a"], world["a"].core.override(JOB))
    assert world.connecting() == "a"
    world.resume("c", is_asked=True)
    assert world.connecting() == "ac"


def test_the_side_that_has_connected_stays_against_a_higher_term():
    world = SplitWorld("ab")
    world.split("a", "b")
    assert world.connecting() == "a" and world.leaders() == ["a", "b"]
    world.heal()
    assert world.connecting() == "a" and world["a"].core.leading_term(JOB) == Term(3, 0, PeerId("a"))


def test_a_leader_stands_down_for_the_records_of_a_restarted_device_that_has_connected():
    world = SplitWorld("ab")
    world.split("a", "b")
    assert world.connecting() == "a"
    world.kill("a")
    world.restart("a")
    world.heal()
    assert world.leaders() == []
    world.resume("a", is_asked=False)
    assert world.connecting() == "a"


def test_a_device_with_older_records_waits_for_the_one_that_went_on():
    world = connected("ab")
    world.stop("b")
    assert world.connects("a")
    world.stop("a")
    world.restart("b")
    assert world.awaited("b") == "a"
    world.restart("a")
    assert world.awaited("b") == world.awaited("a") == ""


def test_most_of_the_devices_are_not_enough_after_a_restart():
    world = connected("abc")
    world.stop("b", "c")
    assert world.connects("a")
    world.stop("a")
    world.restart("b")
    world.restart("c")
    assert world.awaited("b") == world.awaited("c") == "a"


def test_records_from_before_the_first_connection_let_nothing_connect():
    world = SplitWorld("ab")
    world.stop("b")
    assert world.connects("a")
    world.stop("a")
    world.restart("b")
    assert world.awaited("b") == ""
    world.resume("b", is_asked=False)
    assert (world.connecting(), world.awaited("b")) == ("", "a")


def test_a_restarted_voter_does_not_help_a_second_side():
    world = SplitWorld("abc")
    world.split("b", "c")
    world.split("a", "c", is_noticed=False)
    world.stop("a")
    world.split("a", "b")
    world.cuts -= {frozenset("ac")}
    world.restart("a")
    assert world.connecting() == "b"


def test_attack_reports_that_nobody_asked_for_are_no_votes():
    world = connected("abc")
    world.split("a", "b", "c")
    world.run(5.0)
    job = world["b"].core.jobs[JOB]
    for sender in "cx":
        report = SideReport(JOB, job.standing.question, job.term, None, has_leader=False, is_unsure=False)
        world.perform(world["b"], world["b"].core.receive(PeerId(sender), report, world.now))
    assert world.connecting() == ""


@pytest.mark.parametrize("fields", [[[1, 0, "a"], 1, []], [[1, 0, "a"], 1, ["a"] * 99], [[2**40, 0, "a"], 1, ["a"]]])
def test_an_invalid_electorate_is_refused_on_arrival(fields):
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(msgspec.msgpack.encode(fields), type=Electorate)
