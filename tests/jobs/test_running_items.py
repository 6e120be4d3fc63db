"""Items are listed, watched, requeued and skipped from another device; devices are drained."""

import contextlib
import itertools
import json
import sys

import pytest

from tests.gates import raise_flag, wait_for_flag
from tests.jobs.item_requests import await_item, await_job, await_output, list_items
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
STEERABLE = ["requeue", "skip"]


@pytest.fixture(scope="module")
def mesh():
    with separate_hosts(2, "--slots", "1") as made:
        # A task that waits for its software on the other device would be taken back, as if a test had requeued it.
        shell = Shell(made[0] / "first", made[1][0])
        shell("each --requires 'not home' 'sleep 0 | tr a b | grep {} || true' ::: 1")
        shell(f"""{sys.executable} -c 'import meshwit; meshwit.Executor(requires="not home").submit(int).result()'""")
        yield made


class Scene:
    """A folder on the first device. Its `./work N` waits until the gate N is open."""

    def __init__(self, mesh, name, sockets):
        work, (self.home, self.other) = mesh
        self.shell, self.gates = Shell(work / name, self.home), work.parent / f"gates-{name}"
        self.gates.mkdir()
        self._open_gates = set()
        self._sockets = sockets

    def program(self, before, after):
        file = self.shell.folder / "work"
        waiting = wait_for_flag(f"{self.gates.name}-$1")
        file.write_text(f"#!/bin/sh\n{before}\n{waiting}\n{after}\n")
        file.chmod(0o755)

    def open(self, *gates):
        for gate, device in itertools.product(set(gates) - self._open_gates, (self.home, self.other)):
            self._sockets.enter_context(raise_flag(device, f"{self.gates.name}-{gate}"))
        self._open_gates.update(gates)

    def start(self, line):
        return self.shell.start(f"{line} > {self.gates}.out")

    def printed(self):
        file = self.gates.with_suffix(".out")
        return file.read_text() if file.exists() else ""

    def requeue(self, job, number):
        """No other item may fail: its failure is checked on the caller's device, whose only slot this one may hold."""

        def others_rest():  # a busy device would hand the item back
            others = (item for item in list_items(self.other, job).values() if item["number"] != number)
            return all(item["state"] in ("done", "failed", "skipped") for item in others)

        first = await_item(self.other, job, number, actions=STEERABLE)["device"]
        wait_for(others_rest, "the other device is idle")
        self.other.run_ok("items", job, "--requeue", str(number))
        await_item(self.other, job, number, state="running", device={"d0": "d1", "d1": "d0"}[first])

    def list_ended(self, job):
        """Wait for the end of a job, and return the number, input, state and exit code of each item."""
        wait_for(lambda: (view := self.home.job(job))["state"] == "completed" and not view["undelivered"], "the end")
        items = json.loads(self.other.run_ok("items", job, "--json"))["items"]
        assert all(item["device"] in ("d0", "d1") and item["seconds"] is not None for item in items)
        return sorted((item["number"], item["input"], item["state"], item["exit_code"]) for item in items)


@pytest.fixture(scope="module")
def sockets():
    """Gates stay open after their test, so that the runs of a failed one end."""
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def scene(mesh, tmp_path, sockets):
    yield (made := Scene(mesh, tmp_path.name, sockets))
    made.open("a", "b", "c", "never", "slow")


@pytest.mark.parametrize("option", ["", "--detach"])
@pytest.mark.main_path
def test_runs_of_each(scene, option):
    scene.program('echo "start $1"', 'echo $1 > $1.txt; echo "end $1"')
    scene.open("good")
    process = scene.start(f"each {option} --title runs{option} --retries 2 ./work ::: good never slow")
    job = await_job(scene.other, f"runs{option}")
    await_output(scene.other, job, 2, "start never")
    assert scene.other.run_ok("items", job, "--output", "2") == "start never\n"
    scene.other.run_ok("items", job, "--skip", "2")
    await_output(scene.other, job, 3, "start slow")
    scene.requeue(job, 3)
    follower = scene.shell.start(f"meshwit items {job} --output 3 --follow")
    assert follower.stdout.readline() == "start slow\n"
    scene.open("slow", "never")
    assert scene.shell.finish(follower).stdout == "end slow\n"
    scene.shell.finish(process, 0 if option else 1)
    assert scene.list_ended(job) == [(1, "good", "done", 0), (2, "never", "skipped", None), (3, "slow", "done", 0)]
    assert set(scene.shell.files()) == {"work", "good.txt", "slow.txt"}


@pytest.mark.parametrize("option", ["", "--detach"])
def test_a_run_that_fails_twice_is_listed_once_and_first(scene, option):
    scene.program('echo "start $1"; [ $1 = bad ] && exit 3', "")
    scene.open("good")
    process = scene.start(f"each {option} --title fails{option} --retries 2 ./work ::: good bad")
    scene.shell.finish(process, 0 if option else 1)
    job = await_job(scene.other, f"fails{option}")
    assert scene.list_ended(job) == [(1, "good", "done", 0), (2, "bad", "failed", 3)]
    assert scene.other.run_ok("items", job).splitlines()[1].split()[:2] == ["2", "failed"]
    assert "start bad" in scene.other.run_ok("items", job, "--output", "2")


