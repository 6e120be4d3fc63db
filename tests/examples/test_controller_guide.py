"""Follows the end of the guide to controllers on three hosts with separate installations. Only one has PyTorch."""

import json
import re
import site
from pathlib import Path

import pytest

from tests.accounts import ROOT
from tests.environments.packages import layered_python
from tests.mesh.devices import devices, wait_for, wait_until_all_know
from tests.mesh.job_sites import wait_for_exit
from tests.mesh.test_controller_upgrades import read_until, start
from tests.netlab import require_netlab
from tests.programs.hosts import adopt, permanent_folder, separate_temporary_folder

GUIDE = (ROOT / "docs/guides/controllers.md").read_text("utf-8").partition("## Deploy and upgrade")[2]
BLOCKS = dict(re.findall(r"```(python|toml|wit)[^\n]*\n(.*?)```", GUIDE, re.DOTALL))
RATES = [0.01, 0.02, 0.03]
WITNESS = '''

class Witness(Controller):
    """Shows which build has run an item."""

    @activity
    def Steps(self, item: Int, gate: String) -> Int:
        while os.path.exists(gate):
            open(f"{gate}.{os.environ['MESHWIT_TEST_DEVICE']}", "w").close()
            time.sleep(0.01)
        return STEPS
'''
BOTH = """
Job:Main(String:gate)
{
    IntCollection:steps = Grid.ForEach(i in Int.Range(0, 30)) => Witness.Steps(i, gate);
    DoubleCollection:weights = Grid.ForEach(rate in [0.01, 0.02, 0.03]) => Fit.Train(rate);
}
"""


def link_packages(packages: Path, *, has_torch: bool) -> None:
    """Replace the access to all packages of the tests with links to some of them."""
    (packages / "tests.pth").unlink()
    for each in (entry for folder in site.getsitepackages() for entry in Path(folder).glob("*")):
        is_wanted = has_torch or not re.match("(func)?torch", each.name)
        if is_wanted and each.name != "__pycache__" and not (packages / each.name).exists():
            (packages / each.name).symlink_to(each)


def check(output: str, steps: int) -> None:
    """Each step of gradient descent on (w - 3)² shrinks the distance to 3 by the factor 1 - 2 * rate."""
    found = json.loads(output)
    assert found["state"] == "completed", found
    assert found["variables"]["weights"] == pytest.approx([3 - 3 * (1 - 2 * rate) ** steps for rate in RATES])
    assert set(found["variables"].get("steps", [steps])) == {steps}


@pytest.mark.long
@pytest.mark.only_in("torch")
def test_a_controller_is_deployed_and_upgraded_on_unlike_devices():
    require_netlab()
    with permanent_folder() as base, devices(3, base) as (_, made):
        laptop, server, desk = made
        (work := base / "work").mkdir()
        for device, name in zip(made, ("laptop", "server", "desk"), strict=True):
            device.name, device.hidden = name, None if device is laptop else work
            device.python, packages = layered_python(device.folder / "venv")
            link_packages(packages, has_torch=device is server)
            separate_temporary_folder(device)
            # pip takes this variable for the value of `build_isolation`, so the build needs no index.
            device.variables |= {"PIP_NO_BUILD_ISOLATION": "0", "PIP_NO_INDEX": "1", "MESHWIT_TEST_DEVICE": name}
            device.up("--open", "--slots", "1", *(["--property", "role=trainer"] if device is server else []))
            device.wait_until_up()
        wait_until_all_know(made)
        for device in (server, desk):
            adopt(laptop, device)

        laptop.run_ok("new", "controller", "Lottery", "--out", str(work))
        package = work / "meshwit-lottery"
        project, module = package / "pyproject.toml", package / "meshwit_lottery/fit.py"
        module.write_text(f"import os, time\nfrom meshwit.plugins import Int, String\n{BLOCKS['python']}{WITNESS}")
        points = f'{BLOCKS["toml"]}witness = "meshwit_lottery.fit:Witness"\n'
        project.write_text(project.read_text().replace('Lottery"\n\n[tool', f'Lottery"\n{points}\n[tool'))
        (script := work / "fit.wit").write_text(BLOCKS["wit"])
        (both := work / "both.wit").write_text(BOTH)

        def edit(file: Path, old: str, new: str) -> None:
            file.write_text(file.read_text().replace(old, new))

        def begin(name: str, *workers: str) -> tuple[str, Path]:
            """Start a job that is held until its gate is removed, and wait until these devices work for it."""
            (gate := base / name).touch()
            job = laptop.run_ok("run", str(both), "--gate", str(gate), "--detach").strip()
            wait_for(lambda: all(Path(f"{gate}.{each}").exists() for each in workers), "all work for it", *made)
            return job, gate

        done = laptop.run("install", str(package), patience_s=300)
        assert done.returncode == 0, done.stderr
        assert "Lottery, Witness 0.1.0 is ready on desk, laptop, server" in done.stdout
        for line in re.findall(r"^(Fit 0.1.0 .*|\w+ can submit .*)$", GUIDE, re.MULTILINE):
            assert line in done.stdout + done.stderr
        check(laptop.run_ok("run", str(script), "--json", patience_s=300), 20)

        job, gate = begin("first", "laptop", "server", "desk")
        edit(module, "STEPS = 20", "STEPS = 30")
        edit(project, '"0.1.0"', '"0.2.0"')
        refused = laptop.run("install", str(package), patience_s=300)
        assert refused.returncode == 1 and f"{job}  Main (running, submitted on laptop)" in refused.stderr
        waiting = start(laptop, "install", str(package), "--wait")
        read_until(waiting, f"waiting for {job}")
        gate.unlink()
        assert waiting.wait(300) == 0, wait_for_exit(waiting, *made)
        wait_for_exit(waiting)
        check(laptop.run_ok("run", str(both), "--gate", "", "--json", patience_s=300), 30)
        check(laptop.run_ok("result", job, "--json"), 20)

        desk.stop()
        wait_for(lambda: "desk" not in laptop.alive(), "the desk is off", *made)
        edit(module, "STEPS = 30", "STEPS = 40")
        done = laptop.run("install", str(package), patience_s=300)
        assert done.returncode == 0 and "offline: desk" in done.stderr, done.stderr
        desk.up("--open", "--slots", "1")
        wait_until_all_know(made)
        wait_for(lambda: laptop.peers()["desk"]["route"], "the desk is linked", *made)
        done = laptop.run("run", str(package / "example.wit"), patience_s=300)
        assert GUIDE.partition("```text\n")[2].partition("```")[0] in done.stderr
        for said in (laptop.run("peers").stderr, laptop.run("doctor").stdout):
            assert "another build of meshwit_lottery is on desk" in said and "meshwit install" in said

        job, gate = begin("second", "laptop", "server")
        assert not Path(f"{gate}.desk").exists()
        laptop.run_ok("install", str(package), patience_s=300)
        wait_for(Path(f"{gate}.desk").exists, "the desk has caught up, and works for the job", *made)
        gate.unlink()
        check(laptop.run_ok("result", job, "--wait", "--json", patience_s=300), 40)
        assert laptop.job_states() == {"completed"}
