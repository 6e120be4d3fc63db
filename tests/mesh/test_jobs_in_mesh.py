"""Jobs on a whole mesh, as people run them: `meshwit run` on one of five devices, of which four do a part.

Devices die, freeze and lack controllers; whatever befalls them, results are right, and what was finished is not done
again.
"""

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.job_sites import WAIT, WORK, ItemLog, Site, install, wait_for_exit
from tests.netlab import Netlab, require_netlab

pytestmark = pytest.mark.processes

NAMES = ["ash", "birch", "cedar", "dogwood"]
BARE = "elm"
"""It lacks the controller."""


class Forest:
    """Four devices that have the controller and one that does not, and scripts on the first."""

    def __init__(self, sites: list[Site], folder: Path) -> None:
        self.sites = sites
        self.first = sites[0]
        self.work = folder / "work.wit"
        self.work.write_text(WORK)
        self.wait = folder / "wait.wit"
        self.wait.write_text(WAIT)

    def site(self, name: str) -> Site:
        return next(each for each in self.sites if each.name == name)

    def newest(self) -> str:
        """The id of the job that ran last."""
        return json.loads(self.first.run_ok("jobs", "--json"))["jobs"][0]["id"]

    def restore(self) -> None:
        """All are there and offer themselves to the first."""
        wait_for(lambda: self.first.alive() == {*NAMES, BARE}, "all are there", *self.sites)


@pytest.fixture(scope="module")
def shared_forest(tmp_path_factory) -> Iterator[Forest]:
    require_netlab()
    folder = tmp_path_factory.mktemp("forest")
    installed = install(folder / "installed")
    with Netlab(len(NAMES) + 1) as lab:
        sites = [
            Site(lab.host(index), folder / name, name, None if name == BARE else installed)
            for index, name in enumerate([*NAMES, BARE])
        ]
        try:
            open_mesh(sites)
            yield Forest(sites, folder)
        finally:
            for site in sites:
                if site.peer is not None and site.peer.poll() is None:
                    site.peer.terminate()
            for site in sites:
                site.stop()


@pytest.fixture
def forest(shared_forest) -> Forest:
    shared_forest.restore()
    return shared_forest


@pytest.fixture
def notes(tmp_path) -> ItemLog:
    return ItemLog(tmp_path / "notes")


def result(out: str) -> dict:
    found = json.loads(out)
    assert found["state"] == "completed", found
    return found


def items_of(places: list[str]) -> list[int]:
    return [int(place.split(":")[1]) for place in places]


def start(forest: Forest, notes: ItemLog, count: int, seconds: float, *more: str):
    return forest.first.start(
        str(forest.work), "--notes", str(notes), "--count", str(count), "--seconds", str(seconds), *more
    )


def test_run_uses_every_peer_and_keeps_order(forest, notes):
    with notes.held_until_all_began(NAMES, *forest.sites):
        run = start(forest, notes, 120, 0.03, "--json")
    code, out, err = wait_for_exit(run, *forest.sites)
    assert code == 0, err
    places = result(out)["variables"]["places"]
    assert items_of(places) == list(range(120))
    assert {place.split(":")[0] for place in places} == set(NAMES)
    assert set(notes.began()) == set(range(120))

    output = forest.first.run_ok("jobs")
    assert "completed" in output and "120/120" in output and "birch" in output
    assert "birch: " in forest.first.run_ok("explain", forest.newest())
    assert forest.first.run_ok("explain", forest.newest(), "7").count("\n") >= 2


def test_a_plan_names_the_peers_and_runs_nothing(forest, notes):
    code, out, err = wait_for_exit(start(forest, notes, 10, 0.01, "--plan"))
    assert code == 0, err
    assert "Site.Work" in out
    assert all(name in out for name in NAMES)
    assert f"without {BARE}: " in out
    assert notes.lines() == []


def test_killing_busiest_peer_repeats_no_finished_work(forest, notes):
    with notes.held_until_all_began(NAMES, *forest.sites):
        run = start(forest, notes, 160, 0.03, "--json")
    notes.wait_until(NAMES, 5, *forest.sites)
    victim = forest.site(max(NAMES[1:], key=notes.places().__getitem__))
    victim.kill()
    before = [item for item, name, _ in notes.lines() if name == victim.name]
    try:
        code, out, err = wait_for_exit(run, *forest.sites)
    finally:
        victim.up()
    assert code == 0, err
    assert items_of(result(out)["variables"]["places"]) == list(range(160))
    twice = {item for item, times in notes.began().items() if times > 1}
    assert twice & set(before) <= set(before[-2:]), "what it had begun last it had not told yet, all else it had"
    assert len(twice - set(before)) <= len(NAMES), "at the end whoever is free helps those that are not"


def test_job_completes_without_frozen_peer(forest, notes):
    frozen = forest.site("cedar")
    with notes.held_until_all_began(NAMES, *forest.sites):
        run = start(forest, notes, 120, 0.03, "--json")
    notes.wait_until(NAMES, 3, *forest.sites)
    frozen.freeze()
    try:
        code, out, err = wait_for_exit(run, *forest.sites)
    finally:
        frozen.thaw()
    assert code == 0, err
    assert items_of(result(out)["variables"]["places"]) == list(range(120))


def test_interrupting_a_run_leaves_no_task_on_any_peer(forest, notes):
    run = forest.first.start(str(forest.wait), "--notes", str(notes), "--count", "40")
    notes.wait_until(NAMES, 1, *forest.sites)
    processes = [psutil.Process(number) for _, _, number in notes.lines()]
    output = forest.first.run_ok("jobs")
    assert "running" in output
    run.send_signal(signal.SIGINT)
    code, _, err = wait_for_exit(run, *forest.sites)
    assert code == 130, err
    _, alive = psutil.wait_procs(processes, timeout=20)
    assert alive == []
    wait_for(lambda: "running" not in forest.first.job_states(), "the job is over", *forest.sites)


def test_incapable_peer_is_reported(forest, notes):
    """The others go on as if it were not there."""
    code, out, err = wait_for_exit(start(forest, notes, 40, 0.02, "--json", "--watch"), *forest.sites)
    assert code == 0, err
    reported = [json.loads(line) for line in out.splitlines()]
    left_out = [each["peers"] for each in reported if each["event"] == "left-out"]
    assert left_out and "controller" in left_out[-1][BARE]
    assert set(notes.places()) <= set(NAMES)
    assert f"without {BARE}: " in forest.first.run_ok("explain", forest.newest())


def test_excluded_peer_is_reported_once(forest, notes):
    code, _, err = wait_for_exit(start(forest, notes, 40, 0.02, "--watch"), *forest.sites)
    assert code == 0, err
    reported = [line for line in err.splitlines() if f"Site.Work without {BARE}: " in line]
    assert len(reported) == 1, err
    assert "controller" in reported[0]


def test_device_survives_address_change(forest, notes):
    """TCP alone would keep its links, on which nothing arrives, for many minutes."""
    moved = forest.site("cedar")
    with notes.held_until_all_began(NAMES, *forest.sites):
        run = forest.first.start(str(forest.work), "--notes", str(notes), "--count", "4000", "--seconds", "0.05")
    moved.host.readdress("10.77.9.9")
    try:
        before = notes.places()[moved.name]
        wait_for(lambda: notes.places()[moved.name] > before + 30, "it works again", *forest.sites)
    finally:
        run.send_signal(signal.SIGINT)
        wait_for_exit(run, *forest.sites)
        moved.host.readdress(moved.host.address)
