"""A leader holds the values that its script holds, within limits: not all that ever passed through it."""

import asyncio
import threading
import tracemalloc
from functools import partial

import numpy as np
import pytest

from meshwit import events
from meshwit.lang.limits import JobLimits
from meshwit.lang.value_sizes import size_of
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.leader import leader_service
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.replication import log_recorder
from meshwit.peer.replication.store import job_store, replay
from tests.peer.worker.small_engines import WatchedJob, small_mesh, until

pytestmark = pytest.mark.processes

MATRIX = "Matrix:m = Matrix(100, 100, Random.Numbers(10000));"
TEXTS = "Job:Main() { Int:n = 0; Loop(30) { String:t = Lab.Text(1, 100000); n = n + t.Length; Trace(n); } Return(n); }"


def ran(body, folder):
    async def main():
        async with small_mesh(1, folder) as mesh:
            job = WatchedJob(mesh.engines[0], f"Job:Main() {{ {body} }}")
            return await job.ends(), job.job.leader.counted

    return asyncio.run(main())


@pytest.mark.sample(1)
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
            job = WatchedJob(engine, TEXTS)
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


@pytest.mark.parametrize(("pages", "memory", "fails"), [(100, 10**6, True), (100, 10**9, False), (None, 10**6, False)])
def test_a_full_disk_ends_a_job_before_it_fills_the_memory(tmp_path, monkeypatch, pages, memory, fails):
    monkeypatch.setattr(job_store, "JobStore", partial(job_store.JobStore, pages_max=pages))
    monkeypatch.setattr(log_recorder, "job_memory_bytes", lambda: memory)

    async def main():
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            return await WatchedJob(mesh.engines[0], TEXTS.replace("30", "100000") if fails else TEXTS).ends()

    outcome = asyncio.run(main())
    assert "is full" in outcome.error.message if fails else outcome.returned == [3_000_000]


def test_oversized_records_are_refused_and_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "READ_BYTES_MAX", 500_000)

    async def main():
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            job = WatchedJob(mesh.engines[0], TEXTS)
            await job.ends()
        for fits in (False, True):
            async with small_mesh(1, tmp_path, kept=True) as mesh:
                monkeypatch.setattr(replay, "job_memory_bytes", partial(int, 2**40 if fits else 1))
                reading = JobRequests(mesh.engines[0], Roster(), tmp_path).attach(job.job.id, lambda _: None)
                if fits:
                    assert (await (await reading).outcome()).returned == [3_000_000]
                else:
                    with pytest.raises(PeerError, match="do not fit into"):
                        await reading

    asyncio.run(main())


def test_takeover_of_oversized_records_fails_job(tmp_path, monkeypatch):
    monkeypatch.setattr(replay, "READ_BYTES_MAX", 500_000)
    monkeypatch.setattr(replay, "job_memory_bytes", lambda: 1)

    async def main():
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            one, other = mesh.engines
            one.replicated.replication.rank([other.me])
            job = WatchedJob(one, TEXTS.replace("Return(n);", "Pause(600000);"))
            await until(lambda: any(isinstance(each, events.Waited) for each in job.seen), "the loop is over")
            await one.replicated.secured(job.job)
            mesh.cut(one, other)
            await until(lambda: other.replicated.replication.is_over(job.job.id), "the standby has ended it")
            monkeypatch.undo()
            _, outcome = await other.replicated.outcome(job.job.id)
            assert "do not fit into" in outcome.error.message

    asyncio.run(main())


def test_partial_results_of_failed_steps_count(tmp_path, monkeypatch):
    monkeypatch.setattr(leader_service, "JobLimits", partial(JobLimits, items_held=100_000))
    body = "Loop(40) {{ Try {{ Array:r = Grid.ForEach(x in [1, 2, 3, 4, {}]) => Lab.Text(1 / x, 100000); }} }}"
    assert ran(body.format(5), tmp_path)[0].state is JobState.COMPLETED
    assert "more than 100,000 values" in ran(body.format(0), tmp_path)[0].error.message


def test_a_row_does_not_keep_its_matrix(tmp_path):
    outcome, _ = ran(MATRIX + "Return(m, m[3], Matrix.GetRow(m, 3), Matrix.GetColumn(m, 3));", tmp_path)
    matrix, *parts = outcome.returned
    assert [np.shares_memory(matrix, part) for part in parts] == [False] * 3


def test_arrays_are_measured_without_adding_them():
    column = np.zeros((1_000_000, 1))
    assert size_of([(1, column, column.T.copy())]) == (3, 16_000_000)


def test_views_count_as_their_matrix():
    matrix = np.zeros((5, 20_000))
    assert size_of([matrix[1], matrix[2]]) == size_of([matrix, matrix[1]]) == (0, 800_000)


def test_matrix_element_read_copies_no_row(tmp_path):
    def peak(returned):
        tracemalloc.start()
        try:
            outcome, _ = ran(f"Matrix:m = Matrix(1, 4000000); Return({returned});", tmp_path)
            assert outcome.returned == [4_000_000]
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    plain = min(peak("m.Columns") for _ in range(2))
    assert peak("m[0][7] + m[0].Length") < plain + 16_000_000
