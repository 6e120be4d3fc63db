"""`meshwit run` where a peer of this device runs: the peer leads, the command line watches and writes."""

import json
import signal
import subprocess
import sys
import threading
from datetime import datetime

import msgspec
import pytest
from test_new import install

from meshwit import events
from meshwit.cli.commands.run import run_script
from meshwit.cli.option_values import read_duration
from meshwit.cli.run_options import RunOptions
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs import watched_job
from meshwit.client.jobs.results import RETURNED
from meshwit.files import blob_store
from meshwit.files.blob_store import BlobStore
from meshwit.lang.control import Failure
from meshwit.lang.diagnostics import Diagnostic, ScriptError
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.control import job_messages
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_outline import JobOutline
from tests.fake_jobs import FakeJob, FakeJobs, ServedJobs
from tests.fake_peer import DEN, OTTER

SCRIPT = "Job:Main(IntCollection:numbers, Blob:data = NULL) { Int:n = numbers.Count; Blob:picture = data; Return(n); }"


@pytest.fixture
def jobs(tmp_path, monkeypatch) -> FakeJobs:
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(blob_store, "user_folder", lambda: tmp_path / "blobs")
    made = FakeJobs(tmp_path / "blobs")
    made.on_submit = lambda job: job.end(Outcome(JobState.COMPLETED, {"n": 42}, [42], []))
    return made


@pytest.fixture
def options(tmp_path, jobs) -> RunOptions:
    (tmp_path / "job.wit").write_text(SCRIPT)
    return RunOptions(
        script=str(tmp_path / "job.wit"),
        job="",
        params=None,
        only=(),
        out=tmp_path / "out",
        as_json=False,
        watch=False,
        quiet=False,
        workers=None,
        roots=(tmp_path,),
        time_limit_s=2.5,
        memory_limit_bytes=10**9,
        arguments=("--numbers", "1:4"),
    )


def test_the_running_peer_leads_the_job(jobs, options, tmp_path, capsys):
    (tmp_path / "in.png").write_bytes(b"picture")
    with ServedJobs(tmp_path / "home", jobs):
        code = run_script(options._replace(arguments=(*options.arguments, "--data", str(tmp_path / "in.png"))))

    asked = jobs.submitted[0]
    assert code is ExitCode.COMPLETED
    assert capsys.readouterr().out == "returned = 42\n"
    assert (asked.text, asked.filename, asked.job) == (SCRIPT, options.script, "Main")
    assert list(asked.arguments[0]) == [1, 2, 3, 4]
    assert asked.arguments[1].read() == b"picture"
    assert (asked.roots, asked.time_limit_s, asked.memory_max_bytes) == ((tmp_path,), 2.5, 10**9)


def test_shows_events_and_writes_blobs(jobs, options, tmp_path, capsys):
    blob = BlobStore(tmp_path / "blobs").put(b"bytes", "image/png")

    def tell(job: FakeJob) -> None:
        job.on_event(events.Traced(at=0.1, text="on its way", line=1))
        job.end(Outcome(JobState.COMPLETED, {"n": 1, "picture": blob}, [], ["on its way"]))

    jobs.on_submit = tell
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options) is ExitCode.COMPLETED

    assert "on its way" in capsys.readouterr().err
    assert (tmp_path / "out" / "picture.png").read_bytes() == b"bytes"


@pytest.mark.processes
@pytest.mark.parametrize("change", [{"here": True}, {"workers": 1}])
def test_here_and_workers_run_in_process(jobs, options, tmp_path, capsys, change):
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options._replace(**change)) is ExitCode.COMPLETED

    assert jobs.submitted == []
    assert "returned = 4\n" in capsys.readouterr().out


@pytest.mark.processes
def test_without_a_peer_it_runs_here(options, capsys):
    assert run_script(options) is ExitCode.COMPLETED
    assert "returned = 4\n" in capsys.readouterr().out


@pytest.mark.processes
def test_peer_client_is_imported_lazily(cli, script, tmp_path):
    env = {"MESHWIT_HOME": str(tmp_path / "home"), "PYTHONPROFILEIMPORTTIME": "1"}
    done = cli("run", script("Job:Main() { Return(1); }"), "--plan", env=env)

    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "this device alone" in done.stdout
    assert "meshwit.client.jobs.job_placement" in imported
    names = {"websockets", "control_client", "watched_job", "job_client", "job_messages", "job_submission"}
    assert not names & {each.rpartition(".")[2] for each in imported}


