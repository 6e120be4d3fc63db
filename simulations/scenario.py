"""Scenarios: a function that plays in virtual time and adds samples, and targets that the samples must reach.

Targets are checked against the samples of all seeds of one size together, so that a 99th percentile or a count over a
thousand peer-hours can come from many short runs.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from simulations.engine import Simulation

FAULTS_MAX: Final = 100
"""Number of faults of one run that are listed; the rest are only counted."""

Statistic = Callable[[Sequence[float]], float]


class Run:
    """One run of a scenario, with its parameters and results.

    Attributes:
        simulation: virtual time, random numbers and trace.
        size: number of peers.
        duration_s: length of the run, for scenarios without a length of their own.
        settings: other values for settings of the tested core.
        samples: measured values, by name.
        faults: broken invariants, with the time.
    """

    def __init__(
        self, simulation: Simulation, size: int, duration_s: float, settings: Mapping[str, float] | None = None
    ) -> None:
        self.simulation = simulation
        self.settings = dict(settings or {})
        self.size = size
        self.duration_s = duration_s
        self.samples: dict[str, list[float]] = {}
        self.faults: list[str] = []
        self.faults_count = 0

    def sample(self, name: str, value: float) -> None:
        """Add a sample."""
        self.samples.setdefault(name, []).append(value)

    def fault(self, text: str) -> None:
        """Report a broken invariant."""
        self.simulation.note(f"fault {text}")
        self.faults_count += 1
        if len(self.faults) < FAULTS_MAX:
            self.faults.append(f"{self.simulation.now:.3f} s: {text}")

    def expect(self, condition: bool, text: str) -> None:
        """Report a fault if the condition does not hold."""
        if not condition:
            self.fault(text)


class Figure(msgspec.Struct, frozen=True):
    """One line of a report: a statistic over samples.

    Attributes:
        name: name of the samples.
        statistic: key of `STATISTICS`.
        unit: unit of the value.
        limit: target: the greatest value, or with `at_least` the least one; None if there is no target.
    """

    name: str
    statistic: str
    unit: str = "s"
    limit: float | None = None
    at_least: bool = False

    def value(self, samples: Mapping[str, Sequence[float]]) -> float | None:
        """Value of the statistic. Without samples it is None, or 0 for a sum or a count."""
        found = samples.get(self.name, ())
        if not found and self.statistic not in {"sum", "count"}:
            return None
        return STATISTICS[self.statistic](found)

    def holds(self, samples: Mapping[str, Sequence[float]]) -> bool | None:
        """True if the target is reached; None if there is none. Without a value it is not reached."""
        if self.limit is None:
            return None
        value = self.value(samples)
        if value is None:
            return False
        return value >= self.limit if self.at_least else value <= self.limit


class Scenario(msgspec.Struct, frozen=True):
    """A scenario with its defaults.

    Attributes:
        name: name on the command line.
        summary: description in one sentence.
        play: function that plays it.
        figures: lines of its report, with targets.
        sizes: numbers of peers; each of them is played.
        seeds: number of seeds.
        duration_s: length in virtual seconds, if `play` uses it.
        long_sizes: sizes for `--long`, if they differ.
        long_seeds: number of seeds for `--long`, if it differs.
    """

    name: str
    summary: str
    play: Callable[[Run], None]
    figures: tuple[Figure, ...]
    sizes: tuple[int, ...] = (8,)
    seeds: int = 1
    duration_s: float = 60.0
    long_sizes: tuple[int, ...] = ()
    long_seeds: int = 0


def percentile(samples: Sequence[float], share: float) -> float:
    """Percentile by nearest rank: the smallest sample that is not exceeded by at least that share of all."""
    ordered = sorted(samples)
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)]


STATISTICS: Final[Mapping[str, Statistic]] = {
    "mean": lambda samples: sum(samples) / len(samples),
    "median": lambda samples: percentile(samples, 0.5),
    "p95": lambda samples: percentile(samples, 0.95),
    "p99": lambda samples: percentile(samples, 0.99),
    "max": max,
    "min": min,
    "sum": lambda samples: float(sum(samples)),
    "count": lambda samples: float(len(samples)),
}
