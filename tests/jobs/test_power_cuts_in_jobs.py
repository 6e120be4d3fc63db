"""Real jobs and deliveries lose power: each run is then whole or absent, and `undo` restores every original.

The laptop's home folder is on a disk image. Its processes are frozen at random moments, and the image is copied.
"""

import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import time

import pytest

from tests.file_view.user_hosts import desk_of
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.netlab import command
from tests.released.releases import FOLDER, Release, environment
from tests.workspace.disk_images import DiskImage
from tests.workspace.killed_commit import read_tree

pytestmark = pytest.mark.long
RUNS = 100
LINE = "gzip -n --synchronous {}.a; sed -i s/^/new/ {}.b; mv {}.c {}.moved"


class Outage:
    """A job of the laptop, with the files that `sh` makes of its inputs."""

    def __init__(self, desk, disk, seed):
        self.disk, self.mesh, self._chance = disk, LaptopMesh(desk.devices, desk.shell), random.Random(seed)
        self.shell = desk.shell("work")
        self.shell(f"for n in $(seq {RUNS}); do for kind in a b c; do seq $n 2000 > $n.$kind; done; done")
        serial = shutil.copytree(self.shell.folder, desk.base / "serial")
        loop = f"for n in $(seq {RUNS}); do {LINE.replace('{}', '$n')}; done"
        subprocess.run(["sh", "-ec", loop], cwd=serial, check=True)
        self.before, self.after = read_tree(self.shell.folder), read_tree(serial)
        disk.sync()

    def start_job(self):
        self.shell.start(f"each '{LINE}' ::: $(seq {RUNS})")

    def start_script(self):
        numbers = json.dumps([str(number) for number in range(1, RUNS + 1)])
        step = 'Files.Move(n + ".c", n + ".moved")'
        (script := self.shell.folder.with_name("move.wit")).write_text(
            f"Job:Move() {{ Grid.ForEach(n in {numbers}) => {step}; }}"
        )
        self.shell.start(f"meshwit run {script}")

    def start_delivery(self):
        mesh = self.mesh
        self.job = self.shell(f"each --detach {TOMORROW} '{LINE}' ::: $(seq {RUNS})").stdout.strip()
        mesh.switch_off()
        mesh.box.run_ok("resume", self.job)  # its peer may be of an earlier release, which refuses today's client
        mesh.wait_for_state(self.job, "completed", mesh.box)
        self.disk.sync()
        mesh.laptop.up(*OPTIONS)

    def cut_power(self, count):
        """Return copies of the disk from this many moments, and then switch the laptop off."""
        copies, processes, deadline = [], [], time.monotonic() + 240
        for applied in [1, *sorted(self._chance.sample(range(2, RUNS - 20), count - 1))]:
            while len(list(self.shell.folder.glob("*.moved"))) < applied:
                assert time.monotonic() < deadline, self.mesh.laptop.read_log()
                time.sleep(0.002)
            time.sleep(self._chance.random() / 100)
            _send(signal.SIGSTOP, processes)  # listing them takes as long as several commits
            _send(signal.SIGSTOP, processes := self._list_processes())
            if len(copies) % 2 == 0:
                self.disk.write_back()
            copies.append(self.disk.cut_power())
            _send(signal.SIGCONT, processes)
        self.mesh.laptop.host.end()
        self.mesh.laptop.peer = None
        return copies

    def find_faults(self, copy):
        """Start from a copy. Returns the number of whole runs after recovery, and what is wrong."""
        with self.disk.connected(copy):
            jobs = {row["id"] for row in json.loads(self.shell("meshwit undo --json").stdout)["jobs"]}
            found, before, after = map(_group_by_run, (read_tree(self.shell.folder), self.before, self.after))
            torn = [run for run in found | before if found.get(run, {}) not in (before.get(run), after.get(run))]
            faults = [f"{len(torn)} torn runs, such as {torn[0]!r}"] if torn else []
            for job in jobs:
                if (done := self.shell(f"meshwit undo {job}", code=None)).returncode:
                    faults.append(done.stderr)
            if read_tree(self.shell.folder) != self.before:
                faults.append("undo has not restored the folder")
        return sum(found.get(run) == after[run] for run in after), faults

    def _list_processes(self):
        return list(map(int, command("ip", "netns", "pids", self.mesh.laptop.host.name).split()))


