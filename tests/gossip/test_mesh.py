"""Whole simulated meshes: required results, and situations that have misled failure detectors before."""

import itertools
from statistics import median

import pytest

from meshwit.gossip import Evidence, GossipConfig, MemberDied, MemberJoined, MemberState, MemberSuspected, RecordChanged

from .small_mesh import Mesh


def all_alive(mesh: Mesh) -> bool:
    return all(mesh.state(other, at) is MemberState.ALIVE for at, other in itertools.permutations(mesh.cores, 2))


def test_kill_is_detected_within_half_a_second():
    mesh = Mesh(seed=1).settled(8)
    killed_at = mesh.now
    victim = mesh.kill("p3")
    mesh.run(2.0)
    times = [when - killed_at for when, _ in mesh.deaths(victim)]
    assert len(times) == 7 and max(times) < 0.5
    assert len(mesh.deaths()) == 7


def test_kill_is_detected_quickly_with_partial_links():
    """One linked peer sees the end, and the others believe it."""
    mesh = Mesh(seed=1).settled(8, linked=False)
    killed_at = mesh.now
    victim = mesh.kill("p3")
    mesh.run(2.0)
    times = [when - killed_at for when, _ in mesh.deaths(victim)]
    assert len(times) == 7 and max(times) < 0.5


def test_pulled_cable_detection_latency():
    times = []
    for seed in range(12):
        mesh = Mesh(seed=seed).settled(8)
        pulled_at = mesh.now
        victim = mesh.pull("p3")
        mesh.run(6.0)
        deaths = [when - pulled_at for when, who in mesh.deaths(victim) if who != victim]
        assert len(deaths) == 7
        times.append(max(deaths))
    assert median(times) < 2.0 and max(times) < 5.0


@pytest.mark.parametrize("seed", range(5))
def test_shared_private_address_does_not_mask_death(seed):
    """p1 and p2 share a home. p3, in another home, has the address of p2, so p2 gets the pings that p1 sends to p3."""
    mesh = Mesh(seed=seed).settled(4)
    prober, neighbour, victim = (mesh.names[name] for name in ("p1", "p2", "p3"))
    mesh.receiver = lambda sender, addressee: neighbour if (sender, addressee) == (prober, victim) else addressee
    mesh.run(30.0)
    assert mesh.deaths() == []
    mesh.pull("p3")
    mesh.run(10.0)
    assert [mesh.state(victim, at) for at in mesh.cores if at != victim] == [MemberState.DEAD] * 3


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("loss", [0.05, 0.2])
def test_packet_loss_causes_no_false_deaths(loss):
    """A short run; the simulations cover a thousand hours."""
    mesh = Mesh(seed=4, loss=loss).settled(8)
    mesh.run(900.0)
    assert mesh.deaths() == []


def test_packet_loss_causes_no_false_deaths_in_pair():
    mesh = Mesh(seed=4, loss=0.2).settled(2)
    mesh.run(1800.0)
    assert mesh.deaths() == []
    assert any(isinstance(effect, MemberSuspected) for _, _, effect in mesh.emitted)


def test_pair_detects_failure():
    mesh = Mesh(seed=1).settled(2)
    pulled_at = mesh.now
    mesh.pull("p1")
    mesh.run(6.0)
    assert [when - pulled_at < 5.0 for when, _ in mesh.deaths()] == [True, True]


def test_long_partition_heals_without_false_deaths():
    mesh = Mesh(seed=2).settled(8)
    half = {mesh.names[f"p{number}"] for number in range(4)}
    mesh.cut = lambda one, other: (one in half) != (other in half)
    mesh.run(300.0)
    assert sum(mesh.state(other, at) is MemberState.DEAD for at, other in itertools.permutations(mesh.cores, 2)) == 32
    mesh.cut = lambda one, other: False
    mesh.emitted.clear()
    mesh.run(10.0)
    assert all_alive(mesh) and mesh.deaths() == []


def test_partition_heals_without_links():
    mesh = Mesh(seed=2).settled(8)
    half = {mesh.names[f"p{number}"] for number in range(4)}
    mesh.cut = lambda one, other: (one in half) != (other in half)
    mesh.run(300.0)
    mesh.links.clear()
    for member in (each for gossip in mesh.cores.values() for each in gossip.members.values()):
        member.linked = False
    mesh.cut = lambda one, other: False
    mesh.emitted.clear()
    mesh.run(10.0)
    assert all_alive(mesh) and mesh.deaths() == []


@pytest.mark.slow
def test_isolated_peer_catches_up():
    """A returned peer must request the others' records: it dropped them when the others seemed dead, and nobody pushes
    them again."""
    mesh = Mesh(seed=2).settled(30, linked=False)
    alone = mesh.names["p4"]
    mesh.cut = lambda one, other: (one == alone) != (other == alone)
    mesh.run(100.0)
    for number in range(30):
        me = mesh.names[f"p{number}"]
        mesh.perform(me, mesh.cores[me].publish("score", b"meanwhile", mesh.now))
    mesh.run(30.0)
    mesh.cut = lambda one, other: False
    mesh.run(8.0)
    assert all_alive(mesh)
    for at, gossip in mesh.cores.items():
        assert all("score" in gossip.members[other].records for other in mesh.cores if other != at), at


