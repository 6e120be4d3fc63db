"""What is believed of peers' speeds: the best source first, all in one unit, learnt and forgotten."""

import math

import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.rates.peer_speeds import (
    BENCHMARK_ERROR,
    NOTHING_ERROR,
    SCORE_ERROR,
    SEEN_ERROR,
    SEEN_MAX,
    PeerSpeeds,
    name_program,
)
from meshwit.peer.sched.rate_model import ObservedPace

A, B, C, D = (PeerId(name) for name in "abcd")
WORK = "Lab.Work"
EXACT = 1e9
"""A precision beside which nothing else counts."""


def learn(speeds: PeerSpeeds, precision: float, **per_s: float) -> None:
    """A step has ended in which these peers were so fast, as far as can be told."""
    speeds.learn(WORK, {PeerId(name): ObservedPace(each, precision) for name, each in per_s.items()})


def ratio(speeds: PeerSpeeds, one: PeerId, other: PeerId) -> float:
    return speeds.prior(one, WORK).per_s / speeds.prior(other, WORK).per_s


def test_no_data():
    believed = PeerSpeeds().prior(A, WORK)
    assert believed.per_s == 1.0
    assert believed.error > SCORE_ERROR


def test_source_precedence():
    speeds = PeerSpeeds()
    speeds.report(A, score=100.0)
    assert (speeds.prior(A, WORK).per_s, speeds.prior(A, WORK).error) == (100.0, SCORE_ERROR)
    speeds.report(A, score=100.0, benchmarks={WORK: 7.0, "Lab.Other": 1.0})
    assert (speeds.prior(A, WORK).per_s, speeds.prior(A, WORK).error) == (7.0, BENCHMARK_ERROR)
    learn(speeds, EXACT, a=3.0)
    assert speeds.prior(A, WORK).per_s == pytest.approx(3.0)
    assert speeds.prior(A, WORK).error == pytest.approx(SEEN_ERROR, rel=0.15)
    assert speeds.prior(A, "Lab.Other").error == BENCHMARK_ERROR


def test_units_are_calibrated_by_overlap():
    """A is known by scores and benchmarks, B by scores alone: twice the score is twice the speed."""
    speeds = PeerSpeeds()
    speeds.report(A, score=50.0, benchmarks={WORK: 3.0})
    speeds.report(B, score=100.0)
    assert speeds.prior(B, WORK).per_s == pytest.approx(6.0)
    learn(speeds, EXACT, a=0.3)
    assert speeds.prior(B, WORK).per_s == pytest.approx(0.6)
    speeds.report(A, score=50.0)
    assert speeds.prior(B, WORK).per_s == pytest.approx(0.6)


def test_benchmark_is_scaled_to_observations():
    speeds = PeerSpeeds({f"{A} {WORK}": ObservedPace(10.0, EXACT)})
    speeds.report(A, benchmarks={WORK: 2.0})
    speeds.report(B, benchmarks={WORK: 4.0})
    assert speeds.prior(B, WORK).per_s == pytest.approx(20.0)


def test_unknown_peer_gets_mean():
    speeds = PeerSpeeds({f"{A} {WORK}": ObservedPace(10.0, 5.0), f"{B} {WORK}": ObservedPace(1000.0, 5.0)})
    assert speeds.prior(C, WORK).per_s == pytest.approx(100.0)
    assert speeds.prior(C, WORK).error == NOTHING_ERROR
    speeds.report(C, score=5.0)
    speeds.report(D, score=20.0)
    assert ratio(speeds, D, C) == pytest.approx(4.0)


def test_name_suffix_does_not_match():
    speeds = PeerSpeeds({f"{A} Lab.Work": ObservedPace(10.0, EXACT)})
    assert speeds.prior(A, "Work").error > SCORE_ERROR


def test_weak_evidence_has_little_effect():
    """In a step of six items that differ ten-thousandfold two devices of one kind are still that."""
    speeds = PeerSpeeds()
    for peer in (A, B):
        speeds.report(peer, score=35.0)
    speeds.learn(WORK, {A: ObservedPace(0.5, 2 / 16), B: ObservedPace(5000.0, 4 / 16)})
    assert 1.0 < ratio(speeds, B, A) < 2.0
    assert SCORE_ERROR * 0.9 < speeds.prior(A, WORK).error < SCORE_ERROR


def test_weak_evidence_accumulates():
    speeds = PeerSpeeds()
    for peer in (A, B):
        speeds.report(peer, score=35.0)
    for _ in range(100):
        learn(speeds, 2.0, a=1.0, b=10.0)
    assert 5.0 < ratio(speeds, B, A) < 10.0


def test_barely_observed_peer_does_not_skew_others():
    """C is known by its score alone, which A and B have too: what was seen of B is worth nothing, so A's tells."""
    speeds = PeerSpeeds()
    for peer in (A, B, C):
        speeds.report(peer, score=35.0)
    speeds.learn(WORK, {A: ObservedPace(2.0, EXACT), B: ObservedPace(20_000.0, 0.01)})
    assert ratio(speeds, C, A) == pytest.approx(1.0, rel=0.05)


def test_estimate_moves_towards_observation():
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=1.0, b=1.0)
    learn(speeds, 500.0, a=4.0, b=1.0)
    assert 1.2 < ratio(speeds, A, B) < 4.0
    for _ in range(20):
        learn(speeds, 500.0, a=4.0, b=1.0)
    assert ratio(speeds, A, B) == pytest.approx(4.0, rel=0.02)


