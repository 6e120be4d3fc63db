"""A mesh of this machine and a device with another system. Only `python -m tests.systems` collects this file."""

import http.client
import json
import os
import re
from contextlib import closing
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from meshwit.peer.control import json_routes, runtime_file
from tests.mesh import devices
from tests.mesh.devices import ROOT
from tests.mesh.job_sites import install
from tests.netlab import Netlab
from tests.systems.guests import GUESTS, PATIENCE_S, Guest

wait_for = partial(devices.wait_for, patience_s=PATIENCE_S / 2)
from_each_side = pytest.mark.parametrize("order", [1, -1], ids=["native", "guest"])
ITEMS = 40
CONTROLLER = '''
"""An activity that waits for the test. Wine does not append atomically, so devices share no file."""

import os
import time
from pathlib import Path

from meshwit.plugins import Controller, Int, String, activity


class Site(Controller):
    """Reports where it ran."""

    @activity
    def Pass(self, item: Int, gate: String) -> String:
        """Announces the device, and waits until the gate is open."""
        Path(gate, os.environ["SITE_NAME"]).touch()
        while not Path(gate, "open").exists():
            time.sleep(0.05)
        return f"{os.environ['SITE_NAME']}:{item}"
'''
SCRIPT = f"""
Job:Main(String:gate)
{{
    StringCollection:places = Grid.ForEach(x in Int.Range(0, {ITEMS})) => Site.Pass(x, gate);
}}
"""


def wait_until_linked(pair) -> None:
    wait_for(lambda: all(each.alive() == {"native", "guest"} for each in pair), "both know each other", *pair)


@pytest.fixture(scope="module")
def joined(tmp_path_factory):
    """The guest has joined by a typed code. It gets the address, since a slow search would found a second mesh."""
    folder = tmp_path_factory.mktemp("mesh")
    site = install(folder / "site")
    (site / "meshwit_test_site.py").write_text(CONTROLLER)
    with Netlab(2) as lab:
        native = Guest(lab.host(0), folder / "native", "native")
        guest = GUESTS[os.environ["MESHWIT_TEST_GUEST"]](lab.host(1), folder / "guest", "guest")
        try:
            for device in (native, guest):
                device.import_paths.append(site)
                (device.folder / "gate.wit").write_text(SCRIPT)
            native.up("--new", "--slots", "1")
            guest.boot()
            guest.adopt_scores()
            wait_for(native.alive, "the first peer is up", native)
            guest.up("--slots", "1", "--plain", "--peer", native.host.address, typed=True)
            wait_for(lambda: "code:" in guest.read_log(), "it asks for a code", guest)
            guest.type(re.search(r"\d+-[a-z]+-[a-z]+", native.run_ok("invite", "--mine"))[0])
            wait_for(lambda: "(y/n)" in guest.read_log(), "it asks whose device it is", guest)
            guest.type("y")
            wait_for(lambda: native.peers().get("guest", {}).get("own"), "both have one owner", native, guest)
            yield native, guest
        finally:
            native.cut_power()
            guest.cut_power()


@pytest.fixture
def pair(joined):
    """Both peers run, also if the previous test has ended one."""
    for device in joined:
        if device.peer is None:
            device.up("--slots", "1")
    wait_until_linked(joined)
    return joined


@pytest.fixture
def guest(pair):
    return pair[1]


def start_gated_job(leader: Guest, other: Guest, gate: Path) -> str:
    """The id of a job that has a task waiting on each device."""
    job = leader.run_ok("run", "gate.wit", "--gate", str(gate), "--detach").strip()
    wait_for(lambda: (gate / "native").exists() and (gate / "guest").exists(), "both work", leader, other)
    return job


def finish(job: str, gate: Path, device: Guest) -> None:
    (gate / "open").touch()
    outcome = json.loads(device.run_ok("result", job, "--wait", "--json"))
    assert outcome["state"] == "completed", outcome
    assert [int(place.split(":")[1]) for place in outcome["variables"]["places"]] == list(range(ITEMS))


def test_guest_joins_by_code_and_reports_system(pair):
    native, guest = pair
    assert guest.capabilities.items() <= native.peers()["guest"]["capabilities"].items()


