"""Android, by the imitation in `termux`. `python -m tests.systems android` runs more scenarios with it."""

import json
import os
import subprocess
import sys

import psutil
import pytest

from meshwit.system.android import Android, parse_battery_status
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.netlab import Netlab, require_netlab
from tests.systems.guests import TERMUX, AndroidGuest, Guest

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="the imitation of Android needs Linux"),
]

FILES = """
Job:Main()
{
    Files.Move(Files.Copy("a.txt", "b.txt"), "c.txt");
    BlobCollection:copies = Transform.ForEach(path in Files.Glob("?.txt")) => Files.Read(path);
    StringCollection:contents = Grid.ForEach(copy in copies) => Text.Decode(copy);
}
"""
CALL = """
import meshwit
with meshwit.Executor() as executor:
    print(executor.options(requires="os == 'android'").submit(abs, -7).result())
"""


def test_a_phone_without_optional_packages_joins_and_works(tmp_path):
    require_netlab()
    with Netlab(2) as lab:
        desk, phone = Guest(lab.host(0), tmp_path / "d", "desk"), AndroidGuest(lab.host(1), tmp_path / "p", "phone")
        phone.missing.append("zeroconf")
        desk.run_ok("up", "--background", "--name", "desk", "--new", "--slots", "1")
        token = json.loads(desk.run_ok("invite", "--token", "--json"))["text"]
        phone.up("--invite", token, "--slots", "1", "--when", "plugged-in")
        wait_until_all_know([desk, phone])

        wait_for(lambda: desk.peers()["phone"]["plugged_in"], "it is plugged in", phone)
        assert desk.peers()["phone"]["battery"] == 0.83
        assert phone.capabilities.items() <= desk.peers()["phone"]["capabilities"].items()
        assert not desk.peers()["phone"]["load_known"]

        (phone.folder / "a.txt").write_text("content")
        (phone.folder / "files.wit").write_text(FILES)
        assert json.loads(phone.run_ok("run", "files.wit", "--json"))["variables"]["contents"] == ["content"] * 2
        assert phone.execute(CALL) == "7\n"

        findings = {each["what"]: each for each in phone.get("doctor")}
        assert findings[f"interfaces: eth0 ({phone.host.address})"]["state"] == "ok"
        assert "pip install zeroconf" in findings["multicast: mDNS did not start"]["why"]
        assert any(what.startswith("process killer") for what in findings)
        phone.stop()
        assert "Error" not in phone.read_log()


@pytest.mark.long
def test_a_phone_is_measured(tmp_path):
    require_netlab()
    with Netlab(1) as lab:
        program = "import pathlib, meshwit.bench.probes as probes; print(probes.measure(pathlib.Path()).all_per_s)"
        phone = AndroidGuest(lab.host(0), tmp_path / "p", "phone")
        assert float(phone.execute(program)) > 0
        phone.run_ok("bench")


@pytest.mark.parametrize(
    ("level", "killer", "advice"),
    [
        (30, "", ""),
        (31, "", "max_phantom_processes"),
        (33, "", "settings_enable_monitor_phantom_procs false"),
        (34, "true", "Disable child process restrictions"),
        (34, "false", ""),
    ],
)
def test_advice_on_the_process_killer_fits_the_version(monkeypatch, level, killer, advice):
    monkeypatch.setenv("PATH", str(TERMUX / "bin"))
    monkeypatch.setenv("TERMUX_API_LEVEL", str(level))
    monkeypatch.setenv("TERMUX_KILLER", killer)
    assert [advice in each.do for each in Android().restrictions()] == [True] * bool(advice)


def test_without_termux_api_the_battery_is_unknown(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    android = Android()
    assert ["pkg install termux-api" in each.do for each in android.restrictions()] == [True]
    assert android.power() == (None, None)


def test_battery_status():
    assert parse_battery_status('{"percentage": 40, "plugged": "UNPLUGGED"}') == (0.4, False)
    assert parse_battery_status('{"percentage": 80, "plugged": "PLUGGED_AC", "status": "NOT_CHARGING"}') == (0.8, True)
    for invalid in ("", "[]", '{"error": "denied"}', '{"percentage": null, "plugged": "UNPLUGGED"}'):
        assert parse_battery_status(invalid) == (None, None)


def test_process_info_matches_psutil():
    with subprocess.Popen(["sh", "-c", "(echo; read x); :"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        process = psutil.Process(shell.pid)
        assert Android().descendants(shell.pid) == process.children() != []
        assert {process, *process.children()} <= set(Android().descendants(os.getpid()))
        assert Android().process_started_at(shell.pid) == pytest.approx(process.create_time(), abs=2)
    with pytest.raises(psutil.NoSuchProcess):
        Android().process_started_at(shell.pid)
