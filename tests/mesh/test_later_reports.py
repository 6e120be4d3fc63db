"""Those who ask for a job later learn what they would have learned by watching it."""

import json
import re
import subprocess
import sys
import time

import pytest
from PIL import Image

from tests.mesh.devices import Device, open_mesh, wait_for
from tests.netlab import Netlab, missing

SKIPS = """
Job:Main()
{
    Trace("a word of the script");
    StringCollection:texts = Grid.ForEach(path in ["here.txt", "gone.txt"], ProcessingOptions(OnError: "Skip"))
        => Files.ReadText(path);
}
"""
MISSING = "1 item failed and was skipped:\n  item 1 (gone.txt)"
pytestmark = [pytest.mark.processes, pytest.mark.skipif(bool(missing()), reason=missing())]


@pytest.fixture(scope="module")
def shared_device(tmp_path_factory):
    with Netlab(1) as lab:
        made = Device(lab.host(0), tmp_path_factory.mktemp("shared") / "d0", "desk")
        try:
            open_mesh([made])
            yield made
        finally:
            made.stop()


@pytest.fixture
def device(shared_device, tmp_path, monkeypatch):
    """One device for all tests, with a running peer. Each test has its own current folder."""
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    if not shared_device.alive():
        shared_device.stop()
        open_mesh([shared_device])
    yield shared_device
    for job in shared_device.get("jobs"):
        if job["state"] not in ("completed", "failed", "cancelled"):
            shared_device.run("cancel", job["id"])


@pytest.mark.long
def test_missing_files_are_reported_until_present(device, tmp_path):
    (tmp_path / "work" / "here.txt").write_text("here")
    (tmp_path / "work" / "skips.wit").write_text(SKIPS)
    id = device.run_ok("run", "skips.wit", "--detach").strip()
    for command in (["result", id, "--wait"], ["result", id], ["result", id, "--quiet"], ["attach", id]):
        done = device.run(*command)
        assert done.returncode == 0 and MISSING in done.stderr, (command, done.stderr)
        assert ("a word of the script" in done.stderr) is ("--quiet" not in command)
    assert [each["item_text"] for each in json.loads(device.run_ok("result", id, "--json"))["skipped"]] == ["gone.txt"]
    assert "completed, 1 skipped" in device.run_ok("jobs")
    assert f"1 item; see: meshwit items {id}, or meshwit logs {id}" in device.run_ok("status", id)

    resumed = device.run("resume", id).stderr
    assert (
        MISSING in resumed and "even if their files have changed since" in resumed and "earlier version" not in resumed
    )
    (tmp_path / "work" / "gone.txt").write_text("back")
    (tmp_path / "work" / "skips.wit").write_text(SKIPS.replace("a word", "another word"))
    again = device.run("resume", id)
    assert (
        "skips.wit has changed, but the job continues with the earlier version" in again.stderr
        and "another word" not in again.stderr
    )
    assert "failed" not in again.stderr and "back" in again.stdout


def test_failed_move_stays_failed_without_its_file(device, tmp_path):
    work = tmp_path / "work"
    for name in ("a.txt", "b.txt"):
        (work / name).write_text(name)
    (work / "sort.wit").write_text('Job:Main() { Files.Move("a.txt", "b.txt"); }')
    assert 'the file "b.txt" already exists' in device.run("run", "sort.wit").stderr
    (work / "a.txt").rename(work / "c.txt")
    resumed = device.run("resume", "Main")
    assert resumed.returncode and 'no file "a.txt"' in resumed.stderr


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda work: (work / "m" / "3.txt").write_text("3"), '"m/3.txt" was added after the files were listed'),
        (lambda work: (work / "m" / "1.txt").unlink(), '"m/1.txt" is gone since it was listed'),
        (lambda work: (work / "m" / "notes.md").write_text(""), ""),
    ],
    ids=["added", "deleted", "another kind"],
)
def test_resumed_job_warns_about_stale_listing(device, tmp_path, change, expected):
    work = tmp_path / "work"
    (work / "m").mkdir()
    (work / "m" / "1.txt").write_text("1")
    (work / "sum.wit").write_text("""Job:Main() {
        StringCollection:texts = Grid.ForEach(path in Files.Glob("m/*.txt")) => Files.ReadText(path);
        Files.WriteText("m/own.txt", "0");
        Return(Files.ReadText("late.txt"));
    }""")
    assert device.run("run", "sum.wit").returncode
    (work / "late.txt").write_text("late")
    change(work)
    resumed = device.run("resume", "Main")
    assert "late" in resumed.stdout
    assert expected in resumed.stderr if expected else "listed" not in resumed.stderr


