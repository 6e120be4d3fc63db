"""`meshwit status`, `attach`, `result`, `cancel`, `pause` and `resume`: a job of the mesh, whoever started it."""

import json
import signal
import time

import click
import pytest

from meshwit import events
from meshwit.cli.commands.attach import attach
from meshwit.cli.commands.cancel import cancel
from meshwit.cli.commands.pause import pause
from meshwit.cli.commands.result import result
from meshwit.cli.commands.resume import resume
from meshwit.cli.commands.status import status, status_lines
from meshwit.cli.job_names import pick_job
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files import blob_store
from meshwit.files.blob_store import BlobStore
from meshwit.lang.control import Failure
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.control.api import JobView, PeerError, PeerView
from meshwit.peer.protocol.job_script import JobScript
from tests.fake_jobs import FakeJob, FakeJobs, ServedJobs

DONE = Outcome(JobState.COMPLETED, {"limit": 3, "n": 21, "before": 1}, [21], [])
HELD = JobView(id="dd44", name="Letters", state="held", held_question="did item 4 of Mail.Send run?", to_decide=True)


@pytest.fixture
def jobs(tmp_path, monkeypatch) -> FakeJobs:
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(blob_store, "user_folder", lambda: tmp_path / "blobs")
    made = FakeJobs(tmp_path / "blobs")
    made.known.append(JobView(id="cc33", name="Lost", state="interrupted", leader="otter"))
    made.known.append(HELD)
    made.on_attach = lambda job: job.end(DONE)
    return made


@pytest.fixture
def served(tmp_path, jobs):
    with ServedJobs(tmp_path / "home", jobs) as peer:
        yield peer


def code_of(command, *arguments: object, **options: object) -> ExitCode:
    with pytest.raises(click.exceptions.Exit) as ended:
        command(*arguments, **options)
    return ExitCode(ended.value.exit_code)


# --- status ------------------------------------------------------------------------------------------------------


def test_status_without_job_shows_overview(served, capsys):
    status()
    output = capsys.readouterr().out
    for expected in ("1 running", "in use", "Letters is held: meshwit status dd44", "Lost is interrupted", "a1b2c3"):
        assert expected in output

    status(as_json=True)
    assert json.loads(capsys.readouterr().out).keys() == {"mesh", "peers", "jobs", "warnings"}


def test_overview_fits_one_screen(jobs, served, capsys):
    jobs.known += [JobView(id=f"e{number}", name="Two\nlines", state="held") for number in range(100)]
    status()
    output = capsys.readouterr().out
    assert len(output.splitlines()) <= 25 and "101 held" in output and "a1b2c3" in output


def test_overview_needs_peer(jobs):
    with pytest.raises(CommandError, match="no peer is running"):
        status()


def test_status_summary(served, capsys):
    status("main")
    output = capsys.readouterr().out

    for text in ("Main of job.wit", "a1b2c3", "running, 4.5 s", "3 of 8", "den 2, otter 1"):
        assert text in output
    assert "standbys" not in output


def test_status_problems_have_hints():
    held = "\n".join(status_lines(HELD))
    assert HELD.held_question in held
    assert "meshwit resume dd44 --again" in held and "meshwit resume dd44 --skip" in held

    lost = "\n".join(status_lines(JobView(id="cc33", name="Lost", state="interrupted", leader="otter")))
    assert "nobody" in lost and "meshwit resume cc33" in lost

    led = status_lines(JobView(id="a1", name="Main", leader="den", standbys=["otter", "vm"], submitter="laptop"))
    reported = {name.strip(): text.strip() for name, text in (line.split("  ", 1) for line in led)}
    assert (reported["leader"], reported["standbys"]) == ("den", "otter, vm")
    assert any("laptop" in line for line in led)


def test_status_of_jobs_that_wait():
    scheduled = "\n".join(status_lines(JobView(state="scheduled")))
    assert "scheduled, submitted" in scheduled and "started" not in scheduled
    held = status_lines(JobView(state="held", held_question="1 item waits for den"))
    assert [line.split()[0] for line in held if "1 item waits" in line] == ["reason"]


def test_status_escapes_control_characters():
    bad = "\x1b[2J\nx"
    known = JobView(
        id=bad,
        name=bad,
        state="held",
        file=bad,
        leader=bad,
        standbys=[bad],
        peers={bad: 1},
        submitter=bad,
        held_question=bad,
    )
    lines = status_lines(pick_job(bad, [known]))

    assert not any("\x1b" in line or "\n" in line for line in lines)


def test_a_status_as_json(served, capsys):
    status("letters", as_json=True)

    output = json.loads(capsys.readouterr().out)
    assert (output["state"], output["held_question"]) == ("held", HELD.held_question)


# --- attach ------------------------------------------------------------------------------------------------------


