"""In a folder that is too large to copy, runs work in place and side by side. These tests need no shell."""

import contextlib
import json
import os
import re
import shlex
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.in_place import channel
from meshwit.programs.in_place.folder_lock import hold_folder, mark_run
from meshwit.programs.local_copy import WORTHWHILE_BYTES_MAX, WORTHWHILE_ENTRIES_MAX
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.copies.folder_copy import COPIED_BYTES_MAX
from meshwit.workspace.folder_listing import ENTRIES_MAX, Audience

pytestmark = pytest.mark.processes

long = pytest.mark.long
START = """
import os, shutil, sys, time
from pathlib import Path
name, notes = sys.argv[1], Path(os.environ["NOTES"])
stem = Path(name).stem
(notes / f"{stem}.began").write_text(os.getcwd())

def await_runs(*stems, event="began"):
    until = time.monotonic() + 120
    while not all((notes / f"{other}.{event}").exists() for other in stems):
        assert time.monotonic() < until, "the runs do not overlap"
        time.sleep(0.01)

def assert_alone():
    (notes / "lock").mkdir()
    time.sleep(0.2)
    (notes / "lock").rmdir()

is_first = len(list(notes.glob("*.began"))) == 1
"""
MEET = """
if not is_first:
    await_runs(*"abcde")
"""
"""All runs but the first must work at the same time."""


class LargeFolder:
    """Runs `meshwit each` or a script with four slots. Scripts leave their notes outside the folder."""

    def __init__(self, base: Path) -> None:
        self.folder, self.notes, self.home = base / "work", base / "notes", base / "home"
        self.folder.mkdir()
        self.notes.mkdir()
        variables = {"MESHWIT_FILE_VIEW": "off", "MESHWIT_HOME": str(self.home), "NOTES": str(self.notes)}
        path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
        self.variables = os.environ | variables | {"PATH": path}

    def fill(self, clips: str) -> None:
        """Linux has placeholders, so only many files are too much for it."""
        if sys.platform == "linux":
            (self.folder / "first.other").touch()
            for number in range(WORTHWHILE_ENTRIES_MAX):  # links are made faster than files
                os.link(self.folder / "first.other", self.folder / f"{number}.other")
        else:
            for number in range(WORTHWHILE_BYTES_MAX // 10**6 + 1):
                (self.folder / f"{number}.other").write_bytes(bytes(10**6))
        self.write({f"{clip}.mov": f"clip {clip}" for clip in clips})

    def fill_for_single_commands(self) -> None:
        """These are copied up to higher limits."""
        if sys.platform == "linux":
            for number in range(ENTRIES_MAX - WORTHWHILE_ENTRIES_MAX):
                os.link(self.folder / "first.other", self.folder / f"more{number}.other")
        else:
            with (self.folder / "sparse.other").open("wb") as file:
                file.truncate(COPIED_BYTES_MAX)

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.folder / name).write_text(text)

    def files(self) -> dict[str, bytes | None]:
        paths = (path for path in self.folder.rglob("*") if path.suffix not in (".other", ".py", ".wit"))
        return {
            path.relative_to(self.folder).as_posix(): path.read_bytes() if path.is_file() else None for path in paths
        }

    def start(self, *arguments, **streams):
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
        command = [sys.executable, "-m", "meshwit", *arguments]
        return subprocess.Popen(command, cwd=self.folder, env=self.variables, text=True, **streams)

    def start_each(self, script, words="{}", *options, **streams):
        self.write({"s.py": START + script})
        clips = sorted(path.name for path in self.folder.glob("*.mov"))
        return self.start("each", "--title", "t", "-j4", *options, f"python s.py {words}", ":::", *clips, **streams)

    def each(self, script, words="{}", *options, code=0, **streams) -> str:
        """Return its messages."""
        errors = (job := self.start_each(script, words, *options, **streams)).communicate(timeout=400)[1]
        assert job.returncode == code, errors
        return errors

    def call(self, statement, script, **streams) -> str:
        """Run a job with one statement, and return its messages."""
        self.write({"s.py": START + script, "job.wit": f"Job:t() {{ {statement}; }}"})
        job = self.start("run", "job.wit", "--workers", "4", **streams)
        errors = job.communicate(timeout=400)[1]
        assert job.returncode == 0, errors
        return errors

    def undo(self) -> dict:
        return json.loads(self.start("undo", "t", "--json").communicate(timeout=200)[0])


@pytest.fixture
def large(tmp_path):
    (made := LargeFolder(tmp_path)).fill("abcde")
    return made


