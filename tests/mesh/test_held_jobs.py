"""Jobs that stop when their leader dies.

With an activity that must not run twice they wait until somebody decides; with files of the lost device, until it is
back. After a power cut of all devices they go on when half of them are back.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mesh.devices import wait_for
from tests.mesh.job_sites import ItemLog
from tests.mesh.video_jobs import Studio, install, studio_of
from tests.netlab import require_netlab

pytestmark = pytest.mark.processes

NAMES = ["eve", "fay", "gus"]
SEND = """
Job:SendIt(String:notes, String:gate)
{
    Int:ready = Studio.Prepare(20, notes);
    Int:sent = 0;
    Try
    {
        sent = Studio.Send(ready, notes, gate);
    }
    Catch(String:reason)
    {
        sent = -1;
    }
    Int:after = Studio.Prepare(sent, notes);
}
"""
READ = """
Job:ReadIt(String:notes, String:gate)
{
    Int:waited = Studio.Wait(7, notes, gate);
    String:text = Files.ReadText("letter.txt");
}
"""
WAIT = """
Job:WaitForIt(String:notes, String:gate)
{
    Int:ready = Studio.Prepare(20, notes);
    Int:waited = Studio.Wait(ready, notes, gate);
}
"""
PREPARED, SENT = 20, 40
"""What is noted of the first step, and of the one that must not run twice."""


@pytest.fixture(scope="module")
def shared_studio(tmp_path_factory) -> Iterator[Studio]:
    require_netlab()
    folder = tmp_path_factory.mktemp("once")
    with studio_of(NAMES, folder, install(folder / "installed")) as studio:
        studio.script.write_text(SEND)
        yield studio


@pytest.fixture
def studio(shared_studio) -> Studio:
    shared_studio.restore()
    return shared_studio


def held(studio: Studio, notes: ItemLog, gate: Path) -> str:
    """The id of a job that was sending when its leader died, and is held."""
    leader, *others = studio.sites
    job = leader.run_ok("run", "--detach", str(studio.script), "--notes", str(notes), "--gate", str(gate)).split()[-1]
    wait_for(lambda: notes.began()[SENT] == 1, "it is being sent", *studio.sites)
    wait_for(lambda: studio.jobs(leader)[job]["standbys"], "somebody stands by", *studio.sites)
    leader.kill()
    wait_for(lambda: studio.jobs(others[0])[job]["state"] == "held", "it is held", *studio.sites)
    status = others[0].run_ok("status", job)
    assert "--again" in status and "--skip" in status
    gate.touch()
    done = others[0].run("resume", job)
    assert done.returncode != 0 and "--again" in done.stderr, "without a decision nothing is done"
    assert notes.began()[SENT] == 1, "nobody sends it again by himself"
    return job


def decided(studio: Studio, job: str, how: str) -> dict:
    """What the job comes to, decided on a device that has it."""
    others = [each for each in studio.sites if each.peer is not None]
    done = others[0].run("resume", job, how, "--json")
    assert done.returncode == 0, "\n".join([done.stdout, done.stderr, *(each.read_log() for each in others)])
    found: dict = json.loads(done.stdout)["variables"]
    return found


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("how", "times", "variables"),
    [("--again", 2, {"ready": 40, "sent": 41, "after": 82}), ("--skip", 1, {"ready": 40, "sent": -1, "after": -2})],
)
def test_leader_dies_during_side_effect(studio, tmp_path, how, times, variables):
    notes = ItemLog(tmp_path / "notes")
    job = held(studio, notes, tmp_path / "gate")
    assert decided(studio, job, how) == variables
    assert notes.began()[SENT] == times
    assert notes.began()[PREPARED] == 1, "what was recorded is not run again"


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "call",
    ["Grid.ForEach(x in [40]) => Studio.Send(x, notes, gate)", "Studio.Send(40, notes, gate)"],
    ids=["step", "call"],
)
def test_failed_job_asks_before_repeating_side_effects(studio, tmp_path, call):
    leader, script, notes = studio.sites[0], tmp_path / "job.wit", tmp_path / "later" / "notes"
    script.write_text(f"Job:Main(String:notes, String:gate) {{ Object:sent = {call}; }}")
    failed = leader.run("run", str(script), "--notes", str(notes), "--gate", str(script), "--json")
    job = json.loads(failed.stdout)["id"]
    notes.parent.mkdir()
    refused = leader.run("resume", job, patience_s=30)
    assert refused.returncode and "already made: Studio.Send" in refused.stderr and "--again" in refused.stderr
    assert json.loads(leader.run_ok("status", job, "--json"))["state"] == "failed" and not notes.exists()
    assert json.loads(leader.run_ok("resume", job, "--again", "--json"))["variables"]["sent"] in (41, [41])
    assert ItemLog(notes).began()[SENT] == 1


@pytest.mark.long
def test_job_resumes_when_file_device_returns(studio, tmp_path):
    notes, gate = ItemLog(tmp_path / "notes"), tmp_path / "gate"
    (tmp_path / "letter.txt").write_text("dear all")
    script = tmp_path / "read.wit"
    script.write_text(READ)
    leader, *others = studio.sites
    parameters = "--root", str(tmp_path), "--notes", str(notes), "--gate", str(gate)
    job = leader.run_ok("run", "--detach", str(script), *parameters).split()[-1]
    wait_for(lambda: notes.began()[7] == 1, "it has begun", *studio.sites)
    wait_for(lambda: studio.jobs(leader)[job]["standbys"], "somebody stands by", *studio.sites)
    leader.kill()
    gate.touch()
    wait_for(lambda: studio.jobs(others[0])[job]["state"] == "held", "it is held", *studio.sites)
    leader.name = "renamed"
    leader.up()
    wait_for(lambda: studio.jobs(others[0])[job]["state"] == "completed", "it has gone on", *studio.sites)
    assert json.loads(leader.run_ok("result", job, "--json"))["variables"]["text"] == "dear all"


@pytest.mark.long
def test_failed_job_resumes_elsewhere_unless_it_uses_files(studio, tmp_path):
    leader, script = studio.sites[0], tmp_path / "job.wit"

    def failed(text: str):
        script.write_text(text)
        job = leader.run_ok("run", "--detach", str(script), "--root", str(tmp_path)).split()[-1]
        wait_for(lambda: studio.jobs(leader)[job]["state"] == "failed", "it has failed", *studio.sites)
        standby = studio.jobs(leader)[job]["standbys"][0]
        return job, next(each for each in studio.sites if each.name == standby)

    job, other = failed('Job:Main() { Pause(1500); Return(Files.ReadText("letter.txt")); }')
    refused = other.run("resume", job)
    assert refused.returncode and f"works on files on {leader.name}" in refused.stderr

    job, other = failed(f'Job:Main() {{ Pause(1500); Return(Studio.Prepare(1, "{tmp_path}/later/notes")); }}')
    (tmp_path / "later").mkdir()
    other.run_ok("resume", job)
    wait_for(lambda: studio.jobs(leader)[job]["state"] == "completed", "its first leader knows", *studio.sites)


def test_resumed_job_keeps_output_folder(studio, tmp_path):
    leader, script, out = studio.sites[0], tmp_path / "job.wit", tmp_path / "sunday"
    script.write_text('Job:Main() { Blob:letter = Files.Read("letter.txt"); }')
    job = json.loads(leader.run("run", str(script), "--root", str(tmp_path), "--out", str(out), "--json").stdout)["id"]
    (tmp_path / "letter.txt").write_text("dear all")
    leader.run_ok("resume", job)
    assert (out / "letter.txt").read_text() == "dear all"


@pytest.mark.long
def test_job_resumes_after_blackout_with_device_missing(studio, tmp_path):
    notes, gate, script = ItemLog(tmp_path / "notes"), tmp_path / "gate", tmp_path / "wait.wit"
    script.write_text(WAIT)
    leader, other, _ = studio.sites
    job = leader.run_ok("run", "--detach", str(script), "--notes", str(notes), "--gate", str(gate)).split()[-1]
    wait_for(lambda: notes.began()[2 * PREPARED] == 1, "it has begun", *studio.sites)
    wait_for(lambda: studio.jobs(leader)[job]["standbys"], "somebody stands by", *studio.sites)
    for site in studio.sites:
        studio.lab.freeze(site.peer.pid)  # none lives to take over
    for site in studio.sites:
        site.kill()
    gate.touch()
    leader.up()
    other.up()
    wait_for(lambda: studio.jobs(leader).get(job, {}).get("state") == "completed", "it has gone on", *studio.sites)
    assert json.loads(leader.run_ok("result", job, "--json"))["variables"] == {"ready": 40, "waited": 40}
