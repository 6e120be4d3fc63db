"""Makespans of Grid steps compared with the ideal, for each strategy and for simple schedulers."""

import math
import random
import time
from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from meshwit.model.ids import PeerId
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.data_locality import DataLocality
from meshwit.peer.sched.grid import STRATEGIES, GridScheduler
from meshwit.peer.sched.rate_model import RatePrior
from simulations.baseline_schedulers import PlainPull, StaticSplit
from simulations.engine import Simulation
from simulations.grid_step import Scheduler, Step, Worker
from simulations.scenario import Figure, Run, Scenario
from simulations.scenarios.step_cases import (
    CASES,
    IDEAL_S,
    OFFICE,
    Case,
    equal,
    lognormal,
    office,
)

LIMIT_S: Final = 2000.0


def play_case(case: Case, name: str, seed: int, check_each: int = 97) -> tuple[Step, Scheduler]:
    """Schedule a case by a strategy, or by `static` or `pull`."""
    simulation = Simulation(seed)
    scheduler = make_scheduler(name, case)
    step = Step(simulation, scheduler, case.sizes, check_each=check_each, near=case.near)
    workers: list[Worker] = []
    for number, (speed, score) in enumerate(zip(case.speeds, case.scores, strict=True)):
        slots = case.slots[number] if case.slots else 1
        workers.append(step.join(PeerId(f"peer{number}"), speed, slots, RatePrior(score, 0.15)))
    for when, number, what, value in case.happenings:
        worker = workers[number]
        match what:
            case "speed":
                simulation.at(when, worker.change_speed, value)
            case "kill":
                simulation.at(when, step.kill, worker)
            case "freeze":
                simulation.at(when, worker.freeze)
            case "wake":
                simulation.at(when, worker.wake)
            case _:
                raise AssertionError(what)
    if case.beats:
        for worker in workers:
            worker.beat()
    step.start()
    simulation.run_until(lambda: step.makespan_s < math.inf, LIMIT_S, 0.5)
    return step, scheduler


def make_scheduler(name: str, case: Case) -> Scheduler:
    """Scheduler by name."""
    count = len(case.sizes)
    if name == "static":
        return StaticSplit(count)
    if name in ("pull", "prefetch"):
        return PlainPull(count, prefetch=name == "prefetch")
    config = SchedulerConfig(beats=True, silence_min_s=1.0) if case.beats else None
    works = None if case.works is None else case.works.tolist()
    return GridScheduler(name, count, works, config=config, near=case.near if case.locality_known else None)


COMPARED: Final = (*STRATEGIES, "static", "pull", "prefetch")


def _case_play(name: str) -> Callable[[Run], None]:
    def play(run: Run) -> None:
        """Play the same case with every scheduler."""
        for strategy in COMPARED:
            case = CASES[name](run.simulation.rng(name))
            if strategy in SIMPLE and any(what == "freeze" for _, _, what, _ in case.happenings):
                continue  # it would never end
            step, _ = play_case(case, strategy, run.simulation.seed)
            run.simulation.note(f"{strategy} {step.makespan_s!r} {step.messages}")
            run.sample(strategy, step.makespan_s / case.reference_s)
            if strategy not in SIMPLE:
                done = sum(worker.busy_work for worker in step.workers.values())
                run.sample("wasted", done / float(case.sizes.sum()) - 1)
                run.sample("finished tasks given again", float(step.given_again))

    return play


def shares_of_office(run: Run) -> None:
    """Compare the planned and the real shares of the four machines in a thousand frames."""
    wanted = [1000 * speed / sum(OFFICE) for speed in (850.0, 620.0, 340.0, 200.0)]
    for strategy in STRATEGIES:
        case = equal(run.simulation.rng("office"))
        step, _ = play_case(case, strategy, run.simulation.seed)
        counts = list(step.counts.values())
        run.simulation.note(f"{strategy} {counts}")
        exact = make_scheduler(strategy, case)
        assert isinstance(exact, GridScheduler)
        for number, speed in enumerate(OFFICE):
            exact.peer_joined(PeerId(f"peer{number}"), 1, RatePrior(speed, 0.15), 0.0)
        planned = [share.items for share in exact.plan()]
        run.sample("off", max(abs(got / due - 1) for got, due in zip(counts, wanted, strict=True)))
        run.sample("off by plan", max(abs(got / due - 1) for got, due in zip(planned, wanted, strict=True)))