def test_items_of_a_script(scene):
    scene.program('echo "start $1"', 'echo "end $1"')
    (scene.shell.folder / "steps.wit").write_text("""Job:Steps() {
        MapCollection:first = Grid.ForEach(name in ["a", "b"], ProcessingOptions(OnError: "Skip"))
            => Program.Run("./work {}", name);
        MapCollection:second = Grid.ForEach(name in ["c"]) => Program.Run("./work {}", name);
    }""")
    scene.open("a")
    process = scene.start("meshwit run steps.wit")
    job = await_job(scene.other, "Steps")
    await_output(scene.other, job, 1, "start b")
    scene.requeue(job, 1)
    scene.other.run_ok("items", job, "--skip", "1")
    await_output(scene.other, job, 0, "start c")
    assert "needs its result" in scene.other.run("items", job, "--skip", "0").stderr
    scene.open("b", "c")
    scene.shell.finish(process, None)
    assert await_item(scene.other, job, 1, state="skipped")["input"] == "b"
    assert "--step" in scene.other.run("items", job, "--output", "0").stderr
    assert scene.other.run_ok("items", job, "--output", "0", "--step", "2") == "start c\nend c\n"
    scene.home.run_ok("items", job, "--requeue", "1")
    await_item(scene.other, job, 1, state="done", exit_code=0)


def test_calls_of_a_python_map(scene):
    (scene.shell.folder / "calls.py").write_text("""
import time, meshwit
def work(name):
    print("start", name)
    time.sleep(600 * (name == "never"))
try:
    list(meshwit.map(work, ["good", "never"]))
except meshwit.TaskError as error:
    print(error)
""")
    process = scene.start(f"{sys.executable} calls.py")
    job = await_job(scene.other, "calls.py")
    await_output(scene.other, job, 1, "start never")
    scene.requeue(job, 1)
    scene.other.run_ok("items", job, "--skip", "1")
    scene.shell.finish(process)
    assert "skipped by d1" in scene.printed()
    assert [item["state"] for _, item in sorted(list_items(scene.other, job).items())] == ["done", "skipped"]


def test_a_failed_call_is_listed_with_its_exception(scene):
    (scene.shell.folder / "failing.py").write_text("""
import meshwit
def work(name):
    raise ValueError("no such sample")
list(meshwit.map(work, ["bad"]))
""")
    scene.shell(f"{sys.executable} failing.py", 1)
    job = await_job(scene.other, "failing.py")
    assert "no such sample" in await_item(scene.other, job, 0, state="failed", input="work('bad')")["error"]


@pytest.mark.parametrize(
    ("options", "early"),
    [("-u", "{0}\nhalf"), ("--here -u", "{0}\nhalf"), ("--linebuffer --tag", "a\t{0}\n"), ("--lb -k", "{0}\n")],
)
def test_live_output_matches_gnu_parallel(scene, options, early):
    scene.program("pwd; printf half", 'echo " line"')
    process = scene.start(f"each {options} -j1 ./work ::: a b")
    wait_for(lambda: scene.printed() == early.format(scene.shell.folder), "the first lines")
    scene.open("a", "b")
    scene.shell.finish(process)
    assert scene.printed() == scene.shell(f"parallel {options.removeprefix('--here')} -j1 ./work ::: a b").stdout


@pytest.mark.parametrize(("first_line", "code"), [("same", 0), ("$$", 255)])
def test_a_repeated_run_prints_no_line_twice_or_fails(scene, first_line, code):
    scene.program(f"echo {first_line}", "echo end")
    process = scene.start(f"each --title again{code} --linebuffer ./work ::: a")
    job = await_job(scene.other, f"again{code}")
    wait_for(scene.printed, "the first line")
    scene.requeue(job, 1)
    await_output(scene.other, job, 1, "\n")
    scene.open("a")
    ended = scene.shell.finish(process, code)
    assert "discarded attempt" in ended.stderr if code else scene.printed() == "same\nend\n"


def test_a_drained_device_gets_no_runs(scene):
    scene.home.run_ok("drain", "d1")
    wait_for(lambda: scene.home.peers()["d1"]["resting"], "the drain")
    assert "6 on d0" in scene.shell("each sleep 0.{} ::: 1 2 3 4 5 6").stderr
    scene.other.run_ok("drain", "--end")
    assert "1 on d1" in scene.shell("each --requires 'not home' echo ::: 1").stderr


def test_down_can_finish_the_running_task(scene):
    """The last test, since it stops a peer."""
    scene.program("echo start", "head -c 30000000 /dev/zero > $1.bin")
    process = scene.start("each --title last --requires 'not home' ./work ::: a")
    await_output(scene.home, await_job(scene.home, "last"), 1, "start")
    down = Shell(scene.gates, scene.other).start("meshwit down --drain")
    assert "1 task" in down.stderr.readline()
    scene.open("a")
    scene.shell.finish(down)
    assert "1 on d1" in scene.shell.finish(process).stderr
    assert (scene.shell.folder / "a.bin").stat().st_size == 30_000_000
