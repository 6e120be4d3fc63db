"""Those who ask for a job later learn what they would have learned by watching it."""

from __future__ import annotations

import json

import pytest

from tests.mesh.devices import Device, open_mesh
from tests.netlab import Netlab, missing

SKIPS = """
Job:Main()
{
    Trace("a word of the script");
    StringCollection:texts = Grid.ForEach(path in ["here.txt", "gone.txt"], ProcessingOptions(OnError: "Skip"))
        => Files.ReadText(path);
}
"""
MISSING = "1 item failed and was skipped:\n  item 1 (gone.txt)"
pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())


@pytest.fixture
def device(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    with Netlab(1) as lab:
        made = Device(lab.host(0), tmp_path / "d0", "desk")
        try:
            open_mesh([made])
            yield made
        finally:
            made.stop()


def test_later_reports_name_what_is_missing_until_it_is_there(device, tmp_path):
    (tmp_path / "work" / "here.txt").write_text("here")
    (tmp_path / "work" / "skips.wit").write_text(SKIPS)
    id = device.tell("run", "skips.wit", "--detach").strip()
    for command in (["result", id, "--wait"], ["result", id], ["result", id, "--quiet"], ["attach", id]):
        done = device.run(*command)
        assert done.returncode == 0 and MISSING in done.stderr, (command, done.stderr)
        assert ("a word of the script" in done.stderr) is ("--quiet" not in command)
    assert [each["item_text"] for each in json.loads(device.tell("result", id, "--json"))["skipped"]] == ["gone.txt"]
    assert "completed, 1 skipped" in device.tell("jobs")
    assert "1 item; see: meshwit logs" in device.tell("status", id)

    resumed = device.run("resume", id).stderr
    assert (
        MISSING in resumed
        and "also those of files that have changed since" in resumed
        and "earlier text" not in resumed
    )
    (tmp_path / "work" / "gone.txt").write_text("back")
    (tmp_path / "work" / "skips.wit").write_text(SKIPS.replace("a word", "another word"))
    again = device.run("resume", id)
    assert (
        "skips.wit has changed, but the job goes on with its earlier text" in again.stderr
        and "another word" not in again.stderr
    )
    assert "failed" not in again.stderr and "back" in again.stdout


@pytest.mark.parametrize(
    "change",
    [
        'Files.WriteText("list.txt", Files.ReadText("./list.txt") + "x");',
        'Grid.ForEach(p in ["list.txt"]) => Files.WriteText(p, Files.ReadText(p) + "x");',
        'Files.Move("list.txt", "old.txt"); Files.WriteText("list.txt", Files.ReadText("old.txt") + "x"); '
        'Files.Delete("old.txt");',
        'String:end = ".txt"; StringCollection:read = Grid.ForEach(p in ["list"]) => Files.ReadText(p + end); '
        'Files.WriteText("list.txt", read[0] + "x");',
    ],
    ids=["calls", "step", "moved", "joined path"],
)
def test_files_are_changed_a_second_time_only_on_demand(device, tmp_path, change):
    work = tmp_path / "work"
    for name in ("here.txt", "list.txt"):
        (work / name).write_text("")
    (work / "skips.wit").write_text(f"{SKIPS.rstrip().removesuffix('}')}{change}}}")
    device.tell("run", "skips.wit")
    refused = device.run("resume", "Main")
    assert refused.returncode and "changed already: list.txt" in refused.stderr and "--again" in refused.stderr
    assert (work / "list.txt").read_text() == "x"
    device.tell("resume", "Main", "--again")
    assert (work / "list.txt").read_text() == "xx"
