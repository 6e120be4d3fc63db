"""Steps without a leader, with real worker processes: they go on, and the next leader gets all results."""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack

import numpy as np
import pytest

from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BatchesBegun,
    CloseStep,
    HandoverDone,
    HeldBatches,
    KeptResults,
    OpenStep,
    ResultsDurable,
    Span,
    TaskResults,
)
from tests.peer.worker.small_engines import SmallMesh, Stranger, small_mesh, until

pytestmark = pytest.mark.processes

NUMBERS = 200_000
"""Elements of a vector that crosses in shared memory."""


class Stage:
    """An engine and its loop."""

    def __init__(self, runner: asyncio.Runner, mesh: SmallMesh) -> None:
        self.run = runner.run
        self.engine = mesh.engines[0]
        self.worker_service = self.engine.services.worker_service

    def opening(self, job: str, step: int, call: list[object], epoch: int, **more: object) -> tuple[OpenStep, list]:
        header, buffers = self.engine.codec.encode({"task": call, "captured": []})
        return OpenStep(step, job, bytes(header), path=(3, 1), epoch=epoch, **more), list(buffers)

    def batch(self, step: int, batch: int, first: int, values: list[object]) -> tuple[AssignBatch, list]:
        header, buffers = self.engine.codec.encode(values)
        return AssignBatch(step, batch, Span(first, len(values)), bytes(header)), list(buffers)


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        mesh = runner.run(stack.enter_async_context(small_mesh(1, tmp_path_factory.mktemp("mesh"))))
        yield Stage(runner, mesh)
        assert mesh.accused == []
        runner.run(stack.aclose())


@pytest.fixture(autouse=True)
def no_leaks(stage: Stage) -> Iterator[None]:
    yield
    for job in ("handed", "large"):
        stage.worker_service.on_job_end(job)
    assert stage.engine.services.busy_jobs == 0
    assert stage.worker_service.host.retained.bytes == 0


def test_running_batch_moves_to_next_leader(stage, tmp_path):
    gate = tmp_path / "gate"
    call = [
        "invoke",
        "Lab.NoteAndWait",
        0,
        [
            ["load", 0, "Int", "x"],
            ["constant", str(tmp_path), "String"],
            ["constant", str(gate), "String"],
        ],
        "Int",
    ]

    async def main():
        first = Stranger(stage.engine, "first")
        first.send(*stage.opening("handed", 1, call, 1))
        first.send(*stage.batch(1, 1, 0, [5]))
        first.send(*stage.batch(1, 2, 1, [6]))
        await until(lambda: list(tmp_path.iterdir()), "it runs")
        first.leave()

        second = Stranger(stage.engine, "second")
        stage.worker_service.on_takeover("handed", Term(2, 1, second.me))
        held = (await second.receive(HeldBatches)).message
        assert [(each.batch, list(each.items.numbers), each.begun) for each in held.batches] == [
            (1, [0], True),
            (2, [1], False),
        ]
        assert (await second.receive(HandoverDone)).message == HandoverDone("handed", 2)
        second.send(*stage.opening("handed", 9, call, 2, rank=1, adopted=[(1, 30), (2, 31)]))
        assert (await second.receive(BatchesBegun)).message == BatchesBegun(9, [30])
        gate.touch()
        found = {}
        while len(found) < 2:
            parcel = await second.receive(TaskResults)
            values = stage.engine.codec.decode(parcel.message.header, parcel.buffers)
            found |= dict(zip(parcel.message.items.numbers, values, strict=True))
        assert found == {0: 5, 1: 6}
        assert len([each for each in tmp_path.iterdir() if each != gate]) == 2, "nothing ran twice"
        second.send(CloseStep(9))
        second.leave()

    stage.run(main())


def test_retained_result_holds_no_shared_memory(stage):
    call = ["invoke", "Lab.Twice", 0, [["load", 0, "Vector", "v"]], "Vector"]

    async def main():
        first = Stranger(stage.engine, "first")
        first.send(*stage.opening("large", 1, call, 1))
        vector = np.arange(NUMBERS, dtype=float)
        first.send(*stage.batch(1, 1, 0, [vector]))
        first.send(*stage.batch(1, 2, 1, [vector]))
        for number in (1, 2):
            done = await first.receive(TaskResults)
            assert done.message.number == number
        first.send(ResultsDurable(1, 1))
        first.send(CloseStep(1))
        del done
        first.leave()
        [kept] = stage.worker_service.host.retained.of("large")
        assert sum(len(memoryview(each)) for each in kept.buffers) >= 8 * NUMBERS
        await until(lambda: not stage.engine._pool._segments._leases, "segments are free")

        second = Stranger(stage.engine, "second")
        stage.worker_service.on_takeover("large", Term(2, 1, second.me))
        redone = await second.receive(KeptResults)
        assert (redone.message.path, list(redone.message.items.numbers)) == ((3, 1), [1])
        [twice] = stage.engine.codec.decode(redone.message.header, redone.buffers)
        assert np.array_equal(twice, vector * 2)
        await second.receive(HandoverDone)
        second.leave()

    stage.run(main())
