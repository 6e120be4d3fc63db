"""Commands in a mesh of Linux and a system with other tools.

The second device stands in for that system: meshwit takes it for Android, and its `base64` does not wrap lines, as the
manual of macOS documents for its own.
"""

import os

import pytest

from tests.accounts import PATH
from tests.gates import serve_gates
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW, LaptopMesh
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices
from tests.released.releases import TODAY, environment

pytestmark = pytest.mark.long
INPUTS = "for n in 1 2 3 4 5 6; do seq $n 99 > $n; done"
NOTICE = "commands ran on Android and Linux"


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    require_netlab()
    folder = tmp_path_factory.mktemp("systems")
    (other := folder / "other").mkdir()
    (other / "sitecustomize.py").write_text("import sys\nsys.getandroidapilevel = lambda: 30\n")
    (other / "base64").write_text('#!/bin/sh\nexec /usr/bin/base64 -w0 "$@"\n')
    (other / "base64").chmod(0o755)

    def prepare(made):
        made[1].variables |= environment(TODAY, other) | {"PATH": f"{other}{os.pathsep}{PATH}"}

    with own_devices(2, folder, *OPTIONS, prepare=prepare) as made:
        yield LaptopMesh(made, lambda name: Shell(folder / "work" / name, made[0]))


def as_job(kind, command):
    """Return a line that runs a command for the inputs 1 to 6, and waits for its files."""
    if kind == "script":
        step = f'Grid.ForEach(n in [1, 2, 3, 4, 5, 6]) => Program.Run(\\"{command}\\", n)'
        return f'echo "Job:Main() {{ MapCollection:a = {step}; MapCollection:b = {step}; }}" > j.wit; meshwit run j.wit'
    line = f"'{command}' ::: 1 2 3 4 5 6"
    return f"each {line}" if kind == "attached" else f"meshwit result --wait $(each --detach {line})"


@pytest.mark.parametrize(
    ("kind", "command"),
    [
        ("attached", "base64 {}"),
        ("attached", "./step.sh {}"),
        ("detached", "cat {} | nice base64"),
        ("script", "base64 {}"),
    ],
)
def test_a_tool_that_differs_gives_the_callers_output(mesh, kind, command):
    shell = mesh.shell()
    shell(f"{INPUTS}; printf '#!/bin/sh\\nbase64 $1\\n' > step.sh; chmod +x step.sh")
    done = shell(as_job(kind, f"sleep 0.4; {command} > {{}}.out") + " >&2; cat ?.out")
    assert done.stdout == shell("for n in 1 2 3 4 5 6; do base64 $n; done").stdout
    assert NOTICE not in done.stderr and "retr" not in done.stderr
    assert kind == "detached" or done.stderr.count("Android") + done.stderr.count("android") == 1, done.stderr


@pytest.mark.parametrize("kind", ["attached", "detached", "script"])
def test_a_job_on_several_systems_says_so_once(mesh, kind):
    shell = mesh.shell()
    with serve_gates([mesh.laptop, mesh.box]) as gates:
        done = shell(f"{INPUTS}; " + as_job(kind, f"{gates.add(shell)} rev {{}} > {{}}.out"))
    assert (done.stdout + done.stderr).count(NOTICE) == 1, done.stderr


def test_a_job_that_asks_for_the_other_system_gets_its_tools(mesh):
    shell = mesh.shell()
    done = shell(f"{INPUTS}; each --requires 'not home' base64 ::: 1")
    assert done.stdout == shell("base64 -w0 1").stdout


def test_a_leader_of_another_system_waits_for_the_caller(mesh):
    shell = mesh.shell()
    job = shell(f"{INPUTS}; each --detach {TOMORROW} 'base64 {{}} > {{}}.out' ::: 1 2").stdout.strip()
    mesh.switch_off()
    with mesh.client(mesh.box) as client:
        client.resume_job(job)
    mesh.wait_for_state(job, "held", mesh.box)
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert shell("cat ?.out").stdout == shell("base64 1; base64 2").stdout