def slow_peer(run: Run) -> None:
    """Play the same step with and without a fifth peer of speed 5."""
    for name in ("equal", "lognormal", "few-equal", "few-estimated"):
        for strategy in STRATEGIES:
            without = CASES[name](run.simulation.rng(name))
            case = CASES[name](run.simulation.rng(name))
            case.speeds, case.scores = (*OFFICE, 5.0), [*case.scores, 5.0]
            before, _ = play_case(without, strategy, run.simulation.seed)
            after, _ = play_case(case, strategy, run.simulation.seed)
            run.simulation.note(f"{name} {strategy} {before.makespan_s!r} {after.makespan_s!r}")
            run.sample(f"{name} slower", after.makespan_s / before.makespan_s)


def near_data(run: Run) -> None:
    """Play items whose data is on random peers, mostly on the two slowest, and takes twice as long to move as a task
    takes to run; with and without that knowledge in the scheduler."""
    for kind in ("equal", "lognormal"):
        for strategy in STRATEGIES:
            makespans = []
            for locality_known in (True, False):
                rng = run.simulation.rng(kind)
                case = office(rng, np.ones(300) if kind == "equal" else lognormal(rng, 300, 1.0))
                case.near = uneven(rng, len(case.sizes), 2 * IDEAL_S * len(OFFICE) / len(case.sizes))
                case.locality_known = locality_known
                step, _ = play_case(case, strategy, run.simulation.seed)
                makespans.append(step.makespan_s)
                run.sample(f"{kind} {'known' if locality_known else 'unknown'}", step.makespan_s / case.reference_s)
            run.simulation.note(f"{kind} {strategy} {makespans}")
            run.sample(f"{kind} gain", makespans[0] / makespans[1])


def uneven(rng: random.Random, count: int, move_s: float) -> DataLocality:
    """Data of items on one random peer each, mostly on the two slowest."""
    homes = rng.choices([PeerId(f"peer{number}") for number in range(len(OFFICE))], (1, 2, 3, 4), k=count)
    peers = {item: frozenset((home,)) for item, home in enumerate(homes)}
    return DataLocality(peers, dict.fromkeys(range(count), move_s))


def large(run: Run) -> None:
    """Play a thousand small tasks for each of many peers with random speeds; the ideal makespan is about 40 s."""
    rng = np.random.default_rng(run.simulation.seed)
    speeds = np.exp(rng.normal(0.0, 0.5, run.size))
    sizes = np.exp(rng.normal(0.0, 0.5, 1000 * run.size))
    sizes *= 40.0 * float(speeds.sum()) / float(sizes.sum())
    scores = (speeds * np.exp(rng.normal(0.0, 0.1, run.size))).tolist()
    case = Case(sizes, tuple(speeds.tolist()), 40.0, scores)
    strategy = "Adaptive"
    began = time.process_time()
    step, scheduler = play_case(case, strategy, run.simulation.seed, check_each=0)
    run.sample("CPU per task, simulation included", (time.process_time() - began) / len(sizes) * 1e6)
    run.simulation.note(f"{strategy} {step.makespan_s!r} {step.messages}")
    run.sample(strategy, step.makespan_s / case.reference_s)
    run.sample("core per task", step.cpu_s / len(sizes) * 1e6)
    run.sample("messages", float(step.messages))
    assert isinstance(scheduler, GridScheduler)
    run.expect(bool(scheduler.done), "the step did not end")
    scheduler.check()


