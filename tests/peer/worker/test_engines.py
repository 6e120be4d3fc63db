"""Peers that work for each other: real engines and worker processes, linked in memory."""

import asyncio
from collections import Counter
from pathlib import Path

import numpy as np
import psutil
import pytest

from meshwit import events
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    CloseStep,
    OpenStep,
    Span,
    StepRefused,
    TaskResults,
    WorkerProcessDied,
)
from meshwit.peer.sched.rate_model import RatePrior
from tests.patience import PATIENCE_S
from tests.peer.worker.small_engines import Stage, Stranger, WatchedJob, small_mesh, until
from tests.portability import IS_WINDOWS

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("no_leaks")]

NOTES = """
Job:Main(String:path, Int:count, Double:seconds)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.Note(x, path, seconds);
}
"""
PASSES = """
Job:Main(String:path, String:gate, Int:count)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.Pass(x, path, gate);
}
"""
WAITS = """
Job:Main(String:folder, String:gate, Int:count)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.NoteAndWait(x, folder, gate);
}
"""


def noted(path: Path) -> Counter[int]:
    """Count how often each item began."""
    return Counter(int(line.split()[0]) for line in path.read_text().splitlines())


# --- working for each other ----------------------------------------------------------------------------------------


def test_all_peers_work_and_results_keep_order(stage, tmp_path):
    async def main():
        folder, gate = tmp_path / "begun", tmp_path / "gate"
        folder.mkdir()
        job = WatchedJob(stage.engines[0], WAITS, str(folder), str(gate), 60)
        await until(lambda: len(list(folder.iterdir())) == 3, "all are at it")
        gate.touch()
        outcome = await job.ends()
        assert outcome.state == "completed", outcome.error
        assert outcome.variables["ys"] == list(range(60))
        assert set(job.peers) == {"e0", "e1", "e2"}
        assert sum(job.peers.values()) == 60

    stage.run(main())


def test_large_arrays_round_trip(stage):
    """They are larger than a link's queue."""
    arrays = [np.arange(131_072, dtype=np.float64) + number for number in range(12)]

    async def main():
        job = WatchedJob(
            stage.engines[0],
            "Job:Main(VectorCollection:vs) { VectorCollection:ys = Grid.ForEach(v in vs) => Lab.Twice(v); }",
            arrays,
        )
        outcome = await job.ends()
        assert outcome.state == "completed", outcome.error
        for made, given in zip(outcome.variables["ys"], arrays, strict=True):
            assert np.array_equal(np.asarray(made), given * 2)
        assert len(job.peers) > 1, "they have crossed"

    stage.run(main())


def test_a_blob_made_on_one_peer_is_read_on_another(stage):
    async def main():
        job = WatchedJob(
            stage.engines[0],
            """
            Job:Main()
            {
                BlobCollection:bs = Grid.ForEach(x in Int.Range(10, 22)) => Lab.Make(x);
                IntCollection:ns = Grid.ForEach(b in bs) => Lab.Length(b);
            }
            """,
        )
        outcome = await job.ends()
        assert outcome.state == "completed", outcome.error
        assert outcome.variables["ns"] == [len(f"blob {x} ") * 20_000 for x in range(10, 22)]
        assert [blob.read()[:8] for blob in outcome.variables["bs"]] == [f"blob {x} ".encode() for x in range(10, 22)]

    stage.run(main())


def test_remote_failure_looks_like_local(stage):
    async def main():
        job = WatchedJob(
            stage.engines[0],
            'Job:Main() { IntCollection:y = Grid.ForEach(x in Int.Range(0, 6)) => Lab.Note(x, "/no/such/place/", 0); }',
        )
        outcome = await job.ends()
        assert outcome.state == "failed"
        assert "/no/such/place/" in outcome.error.message

    stage.run(main())


# --- what happens on the way ---------------------------------------------------------------------------------------


