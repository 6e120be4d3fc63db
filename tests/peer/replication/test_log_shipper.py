"""Records go to a peer in order and within the limit of bytes under way, from memory or from disk."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path

import pytest

from meshwit.codec import Codec
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import AppendRecords, LogPositions
from meshwit.peer.replication import effects as do
from meshwit.peer.replication import record_builder
from meshwit.peer.replication.log_recorder import LeaderLog, LogRecorder
from meshwit.peer.replication.log_shipper import UNDER_WAY_BYTES_MAX, LogShipper
from meshwit.peer.replication.record_batches import records_of
from meshwit.peer.replication.record_builder import RecordBuilder
from meshwit.peer.replication.records import AnswerRecord, Content, StartRecord
from meshwit.peer.replication.settings import APPEND_BYTES_MAX
from meshwit.peer.replication.store.job_store import JobStore
from meshwit.peer.replication.store.store_thread import StoreThread
from tests.peer.replication.test_log_recorder import ME, Listener, spec

PEER = PeerId("peer")
LOG = (1, ME)
RECORD_BYTES = 1024 * 1024
FITTING = UNDER_WAY_BYTES_MAX // RECORD_BYTES
MOST = FITTING + APPEND_BYTES_MAX // RECORD_BYTES
"""The last message may be one that goes beyond."""


class Standby:
    """Takes what it is sent, and fails at a gap."""

    def __init__(self) -> None:
        self.has = 0
        self.unsaid = 0

    def __call__(self, peer: PeerId, message: object, buffers: object = ()) -> None:
        assert isinstance(message, AppendRecords)
        assert message.first == self.has, "a gap, or a record twice"
        count = len(records_of(message, buffers))
        self.has += count
        self.unsaid += count

    def say(self, *, ask: bool = False) -> LogPositions:
        self.unsaid = 0
        return LogPositions("job", [(*LOG, self.has)], ask=ask)


class Leader:
    """A log on disk and in memory, and what sends it."""

    def __init__(self, disk: StoreThread) -> None:
        self.disk = disk
        self.listener = Listener()
        self.recorder = LogRecorder(disk, self.listener)
        self.standby = Standby()
        self.tasks: set[asyncio.Task[None]] = set()
        self.sender = LogShipper(disk, self.recorder, self.standby, self.spawn)
        writer = RecordBuilder(LOG, Codec([]))
        writer.add(StartRecord())
        self.recorder.begin("job", LeaderLog(spec("job"), [], writer))
        self.count = 1

    def spawn(self, work: Coroutine[object, object, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def write(self, count: int) -> None:
        for number in range(self.count, self.count + count):
            self.recorder.add("job", [AnswerRecord((number,), 0, Content(bytes(RECORD_BYTES)))])
        self.count += count

    async def until_stored(self) -> None:
        while self.listener.on_disk < self.count:
            self.listener.news.clear()
            await self.listener.news.wait()

    def send(self, first: int) -> None:
        self.sender.records(do.SendRecords(PEER, "job", LOG, first, self.count))

    async def until_nothing_moves(self) -> None:
        while self.tasks:
            await asyncio.wait(self.tasks)


def play(folder: Path, scene: Callable[[Leader], Coroutine[object, object, None]]) -> None:
    async def whole() -> None:
        disk = StoreThread(partial(JobStore, folder))
        await disk.open()
        await disk.run(disk.store.put, spec("job"), [])
        leader = Leader(disk)
        await scene(leader)
        await leader.until_nothing_moves()
        leader.recorder.close()
        await disk.close()

    asyncio.run(whole())


async def ship_all(leader: Leader) -> None:
    """By what the standby says from time to time, never more under way than is allowed."""
    while leader.standby.has < leader.count:
        await leader.until_nothing_moves()
        assert 0 < leader.standby.unsaid <= MOST
        leader.sender.acknowledged(PEER, leader.standby.say())


@pytest.mark.slow
def test_bytes_in_flight_are_bounded(tmp_path):
    async def scene(leader: Leader) -> None:
        leader.write(3 * FITTING)
        leader.send(0)
        assert leader.standby.unsaid <= MOST
        leader.write(FITTING)
        leader.send(3 * FITTING + 1)
        assert leader.standby.unsaid <= MOST
        await ship_all(leader)

    play(tmp_path, scene)


def test_disk_and_memory_records_stay_ordered(tmp_path, monkeypatch):
    monkeypatch.setattr(record_builder, "RECENT_BYTES_MAX", 2 * RECORD_BYTES)

    async def scene(leader: Leader) -> None:
        leader.write(8)
        await leader.until_stored()
        assert leader.recorder.recent("job", LOG, 0, 9) is None
        leader.send(0)
        leader.write(2)
        leader.send(9)
        await ship_all(leader)

    play(tmp_path, scene)


@pytest.mark.slow
def test_catch_up_from_requested_position(tmp_path):
    async def scene(leader: Leader) -> None:
        leader.write(2 * FITTING)
        leader.send(0)
        leader.standby.has = 5  # what it was sent beyond is lost
        leader.sender.acknowledged(PEER, leader.standby.say(ask=True))
        leader.send(5)
        await ship_all(leader)

    play(tmp_path, scene)


@pytest.mark.slow
def test_departed_peer_gets_nothing_until_return(tmp_path):
    async def scene(leader: Leader) -> None:
        leader.write(2 * FITTING)
        leader.send(0)
        leader.sender.unlinked(PEER)
        before = leader.standby.has
        leader.sender.acknowledged(PEER, leader.standby.say())
        assert leader.standby.has == before
        leader.send(before)
        await ship_all(leader)

    play(tmp_path, scene)
