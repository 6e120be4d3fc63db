"""One `meshwit undo` reverses a program's calls, those on its own device included."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.accounts import with_view_and_copies
from tests.client import changing_calls
from tests.gates import GATED, serve_gates
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.processes

needs_shell = pytest.mark.skipif(os.sep != "/", reason="it uses the programs of POSIX")


def describe(folder):
    """The mode of each path, and the time and content of each file."""
    found = {}
    for path in folder.rglob("*"):
        status = path.lstat()
        if "__pycache__" not in path.parts:
            content = (status.st_mtime_ns, status.st_nlink, path.read_bytes()) if path.is_file() else None
            found[path.relative_to(folder).as_posix()] = status.st_mode, content
    return found


class Project:
    """A folder of a user who has no peer."""

    def __init__(self, base):
        self.folder, self.home = base / "files" / "project", base / "home"
        changing_calls.prepare(self.folder)
        shutil.copy(changing_calls.__file__, self.folder / "program.py")
        self.before = describe(self.folder.parent)

    def run(self, *arguments):
        variables = os.environ | {"MESHWIT_HOME": str(self.home)}
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True, timeout=300)

    def call(self, body, main="list(executor.map(call, range(8)))", options=""):
        """Run a program whose function has this body."""
        body, main = (textwrap.indent(textwrap.dedent(code), "    ") for code in (body, main))
        (program := self.home.with_name("program.py")).write_text(
            "import meshwit, os, sqlite3, subprocess, time\nfrom pathlib import Path\n"
            f"def call(item):\n{body}\nwith meshwit.Executor({options}) as executor:\n{main}\n"
        )
        assert (done := self.run(str(program))).returncode == 0, done.stderr

    def list_jobs(self):
        return json.loads(self.run("-m", "meshwit", "undo", "--json").stdout)["jobs"]

    def undo(self, *options):
        done = self.run("-m", "meshwit", "undo", "program.py", "--json", *options)
        assert done.stdout.startswith('{"id"'), done.stdout + done.stderr
        return json.loads(done.stdout)

    def list_differences(self):
        now = describe(self.folder.parent)
        changed = (path for path in now.keys() | self.before.keys() if now.get(path) != self.before.get(path))
        return sorted(path.removeprefix("project/") for path in changed)


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.parametrize("function", ["intricate", pytest.param("libraries", marks=pytest.mark.long)])
def test_all_changes_are_reversed(project, function):
    for module in ("pandas", "pyarrow", "PIL") if function == "libraries" else ():
        pytest.importorskip(module)
    assert (done := project.run("program.py", function)).returncode == 0, done.stderr
    changed, expected = project.list_differences(), project.undo("--dry-run")
    assert changed and project.list_differences() == changed
    report = project.undo()
    assert not project.list_differences(), report
    assert report == expected and report["complete"]
    assert project.undo()["complete"] and not project.list_differences()


def test_calls_that_change_no_data_leave_no_journal(project):
    project.call(
        """
        import platform, tempfile
        Path("log").read_text(), platform.processor(), os.makedirs("tree0", exist_ok=True)
        Path("absent").unlink(missing_ok=True), open(os.devnull, "w").close()
        with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile(), tempfile.TemporaryFile():
            Path(folder, "scratch").write_text("scratch")
        """
    )
    assert not project.list_jobs()


def test_later_edits_stay(project):
    project.call(
        """
        Path(f"replaced{item}").write_text("call"), Path(f"new{item}").write_text("call")
        os.rename(f"moved{item}", f"renamed{item}")
        with open(f"rotated{item}", "a") as log:
            log.write("call")
        """
    )
    edited = ["new1", "renamed2", "replaced0", "rotated3"]
    for name in edited:
        (project.folder / name).write_text("an edit, which is longer than what the call wrote")
    report = project.undo()
    assert not report["complete"] and all(name in str(report["notes"]) for name in edited)
    assert project.list_differences() == ["moved2", *edited]
    (project.folder / "replaced0").unlink()
    project.undo()
    assert "replaced0" not in project.list_differences()


@pytest.mark.long
def test_sequential_calls_and_maps_are_one_job_and_an_edit_between_them_stays(project):
    project.call(
        'Path(f"new{item}").write_text("call"), Path("shared").write_text(str(item))',
        """
        for item in range(60):
            executor.submit(call, item).result()
        Path("new59").write_text("the program's own")
        list(executor.map(call, range(2000)))
        """,
    )
    assert len(project.list_jobs()) == 1 and "new59" in project.undo()["notes"][0]
    assert project.list_differences() == ["new59"] and (project.folder / "new59").read_text() == "the program's own"


@pytest.mark.long
def test_a_killed_call_is_reversed(project):
    project.call(
        """
        os.remove("deleted0")
        with open("replaced0", "w") as old, open("new", "w") as new:
            time.sleep(3)
            print("half", file=old, flush=True), print("half", file=new, flush=True)
            os._exit(1)
        """,
        "assert executor.submit(call, 0).exception()",
    )
    assert project.list_differences()
    assert project.undo()["complete"] and not project.list_differences()


@needs_shell
def test_programs_are_covered_as_far_as_they_name_files(project):
    project.call(
        """
        subprocess.run(["mv", f"moved{item}", os.path.abspath(f"../beside/moved{item}")], check=True)
        subprocess.run(f"sort log > replaced{item}; echo more >> shared; rm gone{item}/deep/*", shell=True, check=True)
        os.system(f"mkdir new{item}; cp cut{item} new{item}/copy; touch $(echo unnamed | tr a-z A-Z)")
        """
    )
    assert ["do not name" in note for note in project.undo()["notes"]] == [True]
    assert project.list_differences() == ["UNNAMED"]


@needs_shell
@pytest.mark.parametrize(
    "command",
    ["tar -cf archive tree0; rm -r tree0", pytest.param("mv $(echo CUT0 | tr A-Z a-z) out", marks=pytest.mark.long)],
)
def test_the_only_copy_of_a_file_stays(project, command):
    project.call(f"os.system({command!r})", "executor.submit(call, 0).result()")
    changed = project.list_differences()
    assert "was not saved" in str(project.undo()["notes"]) and project.list_differences() == changed


@pytest.mark.long
def test_a_huge_file_and_a_database_are_reported(project):
    project.call('sqlite3.connect(f"{item}.db").executescript("create table a(b)")')
    assert sum(".db was written in place" in note for note in project.undo()["notes"]) == 8
    with (project.folder / "huge").open("wb") as file:
        file.truncate(2 * 10**9 if os.sep == "/" else 0)
    project.call('os.rename("huge", "renamed"), Path("renamed").write_text("rest")', "executor.submit(call, 0)")
    if project.undo()["complete"]:  # the disk can clone files
        assert (project.folder / "huge").exists()
    else:
        assert (project.folder / "renamed").read_text() == "rest"


def test_calls_go_on_without_a_journal(project):
    project.home.mkdir()
    (project.home / "undo").write_text("in the way")
    assert (done := project.run("program.py", "common")).returncode == 0, done.stderr
    assert (project.folder / "replaced7").read_text() == "second"


SHARED = f"""
import meshwit, os, sys
from pathlib import Path
from changing_calls import ITEMS, common
{GATED}
def call(item):
    if item < ITEMS:
        common(item)
    (Path.home() / f"result{{item}}").write_text("at home")
    with open("log", "a") as log:
        log.write(f"item {{item}}\\n")