@pytest.mark.skipif(os.environ["MESHWIT_TEST_GUEST"] == "arm", reason="a peer under qemu finds no mesh by mDNS")
@from_each_side
@pytest.mark.long
def test_mdns_discovery(pair, order):
    device, other = pair[::order]
    addresses = (other.host.address, other.host.address6)

    def is_seen():
        seen = [each["what"] for each in device.get("doctor") if each["what"].startswith("other device")]
        return any(address in what for what in seen for address in addresses)

    wait_for(is_seen, "doctor lists the other device", device)


def test_redirected_output_is_utf_8(guest):
    (guest.folder / "texts").mkdir()
    (guest.folder / "texts" / "日記.txt").write_text("猫 café 猫", encoding="utf-8")
    done = guest.run("run", guest.path(ROOT / "examples" / "words.wit"), "--root", "texts")
    assert done.returncode == 0, done.stderr
    assert "猫" in done.stdout and "café" in done.stdout


def test_readme_python_examples(guest):
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert "[0, 2, 4, 6, 8, 10, 12, 14, 16, 18]" in guest.execute("\n".join(blocks))


@from_each_side
def test_paths_keep_the_callers_spelling(pair, order):
    caller, receiver = pair[::order]
    printed = caller.execute(f"""
import meshwit
from pathlib import Path

with meshwit.Executor() as executor:
    there = executor.options(requires="peer == '{receiver.name}'")
    print(there.submit(str, Path("a/b")).result())
    assert there.submit(Path, "a", "b").result() == Path("a/b")
""")
    assert printed.strip() == ("a\\b" if caller.capabilities["os"] == "windows" else "a/b")


@from_each_side
def test_functions_and_programs_use_the_callers_files(pair, order):
    caller, receiver = pair[::order]
    (data := caller.folder / "work" / "data").mkdir(parents=True)
    (data / "a b.txt").write_text("input")
    (data.parent / "tag.py").write_text("""
import os, sys, pathlib
pathlib.Path(sys.argv[2]).write_text(pathlib.Path(sys.argv[1]).read_text() + os.name)
""")
    caller.execute("""
import os, subprocess, sys, meshwit
from pathlib import Path

def tag():
    Path("data/function.out").write_text(Path("data/a b.txt").read_text() + os.name)
    return "python" if os.name == "nt" else "python3"

os.chdir("work")
with meshwit.Executor(requires="not home") as executor:
    python = executor.submit(tag).result()
words = ["--requires", "not home", python, "tag.py", "{}", "{.}.out", ":::", "data/a b.txt"]
subprocess.run([sys.executable, "-m", "meshwit", "each", *words], check=True)
""")
    expected = "inputnt" if receiver.capabilities["os"] == "windows" else "inputposix"
    for file in (data / "function.out", data / "a b.out"):
        assert file.read_text() == expected
        assert not file.stat().st_mode & 0o002


@pytest.mark.skipif(os.environ["MESHWIT_TEST_GUEST"] != "windows", reason="it is about Windows")
def test_a_call_leaves_windows_only_if_it_would_lose_permissions(pair):
    printed = pair[0].execute("""
import configparser, os, shutil, meshwit
from pathlib import Path

def probe_kernel():
    return configparser.ConfigParser().read("/sys/none")

os.makedirs("modes")
os.chdir("modes")
for name, mode in ("plain", 0o644), ("tool", 0o755), ("secret", 0o600):
    Path(name).touch(mode)
calls = [(shutil.copy, name, name + "2") for name in ("plain", "tool", "secret")]
for call in (*calls, (os.chmod, "plain", 0o600), (probe_kernel,)):
    with meshwit.Executor(requires="not home") as executor:
        print(executor.submit(*call).exception())
""")
    assert ["permissions" in line for line in printed.splitlines()] == [False, True, True, True, False], printed
    assert printed.count("None") == 2, printed


