"""Commands and Python programs of one version control a running peer of another.

So it is after an upgrade while the old peer still runs, and where a program runs on that was started before.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.mesh.devices import wait_for
from tests.mesh.job_sites import WORK, ItemLog, install
from tests.netlab import require_netlab
from tests.released.members import Member, members
from tests.released.releases import TODAY
from tests.selection import skip_as_not_applicable

SCRIPT = """
Job:Main(Int:count = 5)
{
    StringCollection:texts = Grid.ForEach(n in Int.Range(0, count)) => Text.Upper("n " + n);
}
"""
PROGRAM = """
import asyncio, math
import joblib
import meshwit

SCRIPT = "Job:FromPython(IntCollection:xs) { IntCollection:ys = Grid.ForEach(x in xs) => Int(2 * x); Return(ys); }"
assert meshwit.run(SCRIPT, [1, 2, 3]).returned == [[2, 4, 6]]
assert asyncio.run(meshwit.run_async(meshwit.compile(SCRIPT), xs=[4])).returned == [[8]]
assert list(meshwit.map("Text.Upper", ["a", "b"])) == ["A", "B"]
with meshwit.Executor() as executor:
    assert not executor.here
    assert executor.submit(math.sqrt, 4.0).result() == 2.0
meshwit.register_joblib()
with joblib.parallel_config("meshwit"):
    assert joblib.Parallel()(joblib.delayed(math.sqrt)(x) for x in (9.0, 16.0)) == [3.0, 4.0]
