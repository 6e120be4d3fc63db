"""Messages to workers: steps are opened in order, captured values are encoded and stored once, and nothing stays after
the end."""

import asyncio
import os
import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from meshwit.codec import Codec
from meshwit.files import eviction
from meshwit.files.blob_store import BlobStore
from meshwit.lang import compiled_script as ir
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import PrepareStep
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_messenger import WorkerMessenger
from meshwit.peer.protocol.tasks import AssignBatch, CloseStep, OpenStep, Span
from meshwit.peer.sched.effects import Assign
from tests.portability import IS_WINE

ME = PeerId("me")
PEERS = [PeerId(f"peer{number}") for number in range(9)]
TASK = ir.Load(0, 0, 1, "Object", "x", False, (0, 0))
LARGE = np.arange(200_000, dtype=np.float64)
MIDDLE = np.arange(20_000, dtype=np.float64)


class Leader:
    """A messenger, and the messages that it sent."""

    def __init__(self, folder: Path) -> None:
        self.store = BlobStore(folder)
        self.codec = Codec([self.store.wire_type()])
        self.said: list[tuple[PeerId, Any, list[bytes]]] = []
        self.heard: list[PeerId] = []
        self.stored = 0
        self.job = RunningJob("job", None, None, ())  # type: ignore[arg-type]
        self.messenger = WorkerMessenger(
            me=ME,
            codec=self.codec,
            store=self.store,
            send=self.say,
            holders=lambda _blobs: [],
            heard=self.heard.append,
            stored=self.count,
            owners={},
        )

    def say(self, peer: PeerId, message: Any, buffers: Sequence[Any] = ()) -> None:
        self.said.append((peer, message, [bytes(each) for each in buffers]))

    def count(self) -> None:
        self.stored += 1

    def open(self, peer: PeerId, *captured: object, step: int = 1) -> None:
        self.messenger.open(self.job, PrepareStep(peer, step, TASK, list(captured), StepSettings()))

    def assign(self, peer: PeerId, batch: int, step: int = 1) -> None:
        self.messenger.send(peer, AssignBatch(step, batch, Span(batch, 1), b""))

    def kinds(self, peer: PeerId) -> list[type]:
        return [type(message) for to, message, _ in self.said if to == peer]

    def opened(self, peer: PeerId) -> tuple[OpenStep, list[bytes]]:
        return next((message, buffers) for to, message, buffers in self.said if to == peer)

    async def until_said(self, count: int) -> None:
        async with asyncio.timeout(20):
            while len(self.said) < count:
                await asyncio.sleep(0.001)


def play(tmp_path: Path, story: Any) -> None:
    asyncio.run(story(Leader(tmp_path / "blobs")))


def test_only_large_buffers_go_by_reference(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], LARGE, MIDDLE)
        await leader.until_said(1)
        opened, buffers = leader.opened(PEERS[0])
        assert buffers == [MIDDLE.tobytes()]
        ((place, (name, size)),) = opened.shared.items()
        assert place == 0 and size == LARGE.nbytes
        assert bytes(leader.store.view(name)) == LARGE.tobytes()
        reported = leader.codec.decode(opened.header, [leader.store.view(name), *buffers])
        assert np.array_equal(reported["captured"][0], LARGE) and np.array_equal(reported["captured"][1], MIDDLE)
        leader.messenger.close()

    play(tmp_path, story)


def test_messages_wait_for_the_store_and_arrive_in_order(tmp_path):
    """Each peer gets `OpenStep` before its batches, though several are opened while the disk is busy."""

    async def story(leader):
        for peer in PEERS[:3]:
            leader.open(peer, LARGE)
            leader.assign(peer, 1)
            leader.assign(peer, 2)
        assert leader.said == []
        await leader.until_said(9)
        leader.assign(PEERS[0], 3)
        assert leader.kinds(PEERS[0]) == [OpenStep, AssignBatch, AssignBatch, AssignBatch]
        batches = [
            message.batch for to, message, _ in leader.said if to == PEERS[0] and isinstance(message, AssignBatch)
        ]
        assert batches == [1, 2, 3]
        assert leader.kinds(PEERS[2]) == [OpenStep, AssignBatch, AssignBatch]
        assert leader.stored == 1
        leader.messenger.close()

    play(tmp_path, story)


def test_later_workers_learn_of_earlier_ones_as_holders(tmp_path):
    async def story(leader):
        for peer in PEERS:
            leader.open(peer, LARGE)
        await leader.until_said(len(PEERS))
        assert leader.opened(PEERS[0])[0].holders == []
        assert leader.opened(PEERS[1])[0].holders == ["peer0"]
        assert leader.opened(PEERS[8])[0].holders == ["peer0", "peer1", "peer6", "peer7"]
        leader.messenger.close()

    play(tmp_path, story)


def test_local_workers_get_buffers_immediately(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], LARGE)
        leader.open(ME, LARGE)
        leader.assign(ME, 1)
        assert leader.kinds(ME) == [OpenStep, AssignBatch]
        opened, buffers = leader.opened(ME)
        assert buffers == [LARGE.tobytes()] and not opened.shared
        leader.messenger.close()

    play(tmp_path, story)


def test_a_step_for_this_peer_alone_writes_nothing(tmp_path):
    async def story(leader):
        leader.open(ME, LARGE)
        await asyncio.sleep(0)
        assert not list(leader.store.folder.iterdir())
        leader.messenger.close()

    play(tmp_path, story)


def test_small_messages_do_not_wait(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], MIDDLE)
        leader.assign(PEERS[0], 1)
        assert leader.kinds(PEERS[0]) == [OpenStep, AssignBatch]
        assert not leader.opened(PEERS[0])[0].shared

    play(tmp_path, story)


def test_step_ended_while_storing_never_opens(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], LARGE)
        leader.assign(PEERS[0], 1)
        leader.messenger.send(PEERS[0], CloseStep(1))
        leader.messenger.forget(1)
        leader.open(PEERS[1], LARGE, step=2)
        await leader.until_said(1)
        assert {to for to, _, _ in leader.said} == {PEERS[1]}
        leader.messenger.close()

    play(tmp_path, story)


@pytest.mark.skipif(IS_WINE, reason="Wine updates the access time when a file is examined")
def test_shared_buffers_are_pinned_while_the_step_runs(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], LARGE)
        await leader.until_said(1)
        name, _ = leader.opened(PEERS[0])[0].shared[0]
        path = leader.store.find(name)

        def evict() -> None:
            os.utime(path, (time.time() - 9000,) * 2)
            eviction.evict(leader.store.list_entries(), 0)

        evict()
        assert path.exists()
        leader.messenger.forget(1)
        evict()
        assert not path.exists()

    play(tmp_path, story)


def test_buffers_go_inline_when_disk_fails(tmp_path):
    async def story(leader):
        shutil.rmtree(leader.store.folder)
        leader.open(PEERS[0], LARGE)
        await leader.until_said(1)
        opened, buffers = leader.opened(PEERS[0])
        assert not opened.shared and buffers == [LARGE.tobytes()]

    play(tmp_path, story)


def test_a_step_that_cannot_be_encoded_is_never_sent(tmp_path):
    async def story(leader):
        leader.open(PEERS[0], object())
        leader.open(PEERS[1], object())
        assert "object" in (leader.messenger.assign(Assign(PEERS[0], 1, (0,), step=1, items=[0])) or {})[0]
        assert leader.said == []
        leader.messenger.forget(1)
        assert leader.messenger.assign(Assign(PEERS[0], 1, (0,), step=1, items=[0])) is None

    play(tmp_path, story)
