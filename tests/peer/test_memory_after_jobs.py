"""Memory of peers after jobs that they led, stood by for or worked for: counts of objects, no sizes in bytes."""

import asyncio
import gc
import subprocess
import sys
import weakref
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from meshwit.model.ids import PeerId, peer_id
from meshwit.outcome import JobState
from meshwit.peer.control.api import Submission
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs import replicated_jobs
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.leader import ended_jobs
from meshwit.peer.leader.ended_jobs import EndedJobs
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps import blob_origins
from meshwit.peer.leader.steps.blob_origins import BlobOrigins
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.monitors import memory_release
from tests.patience import PATIENCE_S
from tests.peer.leader.leader_harness import LeaderHarness, grid
from tests.peer.worker.small_engines import SmallMesh, WatchedJob, registry, until

STEPS = """
Job:Main(Int:count)
{
    StringCollection:texts = Grid.ForEach(x in Int.Range(0, count)) => Lab.Text(x, 10);
    StringCollection:again = Grid.ForEach(x in Int.Range(0, count)) => Lab.Text(x, 20);
    Trace("twice");
    Return(again.Count);
}
"""
WAITS = """
Job:Main(String:folder, String:gate, Int:count)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.NoteAndWait(x, folder, gate);
}
"""


def held_of(engine: JobEngine) -> dict[str, int]:
    """Count of objects that an engine holds for jobs, by kind."""
    assert engine.replicated is not None
    host, worker_service, replication = (
        engine.services.worker_service.host,
        engine.services.worker_service,
        engine.replicated.replication,
    )
    return {
        "openings": len(host._terms._openings) + len(host._terms._names),
        "results": len(host.retained._all),
        "steps": len(host._steps) + len(host._by_number) + len(host.batches) + len(host._fetching),
        "batches": len(worker_service._left)
        + len(worker_service._step_of)
        + len(worker_service._recalls)
        + len(worker_service._activities),
        "logs": len(replication._recorder.logs) + len(replication._takeovers) + len(replication._incoming._last),
        "led": len(engine.replicated._jobs)
        + len(engine.leader_service._steps)
        + len(engine.leader_service._messenger._steps),
        "followers": sum(
            len(known.replicas.standbys) + len(known.replicas.refused) for known in replication.core.jobs.values()
        ),
        "pins": len(replication.stored_jobs.pins._jobs),
    }