def test_short_partition_has_no_lasting_effect():
    mesh = Mesh(seed=3).settled(8)
    half = {mesh.names[f"p{number}"] for number in range(3)}
    mesh.cut = lambda one, other: (one in half) != (other in half)
    mesh.run(2.5)
    mesh.cut = lambda one, other: False
    mesh.run(10.0)
    assert all_alive(mesh)


@pytest.mark.slow
def test_frozen_peer_is_declared_dead_and_recovers():
    mesh = Mesh(seed=1).settled(8)
    frozen_at = mesh.now
    victim = mesh.freeze("p2")
    mesh.run(600.0)
    times = [when - frozen_at for when, _ in mesh.deaths()]
    assert len(times) == 7 and max(times) < 5.0
    mesh.emitted.clear()
    mesh.thaw("p2")
    mesh.run(5.0)
    assert all_alive(mesh) and mesh.deaths() == []
    assert victim in mesh.running


@pytest.mark.slow
def test_long_sleep_causes_no_false_deaths():
    """Its messages are lost, and its links are closed when it wakes."""
    mesh = Mesh(seed=1).settled(8)
    sleeper = mesh.freeze("p2")
    mesh.run(3600.0)
    mesh.frozen[sleeper].clear()
    mesh.links = {link for link in mesh.links if sleeper not in link}
    mesh.emitted.clear()
    mesh.thaw("p2")
    for other in mesh.cores:
        if other != sleeper:
            mesh.end_link(sleeper, other, Evidence.CLOSED)
    mesh.run(10.0)
    assert all_alive(mesh) and mesh.deaths() == []


def test_short_stall_causes_no_false_deaths():
    mesh = Mesh(seed=1).settled(8)
    for _ in range(20):
        mesh.freeze("p2")
        mesh.run(1.0)
        mesh.thaw("p2")
        mesh.run(3.0)
    assert mesh.deaths() == []


def test_restart_raises_incarnation():
    mesh = Mesh(seed=1).settled(8)
    victim = mesh.kill("p2")
    mesh.run(0.05)
    assert all(mesh.state(victim, at) is MemberState.DEAD for at in mesh.cores if at != victim)
    mesh.add("p2", "p0")
    mesh.run(5.0)
    assert all_alive(mesh)
    assert all(
        gossip.members[victim].incarnation >= mesh.cores[victim].incarnation - 1
        for at, gossip in mesh.cores.items()
        if at != victim
    )


def test_deaf_peer_dies_and_accuses_few():
    """A one-way partition: the deaf peer suspects others by its own fault, so it takes its time (Lifeguard)."""
    mesh = Mesh(seed=1).settled(8)
    deaf = mesh.names["p2"]
    mesh.cut = lambda one, other: other == deaf
    mesh.run(10.0)
    assert all(mesh.state(deaf, at) is MemberState.DEAD for at in mesh.cores if at != deaf)
    assert [who for _, who in mesh.deaths() if who == deaf] == []
    mesh.cut = lambda one, other: False
    mesh.run(10.0)
    assert all_alive(mesh)


def test_one_way_cut_causes_no_false_deaths():
    mesh = Mesh(seed=1).settled(8)
    one, other = mesh.names["p2"], mesh.names["p5"]
    mesh.cut = lambda a, b: (a, b) == (one, other)
    mesh.run(120.0)
    assert mesh.deaths() == []


def test_falls_back_to_links_without_datagrams():
    mesh = Mesh(seed=1).settled(8)
    mesh.no_datagrams = lambda one, other: True
    mesh.run(120.0)
    assert mesh.deaths() == []
    pulled_at = mesh.now
    victim = mesh.pull("p3")
    mesh.run(6.0)
    times = [when - pulled_at for when, who in mesh.deaths(victim) if who != victim]
    assert len(times) == 7 and max(times) < 5.0


def test_returns_to_datagrams_after_recovery():
    mesh = Mesh(seed=1).settled(4)
    mesh.no_datagrams = lambda one, other: True
    mesh.run(60.0)
    assert all(each.datagrams_lost == 3 for gossip in mesh.cores.values() for each in gossip.alive())
    mesh.no_datagrams = lambda one, other: False
    mesh.run(120.0)
    assert all(each.datagrams_lost == 0 for gossip in mesh.cores.values() for each in gossip.alive())


def test_simultaneous_start_converges():
    mesh = Mesh(seed=6)
    mesh.add("p0")
    for number in range(1, 10):
        mesh.add(f"p{number}", f"p{number - 1}")
    mesh.run(5.0)
    assert all(len(gossip.alive()) == 9 for gossip in mesh.cores.values())


def test_idle_bandwidth_is_bounded():
    """Both ways, with Ethernet, IP, UDP and the seal."""
    mesh = Mesh(seed=1).settled(10)
    mesh.run(120.0)
    assert max(mesh.bytes.values()) / 120 < 1100


