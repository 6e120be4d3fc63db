"""Two people's devices: d0 declares resources, and d1 runs d0's code in a sandbox.

Functions use the C library where they probe the sandbox, since the file guard would stop Python's own calls first.
"""

import base64
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.mesh.devices import Device, devices, wait_for, wait_until_all_know
from tests.netlab import require_netlab
from tests.sandboxes import sandbox_of

pytestmark = pytest.mark.long

START = """
import ctypes, json, os, subprocess, sys, time
import meshwit

executor = meshwit.Executor()
there = executor.options(requires="sandbox")

def tier():
    return os.environ.get("MESHWIT_IN_SANDBOX")

def shell(command):
    return ctypes.CDLL(None).system(command.encode())

def show(*values):
    print(json.dumps(values, default=str))
"""


@pytest.fixture(scope="module", params=["bubblewrap", "landlock"])
def tier(request) -> str:
    return sandbox_of(request.param).tier


@pytest.fixture(scope="module")
def pair(tier, tmp_path_factory) -> Iterator[list[Device]]:
    require_netlab()
    with devices(2, tmp_path_factory.mktemp("pair")) as (_, made):
        made[0].up("--open", "--slots", "3", "--resource", "licence=1,gpu=2")
        made[0].wait_until_up()
        made[1].variables = {"MESHWIT_SANDBOX": tier}
        made[1].up("--open", "--slots", "1", "--sandbox", "--sandbox-limits", "memory=400MiB,disk=100MiB")
        wait_until_all_know(made)
        yield made