SIMPLE: Final = ("static", "pull", "prefetch")
_LIMITS: Final[Mapping[str, tuple[float, float | None, tuple[str, ...]]]] = {
    "equal": (1.006, 1.006, STRATEGIES),
    "lognormal": (1.012, None, STRATEGIES),
    "few-equal": (1.03, 1.03, STRATEGIES),
    "few-lognormal": (1.15, 1.9, ("Adaptive",)),
    "few-estimated": (1.05, 1.15, STRATEGIES),
    "few-estimated-20": (1.05, 1.15, STRATEGIES),
    "wrong-score": (1.02, 1.02, STRATEGIES),
    "slowed": (1.03, 1.03, STRATEGIES),
    "killed": (1.03, 1.03, STRATEGIES),
    "frozen-peer": (1.05, 1.05, STRATEGIES),
    "frozen-beating": (1.05, 1.05, STRATEGIES),
    "frozen-long": (1.05, 1.1, STRATEGIES),
    "woken-peer": (1.05, 1.05, STRATEGIES),
}
"""Limits of each case for the median and the 95th percentile, and the strategies to which they apply.

Of `few-lognormal` nobody knows which task is long, and one that begins late on a slow peer ends late. A free peer that
repeats each task of a slower one, at any waste, reaches 1.11 and 1.5 (1,500 seeds), with 17 % more work. Within the
allowed 5 % the limits are higher. Known lengths make the difference: see `few-estimated`.
"""


def _figures(name: str) -> tuple[Figure, ...]:
    median, worst, limited = _LIMITS[name]
    figures = []
    for strategy in COMPARED:
        held = strategy in limited
        figures.append(Figure(strategy, "median", "x", median if held else None))
        figures.append(Figure(strategy, "p95", "x", worst if held else None))
    return (
        *figures,
        Figure("wasted", "p95", "", 0.05),
        Figure("finished tasks given again", "sum", "", 0.0),
    )


_SUMMARIES: Final = {
    "equal": "1000 equal tasks on four machines",
    "lognormal": "1000 tasks of lognormal length, sigma 1",
    "few-equal": "40 equal tasks, against the best assignment",
    "few-lognormal": "100 tasks of lognormal length, sigma 1.5, against a lower bound of the best assignment",
    "few-estimated": "the same with their work estimated",
    "few-estimated-20": "the same with estimates that are 20 % wrong",
    "wrong-score": "1000 equal tasks, one score wrong fourfold",
    "slowed": "the fastest drops to a quarter at half-time",
    "killed": "the fastest is killed at 30 %",
    "frozen-peer": "the fastest freezes at 30 %",
    "frozen-beating": "the same with signs of life",
    "frozen-long": "tasks of 20 s with signs of life: the fastest freezes at 30 %, against the best of who knew it",
    "woken-peer": "the fastest freezes at 30 % and wakes at 80 %",
}
_SEEDS: Final = {"few-lognormal": 1000}
"""Its 95th percentile of twenty seeds varies from 1.3 to 2.7."""
SCHEDULING: Final = (
    *(
        Scenario(
            f"grid-{name}", _SUMMARIES[name], _case_play(name), _figures(name), sizes=(4,), seeds=_SEEDS.get(name, 20)
        )
        for name in CASES
    ),
    Scenario(
        "grid-office",
        "a thousand frames are shared out by speed",
        shares_of_office,
        (Figure("off", "max", "", 0.02), Figure("off by plan", "max", "", 0.02)),
        sizes=(4,),
        seeds=10,
    ),
    Scenario(
        "grid-slow-peer",
        "a peer of speed 5 beside the four never makes a step slower",
        slow_peer,
        tuple(
            Figure(f"{name} slower", statistic, "x", 1.01 if statistic == "max" and "equal" in name else None)
            for name in ("equal", "lognormal", "few-equal", "few-estimated")
            for statistic in ("median", "p95", "max")
        ),
        sizes=(5,),
        seeds=20,
    ),
    Scenario(
        "grid-near-data",
        "300 tasks whose data are on one peer each, most on slow ones; moving takes twice as long as a task",
        near_data,
        tuple(
            Figure(f"{kind} {name}", "median", "x", limit)
            for kind in ("equal", "lognormal")
            for name, limit in (("known", 1.7), ("unknown", None), ("gain", 0.85))
        ),
        sizes=(4,),
        seeds=10,
    ),
    Scenario(
        "grid-large",
        "a thousand tasks for each of many peers",
        large,
        (
            Figure("Adaptive", "max", "x", 1.01),
            Figure("core per task", "max", "us"),
            Figure("CPU per task, simulation included", "max", "us"),
            Figure("messages", "max", ""),
        ),
        sizes=(100,),
    ),
)
"""Scenarios of Grid steps. `grid-large --size 1000` has a million tasks."""