def test_load_update_bandwidth_is_bounded():
    mesh = Mesh(seed=1).settled(10)
    for second in range(120):
        for number in range(10):
            if (second + number) % 10 == 0:
                me = mesh.names[f"p{number}"]
                mesh.perform(me, mesh.cores[me].publish("load", b"x" * 60, mesh.now))
        mesh.run(1.0)
    assert max(mesh.bytes.values()) / 120 < 2048
    heard = [effect for _, _, effect in mesh.emitted if isinstance(effect, RecordChanged)]
    assert len(heard) > 0.95 * 120 * 9


def test_graceful_leave_is_not_a_death():
    mesh = Mesh(seed=1).settled(8)
    leaver = mesh.names["p2"]
    mesh.perform(leaver, mesh.cores[leaver].leave(mesh.now))
    mesh.running.discard(leaver)
    mesh.run(5.0)
    assert all(mesh.state(leaver, at) is MemberState.LEFT for at in mesh.cores if at != leaver)
    assert mesh.deaths() == []
    assert mesh.cores[leaver].next_deadline() is None


def test_a_large_record_reaches_all():
    mesh = Mesh(seed=1).settled(12)
    me = mesh.names["p4"]
    for size in (10, 500, 900, 5000, 16_000):
        mesh.emitted.clear()
        mesh.perform(me, mesh.cores[me].publish("score", b"s" * size, mesh.now))
        mesh.run(3.0)
        assert all(
            len(gossip.members[me].records["score"].payload) == size for at, gossip in mesh.cores.items() if at != me
        )


def test_shared_record_outlives_owner():
    mesh = Mesh(seed=1).settled(6)
    me = mesh.names["p4"]
    mesh.perform(me, mesh.cores[me].publish("expel:x", b"why", mesh.now))
    mesh.run(2.0)
    mesh.kill("p4")
    mesh.run(2.0)
    newcomer = mesh.add("p9", "p0")
    mesh.run(10.0)
    assert mesh.cores[newcomer].shared_records[me, "expel:x"].payload == b"why"


def test_a_lost_record_is_repaired_by_anti_entropy():
    mesh = Mesh(seed=1, config=GossipConfig(retransmit=0.01, fanout=1)).settled(8)
    for number in range(8):
        me = mesh.names[f"p{number}"]
        mesh.perform(me, mesh.cores[me].publish("mesh:name", f"{number}".encode(), mesh.now))
    mesh.run(120.0)
    assert all(len(gossip.shared_records) == 8 for gossip in mesh.cores.values())


@pytest.fixture(scope="module")
def large() -> Mesh:
    """A hundred peers, of which each knows 24."""
    mesh = Mesh(seed=1, delay_s=0.005, config=GossipConfig(view_max=24))
    mesh.add("p0")
    for number in range(1, 100):
        mesh.add(f"p{number}", f"p{mesh.rng.randrange(number)}")
        mesh.run(0.05)
    mesh.run(60.0)
    return mesh


@pytest.mark.slow
def test_in_a_large_mesh_views_are_full_and_bounded(large):
    sizes = [len(gossip.alive()) for gossip in large.cores.values()]
    assert min(sizes) >= 20 and max(sizes) <= 24 + 20
    assert 50 < median(gossip.known_count for gossip in large.cores.values()) < 200


def test_shared_record_spreads_in_large_mesh(large):
    me = large.names["p5"]
    large.emitted.clear()
    large.perform(me, large.cores[me].publish("mesh:motto", b"x" * 60, large.now))
    large.run(10.0)
    assert all(large.cores[at].shared_records.get((me, "mesh:motto")) for at in large.cores)


def test_kill_is_detected_in_large_mesh(large):
    victim = large.kill("p7")
    large.run(1.0)
    states = [large.state(victim, at) for at in large.cores if at != victim]
    assert states.count(MemberState.DEAD) > 10 and MemberState.ALIVE not in states
    assert {effect.peer for _, _, effect in large.emitted if isinstance(effect, MemberDied)} == {victim}


def test_the_same_seed_gives_the_same_run():
    def story() -> list:
        mesh = Mesh(seed=9, loss=0.1)
        for number in range(6):
            mesh.add(f"p{number}", "p0" if number else None)
        mesh.run(20.0)
        mesh.kill("p2")
        mesh.run(20.0)
        assert any(isinstance(effect, MemberJoined) for _, _, effect in mesh.emitted)
        return [(when, who, repr(effect)) for when, who, effect in mesh.emitted]

    assert story() == story()


def test_slow_mesh_adapts_and_still_detects_kills():
    mesh = Mesh(seed=1).settled(24)
    for second in range(45):
        if second == 20:
            mesh.emitted.clear()
        mesh.freeze(name := f"p{second % 24}")
        mesh.run(3.0)
        mesh.thaw(name)
    assert mesh.deaths() == []
    mesh.run(1.0)
    mesh.kill("p2")
    mesh.run(1.0)
    assert len(mesh.deaths()) == 23
