"""While the caller's device works in a large folder itself, other devices get their runs in copies."""

import json
import re
import tempfile
from pathlib import Path

import pytest

from meshwit.programs.local_copy import WORTHWHILE_ENTRIES_MAX
from meshwit.workspace.folder_listing import DEEP_ENTRIES_MAX
from tests.accounts import COPIES
from tests.jobs.laptop_mesh import LaptopMesh
from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
RUNS = 16
MANY = f"mkdir other; cd other; seq {WORTHWHILE_ENTRIES_MAX} | xargs touch; cd .."


@pytest.fixture(scope="module")
def hosts():
    require_netlab()
    with separate_hosts(2, "--slots", "2", variables=COPIES) as made:
        yield made


@pytest.fixture
def shell(hosts):
    made = Shell(Path(tempfile.mkdtemp(dir=hosts[0])), hosts[1][0], variables=COPIES)
    made(f"for n in $(seq {RUNS}); do echo clip $n > c$n.mov; echo old > c$n.mp4; done; echo first > log")
    return made


@pytest.mark.parametrize(
    ("options", "end", "notice"),
    [
        ("", "", ""),
        ("--duplicates", "", ""),
        ("", "; echo {} >> log", "take turns, because they write log"),
        ("", "; echo {} > $(echo scratch); sleep 0.1; grep -qx {} $(echo scr)atch", "take turns|one at a time"),
    ],
    ids=["plain", "duplicates", "shared log", "scratch file"],
)
def test_commits_of_other_devices_are_no_stray_changes(shell, options, end, notice):
    shell(MANY)
    before = shell.files()
    done = shell(f"each --title t {options} 'sleep 1; tr a-z A-Z < {{}} > {{.}}.mp4{end}' ::: *.mov")
    assert all((shell.folder / f"c{n}.mp4").read_text() == f"CLIP {n}\n" for n in range(1, RUNS + 1))
    assert len(set((shell.folder / "log").read_text().split())) == 1 + RUNS * ("log" in end)
    assert 0 < int(re.search(r"(\d+) runs? ran in place", shell.explain())[1]) < RUNS, done.stderr
    assert re.search(notice, done.stderr) if notice else "for more at once" not in done.stderr
    if "scratch" not in end:
        shell("meshwit undo t")
        assert shell.files() == before


@pytest.mark.parametrize(("kind", "is_shared"), [("detached", False), ("script", True)])
def test_a_peer_that_leads_a_job_supervises_its_runs(hosts, shell, kind, is_shared):
    """A result from the other device must not arrive between the two lines that a local run appends."""
    shell(f"{MANY}; touch total")
    command = "sleep 1; tr a-z A-Z < {} > {.}.mp4"
    command = f"echo {{}} >> total; {command}; echo {{}} >> total" if is_shared else command
    call = f"Program.Run({json.dumps(command)}, clip)"
    script = f'Job:job() {{ Object:rows = Grid.ForEach(clip in Files.Glob("*.mov")) => {call}; }}'
    (shell.folder / "job.wit").write_text(script)
    before = shell.files()
    if kind == "detached":
        job = shell(f"each --detach --joblog jobs.log --results printed '{command}' ::: *.mov").stdout.strip()
        LaptopMesh(hosts[1], None).wait_for_delivery(job)
        messages = shell(f"meshwit result {job} 2>&1; rm -r jobs.log printed").stdout
    else:
        messages = shell("meshwit run job.wit --title t --watch --json > printed 2>&1; cat printed; rm printed").stdout
        job = "t"
    assert all((shell.folder / f"c{n}.mp4").read_text() == f"CLIP {n}\n" for n in range(1, RUNS + 1)), messages
    lines = (shell.folder / "total").read_text().split()
    assert len(lines) == 2 * RUNS * is_shared and lines[::2] == lines[1::2], messages
    assert all(re.search(rf'(on |"device": "){device.name}', messages) for device in hosts[1]), messages
    assert "one at a time, because" not in messages and "may be wrong" not in messages
    shell(f"meshwit undo {job}")
    assert shell.files() == before


def test_a_cancelled_job_records_the_run_that_it_stops(hosts, shell):
    shell(MANY)
    before, mesh = shell.files(), LaptopMesh(hosts[1], None)
    job = shell("each --detach 'echo half > {}; sleep 300' ::: *.mp4").stdout.strip()
    wait_for(lambda: any(file.read_text() == "half\n" for file in shell.folder.glob("*.mp4")), "a run", mesh.laptop)
    shell("echo 'Job:other() { Int:n = 1; }' | meshwit run -")  # with its process idle, the job's is not needed
    shell(f"meshwit cancel {job}")
    wait_for(lambda: not shell(f"meshwit undo {job} --dry-run", None).returncode, "the record", mesh.laptop)
    shell(f"meshwit undo {job}")
    assert shell.files() == before


def test_a_detached_job_is_supervised_again_after_a_power_cut(hosts, shell):
    mesh = LaptopMesh(hosts[1], None)
    shell(MANY)
    (shell.folder / "s.py").write_text(
        """
import os, sys, time
open(sys.argv[1], "w").write("half")
if sys.argv[1] == "c3.mp4" and not os.path.exists(cut := os.environ["CUT"]):
    os.mkdir(cut)
    time.sleep(300)
open(sys.argv[1], "w").write("whole")
"""
    )
    line = f"export CUT=$PWD.cut; each --detach --requires \"peer == '{mesh.laptop.name}'\" python3 s.py ::: *.mp4"
    job = shell(line).stdout.strip()
    wait_for(Path(f"{shell.folder}.cut").exists, "the run", mesh.laptop)
    mesh.switch_off()
    mesh.switch_on()
    mesh.wait_for_delivery(job)
    assert {file.read_text() for file in shell.folder.glob("*.mp4")} == {"whole"}
    notes = " ".join(json.loads(shell(f"meshwit undo {job} --json", None).stdout)["notes"])
    kept = dict(re.findall(r"(c\d+.mp4) was written in place; its earlier version is (\S+)", notes))
    assert "c3.mp4" in kept and len(kept) <= 2, notes
    assert {Path(kept.get(file.name, file)).read_text() for file in shell.folder.glob("*.mp4")} == {"old\n"}


@pytest.mark.parametrize("tool", ["modules/tool/bin/tool.py", "tool.py"])
def test_a_deep_folder_is_completed_at_once(shell, tool):
    """As in `node_modules`, each part that the program finds leads to one in another folder."""
    parts = "for p in a b c d e f; do mkdir -p modules/$p/lib; echo $p > modules/$p/lib/part; "
    parts += f"seq -f modules/$p/%g {DEEP_ENTRIES_MAX // 3} | xargs touch; done"
    shell(f"{parts}; echo secret > modules/.token; mkdir -p modules/tool/bin")
    code = "import sys, time; time.sleep(1)\nprint(*(open(f'modules/{p}/lib/part').read().strip() for p in 'abcdef'))"
    (shell.folder / tool).write_text(code)
    for where, repeats in ("home", tool == "tool.py"), ("not home", True):
        done = shell(f"each --title '{where}' -j1 --requires '{where}' python3 {tool} ::: 1 2 3")
        log = shell(f"meshwit logs '{where}' 2>&1").stdout
        assert done.stdout == "a b c d e f\n" * 3 and "in place" not in done.stderr + shell.explain()
        assert log.count("it is repeated") == repeats, log
