"""Jobs whose tasks connect to other programs: they must run on one side of a split only."""

import random
from typing import Final

from meshwit.peer.replication.settings import WAKE_S
from simulations.hosts import Cut
from simulations.jobs.device import Device
from simulations.jobs.faults import FAULTS
from simulations.jobs.mesh import JobsMesh
from simulations.jobs.scripts import Script, connecting_grid, random_script
from simulations.scenario import Figure, Run, Scenario
from simulations.scenarios.takeovers import check_memory, check_outcomes, play, wait_for_ends

ITEMS_PER_SLOT: Final = 12
ITEM_S: Final = 0.5
SUBMIT_AT_S: Final = 1.0
SPLIT_S: Final = 45.0
"""Long enough for a single slot of each side to run many items, and for a winning side to run all."""
SHAPES: Final = ("halves", "halves", "thirds", "one way", "one link", "halves twice")


def play_split(run: Run) -> None:
    """Split the network once or twice, at a random time before or after a job's first connection, and heal it."""
    mesh = JobsMesh(run)
    simulation, rng = mesh.simulation, run.simulation.rng("split")
    devices = [mesh.add(rng.randrange(1, 3), 1.0) for _ in range(run.size)]
    for device in devices:
        mesh.start(device)
    simulation.run(SUBMIT_AT_S)
    slots = sum(device.slots for device in devices)
    script = connecting_grid(ITEMS_PER_SLOT * slots, wait_s=rng.choice((0, 0, 8)))
    script.mean_s = ITEM_S
    job = mesh.submit(devices[0], script, standbys=rng.choice((1, 2, 2, 2, 4)))
    match rng.randrange(4):
        case 0:
            mesh.running[devices[0].id].set_portable(job, is_portable=False)
        case 1 | 2:
            mesh.running[devices[0].id].release(job)
    simulation.run(simulation.now + rng.choice((rng.uniform(0.0, 0.03), rng.uniform(0.0, 4.0), rng.uniform(0.5, 4.0))))
    is_settled = simulation.now > SUBMIT_AT_S + 0.5
    shape = rng.choice(SHAPES)
    mesh.watch.split, mesh.watch.losses = True, 3
    splits = 2 if shape == "halves twice" else 1
    for number in range(splits):
        cuts = split(mesh, shape, rng)
        is_brief = number < splits - 1 or rng.random() < 0.3
        simulation.run(simulation.now + (rng.uniform(1.0, 10.0) if is_brief else SPLIT_S))
        if shape == "halves" and is_settled and not is_brief:
            is_busy = mesh.watch.connected_at > simulation.now - 2.0
            run.expect(is_busy or mesh.outcome(job) is not None, "neither half has gone on")
        for cut in cuts:
            mesh.network.heal(cut)
        simulation.run(simulation.now + rng.uniform(0.0, 3.0))
    has_ended = simulation.run_until(lambda: mesh.outcome(job) is not None, simulation.now + 4 * WAKE_S, 0.5)
    run.expect(has_ended, "the job has not ended by itself after the network healed")
    wait_for_ends(mesh)
    simulation.run_until(mesh.whole, simulation.now + 2 * WAKE_S, 0.5)
    check_outcomes(mesh)
    check_memory(mesh)
    repeats = mesh.watch.connections.total() - len(mesh.watch.connections)
    run.expect(len(mesh.watch.connections) == script.items, "an item has not connected")
    run.expect(repeats <= splits * slots, f"{repeats} items were repeated on {slots} slots in {shape}")
    run.sample("repeated items", repeats)
    run.sample("repeats per slot and split", repeats / slots / splits)


def split(mesh: JobsMesh, shape: str, rng: random.Random) -> list[Cut]:
    """Cut the network between random groups of devices."""
    devices: list[Device] = rng.sample(mesh.devices, len(mesh.devices))
    middle = rng.randrange(1, len(devices))
    left, right = devices[:middle], devices[middle:]
    mesh.simulation.note(f"{shape}: {[each.name for each in left]} from {[each.name for each in right]}")
    if shape == "one link":
        return [mesh.cut(left[:1], right[:1])]
    cuts = [mesh.cut(left, right, one_way=shape == "one way")]
    if shape == "thirds" and len(larger := max(left, right, key=len)) > 1:
        cuts.append(mesh.cut(larger[:1], larger[1:]))
    return cuts


def play_faults(run: Run) -> None:
    """Run random jobs whose tasks connect, under random faults."""

    def make(rng: random.Random) -> Script:
        script = random_script(rng)
        script.connects = True
        return script

    play(run, sorted(FAULTS), make)


CONNECTED_SPLITS: Final = Scenario(
    "connected-splits",
    "a job that has connected repeats no more than the items that were running, under any split",
    play_split,
    (Figure("repeated items", "sum", ""), Figure("repeats per slot and split", "max", "", limit=1.0)),
    sizes=(2, 3, 5),
    seeds=30,
    long_seeds=3_000,
)
CONNECTED_FAULTS: Final = Scenario(
    "connected-faults",
    "jobs whose tasks connect end with the right outcome under random faults",
    play_faults,
    (Figure("crash", "count", ""),),
    seeds=50,
    long_seeds=10_000,
)
