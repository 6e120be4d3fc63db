"""Large captured values are sent between real engines once, through the blob stores."""

import numpy as np
import pytest

from meshwit.peer.protocol.tasks import AssignBatch, OpenStep, Span, StepRefused, TaskResults
from tests.peer.worker.small_engines import Stage, Stranger, WatchedJob, until

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("no_leaks")]

CAPTURES = """
Job:Main(Vector:v, Int:count, String:folder, String:gate)
{
    DoubleCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.Element(v, x, folder, gate);
}
"""


def test_large_capture_reaches_every_store(stage, tmp_path):
    array = np.arange(400_000, dtype=np.float64) * 3
    leader = stage.engines[0]
    folder, gate = tmp_path / "begun", tmp_path / "gate"
    folder.mkdir()

    async def main():
        job = WatchedJob(leader, CAPTURES, array, 12, str(folder), str(gate))
        await until(lambda: len(list(folder.iterdir())) == 3, "all are at it")
        gate.touch()
        outcome = await job.ends()
        assert outcome.state == "completed", outcome.error
        assert outcome.variables["ys"] == [x * 3.0 for x in range(12)]
        assert set(job.peers) == {"e0", "e1", "e2"}

    stage.run(main())
    names = [{path.name for path in each.blobs.folder.glob("??/*")} for each in stage.engines]
    assert names[0] == names[1] == names[2] != set()


def test_cancel_while_storing_leaks_nothing(stage, tmp_path):
    array = np.arange(2_000_000, dtype=np.float64)
    leader = stage.engines[0]

    async def main():
        job = WatchedJob(leader, CAPTURES, array, 30, str(tmp_path), str(tmp_path / "never"))
        leader.leader_service.cancel(job.job)
        assert (await job.ends()).state == "cancelled"

    stage.run(main())


async def refused(stage: Stage, opened: OpenStep, buffers: list) -> str:
    """Open a stranger's step, and return why the engine refuses it."""
    stranger = Stranger(stage.engines[0])
    try:
        stranger.send(opened, buffers)
        header, _ = stage.engines[0].codec.encode([0])
        stranger.send(AssignBatch(1, 1, Span(0, 1), bytes(header)))
        return (await stranger.receive(StepRefused)).message.why
    finally:
        stranger.leave()


def encode_task(stage: Stage, *captured: object) -> tuple[bytes, list]:
    task = ["invoke", "Lab.Anything", 0, [["load", 1, "Object", "v"]], "Object"]
    return stage.engines[0].codec.encode({"task": task, "captured": list(captured)})


def test_stranger_may_reference_local_blobs(stage):
    """Otherwise the attacks below would prove nothing."""

    async def main():
        engine = stage.engines[0]
        array = np.arange(200_000, dtype=np.float64)
        blob = engine.blobs.put(array)
        header, _ = encode_task(stage, array)
        stranger = Stranger(engine)
        stranger.send(OpenStep(1, "job", header, shared={0: (blob.hash, blob.size)}))
        items, _ = engine.codec.encode([0])
        stranger.send(AssignBatch(1, 1, Span(0, 1), items))
        done = await stranger.receive(TaskResults | StepRefused)
        assert isinstance(done.message, TaskResults), done.message
        assert np.array_equal(engine.codec.decode(done.message.header, done.buffers)[0], array)
        stranger.leave()

    stage.run(main())


def test_attack_malformed_shared_values(stage):
    array = np.arange(200_000, dtype=np.float64)
    blob = stage.engines[0].blobs.put(array)
    short = stage.engines[0].blobs.put(array[:100])
    header, buffers = encode_task(stage, array)
    right = (blob.hash, blob.size)
    for shared, beside in (
        ({0: ("../../etc/passwd", 1)}, []),
        ({0: (short.hash, blob.size)}, []),
        ({7: right}, []),
        ({-1: right}, []),
        ({1: right}, []),
        ({0: right, 2: right}, []),
    ):
        assert stage.run(refused(stage, OpenStep(1, "job", header, shared=shared), beside))
    assert stage.run(refused(stage, OpenStep(1, "job", b"\xc1", shared={0: right}), buffers))
