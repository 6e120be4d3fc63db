"""Estimates the speed of each peer and the length of tasks together, while the step runs.

A task of work w (1 without estimates) that took d seconds on a peer is one sample of log(d / w). Logarithms are used
because task lengths spread over orders of magnitude, and one outlier hardly moves their mean. In the model a sample is
the peer's log-pace plus a deviation of the task, which is normal with one variance for all peers. A peer's log-pace has
a prior from its benchmark or its device score. Priors are trusted only relative to each other, so one gauge, the
weighted mean over all peers' samples, converts them to seconds. The posterior is the usual weighted mean of the two (a
random-effects model; the same idea as the adaptive weights of Banicescu and Liu's adaptive factoring, 2000).

A change in a peer's speed is detected by a two-sided CUSUM (Page 1954) over its deviations. Each is clipped, so that
one outlier never counts as a change but two in a row do. From then on only the samples since the change count.

The remaining time of a running task follows from this lognormal distribution: the mean over tasks that have already
lasted as long. Beyond the range that lengths explain, a task is expected to last as long again (Lindy's law).
"""

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

_CUSUM_ALARM: Final = 6.0
_CUSUM_SLACK: Final = 0.5
_CLIP: Final = 4.0
_SIGMA_MIN: Final = 0.05
_PRECISION_AFTER_CHANGE: Final = 4.0
"""Precision of the prior of a peer whose speed has changed: an error of 0.5."""
_VARIANCE_PRIOR: Final = 0.25
_VARIANCE_PRIOR_WEIGHT: Final = 2.0
_FEW: Final = 32
_SHORTEST_S: Final = 1e-7
_IMPLAUSIBLE: Final = 3.0
"""Standard deviations beyond which a slow peer is a better explanation than a long task."""


class RatePrior(msgspec.Struct, frozen=True):
    """The estimate for a peer before it has run any item of the step.

    Attributes:
        per_s: work per second of one slot; only the ratio between peers matters.
        error: standard deviation of its logarithm: 0.05 if measured at this very activity, 0.15 for the activity's
            benchmark, 0.5 for a device score.
    """

    per_s: float
    error: float = 0.5


class ObservedPace(msgspec.Struct, frozen=True, array_like=True):
    """The speed of a peer, from the tasks of one step alone.

    Attributes:
        per_s: work per second of one slot.
        precision: of its logarithm, one over its variance: the number of tasks over the variance of their lengths.
    """

    per_s: float
    precision: float


class _SampleStats:
    """All samples of a peer in the step, including those that the model forgets, cuts or clips: mean and squares
    (Welford)."""

    __slots__ = ("count", "mean", "squares")

    def __init__(self) -> None:
        self.count = 0
        self.mean = 0.0
        self.squares = 0.0

    def add(self, count: int, mean: float, squares: float) -> float:
        """Add samples; returns the increase of the sum of squares."""
        before = self.squares
        off = mean - self.mean
        self.squares += squares + off * off * self.count * count / (self.count + count)
        self.count += count
        self.mean += off * count / self.count
        return self.squares - before


class PeerRate:
    """The pace of one peer, maintained by the model."""

    __slots__ = (
        "count",
        "down",
        "down_count",
        "down_sum",
        "mean",
        "median_s",
        "precision",
        "prior",
        "up",
        "up_count",
        "up_sum",
        "whole",
    )

    def __init__(self, prior: RatePrior) -> None:
        self.prior = -math.log(max(1e-12, prior.per_s))
        self.precision = 1 / max(1e-3, prior.error) ** 2
        self.count = 0.0
        self.mean = 0.0
        self.median_s = math.exp(self.prior)
        self.up = self.down = 0.0
        self.up_count = self.up_sum = self.down_count = self.down_sum = 0.0
        self.whole = _SampleStats()

    def cusum(self, deviation: float, count: int, mean: float) -> bool:
        """Add a deviation in standard deviations; True if the peer's speed has changed. Then only the samples since the
        change are kept."""
        self.up = max(0.0, self.up + deviation - _CUSUM_SLACK)
        self.down = max(0.0, self.down - deviation - _CUSUM_SLACK)
        self.up_count, self.up_sum = (self.up_count + count, self.up_sum + count * mean) if self.up else (0.0, 0.0)
        self.down_count, self.down_sum = (
            (self.down_count + count, self.down_sum + count * mean) if self.down else (0.0, 0.0)
        )
        if max(self.up, self.down) < _CUSUM_ALARM:
            return False
        if self.up >= self.down:
            self.count, self.mean = self.up_count, self.up_sum / self.up_count
        else:
            self.count, self.mean = self.down_count, self.down_sum / self.down_count
        self.precision = min(self.precision, _PRECISION_AFTER_CHANGE)
        self.reset_cusum()
        return True

    def reset_cusum(self) -> None:
        """Forget the deviations so far."""
        self.up = self.down = 0.0
        self.up_count = self.up_sum = self.down_count = self.down_sum = 0.0


