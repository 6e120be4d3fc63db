"""Devices with different protocols, and `meshwit update` between real installations."""

import json
import subprocess
import zipfile
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path

import msgspec
import pytest

from meshwit.system.home import MEMBERSHIP_FILE, PERSONS_FILE
from meshwit.updates.messages import OfferedBuild, UpdateAnswer, UpdateOffer, UpdateState
from meshwit.updates.own_wheel import own_wheel
from meshwit.version import PROTOCOL, __version__
from tests.gates import serve_gates
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.mesh.gallery import browser_on, open_page
from tests.mesh.test_installing import create_environment
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices
from tests.released.members import members
from tests.released.releases import FOLDER, TODAY, Release

PLUGIN = "snakemake_executor_plugin_meshwit/__init__.py"


def test_exchange_is_frozen():
    """Devices of every protocol must read these bytes. Only a new field with a default may change them."""
    offer = UpdateOffer(7, OfferedBuild("a1", "1.2.3", 4, "ff", 5), 2, b"abc")
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(offer)) == {
        "type": "offer",
        "number": 7,
        "build": {"attempt": "a1", "version": "1.2.3", "protocol": 4, "digest": "ff", "size": 5},
        "offset": 2,
        "data": b"abc",
    }
    answers = [msgspec.to_builtins(UpdateAnswer(state, "why", 3, 7)) for state in UpdateState]
    assert answers == [
        {"type": "answer", "state": state, "reason": "why", "received": 3, "number": 7}
        for state in ("current", "receiving", "waiting", "refused", "failed")
    ]


@pytest.mark.parametrize("version", ["../1", "1/2", "", "1\n"])
def test_attack_path_in_offered_version(version):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"attempt": "a", "version": version, "protocol": 1, "digest": "d", "size": 1}, OfferedBuild)


def test_wheel_has_the_whole_distribution():
    names = zipfile.ZipFile(BytesIO(own_wheel().data)).namelist()
    assert {PLUGIN, "meshwit/examples/film.wit", "meshwit/page/index.html"} <= set(names)


def install(made):
    wheel = own_wheel()
    (file := made[0].folder / wheel.name).write_bytes(wheel.data)
    for device in made:
        create_environment(device)
        device.variables |= {"PYTHONPATH": "", "PIP_NO_INDEX": "1", "PIP_NO_COMPILE": "0"}
        command = [device.python, "-m", "pip", "install", "-qI", "--no-deps", file]
        subprocess.run(command, env=device.environment, check=True)


def find_installed(device, name):
    return next(device.folder.glob(f"venv/lib/*/site-packages/{name}"))


@pytest.mark.long
def test_update_during_job_and_rollback(tmp_path, monkeypatch):
    require_netlab()
    monkeypatch.chdir(tmp_path)
    with own_devices(2, tmp_path, prepare=install) as (first, second):
        here, there = (find_installed(device, "meshwit/peer/startup.py") for device in (first, second))
        assert "d1 is up to date" in first.run_ok("update")
        here.write_text(good := here.read_text() + "# newer\n")
        shell = Shell(tmp_path / "work", first)
        numbers = "n=0; until [ -e ../enough ]; do echo $((++n)); sleep 1; done"
        job = shell.start(f"({numbers}) | tee ../all | each 'sleep 3; echo {{}} >> {tmp_path.name}.log'")
        wait_for(lambda: any("d1" in each["peers"] for each in first.get("jobs")), "both work", patience_s=120)
        assert "d1 now runs" in first.run_ok("update", patience_s=600) and there.read_text() == good
        Path("enough").touch()
        shell.finish(job)
        shell("sort -n *.log | diff - ../all")
        here.write_text(good + "raise RuntimeError('broken on purpose')\n")
        with ThreadPoolExecutor() as pool:  # two senders at once must both come to an end
            runs = list(pool.map(lambda _: first.run("update", patience_s=600), range(2)))
        assert [each.returncode for each in runs] == [1, 1]
        done = max(runs, key=lambda each: "rolled back" in each.stderr)
        assert done.returncode == 1 and "rolled back" in done.stderr and "on purpose" in done.stderr, done.stderr
        assert there.read_text() == good and second.peer.poll() is None and find_installed(second, PLUGIN)
        wait_until_all_know([first, second])