def test_resume_hint_names_results_and_folder(device, tmp_path):
    (tmp_path / "work" / "skips.wit").write_text(SKIPS)
    assert " --out web --only texts\n" in device.run("run", "skips.wit", "--out", "web", "--only", "texts").stderr


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "change",
    [
        'Files.WriteText("list.txt", Files.ReadText("./list.txt") + "x");',
        'Grid.ForEach(p in ["list.txt"]) => Files.WriteText(p, Files.ReadText(p) + "x");',
        'Files.Move("list.txt", "old.txt"); Files.WriteText("list.txt", Files.ReadText("old.txt") + "x"); '
        'Files.Delete("old.txt");',
        'String:end = ".txt"; StringCollection:read = Grid.ForEach(p in ["list"]) => Files.ReadText(p + end); '
        'Files.WriteText("list.txt", read[0] + "x");',
    ],
    ids=["calls", "step", "moved", "joined path"],
)
def test_files_are_changed_again_only_on_request(device, tmp_path, change):
    work = tmp_path / "work"
    for name in ("here.txt", "list.txt"):
        (work / name).write_text("")
    (work / "skips.wit").write_text(f"{SKIPS.rstrip().removesuffix('}')}{change}}}")
    device.run_ok("run", "skips.wit")
    refused = device.run("resume", "Main")
    assert refused.returncode and "already made: list.txt" in refused.stderr and "--again" in refused.stderr
    assert (work / "list.txt").read_text() == "x"
    device.run_ok("resume", "Main", "--again")
    assert (work / "list.txt").read_text() == "xx"


NEWS = """
import itertools, meshwit
events = meshwit.control.events()
print("ready", flush=True)
for event in itertools.islice((each for each in events if each.job), 2):
    print(event.kind, event.job, event.text)
"""


@pytest.mark.long
def test_finished_caller_log_and_job_news_are_replicated(tmp_path):
    with Netlab(2) as lab:
        here, there = (Device(lab.host(at), tmp_path / f"d{at}", f"d{at}") for at in range(2))
        try:
            open_mesh([here, there])
            (tmp_path / "fit.py").write_text(
                "import meshwit; list(meshwit.map(print, ['first'])); list(meshwit.map(lambda x: print(x), ['second']))"
            )
            assert not here.popen([sys.executable, str(tmp_path / "fit.py")], env=here.environment).wait(120)
            for command in ("result", "attach"):
                assert "went to the program itself" in there.run(command, "fit.py").stderr, command
            for device in (here, there):
                printed = [json.loads(line) for line in device.run_ok("logs", "fit.py", "--json").splitlines()]
                assert [each["text"] for each in printed if each["event"] == "output"] == ["first\n", "second\n"]
                assert [each["number"] for each in printed] == sorted({each["number"] for each in printed})
                assert printed[-1]["event"] == "completed"

            watching = there.popen([sys.executable, "-c", NEWS], env=there.environment, stdout=subprocess.PIPE)
            assert watching.stdout.readline() == b"ready\n"
            (tmp_path / "quick.wit").write_text("Job:Quick() { Trace(1); }")
            job = json.loads(here.run_ok("run", str(tmp_path / "quick.wit"), "--json"))["id"]
            said, _ = watching.communicate(timeout=60)
            assert said.decode().splitlines() == [
                f"job-started {job} d0 starts Quick, job {job}",
                f"job-completed {job} d0 has completed Quick, job {job}",
            ]
        finally:
            here.stop()
            there.stop()


