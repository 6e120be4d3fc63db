"""`meshwit update` of a Windows device across protocols. Only `python -m tests.systems` collects this file."""

import re
import subprocess

import pytest

from meshwit.updates.own_wheel import own_wheel
from meshwit.version import PROTOCOL
from tests.mesh.devices import wait_for
from tests.netlab import Netlab
from tests.systems.guests import PATIENCE_S, Guest, WindowsGuest, build_folder


def install(guest):
    """Give the guest a venv with a meshwit of its own, which it runs from then on. Returns its package folder."""
    built, venv, wheel = build_folder("windows"), guest.folder / "venv", own_wheel()
    assert guest.run_python("-m", "venv", "--without-pip", guest.path(venv)).returncode == 0
    libraries = guest.path(built / "venv" / "Lib" / "site-packages")
    (venv / "Lib" / "site-packages" / "beside.pth").write_text(f"import site; site.addsitedir({libraries!r})")
    (launcher := guest.folder / "python").write_text(
        f'#!/bin/sh\nexec "{built}/wine" "{venv}/Scripts/python.exe" "$@"\n'
    )
    launcher.chmod(0o755)
    guest.python, guest.import_paths = str(launcher), []
    guest.variables |= {"PIP_NO_INDEX": "1", "PIP_NO_COMPILE": "0"}
    (guest.folder / wheel.name).write_bytes(wheel.data)
    done = guest.run_python("-m", "pip", "install", "-qI", "--no-deps", wheel.name)
    assert done.returncode == 0, done.stderr
    return venv / "Lib" / "site-packages" / "meshwit"


@pytest.mark.long
def test_running_command_is_replaced(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # `python -m` would find the checkout
    with Netlab(2) as lab:
        native = Guest(lab.host(0), tmp_path / "native", "native")
        guest = WindowsGuest(lab.host(1), tmp_path / "guest", "guest")

        def wait_for_state(state):
            def has_state():
                return native.peers().get("guest", {}).get("state") == state

            wait_for(has_state, f"the guest is {state}", native, guest, patience_s=PATIENCE_S)

        try:
            native.up("--new")
            guest.boot()
            guest.adopt_scores()
            version = install(guest) / "version.py"
            token = re.search(r"\S{40,}", native.run_ok("invite", "--token", "--mine"))[0]
            guest.up("--invite", token, "--mine")
            wait_for(lambda: native.peers().get("guest", {}).get("own"), "one owner", guest, patience_s=PATIENCE_S)
            guest.run_ok("down")
            guest.stop()

            current = version.read_bytes()
            version.write_bytes(current.replace(b"PROTOCOL = %d" % PROTOCOL, b"PROTOCOL = %d" % (PROTOCOL - 1)))
            command = [build_folder("windows") / "wine", guest.folder / "venv/Scripts/meshwit.exe", "up", "--plain"]
            with guest.log.open("ab") as log:
                guest.peer = guest.popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            wait_for_state("incompatible")
            assert "guest now runs" in native.run_ok("update", patience_s=PATIENCE_S)
            wait_for_state("alive")
            assert version.read_bytes() == current and guest.peer.poll() is None, "its terminal must keep it"
            (about,) = version.parents[1].glob("meshwit-*.dist-info")
            assert "meshwit.exe" in (about / "RECORD").read_text()
            assert "meshwit = meshwit.cli:main" in (about / "entry_points.txt").read_text()
            guest.run_ok("down")
            assert guest.peer.wait(PATIENCE_S) == 0
        finally:
            native.stop()
            guest.cut_power()