def test_attach_prints_results_like_run(jobs, served, tmp_path, capsys):
    blob = BlobStore(tmp_path / "blobs").put(b"bytes", "image/png")

    def tell(job: FakeJob) -> None:
        job.script = JobScript("Job:Main(Int:limit = 3) { Int:n = 1; Blob:picture = NULL; }", "job.wit", "Main")
        job.on_event(events.JobStarted(at=9.0, job="Main", workers=2))
        job.on_event(events.Traced(at=9.1, text="on its way", line=1))
        job.end(Outcome(JobState.COMPLETED, {"limit": 3, "n": 21, "picture": blob}, [21], []))

    jobs.on_attach = tell
    assert code_of(attach, "a1b", out=tmp_path / "out") is ExitCode.COMPLETED

    output = capsys.readouterr()
    assert output.out.startswith("picture = ")
    assert output.out.endswith("returned = 21\n")
    assert "on its way" in output.err and "completed in" in output.err
    assert (tmp_path / "out" / "picture.png").read_bytes() == b"bytes"


def test_failed_job_shows_statement(jobs, served, capsys):
    failure = Failure("broken", (26, 44), "A.B")
    failed = Outcome(JobState.FAILED, {}, [], [], JobError("broken", 1, failure, "job.wit"))
    jobs.on_attach = lambda job: job.end(failed)
    assert code_of(attach, "Main") is ExitCode.FAILED

    output = capsys.readouterr().err
    assert "error[WIT500]: broken" in output and "job.wit:1:" in output


def test_ctrl_c_detaches_with_hint(jobs, served, capsys):
    jobs.on_attach = lambda job: signal.raise_signal(signal.SIGINT)  # Python runs its handler in the main thread
    assert code_of(attach, "Main") is ExitCode.CANCELLED

    assert jobs.attached[0].left.wait(20)
    assert jobs.attached[0].asked == []
    output = capsys.readouterr()
    assert output.out == ""
    for command in ("attach", "result", "cancel"):
        assert f"meshwit {command} a1b2c3" in output.err


def test_json_watch_prints_events_then_outcome(jobs, served, capsys):
    def tell(job: FakeJob) -> None:
        job.on_event(events.LeaderChanged(at=1.0, leader="otter"))
        job.end(DONE)

    jobs.on_attach = tell
    assert code_of(attach, "Main", as_json=True, watch=True) is ExitCode.COMPLETED

    first, last = map(json.loads, capsys.readouterr().out.splitlines())
    assert (first["event"], first["leader"]) == ("leader", "otter")
    assert (last["event"], last["state"], last["id"], last["variables"]["n"]) == ("outcome", "completed", "a1b2c3", 21)


@pytest.mark.parametrize(
    ("name", "expected"), [("Lost", "it has no leader"), ("Letters", "did item 4 of Mail.Send run")]
)
@pytest.mark.parametrize("command", [attach, result])
def test_cannot_follow_leaderless_job(served, jobs, command, name, expected):
    with pytest.raises(CommandError, match=expected) as error:
        command(name)

    assert "meshwit resume" in error.value.hint
    assert jobs.attached == []


def test_peer_refusal_is_reported(jobs, served, capsys):
    def refuse(job: FakeJob) -> None:
        raise PeerError("nobody answers for it", "later")

    jobs.on_attach = refuse
    with pytest.raises(CommandError, match="nobody answers for it"):
        attach("Main", as_json=True)

    assert json.loads(capsys.readouterr().out)["error"]["hint"] == "later"


def test_attack_path_in_result_name(jobs, served, tmp_path, capsys):
    """A script that cannot be read here names nothing: the leader says what its results are called."""
    blob = BlobStore(tmp_path / "blobs").put(b"bytes", "image/png")
    evil = {"../../evil": blob, "/evil": blob, "a\nb": blob, "..": blob, "fine": blob}

    def tell(job: FakeJob) -> None:
        job.script = JobScript("Job:Main() { Nothing.Here(); }", "\x1b[2Jjob.wit", "Main")
        error = JobError("\x1b[2Jbroken", 1, Failure("\x1b[2Jbroken", (13, 27), "\x1b[2J"), "\x1b[2Jjob.wit")
        job.end(Outcome(JobState.FAILED, evil, [], [], error, {"../../evil": {0: blob}}))

    jobs.on_attach = tell
    assert code_of(attach, "Main", out=tmp_path / "a" / "b" / "out") is ExitCode.FAILED

    written = [path.relative_to(tmp_path) for path in tmp_path.rglob("*") if path.is_file() and "evil" in path.name]
    assert written == []
    assert (tmp_path / "a" / "b" / "out" / "fine.png").read_bytes() == b"bytes"
    assert not list((tmp_path / "a").glob("*evil*"))
    output = capsys.readouterr()
    assert "evil" not in output.out and "\x1b" not in output.out + output.err


# --- result ------------------------------------------------------------------------------------------------------


