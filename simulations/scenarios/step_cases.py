"""Steps to schedule: tasks and peers made from a seed, each with a reference for the makespan.

By default that is the work divided by the speed of all peers that can work at the time; for few tasks it is the best
possible assignment, or a lower bound.
"""

import heapq
import math
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec
import numpy as np
import numpy.typing as npt

from meshwit.peer.sched.data_locality import DataLocality

OFFICE: Final = (850.0, 620.0, 340.0, 200.0)
IDEAL_S: Final = 20.0
SCORE_ERROR: Final = 0.05


class Case(msgspec.Struct):
    """One step to schedule.

    Attributes:
        sizes: work of each task.
        speeds: speed of each peer's slots.
        reference_s: makespan for comparison.
        scores: speeds that the scheduler expects.
        works: estimates of the sizes, or None.
        slots: number of slots of each peer; one each if empty.
        happenings: time, peer, kind and value of each event.
        beats: peers send heartbeats.
        near: location of data, and the costs to move it; None if no data is to be moved.
        locality_known: true if the scheduler knows `near`.
    """

    sizes: npt.NDArray[np.float64]
    speeds: Sequence[float]
    reference_s: float
    scores: list[float]
    works: npt.NDArray[np.float64] | None = None
    slots: Sequence[int] = ()
    happenings: Sequence[tuple[float, int, str, float]] = ()
    beats: bool = False
    near: DataLocality | None = None
    locality_known: bool = True


def office(rng: random.Random, sizes: npt.NDArray[np.float64], **more: object) -> Case:
    """Case of the four office machines, with work that takes them 20 s together."""
    sizes = sizes * (IDEAL_S * sum(OFFICE) / sizes.sum())
    scores = [speed * math.exp(rng.gauss(0, SCORE_ERROR)) for speed in OFFICE]
    return Case(sizes, OFFICE, IDEAL_S, scores, **more)  # type: ignore[arg-type]


def lognormal(rng: random.Random, count: int, sigma: float) -> npt.NDArray[np.float64]:
    """Random sizes of tasks."""
    return np.array([math.exp(rng.gauss(0, sigma)) for _ in range(count)])


def equal(rng: random.Random) -> Case:
    """1000 equal tasks."""
    return office(rng, np.ones(1000))


def spread(rng: random.Random) -> Case:
    """1000 tasks of lognormal length."""
    return office(rng, lognormal(rng, 1000, 1.0))


def few_equal(rng: random.Random) -> Case:
    """40 equal tasks, against the best assignment."""
    case = office(rng, np.ones(40))
    case.reference_s = best_of_equal(40, float(case.sizes[0]), OFFICE)
    return case


def few_spread(rng: random.Random) -> Case:
    """100 tasks of very different length, against a lower bound."""
    case = office(rng, lognormal(rng, 100, 1.5))
    case.reference_s = lower_bound(case.sizes, OFFICE)
    return case


def few_spread_estimated(rng: random.Random) -> Case:
    """100 tasks of very different length, with exact estimates."""
    case = few_spread(rng)
    case.works = case.sizes.copy()
    return case


def few_spread_roughly_estimated(rng: random.Random) -> Case:
    """100 tasks of very different length, with estimates that are about 20 % wrong."""
    case = few_spread(rng)
    case.works = case.sizes * np.array([math.exp(rng.gauss(0, 0.2)) for _ in case.sizes])
    return case


def wrong_score(rng: random.Random) -> Case:
    """1000 equal tasks, and one peer whose score is four times too high or too low."""
    case = equal(rng)
    liar = rng.randrange(4)
    case.scores[liar] *= rng.choice((4.0, 0.25))
    return case


def slowed(rng: random.Random) -> Case:
    """1000 equal tasks; the fastest peer slows down to a quarter at half-time."""
    case = equal(rng)
    half = IDEAL_S / 2
    case.happenings = [(half, 0, "speed", OFFICE[0] / 4)]
    case.reference_s = half + half * sum(OFFICE) / (sum(OFFICE) - OFFICE[0] * 3 / 4)
    return case


def lost(event: str) -> Callable[[random.Random], Case]:
    """1000 equal tasks; the fastest peer is lost at 30 %, by this event."""

    def make(rng: random.Random) -> Case:
        case = equal(rng)
        when = 0.3 * IDEAL_S
        case.happenings = [(when, 0, event, 0.0)]
        case.reference_s = when + 0.7 * IDEAL_S * sum(OFFICE) / sum(OFFICE[1:])
        return case

    return make


def frozen_beating(rng: random.Random) -> Case:
    """1000 equal tasks; the fastest peer freezes at 30 %, and the others send heartbeats."""
    case = lost("freeze")(rng)
    case.beats = True
    return case


def frozen_long(rng: random.Random) -> Case:
    """Equal tasks that take the fastest peer 20 s each; it freezes at 30 %, long before its next report is due. The
    reference is the best assignment with that knowledge."""
    size, count = 20.0 * OFFICE[0], rng.randrange(60, 121)
    scores = [speed * math.exp(rng.gauss(0, SCORE_ERROR)) for speed in OFFICE]
    when = 0.3 * count * size / sum(OFFICE)
    best = best_of_equal(count - int(when / 20.0), size, OFFICE[1:])
    return Case(np.full(count, size), OFFICE, best, scores, happenings=[(when, 0, "freeze", 0.0)], beats=True)


def woken(rng: random.Random) -> Case:
    """1000 equal tasks; the fastest peer freezes at 30 % and wakes at 80 %."""
    case = lost("freeze")(rng)
    case.happenings = [*case.happenings, (0.8 * IDEAL_S, 0, "wake", 0.0)]
    missing = 0.5 * IDEAL_S * OFFICE[0]
    case.reference_s = IDEAL_S + missing / sum(OFFICE)
    return case


def best_of_equal(count: int, size: float, speeds: Sequence[float]) -> float:
    """Best makespan of equal tasks: each goes to the peer where it ends first."""
    ends = [(size / speed, size / speed) for speed in speeds]
    heapq.heapify(ends)
    end = 0.0
    for _ in range(count):
        end, each = ends[0]
        heapq.heapreplace(ends, (end + each, each))
    return end


def lower_bound(sizes: npt.NDArray[np.float64], speeds: Sequence[float]) -> float:
    """Lower bound for every assignment: the k longest tasks need the k fastest machines, and all tasks need all."""
    longest = np.sort(sizes)[::-1]
    bound = float(sizes.sum()) / sum(speeds)
    fastest = sorted(speeds, reverse=True)
    for count in range(1, len(speeds) + 1):
        bound = max(bound, float(longest[:count].sum()) / sum(fastest[:count]))
    return bound


CASES: Final[Mapping[str, Callable[[random.Random], Case]]] = {
    "equal": equal,
    "lognormal": spread,
    "few-equal": few_equal,
    "few-lognormal": few_spread,
    "few-estimated": few_spread_estimated,
    "few-estimated-20": few_spread_roughly_estimated,
    "wrong-score": wrong_score,
    "slowed": slowed,
    "killed": lost("kill"),
    "frozen-peer": lost("freeze"),
    "frozen-beating": frozen_beating,
    "frozen-long": frozen_long,
    "woken-peer": woken,
}
