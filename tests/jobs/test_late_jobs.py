"""A job that ends on a device which is cut off from its folder meets newer files there, and those of its other half."""

import contextlib
import json

import pytest

from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.jobs.slow_controller import install_slow_controller
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
TOTAL = 'Blob:total = Blob("n=" + n, "application/octet-stream");'


@pytest.fixture(scope="module")
def mesh():
    require_netlab()
    with install_slow_controller() as variables, separate_hosts(2, *OPTIONS, variables=variables) as (work, devices):
        yield LaptopMesh(devices, lambda name: Shell(work / name, devices[0]))


class GatedScript:
    """A script in a new folder. Its runs with `--n 40` wait in their Grid step until `release`."""

    def __init__(self, mesh, ending):
        self.mesh, self.shell = mesh, mesh.shell()
        self._gates = self.shell.folder.parents[1] / f"{self.shell.folder.name}-gate"
        self._gates.mkdir()
        (self._gates / "3").touch()
        step = f'Grid.ForEach(x in Int.Range(0, 2)) => Slow.Pass("{self._gates}/" + n);'
        (self.shell.folder / "job.wit").write_text(f"Job:Main(Int:n) {{ {step} {ending} }}")

    def detach(self):
        submitted = self.shell("meshwit run --detach job.wit --n 40")
        assert "may be switched off" in submitted.stderr
        return submitted.stdout.strip()

    def release(self):
        (self._gates / "40").touch()

    @contextlib.contextmanager
    def running_in_both_halves(self, job, *, restarts=False):
        """Split the network, let both devices lead a job, and heal the split after the block.

        If the laptop `restarts` meanwhile, both halves reach the same epoch.
        """
        mesh = self.mesh
        mesh.laptop.host.run(["tc", "qdisc", "replace", "dev", "eth0", "root", "pfifo", "limit", "0"])
        try:
            mesh.wait(job, lambda view: view["leader"] == mesh.box.name, mesh.box)
            if restarts:
                mesh.switch_off()
                mesh.laptop.up(*OPTIONS)
                mesh.laptop.wait_until_up()
                mesh.wait(job, lambda view: view["state"] == "running")
            yield
        finally:
            mesh.laptop.host.run(["tc", "qdisc", "del", "dev", "eth0", "root"])
        wait_until_all_know(mesh.devices)

    @contextlib.contextmanager
    def ended_in_both_halves(self, job, *, restarts=False):
        """Like `running_in_both_halves`, but both devices complete the job before the block."""
        with self.running_in_both_halves(job, restarts=restarts):
            self.release()
            self.mesh.wait_for_state(job, "completed", self.mesh.box)
            self.mesh.wait_for_delivery(job)
            yield

    def await_notes(self, job):
        """Wait until the laptop's peer has delivered the other device's results by itself."""
        wait_for(lambda: f"the delivery of the job {job}" in self.mesh.laptop.read_log(), "notes", *self.mesh.devices)

    def read_files(self):
        return {name: data for name, data in self.shell.files().items() if name != "job.wit"}

    def assert_named(self, job, name):
        for command in ("status", "logs", "result"):
            shown = self.shell(f"meshwit {command} {job}")
            assert name in shown.stdout + shown.stderr, command
        assert any(name in note for note in json.loads(self.shell(f"meshwit status --json {job}").stdout)["file_notes"])
        assert name in self.mesh.laptop.read_log()


@pytest.mark.main_path
def test_a_healed_partition_keeps_the_result_of_a_newer_job(mesh):
    script = GatedScript(mesh, TOTAL)
    with script.ended_in_both_halves(job := script.detach()):
        assert script.read_files() == {"total.bin": b"n=40"}
        script.shell("meshwit run job.wit --n 3")
        assert script.read_files() == {"total.bin": b"n=3"}
    script.await_notes(job)
    both = {"total.bin": b"n=3", f"total.conflict-{job[:6]}.bin": b"n=40"}
    assert script.read_files() == both
    script.assert_named(job, f"total.conflict-{job[:6]}.bin")
    assert script.read_files() == both
    script.shell(f"meshwit undo {job}")
    assert script.read_files() == {"total.bin": b"n=3"}


def test_a_device_that_was_off_keeps_the_result_of_a_local_run(mesh):
    script = GatedScript(mesh, TOTAL)
    job = script.detach()
    mesh.switch_off()
    script.release()
    mesh.wait_for_state(job, "completed", mesh.box)
    script.shell("meshwit run --here job.wit --n 3")
    mesh.switch_on()
    script.await_notes(job)
    assert script.read_files() == {"total.bin": b"n=3", f"total.conflict-{job[:6]}.bin": b"n=40"}
    script.assert_named(job, f"total.conflict-{job[:6]}.bin")
    script.shell(f"meshwit undo {job}")
    assert script.read_files() == {"total.bin": b"n=3"}
    script.shell(f"meshwit result {job} --out .")
    assert script.read_files() == {"total.bin": b"n=40"}