with meshwit.Executor() as executor:
    list(executor.map(gated(call), range(0, 40, 2)))
with meshwit.Pool() as pool:
    pool.map(gated(call), range(1, 40, 2), chunksize=1)
"""


@needs_shell
@pytest.mark.long
@with_view_and_copies
def test_a_map_on_two_devices_is_reversed_whole(overrides):
    with separate_hosts(2, "--slots", "2", variables=overrides) as (work, made), serve_gates(made):
        shell = Shell(work / "project", made[0])
        shutil.copy(changing_calls.__file__, shell.folder)
        (shell.folder / "program.py").write_text(SHARED)
        changing_calls.prepare(shell.folder)
        before = describe(work)
        shell(f"{sys.executable} program.py")
        (journal,) = Path(made[0].folder).glob("**/undo/*/calls")
        assert journal.with_name("journal").stat().st_size, "the other device has changed nothing"
        assert len(list(made[0].user_home.glob("result*"))) == 40
        shell("meshwit undo program.py")
        assert describe(work) == before and not list(made[0].user_home.glob("result*"))


HAS_HOOK = "from meshwit.pycall.worker.journalling.change_watch import ChangeWatch as W; assert W.current.has_hook is "


def test_calls_that_change_nothing_get_no_audit_hook(project):
    body = f"import numpy; print(Path('program.py').read_text()[:9]); {HAS_HOOK}False; return numpy.ones(10**6)"
    project.call(body)
    frames = "import traceback; assert [each.name for each in traceback.extract_tb(e.__traceback__)] == ['call']"
    project.call(f"try: open('missing')\nexcept OSError as e: {frames}")
    project.call(f"os.mkdir(f'made{{item}}'); {HAS_HOOK}True")


@pytest.mark.parametrize(
    "change",
    [
        "from os import remove; remove('program.py')",
        "os.close(os.open('program.py', flags=os.O_WRONLY | os.O_TRUNC))",
        "open('program.py', mode='r+b').truncate(5)",
        "Path('program.py').rename('other.py')",
        "import tarfile; tarfile.open('program.py', 'w').close()",
    ],
)
def test_the_first_change_of_a_process_is_undone(project, change):
    project.call(change, "executor.submit(call, 0).result()")
    assert project.list_differences() and project.undo()["complete"]
    assert not project.list_differences()


def test_a_file_that_is_opened_for_appending_and_rewritten(project):
    rewrite = "with open('program.py', '{}') as file: file.truncate(0); file.write('x' * 10**5)"
    project.call(rewrite.format("a+"), "executor.submit(call, 0).result()")
    assert project.undo()["complete"] and not project.list_differences()
    project.call(rewrite.format("a"), "executor.submit(call, 0).result()")
    assert not project.undo()["complete"]
    assert (project.folder / "program.py").read_text() == "x" * 10**5


@needs_shell
@pytest.mark.parametrize("opening", ["numpy.memmap('program.py', mode='r+')", "open('program.py', 'r+b', 0)"])
def test_a_file_that_stays_open_between_calls_is_restored(project, opening):
    body = f"""
    import numpy
    if not item:
        os.kept = {opening}
    else:
        time.sleep(0.05)
        os.kept.write(b'x') if hasattr(os.kept, 'write') else os.kept.fill(7)
    """
    project.call(body, "for item in range(3): executor.submit(call, item).result()", "1")
    assert project.list_differences() == ["program.py"]
    assert project.undo()["complete"] and not project.list_differences()


def test_native_classes_stay_classes(project):
    pytest.importorskip("pyarrow")
    project.call("import pyarrow; assert not isinstance(item, pyarrow.OSFile)")
