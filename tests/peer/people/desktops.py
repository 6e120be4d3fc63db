"""Real desktops without a screen, each with a function that presses a key."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.mesh.devices import wait_for


@contextlib.contextmanager
def _running(*command, **options):
    with subprocess.Popen(command, stderr=subprocess.DEVNULL, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def desktop(kind: str, monkeypatch):
    """Make `x11`, `sway` or `gnome` the desktop of this process; skips the test if it is not installed."""
    programs = {
        "x11": ("Xvfb", "xdotool"),
        "sway": ("sway", "wtype"),
        "gnome": ("mutter", "dbus-daemon", "Xvfb", "xdotool"),
    }[kind]
    if not all(map(shutil.which, programs)):
        pytest.skip(f"needs {', '.join(programs)}")
    with contextlib.ExitStack() as stack:
        runtime = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
        for name in ("DISPLAY", "WAYLAND_DISPLAY"):
            monkeypatch.delenv(name, raising=False)
        variables = {"PATH": os.environ["PATH"], "HOME": str(runtime), "XDG_RUNTIME_DIR": str(runtime)}
        bus = variables["DBUS_SESSION_BUS_ADDRESS"] = variables["DBUS_SYSTEM_BUS_ADDRESS"] = f"unix:path={runtime}/bus"
        if kind == "sway":
            user = {"user": 65534, "group": 65534} if os.getuid() == 0 else {}  # sway is not meant to run as root
            if user:
                shutil.chown(runtime, **user)
            (runtime / "config").write_text("xwayland disable\n")
            headless = variables | {"WLR_BACKENDS": "headless", "WLR_RENDERER": "pixman"}
            stack.enter_context(_running("sway", "-c", runtime / "config", env=headless, **user))
            variables["WAYLAND_DISPLAY"] = wait_for(
                lambda: min(runtime.glob("wayland-[0-9]"), default=None), "sway"
            ).name
            press = ["wtype", "-s", "100", "a"]
        else:
            server = stack.enter_context(_running("Xvfb", "-displayfd", "1", "-noreset", stdout=subprocess.PIPE))
            variables["DISPLAY"] = f":{int(server.stdout.readline())}"
            press = ["xdotool", "key", "a"]
        if kind == "gnome":
            stack.enter_context(_running("dbus-daemon", "--session", f"--address={bus}", env=variables))
            wait_for((runtime / "bus").exists, "the session bus")
            stack.enter_context(_running("mutter", "--x11", "--sm-disable", env=variables))
        elif kind == "x11":
            monkeypatch.setenv("DISPLAY", variables["DISPLAY"])
        yield lambda: subprocess.run(press, env=variables, check=True)
