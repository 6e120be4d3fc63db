"""Devices of the test network that run another system: Windows under Wine, ARM64 under qemu, an imitated Android."""

import contextlib
import os
import shutil
import signal
import subprocess
import sysconfig
import tempfile
import threading
from pathlib import Path
from typing import Any

import msgspec
import pytest

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from tests.accounts import Account
from tests.mesh.devices import ROOT, Device
from tests.netlab import Host

PATIENCE_S = 900.0
"""Emulation is up to twenty times slower than native code."""
WINE_ENDED = 75
"""The exit code of tests that were abandoned because Wine's server ended."""
TERMUX = Path(__file__).parent / "termux"
ADOPT_SCORES = """
import json, pathlib
from meshwit.bench.fingerprint import hardware
from meshwit.system import SYSTEM

[scores] = json.loads(pathlib.Path("user/.cache/meshwit/bench/scores.json").read_bytes()).values()
folder = SYSTEM.cache_folder() / "bench"
folder.mkdir(parents=True, exist_ok=True)
(folder / "scores.json").write_text(json.dumps({hardware().fingerprint: scores}))
"""


def build_folder(system: str) -> Path:
    """Where `build.sh` keeps the Python of a system, in the version of this one."""
    builds = os.environ.get("MESHWIT_TEST_SYSTEMS", Path.home() / ".cache" / "meshwit-test-systems")
    return Path(builds, f"{system}-{sysconfig.get_python_version()}")


class Guest(Device):
    """A device with this machine's own system, and the base class for the others."""

    capabilities: dict[str, str] = {"os": "linux"}
    path_separator = ":"

    def __init__(self, host: Host, folder: Path, name: str) -> None:
        super().__init__(host, folder, name)
        self.account = Account()  # the emulated systems are installed for root
        self.import_paths = [ROOT]
        self.documents = folder / "documents"
        """A place for its owner's work, whose path means nothing on the other devices."""

    def path(self, path: Path) -> str:
        """A path of this machine, as the device names it."""
        return str(path)

    @property
    def environment(self) -> dict[str, str]:
        paths = self.path_separator.join(map(self.path, self.import_paths))
        return super().environment | {"MESHWIT_HOME": self.path(self.home), "PYTHONPATH": paths, "SITE_NAME": self.name}

    def boot(self) -> None:
        """Start what its programs need."""

    def adopt_scores(self) -> None:
        """Store the remembered scores under its own fingerprint, so that it counts as fast as the other devices."""
        self.execute(ADOPT_SCORES)

    def cut_power(self) -> None:
        """Kill all its processes."""
        self.host.end()
        self.stop()

    def run_python(self, *arguments: str, folder: Path | None = None) -> subprocess.CompletedProcess[str]:
        """Run Python, by default in its folder. Output goes to files: background processes of Wine keep pipes open."""
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            streams = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
            command = [self.python, *arguments]
            process = self.host.popen(command, env=self.environment, cwd=folder or self.folder, **streams)
            code = process.wait(PATIENCE_S)
            out.seek(0)
            err.seek(0)
            printed = (each.read().decode(errors="replace").replace("\r\n", "\n") for each in (out, err))
            return subprocess.CompletedProcess(arguments, code, *printed)

    def execute(self, program: str) -> str:
        """The output of a Python program that must succeed."""
        (self.folder / "program.py").write_text(program)
        done = self.run_python("program.py")
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run(self, *arguments: str, patience_s: float = PATIENCE_S) -> subprocess.CompletedProcess[str]:
        return self.run_python("-m", "meshwit", *arguments)

    @property
    def profile(self) -> Path:
        """The folder of its peer."""
        return self.home / "peers" / "1"

    def get(self, route: str) -> list[dict[str, Any]]:
        """Does not check the peer's process id, which under Wine is not one of this machine."""
        if runtime := runtime_file.read(self.profile):
            with self.host.entered(), contextlib.suppress(PeerError):
                return msgspec.to_builtins(getattr(ControlClient(self.profile, runtime), route)())
        return []


class ArmGuest(Guest):
    capabilities = {"os": "linux", "arch": "arm64"}

    def __init__(self, host: Host, folder: Path, name: str) -> None:
        super().__init__(host, folder, name)
        self.python = str(build_folder("arm") / "python")


class AndroidGuest(Guest):
    capabilities = {"os": "android", "os.version": "14", "hostname": "Phone-8"}

    def __init__(self, host: Host, folder: Path, name: str) -> None:
        super().__init__(host, folder, name)
        self.import_paths.append(TERMUX)
        self.missing = []

    @property
    def environment(self) -> dict[str, str]:
        path = f"{TERMUX / 'bin'}:{os.environ['PATH']}"
        return super().environment | {"PATH": path, "TERMUX_MISSING": " ".join(self.missing)}


class WindowsGuest(Guest):
    """Wine's server opens all sockets, so each device has a server of its own, in its network namespace."""

    capabilities = {"os": "windows", "arch": "x86_64"}
    path_separator = ";"

    def __init__(self, host: Host, folder: Path, name: str) -> None:
        super().__init__(host, folder, name)
        self._built = build_folder("windows")
        self.python = str(self._built / "python")
        self._prefix = folder / "wine"
        self.documents = self._prefix / "drive_c" / "Documents"
        self._has_power = False
        self._watcher: threading.Thread | None = None
        shared = shutil.ignore_patterns("windows", "wineserver", "com?")
        shutil.copytree(self._built / "prefix", self._prefix, symlinks=True, ignore=shared)
        (self._prefix / "drive_c" / "windows").symlink_to(self._built / "prefix" / "drive_c" / "windows")

    def path(self, path: Path) -> str:
        return "Z:" + str(path).replace("/", "\\")

    @property
    def environment(self) -> dict[str, str]:
        return super().environment | {
            "WINEPATH": self.path(self._built / "base"),
            "WINEPREFIX": str(self._prefix),
            "XDG_CACHE_HOME": "",
        }

    def boot(self) -> None:
        """Start Wine's server. If it ends unasked, its programs wait forever, so the tests are abandoned."""
        options = {"env": self.environment, "stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        errors, server_errors = os.pipe()
        command = [str(self._built / "inside"), "/usr/lib/wine/wineserver64", "-p"]
        starter = self.host.popen(command, stderr=server_errors, **options)
        os.close(server_errors)
        assert starter.wait(PATIENCE_S) == 0, os.read(errors, 4096)
        printed: list[str] = []

        def watch() -> None:
            with open(errors, errors="replace") as stream:
                printed.extend(stream)
            if self._has_power:
                signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

        signal.signal(signal.SIGUSR1, lambda *_: pytest.exit(f"Wine's server ended; it printed {printed}", WINE_ENDED))
        self._has_power = True
        self._watcher = threading.Thread(target=watch, daemon=True)
        self._watcher.start()
        assert self.host.popen([self.python, "-V"], stderr=subprocess.DEVNULL, **options).wait(PATIENCE_S) == 0

    def cut_power(self) -> None:
        """Also waits for the server's end, since the next one needs its lock."""
        self._has_power = False
        super().cut_power()
        if self._watcher is not None:
            self._watcher.join(PATIENCE_S)

    def type(self, line: str) -> None:
        assert self._keyboard is not None
        os.write(self._keyboard, f"{line}\r".encode())


GUESTS = {"windows": WindowsGuest, "arm": ArmGuest, "android": AndroidGuest}
