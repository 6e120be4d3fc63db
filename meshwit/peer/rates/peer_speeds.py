"""Estimates the speed of peers at an activity before they have run it in a job. Core.

There are three sources: observations of the peer at this very activity in earlier jobs, the activity's benchmark on
that peer, and the score of its device. Their units differ, and only ratios count. So each source is converted to the
units of the best one by the mean ratio (of logarithms) over the peers that appear in both.

Observations count by their precision: two items of a step whose lengths differ a hundredfold say nothing about the peer
that ran them. So each is stored with its precision, and corrects the estimate from benchmark or score accordingly (the
posterior mean of a normal model on logarithms, as in the scheduler), from step to step as in a Kalman filter.
"""

import hashlib
import math
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.sched.rate_model import ObservedPace, RatePrior

SEEN_MAX: Final = 4096
"""Pairs of peer and activity that are remembered; the oldest are forgotten."""
SEEN_ERROR: Final = 0.08
"""Error of an exact observation, since devices vary from day to day."""
BENCHMARK_ERROR: Final = 0.15
SCORE_ERROR: Final = 0.5
NOTHING_ERROR: Final = 1.0
DRIFT: Final = 0.05
"""Standard deviation of the change of a device between two steps in which it is observed."""
IDLE_GROWTH, IDLE_VARIANCE = 2.0, 0.04
"""Multiplier and increment of an observation's variance per step without an item; it expires at the fifth."""
ANY_FUNCTION: Final = "Python."
"""Name prefix of activities that call arbitrary functions. Their speeds hold only for one run, and are not stored."""
_PROGRAM_MARK: Final = "#"


def name_program(activity: str, program: str) -> str:
    """Return the name for the speeds at one of an activity's programs. It is a hash, since a command may be secret."""
    digest = hashlib.blake2b(program.encode(errors="backslashreplace"), digest_size=8).hexdigest()
    return f"{activity}{_PROGRAM_MARK}{digest}"


class _SpeedEstimates(NamedTuple):
    """The estimates for one activity: for known peers, and for all others; `seen` is True if any peer was observed."""

    known: dict[PeerId, RatePrior]
    others: RatePrior
    seen: bool

    def of(self, peer: PeerId) -> RatePrior:
        return self.known.get(peer, self.others)


