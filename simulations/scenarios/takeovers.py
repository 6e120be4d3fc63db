"""Takeovers under random faults: jobs must end with the right outcome and files, and leave nothing behind."""

import random
from collections.abc import Callable, Sequence
from typing import Final

from meshwit.gossip.members import MemberState
from meshwit.model.ids import PeerId
from meshwit.peer.replication.settings import WAKE_S
from simulations.jobs.faults import CRASHES, FAULTS, LIFE, SPLITS, Faults
from simulations.jobs.folders import JobFolders
from simulations.jobs.mesh import DONE, JobsMesh
from simulations.jobs.scripts import Script, once_script, random_script
from simulations.scenario import Figure, Run, Scenario

FAULTS_UNTIL_S: Final = 10.0
CALM_AT_S: Final = 14.0
TAKES_OVER_S: Final = 20.0
"""Time after the last fault in which standbys take over. After it a person resumes jobs that no peer leads. With
suspended devices it is longer, by `WAKE_S`."""
ENDS_S: Final = 90.0
"""Time after the last fault in which all jobs must end, besides the time that the running peers need for all tasks."""
AGREES_S: Final = 5.0
MEETS_S: Final = 40.0
"""Time after the last fault in which all running peers must be linked and take each other for alive. A peer that was
cut off searches for the others after pauses that grow."""
TIDY_S: Final = 70.0
"""Time after which peers must hold nothing of ended jobs in memory but what is stored."""
PATIENCE_S: Final = 4.0
"""Time that a person waits after a command before the next one."""


def play_takeover(run: Run) -> None:
    """Run random jobs under random faults."""
    play(run, sorted(FAULTS), random_script)


def play_once(run: Run) -> None:
    """Run tasks that must not run twice while processes are killed and restarted; no peer is cut off."""
    play(run, CRASHES, once_script)


def play_splits(run: Run) -> None:
    """Run random jobs while the network splits and heals, so that both halves write files."""
    play(run, (*SPLITS, "two_ways", "two_ways", "restart"), random_script)


def play_people(run: Run) -> None:
    """Run random jobs on devices that have several versions of the controller, change them, and are suspended."""
    play(run, sorted([*FAULTS, *LIFE, *LIFE, *LIFE]), random_script, skewed=True)


def play(run: Run, kinds: Sequence[str], make: Callable[[random.Random], Script], *, skewed: bool = False) -> None:
    """Run jobs made by `make` under faults of these kinds; with `skewed` some devices have other versions of the
    controller."""
    mesh = JobsMesh(run)
    simulation = mesh.simulation
    rng = simulation.rng("takeover")
    for _ in range(rng.randrange(3, 7)):
        mesh.add(rng.randrange(1, 4), rng.uniform(0.5, 2.0))
    faults, folders = Faults(mesh), JobFolders(mesh)
    faults.prepare()
    if skewed:
        faults.skew()
    for device in mesh.devices:
        mesh.start(device)
    simulation.run(0.5)
    speed = sum(device.speed * device.slots for device in mesh.devices)
    for _ in range(rng.choice((1, 1, 1, 2))):
        script = make(rng)
        script.mean_s = min(1.0, rng.uniform(1.0, 6.0) * speed / script.items)
        submitter = rng.choice([device for device in mesh.devices if device.able])
        simulation.at(rng.uniform(0.5, 2.0), submit, mesh, submitter.id, script, folders)
    faults.plan(rng.randrange(1, 7), FAULTS_UNTIL_S, kinds)
    simulation.run(CALM_AT_S)
    faults.calm()
    for kind in faults.drawn:
        run.sample(kind, 1.0)
    wait_for_ends(mesh, WAKE_S + TAKES_OVER_S if skewed else TAKES_OVER_S)
    check_whole(mesh)
    check_outcomes(mesh)
    check_memory(mesh)
    folders.check(was_split=not set(SPLITS).isdisjoint(faults.drawn))


def submit(mesh: JobsMesh, peer: PeerId, script: Script, folders: JobFolders | None = None) -> None:
    """Submit a job, if its peer runs."""
    if peer in mesh.running and mesh.device(peer).able:
        job = mesh.submit(mesh.device(peer), script, standbys=mesh.rng.choice((1, 2, 2, 3)))
        if folders is not None:
            folders.add(job, mesh.device(peer))


def wait_for_ends(mesh: JobsMesh, patience_s: float = TAKES_OVER_S) -> None:
    """Wait until all jobs have ended; jobs that no peer leads after `patience_s` are resumed, as a person would."""
    run, simulation = mesh.run, mesh.simulation
    rng = simulation.rng("people")
    calm_at = simulation.now
    limit = calm_at + ENDS_S + work_s(mesh)
    resumed: dict[str, int] = {}
    next_at: dict[str, float] = {}

    def all_over() -> bool:
        return all(mesh.outcome(job) is not None or not mesh.holders(job) for job in mesh.jobs)

    while not simulation.run_until(all_over, min(simulation.now + 1.0, limit), 0.1):
        if simulation.now >= limit:
            break
        for job in mesh.jobs:
            if mesh.outcome(job) is not None or not mesh.holders(job) or simulation.now < next_at.get(job, 0.0):
                continue
            next_at[job] = simulation.now + PATIENCE_S
            held = mesh.held(job)
            if held is not None and resumed.get(job, 0) < 10:
                resumed[job] = resumed.get(job, 0) + 1
                mesh.resume(held.device, job, rng.random() < 0.5)
            elif simulation.now > calm_at + patience_s and not mesh.led(job) and resumed.get(job, 0) < 10:
                holders = [
                    peer for peer in mesh.holders(job) if peer.id in mesh.running and peer.suits(mesh.software(job))
                ]
                resumed[job] = resumed.get(job, 0) + 1
                if holders := [peer.device for peer in mesh.leaders(job)] or holders:
                    mesh.resume(rng.choice(holders), job)
    for job in mesh.jobs:
        if mesh.holders(job):
            run.expect(mesh.outcome(job) is not None, f"{job} has not ended: {states(mesh, job)}")