def test_activity_warnings_reach_callers_and_late_watchers(device, tmp_path):
    (tmp_path / "work" / "none.wit").write_text('Job:Main() { Return(Files.Glob("*.csv").Count); }')
    ran = json.loads(device.run_ok("run", "none.wit", "--json"))
    assert ran["notes_count"] == 1 and 'no file matches "*.csv"' in ran["notes"][0]["text"]
    assert json.loads(device.run_ok("result", ran["id"], "--json"))["notes"] == ran["notes"]
    assert device.run("result", ran["id"]).stderr.count('Files.Glob: no file matches "*.csv"') == 1


@pytest.mark.parametrize(("target", "expected"), [('"all.csv"', True), ('"out/all.csv"', False), ("paths[0]", False)])
def test_output_among_own_inputs_is_reported(device, tmp_path, target, expected):
    (tmp_path / "work" / "a.csv").write_text("A\n1\n")
    (tmp_path / "work" / "sum.wit").write_text(f"""Job:Main() {{
        StringCollection:paths = Files.Glob("*.csv");
        Table.Write({target}, Transform.Flatten(path in paths) => Table.Read(path));
    }}""")
    for _ in range(2):
        assert ('"all.csv" matches "*.csv"' in device.run("run", "sum.wit").stderr) is expected


@pytest.mark.long
def test_absent_members_are_named_with_stale_data(tmp_path):
    (tmp_path / "quick.wit").write_text("Job:Quick() { Trace(1); }")
    with Netlab(2) as lab:
        here, there = (Device(lab.host(at), tmp_path / f"d{at}", f"d{at}") for at in range(2))
        try:
            open_mesh([here, there])
            job = json.loads(here.run_ok("run", str(tmp_path / "quick.wit"), "--json"))["id"]
            assert "unreachable" not in here.run("result", "Quick").stderr
            there.kill()
            wait_for(lambda: here.peers()["d1"]["state"] == "dead", "the loss", here)
            for command in (["result", "Quick"], ["status", "Quick"], ["status", "Other"], ["jobs"]):
                assert "d1 is unreachable" in here.run(*command).stderr, command
            assert "unreachable" not in here.run("result", job).stderr
            assert "d1 is unreachable" in json.loads(here.run_ok("result", "Quick", "--json"))["doubt"]
            program = [sys.executable, "-c", "import meshwit; meshwit.attach('Quick').result()"]
            asked = here.popen(program, env=here.environment, stderr=subprocess.PIPE)
            assert b"d1 is unreachable" in asked.communicate(timeout=60)[1]
            assert "no answer from d1" in here.run("doctor").stdout
            assert "another mesh" not in there.run("doctor").stdout
        finally:
            here.stop()
            there.stop()


@pytest.mark.long
def test_overridden_property_is_reported(device):
    said = []
    for given in ("room=attic", "disk=big"):
        device.run_ok("down")
        said.append(device.run("up", "--background", "--property", given).stderr)
    device.run_ok("down")
    assert "is gone" not in said[0] and "room=attic is gone" in said[1]


@pytest.mark.long
def test_peer_folder_does_not_shadow_libraries(device, tmp_path):
    work = tmp_path / "work"
    device.run_ok("down")
    for name in ("msgspec.py", "PIL.py"):
        (work / name).write_text("raise SystemExit('my own file')")
    (work / "size.wit").write_text('Job:Main() { Return(Image.Width(Image.Color(7, 5, "#000000"))); }')
    device.run_ok("up", "--background")
    try:
        assert "7" in device.run_ok("run", "size.wit")
    finally:
        device.run_ok("down")


@pytest.mark.long
def test_paused_run_of_same_script_is_reported(device, tmp_path):
    (tmp_path / "work" / "wait.wit").write_text("Job:Main(Int:ms) { Pause(ms); }")
    old = device.run_ok("run", "wait.wit", "--ms", "600000", "--detach").strip()
    assert not json.loads(device.run_ok("run", "wait.wit", "--ms", "1", "--json"))["earlier_runs"]
    device.run_ok("pause", old)
    assert json.loads(device.run_ok("run", "wait.wit", "--ms", "1", "--json"))["earlier_runs"] == [old]
    assert device.run("run", "wait.wit", "--ms", "1").stderr.count(f"meshwit cancel {old}") == 2


