"""Scripts run in child processes: the peer stays responsive, survives their death, and gets their memory back."""

import asyncio
import contextlib

import psutil
import pytest

import meshwit
from meshwit import events
from meshwit.outcome import JobState
from meshwit.peer.control.job_results import job_results
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs import replicated_jobs
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.leader.process import leader_proxy, pool
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.protocol.large_outcome import LargeOutcome
from meshwit.peer.protocol.timeline import TimelineWindow
from meshwit.plugins.discovery import installed
from tests.peer.worker.small_engines import WatchedJob, until

pytestmark = pytest.mark.processes

WAITS_FOR_FILE = """Job:Main() {
    StringCollection:upper = Grid.ForEach(word in ["a", "b"]) => Text.Upper(word);
    Trace("waiting");
    While(!Files.Exists("go")) { Delayed(50) { }; }
    Return(upper);
}"""


def script_processes():
    found = []
    for child in psutil.Process().children():
        with contextlib.suppress(psutil.Error):
            found += [child] if pool.main.__name__ in child.cmdline() else []
    return found


def play(folder, scenario):
    async def main():
        settings = PeerSettings(workers=1, blobs=folder / "blobs", journal=folder / "jobs", script_processes=True)
        async with JobEngine(installed(), settings) as engine:
            await scenario(engine, JobRequests(engine, Roster(), folder))

    asyncio.run(main())
    assert script_processes() == []


async def waiting_job(engine, folder):
    job = WatchedJob(engine, WAITS_FOR_FILE, roots=(folder,))
    await until(lambda: any(isinstance(each, events.Traced) for each in job.seen), "it waits")
    return job


def test_a_small_process_is_reused_and_a_grown_one_is_replaced(tmp_path):
    async def scenario(engine, jobs):
        assert (await WatchedJob(engine, "Job:Main() { Return(1); }").ends()).returned == [1]
        [first] = script_processes()
        large = WatchedJob(engine, "Job:Main() { IntCollection:xs = Int.Range(0, 4000000); Return(xs[3999999]); }")
        assert isinstance(await large.ends(), LargeOutcome)
        assert script_processes() == [first]
        assert (await job_results(jobs, large.job.id)).results[-1].text == "3999999"
        await until(lambda: not first.is_running(), "its memory is returned")
        assert (await job_results(jobs, large.job.id)).results[-1].text == "3999999"

    play(tmp_path, scenario)


def test_job_and_follower_survive_process_crash(tmp_path):
    async def scenario(engine, jobs):
        job = await waiting_job(engine, tmp_path)
        followed = await jobs.attach(job.job.id, lambda _: None)
        script_processes()[0].kill()
        await job.ends()
        (tmp_path / "go").touch()
        assert (await asyncio.wait_for(followed.outcome(), 60)).returned == [["A", "B"]]

    play(tmp_path, scenario)


def test_a_job_whose_process_dies_too_often_fails_and_resumes(tmp_path, monkeypatch):
    monkeypatch.setattr(replicated_jobs, "RESTARTS_MAX", 0)

    async def scenario(engine, jobs):
        job = await waiting_job(engine, tmp_path)
        script_processes()[0].kill()
        assert "the script's process ended" in (await job.ends()).error.message
        await until(lambda: job.job.released and not engine.services.busy_jobs, "its steps are closed")
        (tmp_path / "go").touch()
        await jobs.resume(job.job.id, None)
        await until(lambda: jobs.known_jobs.views()[0].state == "completed", "it completes")
        assert (await (await jobs.attach(job.job.id, lambda _: None)).outcome()).returned == [["A", "B"]]

    play(tmp_path, scenario)


def test_stuck_script_blocks_nothing_else(tmp_path, monkeypatch):
    async def scenario(engine, jobs):
        job = await waiting_job(engine, tmp_path)
        [stuck] = script_processes()
        stuck.suspend()
        assert (await jobs.timeline(job.job.id, TimelineWindow())).lanes
        assert (await WatchedJob(engine, "Job:Main() { Return(2); }").ends()).returned == [2]
        engine.leader_service.cancel(job.job)
        assert (await job.ends()).state is JobState.CANCELLED
        await until(lambda: not stuck.is_running(), "it is killed")

    monkeypatch.setattr(leader_proxy, "CANCEL_S", 0.1)
    play(tmp_path, scenario)


def test_jobs_beyond_the_limit_share_processes(tmp_path, monkeypatch):
    async def scenario(engine, _):
        started = [await waiting_job(engine, tmp_path) for _ in range(3)]
        assert len(script_processes()) == 2
        (tmp_path / "go").touch()
        assert [(await job.ends()).returned for job in started] == [[["A", "B"]]] * 3
        await until(lambda: len(script_processes()) == 1, "only one is kept")

    monkeypatch.setattr(pool, "PROCESSES_MAX", 2)
    play(tmp_path, scenario)


def test_script_start_failure_hands_job_over(tmp_path, monkeypatch, caplog):
    async def interrupt(engine, _):
        await waiting_job(engine, tmp_path)

    async def resume(engine, jobs):
        [view] = jobs.known_jobs.views()
        await jobs.resume(view.id, None)
        await until(lambda: "cannot be resumed" in caplog.text, "it gives up")
        assert "meshwit was upgraded" in caplog.text
        assert not engine.replicated.replication.is_over(view.id)

    play(tmp_path, interrupt)
    monkeypatch.setattr(meshwit, "__version__", "0.1.99")
    play(tmp_path, resume)
