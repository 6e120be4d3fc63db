"""Devices that have a controller in several versions: no two of them mix in a step, and only compatible ones in a job,
whoever leads it and whoever is upgraded meanwhile."""

import json
from pathlib import Path

import pytest

from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.job_sites import WORK, ItemLog, Site, install, wait_for_exit
from tests.netlab import Netlab, require_netlab

OLD = ["ash", "birch"]
NEW = ["cedar", "dogwood"]
ITEMS = 60


@pytest.mark.long
def test_job_keeps_versions_across_leader_upgrade(tmp_path: Path):
    require_netlab()
    installed = {version: install(tmp_path / version, version) for version in ("1.0", "2.0")}
    script = tmp_path / "work.wit"
    script.write_text(WORK)
    notes = ItemLog(tmp_path / "notes")
    with Netlab(4) as lab:
        sites = [
            Site(lab.host(index), tmp_path / name, name, installed["1.0" if name in OLD else "2.0"])
            for index, name in enumerate([*OLD, *NEW])
        ]
        ash, birch, cedar, _ = sites
        try:
            open_mesh(sites)
            with notes.held_until_all_began(OLD, *sites):
                job = ash.run_ok(
                    "run", str(script), "--notes", str(notes), "--count", str(ITEMS), "--seconds", "0.1", "--detach"
                ).strip()
            notes.wait_until(OLD, 3, *sites)
            held = Path(f"{notes}.held")
            held.touch()
            ash.kill()
            before = {process for _, name, process in notes.lines() if name == "ash"}
            ash.installed = installed["2.0"]
            ash.up()
            wait_for(lambda: "without ash: " in birch.run("explain", job).stdout, "the upgraded device is back", *sites)
            held.unlink()

            found = json.loads(cedar.run_ok("result", job, "--wait", "--json"))
            assert found["state"] == "completed", found
            places = found["variables"]["places"]
            assert [int(place.split(":")[1]) for place in places] == list(range(ITEMS))
            assert set(notes.places()) == set(OLD)
            assert {process for _, name, process in notes.lines() if name == "ash"} == before
            output = json.loads(cedar.run_ok("jobs", "--json"))["jobs"][0]
            assert (output["id"], output["leader"]) == (job, "birch")
            explained = birch.run_ok("explain", job)
            for name in ("ash", *NEW):
                assert f"without {name}: has meshwit_test_site 2.0, the job wants 1.0" in explained, explained
        finally:
            for site in sites:
                site.stop()


@pytest.mark.long
def test_newer_device_is_excluded_but_can_take_over(
    tmp_path: Path,
):
    require_netlab()
    script = tmp_path / "work.wit"
    script.write_text(WORK)
    notes = ItemLog(tmp_path / "notes")
    with Netlab(3) as lab:
        newer, older, twin = sites = [
            Site(lab.host(index), tmp_path / name, name, install(tmp_path / f"of {name}", version))
            for index, (name, version) in enumerate([("newer", "1.4"), ("older", "1.2"), ("twin", "1.2")])
        ]
        try:
            open_mesh(sites)
            with notes.held_until_all_began(["older", "twin"], *sites):
                run = older.start(str(script), "--notes", str(notes), "--count", "9", "--seconds", "0.01")
            code, out, err = wait_for_exit(run, *sites)
            assert code == 0, out + err
            assert "newer was left out of Site.Work: it has meshwit_test_site 1.4, the job wants 1.2" in err
            assert "put one version on them: meshwit install" in err
            assert "newer" not in notes.places()

            notes = ItemLog(tmp_path / "more notes")
            with notes.held_until_all_began(["older", "twin"], *sites):
                work = ("--notes", str(notes), "--count", "9", "--seconds", "0.01")
                job = older.run_ok("run", str(script), *work, "--detach").strip()
                notes.wait_until(["older", "twin"], 1, *sites)
                for gone, next_leader in ((older, twin), (twin, newer)):
                    assert "newer" not in notes.places()
                    gone.kill()
                    wait_for(lambda: next_leader.name in _leaders(newer, job), f"{next_leader.name} leads", *sites)  # noqa: B023
            found = json.loads(newer.run_ok("result", job, "--wait", "--json"))
            assert found["state"] == "completed", found
            assert [int(place.split(":")[1]) for place in found["variables"]["places"]] == list(range(9))
        finally:
            for site in sites:
                site.stop()


@pytest.mark.long
def test_newer_code_continues_a_job_only_on_request(tmp_path: Path):
    require_netlab()
    (script := tmp_path / "work.wit").write_text(WORK)
    notes = ItemLog(tmp_path / "notes")
    old, new = install(tmp_path / "old", "1.2"), install(tmp_path / "new", "1.4")
    with (new / "meshwit_test_site.py").open("a") as module:
        module.write("FACTOR = 10\n")
    with Netlab(2) as lab:
        older = Site(lab.host(0), tmp_path / "older", "older", old)
        sites = [older, Site(lab.host(1), tmp_path / "newer", "newer", new)]
        try:
            open_mesh(sites)
            with notes.held_until_all_began(["older"], *sites):
                work = ("--notes", str(notes), "--count", "3", "--seconds", "0")
                job = older.run_ok("run", str(script), *work, "--detach").strip()
                notes.wait_until(["older"], 1, *sites)
                assert older.job(job)["standbys"] == []
                older.kill()
            older.installed = new
            older.up()
            wait_for(lambda: "it is waiting for you" in older.read_log(), "it offers the job", *sites)
            assert older.job(job)["state"] == "interrupted"
            done = older.run("resume", job)
            assert done.returncode == 0 and "but it has meshwit_test_site 1.4" in done.stderr, done.stderr
        finally:
            for site in sites:
                site.stop()


def _leaders(site: Site, job: str) -> list[str]:
    """Who leads the job, as this device knows it."""
    return [each["leader"] for each in site.get("jobs") if each["id"] == job]