def test_peer_loss_repeats_no_finished_work(stage, tmp_path):
    """The gate counts runs, not items: the scheduler samples the whole range, in an order that depends on timing."""
    leader, gone, _ = stage.engines

    async def main():
        path, gate = tmp_path / "notes", tmp_path / "gate"
        path.touch()
        gate.write_text("0")
        job = WatchedJob(leader, PASSES, str(path), str(gate), 60)
        await until(lambda: len({line.split()[1] for line in path.read_text().splitlines()}) == 3, "all are at it")
        gate.write_text("3")
        await until(lambda: job.peers.get("e1"), "an item is done there")
        gate.write_text("30")
        await until(lambda: sum(job.peers.values()) >= 20, "a third is done")
        finished = set(leader.leader_service.outcome(job.job).partial["ys"])
        assert 20 <= len(finished) <= 30
        before = noted(path)  # on a busy machine, a late item may have had a backup run
        stage.mesh.cut(leader, gone)
        gate.write_text("1000")
        outcome = await job.ends()
        assert outcome.state == "completed", outcome.error
        assert outcome.variables["ys"] == [x * x for x in range(60)]
        began = noted(path)
        assert set(began) == set(range(60))
        assert finished.isdisjoint(began - before)
        stage.mesh.link(leader, gone)

    stage.run(main())


def test_worker_start_failure_loses_no_item(stage, tmp_path):
    """It is left out of the step, like a peer that refuses it."""

    async def main() -> tuple[list[int], dict[str, int], list[events.PeersLeftOut]]:
        async with small_mesh(2, tmp_path) as mesh:
            leader, broken = mesh.engines
            broken._pool._crew._config["path"] = 3  # not a list: the worker process ends before it is ready
            job = WatchedJob(leader, NOTES, str(tmp_path / "notes"), 40, 0.25)  # it must outlast several starts
            outcome = await job.ends()
            reported = [each for each in job.seen if isinstance(each, events.PeersLeftOut)]
            return list(outcome.variables["ys"]), job.peers, reported

    values, peers, left_out = stage.run(main())
    assert values == [x * x for x in range(40)]
    assert peers == {"e0": 40}
    assert "worker processes do not start" in left_out[-1].peers["e1"]


def test_peer_joining_mid_step_gets_work(stage, tmp_path):
    leader, late, _ = stage.engines

    async def main():
        stage.mesh.cut(leader, late)
        folder, gate = tmp_path / "begun", tmp_path / "gate"
        folder.mkdir()
        job = WatchedJob(leader, WAITS, str(folder), str(gate), 20)
        await until(lambda: len(list(folder.iterdir())) == 2, "those that are there are at it")
        stage.mesh.link(leader, late)
        await until(lambda: len(list(folder.iterdir())) == 3, "it is too")
        [step] = job.job.leader.explanations.values()
        assert late.me in step.given_to  # another peer may still finish its item first, as a duplicate
        gate.touch()
        outcome = await job.ends()
        assert outcome.variables["ys"] == list(range(20))

    stage.run(main())


def test_cancelling_kills_what_runs_on_every_peer(stage, tmp_path):
    async def main():
        job = WatchedJob(stage.engines[0], WAITS, str(tmp_path), str(tmp_path / "never"), 30)
        names = await until(lambda: (found := list(tmp_path.iterdir())) and len(found) >= 3 and found, "all are at it")
        processes = [psutil.Process(int(each.name.split()[1])) for each in names]
        assert len(processes) == 3
        stage.engines[0].leader_service.cancel(job.job)
        outcome = await job.ends()
        assert outcome.state == "cancelled"
        _, alive = await asyncio.to_thread(psutil.wait_procs, processes, PATIENCE_S)
        assert alive == []

    stage.run(main())


