"""A job that has connected repeats no more than its running items, in virtual time."""

import pytest

from meshwit.outcome import JobState
from simulations.engine import Simulation
from simulations.jobs.mesh import JobsMesh
from simulations.jobs.scripts import connecting_grid, once_grid
from simulations.runner import Task, play
from simulations.scenario import Run

pytestmark = pytest.mark.slow
SEEDS_EACH = 5
ITEMS = 40


@pytest.mark.sample(2)
@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("first", range(0, 40, SEEDS_EACH))
def test_any_split_repeats_only_running_items(first, size):
    assert _find_faults("connected-splits", size, range(first, first + SEEDS_EACH)) == {}


@pytest.mark.sample(1)
@pytest.mark.parametrize("first", range(0, 40, SEEDS_EACH))
def test_jobs_that_connect_end_under_any_faults(first):
    assert _find_faults("connected-faults", 6, range(first, first + SEEDS_EACH)) == {}


def test_the_count_of_repeats_notices_a_missing_rule(monkeypatch):
    async def allow(*_):
        return True

    monkeypatch.setattr("meshwit.peer.replication.replication_service.ReplicationService.await_connectable", allow)
    assert "were repeated" in str(_find_faults("connected-splits", 2, range(SEEDS_EACH)))


def _find_faults(scenario, size, seeds):
    return {seed: faults for seed in seeds if (faults := play(Task(scenario, seed, size, 0.0)).faults)}


class Midway:
    """Two devices with a slot each, on which a job has run for a while. The laptop may be switched off."""

    def __init__(self, script):
        self.run = Run(Simulation(0), 2, 0.0)
        mesh = self.mesh = JobsMesh(self.run)
        self.laptop, self.box = mesh.add(1, 1.0), mesh.add(1, 1.0)
        for device in mesh.devices:
            mesh.start(device)
        self.wait(1.0)
        script.mean_s, mesh.watch.losses = 0.5, 3
        self.job = mesh.submit(self.laptop, script)
        mesh.running[self.laptop.id].release(self.job)
        self.wait(2.0)

    def wait(self, seconds):
        self.mesh.simulation.run(self.mesh.simulation.now + seconds)

    def show(self, device):
        """The job's state on a device, and the number of devices that it waits for."""
        [view] = self.mesh.running[device.id].services.known_jobs.views()
        return view.state, len(view.awaited)

    def steer(self, what):
        peer = self.mesh.running[self.laptop.id]
        peer.loop.call_soon(peer.services.known_jobs.steer, self.job, what, peer.id)

    def check_end(self):
        assert self.mesh.outcome(self.job) is JobState.COMPLETED and self.run.faults == []
        assert self.mesh.watch.runs <= ITEMS + 4  # the running ones, and those that waited for a claim


def test_once_items_start_on_one_side_only():
    midway = Midway(once_grid(ITEMS))
    midway.mesh.cut([midway.laptop], [midway.box])
    midway.wait(40.0)
    assert midway.show(midway.laptop) == ("paused", 1) and midway.run.faults == []


def test_resume_overrides_the_wait_for_a_device_that_has_lost_power():
    midway = Midway(connecting_grid(ITEMS))
    midway.mesh.unplug(midway.box)
    midway.mesh.kill(midway.box)
    midway.wait(60.0)
    assert midway.show(midway.laptop) == ("paused", 1)
    midway.steer("resume")
    midway.wait(60.0)
    midway.check_end()


@pytest.mark.parametrize(("is_paused", "state"), [(False, "completed"), (True, "paused")])
def test_only_a_persons_pause_outlasts_the_wait(is_paused, state):
    midway = Midway(connecting_grid(ITEMS))
    midway.mesh.unplug(midway.box)
    midway.mesh.kill(midway.box)
    midway.wait(30.0)
    assert midway.show(midway.laptop) == ("paused", 1)
    if is_paused:
        midway.steer("pause")
    midway.mesh.network.plug(midway.box.host)
    midway.mesh.start(midway.box)
    midway.wait(60.0)
    assert midway.show(midway.laptop) == (state, 0)


@pytest.mark.parametrize("make", [connecting_grid, once_grid])
def test_older_records_continue_only_with_the_latest(make):
    midway = Midway(make(ITEMS))
    mesh = midway.mesh
    mesh.kill(midway.box)
    midway.wait(6.0)
    mesh.kill(midway.laptop)
    box, runs = mesh.start(midway.box), mesh.watch.runs
    box.resume(midway.job, None, is_asked=False)
    midway.wait(30.0)
    assert midway.show(midway.box) == ("interrupted", 1) and mesh.watch.runs == runs
    mesh.start(midway.laptop)
    midway.wait(5.0)
    box.resume(midway.job, False, is_asked=False)
    midway.wait(60.0)
    midway.check_end()
