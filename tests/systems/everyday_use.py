"""Without a file view, everyday tasks give the results of a plain loop, and use a Linux worker that lacks pandas.

Only `python -m tests.systems windows --full` runs this file. It takes a quarter of an hour for each caller.
"""

import contextlib
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from meshwit.environments.installer import find_uv
from tests.accounts import COPIES
from tests.environments.packages import uv
from tests.mesh.devices import ROOT
from tests.netlab import Netlab
from tests.programs.hosts import permanent_folder
from tests.systems.everyday_tasks import TASKS
from tests.systems.guests import Guest, WindowsGuest
from tests.systems.mixed_mesh import OPTIONS, wait_for, wait_until_owned

pytestmark = [pytest.mark.long, pytest.mark.very_long]
SHARED_MIN = 13
LIST_PINS = """
import importlib.metadata
for package in importlib.metadata.distributions():
    print(f"{package.name}=={package.version}")
"""


def equip(worker: Guest, pins: str) -> None:
    """Give a worker an interpreter with meshwit alone, and an index that has the caller's packages."""
    uv("venv", "--no-project", "--seed", "--python", sys.executable, environment := worker.folder / "venv")
    worker.python = str(environment / "bin/python")
    uv("pip", "install", "--python", worker.python, "-e", ROOT)
    (constraints := worker.folder / "pins.txt").write_text(pins)
    download = "pip", "download", "-qd", worker.folder / "wheels", "-c", constraints, "pandas", "pyarrow", "tzdata"
    subprocess.run([worker.python, "-m", *download], check=True)
    with contextlib.suppress(FileExistsError):
        (environment / "bin/uv").symlink_to(find_uv())
    worker.variables |= {"UV_FIND_LINKS": str(worker.folder / "wheels"), "UV_OFFLINE": "1", "UV_NO_INDEX": "1"}
    worker.variables["PATH"] = f"{environment / 'bin'}:{Path(shutil.which('ffmpeg')).parent}:/usr/bin:/usr/sbin"


@pytest.fixture(params=[WindowsGuest, Guest], ids=["windows", "linux"])
def caller(request):
    with permanent_folder() as folder, Netlab(2) as lab:
        worker, caller = Guest(lab.host(0), folder / "worker", "worker"), request.param(lab.host(1), folder / "c", "c")
        try:
            caller.boot()
            equip(worker, caller.execute(LIST_PINS))
            worker.hidden = caller.folder
            for device, joining in ((worker, []), (caller, ["--peer", worker.host.address])):
                device.variables |= COPIES
                device.adopt_scores()
                device.up(*OPTIONS, *joining)
                wait_for(device.alive, "it is up", device)
            wait_for(lambda: len(caller.alive()) == len(worker.alive()) == 2, "both know each other", caller, worker)
            for device, other in ((worker, caller), (caller, worker)):
                device.execute(f"import meshwit.control; meshwit.control.mine({other.name!r})")
            wait_until_owned((caller, worker))
            yield caller
        finally:
            for device in (caller, worker):
                device.cut_power()


def test_everyday_tasks_equal_a_loop_and_use_the_worker(caller):
    faults, shared = {}, []
    for name in TASKS:
        done = caller.run_python("-m", "tests.systems.everyday_tasks", name)
        report = json.loads(done.stdout) if done.returncode == 0 else {"faults": ["it failed"], "share": 0}
        print(f"{name}: {report['share']:.0%} on the worker; {report['faults'] or 'equal'}", flush=True)
        if report["faults"] or report["share"] < 1 / 3:
            print(done.stderr, flush=True)
        faults |= {name: report["faults"]} if report["faults"] else {}
        shared += [name] if report["share"] >= 1 / 3 else []
    assert not faults
    assert len(shared) >= SHARED_MIN