def test_worker_crash_is_reported_and_retried(stage, tmp_path):
    async def main():
        job = WatchedJob(stage.engines[0], WAITS, str(tmp_path), str(tmp_path / "gate"), 3)
        [first, *_] = await until(lambda: list(tmp_path.iterdir()), "an item runs")
        psutil.Process(int(first.name.split()[1])).kill()
        died = await until(lambda: [each for each in job.seen if isinstance(each, events.WorkerDied)], "it is reported")
        (tmp_path / "gate").touch()
        outcome = await job.ends()
        assert outcome.variables["ys"] == [0, 1, 2]
        assert len(died) == 1 and died[0].peer in {"e0", "e1", "e2"}
        assert ("exit code" if IS_WINDOWS else "killed") in died[0].cause

    stage.run(main())


def test_leader_loss_stops_its_tasks(stage, tmp_path):
    leader, other, _ = stage.engines

    async def main():
        job = WatchedJob(leader, WAITS, str(tmp_path), str(tmp_path / "never"), 30)
        await until(lambda: len(list(tmp_path.iterdir())) >= 3, "all are at it")
        stage.mesh.cut(leader, other)
        await until(lambda: other.services.busy_jobs == 0 and other.services.free_slots == 1, "it works no more")
        leader.leader_service.cancel(job.job)
        await job.ends()
        stage.mesh.link(leader, other)

    stage.run(main())


def test_paused_job_starts_no_tasks(stage, tmp_path):
    leader = stage.engines[0]
    folder, gate = tmp_path / "begun", tmp_path / "gate"
    folder.mkdir()

    def holds_one_item(engine):
        service = engine.services.worker_service
        return sum(service._left.values()) == 1 and not service._recalls

    async def main():
        job = WatchedJob(leader, WAITS, str(folder), str(gate), 12)
        await until(lambda: len(list(folder.iterdir())) == 3, "all are at it")
        leader.leader_service.pause(job.job)
        await until(lambda: any(isinstance(event, events.Paused) for event in job.seen), "it says so")
        await until(lambda: all(map(holds_one_item, stage.engines)), "the waiting items are taken back")
        gate.touch()
        await until(lambda: sum(job.peers.values()) >= 3, "what ran has ended")
        for _ in range(20):
            await asyncio.sleep(0.005)
        assert len(list(folder.iterdir())) == 3
        assert not job.job.ended.is_set()
        leader.leader_service.resume(job.job)
        outcome = await job.ends()
        assert outcome.variables["ys"] == list(range(12))
        begun = {int(file.name.split()[0]) for file in folder.iterdir()}
        assert begun == set(range(12)), "at the end whoever is free may help another, so some may have begun twice"

    stage.run(main())


def test_two_leaders_share_one_worker(stage, tmp_path):
    one, other, _ = stage.engines

    async def main():
        jobs = [WatchedJob(leader, NOTES, str(tmp_path / leader.name), 80, 0.02) for leader in (one, other)]
        for job in jobs:
            outcome = await job.ends()
            assert outcome.state == "completed", outcome.error
            assert outcome.variables["ys"] == [x * x for x in range(80)]
        assert any("e2" in job.peers for job in jobs)
        for leader in (one, other):
            assert set(noted(tmp_path / leader.name)) == set(range(80))

    stage.run(main())


def test_a_resting_peer_does_nothing_for_others(stage, tmp_path):
    leader, resting, _ = stage.engines

    async def main():
        resting.rest(True)
        job = WatchedJob(leader, NOTES, str(tmp_path / "notes"), 30, 0.01)
        own = WatchedJob(resting, NOTES, str(tmp_path / "own"), 10, 0.01)
        assert (await job.ends()).variables["ys"] == [x * x for x in range(30)]
        assert "e1" not in job.peers
        assert (await own.ends()).variables["ys"] == [x * x for x in range(10)]
        resting.rest(False)

    stage.run(main())


# --- attacks -------------------------------------------------------------------------------------------------------


def called(name: str, *constants: tuple[object, str], form: object = 0, returns: str = "String") -> list[object]:
    """The packed call of an activity with constants."""
    return ["invoke", name, form, [["constant", value, kind] for value, kind in constants], returns]


