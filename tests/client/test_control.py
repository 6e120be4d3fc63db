"""The commands for a device from Python, against a real peer that they start and stop."""

import inspect
import subprocess
import sys

import pytest

import meshwit
from meshwit import aio, control
from tests.mesh.devices import Device
from tests.netlab import Netlab, missing

PROGRAM = """
import asyncio
import inspect, pathlib, meshwit
import meshwit.aio as aio, meshwit.control as control
from meshwit.events import Completed

control.up("--new", "--name", "desk", "--slots", "2")
try:
    assert control.state().me.name == "desk"
    assert control.invite("token", mine=True).text
    assert "http://127.0.0.1:" in control.dashboard()
    control.limit(1)
    control.rest(600)
    control.rest(0)
    assert "meshwit_" in control.metrics() and isinstance(control.doctor(), list)
    try:
        control.expel("nobody")
    except meshwit.PeerError as error:
        assert "nobody" in str(error)
    else:
        raise AssertionError("there is no such member")

    script = 'Job:Main(Int:n) { StringCollection:t = Grid.ForEach(i in Int.Range(0, n)) => Files.ReadText("a"); }'
    assert "desk" in "".join(control.plan(script, n=3))
    job = meshwit.submit(script, n=1, keep_s=600, standbys=0)
    assert job.result(60).state == "failed"
    pathlib.Path("a").write_text("there")
    assert control.resume(job.id).result(60).variables["t"] == ["there"]
    reported = list(meshwit.attach(job.id).events())
    assert isinstance(reported[-1], Completed), reported
    assert list(meshwit.attach(job.id).events(after=reported[-1].number - 1)) == reported[-1:]
    assert not list(meshwit.attach(job.id).events(after=reported[-1].number))

    async def main():
        assert [each.name for each in await aio.peers()] == ["desk"]
        return await (await aio.submit("Job:Main() { Return(7); }"))

    assert asyncio.run(main()).returned == [7]
    first = next(control.events(after=0))
    assert next(control.events(after=first.number)).number > first.number
    events = control.events()
finally:
    control.down()
list(events)
assert "desk" in control.up()
assert [each.name for each in meshwit.peers()] == ["desk"]
assert "left" in control.leave()
print("all done")
"""


@pytest.mark.processes
@pytest.mark.skipif(bool(missing()), reason=missing())
def test_api_matches_commands(tmp_path):
    with Netlab(1) as lab:
        device = Device(lab.host(0), tmp_path / "d0", "desk")
        try:
            process = device.popen(
                [sys.executable, "-c", PROGRAM],
                env=device.environment,
                cwd=tmp_path,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            said, _ = process.communicate(timeout=180)
        finally:
            device.run("down")
    assert said.endswith("all done\n"), said


@pytest.mark.parametrize(("command", "value"), [(control.limit, 0), (control.rest, -5)])
def test_api_validates_like_commands(command, value):
    with pytest.raises(ValueError, match="must"):
        command(value)


def test_commands_that_need_no_peer(tmp_path, capsys):
    assert control.fmt("Job:Main(){Trace(1);}") == "Job:Main()\n{\n    Trace(1);\n}\n"
    assert control.activities()["Text.Lines"].forms
    assert control.new("primes", tmp_path) == tmp_path / "meshwit-primes"
    assert (tmp_path / "meshwit-primes" / "pyproject.toml").is_file()
    assert "desk" in control.service("print", "--name", "desk")
    for command in (control.install, control.render):
        with pytest.raises(meshwit.PeerError, match="-nothing"):
            command("-nothing")
    with pytest.raises(meshwit.PeerError, match="--slots"):
        control.up("--slots", "many")
    assert capsys.readouterr() == ("", "")


def test_each_function_can_be_awaited():
    names = {name for name, each in vars(control).items() if getattr(each, "__module__", "") == control.__name__}
    assert "rest" in names
    for name in {*(each for each in names if each[0] != "_"), "peers", "jobs", "submit", "attach"} - {"events"}:
        assert inspect.iscoroutinefunction(getattr(aio, name)), name