class PeerSpeeds:
    """Estimated speeds of peers, by activity or by `name_program`."""

    def __init__(self, seen: Mapping[str, ObservedPace] | None = None) -> None:
        self._scores: dict[PeerId, float] = {}
        self._benchmarks: dict[PeerId, Mapping[str, float]] = {}
        self._seen: dict[str, ObservedPace] = {}
        self._beliefs: dict[str, _SpeedEstimates] = {}
        self.remember(seen or {})

    @property
    def seen(self) -> Mapping[str, ObservedPace]:
        """The observations to store for the next time, by `peer activity`."""
        return {key: each for key, each in self._seen.items() if f" {ANY_FUNCTION}" not in key}

    def remember(self, seen: Mapping[str, ObservedPace]) -> None:
        """Add observations stored earlier; newer ones stay, and impossible ones are left out."""
        stored = {key: each for key, each in seen.items() if _can_be(each) and f" {ANY_FUNCTION}" not in key}
        self._seen = {**stored, **self._seen}
        self._beliefs.clear()

    def report(self, peer: PeerId, *, score: float = 0.0, benchmarks: Mapping[str, float] | None = None) -> None:
        """Add a peer's report: the score of its device per slot, and its benchmarks by activity."""
        benchmarks = dict(benchmarks or {})
        if (score, benchmarks) != (self._scores.get(peer), self._benchmarks.get(peer)):
            self._scores[peer] = score
            self._benchmarks[peer] = benchmarks
            self._beliefs.clear()

    def reported(self, peer: PeerId) -> tuple[float, Mapping[str, float]]:
        """The score and benchmarks from a peer's last `report`."""
        return self._scores.get(peer, 0.0), self._benchmarks.get(peer, {})

    def learn(self, activity: str, seen: Mapping[PeerId, ObservedPace]) -> None:
        """Add the observations of a finished step.

        The length of its items is particular to the step, so only ratios between peers are learned; from a single peer,
        nothing.
        """
        if activity.startswith(ANY_FUNCTION) and _PROGRAM_MARK not in activity:
            return
        found = {peer: each for peer, each in seen.items() if _can_be(each)}
        unit = self._unit(activity, found)
        for peer, rate in found.items():
            key = f"{peer} {activity}"
            before = self._seen.pop(key, None)
            if unit is None:
                if before is not None:
                    self._seen[key] = before  # moved to the end, so that it is forgotten last
                continue
            now = RatePrior(rate.per_s / unit, rate.precision**-0.5)
            if before is not None:
                now = _combine_estimates(now, RatePrior(before.per_s, math.hypot(before.precision**-0.5, DRIFT)))
            self._seen[key] = ObservedPace(now.per_s, now.error**-2)
        self._beliefs.pop(activity, None)
        while len(self._seen) > SEEN_MAX:
            del self._seen[next(iter(self._seen))]
            self._beliefs.clear()

    def distrust(self, activity: str, idle: Iterable[PeerId]) -> None:
        """Discount observations of peers that got no item in a step, since they cannot correct them. After several
        such steps only the benchmark or score counts, and the peer gets a trial."""
        for key in (f"{peer} {activity}" for peer in idle):
            if (seen := self._seen.get(key)) is not None:
                variance = IDLE_GROWTH / seen.precision + IDLE_VARIANCE
                self._seen[key] = ObservedPace(seen.per_s, 1 / variance)
                if variance > NOTHING_ERROR**2:
                    del self._seen[key]
                self._beliefs.pop(activity, None)

    def _unit(self, activity: str, found: Mapping[PeerId, ObservedPace]) -> float | None:
        """The factor that converts rates of a step to the units of earlier observations; None if it is unknown."""
        beliefs = self._estimates_for(activity)
        if not beliefs.seen:
            return 1.0
        if len(found) < 2:
            return None
        pairs = [(each.per_s, each.precision, beliefs.of(peer)) for peer, each in found.items()]
        return _weighted_mean(
            (per_s / believed.per_s, 1 / (believed.error**2 + 1 / precision)) for per_s, precision, believed in pairs
        )

    def prior(self, peer: PeerId, activity: str) -> RatePrior:
        """The estimate for a peer at an activity."""
        return self._estimates_for(activity).of(peer)

    def _estimates_for(self, activity: str) -> _SpeedEstimates:
        beliefs = self._beliefs.get(activity)
        if beliefs is None:
            if len(self._beliefs) >= SEEN_MAX:
                self._beliefs.clear()
            beliefs = self._beliefs[activity] = self._compute_estimates(activity)
        return beliefs

    def _compute_estimates(self, activity: str) -> _SpeedEstimates:
        seen = self._observations_for(activity)
        benchmark = activity.partition(_PROGRAM_MARK)[0]
        reported = {peer: each.get(benchmark, 0.0) for peer, each in self._benchmarks.items()}
        benchmarks = {peer: RatePrior(per_s, BENCHMARK_ERROR) for peer, per_s in reported.items() if per_s > 0}
        scores = {peer: RatePrior(score, SCORE_ERROR) for peer, score in self._scores.items() if score > 0}
        supposed = _in_units_of(seen, {**_in_units_of(benchmarks, scores), **benchmarks})
        others = RatePrior(_mean([*{**supposed, **seen}.values()]), NOTHING_ERROR)
        both = {peer: _combine_estimates(each, supposed.get(peer, others)) for peer, each in seen.items()}
        return _SpeedEstimates({**supposed, **both}, others, bool(seen))

    def _observations_for(self, activity: str) -> dict[PeerId, RatePrior]:
        ending = f" {activity}"
        return {
            PeerId(key[: -len(ending)]): RatePrior(rate.per_s, math.hypot(SEEN_ERROR, rate.precision**-0.5))
            for key, rate in self._seen.items()
            if key.endswith(ending)
        }


def _can_be(seen: ObservedPace) -> bool:
    return 1e-18 < seen.per_s < 1e18 and 1e-6 < seen.precision < math.inf


def _combine_estimates(one: RatePrior, other: RatePrior) -> RatePrior:
    """Combine two independent estimates in the same units."""
    weight, precision = one.error**-2, one.error**-2 + other.error**-2
    log = math.log(other.per_s) + weight / precision * math.log(one.per_s / other.per_s)
    return RatePrior(math.exp(log), precision**-0.5)


def _in_units_of(units: Mapping[PeerId, RatePrior], source: Mapping[PeerId, RatePrior]) -> Mapping[PeerId, RatePrior]:
    """Convert the estimates of one source to the units of another; unchanged if the other has none."""
    if not units or not source:
        return source
    pairs = [(units[peer], each) for peer, each in source.items() if peer in units]
    if pairs:
        factor = _weighted_mean(
            [(one.per_s / other.per_s, 1 / (one.error**2 + other.error**2)) for one, other in pairs]
        )
    else:
        factor = _mean(units.values()) / _mean(source.values())
    return {peer: RatePrior(each.per_s * factor, each.error) for peer, each in source.items()}


def _mean(priors: Collection[RatePrior]) -> float:
    """Mean speed of devices whose individual speeds may differ by any factor."""
    return _weighted_mean([(each.per_s, 1 / (each.error**2 + NOTHING_ERROR**2)) for each in priors])


def _weighted_mean(values: Iterable[tuple[float, float]]) -> float:
    """Weighted mean of logarithms, from pairs of value and weight; 1 without any."""
    total = weights = 0.0
    for value, weight in values:
        total += weight * math.log(value)
        weights += weight
    return math.exp(total / weights) if weights else 1.0
