"""Two computers on the test network that take shell commands: this one, and a Debian machine that qemu boots.

Neither has a `MESHWIT_*` variable, so both use the default folders and settings.
"""

import contextlib
import os
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path

from tests.netlab import Host, Netlab, command
from tests.systems.guests import build_folder

PATIENCE_S = 1800.0
"""Without KVM, the machine is ten to fifty times slower than native code."""
ADDRESS = "10.77.0.2"
"""`build.sh` gives the machine this address."""
SSH_OPTIONS = (
    "BatchMode=yes",
    "StrictHostKeyChecking=no",
    "UserKnownHostsFile=/dev/null",
    "LogLevel=error",
    "KexAlgorithms=curve25519-sha256",  # the default takes seconds under emulation
    "ConnectTimeout=120",
)


class Shell(ABC):
    """Runs scripts of `sh` in the home folder of one user."""

    def __init__(self, host: Host) -> None:
        self._host = host

    @abstractmethod
    def _wrap(self, script: str) -> list[str]:
        """Return the command that runs the script."""

    @contextlib.contextmanager
    def start(self, script: str) -> Iterator[subprocess.Popen[str]]:
        """Run a script during the block. Its errors go to the output of the test."""
        print(time.strftime("%X"), "$", script, file=sys.stderr)
        words = self._wrap(f"set -e\n{script}")
        with self._host.popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.terminate()

    def run(self, script: str) -> str:
        """Return the output of a script that must succeed."""
        with self.start(script) as process:
            return finish(process)

    def succeeds(self, script: str) -> bool:
        """Return whether a script exits with 0."""
        with self.start(script) as process:
            process.communicate(timeout=PATIENCE_S)
            return process.returncode == 0


def finish(process: subprocess.Popen[str]) -> str:
    """Wait for a script that must succeed, and return its output."""
    output = process.communicate(timeout=PATIENCE_S)[0]
    assert process.returncode == 0, output
    return output


class NativeShell(Shell):
    """A shell on this machine, with a new home folder."""

    def __init__(self, host: Host, home: Path) -> None:
        super().__init__(host)
        self.home = home

    def _wrap(self, script: str) -> list[str]:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        variables = (f"HOME={self.home}", f"PATH={path}", "LANG=C.UTF-8")
        return ["env", "-i", "-C", str(self.home), *variables, "sh", "-c", script]


class Login(Shell):
    """A shell on the booted machine. Each script has a login session of its own."""

    def __init__(self, host: Host, user: str) -> None:
        super().__init__(host)
        self._user = user

    def _wrap(self, script: str) -> list[str]:
        options = [f"-o{option}" for option in SSH_OPTIONS]
        key = str(build_folder("booted") / "key")
        return ["ssh", "-F", "none", "-i", key, *options, f"{self._user}@{ADDRESS}", script]


class Machine:
    """The booted machine, plugged into the lab's switch. It works on a copy of the built disk."""

    def __init__(self, lab: Netlab, folder: Path) -> None:
        self.user = Login(lab.host(0), "user")
        self.root = Login(lab.host(0), "root")
        self._switch = lab.switch
        self._disk = folder / "disk"
        self._console = folder / "console.log"
        self._emulator: subprocess.Popen[bytes] | None = None
        subprocess.run(["cp", "--sparse=always", build_folder("booted") / "disk", self._disk], check=True)
        command("ip", "-n", lab.switch, "tuntap", "add", "machine", "mode", "tap")
        command("ip", "-n", lab.switch, "link", "set", "machine", "master", "bridge", "up")

    def boot(self) -> None:
        """Switch the machine on, and wait until users can log in."""
        root = build_folder("booted") / "root"
        options = [
            ("-accel", "kvm" if os.access("/dev/kvm", os.W_OK) else "tcg"),
            ("-cpu", "Haswell-noTSX,-erms,check=off"),  # Mitsuba needs AVX; string instructions are slow to emulate
            ("-m", "3G"),
            ("-display", "none"),
            ("-kernel", str(root / "vmlinuz")),
            ("-initrd", str(root / "initrd.img")),
            ("-append", "root=/dev/vda ro console=ttyS0 net.ifnames=0 mitigations=off"),
            ("-drive", f"file={self._disk},format=raw,if=virtio,cache=unsafe"),
            ("-device", "virtio-rng-pci"),
            ("-netdev", "tap,id=net,ifname=machine,script=no,downscript=no"),
            ("-device", "virtio-net-pci,netdev=net,romfile="),
            ("-serial", f"file:{self._console}"),
        ]
        emulator = ["qemu-system-x86_64", "-nodefaults", "-no-reboot", *(word for pair in options for word in pair)]
        prefix = ["ip", "netns", "exec", self._switch, "setpriv", "--pdeathsig", "KILL"]  # it ends with killed tests
        self._emulator = subprocess.Popen([*prefix, *emulator], stdin=subprocess.DEVNULL)
        until = time.monotonic() + PATIENCE_S
        while not self.root.succeeds("test ! -e /run/nologin"):
            assert self._emulator.poll() is None and time.monotonic() < until, f"no login: see {self._console}"
            time.sleep(3)

    def reboot(self) -> None:
        """Shut the machine down in order, and boot it again."""
        self.root.succeeds("systemctl reboot")  # the connection may close first
        self._emulator.wait(PATIENCE_S)
        self.boot()

    def cut_power(self) -> None:
        """Kill the emulator. What the machine's kernel has not sent to the disk is lost."""
        if self._emulator is not None:
            self._emulator.kill()
            self._emulator.wait()

    def close(self) -> None:
        """Switch the machine off, and delete its disk."""
        self.cut_power()
        self._disk.unlink()
