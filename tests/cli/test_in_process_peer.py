"""`meshwit run` on a member of a mesh where no peer runs: the command is a peer itself, and others help.

Real processes over loopback; an item waits until its gate is there, so that nothing depends on how fast they are.
"""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest
from cli_process import environment

from meshwit.bench.fingerprint import hardware
from meshwit.bench.score_cache import History
from meshwit.bench.scores import Measured
from meshwit.client.device import in_process_peer
from meshwit.client.device.in_process_peer import ensure_peer
from meshwit.client.device.peer_thread import NullPrompt
from meshwit.client.errors import ExitCode
from meshwit.peer.control import runtime_file
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.control.runtime_file import RuntimeFile, member_folder
from meshwit.peer.mesh_peer import MeshPeer
from meshwit.peer.trust.file_lock import FileLock

pytestmark = pytest.mark.processes

PATIENCE_S = 120.0
"""For what takes two seconds on a free machine."""
TAKES_PART = "no peer is running here: this command joins"
CONTROLLER = '''
"""Activities that wait."""

import os
import time
from pathlib import Path

from meshwit.plugins import Controller, Int, String, activity


class Gate(Controller):
    """Waits."""

    @activity
    def Pass(self, item: Int, notes: String, gate: String) -> Int:
        """Notes where it is, and waits for the gate, a file."""
        with open(notes, "ab") as file:
            file.write(f"{os.environ['GATE_DEVICE']}\\n".encode())
        while not Path(gate).exists():
            time.sleep(0.02)
        return item
'''
SCRIPT = """
Job:Main(String:notes, String:gate, Int:count = 6)
{
    IntCollection:passed = Grid.ForEach(x in Int.Range(0, count)) => Gate.Pass(x, notes, gate);
}
"""
SLOW_START = """
import sys, time
from meshwit.cli import main
from meshwit.client.device import peer_thread

def delay(event, arguments):
    if event == "import" and arguments[0] == "meshwit.peer.startup":
        until = time.monotonic() + 1.5 * peer_thread.START_WITHIN_S
        while time.monotonic() < until:
            pass
        print("delayed", file=sys.stderr)

peer_thread.START_WITHIN_S = 2.0
sys.addaudithook(delay)
main()
"""


def until(true: Callable[[], Any], what: str, instead: Callable[[], object] = str) -> Any:
    """Waits until something is so. `instead`: what there is where it never comes to it."""
    limit = time.monotonic() + PATIENCE_S
    while not (found := true()):
        assert time.monotonic() < limit, f"it never came to this: {what}; {instead()}"
        time.sleep(0.05)
    return found