def test_result_of_finished_job(served, jobs, capsys):
    assert code_of(result, "Other") is ExitCode.COMPLETED

    output = capsys.readouterr()
    assert output.out == "returned = 21\n"
    assert "completed in 1 min 10 s" in output.err
    assert jobs.attached[0].id == "a1ff00"


def test_select_one_result(served, capsys):
    assert code_of(result, "Other", only=["n"], as_json=True) is ExitCode.COMPLETED

    output = json.loads(capsys.readouterr().out)
    assert (output["variables"], output["returned"]) == ({"n": 21}, [])


def test_unknown_result_name(served):
    with pytest.raises(CommandError, match="no result `m`") as error:
        result("Other", only=["m"])

    assert "n, before, returned" in error.value.hint


def test_result_waits_only_on_request(served, jobs, capsys):
    with pytest.raises(CommandError, match="Main has not ended: 3 of 8 items") as error:
        result("Main")
    assert "meshwit result a1b2c3 --wait" in error.value.hint
    assert error.value.code is ExitCode.FAILED
    assert jobs.attached == []

    assert code_of(result, "Main", wait=True) is ExitCode.COMPLETED
    assert "returned = 21" in capsys.readouterr().out


def test_expired_result(jobs, served):
    jobs.on_attach = lambda job: job.ending.set_exception(PeerError("its results were kept until yesterday"))
    with pytest.raises(CommandError, match="until yesterday") as error:
        result("Other")

    assert error.value.code is ExitCode.FAILED


# --- pause, resume, cancel ---------------------------------------------------------------------------------------


def test_pause_and_cancel_reach_the_job(served, jobs, capsys):
    pause("Main")
    cancel("Main", as_json=True)

    output = capsys.readouterr()
    assert "meshwit resume a1b2c3" in output.err
    assert json.loads(output.out) == {"cancelled": "Main", "id": "a1b2c3"}
    assert [one.asked for one in jobs.attached] == [["pause"], ["cancel"]]


@pytest.mark.parametrize("state", ["interrupted", "held"])
def test_cancel_leaderless_job(served, jobs, state):
    jobs.known = [JobView(id="a1b2c3", name="Main", state=state)]
    cancel("Main")

    assert (jobs.abandoned, jobs.attached) == (["a1b2c3"], [])


@pytest.mark.parametrize("state", ["dead", "alive"])
def test_cancel_warns_about_absent_submitter(served, jobs, capsys, state):
    served.peer.known += [PeerView(id="l" * 32, name="laptop", state=state)]
    jobs.known = [JobView(id="a1b2c3", name="Main", state="held", submitter="laptop")]
    cancel("Main")
    assert ("laptop is unreachable, and may have continued alone" in capsys.readouterr().err) is (state == "dead")


def test_cannot_pause_or_cancel_finished_job(served, jobs):
    for command in (pause, cancel):
        with pytest.raises(CommandError, match="completed"):
            command("Other")

    assert jobs.attached == []


def test_unauthorized_cancel_is_reported(jobs, served):
    def forbid(job: FakeJob) -> None:
        job.forbids = True

    jobs.on_attach = forbid
    with pytest.raises(CommandError, match="only otter may cancel") as error:
        cancel("Main")

    assert error.value.code is ExitCode.FAILED


def test_resume_paused_job(served, jobs, capsys):
    jobs.known = [JobView(id="a1b2c3", name="Main", state="paused")]
    assert code_of(resume, "Main") is ExitCode.COMPLETED

    assert jobs.attached[0].asked == ["resume"]
    assert "meshwit attach a1b2c3" in capsys.readouterr().err
    with pytest.raises(CommandError, match="nothing to decide"):
        resume("Main", again=True)
    with pytest.raises(CommandError, match="already paused"):
        pause("Main")


def test_resume_and_follow_interrupted_job(served, jobs, capsys):
    assert code_of(resume, "Lost") is ExitCode.COMPLETED

    assert jobs.resumed == [("cc33", None)]
    assert "returned = 21" in capsys.readouterr().out


@pytest.mark.parametrize(("option", "again"), [("again", True), ("skip", False)])
def test_a_held_job_needs_a_decision(served, jobs, option, again):
    with pytest.raises(CommandError, match=r"did item 4 of Mail\.Send run") as error:
        resume("Letters")
    assert "--again" in error.value.hint and "--skip" in error.value.hint
    with pytest.raises(CommandError, match="cannot be used together"):
        resume("Letters", again=True, skip=True)
    assert jobs.resumed == []

    assert code_of(resume, "Letters", **{option: True}) is ExitCode.COMPLETED
    assert jobs.resumed == [("dd44", again)]


def test_cannot_resume_running_job(served):
    with pytest.raises(CommandError, match="is already running"):
        resume("Main")


def test_future_timestamp_does_not_stay_latest():
    now = time.time()
    runs = [
        JobView(id=id, name="Lotto", state="completed", started=at, submitter="den")
        for id, at in (("a", now + 86400), ("b", now))
    ]
    assert pick_job("Lotto", runs, "den").id == "b"
