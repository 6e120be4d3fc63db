"""Several people share a mesh."""

from collections import Counter
from typing import Final

from meshwit.peer.policy.job_policy import Person
from meshwit.peer.worker.slot_shares import fair_shares
from simulations.scenario import Figure, Run, Scenario
from simulations.shared_mesh import QueuedStep, SharedMesh

PEOPLE: Final = 10
JOBS_PER_PEER: Final = 10
LIMIT_S: Final = 20_000.0


def play_studio(run: Run) -> None:
    """Each person keeps 2 to 6 jobs submitted, with random priorities, until all are. One has twice the weight.

    The fair share is what a central scheduler could give at each moment: by weight, up to a person's unfinished items.
    """
    simulation, rng = run.simulation, run.simulation.rng("studio")
    people = [Person(f"person{at}", weight=1.0 if at else 2.0) for at in range(PEOPLE)]
    mesh = SharedMesh(simulation, people, [(rng.choice((1, 2, 4, 8)), rng.uniform(0.5, 2)) for _ in range(run.size)])
    slots, count = sum(each.pool.size for each in mesh.workers.values()), JOBS_PER_PEER * run.size
    task_s = {each.id: rng.choice((3, 10, 30)) for each in people}
    used: Counter[str] = Counter()
    due = dict.fromkeys(task_s, 0.0)

    def submit(person: str) -> None:
        if len(mesh.jobs) < count:
            works = [task_s[person] * rng.lognormvariate(0, 0.3) for _ in range(rng.randint(20, 80))]
            mesh.submit(person, works, rng.choice((0, 0, 5, 1000)))

    def sample() -> None:
        used.update(mesh.slots_in_use())
        demands: Counter[str] = Counter()
        for job in mesh.jobs:
            demands[job.person] += job.scheduler.unsettled
        for person, share in fair_shares(slots, demands, {each.id: each.weight for each in people}).items():
            due[person] += share
        if sum(job.scheduler.pending_count for job in mesh.jobs if job.ended_at is None):
            run.sample("busy while work waits", 100 * mesh.slots_in_use().total() / slots)

    mesh.on_end = lambda job: submit(job.person)
    for at, person in enumerate(people):
        for _ in range(6 - at % 5):
            simulation.after(rng.random(), submit, person.id)
    simulation.every(0.937, sample)  # out of step with the workers' turns
    simulation.run_until(lambda: sum(job.ended_at is not None for job in mesh.jobs) == count, LIMIT_S, 5.0)
    run.sample("unfinished jobs", count - sum(job.ended_at is not None for job in mesh.jobs))
    for person in people:
        fair = due[person.id] * used.total() / sum(due.values())
        run.sample("deviation from the fair share", 100 * abs(used[person.id] / fair - 1))
    for job in mesh.jobs:
        run.sample("wait at the head of its owner's queue", _wait_at_head(job, mesh.jobs))


def _wait_at_head(job: QueuedStep, jobs: list[QueuedStep]) -> float:
    """Seconds until a job started, from when no job that ranks before it was left."""

    def place(each: QueuedStep) -> tuple[int, int]:
        return -(each.opened.ticket.priority if each.opened.ticket else 0), each.opened.step

    started_at = job.started_at or LIMIT_S
    ahead = [each for each in jobs if each.person == job.person and place(each) < place(job)]
    free_at = max([job.submitted_at, *(each.ended_at or LIMIT_S for each in ahead if each.submitted_at < started_at)])
    return max(0.0, started_at - free_at)


FAIR_SHARES: Final = Scenario(
    "fair-shares",
    "Ten people run ten jobs per peer, with tasks of 3 to 30 s.",
    play_studio,
    (
        Figure("deviation from the fair share", "max", "%", 5.0),
        Figure("busy while work waits", "mean", "%", 97.0, at_least=True),
        Figure("unfinished jobs", "sum", "", 0),
        Figure("wait at the head of its owner's queue", "max"),
    ),
    sizes=(12,),  # with fewer jobs, waiting for two tasks of others can cost a person 5 % of their share
    long_sizes=(50,),
)
