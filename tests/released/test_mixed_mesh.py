"""Peers of each release and of today are one mesh: they join, share jobs, and take over from each other."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.mesh.devices import wait_for, wait_until_all_know
from tests.mesh.job_sites import WORK, ItemLog, install
from tests.mesh.test_unlike_devices import LAB
from tests.netlab import require_netlab
from tests.plugins import test_installed
from tests.released.members import Member, members
from tests.released.releases import TODAY, environment

ITEMS = 60
NEW_WORDS = """
Job:Main()
{
    MapCollection:rows = ForEach(x in Int.Range(0, 20)) => Map(Number: x);
    Array:sums = Grid.ForEach(row in rows) => Sum(row);
    Return(Transform.Sum(sums) + Text.WordCount("a b c d"));
}
Job:Sum(Map:row) { Int:n = Text.WordCount("a") - 1; Return(row.Number + n); }
"""
"""Devices of the first release know neither maps nor jobs as tasks, and leave them to others."""
ORIGINS = """
from importlib.metadata import entry_points
import meshwit
print(meshwit.__path__[0])
print(*{point.dist.locate_file("meshwit") for point in entry_points(group="meshwit.controllers")})
"""


def test_release_uses_own_modules_and_entry_points(released: Path) -> None:
    """Wherever it is started, and whatever is installed."""
    out = subprocess.check_output(
        [sys.executable, "-c", ORIGINS], env={**os.environ, **environment(released)}, cwd=TODAY, text=True, timeout=60
    )
    assert out.split() == [str(released / "meshwit")] * 2


@pytest.mark.long
@pytest.mark.parametrize("founder", ["released", "today"])
def test_both_versions_find_each_other_by_mdns(founder: str, released: Path, tmp_path: Path) -> None:
    require_netlab()
    code = {"released": released, "today": TODAY}
    names = sorted(code, key=lambda name: name != founder)
    with members(tmp_path, {name: code[name] for name in names}) as (first, second):
        first.up("--new")
        first.wait_until_up()
        second.up()
        wait_for(lambda: "found the mesh" in second.read_log(), "it finds the mesh", first, second)


@pytest.mark.sample(1)
@pytest.mark.parametrize("founder", ["released", "today"])
def test_both_versions_join_work_and_take_over(founder: str, released: Path, tmp_path: Path) -> None:
    require_netlab()
    script = tmp_path / "work.wit"
    script.write_text(WORK)
    code = {"released": released, "today": TODAY}
    names = sorted(code, key=lambda name: name != founder)
    with members(tmp_path, {name: code[name] for name in names}, install(tmp_path / "site")) as (first, second):
        first.up("--new", "--slots", "1")
        first.wait_until_up()
        second.up("--slots", "1", "--invite", first.asked("invite", "--token")["text"])
        wait_until_all_know([first, second])

        found = run_with_takeover(second, first, script, tmp_path)
        second.up("--slots", "1")
        wait_until_all_know([first, second])
        assert second.asked("result", found["id"])["variables"] == found["variables"]
        run_with_takeover(first, second, script, tmp_path)

        first.up("--slots", "1")
        wait_until_all_know([first, second])
        newer = first if first.code == TODAY else second
        script.write_text(NEW_WORDS)
        outcome = newer.asked("run", str(script))
        assert (outcome["state"], outcome["returned"]) == ("completed", [4 + 190]), outcome


def run_with_takeover(leader: Member, other: Member, script: Path, folder: Path) -> dict[str, Any]:
    """Kills a device that leads a job for which both work; gives what the job came to under the other."""
    notes = ItemLog(folder / f"notes-{leader.name}")
    items = ("--notes", str(notes), "--count", str(ITEMS), "--seconds", "0.1")
    names = [leader.name, other.name]
    with notes.held_until_all_began(names, leader, other):
        job = leader.run_ok("run", str(script), *items, "--detach").strip()
    notes.wait_until(names, 3, leader, other)
    held = Path(f"{notes}.held")
    held.touch()  # some items are done, and the job cannot end before its leader is killed
    code = {leader.name: str(leader.code), other.name: str(other.code)}
    paths = [(code[name], psutil.Process(worker).environ()["PYTHONPATH"]) for _, name, worker in notes.lines()]
    assert all(path in found.split(os.pathsep) for path, found in paths)
    leader.kill()
    held.unlink()
    found: dict[str, Any] = other.asked("result", job, "--wait")
    assert found["state"] == "completed", found
    assert [int(place.split(":")[1]) for place in found["variables"]["places"]] == list(range(ITEMS))
    assert other.asked("status", job)["leader"] == other.name
    return found


@pytest.mark.sample(1)
def test_file_steps_in_a_mixed_mesh_and_after_an_upgrade(released: Path, tmp_path: Path) -> None:
    require_netlab()
    (tmp_path / "a.txt").write_text("one two")
    script = tmp_path / "count.wit"
    script.write_text("""Job:Main() {
        Grid.ForEach(p in ["a.png"]) => Image.Save(Image.Color(4, 4, Color(1, 2, 3)), p);
        Array:n = Grid.ForEach(p in ["a.txt"]) => Text.WordCount(Files.ReadText(p));
    }""")
    run = "run", str(script), "--root", str(tmp_path)
    with members(tmp_path, {"old": released, "new": TODAY}) as (old, new):
        old.up("--new", "--slots", "1")
        old.wait_until_up()
        old.run_ok(*run)
        [earlier] = old.get("jobs")
        new.up("--slots", "1", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        assert "older meshwit" not in new.run(*run).stderr
        [later] = [each for each in new.get("jobs") if each["id"] != earlier["id"]]
        assert old.asked("result", later["id"])["variables"] == {"n": [2]}
        new.stop()
        old.stop()
        old.code = TODAY
        old.up("--slots", "1")
        old.wait_until_up()
        assert old.asked("result", earlier["id"])["variables"] == {"n": [2]}


@pytest.mark.long
def test_a_release_is_left_out_only_of_activities_that_it_lacks(released: Path, tmp_path: Path) -> None:
    require_netlab()
    (tmp_path / "a.csv").write_text("a,b\n1,2\n")
    script = tmp_path / "new.wit"
    calls = (
        'Table.QueryFile(p, "FROM part")',
        "Document.Text(p)",
        "Chart.Bar([1], p)",
        'Text.Groups(Files.Stem(p), "(a)")',
    )
    with members(tmp_path, {"old": released, "new": TODAY}) as (old, new):
        old.up("--new", "--slots", "1")
        old.wait_until_up()
        new.up("--slots", "1", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        steps = (
            f'Array:r{at} = Grid.ForEach(p in ["a.csv", "a.csv", "a.csv"]) => {call};' for at, call in enumerate(calls)
        )
        script.write_text(f"Job:Main() {{ {' '.join(steps)} }}")
        done = new.run("run", str(script), "--root", str(tmp_path), "--out", str(tmp_path / "out"))
        assert done.returncode == 0, done.stderr
        lacks_them = not (released / "meshwit/plugins/charts").exists()
        assert ("has no controller meshwit.plugins.charts" in done.stderr) is lacks_them
        assert ("has no activity Text.Groups" in done.stderr) is lacks_them


@pytest.mark.long
def test_release_works_for_a_split_step_but_does_not_store_its_job(released: Path, tmp_path: Path) -> None:
    """It would replay the step as whole tasks, which no device can run."""
    require_netlab()
    (site := tmp_path / "site").mkdir()
    test_installed.install(site, "lab", LAB)
    script = tmp_path / "nested.wit"
    with members(tmp_path, {"old": released, "new": TODAY}, site) as (old, new):
        old.up("--new", "--slots", "1", "--property", "site=lab")
        old.wait_until_up()
        new.up("--slots", "1", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, new])
        wait_for(lambda: new.get("controllers"), "the old peer is a worker", new)
        outcomes = []
        for outer in ("Outside", "Inside"):
            script.write_text(f"Job:Main() {{ Return(Grid.ForEach(i in [1, 2]) => Lab.{outer}(Lab.Inside(i))); }}")
            outcomes.append(new.asked("run", str(script)))
        assert [each["returned"] for each in outcomes] == [[[3, 5]], [[4, 8]]]
        new.stop()
        split, whole = (each["id"] for each in outcomes)
        assert old.asked("result", whole)["returned"] == [[4, 8]]
        assert old.run("result", split).returncode != 0
