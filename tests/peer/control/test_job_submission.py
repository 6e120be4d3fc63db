"""What the command line and Python ask of a running peer about jobs, over the real control API."""

import threading
from pathlib import Path

import pytest

import meshwit
from meshwit import events
from meshwit.client.connection.job_client import ArgumentsRefusedError
from meshwit.client.jobs import job_submission, watched_job
from meshwit.codec import Codec
from meshwit.files.blob_store import BlobStore
from meshwit.lang.compiled_script import CompiledScript
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.job_messages import Submit
from meshwit.plugins.discovery import installed
from tests.fake_jobs import FakeJob, FakeJobs, ServedJobs
from tests.patience import PATIENCE_S

DONE = Outcome(JobState.COMPLETED, {"n": 3, "m": 4}, [3], [])


@pytest.fixture
def jobs(tmp_path: Path) -> FakeJobs:
    return FakeJobs(tmp_path / "blobs", lambda job: job.end(DONE))


@pytest.fixture
def codec(tmp_path: Path) -> Codec:
    return installed().codec(BlobStore(tmp_path / "blobs").wire_type())


@pytest.fixture(scope="module")
def program() -> CompiledScript:
    return meshwit.compile("Job:Main(Int:n) { Int:m = n + 1; Return(n); }", "job.wit")


@pytest.fixture
def asked(program, codec, tmp_path) -> Submit:
    return job_submission.make_submission(
        program,
        "Main",
        [3],
        codec,
        roots=[tmp_path],
        time_limit_s=2.5,
        memory_max_bytes=10**9,
        standbys=1,
        only=["n"],
    )


class Watched:
    """What is told of a job, and where else it is looked for."""

    def __init__(self, home: Path) -> None:
        self.said: list[str] = []
        self.seen: list[events.JobEvent] = []
        self.onlooker = job_submission.Onlooker(watched_job.RunningPeers(home), self.said.append, self.seen.append)


def test_submission_is_complete_and_watched(jobs, asked, codec, program, tmp_path):
    def tell(job: FakeJob) -> None:
        job.on_event(events.Traced(at=0.1, text="on its way", line=1))
        job.end(DONE)

    jobs.on_submit = tell
    watched = Watched(tmp_path)
    with ServedJobs(tmp_path, jobs) as served:
        job = job_submission.start(served.client, asked, codec, watched.onlooker)
        assert job.wait(PATIENCE_S).variables == {"n": 3}
        job.close()

    got = jobs.submitted[0]
    assert (got.text, got.filename, got.job, list(got.arguments)) == (program.text, "job.wit", "Main", [3])
    assert (got.roots, got.time_limit_s, got.memory_max_bytes, got.standbys) == ((tmp_path,), 2.5, 10**9, 1)
    assert [event.text for event in watched.seen] == ["on its way"]
    assert watched.said == []


def test_detached_job_has_no_watcher(jobs, asked, codec, tmp_path):
    jobs.on_submit = lambda job: None
    with ServedJobs(tmp_path, jobs) as served:
        assert job_submission.submit_detached(served.client, asked, codec) == "a1b2c3"
        assert jobs.led[0].left.wait(PATIENCE_S)

    assert jobs.led[0].asked == []


def test_plan_describes_job_without_running(jobs, asked, tmp_path):
    with ServedJobs(tmp_path, jobs) as served:
        assert job_submission.plan(served.client, asked) == ["Main: den 60 %", "otter 40 %"]

    got = jobs.submitted[0]
    assert (got.roots, got.time_limit_s, list(got.arguments)) == ((tmp_path,), 2.5, [3])
    assert jobs.led == []


@pytest.mark.parametrize("first", ["start", "attach"])
def test_reattach_requests_same_results(jobs, asked, codec, tmp_path, monkeypatch, first):
    monkeypatch.setattr(watched_job, "LOOK_EVERY_S", 0.01)
    begun = threading.Event()
    jobs.on_submit = jobs.on_attach = lambda job: begun.set()
    elsewhere = FakeJobs(tmp_path / "blobs")
    elsewhere.on_attach = lambda job: job.end(DONE)
    watched = Watched(tmp_path)
    with ServedJobs(tmp_path, jobs) as served, ServedJobs(tmp_path, elsewhere, profile="2"):
        if first == "start":
            job = job_submission.start(served.client, asked, codec, watched.onlooker)
        else:
            job = job_submission.attach(served.client, "a1b2c3", codec, watched.onlooker, ["n"])
        assert begun.wait(PATIENCE_S)
        served.stop()
        assert job.wait(PATIENCE_S).variables == {"n": 3}
        job.close()

    assert [one.id for one in elsewhere.attached] == ["a1b2c3"]
    assert watched.said == ["the peer of this device is gone; looking for the job elsewhere", "found the job again"]


def test_unserializable_argument_is_refused_early(program, codec):
    with pytest.raises(ArgumentsRefusedError, match="object"):
        job_submission.make_submission(program, "Main", [object()], codec)
