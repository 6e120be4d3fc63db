"""A household: devices on hosts of their own that work on one job, whatever happens to them meanwhile.

Each device has a small disk of its own for its home, its cache and its temporary files. Tasks wait instead of
computing, so devices that share a machine do not slow each other down.
"""

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.failover.notes import Run, runs_of
from benchmarks.loopback import Peers
from tests.accounts import ordinary_account
from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.job_sites import Site
from tests.netlab import Host, Netlab, command

CONTROLLER = '''"""Tasks of known length."""

import os
import select
import time

from meshwit.plugins import Controller, Double, Int, String, activity


class Chores(Controller):
    """Tasks of known length."""

    @activity
    def Wait(self, item: Int, notes: String, seconds: Double) -> Int:
        """Waits, and notes when and where it began and ended."""
        for what, pause in (("began", seconds), ("ended", 0)):
            with open(notes, "ab", buffering=0) as file:
                line = f"{what} {item} {os.environ['SITE_NAME']} {os.getpid()} {time.monotonic():.6f}\\n"
                file.write(line.encode())
            select.select([], [], [], pause)  # `time.sleep` fails while a clock is faked
        return 2 * item + 1
'''
SCRIPT = """Job:Chores(String:notes, Int:count, Double:seconds)
{
    IntCollection:results = Grid.ForEach(x in Int.Range(0, count)) => Chores.Wait(x, notes, seconds);
}
"""
DISK = "64m"
FAKE_CLOCK = Path("/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1")
PATIENCE_S = 180.0
PAUSE_S = 0.5
"""A device that does nothing for longer is idle."""


class Absence(NamedTuple):
    """A time for which a device could not work; both times are equal if something happened but it could go on."""

    name: str
    since: float
    until: float


class Appliance(Site):
    """A device with one slot and a disk of its own; `title` tells it from others of that name."""

    def __init__(self, host: Host, folder: Path, name: str, installed: Path, title: str = "") -> None:
        self.title = title or name
        self.disk = folder / f"disk of {self.title}"
        self.disk.mkdir()
        command("mount", "-t", "tmpfs", "-o", f"size={DISK}", "tmpfs", str(self.disk))
        super().__init__(host, self.disk / "user", name, installed)
        self.account = ordinary_account(folder, host.index)  # all devices write the job's notes there
        self.temporary = self.disk / "tmp"
        self.temporary.mkdir()
        self.log = folder / f"{self.title}.log"
        self.clock = folder / f"{self.title}.clock"

    def fake_clock(self) -> None:
        """From its next start on, its wall clock differs from that of the machine by what its file `clock` says."""
        self.set_clock(0)

    def set_clock(self, ahead_s: int) -> None:
        """Sets its wall clock."""
        beside = self.clock.with_suffix(".new")
        beside.write_text(f"{ahead_s:+d}")
        beside.replace(self.clock)

    @property
    def environment(self) -> dict[str, str]:
        faked = {
            "LD_PRELOAD": str(FAKE_CLOCK),
            "FAKETIME_TIMESTAMP_FILE": str(self.clock),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        }
        temporary = dict.fromkeys(("TMPDIR", "MESHWIT_SCRATCH"), str(self.temporary))
        return super().environment | temporary | (faked if self.clock.exists() else {})

    def processes(self) -> list[psutil.Process]:
        """All that runs on this device."""
        return [psutil.Process(int(pid)) for pid in command("ip", "netns", "pids", self.host.name).split()]

    def freeze(self) -> None:
        """Stops all that runs there, as a device that sleeps does."""
        for process in self.processes():
            process.suspend()

    def thaw(self) -> None:
        """Lets it go on."""
        for process in self.processes():
            process.resume()

    def lose_power(self) -> None:
        """Kills all that runs there, at once and without notice."""
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()


