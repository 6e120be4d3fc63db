"""Costs of failover for a long job whose peers and leader come and go: the time until another peer takes over, and the
makespan compared with the best possible one of the peers that were there."""

import itertools
from collections.abc import Callable
from typing import Final

from simulations.jobs.device import Device
from simulations.jobs.mesh import JobsMesh
from simulations.jobs.scripts import Script, plain_grid
from simulations.scenario import Figure, Run, Scenario

SLOTS: Final = 2
TASK_S: Final = 0.25
IDEAL_S: Final = 20.0
LIMIT_S: Final = 300.0
GROWTH: Final = 1.03
"""Factor by which a makespan may grow, besides the seconds in a target."""
CHURN_EACH_S: Final = 10.0
PARTED_S: Final = 60.0


class LongJob:
    """A mesh of equal peers with one long Grid step, led by one of them.

    Attributes:
        job: id of the job.
        ideal_s: time that it takes if all peers stay.
    """

    def __init__(self, run: Run, ideal_s: float, task_s: float = TASK_S) -> None:
        self.mesh = JobsMesh(run)
        self.simulation = run.simulation
        self.rng = run.simulation.rng("costs")
        self.ideal_s = ideal_s
        for _ in range(run.size):
            self.mesh.start(self.mesh.add(SLOTS, 1.0))
        self.simulation.run(0.5 + self.rng.random())
        self.script: Script = plain_grid(round(ideal_s * run.size * SLOTS / task_s))
        self.script.mean_s = task_s
        self.began = self.simulation.now
        self._changes: list[tuple[float, int]] = [(self.began, run.size)]
        self.leader = self.mesh.devices[self.rng.randrange(run.size)]
        self.job = self.mesh.submit(self.leader, self.script)

    def changed(self) -> None:
        """Note the number of peers after a change."""
        self._changes.append((self.simulation.now, len(self.mesh.running)))

    def kill(self, device: Device) -> None:
        """Kill the process of a device."""
        self.mesh.watch.losses += 1
        self.mesh.kill(device)
        self.changed()

    def holders(self) -> list[Device]:
        """Running devices that lead the job or stand by for it."""
        return [
            self.mesh.device(peer.id)
            for peer in self.mesh.running.values()
            if (job := peer.replication.core.jobs.get(self.job)) is not None and (job.is_led_here or job.is_timed)
        ]

    def led_again(self, since: float) -> float | None:
        """Time at which another leader started the script; None if there was none after `since`."""
        times = [time for time, _ in self.mesh.watch.script_started_at.get(self.job, []) if time > since]
        return min(times, default=None)

    def end(self, limit_s: float = LIMIT_S) -> None:
        """Wait for the job's end, and sample its costs."""
        run, simulation, watch = self.mesh.run, self.simulation, self.mesh.watch
        run.expect(
            simulation.run_until(lambda: self.mesh.outcome(self.job) is not None, simulation.now + limit_s, 0.05),
            "the job has not ended",
        )
        run.expect(not self.mesh.gossip.false_deaths, "undisturbed peers were declared dead")
        ended = watch.ended_at.get(self.job, simulation.now)
        took, ideal = ended - self.began, self.best_s(ended)
        run.sample("makespan / ideal", took / ideal)
        run.sample("makespan growth", took - GROWTH * ideal)
        run.sample("results that outlived their leader and were computed again", len(watch.again))
        run.sample("tasks run twice", max(0, watch.runs - self.script.items) / self.script.items)

    def best_s(self, ended: float) -> float:
        """Best possible makespan of the peers that were there."""
        left = sum(self.mesh.watch.work_of(self.job, self.path, number) for number in range(self.script.items))
        times = [*self._changes, (float("inf"), 0)]
        for (since, count), (until, _) in itertools.pairwise(times):
            if left <= (until - since) * count * SLOTS:
                return since + left / (count * SLOTS) - self.began
            left -= (until - since) * count * SLOTS
        return ended - self.began

    @property
    def path(self) -> tuple[int, ...]:
        """Path of the job's only step."""
        return self.mesh.watch.paths[self.job]


def lose_leader(run: Run, fault: Callable[[LongJob], None]) -> None:
    """Cause a fault of the leader at a random time, and measure the failover."""
    long = LongJob(run, IDEAL_S)
    long.simulation.run(long.began + long.rng.uniform(1.0, 0.8 * IDEAL_S))
    since = long.simulation.now
    fault(long)
    again = long.simulation.run_until(lambda: long.led_again(since) is not None, since + 30.0, 0.01)
    run.expect(again, "no peer takes over")
    run.sample("led again", (long.led_again(since) or since + 30.0) - since)
    long.end()


def play_leader_dies(run: Run) -> None:
    """Kill the leader's process."""

    def fault(long: LongJob) -> None:
        long.mesh.watch.strict = True
        long.kill(long.leader)

    lose_leader(run, fault)


