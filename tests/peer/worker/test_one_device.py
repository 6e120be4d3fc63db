"""Jobs of peers on one device: large values pass through shared memory, and over the link if that is lost."""

import asyncio
from pathlib import Path

import msgspec
import numpy as np
import pytest
from small_engines import Stranger, WatchedJob, small_mesh, until

from meshwit.peer.engine import JobEngine
from meshwit.peer.exec.messages import SegmentRef
from meshwit.peer.protocol.chunking import Envelope
from meshwit.peer.protocol.tasks import TaskResults, span
from meshwit.peer.transport.shared_memory.memory_transfer import VARIABLE

pytestmark = pytest.mark.processes

ARRAYS = [np.random.default_rng(n).standard_normal(1 << 17) for n in range(24)]


def double_on(*workers: JobEngine) -> str:
    """A script for these engines alone. A leader that may take part can finish before another returns anything."""
    requires = " or ".join(f"peer == '{engine.name}'" for engine in workers)
    step = f'Grid.ForEach(v in vs, ProcessingOptions(Requires: "{requires}")) => Lab.Twice(v)'
    return f"Job:Main(VectorCollection:vs) {{ VectorCollection:ys = {step}; }}"


def shared(one: JobEngine, other: JobEngine) -> bool:
    return one.routes.memory_transfer.shares_memory_with(other.me) and other.routes.memory_transfer.shares_memory_with(
        one.me
    )


async def twice(job: WatchedJob) -> None:
    outcome = await job.ends()
    assert outcome.state == "completed", outcome.error
    for made, given in zip(outcome.variables["ys"], ARRAYS, strict=True):
        assert np.array_equal(np.asarray(made), given * 2)


def test_arrays_pass_through_memory_both_ways(tmp_path: Path):
    async def main() -> None:
        async with small_mesh(3, tmp_path) as mesh:
            leader, *others = mesh.engines
            for engine in others:
                await until(lambda each=engine: shared(leader, each), "they share memory")
            await twice(WatchedJob(leader, double_on(*others), ARRAYS))
            assert leader.routes.memory_transfer.passed_bytes > 0
            assert sum(each.routes.memory_transfer.passed_bytes for each in others) >= len(ARRAYS) * ARRAYS[0].nbytes
            assert not mesh.accused

    asyncio.run(main())


def test_arrays_go_over_links_if_shared_memory_is_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, "off")

    async def main() -> None:
        async with small_mesh(2, tmp_path) as mesh:
            await twice(WatchedJob(mesh.engines[0], double_on(mesh.engines[1]), ARRAYS))
            assert not any(
                engine.routes.memory_transfer.passed_bytes or engine.routes.memory_transfer.taken_bytes
                for engine in mesh.engines
            )

    asyncio.run(main())


def test_peer_loss_loses_no_results(tmp_path: Path):
    async def main() -> None:
        async with small_mesh(3, tmp_path) as mesh:
            leader, one, other = mesh.engines
            await until(lambda: shared(leader, one), "they share memory")
            mesh.cut(leader, other)  # so that the first batch goes to the peer that will be lost
            job = WatchedJob(leader, double_on(one, other), ARRAYS)
            await until(lambda: one.routes.memory_transfer.taken_bytes, "a batch has come through memory")
            mesh.link(leader, other)
            mesh.cut(leader, one)
            await twice(job)
            mesh.link(leader, one)
            await until(lambda: shared(leader, one), "they share it again")
            passed_bytes = one.routes.memory_transfer.passed_bytes
            await twice(WatchedJob(leader, double_on(one), ARRAYS))
            assert one.routes.memory_transfer.passed_bytes > passed_bytes and not mesh.accused

    asyncio.run(main())


@pytest.mark.parametrize("name", ["out-1.seg", "../secret", "secret"])
def test_attack_unshared_memory_reference(tmp_path: Path, name: str):
    async def main() -> None:
        async with small_mesh(1, tmp_path) as mesh:
            stranger = Stranger(mesh.engines[0])
            done = TaskResults(1, span([0]), b"", bytes(4), 0)
            message = Envelope(done, placed={0: SegmentRef(name, 0, 8)})
            mesh.engines[0].on_job_frame(stranger.me, b"\0" + msgspec.msgpack.encode(message))
            assert stranger.way.ended == "memory that is not shared"
            wrong = Envelope(done, placed={7: SegmentRef(name, 0, 8)})
            mesh.engines[0].on_job_frame(stranger.me, b"\0" + msgspec.msgpack.encode(wrong))
            assert [who for who, _ in mesh.accused] == [stranger.me]

    asyncio.run(main())


def test_large_arrays_are_read_only_after_full_copy(tmp_path: Path):
    arrays = [np.arange(1_500_000.0) + number for number in range(6)]

    async def main() -> None:
        async with small_mesh(2, tmp_path) as mesh:
            leader, other = mesh.engines
            await until(lambda: shared(leader, other), "they share memory")
            outcome = await WatchedJob(leader, double_on(other), arrays).ends()
            assert np.array_equal(outcome.variables["ys"], 2 * np.array(arrays))
            assert leader.routes.memory_transfer.passed_bytes and not mesh.accused

    asyncio.run(main())