class RateModel:
    """The paces of all peers of a step, and the spread of its tasks.

    Attributes:
        measured: number of finished tasks.
        sigma: standard deviation of the logarithm of a task's length.
        mean_factor: mean length of tasks over their median.
    """

    def __init__(self, window: int) -> None:
        self.measured = 0
        self.sigma = math.sqrt(_VARIANCE_PRIOR)
        self.mean_factor = math.exp(_VARIANCE_PRIOR / 2)
        self._window = window
        self._rates: dict[PeerRate, None] = {}
        self._gauge = 0.0
        self._gauged_at = 0
        self._squares = _VARIANCE_PRIOR * _VARIANCE_PRIOR_WEIGHT
        self._freedom = _VARIANCE_PRIOR_WEIGHT
        self._whole_squares = 0.0
        self._whole_freedom = 0
        self._seconds = 0.0
        self._median_seconds = 0.0

    def add(self, prior: RatePrior) -> PeerRate:
        """Add a peer."""
        rate = PeerRate(prior)
        self._rates[rate] = None
        self._place(rate)
        return rate

    def remove(self, rate: PeerRate) -> None:
        """Remove a peer; its samples still count for the spread of tasks."""
        self._rates.pop(rate, None)

    def observe(self, rate: PeerRate, seconds: Sequence[float], works: Sequence[float] | None) -> None:
        """Add finished tasks of a peer, with the seconds that each took; `works` are their estimates, None for 1
        each."""
        count = len(seconds)
        mean, squares = _mean_and_squares(seconds, works)
        self._learn_spread(rate, count, mean, squares)
        self._whole_freedom += count if rate.whole.count else count - 1
        self._whole_squares += rate.whole.add(count, mean, squares)
        self.measured += count
        expected = math.log(rate.median_s)
        variance = self.sigma**2 / count + 1 / (rate.precision + rate.count / self.sigma**2)
        deviation = 0.0 if self._gauged_at == 0 else (mean - expected) / math.sqrt(variance)
        if not rate.cusum(max(-_CLIP, min(_CLIP, deviation)), count, mean):
            rate.mean += count / (rate.count + count) * (mean - rate.mean)
            rate.count += count
        rate.count = min(rate.count, self._window)
        if self.measured >= 1.05 * self._gauged_at:
            self._regauge()
        else:
            self._place(rate)
        self._learn_factor(sum(seconds), (count if works is None else sum(works)) * rate.median_s)

    def forget_samples(self, rate: PeerRate) -> None:
        """Judge a peer by its further tasks alone. The next `observe` updates all estimates."""
        rate.count = rate.mean = 0.0
        rate.reset_cusum()
        self._gauged_at = 0
        self._seconds = self._median_seconds = 0.0

    def error_of(self, rate: PeerRate) -> float:
        """Return the standard error of the logarithm of a peer's pace."""
        return 1 / math.sqrt(rate.precision + rate.count / self.sigma**2)

    def pace_s(self, rate: PeerRate) -> float:
        """Expected seconds per unit of work on one slot of the peer."""
        return rate.median_s * self.mean_factor

    def seen(self, rate: PeerRate) -> ObservedPace | None:
        """A peer's speed over all its tasks; None if it has finished none.

        Unlike the live estimate, it is neither clipped nor limited to samples since a change. If tasks get shorter
        as a step progresses, the peers have not changed, and those that ran the long ones are not slower.
        """
        whole = rate.whole
        if not whole.count:
            return None
        own = whole.squares / max(1, whole.count - 1)
        alike = (self._whole_squares + _VARIANCE_PRIOR * _VARIANCE_PRIOR_WEIGHT) / (
            self._whole_freedom + _VARIANCE_PRIOR_WEIGHT
        )
        return ObservedPace(math.exp(-whole.mean), whole.count / max(own, alike, _SIGMA_MIN**2))

    def expected_s(self, rate: PeerRate, work: float, elapsed_s: float) -> float:
        """Expected total length of a task that has run for this long without ending."""
        median = max(1e-9, work * rate.median_s)
        sigma = max(_SIGMA_MIN, math.sqrt(self.sigma**2 + 1 / (rate.precision + rate.count / self.sigma**2)))
        mean = median * self.mean_factor
        if elapsed_s <= 0.25 * median:
            return max(mean, elapsed_s)
        deviations = math.log(elapsed_s / median) / sigma
        lindy = 2 * elapsed_s if deviations > _IMPLAUSIBLE else 0.0
        if deviations > 2 * _IMPLAUSIBLE:
            return lindy
        tail = math.erfc(deviations / math.sqrt(2))
        above = math.erfc((deviations - sigma) / math.sqrt(2))
        conditional = median * math.exp(sigma * sigma / 2) * above / max(1e-300, tail)
        return max(conditional, lindy, mean, elapsed_s)

    def elsewhere_s(self, rate: PeerRate, owner: PeerRate, work: float, elapsed_s: float) -> float:
        """Expected length, on another peer, of a task that has run for this long on its owner without ending."""
        expected = self.expected_s(owner, work, elapsed_s) / owner.median_s
        generous = work * math.exp(_IMPLAUSIBLE * self.sigma)
        return min(expected, generous) * rate.median_s

    def generous_s(self, rate: PeerRate, work: float) -> float:
        """A duration that tasks of this much work rarely exceed on the peer; looser while samples are few."""
        sigma = self.sigma * (1 + 2 / math.sqrt(max(1, self.measured)))
        return work * rate.median_s * math.exp(_IMPLAUSIBLE * sigma)

    def _learn_spread(self, rate: PeerRate, count: int, mean: float, squares: float) -> None:
        limit = max(1.5, 3 * self.sigma)
        if count > 1:
            self._squares += squares
            self._freedom += count - 1
        if rate.count:
            off = max(-limit, min(limit, mean - rate.mean))
            self._squares += off * off * count * rate.count / (count + rate.count)
            self._freedom += 1
        if self._freedom > 4 * self._window:
            self._squares *= 4 * self._window / self._freedom
            self._freedom = 4.0 * self._window
        self.sigma = max(_SIGMA_MIN, math.sqrt(self._squares / self._freedom))

    def _learn_factor(self, seconds: float, median_seconds: float) -> None:
        """Update the mean over the median: as measured, and while little is measured, as for a lognormal
        distribution."""
        self._seconds += seconds
        self._median_seconds += median_seconds
        weight = self.measured / (self.measured + 8)
        measured = self._seconds / max(1e-12, self._median_seconds)
        supposed = math.exp(min(2.0, self.sigma**2 / 2))
        self.mean_factor = max(0.5, weight * measured + (1 - weight) * supposed)

    def _regauge(self) -> None:
        """Update the gauge: the mean distance of samples from priors, weighted by the precision of both."""
        weights = total = 0.0
        for rate in self._rates:
            if rate.count:
                weight = 1 / (1 / rate.precision + self.sigma**2 / rate.count)
                weights += weight
                total += weight * (rate.mean - rate.prior)
        if weights:
            self._gauge = total / weights
        self._gauged_at = self.measured
        for rate in self._rates:
            self._place(rate)

    def _place(self, rate: PeerRate) -> None:
        seen = rate.count / self.sigma**2
        log = (seen * rate.mean + rate.precision * (rate.prior + self._gauge)) / (seen + rate.precision)
        rate.median_s = math.exp(log)


def _mean_and_squares(seconds: Sequence[float], works: Sequence[float] | None) -> tuple[float, float]:
    """Mean of the logarithms of length over work, and the sum of squares about it."""
    if len(seconds) < _FEW:  # for few values numpy is slower
        paces = seconds if works is None else [each / work for each, work in zip(seconds, works, strict=True)]
        few = [math.log(max(_SHORTEST_S, each)) for each in paces]
        mean = sum(few) / len(few)
        return mean, sum((each - mean) ** 2 for each in few)
    lengths = np.asarray(seconds, np.float64)
    if works is not None:
        amounts = np.asarray(works, np.float64)
        lengths = lengths / amounts
    bounded = np.maximum(_SHORTEST_S, lengths)
    logs = np.log(bounded)
    mean = float(logs.mean())
    return mean, float(((logs - mean) ** 2).sum())
