"""A cleaner of old files never deletes the originals of a copy. `find` plays the cleaner, as on many servers."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from tests.accounts import COPIES
from tests.mesh.devices import wait_for
from tests.portability import needs_posix
from tests.programs.hosts import Shell, own_devices

pytestmark = [pytest.mark.processes, needs_posix("`find` that deletes")]
DAY_S = 24 * 3600
AGES = {"a.mov": 10, "notes.txt": 20, "raw/b.mov": 30, "recent.txt": 0}
OLDEST_FIRST = ["raw/b.mov", "notes.txt", "a.mov"]
LIKE_MACOS = ("-atime", "+3", "-mtime", "+3")
LIKE_A_CLUSTER = ("-atime", "+30")
WORK = """
import os, pathlib, sys, time

def work(*deleted):
    gate = pathlib.Path(os.environ["GATE"])
    with open(gate / "attempts", "a") as attempts:
        print(os.getcwd(), file=attempts)
    while not (gate / "open").exists():
        time.sleep(0.05)
    for name in deleted:
        os.remove(name)
    pathlib.Path("out").write_text("done")

if __name__ == "__main__":
    work(*os.environ.get("DELETED", "").split())
"""


class Job:
    """A folder with old files, and a command whose attempts wait at a gate."""

    def __init__(self, shell, gate):
        self.shell, self._gate = shell, gate
        gate.mkdir()
        shell.variables["GATE"] = str(gate)
        (shell.folder / "raw").mkdir()
        (shell.folder / "work.py").write_text(WORK)
        for name, days in AGES.items():
            (shell.folder / name).write_text(name)
            os.utime(shell.folder / name, (time.time() - days * DAY_S,) * 2)
        self.before = shell.files()

    def list_attempts(self):
        """The folders in which they ran."""
        file = self._gate / "attempts"
        return list(map(Path, file.read_text().splitlines())) if file.exists() else []

    def run(self, line, cleaner=lambda copy: None, code=0):
        process = self.shell.start(line)
        try:
            cleaner(wait_for(self.list_attempts, "the first attempt has begun")[0])
        finally:
            (self._gate / "open").touch()
            done = self.shell.finish(process, code)
        return done


def clean(folder, ages):
    subprocess.run(["chmod", "u+r", *folder.glob("*/workspace-*"), folder], check=True)  # cleaners run as root
    subprocess.run(["find", folder, "-type", "f", *ages, "-delete"], check=True)


@pytest.fixture
def job(tmp_path):
    return Job(Shell(tmp_path / "work", variables=COPIES), tmp_path / "gate")


def test_copies_avoid_the_temporary_folder(job, tmp_path):
    (temporary := tmp_path / "tmp").mkdir()
    job.run(f"TMPDIR={temporary} meshwit each python work.py ::: a.mov", lambda _: clean(temporary, LIKE_MACOS))
    [copy] = job.list_attempts()
    assert copy != job.shell.folder and not copy.is_relative_to(temporary)
    assert job.shell.files() == job.before | {"out": b"done"}


@pytest.mark.parametrize(
    ("is_inside", "ages", "named"),
    [
        pytest.param(True, LIKE_MACOS, "a.mov", id="inside the copy"),
        pytest.param(False, LIKE_A_CLUSTER, ".", id="named files"),
        pytest.param(False, LIKE_MACOS, "a.mov", id="from above", marks=pytest.mark.long),
    ],
)
def test_a_cleaned_copy_is_replaced(job, tmp_path, is_inside, ages, named):
    def cleaner(copy):
        clean(copy if is_inside else tmp_path / "scratch", ages)
        assert not (copy / "notes.txt").exists()

    job.run(f"MESHWIT_SCRATCH={tmp_path}/scratch meshwit each python work.py ::: {named}", cleaner)
    assert job.shell.files() == job.before | {"out": b"done"}
    assert "cleaner" in job.shell.explain()
    assert len(job.list_attempts()) == 2 and job.shell.folder not in job.list_attempts()


@pytest.mark.long
def test_a_cleaned_run_that_may_not_repeat_fails(job, tmp_path):
    line = f"MESHWIT_SCRATCH={tmp_path}/scratch meshwit each --no-repeat python work.py ::: a.mov"
    done = job.run(line, lambda _: clean(tmp_path / "scratch", LIKE_MACOS), code=1)
    assert job.shell.files() == job.before and "MESHWIT_SCRATCH" in done.stderr


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("deleted", "options", "named", "attempts"),
    [
        pytest.param("raw/b.mov", "", "a.mov", 2, id="the oldest"),
        pytest.param("recent.txt", "", "a.mov", 1, id="a new file"),
        pytest.param("notes.txt", "", "a.mov", 1, id="an older one is left"),
        pytest.param("raw/b.mov", "", "raw", 1, id="in a named folder"),
        pytest.param("raw/b.mov", "--no-repeat", "a.mov", 1, id="without repeats"),
    ],
)
def test_a_run_deletes_files_itself(job, deleted, options, named, attempts):
    done = job.run(f"DELETED={deleted} meshwit each --title tidy {options} python work.py ::: {named}")
    assert ("cleaner" in done.stderr + job.shell.explain()) == (attempts > 1 or bool(options))
    assert job.shell.files().keys() == job.before.keys() - {deleted} | {"out"}
    assert len(job.list_attempts()) == attempts
    job.shell("meshwit undo tidy")
    assert job.shell.files() == job.before


@pytest.mark.long
def test_a_job_that_consumes_the_oldest_files_repeats_one_run(job):
    (job.shell.folder / "consume.py").write_text(f"import sys, work\nwork.work({OLDEST_FIRST}[int(sys.argv[1])])")
    job.run("meshwit each -j1 python -B consume.py ::: 0 1 2")
    assert job.shell.files().keys().isdisjoint(OLDEST_FIRST) and len(job.list_attempts()) == 4


CALL = """
import meshwit, subprocess
with meshwit.Executor(requires="not home") as executor:
    executor.submit(subprocess.run, ["python", "work.py", "notes.txt"], check=True).result()
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "code"),
    [
        pytest.param("meshwit each --requires 'not home' python work.py ::: notes.txt", 0, id="each"),
        pytest.param("meshwit train --requires 'not home' -n 1 work.py notes.txt", 0, id="train"),
        pytest.param("python call.py", 1, id="a call that may not run at home"),
    ],
)
def test_a_cleaner_on_another_device(tmp_path, line, code):
    variables = COPIES | {"MESHWIT_SCRATCH": str(tmp_path / "scratch")}
    with own_devices(2, tmp_path, variables=variables) as (caller, _):
        shell = Shell(tmp_path / "work", caller)
        (shell.folder / "call.py").write_text(CALL)
        job = Job(shell, tmp_path / "gate")

        def cleaner(copy):
            assert (copy / "notes.txt").exists()
            clean(tmp_path / "scratch", LIKE_MACOS)
            assert not (copy / "notes.txt").exists()

        done = job.run(line, cleaner, code)
        assert "cleaner" in (shell.explain() if "each" in line else done.stdout + done.stderr)
        assert shell.files() == job.before | ({} if code else {"out": b"done"})


@pytest.mark.parametrize("search", ["du -s", "grep -r anything"])
def test_another_programs_search_has_no_effect(job, tmp_path, search):
    def search_scratch(_):
        job.shell(f"{search} {tmp_path}/scratch", code=None)

    job.run(f"MESHWIT_SCRATCH={tmp_path}/scratch meshwit each python work.py ::: a.mov", search_scratch)
    [copy] = job.list_attempts()
    assert copy != job.shell.folder and job.shell.files() == job.before | {"out": b"done"}
