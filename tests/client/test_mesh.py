"""The mesh from Python, against a running peer: its jobs are submitted, followed, steered and found again."""

import asyncio
import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pandas
import pytest

import meshwit
from meshwit import events
from meshwit.client.mesh import MeshJob
from meshwit.plugins.discovery import installed
from tests.patience import PATIENCE_S
from tests.served_engine import ServedEngine

pytestmark = pytest.mark.processes

SCRIPT = """
Job:Shout(StringCollection:words)
{
    StringCollection:loud = Grid.ForEach(word in words) => Text.Upper(word);
    Return(loud);
}
"""
WAITS = 'Job:Rest() { Trace("rests"); Delay(3600000) { Trace("woke"); } }'


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedEngine]:
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        patched.setenv("MESHWIT_HOME", str(tmp_path_factory.mktemp("home")))
        with ServedEngine(Path(os.environ["MESHWIT_HOME"]), installed()) as made:
            yield made


def test_submit_yields_events_and_outcome(served):
    job = meshwit.submit(SCRIPT, words=["a", "b"])
    reported = list(job.events())
    assert job.result(PATIENCE_S).returned == [["A", "B"]] and job.done()
    assert isinstance(reported[0], events.JobStarted) and isinstance(reported[-1], events.Completed)
    assert list(job.events()) == reported


def test_callback_filters_events_by_kind(served):
    job = meshwit.submit(SCRIPT, ["a"])
    found = []
    job.on("returned", found.append)
    job.result(PATIENCE_S)
    while not found:
        pass
    assert [type(each) for each in found] == [events.Returned]
    with pytest.raises(ValueError, match="unknown event `sneezed`: choose from started"):
        job.on("sneezed", print)


def test_caller_is_listed_before_first_result(served):
    with meshwit.Executor() as executor:
        executor.submit(time.sleep, 1000)
        ends = time.monotonic() + PATIENCE_S
        while not (found := [each for each in meshwit.jobs() if each.state == "running" and each.total == 1]):
            assert time.monotonic() < ends
            time.sleep(0.05)
        executor.cancel()
    assert found[0].done == 0


def test_pandas_timedelta_parameter(served):
    outcome = meshwit.submit("Job:A(TimeSpan:x) { Return(x); }", pandas.Timedelta("90s")).result(PATIENCE_S)
    assert outcome.returned[0].total_seconds() == 90


def test_look_up_and_control_job(served):
    job = meshwit.submit(WAITS)
    assert job.id in [each.id for each in meshwit.jobs()]
    again = meshwit.attach("rest")
    assert again.id == job.id and repr(again) == f"<meshwit job {job.id}>"
    assert job.explain()
    with pytest.raises(TimeoutError):
        again.result(0.1)
    again.cancel()
    assert job.result(PATIENCE_S).state == again.result(PATIENCE_S).state == "cancelled"
    with pytest.raises(meshwit.PeerError, match="there is no job `nonsense`"):
        meshwit.attach("nonsense")


def test_jobs_are_awaited(served):
    async def main():
        job = meshwit.submit(SCRIPT, words=["a"])
        reported = [event async for event in job]
        return reported, await job

    reported, outcome = asyncio.run(main())
    assert isinstance(reported[-1], events.Completed) and outcome.returned == [["A"]]


def test_list_peers(served):
    assert isinstance(meshwit.peers(), list)


def test_missing_peer_is_reported(monkeypatch, tmp_path):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path))
    for call in (meshwit.peers, meshwit.jobs, lambda: meshwit.submit(SCRIPT, ["a"]), lambda: meshwit.attach("x")):
        with pytest.raises(meshwit.PeerError, match="no peer is running on this device"):
            call()


TALKS = """
Job:Talk()
{
    Trace("begins");
    IntCollection:xs = Grid.ForEach(x in ["1", "b"], ProcessingOptions(OnError: "Skip")) => Int(x);
    Trace("waits");
    Delay(3600000) { Trace("woke"); }
}
"""


@pytest.fixture
def running_job(served) -> Iterator[MeshJob]:
    """A job that has said all and goes on."""
    job = meshwit.submit(TALKS)
    for event in job.events():
        if isinstance(event, events.Waited):
            break
    yield job
    job.cancel()
    job.result(PATIENCE_S)


def read_until_wait(stream):
    """Return the lasting events up to the job's wait, which is the last of them."""
    found = []
    with contextlib.closing(stream):
        for each in stream:
            if each and not isinstance(each, events.LanesChanged | events.Progressed):
                found.append(each)
            if isinstance(each, events.Waited):
                return found
    raise AssertionError(f"the events ended early: {found}")


def test_events_resume_from_sequence_number(served, running_job):
    all_events = read_until_wait(served.client.job_events(running_job.id))
    numbers = [each.number for each in all_events]
    assert numbers == sorted(set(numbers)) and isinstance(all_events[0], events.JobStarted)
    assert read_until_wait(served.client.job_events(running_job.id, numbers[2])) == all_events[3:]
    with pytest.raises(meshwit.PeerError):
        next(served.client.job_events("nonsense"))


def test_job_log_shows_past_events(running_job):
    done = subprocess.run(
        [sys.executable, "-m", "meshwit", "logs", running_job.id], capture_output=True, text=True, timeout=PATIENCE_S
    )
    lines = [line.partition(" ")[2] for line in done.stdout.splitlines()]
    assert done.returncode == 0 and lines[0] == "begins" and lines[-1] == "waits"
    assert any(line.startswith("item 1 (b) failed") for line in lines)