@pytest.mark.long
@pytest.mark.main_path
def test_update_joins_two_protocols(tmp_path, monkeypatch):
    require_netlab()
    monkeypatch.chdir(tmp_path)  # `python -m` would find the checkout
    with own_devices(2, tmp_path, "--slots", "1", prepare=install) as (first, second):
        second.stop()
        second.up("--when", "never")
        second.wait_until_up()
        shell = Shell(tmp_path / "work", first, f"{first.python} -m meshwit each")
        shell("echo 'int n;' > n.c; each --title touching touch ::: made")
        version = find_installed(first, "meshwit/version.py")
        version.write_text(version.read_text().replace(f"PROTOCOL = {PROTOCOL}", f"PROTOCOL = {PROTOCOL + 1}"))
        with find_installed(first, PLUGIN).open("a") as plugin:
            plugin.write("# newer\n")

        for command in (["peers"], ["doctor"], ["each", "true", ":::", "1"], ["up"]):
            done = first.run(*command)
            assert done.returncode and f"uses protocol {PROTOCOL} " in done.stderr and "meshwit down" in done.stderr
        programs = Path(first.python).parent
        without_peer = {"meshwit undo touching": 1, "meshwit-cc gcc -c n.c": 0}
        for line, code in without_peer.items():
            assert f"uses protocol {PROTOCOL} " in shell(f"{programs}/{line}", code).stderr
        assert shell.files().keys() == {"n.c", "n.o"}
        metadata = find_installed(first, "meshwit-*.dist-info/METADATA")
        metadata.write_text((released := metadata.read_text()).replace(f"Version: {__version__}", "Version: 999", 1))
        assert "has installed the newer meshwit 999" in second.run("update").stdout
        metadata.write_text(released)
        first.run_ok("down")
        first.up()

        def describe(device, other):
            done = device.run("peers", "--json")
            listed = json.loads(done.stdout).get("peers", [])
            return next((each for each in listed if (each["name"], each["state"]) == (other, "incompatible")), None)

        assert wait_for(lambda: describe(first, "d1"), "d0 names d1", first, second)["protocol"] == PROTOCOL
        assert wait_for(lambda: describe(second, "d0"), "d1 names d0", first, second)["protocol"] == PROTOCOL + 1
        advice = f"{PROTOCOL + 1} here, but {PROTOCOL} on d1", "on d0, run: meshwit update"
        for printed in (first.run("peers").stderr, first.run("doctor").stdout):
            assert all(each in printed for each in advice), printed
        with browser_on(first, tmp_path) as browser:
            card = open_page(browser, first, "#/devices").locator("ul.devices > li", has_text="another protocol")
            assert card.locator("h2").inner_text() == "d1" and advice[1] in card.inner_text()
        assert "on d0, run: meshwit update" in second.run("peers").stderr
        assert "newer meshwit" in second.run("update").stdout
        alone = first.run("each", "true", ":::", "1", "2")
        assert alone.returncode == 0 and advice[0] in alone.stderr, alone.stderr

        assert f"d1 now runs {__version__}" in first.run_ok("update", patience_s=600)
        assert find_installed(second, PLUGIN).read_text().endswith("# newer\n")
        assert "protocol" not in first.run("peers").stderr
        second.run_ok("down")
        second.up("--when", "always")
        wait_for(lambda: "2 of 2" in first.run("peers").stderr, "both are linked", first, second)
        with serve_gates([first, second]) as gates:
            assert " on d1" in shell(f"each {gates.add(shell, 'd0', 'd1')} true ::: 1 2 3 4").stderr


def read_standing(device):
    """The files of a profile that hold its members, secrets and owners."""
    return [(device.home / "peers" / "1" / name).read_bytes() for name in (MEMBERSHIP_FILE, PERSONS_FILE)]


@pytest.mark.long
@pytest.mark.main_path
def test_peer_of_0_1_4_is_refused(tmp_path):
    require_netlab()
    released = Release(FOLDER / "bc5390c").unpack(tmp_path / "released")
    with members(tmp_path, dict.fromkeys(("new", "old", "guest"), released)) as (new, old, guest):
        new.run_ok("up", "--background", "--new", "--name", "new")
        token = new.asked("invite", "--token", "--mine")["text"]
        old.run_ok("up", "--background", "--name", "old", "--invite", token, "--mine")
        wait_for(lambda: [each["own"] for each in new.asked("peers")["peers"]] == [True, True], "one owner", new, old)
        token = new.asked("invite", "--token")["text"]
        old.down()
        new.code = TODAY
        new.down()  # today's command stops the released peer
        new.up()
        new.wait_until_up()
        before = [read_standing(each) for each in (new, old)]

        old.up("--peer", new.host.address)
        message = f"new uses protocol {PROTOCOL} of meshwit, and this device uses protocol 1: install a newer meshwit"
        wait_for(lambda: message in old.read_log(), "the released peer says why", old)
        wait_for(lambda: new.peers()["old"]["state"] == "incompatible", "it is named", new)
        assert f"on old, install meshwit {__version__}" in new.peers()["old"]["note"]
        assert "by hand" in new.run("update").stdout
        assert [each["name"] for each in old.asked("peers")["peers"] if each["state"] == "alive"] == ["old"]
        assert new.alive() == {"new"}
        old.stop()
        guest.up("--invite", token)
        wait_for(lambda: message in guest.read_log(), "a released device cannot join", guest)
        assert not (guest.home / "peers" / "1" / MEMBERSHIP_FILE).exists()
        assert [read_standing(each) for each in (new, old)] == before

        old.code = TODAY
        old.up()
        wait_until_all_know([new, old])
        assert new.peers()["old"]["own"] and "protocol" not in new.run("peers").stderr