class Device:
    """A home and a name, the controller installed, and no network but loopback."""

    def __init__(self, folder: Path, name: str, installed: Path) -> None:
        self.name = name
        self.folder = folder
        self.begun: list[subprocess.Popen[str]] = []
        self.profile = folder / "home" / "peers" / "1"
        loopback = [
            interface
            for interface, found in psutil.net_if_addrs().items()
            if any(one.address == "127.0.0.1" for one in found)
        ]
        kept = environment()
        self.environment = kept | {
            "PYTHONPATH": os.pathsep.join((str(installed), kept["PYTHONPATH"])),
            "MESHWIT_HOME": str(folder / "home"),
            "MESHWIT_MULTICAST": "off",
            "MESHWIT_INTERFACES": ",".join(loopback),
            "XDG_CACHE_HOME": str(folder / "cache"),
            "GATE_DEVICE": name,
        }
        scores = folder / "cache" / "meshwit" / "bench" / "scores.json"
        scores.parent.mkdir(parents=True)
        # As if it had been measured before: probes keep a machine busy.
        history: History = {
            hardware().fingerprint: [
                Measured(
                    single_per_s=350.0,
                    all_per_s=700.0,
                    memory_gb_s=20.0,
                    disk_mb_s=1000.0,
                    gpu_tflops=0.0,
                    cores=2,
                    measured_at=time.time(),
                    took_s=1.0,
                )
            ]
        }
        scores.write_bytes(msgspec.json.encode(history))

    def begin(self, *arguments: str) -> subprocess.Popen[str]:
        """One command, while it runs."""
        began = subprocess.Popen(
            [sys.executable, "-m", "meshwit", *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.begun.append(began)
        return began

    def end(self) -> None:
        """Ends its peer, and what a test that failed left; tells the peer's log."""
        for left in self.begun:
            if left.poll() is None:
                left.kill()
                print(self.name, left.args, *left.communicate(), sep="\n")
        for log in self.profile.glob("*.log"):
            print(log, log.read_text(), sep="\n")
        ended(self.begin("down"))

    def run_ok(self, *arguments: str) -> tuple[str, str]:
        """What a command that must succeed prints."""
        code, out, err = ended(self.begin(*arguments))
        assert code == 0, f"{arguments}: {out}{err}"
        return out, err

    def up(self, *options: str) -> None:
        """Starts a peer in the background."""
        self.run_ok("up", "--background", "--name", self.name, *options)

    def states(self) -> dict[str, str]:
        """What it thinks of its peers, by name."""
        return {each["name"]: each["state"] for each in json.loads(self.run_ok("peers", "--json")[0])["peers"]}

    def jobs(self) -> list[str]:
        """The states of the jobs that its peer knows, in alphabetical order."""
        return sorted(each["state"] for each in json.loads(self.run_ok("jobs", "--json")[0])["jobs"])


def ended(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    """The exit code, and what was printed."""
    try:
        out, err = process.communicate(timeout=PATIENCE_S)
    except subprocess.TimeoutExpired:
        process.kill()
        out, err = process.communicate()
        raise AssertionError(f"it never ended:\n{out}\n{err}") from None
    return process.returncode, out, err


class Work:
    """One run of the script: its gate, and where its items are."""

    def __init__(self, folder: Path, name: str = "work") -> None:
        self.script = folder / f"{name}.wit"
        self.script.write_text(SCRIPT)
        self.notes = folder / f"{name}.notes"
        self.notes.touch()
        self.gate = folder / f"{name}.gate"

    @property
    def arguments(self) -> list[str]:
        return ["run", str(self.script), "--notes", str(self.notes), "--gate", str(self.gate)]

    def places(self) -> set[str]:
        """Where items have begun."""
        return set(self.notes.read_text().split())

    def wait_for(self, *names: str) -> None:
        """Until items have begun on each of these."""
        until(lambda: self.places() >= set(names), f"items began on {names}", self.places)


@pytest.fixture(scope="module")
def installed(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("installed")
    about = folder / "meshwit_test_gate-1.0.dist-info"
    about.mkdir()
    (folder / "meshwit_test_gate.py").write_text(CONTROLLER)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: meshwit-test-gate\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\ngate = meshwit_test_gate:Gate\n")
    return folder


@pytest.fixture(scope="module")
def pair(tmp_path_factory, installed) -> Iterator[tuple[Device, Device]]:
    """A device whose peer runs, and a member of its mesh where none does."""
    folder = tmp_path_factory.mktemp("pair")
    ash, birch = (Device(folder / name, name, installed) for name in ("ash", "birch"))
    try:
        ash.up("--new", "--slots", "1")
        token = ash.run_ok("invite", "--token")[0].splitlines()[-1]
        birch.up("--invite", token)
        birch.run_ok("down")
        yield ash, birch
    finally:
        ash.end()
        birch.end()


@pytest.fixture
def work(tmp_path) -> Work:
    return Work(tmp_path)


def test_temporary_peer_uses_mesh_then_leaves(pair, work):
    ash, birch = pair
    running = birch.begin(*work.arguments)
    work.wait_for("ash", "birch")
    work.gate.touch()
    code, out, err = ended(running)

    assert code == 0, err
    assert out == "passed = [0, 1, 2, 3, 4, 5]\n"
    assert err.count(TAKES_PART) == 1
    assert until(lambda: ash.states()["birch"] == "left", "it has said goodbye")
    assert runtime_file.read(birch.profile) is None
    assert len(list(birch.profile.parent.iterdir())) == 1


def test_quiet_plan_lists_other_devices(pair, work):
    _, birch = pair
    out, err = birch.run_ok(*work.arguments, "--plan", "--quiet")

    assert "ash" in out
    assert "birch" in out
    assert err == ""


def test_slow_start_on_a_busy_device_still_uses_mesh(pair, work):
    command = [sys.executable, "-c", SLOW_START, *work.arguments, "--plan"]
    done = subprocess.run(command, env=pair[1].environment, capture_output=True, text=True, timeout=PATIENCE_S)

    assert "delayed" in done.stderr
    assert "ash" in done.stdout, done.stderr


def test_waits_for_stopping_peer(pair, work):
    """It holds the profile, and answers no more."""
    _, birch = pair
    work.gate.touch()
    lock = FileLock.take(birch.profile / "lock")
    try:
        running = birch.begin(*work.arguments)
        time.sleep(4)
    finally:
        lock.release()
    code, _, err = ended(running)

    assert code == 0 and TAKES_PART in err, err


@pytest.mark.long
def test_caller_without_peer_reports_running_alone(pair, tmp_path, installed):
    lone = Device(tmp_path / "lone", "lone", installed)
    lone.up("--new")
    lone.run_ok("down")
    command = [sys.executable, "-c", "import meshwit; [meshwit.Executor().submit(int).result() for _ in range(2)]"]
    reported = [
        subprocess.run(command, env=each.environment, capture_output=True, check=True) for each in (pair[1], lone)
    ]
    assert [each.stderr.count(b"the program works alone") for each in reported] == [1, 0]


def test_here_runs_locally(pair, work):
    _, birch = pair
    work.gate.touch()
    _, err = birch.run_ok(*work.arguments, "--here")

    assert work.places() == {"birch"}
    assert TAKES_PART not in err


@pytest.mark.long
def test_leftovers_of_killed_command_are_ignored(pair, work):
    """Its runtime file is there, and its number may be another process's by now."""
    _, birch = pair
    killed = birch.begin(*work.arguments)
    work.wait_for("birch")
    left = runtime_file.read(birch.profile)
    assert left is not None
    assert left.pid == killed.pid
    killed.kill()
    ended(killed)
    runtime_file.write(birch.profile, RuntimeFile(left.port, left.token, os.getpid(), protocol=left.protocol))
    work.gate.touch()

    _, err = birch.run_ok(*work.arguments)

    assert TAKES_PART in err
    assert runtime_file.read(birch.profile) is None


@pytest.mark.skipif(sys.platform == "win32", reason="needs signals for other processes")
def test_ctrl_c_leaves_no_process_or_lock(pair, work):
    _, birch = pair
    running = birch.begin(*work.arguments)
    work.wait_for("ash", "birch")
    processes = psutil.Process(running.pid).children(recursive=True)
    assert processes
    running.send_signal(signal.SIGINT)
    code, _, err = ended(running)

    assert code == ExitCode.CANCELLED, err
    assert psutil.wait_procs(processes, timeout=PATIENCE_S)[1] == []
    assert runtime_file.read(birch.profile) is None
    lock = FileLock.take(birch.profile / "lock")
    assert lock is not None
    lock.release()


@pytest.mark.long
def test_waits_for_jobs_led_for_others(tmp_path, installed):
    """A second command asks the peer of the first one, which must not end before both jobs have."""
    alone = Device(tmp_path / "alone", "alone", installed)
    alone.up("--new")
    alone.run_ok("down")
    first, second = Work(tmp_path, "first"), Work(tmp_path, "second")
    leading = alone.begin(*first.arguments, "--count", "1")
    first.wait_for("alone")
    asking = alone.begin(*second.arguments, "--count", "1")
    until(lambda: alone.jobs() == ["running", "running"], "both are led by one peer")
    first.gate.touch()
    until(lambda: alone.jobs() == ["completed", "running"], "one has ended")
    second.gate.touch()

    code, out, err = ended(asking)
    assert (code, out) == (0, "passed = [0]\n"), err
    assert TAKES_PART not in err
    assert ended(leading)[0] == 0


@pytest.mark.sample(1)
@pytest.mark.parametrize("sooner", [False, True], ids=["after the job", "by down"])
def test_up_replaces_temporary_peer(tmp_path, installed, work, sooner):
    alone = Device(tmp_path / "alone", "alone", installed)
    alone.up("--new")
    alone.run_ok("down")
    try:
        running = alone.begin(*work.arguments, "--count", "1")
        work.wait_for("alone")
        starting = alone.begin("up", "--background")
        assert "is the peer of this device while it runs" in starting.stderr.readline()
        if sooner:
            alone.run_ok("down")
            starting.wait(PATIENCE_S)
        work.gate.touch()
        code, out, err = ended(running)
        assert (code, out) == (0, "passed = [0]\n"), err
        assert ended(starting)[0] == 0
        assert alone.states() == {"alone": "alive"}
        assert len(list(alone.profile.parent.iterdir())) == 1
    finally:
        alone.end()


@pytest.mark.long
@pytest.mark.parametrize("order", [1, -1], ids=["up first", "command first"])
def test_concurrent_up_and_command_share_membership(tmp_path, installed, order):
    alone = Device(tmp_path / "alone", "alone", installed)
    alone.up("--new")
    try:
        for _ in range(3):
            alone.run_ok("down")
            both = [alone.begin(*each) for each in (("up", "--background"), ("jobs",))[::order]]
            assert [ended(each)[0] for each in both] == [0, 0]
            assert len(list(alone.profile.parent.iterdir())) == 1
    finally:
        alone.end()


def test_a_device_in_no_mesh_is_unaffected(tmp_path, installed, work):
    stranger = Device(tmp_path / "stranger", "stranger", installed)
    work.gate.touch()
    _, err = stranger.run_ok(*work.arguments)

    assert work.places() == {"stranger"}
    assert TAKES_PART not in err
    assert not (tmp_path / "stranger" / "home").exists()


# --- parts -------------------------------------------------------------------------------------------------------


def test_no_peer_outside_block_or_mesh(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    (tmp_path / "peers" / "1").mkdir(parents=True)

    assert ensure_peer() is None
    with in_process_peer.in_process_peer():
        assert member_folder() is None
        assert ensure_peer() is None


def test_start_failure_is_reported_and_not_fatal(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    profile = tmp_path / "peers" / "1"
    profile.mkdir(parents=True)
    (profile / "membership.msgpack").write_bytes(b"damaged")
    said: list[str] = []
    with in_process_peer.in_process_peer():
        assert ensure_peer(said.append) is None

    assert len(said) == 1
    assert said[0].startswith("cannot take part in the mesh: ")


def test_named_profile_must_be_a_member(tmp_path):
    """Or a membership that ends at the wrong moment would make this device join, or found, another mesh."""
    peer = MeshPeer(UpOptions(home=tmp_path), NullPrompt(), profile="1")
    with pytest.raises(UpError, match="not in a mesh"):
        asyncio.run(peer.run(lambda _: None))