def test_four_runs_overlap_and_undo_restores_their_files(large):
    large.write({"a.mp4": "old a", "c.mp4": "old c", "model": "shared"})
    before = large.files()
    script = MEET + "Path(sys.argv[2]).write_text(Path(name).read_text().upper())\n"
    script += "if stem == 'e': os.remove(name)\n"
    script += "os.makedirs(f'logs/{stem}'); Path(f'logs/{stem}/log').write_text('done')\n"
    script += "print(len(list(Path(os.environ['MESHWIT_KEPT']).glob('*/kept/*'))), file=sys.stderr)"
    large.variables["MESHWIT_KEPT"] = str(large.home / "undo")
    errors = large.each(script, "{} {.}.mp4 model")
    assert all(large.files()[f"{clip}.mp4"] == f"CLIP {clip.upper()}".encode() for clip in "abcde")
    assert all(large.folder.samefile(note.read_text()) for note in large.notes.glob("*.began"))
    # Each version is saved once: five clips, two outputs, the script and the model. Only the changed ones stay.
    assert max(map(int, re.findall(r"(?m)^\d+$", errors))) == 9 and len(list(large.home.glob("undo/*/kept/*"))) == 3
    assert "3 files replaced or deleted" in errors and "one at a time" not in errors
    assert large.undo() | {"id": ""} == {"id": "", "restored": 3, "removed": 8, "notes": [], "complete": True}
    assert large.files() == before


@pytest.mark.parametrize(
    "scratch",
    [
        "Path('scratch').write_text(stem); assert_alone(); os.remove('scratch')",
        pytest.param("os.mkdir('tmp'); assert_alone(); os.rmdir('tmp')", marks=long),
    ],
)
def test_a_brief_scratch_file_keeps_the_job_serial(large, scratch):
    errors = large.each(scratch)
    assert re.search(r"one at a time, because (scratch|tmp) has changed.*--in-place", errors)
    assert not list(large.home.glob("undo/*/job"))


@long
def test_a_later_scratch_file_fails_the_runs_that_overlapped_it(large):
    large.write({"f.mov": "", "g.mov": "", "state": "old"})
    script = """
count = len(list(notes.glob("*.began")))
if (notes / "stray").exists():
    assert_alone()
elif not is_first:
    while len(list(notes.glob("*.began"))) < 5:
        time.sleep(0.01)
    Path("state").write_text(stem)
    (notes / "stray").touch()
"""
    errors = large.each(script, code=4)
    assert "its results may be wrong: state has changed" in errors and "one at a time" in errors
    assert "state was written in place" in " ".join(large.undo()["notes"])


@long
@pytest.mark.parametrize(
    ("words", "action", "shared"),
    [
        ("{} total", "Path('total').write_text(Path('total').read_text() + stem)", "total"),
        pytest.param(
            "{} >> total",
            "print(stem, end='')",
            "total",
            marks=pytest.mark.skipif(os.name != "posix", reason="needs sh"),
        ),
    ],
)
def test_runs_that_name_one_output_take_turns(large, words, action, shared):
    large.write({"total": "-"})
    errors = large.each(f"assert_alone(); {action}", words)
    assert sorted((large.folder / "total").read_text()) == list("-abcde") and f"they write {shared}" in errors
    assert large.undo()["complete"] and (large.folder / "total").read_text() == "-"


@long
def test_an_output_that_no_command_names_is_foreseen(large):
    """The first run shows its name. So it is saved for the others, and two inputs of one name take turns."""
    large.write({"e.gz": "old", "e.x.mov": "twin"})
    before = large.files()
    script = "short = name.partition('.')[0]\nif short == 'e': assert_alone()\nPath(short + '.gz').write_text(name)"
    assert "one at a time" not in large.each(script)
    assert large.undo()["complete"] and large.files() == before


@long
@pytest.mark.parametrize("words", ["{} ../out/{.}.mp4", "{} OUT"])
def test_undo_covers_outputs_outside_the_folder(large, words):
    (out := large.folder.parent / "out").mkdir()
    (out / "e.mp4").write_text("old")
    script = "Path(f'../out/{stem}.mp4').write_text(name); Path(f'../out/{stem}.log').write_text('')"
    assert "one at a time" not in large.each(script, words.replace("OUT", out.as_posix()))
    assert len(list(out.iterdir())) == 10 and large.undo()["complete"]
    assert {file.name: file.read_text() for file in out.iterdir()} == {"e.mp4": "old"}


@long
@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
def test_many_small_writes_and_a_shared_database_are_harmless(large):
    large.write({"shared.db": ""})
    script = "open('shared.db', 'r+b').close()\nwith open(f'{stem}.log', 'wb', 0) as log:\n"
    script += "    for _ in range(200_000): log.write(b'x')"
    assert "for more at once" not in large.each(MEET + script)


