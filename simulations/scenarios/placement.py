"""Random jobs on random meshes, compared with the caller's device alone and with a lower bound."""

import bisect
import math
import random
from collections.abc import Mapping
from itertools import accumulate
from typing import Final

from meshwit.peer.sched.config import SERVED_BYTES_PER_S
from simulations.caller_job import HOME, Device, Job, JobRun, Kind
from simulations.scenario import Figure, Run, Scenario

LINKS: Final = ((6e6, 0.004), (30e6, 0.002), (110e6, 0.0003), (1.1e9, 0.0001))
"""The bytes per second and the latency of weak Wi-Fi, good Wi-Fi, 1 Gbit/s and 10 Gbit/s."""
SCORE_ERROR: Final = 0.2
"""The standard deviation of the logarithm of a device's score over its speed at the job."""
ITEMS_MAX: Final = 4000
ALONE_S_MIN: Final = 5.0


def _draw_by_log(rng: random.Random, low: float, high: float) -> float:
    return math.exp(rng.uniform(math.log(low), math.log(high)))


def draw_mesh(rng: random.Random) -> dict[str, Device]:
    """Return 2 to 20 devices with 4 to 64 slots. Half of the others are cold, and need up to a minute to start."""
    devices = {}
    for number in range(round(_draw_by_log(rng, 2, 20))):
        speed, (bytes_per_s, latency_s) = _draw_by_log(rng, 0.4, 2.0), rng.choice(LINKS)
        is_cold = number > 0 and rng.random() < 0.5
        devices[f"d{number}" if number else HOME] = Device(
            speed=speed,
            slots=round(_draw_by_log(rng, 4, 64)),
            score=speed * rng.lognormvariate(0, SCORE_ERROR),
            start_s=_draw_by_log(rng, 2, 60) if is_cold else _draw_by_log(rng, 0.02, 0.3),
            bytes_per_s=bytes_per_s,
            latency_s=latency_s if number else 0.0001,
        )
    return devices


def draw_job(rng: random.Random, devices: Mapping[str, Device]) -> Job:
    """Return a job of a quarter to 100 items for each slot of the mesh, with inputs of 1 kB to 100 MB each.

    It takes the caller's device at least `ALONE_S_MIN`.
    """
    home, kind = devices[HOME], rng.choice(list(Kind))
    slots = sum(each.slots for each in devices.values())
    count = min(ITEMS_MAX, max(home.slots, round(slots * _draw_by_log(rng, 0.25, 100))))
    task_s = _draw_by_log(rng, max(0.05, ALONE_S_MIN * home.slots / count), 300.0)
    sigma = rng.choice((0.05, 0.2, 0.5))
    # No program gets through more than this in a second.
    input_bytes = min(_draw_by_log(rng, 1e3, 1e8), 5e8 * task_s)
    return Job(
        kind,
        [task_s * home.speed * rng.lognormvariate(0, sigma) for _ in range(count)],
        input_bytes,
        output_bytes=input_bytes * rng.choice((0.0, 0.1, 1.0)),
        may_duplicate=kind is not Kind.COMMAND and rng.random() < 0.5,
    )


def find_lower_bound(job: Job, devices: Mapping[str, Device]) -> float:
    """Return a time before which no schedule could end, even one that knew everything.

    A device works only between its start and the end, and less the time for the data of one item. It cannot do more
    items than its link carries, nor can all together do more than the caller's link and its serving allow.
    """
    home, item_bytes, works = devices[HOME], job.input_bytes + job.output_bytes, sorted(job.works, reverse=True)
    served_bytes_per_s = min(home.bytes_per_s, SERVED_BYTES_PER_S)

    def find_idle_s(device: Device) -> float:
        if device is home:
            return device.start_s
        bytes_per_s = min(device.bytes_per_s, served_bytes_per_s)
        return max(device.start_s, job.input_bytes / bytes_per_s) + job.output_bytes / bytes_per_s

    def can_end_by(end_s: float) -> bool:
        def count_sent(bytes_per_s: float) -> int:
            return int(min(len(works), end_s * bytes_per_s / item_bytes))

        def find_capacity(device: Device) -> tuple[float, int]:
            """Return the most work and the most items, of which the longest or the shortest are the best to send."""
            slot_work = device.speed * max(0.0, end_s - find_idle_s(device))
            count = min(len(works), device.slots * (bisect.bisect(shortest, slot_work) - 1))
            count = count if device is home else min(count, count_sent(device.bytes_per_s))
            return min(device.slots * slot_work, longest[count]), count

        home_work, home_count = find_capacity(home)
        away_work, away_count = map(sum, zip(*(find_capacity(each) for each in others), strict=True))
        sent = min(away_count, count_sent(served_bytes_per_s))
        return home_count + sent >= len(works) and home_work + min(away_work, longest[sent]) >= total

    others = [each for each in devices.values() if each is not home]
    longest, shortest = list(accumulate(works, initial=0.0)), list(accumulate(reversed(works), initial=0.0))
    total = longest[-1]  # `sum` rounds differently, so that all items together could fall short of it
    low = min(find_idle_s(each) + works[0] / each.speed for each in devices.values())
    high = low + total / home.speed
    for _ in range(40):
        middle = (low + high) / 2
        low, high = (low, middle) if can_end_by(middle) else (middle, high)
    return low


def place_job(run: Run) -> None:
    """Play one job on its mesh, and on the caller's device alone."""
    rng = run.simulation.rng("placement")
    devices = draw_mesh(rng)
    job = draw_job(rng, devices)
    alone_s, mesh_s = JobRun(job, {HOME: devices[HOME]}).play(), JobRun(job, devices).play()
    bound_s = find_lower_bound(job, devices)
    run.simulation.note(f"{job.kind.value} {alone_s!r} {mesh_s!r}")
    run.expect(mesh_s >= bound_s, f"the job took {mesh_s} s, which is below the bound of {bound_s} s")
    run.sample("over the caller alone", mesh_s / alone_s)
    run.sample("over the bound", mesh_s / bound_s)
    if len(job.works) < 2 * sum(each.slots for each in devices.values()):
        run.sample("over the bound, with less than two items a slot", mesh_s / bound_s)
    run.sample("the caller alone over the bound", alone_s / bound_s)


PLACEMENT: Final = Scenario(
    "grid-meshes",
    "commands, Python calls and scripts on cold and warm devices, from Wi-Fi to 10 Gbit/s",
    place_job,
    (
        Figure("over the caller alone", "median", "x"),
        Figure("over the caller alone", "p95", "x", 1.05),
        Figure("over the caller alone", "max", "x", 1.25),
        Figure("over the bound", "median", "x", 1.25),
        Figure("over the bound", "p95", "x"),
        Figure("over the bound, with less than two items a slot", "median", "x"),
        Figure("the caller alone over the bound", "median", "x"),
    ),
    seeds=200,
    long_seeds=2000,
)