def opened(stage: Stage, task: object, **fields: object) -> tuple[OpenStep, list]:
    header, buffers = stage.engines[0].codec.encode({"task": task, "captured": []})
    return OpenStep(1, "job", bytes(header), **fields), list(buffers)


async def refused(stage: Stage, task: object, **fields: object) -> str:
    """Open a stranger's step, and return why the engine refuses it."""
    stranger = Stranger(stage.engines[0])
    try:
        stranger.send(*opened(stage, task, **fields))
        header, buffers = stage.engines[0].codec.encode([0])
        stranger.send(AssignBatch(1, 1, Span(0, 1), bytes(header)), list(buffers))
        return (await stranger.receive(StepRefused)).message.why
    finally:
        stranger.leave()


def test_version_mismatch_is_refused(stage):
    """The leader's knowledge of what is installed here may be old."""
    wanted = {"meshwit": "9.0.0", "tests": "9.0.0", "nowhere": "1.0.0"}
    why = stage.run(refused(stage, called("Lab.Anything", (1, "Int")), software=wanted))
    assert why == "has no nowhere and has tests 0, the job wants 9.0.0"


def test_step_declares_versions(stage, tmp_path):
    async def main():
        leader = stage.engines[0]
        stranger = Stranger(leader)
        # The fastest by far, so that it gets an item: six items do not need a peer that is slower than the others.
        leader.leader_service.worker_changed(
            WorkerPeer(stranger.me, "stranger", 1, speed_at=lambda _activity: RatePrior(1e9, 0.1))
        )
        job = WatchedJob(leader, WAITS, str(tmp_path), str(tmp_path / "gate"), 6)
        opening = (await stranger.receive(OpenStep)).message
        (tmp_path / "gate").touch()
        stranger.leave()
        await job.ends()
        return opening.software

    assert stage.run(main()) == {"tests": "0"}


def test_well_behaved_stranger_is_served(stage):
    """Otherwise the tests of strangers that break them would prove nothing."""

    async def main():
        stranger = Stranger(stage.engines[0])
        stranger.send(*opened(stage, ["invoke", "Lab.Anything", 0, [["load", 0, "Object", "x"]], "Object"]))
        codec = stage.engines[0].codec
        header, buffers = codec.encode([41])
        stranger.send(AssignBatch(1, 1, Span(7, 1), bytes(header)), list(buffers))
        done = await stranger.receive(TaskResults)
        assert list(done.message.items.numbers) == [7]
        assert codec.decode(done.message.header, done.buffers) == [41]
        stranger.send(CloseStep(1))
        stranger.leave()

    stage.run(main())


def test_attack_a_stranger_cannot_run_local_activities(stage, tmp_path):
    mark = tmp_path / "mark"
    own = called("Lab.Own", (str(mark), "String"))
    for task in (own, ["array", [own], "Array"], ["invoke", "Lab.Anything", 0, [own], "Object"]):
        assert "only on the device that leads the job" in stage.run(refused(stage, task))
    assert not mark.exists()


def test_attack_local_call_hidden_in_malformed_task(stage, tmp_path):
    """Worker processes compare numbers with `==`, so the check must accept exactly what they read."""
    mark = tmp_path / "mark"
    plain = called("Lab.Anything", (1, "Object"))
    for form in (0.0, False, -1, 7, None, "0"):
        hidden = ["array", [plain, called("Lab.Own", (str(mark), "String"), form=form)], "Array"]
        assert stage.run(refused(stage, hidden))
    own = called("Lab.Own", (str(mark), "String"))
    for odd in (
        ["constant", 1, "Int", own],
        ["array", ["constant", own, "Object"], "Array"],
        ["convert", own],
        {"invoke": own},
        [own],
        [],
        None,
        "invoke",
        ["invoke", "Lab.Anything", 0, {"0": own}, "Object"],
    ):
        assert stage.run(refused(stage, odd))
    assert not mark.exists()


