"""Following a job that another peer leads: real engines, linked in memory."""

import asyncio
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import pytest

from meshwit import events
from meshwit.outcome import JobState
from meshwit.peer.engine import JobEngine
from meshwit.peer.jobs.remote import server
from meshwit.peer.protocol.remote_jobs import EVENTS_MAX, JobEvents, JobOutcome, WatchJob
from tests.patience import PATIENCE_S
from tests.peer.worker.small_engines import WatchedJob, small_mesh, until

pytestmark = pytest.mark.processes

TALKS = """
Job:Main(String:folder, String:gate, Int:count, String:text)
{
    Int:y = Lab.NoteAndWait(1, folder, gate);
    ForEach(x in Int.Range(0, count))
    {
        Trace(text + x);
    }
    Return(count);
}
"""
WAITS = """
Job:Main(String:folder, String:gate, String:text = "")
{
    Int:y = Lab.NoteAndWait(1, folder, gate);
    Trace(text);
}
"""
COUNT = 30_000


class Pair:
    """Two peers: the first leads, the owner of the second follows.

    Attributes:
        heard: messages about the jobs of others that the second one got.
        seen: events of the followed job.
    """

    def __init__(self, leader: JobEngine, other: JobEngine) -> None:
        self.leader, self.other = leader, other
        self.heard: list[Any] = []
        self.seen: list[events.JobEvent] = []
        self._client = other.services.remote_jobs
        received = self._client.received

        def noted(peer: Any, message: Any, buffers: Any) -> None:
            self.heard.append(message)
            received(peer, message, buffers)

        self._client.received = noted  # type: ignore[method-assign]

    def follow(self, job: str) -> Any:
        return self._client.follow(job, self.seen.append)


def play(folder: Path, scene: Any) -> None:
    async def main() -> None:
        async with small_mesh(2, folder) as mesh, asyncio.timeout(PATIENCE_S):
            work: Coroutine[Any, Any, None] = scene(Pair(*mesh.engines))
            await work

    asyncio.run(main())


def test_events_longer_than_a_frame_arrive(tmp_path: Path):
    """Megabytes of traces arrive, while the job runs and with its outcome."""

    async def scene(pair: Pair) -> None:
        text = "what there is to say of the item with the number "
        job = WatchedJob(pair.leader, TALKS, str(tmp_path), str(tmp_path / "gate"), COUNT, text)
        followed = pair.follow(job.job.id)
        await followed.found()
        (tmp_path / "gate").touch()
        outcome = await followed.outcome()
        assert outcome.state is JobState.COMPLETED
        assert outcome.trace == [f"{text}{x}" for x in range(COUNT)]
        reported = [event.text for event in pair.seen if isinstance(event, events.Traced)]
        assert reported == outcome.trace[: len(reported)] and len(reported) > 15_000
        assert max(len(each.events) for each in pair.heard if isinstance(each, JobEvents)) <= EVENTS_MAX
        followed.detach()

    play(tmp_path, scene)


def test_frame_sized_string_in_outcome(tmp_path: Path):
    async def scene(pair: Pair) -> None:
        job = WatchedJob(pair.leader, WAITS, str(tmp_path), str(tmp_path / "gate"), "x" * 3_000_000)
        followed = pair.follow(job.job.id)
        await followed.found()
        (tmp_path / "gate").touch()
        outcome = await followed.outcome()
        assert [len(text) for text in outcome.trace] == [3_000_000]
        reported = [event.text for event in pair.seen if isinstance(event, events.Traced)]
        assert reported == ["x" * 1000 + "… (3,000,000 characters)"]
        followed.detach()

    play(tmp_path, scene)


def test_follower_looks_for_next_leader(tmp_path: Path):
    """The follower may not know the next leader, which was linked to the old one only."""

    async def scene(pair: Pair) -> None:
        job = WatchedJob(pair.leader, WAITS, str(tmp_path), str(tmp_path / "gate"), "")
        followed = pair.follow(job.job.id)
        await followed.found()
        await until(lambda: list(tmp_path.glob("1 *")), "it runs")
        pair.leader.leader_service.step_down(job.job)
        (tmp_path / "gate").touch()
        reported = await until(lambda: [each for each in pair.heard if isinstance(each, JobOutcome)], "it is reported")
        assert "another peer leads it" in reported[0].why
        followed.detach()

    play(tmp_path, scene)


def test_a_peer_with_too_many_watchers_refuses_more(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(server, "WATCHERS_MAX", 0)

    async def scene(pair: Pair) -> None:
        job = WatchedJob(pair.leader, WAITS, str(tmp_path), str(tmp_path / "gate"), "")
        pair.other.services.say(pair.leader.me, WatchJob(9, job.job.id))
        reported = await until(lambda: [each for each in pair.heard if isinstance(each, JobOutcome)], "it is reported")
        assert "clients already follow its jobs" in reported[0].why
        (tmp_path / "gate").touch()
        await job.ends()

    play(tmp_path, scene)