@long
@pytest.mark.skipif(os.name != "posix", reason="needs one drive")
def test_a_python_that_is_named_by_a_relative_path(large):
    large.write({"s.py": "import sys; open(sys.argv[1] + '.out', 'w')"})
    python = os.path.relpath(sys.executable, large.folder)
    job = large.start("each", "--title", "t", f"{python} s.py {{}}", ":::", "a.mov", "b.mov")
    job.communicate(timeout=200)
    assert "2 runs ran in place" in large.start("explain").communicate(timeout=200)[0] and large.undo()["removed"] == 2


@long
def test_the_jobs_own_files_are_no_stray_changes(large):
    script = "print(stem)\n" + MEET + "time.sleep(0.3 * 'abcde'.index(stem)); Path('Thumbs.db').write_text('')"
    with (large.folder / "printed").open("w") as printed:
        errors = large.each(script, "{}", "--joblog", "jobs.log", "--results", "results", "-v", stdout=printed)
    assert "one at a time" not in errors and len((large.folder / "printed").read_text().splitlines()) == 5


@long
@pytest.mark.skipif(os.name != "posix", reason="needs tee")
def test_a_log_that_tee_writes_is_no_stray_change(large):
    job = large.start_each("print(stem)\n" + MEET + "time.sleep(0.3 * 'abcde'.index(stem))")
    with job, subprocess.Popen(["tee", "log"], stdin=job.stdout, stdout=subprocess.DEVNULL, cwd=large.folder):
        assert "one at a time" not in job.stderr.read() and job.wait() == 0


@long
@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
def test_lost_notifications_fail_the_runs_that_overlapped(large):
    """One run stops the job's process, and makes more changes than the kernel queues."""
    script = """
if not is_first and stem == max({*"abcde"} - {(notes / "first").read_text()}):
    os.kill(job := int((notes / "pid").read_text()), 19)
    for number in range(2 * int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())):
        open(f"{stem}.{number % 2}", "ab").close()
    os.kill(job, 18)
    (notes / "flood.ended").touch()
elif is_first:
    (notes / "first").write_text(stem)
else:
    await_runs("flood", event="ended")
"""
    job = large.start_each(MEET + script)
    (large.notes / "pid").write_text(str(job.pid))
    errors = job.communicate(timeout=200)[1]
    assert job.returncode == 4 and "lost notifications" in errors and not large.undo()["complete"]


@long
def test_resuming_sets_aside_half_an_output(large):
    script = "with open(sys.argv[2], 'x') as out:\n    time.sleep(60 * (stem == 'c' and 'SLOW' in os.environ))\n"
    script += "    out.write('whole')"
    large.variables["SLOW"] = "1"
    large.each(script, "{} {.}.mp4", "--joblog", "log", "--timeout", "10", code=1)
    del large.variables["SLOW"]
    large.each(script, "{} {.}.mp4", "--joblog", "log", "--resume-failed")
    assert [file.read_text() for file in large.folder.glob("*.mp4")] == ["whole"] * 5


@long
@pytest.mark.skipif(os.name != "posix", reason="needs signals")
@pytest.mark.parametrize("signal", [2, 9])
def test_an_interrupted_run_loses_no_file(large, signal):
    job = large.start_each("Path(name).write_text('half'); (notes / 'written').write_text(name); time.sleep(60)")
    while not (large.notes / "written").exists() or not (name := (large.notes / "written").read_text()):
        assert job.poll() is None
    job.send_signal(signal)
    job.communicate(timeout=100)
    report = large.undo()
    kept = re.search(r"its earlier version is (\S+)", " ".join(report["notes"])) if signal == 9 else None
    assert Path(kept[1] if kept else large.folder / name).read_text() == f"clip {name[0]}"
    assert report["complete"] == (signal == 2) and len(list(large.notes.glob("*.began"))) == 1


@pytest.mark.parametrize("source", ["f'{stem}.raw'", "f'{stem}/take'"])
def test_undo_keeps_an_output_that_is_all_that_is_left_of_an_unsaved_file(large, source):
    (large.folder / "a").mkdir()
    large.write({"a.raw": "the only copy", "a/take": "the only copy"})
    large.each(f"if stem == 'a': os.rename({source}, f'{{stem}}.dat')")
    assert not large.undo()["complete"]
    assert large.files()["a.dat"] == b"the only copy"


