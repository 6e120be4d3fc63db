"""Partitions: the time until a mesh is whole again after its network was split."""

from collections.abc import Sequence
from typing import Final

from simulations.gossip_mesh import GossipMesh
from simulations.gossip_peer import GossipPeer
from simulations.scenario import Figure, Run, Scenario

TOPIC: Final = "score"
LIMIT_S: Final = 120.0


def play_halves(run: Run) -> None:
    """Split the mesh into two halves for five minutes."""
    split(run, run.size // 2, one_way=False)


def play_single(run: Run) -> None:
    """Cut off one peer for five minutes, like a laptop that was carried away."""
    split(run, 1, one_way=False)


def play_one_way(run: Run) -> None:
    """Cut the network between two halves in one direction only; afterwards the mesh must be whole again."""
    split(run, run.size // 2, one_way=True)


def split(run: Run, part: int, one_way: bool) -> None:
    """Cut off `part` peers for `run.duration_s`, publish a record on both sides, heal the cut, and wait."""
    mesh = GossipMesh(run)
    peers = mesh.gather(run.size)
    run.expect(mesh.all_know(peers, peers), "not all peers know each other at the start")
    simulation = run.simulation
    left, right = peers[:part], peers[part:]
    mesh.watch.all_disturbed(run.duration_s)
    cut = mesh.network.cut([each.host for each in left], [each.host for each in right], one_way)
    simulation.run(simulation.now + run.duration_s / 2)
    for peer in (left[0], right[0]):
        peer.publish(TOPIC, b"said during the partition")
    simulation.run(simulation.now + run.duration_s / 2)
    if not one_way:
        run.expect(whole(mesh, left) and whole(mesh, right), "not all peers of one side know each other")
        run.expect(
            not any(mesh.holds_alive(one, other.id) for one in left for other in right),
            "some peers have not noticed the cut",
        )
    mesh.network.heal(cut)
    healed = simulation.now
    run.expect(
        simulation.run_until(lambda: mesh.all_know(peers, peers), healed + LIMIT_S, 0.05),
        "not all peers know each other again",
    )
    run.sample("all know all", simulation.now - healed)
    authors = (left[0], right[0])
    spread = simulation.run_until(lambda: all(has_records(peer, authors) for peer in peers), healed + LIMIT_S, 0.05)
    run.expect(spread, "not all peers have the records that were published during the partition")
    run.sample("what was said is known", simulation.now - healed)
    simulation.run(healed + 60.0)
    run.expect(mesh.all_know(peers, peers), "some peers no longer know each other")
    run.sample("false deaths", len(mesh.watch.false_deaths))


def whole(mesh: GossipMesh, side: Sequence[GossipPeer]) -> bool:
    """True if all peers of one side know each other."""
    return mesh.all_know(side, side)


def has_records(peer: GossipPeer, authors: Sequence[GossipPeer]) -> bool:
    """True if a peer has the records of all authors."""
    return all(author is peer or TOPIC in peer.core.members[author.id].records for author in authors)


FIGURES: Final = (
    Figure("all know all", "median"),
    Figure("all know all", "max", limit=10.0),
    Figure("what was said is known", "max", limit=10.0),
    Figure("false deaths", "sum", "", limit=0),
)
HALVES: Final = Scenario(
    "partition",
    "two halves for five minutes are one within ten seconds",
    play_halves,
    FIGURES,
    sizes=(8, 50),
    seeds=4,
    long_seeds=20,
    duration_s=300.0,
)
SINGLE: Final = Scenario(
    "cut-off",
    "one peer alone for five minutes is back within ten seconds",
    play_single,
    FIGURES,
    sizes=(8, 50),
    seeds=4,
    long_seeds=20,
    duration_s=300.0,
)
ONE_WAY: Final = Scenario(
    "one-way",
    "one half unheard for five minutes",
    play_one_way,
    FIGURES,
    sizes=(8,),
    seeds=4,
    long_seeds=20,
    duration_s=300.0,
)