PAINTS = """Job:Main(Int:height)
{
    Int:width = Files.ReadText("width.txt").Length;
    Bool:waits = width == 1;
    Files.WriteText("begun", "");
    Loop(1200) { If(waits) { Pause(100); Bool:goes = Files.Exists("go"); waits = !goes; } }
    Image.Save(Image.Color(width, height, "#000000"), "web.png");
}"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("later", "restarts", "named"),
    [
        ("./paint.wit --height 1", False, "run of this script"),
        ("paint.wit --height 1 --here", True, "run of this script"),
        ("paint.wit --height 2", False, "job"),
        ("other/paint.wit --height 1", False, "job"),
    ],
)
def test_late_older_run_keeps_newer_image(device, tmp_path, later, restarts, named):
    work = tmp_path / "work"
    (work / "other").mkdir()
    for name, text in {"paint.wit": PAINTS, "other/paint.wit": PAINTS, "width.txt": "x"}.items():
        (work / name).write_text(text)
    old = device.run_ok("run", "paint.wit", "--height", "1", "--detach").strip()
    wait_for((work / "begun").exists, "it has read its input")
    if restarts:
        device.run_ok("down")
    (work / "width.txt").write_text("xx")
    device.run_ok("run", *later.split())
    (work / "go").touch()
    try:
        if restarts:
            device.run_ok("up", "--background")
        wait_for(lambda: device.job(old).get("state") == "completed", "the earlier run has ended")
        assert f"a later {named}, and stays" in device.run("result", old).stderr
    finally:
        device.run_ok("down")
    with Image.open(work / "web.png") as newer, Image.open(work / f"web.conflict-{old[:6]}.png") as own:
        assert (newer.width, own.width) == (2, 1)


GATHERS = """Job:Main()
{
    StringCollection:texts = ForEach(path in Files.Glob("*.txt")) => Files.ReadText(path);
    Files.Copy("a.txt", "copy.txt");
    Files.WriteText("b.txt", "own");
    Pause(1000);
    Files.WriteText("begun", "");
    Bool:waits = true;
    Loop(1200) { If(waits) { Pause(100); Bool:goes = Files.Exists("go"); waits = !goes; } }
}"""


@pytest.mark.long
@pytest.mark.parametrize("edited", [[], ["a.txt", "new.txt"]])
def test_interrupted_job_lists_changed_inputs(device, tmp_path, edited):
    work = tmp_path / "work"
    for name, text in {"gather.wit": GATHERS, "a.txt": "old", "b.txt": "old"}.items():
        (work / name).write_text(text)
    job = device.run_ok("run", "gather.wit", "--detach").strip()
    wait_for((work / "begun").exists, "it has read its inputs")
    device.run_ok("down")
    for name in ("go", *edited):
        (work / name).write_text("new")
    device.run_ok("up", "--background")
    try:
        wait_for(lambda: device.job(job).get("state") == "completed", "it has gone on")
        report = device.run("result", job).stderr
        assert {*re.findall(r'"(\w+\.txt)"[^"]* (?:since|was added)', report)} == {*edited}
    finally:
        device.run_ok("down")


@pytest.mark.long
def test_end_without_standby_is_unconfirmed(tmp_path):
    (tmp_path / "lot.wit").write_text("""Job:Lot() {
        Loop(6000) { If(Files.Exists("gate")) { Break; } Pause(50); }
    }""")
    with Netlab(2) as lab:
        here, there = (Device(lab.host(at), tmp_path / f"d{at}", f"d{at}") for at in range(2))
        try:
            open_mesh([here, there])
            job = here.run_ok("run", str(tmp_path / "lot.wit"), "--root", str(tmp_path), "--detach").strip()
            wait_for(lambda: here.job(job).get("standbys"), "a standby", here)
            there.kill()
            wait_for(lambda: here.peers()["d1"]["state"] == "dead", "the loss", here)
            (tmp_path / "gate").touch()
            here.run_ok("result", job, "--wait")
            assert "d1 is unreachable: if it has continued this job" in here.run("result", job).stderr
        finally:
            here.stop()
            there.stop()


@pytest.mark.long
def test_resumed_job_log_has_wall_clock_times(device, tmp_path):
    (tmp_path / "work" / "late.wit").write_text('Job:Main() { Trace(Files.ReadText("late.txt")); }')
    assert device.run("run", "late.wit").returncode
    time.sleep(3)
    (tmp_path / "work" / "late.txt").write_text("there")
    before = int(time.time())
    assert json.loads(device.run_ok("resume", "Main", "--json"))["edited_inputs"] == []
    times = [time.strftime("%H:%M:%S", time.localtime(each)) for each in range(before, int(time.time()) + 2)]
    last = device.run_ok("logs", "Main").splitlines()[-1]
    assert last in [f"{each} the job is completed" for each in times]


def test_inputs_edited_after_reading_are_reported(device, tmp_path):
    work = tmp_path / "work"
    (work / "edit.wit").write_text("""Job:Main() {
        String:all = Files.ReadText("prices.txt") + Files.ReadText("same.txt") + Files.ReadText("log.txt");
        Array:texts = Grid.ForEach(path in ["same.txt", "item.txt"]) => Files.ReadText(path);
        Delay(1500) { Files.WriteText("log.txt", "read"); }
        While(!Files.Exists("late.txt")) { Delay(50) { } }
        Delay(3000) { all = Files.ReadText("late.txt") + Files.ReadText("log.txt"); }
    }""")
    for name in ("prices", "item", "same", "log"):
        (work / f"{name}.txt").write_text("")
    id = device.run_ok("run", "edit.wit", "--detach").strip()
    deadline = time.monotonic() + 60
    while not (work / "log.txt").read_text():
        assert time.monotonic() < deadline
        time.sleep(0.05)
    for name in ("prices", "item", "late", "log"):
        (work / f"{name}.txt").write_text("new")
    assert json.loads(device.run_ok("result", id, "--wait", "--json"))["edited_inputs"] == ["prices.txt", "item.txt"]
    assert "may be out of date:\n  prices.txt\n" in device.run("attach", id).stderr


@pytest.mark.long
def test_only_files_of_earlier_runs_are_stale(device, tmp_path):
    script = 'Job:Main(Int:n) { ForEach(i in Int.Range(0, n)) { Files.WriteText("out/" + i + ".txt", ""); } }'
    (tmp_path / "work" / "series.wit").write_text(script)
    device.run_ok("run", "series.wit", "--n", "3")
    id = device.run_ok("run", "series.wit", "--n", "2", "--detach").strip()
    assert json.loads(device.run_ok("result", id, "--wait", "--json"))["older_files"] == ["out/2.txt"]
    assert "out/2.txt" in device.run("attach", id).stderr
    program = [sys.executable, "-c", f"import meshwit; meshwit.attach('{id}').result()"]
    asked = device.popen(program, env=device.environment, stderr=subprocess.PIPE)
    assert b"out/2.txt" in asked.communicate(timeout=60)[1]
    device.run_ok("run", "series.wit", "--n", "4")
    assert json.loads(device.run_ok("result", id, "--json"))["older_files"] == []


@pytest.mark.sample(1)
@pytest.mark.parametrize("end", ["", "Return(rows);", "Return(rows, pairs);", "Return(rows, late);"])
def test_large_values_are_truncated_only_for_display(device, tmp_path, end):
    (tmp_path / "work" / "long.wit").write_text(f"""Job:Main() {{
        IntCollection:numbers = Int.Range(0, 3000);
        Array:rows = [numbers, numbers, numbers];
        TupleCollection:pairs = Zip(rows, rows);
        StringCollection:blanks = ForEach(n in numbers) => " ";
        Array:late = [numbers, Image.Color(2, 2, "#000000")];
        {end}
    }}""")
    shown = device.run_ok("run", "long.wit")
    assert (tmp_path / "work" / "late" / "0001.png").exists()
    assert shown == device.run_ok("result", "Main") == device.run_ok("run", "long.wit", "--here")
    for command in (["run", "long.wit"], ["result", "Main"]):
        assert json.loads(device.run_ok(*command, "--json"))["variables"]["rows"] == [[*range(3000)]] * 3