CONVERT = "Path(stem + '.mp4').write_text(Path(name).read_text().upper()); Path(stem + '.log').touch()"
STEP = 'MapCollection:rows = Grid.ForEach(clip in Files.Glob("*.mov")) => Program.Run("python s.py {} {.}.mp4", clip)'


def test_the_runs_of_a_grid_step_overlap_and_are_undone(large):
    large.write({"a.mp4": "old a", "c.mp4": "old c"})
    before = large.files()
    errors = large.call(STEP, MEET + CONVERT)
    assert all(large.files()[f"{clip}.mp4"] == f"CLIP {clip.upper()}".encode() for clip in "abcde"), errors
    assert large.undo()["complete"] and large.files() == before


@long
def test_a_scratch_file_keeps_a_grid_step_serial(large):
    errors = large.call(STEP, "Path('scratch').touch(); assert_alone(); os.remove('scratch')")
    assert errors.count("one at a time, because scratch has changed") == 1 and "exit code" not in errors


@long
@pytest.mark.parametrize("way", ["exec", "script", "two calls in each item"])
def test_undo_covers_single_commands(large, way):
    large.fill_for_single_commands()
    large.write({"a.mp4": "old a", "a.raw": "the only copy", "s.py": START + CONVERT})
    before, run = large.files(), 'Program.Run("python s.py {} {.}.mp4 {.}.log", clip)'

    def convert(script):
        if way == "exec":
            large.write({"s.py": START + script})
            job = large.start("exec", "--title", "t", "--timeout", "300", "python", "s.py", "a.mov", "a.mp4")
            assert (job.communicate(timeout=400), job.returncode)[1] == 0
        elif way == "script":
            large.call(f'String:clip = "a.mov"; Map:row = {run}', script)
        else:
            large.call(f'Object:rows = Grid.ForEach(clip in ["a.mov", "b.mov"]) => [{run}, {run}]', script)

    convert("assert_alone(); " + CONVERT)
    assert large.files()["a.mp4"] == b"CLIP A" and large.folder.samefile((large.notes / "a.began").read_text())
    assert large.undo()["complete"] and large.files() == before
    convert("if os.path.exists('a.raw'): os.rename('a.raw', 'a.dat')")
    assert not large.undo()["complete"] and large.files()["a.dat"] == b"the only copy"


@long
@pytest.mark.skipif(os.name != "posix", reason="needs signals")
@pytest.mark.parametrize("way", ["exec", "script"])
def test_undo_covers_the_run_that_ctrl_c_stops(large, way):
    large.fill_for_single_commands()
    script = "Path(name).write_text('half'); (notes / 'written').touch(); time.sleep(60)"
    large.write({"s.py": START + script, "job.wit": f"Job:t() {{ {STEP}; }}"})
    before, single = large.files(), ["exec", "--title", "t", "--timeout", "300", "python s.py a.mov"]
    job = large.start(*(single if way == "exec" else ["run", "job.wit", "--workers", "4"]))
    while not (large.notes / "written").exists():
        assert job.poll() is None
    job.send_signal(2)
    job.communicate(timeout=100)
    assert large.undo()["complete"] and large.files() == before


@pytest.mark.parametrize("answer", [None, b"", b"HTTP/1.1 400 Bad Request"], ids=["closed", "silent", "another"])
def test_a_request_whose_supervisor_is_gone_waits_for_other_runs(tmp_path, monkeypatch, answer):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(channel, "GREETING_S", 0.2)
    (folder := tmp_path / "work").mkdir()
    caller = CallerFolder(folder, store := BlobStore(tmp_path / "blobs"), os.environ, Audience.HOME)
    host = RunHost("home", store, tmp_path, is_home=True, variables=os.environ)
    with socket.create_server((channel.LOOPBACK, 0)) as stranger, ThreadPoolExecutor() as threads:
        caller.supervisor_port, caller.supervisor_secret = stranger.getsockname()[1], caller.secret
        alone = RunCourse(RunPlace.IN_PLACE, cause="must")
        command = shlex.join([Path(sys.executable).as_posix(), "-c", "open('out', 'w')"])
        request = caller.prepare(command, (), CommandOptions(), course=alone).packed
        if answer is None:
            stranger.close()
        # The other run has no supervisor either, or it has outlived its own.
        with (hold_folder if answer else mark_run)(folder, "runs"), contextlib.ExitStack() as stack:
            run = threads.submit(execute, request, host)
            if answer:
                stack.enter_context(stranger.accept()[0]).sendall(answer)
            assert not wait([run], timeout=0.7).done and not (folder / "out").exists()
        assert not run.result(timeout=100)[0].is_journalled and (folder / "out").exists()