def _send(number, processes):
    for pid in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _group_by_run(tree):
    runs = {}
    for name, content in tree.items():
        runs.setdefault(name.partition(".")[0], {})[name] = content
    return runs


@contextlib.contextmanager
def outage_of(kind, seed=0, release=""):
    with contextlib.ExitStack() as mounts:
        disks = []

        def prepare(desk):
            disks.append(DiskImage(desk.base / "image", desk.home, 3000))
            mounts.enter_context(disks[0].connected())
            code = environment(Release(FOLDER / release).unpack(desk.base / "release")) if release else {}
            for device in desk.devices:
                desk.configure(device, is_bare=False)
                device.variables |= code

        with desk_of(2, *OPTIONS, prepare=prepare) as desk, mounts:
            outage = Outage(desk, disks[0], seed)
            getattr(outage, f"start_{kind}")()
            yield outage


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("kind", ["job", "delivery"])
def test_25_power_cuts(kind, seed):
    with outage_of(kind, seed) as outage:
        copies = outage.cut_power(25)
        applied, faults = zip(*map(outage.find_faults, copies), strict=True)
    print("whole runs at each cut:", applied)
    assert not any(faults)
    assert any(0 < count < RUNS for count in applied)


def test_an_attached_job_is_resumed_after_a_power_cut():
    with outage_of("job") as outage, outage.disk.connected(outage.cut_power(3)[-1]):
        outage.mesh.switch_on()
        outage.shell("meshwit resume $(meshwit undo | cut -d' ' -f1)")
        assert read_tree(outage.shell.folder) == outage.after


def test_an_attached_script_continues_after_a_power_cut():
    with outage_of("script") as outage, outage.disk.connected(outage.cut_power(3)[-1]):
        outage.mesh.switch_on()
        outage.mesh.wait_for_state(outage.shell("meshwit undo").stdout.split()[0], "completed")
        moved = {name.replace(".c", ".moved"): content for name, content in outage.before.items()}
        assert read_tree(outage.shell.folder) == moved
        outage.shell("meshwit undo Move")
        assert read_tree(outage.shell.folder) == outage.before


def test_a_delivery_continues_after_a_power_cut():
    with outage_of("delivery") as outage, outage.disk.connected(outage.cut_power(3)[-1]):
        outage.mesh.switch_on()
        outage.mesh.wait_for_delivery(outage.job)
        assert read_tree(outage.shell.folder) == outage.after
        outage.shell(f"meshwit undo {outage.job}")
        assert read_tree(outage.shell.folder) == outage.before


@pytest.mark.parametrize("kind", ["job", "delivery"])
def test_undo_restores_what_the_last_release_lost(kind):
    """This also shows that these cuts can do harm. That release kept the journals of deliveries in another folder."""
    with outage_of(kind, release="2013aef") as outage:
        copies = outage.cut_power(10)
        faults = [outage.find_faults(copy)[1] for copy in copies[::2]]
        print(faults)
        assert any(faults)
        del outage.mesh.laptop.variables["PYTHONPATH"]
        for copy in copies[1::2]:
            with outage.disk.connected(copy):
                (job,) = {row["id"] for row in json.loads(outage.shell("meshwit undo --json").stdout)["jobs"]}
                outage.shell(f"meshwit undo {job}", code=None)
                tree = read_tree(outage.shell.folder)
                assert {name: tree[name] for name in tree if not name.endswith(".part")} == outage.before