def start(device: Device, text: str) -> subprocess.Popen[str]:
    folder = device.folder / "program"
    folder.mkdir(exist_ok=True)
    (folder / "beside.py").write_text("VALUE = 7")
    (folder / "main.py").write_text(START + text)
    return device.popen(
        [sys.executable, "main.py"],
        env=device.environment,
        cwd=folder,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def shown(process: subprocess.Popen[str]) -> Any:
    out, err = process.communicate(timeout=120)
    assert process.returncode == 0, out + err
    return json.loads(out.splitlines()[-1])


def sandboxes(device: Device) -> list[Path]:
    return list(device.cache.glob("blobs/sandboxes/*"))


@pytest.mark.main_path
def test_functions_of_another_person_run_in_the_sandbox(pair, tier):
    text = """
import beside, numpy
large = there.submit(numpy.tile, numpy.arange(1e6), 9).result()
large += 1
short = list(there.map(lambda x: (x, [x]), range(3000)))
show(there.submit(lambda: (tier(), beside.VALUE)).result(), large[-1], short == [(x, [x]) for x in range(3000)])
"""
    assert shown(start(pair[0], text)) == [[tier, 7], 1e6, True]
    wait_for(lambda: not sandboxes(pair[1]), "the sandboxes are gone")
    assert f"sandbox: {tier}" in pair[0].run_ok("peers")


def test_attack_a_function_reads_no_key_and_returns_no_pickle(pair, tmp_path):
    key, mark = next(pair[1].home.rglob("control.json")), tmp_path / "unpickled"
    text = f"""
class Marks(Exception):
    def __reduce__(self):
        return os.mkdir, ({str(mark)!r},)
def fail():
    raise Marks("raised")
def forge():
    sys.modules["meshwit.plugins.python"]._plain_result = lambda value, _: (True, __import__("pickle").dumps(value), [])
read = "cat {key} > /dev/null"
show(shell(read), there.submit(shell, read).result(),
     *(there.submit(each).exception() for each in (Marks, fail, forge, Marks)))
"""
    free, confined, returned, raised, _, forged = shown(start(pair[0], text))
    assert free == 0 != confined
    assert "only plain values" in returned and "raised" in raised and "not a plain value" in forged
    assert not mark.exists()


def test_attack_a_sandbox_cannot_mislead_its_peer(pair, tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("not for the caller")
    text = f"""
def send(**fields):
    from meshwit.peer.exec import messages
    from meshwit.attempts.running_task import RunningTask
    runtime = RunningTask.abandon.__self__
    honest = dict(first=0, count=1, values=messages.Encoded(b"\\x91\\xc0"), seconds=bytes(4))
    runtime._send(messages.RunResults(runtime._current.run.serial, **honest | fields))
    time.sleep(60)
def swap_files():
    shell('cd "$HOME/.." && echo swapped && ln -sf {secret} printed && : > page')
    os._exit(1)
forged = [dict(blobs=[("a" * 64, 1)]), dict(outputs={{5: ""}}), dict(values=[b"", [["pool-1.seg", 0, 1]]])]
show([there.submit(send, **each).exception() for each in forged], there.submit(swap_files).exception(),
     there.submit(lambda: 1).result())
"""
    forged, swapped, afterwards = shown(start(pair[0], text))
    assert all("invalid result" in each for each in forged), forged
    assert "swapped" in swapped and secret.read_text() not in swapped
    assert afterwards == 1


def test_calls_that_the_sandbox_cannot_finish_run_at_home(pair):
    text = """
def grow():
    data = b"x" * (450 << 20)
    time.sleep(60)
show(there.submit(grow).exception().kind, list(executor.map(lambda x: time.sleep(0.3) or {x}, range(16))))
"""
    assert shown(start(pair[0], text)) == ["memory", [str({x}) for x in range(16)]]


def test_rest_kills_and_requeues_sandboxed_work(pair):
    text = """show(there.submit(shell, 'cd; touch begun; until [ -e go ]; do sleep 0.1; done').result())"""

    def begun() -> list[Path]:
        return [each / "scratch/home" for each in sandboxes(pair[1]) if (each / "scratch/home/begun").exists()]

    program = start(pair[0], text)
    wait_for(begun, "the task runs", *pair)
    pair[1].run_ok("rest")
    wait_for(lambda: not sandboxes(pair[1]), "the sandbox is gone", *pair)
    pair[1].run_ok("rest", "--end")
    (wait_for(begun, "the task runs again", *pair)[0] / "go").touch()
    assert shown(program) == [0]


def test_programs_and_their_versions_select_devices(pair, tier):
    text = """
def where(requires):
    future = executor.options(requires=requires).submit(tier)
    return future.exception() or future.result()
show(*map(where, ["sandbox and bash>=3", "mine and bash", "bash>=99", "no-such-tool"]))
"""
    confined, own, too_old, missing = shown(start(pair[0], text))
    assert (confined, own) == (tier, None)
    assert too_old.count("has the program bash") == missing.count("lacks the program no-such-tool") == 2, (
        too_old,
        missing,
    )


@pytest.mark.main_path
def test_each_task_has_its_own_gpu_or_licence(pair):
    text = """
def hold(name, meet):
    name = name or subprocess.check_output("printf $CUDA_VISIBLE_DEVICES", shell=True, text=True)
    os.mkdir(f"held{name}")  # fails if another task has it
    open(f"seen{name}", "w").close()
    while not all(map(os.path.exists, meet)):
        time.sleep(0.02)
    time.sleep(0.2)
    os.rmdir(f"held{name}")
    return name
os.environ["CUDA_VISIBLE_DEVICES"] = "7"
gpus = set(executor.options(gpus=1).map(hold, [""] * 6, [["seen0", "seen1"]] * 6))
licensed = [meshwit.Executor(resources="licence").map(hold, "LLL", [[]] * 3) for _ in range(2)]
show(sorted(gpus), [*map("".join, licensed)], executor.options(gpus=2).submit(hold, "", []).result(),
     executor.options(gpus=3).submit(tier).exception())
"""
    *held, too_many = shown(start(pair[0], text))
    assert held == [["0", "1"], ["LLL", "LLL"], "0,1"]
    assert "has resource.gpu 2" in too_many


def command(device: Device, folder: Path, *arguments: str) -> list[str]:
    """The lines of a command that succeeds."""
    process = device.popen(
        [sys.executable, "-m", "meshwit", *arguments],
        env=device.environment | {"CUDA_VISIBLE_DEVICES": "7"},
        cwd=folder,
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    out, err = process.communicate(timeout=120)
    assert process.returncode == 0, out + err
    return out.splitlines()


def test_sandboxed_programs_get_their_files(pair, tier, tmp_path):
    key = next(pair[1].home.rglob("control.json"))
    hidden = f"$(echo {base64.b64encode(bytes(key)).decode()} | base64 -d)"  # a visible path keeps the run at home
    assert subprocess.check_output(f"cat {hidden}", shell=True) == key.read_bytes()
    inputs = {"small.in": b"text", "large.in": os.urandom(3 << 20)}
    for name, data in inputs.items():
        (tmp_path / name).write_bytes(data)
    script = f'#!/bin/sh\ncat "$1" "$1" > "$2" && rm "$1"; cat {hidden} 2> /dev/null || echo $MESHWIT_IN_SANDBOX'
    (tmp_path / "twice").write_text(script)
    (tmp_path / "twice").chmod(0o755)
    assert (
        command(pair[0], tmp_path, "each", "--requires", "sandbox", "./twice {} {.}.out", ":::", *inputs) == [tier] * 2
    )
    for name, data in inputs.items():
        assert (tmp_path / name).with_suffix(".out").read_bytes() == 2 * data and not (tmp_path / name).exists()


def test_runs_and_scripts_get_their_resources(pair, tier, tmp_path):
    options = "--gpus", "2", "--resource", "licence"
    assert command(pair[0], tmp_path, "each", *options, "printenv", ":::", "CUDA_VISIBLE_DEVICES") == ["0,1"]
    (tmp_path / "job.wit").write_text("""
Job:Main()
{
    MapCollection:gpus = Grid.ForEach(x in ["CUDA_VISIBLE_DEVICES"], ProcessingOptions(Gpus: 2, Resources: "licence"))
        => Program.Run("printenv {} > gpus.txt", x);
    MapCollection:tiers = Grid.ForEach(x in ["MESHWIT_IN_SANDBOX"], ProcessingOptions(Requires: "sandbox and bash>=3"))
        => Program.Run("printenv {} > tier.txt", x);
}
""")
    command(pair[0], tmp_path, "run", "job.wit")
    assert [(tmp_path / name).read_text().strip() for name in ("gpus.txt", "tier.txt")] == ["0,1", tier]


def test_attack_sandbox_outlives_peer_or_time_limit(pair, tier):
    """Last in this module, since it restarts d1."""
    with start(pair[0], "there.submit(shell, 'cd; setsid sleep 600 & touch begun; wait').result()") as program:
        wait_for(lambda: any((each / "scratch/home/begun").exists() for each in sandboxes(pair[1])), "it runs", *pair)
        peer = psutil.Process(pair[1].peer.pid)
        sleeper = wait_for(lambda: [each for each in peer.children(True) if each.name() == "sleep"], "it sleeps")[0]
        peer.kill()
        pair[1].peer.wait()
        program.kill()
    wait_for(lambda: not sandboxes(pair[1]), "the sandbox is gone")
    assert not sleeper.is_running()
    pair[1].up("--open", "--sandbox-limits", "time=2s", "--property", "restarted=yes")  # --sandbox is remembered
    wait_for(lambda: "restarted" in pair[0].peers()["d1"]["capabilities"], "d1 is back", *pair)
    assert f"runs in a sandbox: {tier}" in pair[1].run("doctor").stdout
    text = """
def hide():
    sys.modules["meshwit.peer.exec.progress_page"]._own[0].cells[0] = 0  # claims to be idle
    time.sleep(100)
show(there.submit(hide).exception().kind)
"""
    assert shown(start(pair[0], text)) == ["timeout"]
