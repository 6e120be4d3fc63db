"""A leader's log is written completely once a disk that was full has room."""

import asyncio
from functools import partial

from meshwit.codec import Codec
from meshwit.model.ids import PeerId
from meshwit.peer.replication import log_recorder
from meshwit.peer.replication.log_recorder import LeaderLog, LogRecorder
from meshwit.peer.replication.record_builder import RecordBuilder
from meshwit.peer.replication.records import AnswerRecord, Content, JobSpec, StartRecord
from meshwit.peer.replication.store.job_store import JobStore
from meshwit.peer.replication.store.store_thread import StoreThread

ME = PeerId("me")


class Listener:
    """Counts the events of a log."""

    def __init__(self) -> None:
        self.on_disk = 0
        self.refused = 0
        self.news = asyncio.Event()

    def written(self, job, count):
        pass

    def stored(self, job, log, count):
        self.on_disk = count
        self.news.set()

    def on_write_failure(self, job):
        self.refused += 1
        self.news.set()

    def confirm_reports(self, peer, step, upto):
        pass

    def intended(self, job, intent):
        pass

    def refers_to(self, job, names):
        pass


def spec(job: str) -> JobSpec:
    return JobSpec(
        id=job,
        text="",
        filename="",
        name="Main",
        arguments=Content(b""),
        submitter=ME,
        submitter_name="me",
        started_at=0.0,
    )


def test_write_is_retried_after_full_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(log_recorder, "RETRY_S", 0.01)

    async def play() -> None:
        disk, listener = StoreThread(partial(JobStore, tmp_path, pages_max=100)), Listener()
        await disk.open()
        recorder = LogRecorder(disk, listener)
        writer = RecordBuilder((1, ME), Codec([]))
        writer.add(StartRecord())
        await disk.run(disk.store.put, spec("other"), [bytes(200_000)])
        await disk.run(disk.store.put, spec("job"), [])
        recorder.begin("job", LeaderLog(spec("job"), [], writer))
        recorder.add("job", [AnswerRecord((1,), 0, Content(bytes(300_000)))])
        while not listener.refused:
            listener.news.clear()
            await listener.news.wait()
        recorder.add("job", [AnswerRecord((2,), 1)])
        await disk.run(disk.store.forget, "other")
        while listener.on_disk < 3:
            listener.news.clear()
            await listener.news.wait()
        records = await disk.run(disk.store.read, "job", (1, ME), 0, 10, 2**30)
        assert [type(record.body) for record in records] == [StartRecord, AnswerRecord, AnswerRecord]
        recorder.close()
        await disk.close()

    asyncio.run(asyncio.wait_for(play(), 30))