def play_cable_pulled(run: Run) -> None:
    """Pull the leader's network cable."""

    def fault(long: LongJob) -> None:
        long.mesh.watch.split = True
        long.mesh.unplug(long.leader)
        long.mesh.running.pop(long.leader.id)  # it goes on alone, without any effect on the others
        long.changed()

    lose_leader(run, fault)


def play_half_die(run: Run) -> None:
    """Kill half of the peers at once, then in a second run all but one. One peer that leads or stands by survives."""
    for left in (run.size // 2, 1):
        long = LongJob(run, IDEAL_S / 2)
        long.simulation.run(long.began + long.rng.uniform(1.0, IDEAL_S / 4))
        survivor = long.rng.choice(long.holders())
        others = [device for device in long.mesh.devices if device is not survivor]
        for device in long.rng.sample(others, run.size - left):
            long.kill(device)
        long.end()


def play_churn(run: Run) -> None:
    """Start or kill a random peer every ten seconds, while at least half of them run."""
    long = LongJob(run, run.duration_s * 0.8, 2.0)
    mesh, simulation = long.mesh, long.simulation

    def change() -> None:
        device = long.rng.choice(mesh.devices)
        if device.id not in mesh.running:
            mesh.start(device)
            long.changed()
        elif len(mesh.running) > run.size // 2:
            long.kill(device)
        simulation.after(CHURN_EACH_S, change)

    simulation.after(CHURN_EACH_S, change)
    long.end(10 * run.duration_s)


def play_partition(run: Run) -> None:
    """Cut the network between two halves for a minute."""
    long = LongJob(run, run.duration_s, 1.0)
    mesh, simulation = long.mesh, long.simulation
    mesh.watch.split = True
    simulation.run(long.began + 5.0)
    half = run.size // 2
    cut = mesh.cut(mesh.devices[:half], mesh.devices[half:])
    simulation.run(simulation.now + PARTED_S)
    mesh.network.heal(cut)
    healed = simulation.now

    def agreed() -> bool:
        terms = {peer.replication.core.jobs[long.job].term for peer in mesh.running.values()}
        return len(terms) == 1 and len(mesh.leaders(long.job)) == 1

    run.expect(simulation.run_until(agreed, healed + 30.0, 0.05), "the peers do not agree on one leader")
    run.sample("agreed", simulation.now - healed)
    run.expect(mesh.outcome(long.job) is None, "the job ended before they met again")
    long.end()
    simulation.run(simulation.now + 5.0)
    answers = [mesh.variables_at(device, long.job) for device in mesh.devices]
    outcomes = [each for each in answers if each is not None]
    run.expect(bool(outcomes) and all(each == outcomes[0] for each in outcomes), "there are several outcomes")
    run.sample("ended with how many tasks run twice", mesh.watch.runs / long.script.items - 1)


AGAIN: Final = Figure("results that outlived their leader and were computed again", "sum", "", 0.0)
TWICE: Final = Figure("tasks run twice", "mean", "")
LEADER_DIES: Final = Scenario(
    "leader-dies",
    "a job whose leader is killed is taken over",
    play_leader_dies,
    (
        Figure("led again", "median", limit=2.0),
        Figure("led again", "p99", limit=5.0),
        Figure("makespan growth", "p95", limit=3.0),
        AGAIN,
        TWICE,
    ),
    seeds=20,
    long_seeds=500,
)
CABLE_PULLED: Final = Scenario(
    "cable-pulled",
    "a job whose leader is cut off is taken over",
    play_cable_pulled,
    (Figure("led again", "median", limit=5.0), Figure("led again", "p99"), Figure("makespan growth", "p95"), TWICE),
    seeds=20,
    long_seeds=500,
)
HALF_DIE: Final = Scenario(
    "half-die",
    "a job ends where half of all peers die at once, and where all but one do",
    play_half_die,
    (Figure("makespan / ideal", "median", ""), Figure("makespan / ideal", "max", "", 1.5), TWICE),
    seeds=10,
    long_seeds=300,
)
CHURN_JOBS: Final = Scenario(
    "churn-jobs",
    "a long job while one of sixteen peers comes or goes every ten seconds",
    play_churn,
    (Figure("makespan / ideal", "median", ""), Figure("makespan / ideal", "max", "", 1.10), TWICE),
    sizes=(16,),
    seeds=1,
    duration_s=600.0,
    long_seeds=20,
)
PARTITION_JOBS: Final = Scenario(
    "partition-jobs",
    "two halves that lose each other for a minute come to one set of results",
    play_partition,
    (Figure("agreed", "max", limit=5.0), Figure("makespan / ideal", "max", ""), TWICE),
    seeds=3,
    duration_s=90.0,
    long_seeds=100,
)
JOB_COSTS: Final = (LEADER_DIES, CABLE_PULLED, HALF_DIE, PARTITION_JOBS, CHURN_JOBS)