"""
QUESTIONS = (
    "approve",
    "bench --cached",
    "doctor",
    "explain JOB",
    "explain JOB 2",
    "invite",
    "invite --token",
    "jobs",
    "peer old",
    "peers",
    "result JOB",
    "run SCRIPT",
    "run SCRIPT --plan",
    "status JOB",
)
"""Commands that a peer answers and that change nothing of importance."""
LOCAL_QUESTIONS = ("activities", "activities --types", "check SCRIPT", "version")


class Upgraded(NamedTuple):
    """A device whose peer is of one version and whose commands are of another, and a second device.

    Attributes:
        peer, commands: where the code of each is.
        script: a small job.
        job: the id of one that has ended.
    """

    device: Member
    guest: Member
    peer: Path
    commands: Path
    script: Path
    job: str


@pytest.fixture(scope="module", params=["peer released", pytest.param("peer of today", marks=pytest.mark.long)])
def upgraded(
    request: pytest.FixtureRequest, released: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Upgraded]:
    require_netlab()
    folder = tmp_path_factory.mktemp("upgraded")
    peer, commands = (released, TODAY) if request.param == "peer released" else (TODAY, released)
    script = folder / "script.wit"
    script.write_text(SCRIPT)
    with members(folder, {"old": peer, "guest": commands}, install(folder / "site")) as (device, guest):
        device.run_ok(
            "up", "--background", "--new", "--name", "old", "--functions", "math", "--allow-pickle", "--slots", "1"
        )
        device.code = commands
        job = device.run_ok("run", str(script), "--detach").strip()
        device.run_ok("result", job, "--wait")
        yield Upgraded(device, guest, peer, commands, script, job)


def keys(value: Any, path: str = "") -> set[str]:
    """Places of a JSON value; all items of a list are one."""
    match value:
        case dict():
            return {path}.union(*(keys(each, f"{path}.{key}") for key, each in value.items()))
        case list():
            return {path}.union(*(keys(each, f"{path}[]") for each in value))
    return {path}


@pytest.mark.sample(1)
def test_responses_keep_all_fields(upgraded: Upgraded, released: Path) -> None:
    """Commands of today answer what released ones did; a peer of today answers the released ones."""
    device = upgraded.device
    asks_today = upgraded.commands == TODAY
    words = {"JOB": upgraded.job, "SCRIPT": str(upgraded.script)}
    gone = {}
    for question in (*QUESTIONS, *LOCAL_QUESTIONS) if asks_today else QUESTIONS:
        asked = [words.get(word, word) for word in question.split()]
        device.code = released
        before = keys(device.asked(*asked))
        if asks_today:
            device.code = TODAY
            gone[question] = before - keys(device.asked(*asked))
    assert {question: fields for question, fields in gone.items() if fields} == {}


@pytest.mark.sample(1)
def test_job_control(upgraded: Upgraded, tmp_path: Path) -> None:
    device = upgraded.device
    script = tmp_path / "work.wit"
    script.write_text(WORK)
    notes = ItemLog(tmp_path / "notes")
    given = (str(script), "--notes", str(notes), "--count", "20", "--seconds", "0")

    def state(job: str) -> str:
        return str(device.asked("status", job)["state"])

    with notes.held_until_all_began(["old"], device):
        job = device.run_ok("run", *given, "--detach").strip()
        device.run_ok("pause", job)
        assert state(job) == "paused"
    device.run_ok("resume", job)
    assert device.asked("attach", job)["state"] == "completed"

    with notes.held_until_all_began(["old"], device):
        job = device.run_ok("run", *given, "--detach").strip()
        device.run_ok("cancel", job)
        wait_for(lambda: state(job) == "cancelled", "the job is cancelled", device)


@pytest.mark.sample(1)
def test_a_job_is_watched(upgraded: Upgraded) -> None:
    device = upgraded.device
    watched = [
        json.loads(line) for line in device.run_ok("run", str(upgraded.script), "--watch", "--json").splitlines()
    ]
    assert len(watched) > 1
    assert watched[-1]["state"] == "completed"


@pytest.mark.sample(1)
def test_unsupported_command_is_explained(upgraded: Upgraded) -> None:
    if upgraded.peer.name != "2eb2695":
        skip_as_not_applicable("this peer knows all commands")
    refused = upgraded.device.run("rest")
    assert refused.returncode == 1
    assert "the peer runs a different version: restart it" in refused.stderr


@pytest.mark.sample(1)
def test_a_python_program_uses_the_peer(upgraded: Upgraded, tmp_path: Path) -> None:
    device = upgraded.device
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    device.host.run(device.wrap([sys.executable, str(program)]), env=device.environment, stdin=subprocess.DEVNULL)
    assert "FromPython" in {each["name"] for each in device.asked("jobs")["jobs"]}


@pytest.mark.long
def test_the_peer_measures_its_device(upgraded: Upgraded) -> None:
    assert not upgraded.device.asked("bench", "--refresh")["cached"]
    assert (
        upgraded.device.asked("bench", "--activity", "GustavsonMultiply", "--refresh")["activity"]
        == "GustavsonMultiply"
    )


@pytest.mark.long
def test_a_second_peer_of_the_device_works_with_the_first(upgraded: Upgraded) -> None:
    device = upgraded.device

    def alive() -> set[str]:
        return {each["name"] for each in device.asked("peers", "--on", "old")["peers"] if each["state"] == "alive"}

    words = [sys.executable, "-m", "meshwit", "peers", "--watch", "--json", "--on", "old"]
    with device.popen(words, env=device.environment, stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout is not None
        time.sleep(2.0)  # it prints nothing before the first event
        device.run_ok("up", "--background", "--name", "beside", "--slots", "1")
        wait_for(lambda: alive() == {"old", "beside"}, "both are there", device)
        watching.terminate()
        assert "beside" in watching.stdout.read()
    done = device.asked("run", str(upgraded.script), "--count", "200")
    assert done["variables"]["texts"] == [f"N {number}" for number in range(200)]
    device.run_ok("down", "--on", "beside")
    wait_for(lambda: alive() == {"old"}, "one has stopped", device)


@pytest.mark.long
def test_admit_and_expel(upgraded: Upgraded) -> None:
    device, guest = upgraded.device, upgraded.guest
    guest.up("--peer", device.host.address)
    wait_for(lambda: device.asked("approve")["pending"], "the guest waits", device, guest)
    device.run_ok("approve", "guest")
    guest.wait_until_up()
    wait_for(lambda: "guest" in device.alive(), "the guest is let in", device, guest)
    guest.stop()
    wait_for(lambda: device.peers()["guest"]["state"] == "left", "the guest has said goodbye", device)
    device.run_ok("expel", "guest", "--yes")
    device.run_ok("forget", "beside")
    assert "beside" not in device.peers()


@pytest.mark.sample(1)
def test_stop_restart_and_leave(upgraded: Upgraded) -> None:
    """Runs last. The new start is one of the other version: a real upgrade, or the way back."""
    device = upgraded.device
    device.down()
    device.run_ok("up", "--background")
    assert device.asked("result", upgraded.job)["state"] == "completed"
    device.run_ok("leave", "--yes")
    wait_for(lambda: device.run("peers").returncode == 1, "the peer has left", device)
