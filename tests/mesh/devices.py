"""Devices for end-to-end tests. Each is a network namespace in which an ordinary user runs the real command line."""

import contextlib
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from meshwit.bench.fingerprint import hardware
from meshwit.bench.score_cache import History
from meshwit.bench.scores import Measured
from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from meshwit.peer.transport.shared_memory.memory_transfer import VARIABLE
from meshwit.version import PROTOCOL
from tests.accounts import ROOT as ROOT
from tests.accounts import ordinary_account
from tests.netlab import Host, Netlab, require_netlab

PATIENCE_S = 90.0
"""For what takes a second on a free machine."""


class Device:
    """One device: its namespace, its home, its peer while one runs."""

    def __init__(self, host: Host, folder: Path, name: str) -> None:
        self.host = host
        self.name = name
        self.folder = folder
        self.account = ordinary_account(folder.parent, host.index)
        self.user_home = folder / "user"
        self.home = self.user_home / ".config" / "meshwit"
        self.cache = self.user_home / ".cache" / "meshwit"
        self.log = folder / "log.txt"
        self.python = sys.executable
        self.variables: dict[str, str] = {}
        self.blender = ""
        """The Blenders that it has, as `MESHWIT_BLENDER` names them."""
        self.hidden: Path | None = None
        """A folder of the machine that its peer does not see."""
        self.prefix: list[str] = []
        """A command through which all its programs start, before they change to its account."""
        self.peer: subprocess.Popen[Any] | None = None
        self._earlier_log = ""
        self._keyboard: int | None = None
        self._screen: threading.Thread | None = None
        self.home.parent.mkdir(parents=True)
        self.remember_scores()

    def remember_scores(self, slowdown: float = 1.0) -> None:
        """As if it had been measured before: probes would keep the machine that runs the tests busy."""
        cache = self.cache / "bench"
        cache.mkdir(parents=True, exist_ok=True)
        measured = Measured(
            single_per_s=350.0 / slowdown,
            all_per_s=700.0 / slowdown,
            memory_gb_s=20.0,
            disk_mb_s=1000.0,
            gpu_tflops=0.0,
            cores=2,
            measured_at=time.time(),
            took_s=1.0,
        )
        history: History = {hardware().fingerprint: [measured]}
        (cache / "scores.json").write_bytes(msgspec.json.encode(history))

    @property
    def environment(self) -> dict[str, str]:
        """What its commands see."""
        variables = self.account.environment(self.user_home, self.blender) | {"PYTHONUNBUFFERED": "1"}
        if self.account.user is None:
            variables[VARIABLE] = "off"  # peers of one user would share this machine's memory, as devices cannot
        return variables | self.variables

    def wrap(self, arguments: list[str]) -> list[str]:
        """Return a command line that runs this one under the device's account."""
        return [*self.prefix, *self.account.wrap(arguments, self.blender)]

    def up(self, *options: str, typed: bool = False) -> None:
        """Starts its peer; with `typed` there is somebody who can type."""
        self._earlier_log = self.read_log()
        arguments = self.wrap([self.python, "-m", "meshwit", "up", "--name", self.name, *options])
        if self.hidden is not None:
            script = 'mount -t tmpfs none "$0" && exec "$@"'
            arguments = ["unshare", "--mount", "sh", "-c", script, str(self.hidden), *arguments]
        if not typed:
            with self.log.open("ab") as log:
                self.peer = self.host.popen(
                    [*arguments, "--plain"], env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )
            return
        self._keyboard, terminal = os.openpty()
        self.peer = self.host.popen(arguments, env=self.environment, stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)
        self._screen = threading.Thread(target=self._copy_screen, args=(self._keyboard,), daemon=True)
        self._screen.start()

    def _copy_screen(self, terminal: int) -> None:
        """What a terminal shows, into the log."""
        with self.log.open("ab") as log, contextlib.suppress(OSError):
            while piece := os.read(terminal, 65536):
                log.write(piece)
                log.flush()

    def popen(self, arguments: list[str], **options: Any) -> subprocess.Popen[Any]:
        """Start any program on this device."""
        options.setdefault("env", self.environment)
        return self.host.popen(self.wrap(arguments), **options)

    def type(self, line: str) -> None:
        """Somebody types a line at its `meshwit up`."""
        assert self._keyboard is not None
        os.write(self._keyboard, f"{line}\n".encode())

    def run(self, *arguments: str, patience_s: float = 60.0) -> subprocess.CompletedProcess[str]:
        """One command of the command line on this device."""
        process = self.popen(
            [self.python, "-m", "meshwit", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        out, err = process.communicate(timeout=patience_s)
        return subprocess.CompletedProcess(arguments, process.returncode, out, err)

    def run_ok(self, *arguments: str, patience_s: float = 60.0) -> str:
        """The output of a command that must succeed."""
        done = self.run(*arguments, patience_s=patience_s)
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}{self.read_log()}"
        return done.stdout

    def get(self, route: str) -> list[dict[str, Any]]:
        """A list from the control API of its peer; empty while none answers. Far cheaper to poll than a command."""
        for folder, runtime in runtime_file.list_running(self.home):
            client = ControlClient(folder, msgspec.structs.replace(runtime, protocol=PROTOCOL))  # also for a release
            with self.host.entered(), contextlib.suppress(PeerError):
                return msgspec.json.decode(msgspec.json.encode(getattr(client, route)()))
        return []

    def peers(self) -> dict[str, dict[str, Any]]:
        """The peers that it knows, by name."""
        return {each["name"]: each for each in self.get("peers")}

    def job(self, job: str) -> dict[str, Any]:
        """The job with this id; empty if it knows none."""
        return next((each for each in self.get("jobs") if each["id"].startswith(job)), {})

    def job_states(self) -> set[str]:
        """The states of all jobs that it knows."""
        return {each["state"] for each in self.get("jobs")}

    def alive(self) -> set[str]:
        """The names of the peers that it holds for alive."""
        return {name for name, each in self.peers().items() if each["state"] == "alive"}

    def read_log(self) -> str:
        """What its `meshwit up` has printed."""
        return self.log.read_text() if self.log.exists() else ""

    def wait_until_up(self) -> None:
        """Until its peer answers."""

        def answers() -> bool:
            assert self.peer is not None and self.peer.poll() is None, f"{self.name} has ended:\n{self.read_log()}"
            return re.search("peers? alive", self.read_log().removeprefix(self._earlier_log)) is not None

        wait_for(answers, f"{self.name} is up", self)

    def stop(self) -> None:
        """Ends its peer if it runs."""
        if self.peer is not None:
            if self.peer.poll() is None:
                self.peer.terminate()
            try:
                self.peer.wait(20)
            except subprocess.TimeoutExpired:
                self.peer.kill()
                self.peer.wait()
            self.peer = None
        if self._keyboard is not None and self._screen is not None:
            self._screen.join(20)
            os.close(self._keyboard)
            self._keyboard = None

    def kill(self) -> None:
        """Ends its peer with no chance to say a word."""
        assert self.peer is not None
        self.peer.kill()
        self.peer.wait()
        self.peer = None


def wait_for(true: Callable[[], Any], what: str, *watched: Device, patience_s: float = PATIENCE_S) -> Any:
    """Waits until something is so; fails if it never is, and shows what the devices printed."""
    limit = time.monotonic() + patience_s
    while not (found := true()):
        if time.monotonic() >= limit:
            said = "".join(f"\n--- {each.name} ---\n{each.read_log()}" for each in watched)
            raise AssertionError(f"it never came to this: {what}{said}")
        time.sleep(0.1)
    return found


def wait_until_all_know(devices: list[Device]) -> None:
    """Until each of them holds all of them, and nobody else, for alive."""
    names = {each.name for each in devices}
    for device in devices:
        wait_for(lambda each=device: each.alive() == names, f"{device.name} knows {names}", *devices)


@contextmanager
def devices(count: int, folder: Path) -> Iterator[tuple[Netlab, list[Device]]]:
    """So many devices on one network. Skips the test where there can be none."""
    require_netlab()
    with Netlab(count) as lab:
        made = [Device(lab.host(index), folder / f"d{index}", f"d{index}") for index in range(count)]
        try:
            yield lab, made
        finally:
            for device in made:
                if device.peer is not None and device.peer.poll() is None:
                    device.peer.terminate()
            for device in made:
                device.stop()


def label_devices(made: list[Device]) -> None:
    """Let Python calls read their device's name from `MESHWIT_TEST_DEVICE`.

    meshwit does not use the variable. Its prefix only keeps the caller's value from replacing that of the worker.
    """
    for device in made:
        device.variables["MESHWIT_TEST_DEVICE"] = device.name


def open_mesh(made: list[Device], *options: str) -> None:
    """Makes one mesh of them, the first first."""
    made[0].up("--open", *options)
    made[0].wait_until_up()
    for device in made[1:]:
        device.up("--open", *options)
    wait_until_all_know(made)