@pytest.mark.parametrize("name", ["Pause", "Trace", "Grid.ForEach", "While"])
def test_attack_stranger_runs_control_activities(stage, name):
    assert stage.run(refused(stage, called(name, (1, "Int"))))


def test_attack_stranger_names_arbitrary_code(stage):
    for name in ("os.system", "meshwit.plugins.files:Files", "Files", "", "Lab.NoSuch"):
        assert "no activity" in stage.run(refused(stage, called(name, ("true", "String"))))


def test_attack_stranger_requests_folder(stage, tmp_path):
    async def main():
        stranger = Stranger(stage.engines[0])
        stranger.send(*opened(stage, called("Lab.Granted", (1, "Int")), roots=[str(tmp_path), "/"]))
        codec = stage.engines[0].codec
        header, buffers = codec.encode([0])
        stranger.send(AssignBatch(1, 1, Span(0, 1), bytes(header)), list(buffers))
        done = await stranger.receive(TaskResults)
        assert codec.decode(done.message.header, done.buffers) == [""]
        stranger.leave()

        text = "Job:Main() { String:here = Lab.Roots(1); }"
        outcome = await WatchedJob(stage.engines[0], text, roots=(tmp_path,)).ends()
        assert outcome.variables["here"] == str(tmp_path)

    stage.run(main())


def test_attack_garbage_values(stage):
    async def main():
        stranger = Stranger(stage.engines[0])
        stranger.send(OpenStep(1, "job", b"\xc1 garbage"))
        assert (await stranger.receive(StepRefused)).message.step == 1
        stranger.send(*opened(stage, called("Lab.Anything", (1, "Object"))))
        stranger.send(AssignBatch(1, 1, Span(0, 1), b"\xc1 garbage"))
        stranger.send(AssignBatch(1, 2, Span(0, 500_000), b""))
        assert await stranger.receive(TaskResults | StepRefused)
        stranger.leave()
        outcome = await WatchedJob(stage.engines[0], "Job:Main() { Object:x = Lab.Anything(5); }").ends()
        assert outcome.variables["x"] == 5

    stage.run(main())


def test_attack_a_sender_of_malformed_messages_is_accused(stage):
    async def main():
        stranger = Stranger(stage.engines[0])
        stage.engines[0].on_job_frame(stranger.me, b"\x00\xc1")
        stage.engines[0].on_job_frame(stranger.me, b"\x09")
        stranger.leave()
        stage.engines[0].on_job_frame(stranger.me, b"\x09")

    stage.run(main())
    assert [peer for peer, _ in stage.mesh.accused] == ["stranger", "stranger"]
    stage.mesh.accused.clear()


def test_attack_results_for_unassigned_items(stage, tmp_path):
    """This holds for steps of others, and for numbers of no step."""
    leader, other, third = stage.engines

    async def main():
        stage.mesh.cut(leader, other)
        stage.mesh.cut(leader, third)
        job = WatchedJob(leader, NOTES, str(tmp_path / "notes"), 20, 0.01)
        await until(lambda: job.peers, "it runs")
        stranger = Stranger(leader)
        header, buffers = leader.codec.encode([-1] * 20)
        for step in range(200):
            seconds = bytes(4 * 20)
            stranger.send(TaskResults(step, Span(0, 20), bytes(header), seconds), list(buffers))
            stranger.send(TaskResults(step, Span(listed=[2**63, 99]), b"", bytes(8)))
            stranger.send(WorkerProcessDied(step, 1, "killed by signal 9"))
        outcome = await job.ends()
        assert outcome.variables["ys"] == [x * x for x in range(20)]
        assert set(job.peers) == {"e0"}
        assert not any(isinstance(event, events.WorkerDied) for event in job.seen)
        stranger.leave()
        stage.mesh.link(leader, other)
        stage.mesh.link(leader, third)

    stage.run(main())
