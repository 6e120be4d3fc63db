"""Estimates how long a step would take on the leading device without meshwit, and how uncertain that is. Core.

All items are charged at the pace that the leading device showed on its own items, without their set-up and overhead.
That is a ratio estimate from a sample, so its standard error follows from how much the items vary. Benchmark scores
are not used: they say little about a user's program.
"""

import math
from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

SAMPLES_MIN: Final = 3
"""It takes this many samples to distinguish a device's pace from the size of its items."""
SLOW_FIRST_FACTOR: Final = 2.0
"""A first task is slow if it takes this much longer than every later one. If lower, ordinary variation counts."""
SERVING_SHARE_MAX: Final = 0.4
"""A peer takes less than half of a core from a task that needs all of it."""
_SPANS_MAX: Final = 256


class BusyTime:
    """The length of a union of intervals, which are added in the order of their ends."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._spans: deque[tuple[float, float]] = deque()
        self._forgotten_until = -math.inf

    def add(self, begin: float, end: float) -> None:
        """Add an interval."""
        begin = max(begin, self._forgotten_until)
        while self._spans and self._spans[-1][1] >= begin:
            earlier_begin, earlier_end = self._spans.pop()
            self.seconds -= earlier_end - earlier_begin
            begin, end = min(begin, earlier_begin), max(end, earlier_end)
        self._spans.append((begin, end))
        self.seconds += end - begin
        if len(self._spans) > _SPANS_MAX:
            self._forgotten_until = self._spans.popleft()[1]


class Sample(NamedTuple):
    """Items that counted. `units` is their expected work, and `is_first` marks the first report of a process.

    `work_s` is without overhead. See `TaskTime` for `core_s`.
    """

    items: int
    units: float
    work_s: float
    core_s: float
    is_first: bool


@dataclass
class _Sums:
    count: int = 0
    items: int = 0
    units: float = 0.0
    work_s: float = 0.0
    core_s: float = 0.0
    squares: float = 0.0

    def add(self, sample: Sample, sign: int = 1) -> None:
        self.count += sign
        self.items += sign * sample.items
        self.units += sign * sample.units
        self.work_s += sign * sample.work_s
        self.core_s += sign * sample.core_s
        self.squares += sign * sample.work_s**2 / sample.units

    @property
    def pace(self) -> float:
        return max(self.work_s / max(self.units, 1e-12), 1e-18)

    def scatter(self, pace: float) -> float:
        """Return the weighted sum of the squared relative deviations from a pace."""
        return max(0.0, self.squares / pace**2 - 2 * self.work_s / pace + self.units)


@dataclass
class DeviceSamples:
    """The samples of one device in one step."""

    later: _Sums = field(default_factory=_Sums)
    firsts: list[Sample] = field(default_factory=list)
    pace_max: float = 0.0
    item_s_max: float = 0.0

    def add(self, sample: Sample) -> None:
        """Count a sample."""
        if sample.is_first:
            self.firsts.append(sample)
            return
        self.later.add(sample)
        self.pace_max = max(self.pace_max, sample.work_s / sample.units)
        self.item_s_max = max(self.item_s_max, sample.work_s / sample.items)

    def remove(self, sample: Sample) -> None:
        """Take back a sample whose attempt was discarded."""
        if sample.is_first:
            self.firsts.remove(sample)
        else:
            self.later.add(sample, -1)

    @property
    def slow_first_s(self) -> float:
        """What the slow first tasks took beyond the later pace."""
        return sum(map(self._find_excess_s, self.firsts))

    def total(self) -> _Sums:
        """Sum all samples, without the excess of slow first tasks."""
        sums = replace(self.later)
        for first in self.firsts:
            sums.add(first._replace(work_s=first.work_s - self._find_excess_s(first)))
        return sums

    def _find_excess_s(self, first: Sample) -> float:
        usual_s = max(self.pace_max * first.units, self.item_s_max * first.items)
        is_slow = self.later.count >= SAMPLES_MIN and first.work_s > SLOW_FIRST_FACTOR * usual_s
        return first.work_s - self.later.pace * first.units if is_slow else 0.0


class SoloEstimate(NamedTuple):
    """How much longer a step would take on the leading device alone, and the standard error of that."""

    extra_s: float = 0.0
    error_s: float = 0.0


class StepSamples:
    """The samples of one step.

    Attributes:
        busy: when any slot had one of its tasks; `slot_s` is the sum over the slots.
        home_slots: the most that the leading device has granted.
        serving_s: what the files of the others have cost that device, and so have slowed its own tasks.
            It matters only where their overhead was not measured.
    """

    def __init__(self) -> None:
        self.devices: defaultdict[str, DeviceSamples] = defaultdict(DeviceSamples)
        self.busy = BusyTime()
        self.slot_s = self.serving_s = 0.0
        self.home_slots = 1

    def is_estimated(self, home: str) -> bool:
        """Whether its time may differ from that without meshwit. Otherwise it can overlap with other steps."""
        return any(name != home or samples.total().core_s > 0 for name, samples in self.devices.items())

    def estimate(self, home: str) -> SoloEstimate | None:
        """Return the estimate; None if the leading device has finished no item."""
        if not self.is_estimated(home) or self.busy.seconds <= 0 or self.slot_s <= 0:
            return SoloEstimate()
        others = {name: sums for name, samples in self.devices.items() if (sums := samples.total()).count}
        if (own := others.pop(home, None)) is None:
            return None
        variance = _pool_variance(own, others.values())
        if not own.core_s:
            own.work_s -= min(self.serving_s, own.work_s * SERVING_SHARE_MAX)
        moved_units = sum(sums.units for sums in others.values())
        moved_items = sum(sums.items for sums in others.values())
        slow_first_s = self.devices[home].slow_first_s
        total_s = own.work_s + slow_first_s + own.pace * moved_units
        variance *= moved_units**2 / max(own.units, 1e-12) + moved_units
        error_s = own.pace * math.sqrt(max(0.0, variance)) + self._estimate_warmup_error_s(home)
        slots = self._count_usable_slots(own.items + moved_items)
        if own.core_s > 0:  # the waits for a core that were left out would return if there are too few
            slots = min(slots, max(1.0, (own.work_s + slow_first_s) / own.core_s))
        return SoloEstimate(total_s / slots - self.busy.seconds, error_s / slots)

    def _count_usable_slots(self, items: int) -> float:
        """The last round may leave slots empty, and a limit such as `-j` would apply on one device too."""
        rounds = math.ceil(items / self.home_slots)
        return min(items / rounds, max(1.0, self.slot_s / self.busy.seconds))

    def _estimate_warmup_error_s(self, home: str) -> float:
        """Estimate the error that comes from treating slow first tasks as warm-up.

        A slow first task may have been a large item, unless the leading device had such a start too.
        """
        own = self.devices[home]
        usual_s = own.slow_first_s / max(1, len(own.firsts))
        return sum(max(0.0, other.slow_first_s - usual_s * len(other.firsts)) for other in self.devices.values()) / 2


def _pool_variance(own: _Sums, others: Iterable[_Sums]) -> float:
    """Return the relative variance of one unit. Where samples are few, differences between devices count as such."""
    scatter, freedom = own.scatter(own.pace), own.count - 1
    for sums in others:
        has_own_pace = min(own.count, sums.count) >= SAMPLES_MIN
        scatter += sums.scatter(sums.pace if has_own_pace else own.pace)
        freedom += sums.count - 1 if has_own_pace else sums.count
    return scatter / max(1, freedom)
