"""Scores from measurements: proportions, consistency, and implausible values."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.bench.scores import (
    ALL_PER_S,
    CLASSES,
    DISK_MB_S,
    GPU_TFLOPS,
    MEMORY_GB_S,
    SINGLE_PER_S,
    Measured,
    best_of,
    correct_rates,
    decode_scores,
    encode_scores,
    is_plausible,
    median_of_maxima,
    scores_of,
)

REFERENCE = Measured(
    single_per_s=SINGLE_PER_S,
    all_per_s=ALL_PER_S,
    memory_gb_s=MEMORY_GB_S,
    disk_mb_s=DISK_MB_S,
    gpu_tflops=GPU_TFLOPS,
    cores=4,
    measured_at=1e9,
    took_s=2.0,
)


def like(**changes):
    return msgspec.structs.replace(REFERENCE, **changes)


def test_reference_device_scores_100():
    scores = scores_of(REFERENCE, "f")
    assert [scores.of(name) for name in CLASSES] == [100] * 5
    assert (scores.score, scores.fingerprint, scores.measured_at, scores.took_s) == (100, "f", 1e9, 2.0)
    assert scores.value("memory") == (MEMORY_GB_S, "GB/s")


@given(st.floats(0.1, 100))
def test_the_composite_is_proportional_to_work_per_second(factor):
    """Only then do shares by score end together; memory, disk and GPU do not affect it."""
    faster = scores_of(like(all_per_s=factor * ALL_PER_S, memory_gb_s=1.0, gpu_tflops=0.0), "f")
    assert faster.score == pytest.approx(100 * factor)


def test_fewer_slots_lower_throughput():
    scores = scores_of(like(all_per_s=3 * SINGLE_PER_S), "f")  # hyperthreads: four cores do the work of three
    assert scores.score_of_slots(1) == pytest.approx(25)
    assert scores.score_of_slots(2) == pytest.approx(50)
    assert scores.score_of_slots(4) == scores.score_of_slots(64) == scores.score == pytest.approx(75)
    assert scores.score_of_slots(0) == 0


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        ([5.0, 1.0, 5.0, 2.0, 1.0, 5.0], 5.0),  # slow rounds come from other load
        ([5.0, 4.0, 50.0, 4.0, 4.0, 5.0], 5.0),  # a single fast round is a clock fault
        ([1.0, 2.0, 3.0, 9.0], 2.5),
        ([7.0], 7.0),
        ([7.0, 9.0], 8.0),
        ([], 0.0),
    ],
)
def test_outlier_rounds_are_ignored(rounds, expected):
    assert median_of_maxima(rounds) == expected


@pytest.mark.parametrize(
    ("single", "everything", "others", "cores", "expected"),
    [
        (100, 400, 0.0, 4, (100, 400)),
        (100, 300, 0.0, 4, (100, 300)),  # hyperthreads or heat: not corrected
        (100, 200, 0.5, 4, (100, 400)),  # other programs used half of it
        (100, 300, 0.5, 4, (100, 400)),  # but four cores do at most four times the work
        (100, 20, 1.0, 4, (100, 400)),
        (100, 50, 0.0, 4, (100, 100)),
        (100, 600, 0.0, 4, (150, 600)),  # the single core was measured too low
        (100, 50, 0.0, 1, (50, 50)),  # a quota of half a core
    ],
)
def test_single_and_multi_core_scores_agree(single, everything, others, cores, expected):
    assert correct_rates(single, everything, others, cores) == pytest.approx(expected)


def test_best_measurement_per_class_wins():
    older = like(single_per_s=600.0, memory_gb_s=10.0, gpu_tflops=99.0, others=0.0)
    newest = like(single_per_s=400.0, disk_mb_s=2.0, measured_at=2e9, took_s=3.0, others=0.5)
    best = best_of([older, newest])
    assert best == like(single_per_s=600.0, measured_at=2e9, took_s=3.0)


def test_implausible_measurements_are_ignored():
    broken = like(all_per_s=1e12)
    assert not is_plausible(broken)
    assert not is_plausible(like(single_per_s=0.0))
    assert not is_plausible(like(memory_gb_s=float("nan")))
    assert is_plausible(like(disk_mb_s=0.0, gpu_tflops=0.0))
    assert best_of([broken, REFERENCE]) == REFERENCE


def test_scores_in_gossip():
    assert decode_scores(encode_scores(scores_of(REFERENCE, "f"))) == dict.fromkeys(("score", *CLASSES), 100)


@pytest.mark.parametrize(
    "said", [None, [], {}, {"single": 1.0}, {"score": -1}, {"score": 1e300}, {"score": float("nan")}, {"score": "x"}]
)
def test_implausible_score_is_none(said):
    assert decode_scores(msgspec.msgpack.encode(said)) == {}


@given(st.binary())
def test_arbitrary_bytes_never_raise(payload):
    decode_scores(payload)
