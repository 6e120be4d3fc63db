"""The queue's rules, with real task hosts and schedulers in virtual time."""

from collections import Counter

import pytest

from meshwit.peer.policy.job_policy import Person
from simulations.engine import Simulation
from simulations.report import passed
from simulations.runner import Task, play
from simulations.scenarios.fair_shares import FAIR_SHARES
from simulations.shared_mesh import SharedMesh

A, B, C = Person("a"), Person("b"), Person("c")


def mesh_of(people, *slots) -> SharedMesh:
    return SharedMesh(Simulation(1), people, [(each, 1.0) for each in slots])


def samples(mesh, since: float, until: float) -> list[Counter[str]]:
    found = []
    while (since := since + 0.113) < until:
        mesh.simulation.run(since)
        found.append(mesh.slots_in_use())
    return found


def mean_slots(mesh, since: float, until: float) -> dict[str, float]:
    found = samples(mesh, since, until)
    return {person: count / len(found) for person, count in sum(found, Counter()).items()}


@pytest.mark.parametrize("strategy", ["Adaptive", "Balanced"])
def test_shares_are_per_person_not_per_job(strategy):
    mesh = mesh_of([A, B, C], 4, 2, 2)
    urgent = [mesh.submit("a", [2.0] * 200, 1000, strategy=strategy) for _ in range(3)]
    mesh.submit("b", [2.0] * 200)
    assert mean_slots(mesh, 2.5, 11) == pytest.approx({"a": 4, "b": 4}, rel=0.03)
    short = mesh.submit("c", [0.1])
    mesh.simulation.run(15)
    assert short.started_at == pytest.approx(12, abs=0.1)
    assert [job.started_at is None for job in urgent] == [False, True, True]


def test_own_jobs_order_by_priority_then_age():
    mesh = mesh_of([A], 4)
    jobs = [mesh.submit("a", [5.0] * 10, priority) for priority in (0, 0, 1)]
    mesh.simulation.run(45)
    assert [round(job.ended_at / 5) for job in jobs] == [5, 8, 3]


def test_weights_hold_with_uneven_tasks_on_one_slot():
    mesh = mesh_of([A._replace(weight=3), B], 1)
    mesh.submit("a", [0.5] * 500)
    mesh.submit("b", [5.0] * 500)
    assert mean_slots(mesh, 0, 160) == pytest.approx({"a": 0.75, "b": 0.25}, abs=0.03)


def test_tasks_that_need_the_whole_device_get_their_share():
    mesh = mesh_of([A, B], 4)
    mesh.submit("a", [1.0] * 500)
    mesh.submit("b", [4.0] * 500, cores=4)
    assert mean_slots(mesh, 0, 100) == pytest.approx({"a": 2, "b": 2}, abs=0.15)


@pytest.mark.parametrize("limit", [1, 3, 5])
def test_a_slot_limit_holds_for_the_whole_mesh(limit):
    mesh = mesh_of([A._replace(slots_max=limit), B], 4, 4, 2, 2)
    for _ in range(2):
        mesh.submit("a", [1.0] * 500)
    assert max(each["a"] for each in samples(mesh, 0, 5)) == limit
    mesh.submit("b", [1.0] * 500)
    assert mean_slots(mesh, 8, 15) == pytest.approx({"a": limit, "b": 12 - limit}, abs=0.2)


def test_a_single_item_runs_despite_a_limit_and_many_devices():
    mesh = mesh_of([A._replace(slots_max=1)], *[2] * 8)
    job = mesh.submit("a", [1.0])
    mesh.simulation.run(4)
    assert job.ended_at is not None


@pytest.mark.long
def test_ten_people_share_a_small_mesh():
    played = play(Task(FAIR_SHARES.name, 1, FAIR_SHARES.sizes[0], 0.0))
    assert passed(FAIR_SHARES, [played]), [each.value(played.samples) for each in FAIR_SHARES.figures]


@pytest.mark.parametrize("lengths", [(3, 60, 60), (60, 3, 60), (60, 60, 3)])
def test_newcomer_gets_first_free_slot(lengths):
    mesh = mesh_of([A, B], 1, 1, 1)
    mesh.submit("a", [*lengths, *[60] * 20])
    mesh.simulation.run(1)
    short = mesh.submit("b", [0.1])
    mesh.simulation.run(5)
    assert short.started_at == pytest.approx(3, abs=0.05)