@pytest.mark.skipif(os.environ["MESHWIT_TEST_GUEST"] != "windows", reason="it is about Windows")
def test_programs_get_the_paths_of_windows_but_no_altered_text(guest):
    printed = guest.execute(r"""
import os, subprocess, sys, meshwit

def show(word):
    code = "import os, sys; print(os.path.exists(sys.argv[1]), sys.argv[1])"
    return subprocess.check_output([sys.executable, "-c", code, word], text=True).strip()

os.makedirs("words/lr=1 a")
os.chdir("words")
open("lr=1 a/b", "w").close()
for word in r"lr=1 a\b", r"--out=lr=1 a\new.txt", r".\d+", r"lr=1 a\.csv$":
    with meshwit.Executor(requires="not home") as executor:
        called = executor.submit(show, word)
        print("refused" if called.exception() else called.result())
""")
    assert printed.splitlines() == ["True lr=1 a/b", "False --out=lr=1 a/new.txt", "refused", "refused"]


@from_each_side
def test_a_job_runs_on_both(pair, order, tmp_path):
    leader, other = pair[::order]
    finish(start_gated_job(leader, other, tmp_path), tmp_path, leader)


def test_cancel_ends_running_tasks(pair, tmp_path):
    native, guest = pair
    job = start_gated_job(guest, native, tmp_path)
    guest.run_ok("cancel", job)
    wait_for(lambda: native.job(job).get("state") == "cancelled", "it is cancelled", *pair)
    wait_for(lambda: [each["free_slots"] for each in native.get("peers")] == [1, 1], "both are free", *pair)


def test_the_dashboard_serves_its_page_and_api(guest):
    address = urlsplit(json.loads(guest.run_ok("dashboard", "--json"))["address"])
    headers = {"content-type": "application/json"}

    def fetch(path, body=None):
        with guest.host.entered(), closing(http.client.HTTPConnection(address.netloc, timeout=PATIENCE_S)) as server:
            server.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = server.getresponse()
            return response.status, response.getheader("content-type"), response.read()

    assert fetch(address.path + "main.js")[:2] == (200, "text/javascript; charset=utf-8")
    assert fetch(json_routes.ROOT + "peers")[0] == 401
    token = json.loads(fetch(address.path + "token", {"code": address.fragment.removeprefix("code=")})[2])
    headers["authorization"] = f"Bearer {token}"
    assert {each["name"] for each in json.loads(fetch(json_routes.ROOT + "peers")[2])} == {"native", "guest"}
    assert [fetch(json_routes.ROOT + name)[0] for name in ("mesh", "jobs", "doctor")] == [200] * 3


@from_each_side
def test_takeover_after_power_loss(pair, order, tmp_path):
    leader, other = pair[::order]
    job = start_gated_job(leader, other, tmp_path)
    wait_for(lambda: other.job(job), "the standby knows the job", *pair)
    leader.cut_power()
    leader.boot()
    finish(job, tmp_path, other)
    assert other.job(job)["leader"] == other.name


def test_background_peer_stops_with_runtime_file_open(joined):
    native, guest = joined
    if guest.peer is not None:
        guest.run_ok("down")
        guest.stop()
    started = json.loads(guest.run_ok("up", "--background", "--json"))
    assert started["pid"] == runtime_file.read(guest.profile).pid
    wait_until_linked(joined)
    guest.execute(f"""
import subprocess, sys

with open({guest.path(guest.profile / runtime_file.FILE_NAME)!r}):
    subprocess.run([sys.executable, "-m", "meshwit", "down"], check=True)
""")
    wait_for(lambda: native.peers().get("guest", {}).get("state") == "left", "it has said goodbye", native)
    log = guest.profile / "peer.log"
    wait_for(lambda: "stopped" in log.read_text(), "it has stopped")
    assert "Error" not in log.read_text()
    assert runtime_file.read(guest.profile) is None


@pytest.mark.long
def test_readme_video_example(joined):
    guest = joined[1]
    small = ("--frames", "4", "--width", "64", "--height", "36", "--samples", "1")
    guest.run_ok("run", guest.path(ROOT / "examples" / "film.wit"), "--here", *small)
    assert guest.execute("import av; print(len(list(av.open('film.mp4').decode(video=0))))").strip() == "4"