class Household:
    """A mesh of such devices, and its job."""

    def __init__(self, lab: Netlab, devices: list[Appliance], folder: Path) -> None:
        self.lab = lab
        self.devices = devices
        self.folder = folder
        self.notes = folder / "notes"
        self.absences: list[Absence] = []
        self._run: subprocess.Popen[str] | None = None
        self._id = ""

    def start(self, count: int, seconds: float) -> None:
        """Starts the job on the first device, and waits until all devices work on it."""
        self.count, self.seconds = count, seconds
        script = self.folder / "chores.wit"
        script.write_text(SCRIPT)
        first = self.devices[0]
        words = ("--notes", str(self.notes), "--count", str(count), "--seconds", str(seconds))
        self._run = first.start(str(script), "--json", *words)
        names = {each.name for each in self.devices}
        wait_for(lambda: {run.peer for run in self.runs()} == names, "all work", *self.devices)
        self._id = next(each["id"] for each in json.loads(first.run_ok("jobs", "--json"))["jobs"])

    def start_again(self, since: float, *devices: Appliance) -> None:
        """Starts peers that were lost `since` then. A device is back when its peer says that it runs."""
        before = {each: len(each.read_log()) for each in devices}
        for device in devices:
            device.up()

        def all_run() -> bool:
            for device in [each for each, length in before.items() if "alive" in each.read_log()[length:]]:
                del before[device]
                self.happened(since, device)
            return not before

        wait_for(all_run, "their peers run again", *devices)

    def runs(self) -> list[Run]:
        """What the tasks have noted so far."""
        return runs_of(self.notes)

    def happened(self, since: float, *devices: Appliance) -> None:
        """Notes that these devices could not work since then, and can now."""
        self.absences += [Absence(each.name, since, time.monotonic()) for each in devices]

    def result(self) -> tuple[float, str]:
        """Waits until the submitter has the results: when that was, and what is wrong with them."""
        assert self._run is not None
        out, err = self._run.communicate(timeout=PATIENCE_S)
        limit = time.monotonic() + PATIENCE_S
        while self._run.returncode < 0 and time.monotonic() < limit:  # it was killed: somebody asks for the results
            asked = self.devices[0].run("result", self._id, "--wait", "--json")
            out, err = asked.stdout, asked.stderr
            if asked.returncode == 0:
                break
            time.sleep(0.5)
        at = time.monotonic()
        with contextlib.suppress(ValueError):
            if json.loads(out)["variables"] == {"results": [2 * item + 1 for item in range(self.count)]}:
                return at, ""
        return at, f"wrong result: {(out + err)[-500:]}"


def ideal_end(began: float, count: int, seconds: float, names: Sequence[str], absences: Sequence[Absence]) -> float:
    """When so many equal tasks could be done at the earliest by these devices, whose absences interrupt their tasks."""

    def done_by(at: float) -> int:
        done = 0
        for name in names:
            since = began
            for _, gone, back in sorted(each for each in absences if each.name == name and each.until > each.since):
                done += int(max(0.0, min(gone, at) - since) / seconds + 1e-6)
                since = back
            done += int(max(0.0, at - since) / seconds + 1e-6)
        return done

    at = began
    while done_by(at) < count:
        at += seconds / 10
    return at


def idle_until(runs: Sequence[Run], name: str, since: float) -> float:
    """Seconds from `since` until a device made no more pauses while others got tasks."""
    last = max(run.began for run in runs)
    free, idle_s = since, 0.0
    for run in sorted((run for run in runs if run.peer == name), key=lambda run: run.began):
        if run.began - free > PAUSE_S:
            idle_s = run.began - since
        free = max(free, run.ended or run.began)
    return last - since if last - free > PAUSE_S else idle_s


@contextmanager
def household(count: int, folder: Path, spare: int = 0, faked: int | None = None) -> Iterator[Household]:
    """A mesh of so many devices, with `spare` more hosts, and one device whose clock can be set."""
    installed = Peers(folder, "Chores", CONTROLLER).home.parent / "plugin"
    with Netlab(count + spare) as lab:
        made: list[Appliance] = []
        try:
            made += [Appliance(lab.host(index), folder, f"d{index}", installed) for index in range(count)]
            if faked is not None:
                made[faked].fake_clock()
            open_mesh(list(made))
            yield Household(lab, made, folder)
        finally:
            for device in made:
                device.host.end()
                device.stop()
                command("umount", "--lazy", str(device.disk))
