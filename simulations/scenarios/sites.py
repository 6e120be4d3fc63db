"""Meshes across NAT routers: all peers link, go direct where they can, and finish their jobs under random faults."""

import itertools
from typing import Final

from simulations.hosts import WAN
from simulations.jobs.device import Device
from simulations.jobs.faults import FAULTS, Faults
from simulations.jobs.mesh import JobsMesh
from simulations.jobs.scripts import random_script
from simulations.jobs.transport import address_of
from simulations.routers import RouterKind
from simulations.scenario import Figure, Run, Scenario
from simulations.scenarios.takeovers import check_memory, check_outcomes, check_whole, separated, submit, wait_for_ends

NAT_KINDS: Final[tuple[RouterKind, ...]] = ("home", "home", "loud", "symmetric")
LIMIT_S: Final = 40.0


def form_sites(run: Run, hubs: int) -> JobsMesh:
    """Start public hubs and two sites behind NAT. Each device knows only the hubs' addresses, as from a token."""
    mesh = JobsMesh(run)
    rng, network = mesh.simulation.rng("sites"), mesh.network
    sites: list[tuple[RouterKind, int]] = [("public", 1)] * hubs
    sites += [(rng.choice(NAT_KINDS), rng.choice((1, 1, 2))) for _ in range(2)]
    for number, (kind, count) in enumerate(sites):
        network.add_router(f"site{number}", kind)
        for _ in range(count):
            mesh.add(rng.randrange(1, 3), rng.uniform(0.5, 2.0), f"site{number}")
    for one, other in itertools.combinations(network.routers, 2):
        network.connect_sites(one, other, WAN)
    for number, device in enumerate(mesh.devices):
        for hub in mesh.devices[: min(number, hubs)]:
            device.book.add_host(address_of(network, hub.host))
        mesh.start(device)
    time_until_whole(mesh, "linked")
    return mesh


def time_until_whole(mesh: JobsMesh, figure: str, since: float = 0.0) -> None:
    """Sample the time until all peers are linked."""
    is_whole = mesh.simulation.run_until(mesh.whole, since + LIMIT_S, 0.1)
    mesh.run.expect(is_whole, f"not {figure}: {separated(mesh)}")
    mesh.run.sample(figure, mesh.simulation.now - since)


def best_route(mesh: JobsMesh, one: Device, other: Device) -> str:
    """The best route that the routers allow."""
    kinds = {mesh.network.routers[each.host.site].kind for each in (one, other)}
    if one.host.site == other.host.site:
        return "local"
    return "relayed" if "symmetric" in kinds and "public" not in kinds else "direct"


def has_best_routes(mesh: JobsMesh) -> bool:
    """True if every link has its best route."""
    return mesh.whole() and all(
        link.route == best_route(mesh, peer.device, mesh.device(other))
        for peer in mesh.running.values()
        for other, link in peer.links.items()
    )


def play_paths(run: Run) -> None:
    """Form a mesh, give a router a new address, then kill the busier relay."""
    mesh = form_sites(run, hubs=2)
    simulation = mesh.simulation
    first_links = [link for peer in mesh.running.values() for link in peer.links.values()]
    run.expect(simulation.run_until(lambda: has_best_routes(mesh), LIMIT_S, 0.1), "a link stays relayed needlessly")
    run.sample("direct", simulation.now)
    run.expect(all(link.ended is None for link in first_links), "an upgrade ended a link")

    mover, since = mesh.running[mesh.devices[-1].id], simulation.now
    site = [each.id for each in mesh.devices if each.host.site == mover.device.host.site]
    stale = [link for each in site for link in mesh.running[each].links.values() if link.route != "local"]
    mesh.gossip.disturbed(site)
    mesh.network.renumber(mover.device.host.site)
    simulation.run_until(lambda: all(link.ended for link in stale), since + LIMIT_S, 0.1)
    time_until_whole(mesh, "linked after a new address", since)

    relays, since = [link.relay for link in mover.links.values()], simulation.now
    mesh.kill(max(mesh.devices[:2], key=lambda hub: relays.count(hub.id)))
    simulation.run(since + 0.5)
    time_until_whole(mesh, "linked after losing a relay", since)
    check_whole(mesh)


def play_jobs(run: Run) -> None:
    """Run a random job under the faults of `takeover` and a new address, while links are still being upgraded."""
    mesh = form_sites(run, hubs=1)
    simulation, rng = mesh.simulation, mesh.simulation.rng("jobs")
    mesh.watch.split = True  # losing the only relay splits the mesh
    mesh.gossip.all_disturbed(float("inf"))
    script = random_script(rng)
    speed = sum(device.speed * device.slots for device in mesh.devices)
    script.mean_s = min(1.0, rng.uniform(1.0, 6.0) * speed / script.items)
    submit(mesh, rng.choice(mesh.devices).id, script)
    faults, until = Faults(mesh), simulation.now + 8.0
    faults.plan(rng.randrange(1, 5), until, sorted(FAULTS))
    if rng.random() < 0.5:
        simulation.after(rng.uniform(0.0, 6.0), mesh.network.renumber, mesh.devices[-1].host.site)
    simulation.run(until + 4.0)
    faults.calm()
    if mesh.devices[0].id not in mesh.running:
        mesh.start(mesh.devices[0])
    wait_for_ends(mesh)
    check_whole(mesh)
    check_outcomes(mesh)
    check_memory(mesh)


SITES: Final = (
    Scenario(
        "nat",
        "peers behind NAT link, go direct, and recover from a new address and a lost relay",
        play_paths,
        (
            Figure("linked", "p99", limit=5.0),
            Figure("direct", "p95", limit=10.0),
            Figure("linked after a new address", "p95", limit=10.0),
            Figure("linked after losing a relay", "p99", limit=10.0),
        ),
        seeds=50,
        long_seeds=500,
    ),
    Scenario(
        "nat-jobs",
        "jobs across NAT end with the right outcome under random faults",
        play_jobs,
        (Figure("linked", "p99", limit=5.0),),
        seeds=50,
        long_seeds=500,
    ),
)