def test_speed_change_is_detected_from_weak_evidence():
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=1.0, b=1.0)
    for _ in range(25):
        learn(speeds, 10.0, a=4.0, b=1.0)
    assert ratio(speeds, A, B) > 3.0


def test_short_and_long_items_share_unit():
    """C, half as fast as B, had no part in a step of items a thousand times as short: it is still half as fast."""
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=4.0, b=2.0, c=1.0)
    for _ in range(5):
        learn(speeds, EXACT, a=4000.0, b=2000.0)
    assert ratio(speeds, B, C) == pytest.approx(2.0, rel=0.02)
    assert ratio(speeds, A, B) == pytest.approx(2.0, rel=0.02)


def test_new_peer_is_calibrated_by_known_peers():
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=4.0, b=2.0)
    learn(speeds, EXACT, a=4000.0, d=1000.0)
    assert ratio(speeds, A, D) == pytest.approx(4.0, rel=0.05)


def test_single_peer_step_leaves_others_unchanged():
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=4.0, b=2.0)
    before = dict(speeds.seen)
    learn(speeds, EXACT, a=9000.0)
    learn(speeds, EXACT, c=9000.0)
    assert speeds.seen == before
    assert speeds.prior(C, WORK).error > SEEN_ERROR


IMPOSSIBLE = [
    (0.0, 5.0),
    (-1.0, 5.0),
    (math.inf, 5.0),
    (math.nan, 5.0),
    (3.0, 0.0),
    (3.0, -1.0),
    (3.0, math.nan),
    (3.0, math.inf),
    (1e-300, 5.0),
    (1e300, 5.0),
    (3.0, 1e-320),
]


@pytest.mark.parametrize("said", IMPOSSIBLE)
def test_invalid_rates_are_ignored(said):
    speeds = PeerSpeeds({f"{B} {WORK}": ObservedPace(*said)})
    speeds.learn(WORK, {A: ObservedPace(*said)})
    assert not speeds.seen


@pytest.mark.slow
def test_the_oldest_is_forgotten():
    speeds = PeerSpeeds()
    for number in range(SEEN_MAX):
        speeds.learn(f"Lab.A{number}", {A: ObservedPace(1.0, 1.0)})
    speeds.learn("Lab.A0", {A: ObservedPace(1.0, 1.0)})
    speeds.learn("Lab.New", {A: ObservedPace(1.0, 1.0)})
    assert len(speeds.seen) == SEEN_MAX
    assert f"{A} Lab.A0" in speeds.seen
    assert f"{A} Lab.A1" not in speeds.seen


def test_restore_keeps_better_estimates():
    speeds = PeerSpeeds()
    learn(speeds, EXACT, a=2.0)
    speeds.remember({f"{A} {WORK}": ObservedPace(9.0, 9.0), f"{B} {WORK}": ObservedPace(4.0, 9.0)})
    assert speeds.seen[f"{A} {WORK}"].per_s == pytest.approx(2.0)
    assert speeds.seen[f"{B} {WORK}"] == ObservedPace(4.0, 9.0)


def test_arbitrary_functions_are_not_recorded():
    """One peer ran the quick functions of a program, the other the slow ones."""
    seen = {PeerId("a"): ObservedPace(7000.0, 100.0), PeerId("b"): ObservedPace(50.0, 100.0)}
    speeds = PeerSpeeds({f"{peer} Python.CallPickled": each for peer, each in seen.items()})
    for activity in ("Python.CallPickled", "Render.Frame"):
        speeds.learn(activity, seen)
    assert speeds.prior(PeerId("a"), "Python.CallPickled") == speeds.prior(PeerId("b"), "Python.CallPickled")
    assert speeds.prior(PeerId("a"), "Render.Frame").per_s > 50 * speeds.prior(PeerId("b"), "Render.Frame").per_s


def test_slow_estimate_of_unused_device_decays():
    speeds = PeerSpeeds()
    for peer in (A, B):
        speeds.report(peer, score=100.0)
    for _ in range(3):
        learn(speeds, 400.0, a=20.0, b=1.0)
    ratios = []
    for _ in range(5):
        learn(speeds, 400.0, a=20.0)
        speeds.distrust(WORK, [B])
        ratios.append(ratio(speeds, A, B))
    assert ratios == sorted(ratios, reverse=True) and ratios[0] > 8 and ratios[-1] == pytest.approx(1)


@pytest.mark.parametrize(("activity", "is_stored"), [("Program.Execute", True), ("Python.CallPickled", False)])
def test_each_program_has_speeds_of_its_own(activity, is_stored):
    speeds, one, other = PeerSpeeds(), name_program(activity, "sed"), name_program(activity, "sleep")
    for peer, per_s in ("a", 2.0), ("b", 1.0):
        speeds.report(peer, benchmarks={activity: per_s})
    speeds.learn(one, {"a": ObservedPace(1.0, 1e4), "b": ObservedPace(10.0, 1e4)})

    def ratio(known, name):
        return known.prior("a", name).per_s / known.prior("b", name).per_s

    assert ratio(speeds, one) < 0.3 and ratio(speeds, other) == pytest.approx(2.0)
    assert (ratio(PeerSpeeds(speeds.seen), one) < 0.3) == is_stored
    assert not any("sed" in key for key in speeds.seen)
