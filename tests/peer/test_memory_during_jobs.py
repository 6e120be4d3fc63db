"""A leader holds the values that its script holds, within limits: not all that ever passed through it."""

from __future__ import annotations

import asyncio
import threading
import tracemalloc
from functools import partial

import pytest

from meshwit import events
from meshwit.lang.limits import JobLimits
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.leader import leader_service
from meshwit.peer.replication import log_recorder, replay
from tests.peer.worker.small_engines import Watched, small_mesh, until

MATRIX = "Matrix:m = Matrix(100, 100, Random.Numbers(10000));"
TEXTS = "Job:Main() { Int:n = 0; Loop(30) { String:t = Lab.Text(1, 100000); n = n + t.Length; Trace(n); } Return(n); }"


def ran(body, folder):
    async def main():
        async with small_mesh(1, folder) as mesh:
            job = Watched(mesh.engines[0], f"Job:Main() {{ {body} }}")
            return await job.ends(), job.job.leader.counted

    return asyncio.run(main())


@pytest.mark.parametrize(
    "statement", ["String:t = Lab.Text(1, 4000000);", "Array:t = Grid.ForEach(x in [1, 2]) => Lab.Text(x, 2000000);"]
)
def test_a_loop_holds_no_results_of_earlier_rounds(tmp_path, statement):
    ran(statement, tmp_path)  # imports
    tracemalloc.start()
    try:
        outcome, _ = ran(f"Loop(50) {{ {statement} }}", tmp_path)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert outcome.state is JobState.COMPLETED
    assert peak < 20 * 4_000_000


def test_a_step_ends_when_its_results_pass_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(leader_service, "JobLimits", partial(JobLimits, items_held=100_000))
    body = "Try {{ Array:r = Grid.ForEach(x in Int.Range(0, {})) => Lab.Text(x, 160000); }}"
    assert ran(body.format(9), tmp_path)[0].state is JobState.COMPLETED
    outcome, counted = ran(body.format(2000), tmp_path)
    assert "more than 100,000 values" in outcome.error.message
    assert counted.done < 1000


@pytest.mark.parametrize(
    "made",
    ["ForEach({}) => m * 2.0", "ForEach({}) => -m", "ForEach({}) => MatrixSparse(m)", "Grid.ForEach({}) => m + m"],
)
def test_matrices_count_by_their_bytes(tmp_path, monkeypatch, made):
    monkeypatch.setattr(leader_service, "job_memory_bytes", lambda: 1_000_000)
    few, many = (f"Array:r = {made.format(f'i in Int.Range(0, {count})')};" for count in (2, 20))
    same = "Array:same = ForEach(i in Int.Range(0, 20)) => m;"
    assert ran(f"{MATRIX} {same} Loop(10) {{ {few} }}", tmp_path)[0].state is JobState.COMPLETED
    assert "of matrices and bytes at its leader" in ran(MATRIX + many, tmp_path)[0].error.message


def test_a_job_waits_for_a_disk_that_is_far_behind(tmp_path, monkeypatch):
    monkeypatch.setattr(log_recorder, "BACKLOG_BYTES_MAX", 250_000)
    monkeypatch.setattr(log_recorder, "FLUSH_S", 0)

    async def main():
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            [engine], awake = mesh.engines, threading.Event()
            job = Watched(engine, TEXTS)
            engine.replicated.replication._disk.start(awake.wait, 60)

            def rounds():
                return sum(isinstance(each, events.Traced) for each in job.seen)

            await until(lambda: rounds() >= 3, "the backlog is full")
            await asyncio.sleep(1)
            stopped_at = rounds()
            awake.set()
            assert stopped_at < 10
            assert (await job.ends()).returned == [3_000_000]

    asyncio.run(main())


def test_records_that_do_not_fit_into_memory_are_refused_and_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "READ_BYTES_MAX", 500_000)

    async def main():
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            job = Watched(mesh.engines[0], TEXTS)
            await job.ends()
        for fits in (False, True):
            async with small_mesh(1, tmp_path, kept=True) as mesh:
                monkeypatch.setattr(replay, "job_memory_bytes", partial(int, 2**40 if fits else 1))
                reading = mesh.engines[0].replicated.outcome(job.job.id)
                if fits:
                    assert (await reading)[1].returned == [3_000_000]
                else:
                    with pytest.raises(PeerError, match="do not fit into"):
                        await reading

    asyncio.run(main())
