"""Cases of the comparison, and the ideal time of each. Pure: the same seed gives the same work.

A task is an amount of work; a machine of speed s takes work / s seconds for it. Machines are uniform in the sense of
scheduling theory, so that no assignment beats the k largest tasks over the k fastest machines, for any k (Horvath, Lam
and Sethi, "A level algorithm for preemptive scheduling", JACM 1977: it is reached with preemption, and bounds from
below without).
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

SPEEDS = (850.0, 620.0, 340.0, 200.0)
"""Speeds of the machines, the fastest first; that one gets the faults."""
LOST_AT = 0.3
"""Time at which the fastest machine is lost, as a share of the undisturbed time."""
SLOWED_TO = 0.25
"""Share of its speed that a slowed machine keeps."""
HARMED_AT = {"kill": LOST_AT, "freeze": LOST_AT, "slow": 0.5, "slow at once": 0.0}
LEFT = {"kill": 0.0, "freeze": 0.0, "slow": SLOWED_TO, "slow at once": SLOWED_TO}
"""Share of the fastest machine's speed that is left after each kind of harm."""
ARRAY_BYTES = 8 * 1024 * 1024
"""Size of one array."""
TOLERANCE = 0.01
"""Share by which a time may be below its bound, since a fault comes slightly late."""
PATIENCE = 3.0
"""Multiple of the ideal time after which a system is stopped."""


@dataclass(frozen=True, slots=True)
class Case:
    """A case. `sigma` is the standard deviation of the logarithm of the tasks' work; `harm` is a fault of the fastest
    machine."""

    name: str
    title: str
    tasks: int
    sigma: float = 0.0
    harm: str = ""
    variants: bool = False
    measures: str = "makespan"


CASES = {
    case.name: case
    for case in (
        Case("equal", "1000 equal", 1000),
        Case("strategies", "1000 equal, by each strategy", 1000, variants=True),
        Case("lognormal", "1000 lognormal, sigma 1", 1000, sigma=1.0),
        Case("few", "40 equal", 40),
        Case("skewed", "100 lognormal, sigma 1.5", 100, sigma=1.5),
        Case("killed", "fastest killed at 30 %", 1000, harm="kill"),
        Case("frozen", "fastest frozen at 30 %", 1000, harm="freeze"),
        Case("slowed", "fastest drops to a quarter at half-time", 1000, harm="slow"),
        Case("wrong", "fastest at a quarter of its speed", 1000, harm="slow at once"),
        Case("noop", "no-op tasks", 2000, measures="rate"),
        Case("latency", "one small task at a time", 100, measures="latency"),
        Case("arrays", "64 arrays of 8 MiB there and back", 64, measures="bytes"),
    )
}


def works(case: Case, seconds: float, seed: int = 1) -> list[float]:
    """Work of each task; together as much as the machines do in `seconds`. No-op tasks have none."""
    if case.measures != "makespan":
        return [0.0] * case.tasks
    source = random.Random(seed)
    raw = [source.lognormvariate(0.0, case.sigma) if case.sigma else 1.0 for _ in range(case.tasks)]
    scale = seconds * sum(SPEEDS) / sum(raw)
    return [each * scale for each in raw]


def lower_bound(tasks: Sequence[float], speeds: Sequence[float] = SPEEDS) -> float:
    """Seconds that no assignment can beat."""
    largest, fastest = sorted(tasks, reverse=True), sorted(speeds, reverse=True)
    bounds = [sum(largest[:k]) / sum(fastest[:k]) for k in range(1, min(len(largest), len(fastest)))]
    return max([*bounds, sum(largest) / sum(fastest)])


def ideal(case: Case, tasks: Sequence[float]) -> float:
    """Ideal time: the lower bound; with a fault that of a schedule in which all machines finish together after it."""
    whole = lower_bound(tasks)
    if not case.harm:
        return whole
    at, left = HARMED_AT[case.harm], SPEEDS[0] * LEFT[case.harm] + sum(SPEEDS[1:])
    return whole * (at + (1 - at) * sum(SPEEDS) / left)


def reject_impossible(result: dict[str, Any], case: Case, seconds: float, *, loses_machines: bool) -> dict[str, Any]:
    """Turn a time that no schedule can reach into an invalid result.

    A system that only loses a process to `kill` gets its machine back, so the undisturbed bound applies.
    """
    tasks = works(case, seconds)
    bound_s = lower_bound(tasks) if case.harm == "kill" and not loses_machines else ideal(case, tasks)
    if "seconds" in result and result["seconds"] <= (1 - TOLERANCE) * bound_s:
        return {"failed": f"impossible: {result['seconds']:.3f} s, but the bound is {bound_s:.3f} s", "invalid": True}
    return result