OUTLINE = JobOutline("Main", [("n", "Int")], [Diagnostic("WIT602", "this is never used", (13, 16), "warning")])


@pytest.mark.processes
def test_peer_checked_script_needs_no_local_controllers(jobs, tmp_path, cli, script):
    def end(job: FakeJob) -> None:
        job.outline = OUTLINE
        job.end(Outcome(JobState.COMPLETED, {"n": [1, 2]}, [], []))

    jobs.on_submit = end
    env = {"MESHWIT_HOME": str(tmp_path / "home"), "PYTHONPROFILEIMPORTTIME": "1"}
    with ServedJobs(tmp_path / "home", jobs):
        done = cli("run", script("Job:Main() { Int:n = 5; }"), env=env)

    assert done.stdout == "n = [1, 2]\n"
    assert "this is never used" in done.stderr
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "meshwit.client.connection.web_socket" in imported
    assert not imported & {"meshwit.plugins", "meshwit.lang.check.checker"}


def test_complex_values_are_decoded(jobs, options, tmp_path, capsys):
    (tmp_path / "job.wit").write_text("Job:Main() { DateTime:day = DateTime.Now(); Blob:data = NULL; }")

    def end(job: FakeJob) -> None:
        job.outline = JobOutline("Main", [("day", "DateTime"), ("data", "Blob")])
        blob = BlobStore(tmp_path / "blobs").put(b"bytes", "image/png")
        job.end(Outcome(JobState.COMPLETED, {"day": datetime(2026, 1, 2), "data": blob}, [], []))

    jobs.on_submit = end
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options._replace(arguments=())) is ExitCode.COMPLETED

    assert "day = 2026-01-02 00:00:00\n" in capsys.readouterr().out
    assert (tmp_path / "out" / "data.png").read_bytes() == b"bytes"


def test_peer_refusal_fails_command(jobs, options, tmp_path):
    def refuse(reason: Exception):
        def on_submit(job: FakeJob) -> None:
            raise reason

        return on_submit

    with ServedJobs(tmp_path / "home", jobs):
        jobs.on_submit = refuse(PeerError("it rests", "wake it"))
        with pytest.raises(CommandError, match="it rests") as raised:
            run_script(options)
        assert (raised.value.code, raised.value.hint) == (ExitCode.FAILED, "wake it")
        jobs.on_submit = refuse(ValueError("parameter `n` is wrong"))
        with pytest.raises(CommandError, match="parameter `n` is wrong") as raised:
            run_script(options)
        assert raised.value.code is ExitCode.USAGE
        assert "--numbers" in raised.value.hint


def test_errors_that_only_the_peer_finds_are_shown(jobs, options, tmp_path, capsys):
    def refuse(job: FakeJob) -> None:
        raise ScriptError([Diagnostic("WIT203", "unknown activity `A.B`", (4, 8))], SCRIPT, options.script)

    jobs.on_submit = refuse
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options) is ExitCode.SCRIPT_ERRORS

    output = capsys.readouterr().err
    assert "error[WIT203]: unknown activity `A.B`" in output
    assert "different controllers" in output


@pytest.mark.processes
def test_newly_installed_controller_runs_in_process(jobs, tmp_path, cli, script):
    def refuse(job: FakeJob) -> None:
        raise ScriptError([Diagnostic("WIT203", "unknown activity `Lottery.IsPrime`", (4, 8))], "", "job.wit")

    jobs.on_submit = refuse
    cli("new", "controller", "Lottery")
    env = install(tmp_path / "meshwit-lottery", tmp_path / "site") | {"MESHWIT_HOME": str(tmp_path / "home")}
    with ServedJobs(tmp_path / "home", jobs):
        done = cli("run", script("Job:Main() { Bool:prime = Lottery.IsPrime(7); }"), env=env)

    assert (done.returncode, done.stdout) == (0, "prime = true\n"), done.stderr
    assert "Lottery 0.1.0 was installed since the peer of this device started" in done.stderr
    assert jobs.led == []