def work_s(mesh: JobsMesh) -> float:
    """Time that all jobs need, one after another, on the running devices that can work for them."""
    needed = 0.0
    for job, script in mesh.jobs.items():
        devices = [peer.device for peer in mesh.running.values() if peer.device.suits(mesh.software(job))]
        if devices:
            needed += script.mean_s * script.items / sum(each.speed * each.slots for each in devices)
    return needed


def states(mesh: JobsMesh, job: str) -> str:
    """State of a job on each running peer, as text."""
    texts = []
    for peer in mesh.running.values():
        tracked = peer.replication.core.jobs.get(job)
        if tracked is not None:
            led = [each.leader for each in peer.leader_service.jobs if each.id == job]
            texts.append(
                f"{peer.device.name} {tracked.state.value} {tracked.term.epoch} outcome {tracked.outcome} "
                f"standbys {len(tracked.replicas.standbys)}{' led here' if led else ''}"
            )
    return "; ".join(texts)


def check_outcomes(mesh: JobsMesh) -> None:
    """Check that all peers that know a job's end return the same outcome, and the right one."""
    simulation = mesh.simulation
    simulation.run(simulation.now + AGREES_S)
    for job in mesh.jobs:
        answers = {device.name: mesh.variables_at(device, job) for device in mesh.devices}
        outcomes = {name: outcome for name, outcome in answers.items() if outcome is not None}
        first = next(iter(outcomes.values()), None)
        mesh.run.expect(
            all(outcome == first for outcome in outcomes.values()), f"{job} has several outcomes: {list(outcomes)}"
        )
        for name, outcome in outcomes.items():
            if outcome["state"] is DONE[0]:
                mesh.watch.judge(job, f"{name} when asked", outcome)
    for peer in mesh.running.values():
        peer.check()


def check_memory(mesh: JobsMesh) -> None:
    """Check that peers hold nothing of the jobs in memory once all have ended."""
    if not all(mesh.outcome(job) is not None or not mesh.holders(job) for job in mesh.jobs):
        return
    run, simulation = mesh.run, mesh.simulation

    def is_tidy() -> bool:
        return not any(peer.leftovers() for peer in mesh.running.values())

    if not simulation.run_until(is_tidy, simulation.now + TIDY_S, 0.5):
        for peer in mesh.running.values():
            run.expect(not peer.leftovers(), f"{peer.name} still has {peer.leftovers()}")


def check_whole(mesh: JobsMesh) -> None:
    """Check that all running peers are one mesh again."""
    run, simulation = mesh.run, mesh.simulation
    run.expect(
        simulation.run_until(mesh.whole, max(simulation.now, CALM_AT_S + MEETS_S), 0.5),
        f"the peers are not one mesh: {separated(mesh)}",
    )
    run.expect(not mesh.gossip.false_deaths, f"{len(mesh.gossip.false_deaths)} undisturbed peers were declared dead")


def separated(mesh: JobsMesh) -> str:
    """Pairs of peers that are not linked, or of which one does not take the other for alive, as text."""
    return ", ".join(
        f"{peer.name} to {mesh.device(other).name}: {member.state.name if member is not None else 'unknown'}, "
        f"{'linked' if other in peer.links else 'not linked'}"
        for peer in mesh.running.values()
        for other in mesh.running
        if other != peer.id
        and (
            (member := peer.core.members.get(other)) is None
            or member.state is not MemberState.ALIVE
            or other not in peer.links
        )
    )


FILE_CASES: Final = tuple(
    Figure(f"{case}{when}", "count", "")
    for case in ("newer file met", "losing term's file")
    for when in ("", " after a split")
)
TAKEOVER: Final = Scenario(
    "takeover",
    "jobs end with the right outcome under random faults",
    play_takeover,
    (Figure("crash", "count", ""), *FILE_CASES),
    seeds=200,
    long_seeds=100_000,
)
TAKEOVER_SPLITS: Final = Scenario(
    "takeover-splits",
    "a healed partition replaces no newer file, and the files of its losing half are named",
    play_splits,
    FILE_CASES,
    seeds=100,
    long_seeds=10_000,
)
TAKEOVER_PEOPLE: Final = Scenario(
    "takeover-people",
    "jobs end with the right outcome though devices have other versions of a controller, and go to sleep",
    play_people,
    (Figure("upgrade", "count", ""), Figure("suspend", "count", "")),
    seeds=100,
    long_seeds=10_000,
)
TAKEOVER_ONCE: Final = Scenario(
    "takeover-once",
    "tasks that must not run twice start once, though processes are killed",
    play_once,
    (Figure("crash", "count", ""),),
    seeds=50,
    long_seeds=10_000,
)