def test_an_interrupted_job_that_continues_here_keeps_a_newer_file(mesh):
    script = GatedScript(mesh, 'Files.WriteText("total.txt", "n=" + n);')
    job = script.detach()
    mesh.switch_off(mesh.box, mesh.laptop)
    script.shell("meshwit run --here job.wit --n 3")
    script.release()
    mesh.laptop.up(*OPTIONS)
    mesh.laptop.wait_until_up()
    script.shell(f"meshwit resume {job}")
    assert script.read_files() == {"total.txt": b"n=3", f"total.conflict-{job[:6]}.txt": b"n=40"}
    assert f"total.conflict-{job[:6]}.txt" in script.shell(f"meshwit result {job}").stderr


@pytest.mark.main_path
@pytest.mark.parametrize("restarts", [False, True], ids=["higher epoch", "same epoch"])
def test_the_report_of_the_losing_half_is_named(mesh, restarts):
    script = GatedScript(mesh, 'String:report = Files.WriteText("report-" + NewGuid() + ".txt", "x");')
    with script.ended_in_both_halves(job := script.detach(), restarts=restarts):
        [first] = script.read_files()
    script.await_notes(job)
    arrived = script.read_files()
    winner = json.loads(script.shell(f"meshwit result --json {job}").stdout)["variables"]["report"]
    assert arrived == {first: b"x", winner: b"x"} and first != winner
    script.assert_named(job, first)
    assert winner not in script.shell(f"meshwit status {job}").stdout


@pytest.mark.parametrize("restarts", [False, True], ids=["higher epoch", "same epoch"])
@pytest.mark.parametrize(("lost", "won"), [("cancelled", "completed"), ("completed", "cancelled")])
def test_both_halves_show_the_end_of_the_winner(mesh, lost, won, restarts):
    script = GatedScript(mesh, TOTAL)
    ends = [(mesh.laptop, lost), (mesh.box, won)]
    with script.running_in_both_halves(job := script.detach(), restarts=restarts):
        cancelling = mesh.laptop if lost == "cancelled" else mesh.box
        cancelling.run("cancel", job)
        mesh.wait_for_state(job, "cancelled", cancelling)
        script.release()
        for device, state in ends:
            mesh.wait_for_state(job, state, device)
    for device in mesh.devices:
        mesh.wait(job, lambda view: (view["state"], view["leader"]) == (won, mesh.box.name), device)
        assert json.loads(device.run("result", "--json", job).stdout)["state"] == won


def test_a_scheduled_job_replaces_a_result_from_before_its_start(mesh):
    script = GatedScript(mesh, TOTAL)
    script.release()
    job = script.shell(f"meshwit run job.wit --n 40 {TOMORROW}").stdout.strip()
    script.shell("meshwit run job.wit --n 3")
    script.shell(f"meshwit resume {job}")
    mesh.wait_for_delivery(job)
    assert script.read_files() == {"total.bin": b"n=40"}


def test_a_repeating_job_updates_its_file(mesh):
    script = GatedScript(mesh, TOTAL)
    script.release()
    script.shell('meshwit run job.wit --n 3; meshwit run job.wit --n 40 --every day --at "$(date -d +9sec "+%F %T")"')
    wait_for(lambda: script.read_files() == {"total.bin": b"n=40"}, "the result of its run", *mesh.devices)


def test_a_late_script_keeps_newer_files_and_reads_its_own_back(mesh):
    script = GatedScript(
        mesh,
        """Grid.ForEach(p in Files.Glob("in/*")) => Files.WriteText("out/" + Files.Name(p), Files.ReadText(p) + n);
        StringCollection:parts = Grid.ForEach(each in Files.Glob("out/*")) => Files.ReadText(each);
        Files.WriteText("seen-" + n, "" + parts.Count + parts[0] + parts[1] + Files.ReadText("out/a"));""",
    )
    script.shell("mkdir in && printf a > in/a && printf b > in/b")
    job = script.detach()
    script.shell("meshwit run --here job.wit --n 3")
    script.release()
    mesh.wait_for_state(job, "completed")
    mesh.wait_for_delivery(job)
    assert script.read_files() == {
        **dict.fromkeys(("in", "out")),
        **{f"in/{name}": name.encode() for name in "ab"},
        **{f"out/{name}": f"{name}3".encode() for name in "ab"},
        **{f"out/{name}.conflict-{job[:6]}": f"{name}40".encode() for name in "ab"},
        "seen-3": b"2a3b3a3",
        "seen-40": b"2a40b40a40",
    }