def test_remote_only_controller_is_named(jobs, options, tmp_path, capsys):
    (tmp_path / "job.wit").write_text("Job:Main() { StationCollection:all = Weather.Stations(); }")
    with ServedJobs(tmp_path / "home", jobs) as served:
        otter = msgspec.structs.replace(OTTER, controllers={"meshwit_weather:Weather": "1.4", "paint:Paint": "2.0"})
        served.peer.known = [DEN, otter]
        assert run_script(options) is ExitCode.SCRIPT_ERRORS

    output = capsys.readouterr().err
    assert "otter has the controller Weather 1.4, which is not installed here" in output
    assert "Paint" not in output
    assert "did you mean `StringCollection`" not in output


@pytest.mark.parametrize(
    ("own", "how"),
    [(True, "on otter, type `meshwit install` with its folder"), (False, "ask there for its package")],
)
def test_missing_controller_lists_holders_and_hint(jobs, options, tmp_path, capsys, own, how):
    (tmp_path / "job.wit").write_text("Job:Main() { Return(Weather.Stations()); }")
    with ServedJobs(tmp_path / "home", jobs) as served:
        otter = msgspec.structs.replace(OTTER, controllers={"meshwit_weather:Weather": "1.4"}, own=own)
        served.peer.known = [DEN, otter]
        assert run_script(options) is ExitCode.SCRIPT_ERRORS

    assert f"otter has the controller Weather 1.4, which is not installed here: {how}" in capsys.readouterr().err


def test_missing_constructor_lists_holders_and_suggestion(jobs, options, tmp_path, capsys):
    (tmp_path / "job.wit").write_text('Job:Main() { Return(Station("Brocken")); }')
    with ServedJobs(tmp_path / "home", jobs) as served:
        served.peer.known = [DEN, msgspec.structs.replace(OTTER, controllers={"meshwit_weather:Weather": "1.4"})]
        assert run_script(options) is ExitCode.SCRIPT_ERRORS

    output = capsys.readouterr().err
    assert "otter has the controller Weather 1.4, which is not installed here" in output
    assert "did you mean `String`?" in output


def test_stopped_peer_without_successor_fails_command(jobs, options, tmp_path, monkeypatch):
    monkeypatch.setattr(watched_job, "WATCH_AGAIN_S", 0.2)
    begun = threading.Event()
    jobs.on_submit = lambda job: begun.set()
    with ServedJobs(tmp_path / "home", jobs) as served:
        stopping = threading.Thread(target=lambda: begun.wait(20) and served.stop())
        stopping.start()
        with pytest.raises(CommandError, match="the peer of this device has stopped") as raised:
            run_script(options)
        stopping.join()

    assert raised.value.code is ExitCode.FAILED
    assert "meshwit attach a1b2c3" in raised.value.hint


def test_follows_job_through_another_local_peer(jobs, options, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(watched_job, "LOOK_EVERY_S", 0.01)
    elsewhere = FakeJobs(tmp_path / "blobs")

    def end(job: FakeJob) -> None:
        job.on_event(events.LeaderChanged(at=2.0, leader="otter"))
        job.end(Outcome(JobState.COMPLETED, {"n": 5}, [5], []))

    elsewhere.on_attach = end
    home = tmp_path / "home"
    begun = threading.Event()
    jobs.on_submit = lambda job: begun.set()
    with ServedJobs(home, jobs) as served, ServedJobs(home, elsewhere, profile="2"):
        stopping = threading.Thread(target=lambda: begun.wait(20) and served.stop())
        stopping.start()
        assert run_script(options) is ExitCode.COMPLETED
        stopping.join()

    output = capsys.readouterr()
    assert output.out == "returned = 5\n"
    for line in ("looking for the job elsewhere", "found the job again", "otter leads the job now"):
        assert output.err.count(line) == 1
    assert jobs.led[0].asked == []


def test_fetches_only_requested_results(jobs, options, tmp_path, capsys):
    jobs.on_submit = lambda job: job.end(Outcome(JobState.COMPLETED, {"n": 42, "picture": 1 + 2j}, [42], []))
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options._replace(only=("n",))) is ExitCode.COMPLETED

    assert capsys.readouterr().out == "n = 42\n"
    assert job_messages.RETURNED == RETURNED


def test_held_job_fails_with_hint(jobs, options, tmp_path, capsys):
    failure = Failure("did item 4 of Mail.Send run?")
    held = Outcome(JobState.HELD, {}, [], [], JobError(failure.message, 0, failure))
    jobs.on_submit = lambda job: job.end(held)
    jobs.known = [msgspec.structs.replace(jobs.known[0], state="held", to_decide=True)]
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options) is ExitCode.FAILED

    output = capsys.readouterr().err
    assert "did item 4 of Mail.Send run?" in output
    assert "meshwit resume a1b2c3 --again" in output and "meshwit resume a1b2c3 --skip" in output
    assert "held after" in output


