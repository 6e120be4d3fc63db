"""The main paths of the quick tier, on one mesh of two real peers. They need no root and no other program."""

import contextlib
import functools
import json
import os
import random
import re
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.mesh.devices import PATIENCE_S, Device, wait_for, wait_until_all_know
from tests.mesh.job_sites import WAIT, WORK, ItemLog, install
from tests.netlab import ThisMachine
from tests.portability import needs_posix

pytestmark = needs_posix("pty")

ITEMS = 12
ELSEWHERE = "--requires", "not home"
MAP = """
import pathlib
import meshwit

def measure(name):
    pathlib.Path(f"{name}.size").write_text(str(size := len(pathlib.Path(name).read_text())))
    return size

with meshwit.Executor(requires="not home") as executor:
    print(list(executor.map(measure, ["a", "b"])))
"""


def find_free_port():
    """Return one below those that systems give to connections, so that only another search could take it meanwhile."""
    for port in random.Random().sample(range(20_000, 30_000), 100):
        with contextlib.suppress(OSError), socket.create_server(("", port)):
            return str(port)
    raise AssertionError("no port is free")


def start(device, *options, typed=False):
    """Start a peer with one slot, and return its port."""
    device.up("--slots", "1", "--port", port := find_free_port(), *options, typed=typed)
    return port


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """Two devices of one owner, joined by a code. Without multicast, they neither find nor disturb a real mesh."""
    folder = tmp_path_factory.mktemp("loopback")
    installed = install(folder / "site")
    den, laptop = made = [Device(ThisMachine(), folder / name, name) for name in ("den", "laptop")]
    for device in made:
        paths = device.environment["PYTHONPATH"], str(installed)
        device.variables |= {"PYTHONPATH": os.pathsep.join(paths), "SITE_NAME": device.name, "MESHWIT_MULTICAST": "off"}
    try:
        port = start(den, "--new")
        den.wait_until_up()
        start(laptop, "--peer", f"127.0.0.1:{port}", "--mine", "--plain", typed=True)
        wait_for(lambda: "code:" in laptop.read_log(), "it asks for a code", laptop)
        laptop.type(re.search(r"\d+-[a-z]+-[a-z]+", den.run_ok("invite", "--mine"))[0])
        wait_until_all_know(made)
        yield made
    finally:
        for device in made:
            device.stop()


@pytest.fixture
def python(pair, tmp_path):
    """Run Python on den in `tmp_path`, check its exit code, and return what it printed."""

    def run(*arguments, stdin="", code=0):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = pair[0].popen([sys.executable, *arguments], cwd=tmp_path, text=True, **pipes)
        try:
            out, err = process.communicate(stdin, PATIENCE_S)
        finally:
            process.kill()
        assert process.returncode == code, out + err
        return out, err

    return run


@pytest.fixture
def meshwit(python):
    return functools.partial(python, "-m", "meshwit")


@pytest.fixture
def log(tmp_path):
    (tmp_path / "work.wit").write_text(WORK)
    (tmp_path / "wait.wit").write_text(WAIT)
    return ItemLog(tmp_path / "notes")


def test_a_device_has_joined_by_code(meshwit):
    peers = json.loads(meshwit("peers", "--json")[0])["peers"]
    assert {each["name"]: each["state"] for each in peers} == {"den": "alive", "laptop": "alive"}


def test_a_script_uses_both_devices(pair, meshwit, log):
    with ThreadPoolExecutor() as threads, log.held_until_all_began(["den", "laptop"], *pair):
        running = threads.submit(meshwit, "run", "work.wit", f"--notes={log}", f"--count={ITEMS}", "--seconds=0")
    assert re.findall(r"(?:den|laptop):(\d+)", running.result()[0]) == [str(item) for item in range(ITEMS)]


def test_a_failing_script_names_the_cause(meshwit, log):
    _, err = meshwit("run", "work.wit", "--notes=/no/such/folder/notes", "--count=1", "--seconds=0", code=1)
    assert "/no/such/folder/notes" in err


def test_a_job_is_cancelled_from_the_other_device(pair, meshwit, log):
    den, laptop = pair
    job = meshwit("run", "wait.wit", f"--notes={log}", "--count=2", "--detach")[0].strip()
    log.wait_until(["den", "laptop"], 1, *pair)
    wait_for(lambda: laptop.job(job), "the standby knows the job", *pair)
    laptop.run_ok("cancel", job)
    wait_for(lambda: den.job(job).get("state") == "cancelled", "the job is cancelled", *pair)


def test_each_takes_files_along_and_brings_results_back(meshwit, tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.txt").write_text(name)
    _, err = meshwit("each", *ELSEWHERE, "cp", "{}", "{.}.copy", ":::", "a.txt", "b.txt")
    assert [(tmp_path / f"{name}.copy").read_text() for name in "ab"] == ["a", "b"]
    assert "on laptop" in err


def test_undo_restores_a_replaced_file(meshwit, tmp_path):
    (tmp_path / "new").write_text("new")
    (kept := tmp_path / "kept").write_text("old")
    _, err = meshwit("each", *ELSEWHERE, "cp", "{}", "kept", ":::", "new")
    assert kept.read_text() == "new"
    meshwit("undo", re.search(r"meshwit undo (\w+)", err)[1])
    assert kept.read_text() == "old"


def test_exec_passes_on_stdin_output_and_exit_code(meshwit):
    assert meshwit("exec", *ELSEWHERE, "tr a-z A-Z; exit 3", stdin="piped\n", code=3)[0] == "PIPED\n"


def test_python_functions_use_the_callers_files(python, tmp_path):
    (tmp_path / "a").write_text("one")
    (tmp_path / "b").write_text("three")
    assert python("-c", MAP)[0] == "[3, 5]\n"
    assert (tmp_path / "b.size").read_text() == "5"


def test_the_dashboard_is_served(meshwit):
    address = meshwit("dashboard", "--print")[0].strip()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(address, timeout=PATIENCE_S) as page:
        assert b"<title>meshwit" in page.read()


def test_a_standby_takes_over_and_the_lost_device_returns(pair, meshwit, log):
    den, laptop = pair
    with log.held_until_all_began(["den", "laptop"], *pair):
        job = meshwit("run", "work.wit", f"--notes={log}", f"--count={ITEMS}", "--seconds=0", "--detach")[0].strip()
        log.wait_until(["den", "laptop"], 1, *pair)
        assert wait_for(lambda: laptop.job(job), "the standby knows the job", *pair)["leader"] == "den"
        den.kill()
    try:
        outcome = json.loads(laptop.run_ok("result", job, "--wait", "--json", patience_s=PATIENCE_S))
        assert outcome["variables"]["places"] == [f"laptop:{item}" for item in range(ITEMS)]
        assert laptop.job(job)["leader"] == "laptop"
    finally:
        start(den)
        wait_until_all_know(pair)