@pytest.mark.processes
def test_finished_job_keeps_only_name_and_holders(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(replicated_jobs, "RELEASE_S", 0.0)

    async def main() -> None:
        async with AsyncExitStack() as stack:
            engines = [
                await stack.enter_async_context(
                    JobEngine(
                        registry(),
                        PeerSettings(workers=1, blobs=tmp_path / f"b{index}", journal=tmp_path / f"j{index}"),
                        peer_id(bytes([index])),
                        name=f"e{index}",
                    )
                )
                for index in range(2)
            ]
            one, other = engines
            SmallMesh(engines).link(one, other)
            assert one.replicated is not None
            one.replicated.replication.rank([other.me])
            jobs = [WatchedJob(one, STEPS, 40) for _ in range(3)]
            for job in jobs:
                assert (await job.ends()).state is JobState.COMPLETED
            gate = tmp_path / "gate"
            begun = tmp_path / "begun"
            begun.mkdir()
            jobs.append(WatchedJob(one, WAITS, str(begun), str(gate), 10))
            await until(lambda: len(list(begun.iterdir())) == 2, "both are at it")
            one.leader_service.cancel(jobs[-1].job)
            assert (await jobs[-1].ends()).state is JobState.CANCELLED
            await until(lambda: all(job.job.released for job in jobs), "all of it lies on both disks")
            for engine in engines:
                await until(lambda e=engine: not any(held_of(e).values()), f"{engine.name} holds nothing")
                assert engine.replicated is not None
                kept = engine.replicated.replication
                assert [(spec.text, spec.arguments.header) for spec in kept.stored_jobs.specs.values()] == [
                    ("", b"")
                ] * len(jobs)
                assert len(kept.core.jobs) == len(kept.stored_jobs._ended_at) == len(jobs)
            for job in jobs[:3]:
                script, outcome = await other.replicated.outcome(job.job.id)
                assert (script.text, outcome.returned, outcome.trace) == (STEPS, [40], ["twice"])
                await until(lambda job=job: not job.job.leader.trace, "its leader has dropped the trace")

    asyncio.run(main())


@pytest.mark.processes
def test_unfollowed_job_leaves_no_reference_cycles(tmp_path: Path):
    async def main() -> None:
        async with JobEngine(registry(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            jobs = JobRequests(engine, Roster(), tmp_path)
            (tmp_path / "begun").mkdir()
            arguments = [str(tmp_path / "begun"), str(tmp_path / "gate"), 3]
            asked = Submission(text=WAITS, filename="job.wit", job="Main", arguments=arguments)
            followed = weakref.ref(job := await jobs.submit(asked, lambda _: None))
            await job.found()
            job.detach()
            del job
            for _ in range(10):
                await asyncio.sleep(0)
            assert followed() is None
            engine.leader_service.cancel(engine.leader_service.jobs[0])

    gc.disable()
    try:
        asyncio.run(main())
    finally:
        gc.enable()


def ended(id: str, items: int) -> RunningJob:
    """A kept job that has led a Grid step of so many items to its end."""
    led = LeaderHarness(grid(items)).works()
    assert led.state == "completed"
    job = RunningJob(id, led.leader, None, ())
    job.epoch = 1
    return job


def test_finished_jobs_are_bounded_by_item_count(monkeypatch):
    monkeypatch.setattr(ended_jobs, "ITEMS_MAX", 10)
    jobs = EndedJobs()
    for number, items in enumerate((4, 4, 4, 20, 3)):
        jobs.add(ended(f"{number}", items))
        assert next(reversed(jobs)).id == f"{number}"
    assert [job.id for job in jobs] == ["4"]
    for number in range(ended_jobs.ENDED_MAX + 3):
        jobs.add(ended(f"small {number}", 0))
    assert len(list(jobs)) == ended_jobs.ENDED_MAX


def test_eviction_keeps_item_count_consistent(monkeypatch):
    monkeypatch.setattr(ended_jobs, "ITEMS_MAX", 10)
    monkeypatch.setattr(ended_jobs, "ENDED_MAX", 3)
    jobs = EndedJobs()
    for number in range(9):
        jobs.add(job := ended(f"{number}", 3))
        job.leader.release()
        assert [each.id for each in jobs] == [f"{one}" for one in range(max(0, number - 2), number + 1)]
    jobs.add(ended("wide", 5))
    assert [each.id for each in reversed(jobs)] == ["wide", "8"]
    jobs.add(ended("narrow", 2))
    assert [each.id for each in jobs] == ["8", "wide", "narrow"]


def test_unkept_job_is_held_only_by_submitter():
    jobs = EndedJobs()
    job = ended("here", 3)
    job.epoch = 0
    jobs.add(job)
    assert list(jobs) == []


def test_latest_blob_producers_are_remembered(monkeypatch):
    monkeypatch.setattr(blob_origins, "MAKERS_MAX", 3)
    known = BlobOrigins()
    known.made([(f"{number}", 1) for number in range(3)], PeerId("a"))
    known.made([("0", 1), ("3", 1)], PeerId("b"))
    assert [known.of(f"{number}") for number in range(4)] == ["b", None, "a", "b"]
    assert known.of_all([("3", 1), ("9", 1), ("2", 1), ("0", 1)]) == ["b", "a"]


IDLE_PEER = """
import asyncio, gc, sys, weakref
from meshwit.peer.monitors import memory_release

class Ring(list):
    pass

async def main(count, size, past):
    held = [b"x" * 60_000 for _ in range(2 * size // 60_000)] if past == "freed" else []
    del held[:-1]  # the last block keeps the C library from returning the others by itself
    if past == "shrunk":
        held = b"x" * (2 * size)
    checked = asyncio.Event()
    watching = asyncio.create_task(memory_release.release_memory(checked.set))
    await asyncio.sleep(0)
    if past == "shrunk":
        del held
        await checked.wait()
    ring = Ring(b"x" * size for _ in range(count))
    ring.append(ring)
    freed = asyncio.Event()
    weakref.finalize(ring, freed.set)
    del ring
    await freed.wait()
    watching.cancel()

gc.disable()
memory_release.CHECK_S = 0.01
asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]))
"""
LARGE = 6 * memory_release.GROWN_BYTES


@pytest.mark.processes
@pytest.mark.parametrize(
    ("count", "size", "past"), [(1, LARGE, "none"), (1, LARGE, "freed"), (1, LARGE, "shrunk"), (50_000, 2, "none")]
)
def test_idle_peer_collects_garbage(count, size, past):
    """The resident size depends on all that a process has done, so each case has a new process with a known past."""
    subprocess.run([sys.executable, "-c", IDLE_PEER, str(count), str(size), past], check=True, timeout=PATIENCE_S)