# --- left to the mesh --------------------------------------------------------------------------------------------


def test_detach_prints_job_id(jobs, options, tmp_path, capsys):
    jobs.on_submit = lambda job: None
    detached = options._replace(detach=True, keep_s=7200.0, standbys=3)
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(detached) is ExitCode.COMPLETED
        output = capsys.readouterr()
        assert run_script(detached._replace(as_json=True, quiet=True)) is ExitCode.COMPLETED
        assert jobs.led[0].left.wait(20)

    assert output.out == "a1b2c3\n"
    for command in ("attach", "result", "cancel"):
        assert f"meshwit {command} a1b2c3" in output.err
    as_json = capsys.readouterr()
    assert (json.loads(as_json.out), as_json.err) == ({"state": "running", "id": "a1b2c3"}, "")
    assert jobs.led[0].asked == []
    assert (jobs.submitted[0].keep_s, jobs.submitted[0].standbys) == (7200.0, 3)


@pytest.mark.processes
def test_detach_needs_peer(options):
    with pytest.raises(CommandError, match="no peer is running"):
        run_script(options._replace(detach=True))
    for alone in ({"here": True}, {"workers": 2}):
        with pytest.raises(CommandError, match="--detach needs a peer"):
            run_script(options._replace(detach=True, **alone))


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("1.5 h", 5400),
        ("30min", 1800),
        ("1h30min", 5400),
        ("12h", 43200),
        ("7d", 604_800),
        ("2W", 1209600),
    ],
)
def test_durations(text, seconds):
    assert read_duration(text, "--keep") == seconds


@pytest.mark.parametrize("text", ["", "7", "-1h", "d", "1e3s", "nan d", "7 months", "400d"])
def test_invalid_durations(text):
    with pytest.raises(CommandError, match="--keep"):
        read_duration(text, "--keep")


def test_a_signal_cancels_the_job_of_the_peer(jobs, options, tmp_path, capsys):
    jobs.on_submit = lambda job: signal.raise_signal(signal.SIGINT)  # Python runs its handler in the main thread
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options) is ExitCode.CANCELLED

    assert jobs.led[0].asked == ["cancel"]
    assert "cancelled after" in capsys.readouterr().err


# --- the plan ----------------------------------------------------------------------------------------------------


def test_a_plan_is_shown_and_nothing_is_run(jobs, options, tmp_path, capsys):
    with ServedJobs(tmp_path / "home", jobs):
        assert run_script(options._replace(plan=True)) is ExitCode.COMPLETED
        assert capsys.readouterr().out == "Main: den 60 %\notter 40 %\n"
        run_script(options._replace(plan=True, as_json=True))
        assert json.loads(capsys.readouterr().out) == {"plan": ["Main: den 60 %", "otter 40 %"]}

    assert jobs.led == []


@pytest.mark.processes
@pytest.mark.parametrize("here", [True, False])
def test_plan_without_other_devices(options, capsys, here):
    run_script(options._replace(plan=True, here=here))

    assert "this device alone" in capsys.readouterr().out


def test_a_plan_needs_its_parameters_too(options):
    with pytest.raises(CommandError, match="numbers"):
        run_script(options._replace(plan=True, arguments=()))


@pytest.mark.processes
def test_peer_served_command_imports_no_leader():
    code = "import sys, meshwit.cli.commands.run; print(*sorted(sys.modules))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)

    heavy = {"meshwit.client.session", "meshwit.peer.engine", "meshwit.peer.mesh_peer", "numpy", "cryptography"}
    assert not (heavy | {"logging", "subprocess", "concurrent.futures"}) & set(done.stdout.split())


@pytest.mark.processes
def test_local_job_imports_no_storage_or_video_code():
    code = "import sys, meshwit; meshwit.run('Job:A() { Return(1); }', here=True); print(*sorted(sys.modules))"
    loaded = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())

    assert "meshwit.peer.engine" in loaded
    assert not {"sqlite3", "meshwit.peer.jobs.replicated_jobs", "meshwit.plugins.video.decoding"} & loaded
