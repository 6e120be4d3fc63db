"""Following a job of another peer: it is given up only after all sources were asked."""

import asyncio
from collections.abc import Callable, Coroutine

import msgspec
import pytest

from meshwit.codec import Codec
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.jobs.remote.client import RemoteJobsClient
from meshwit.peer.jobs.remote.followed_job import LOST_S
from meshwit.peer.jobs.remote.job_queries import LOST_LATELY_S
from meshwit.peer.jobs.remote.outcome_messages import outcome_message
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.remote_jobs import JobList, JobListQuery, JobOutcome, WatchAccepted, WatchJob, WatchMessage
from simulations.virtual_loop import run_virtually

ME, LEADER, OTHER, SILENT = PeerId("me"), PeerId("leader"), PeerId("other"), PeerId("silent")
ENDED = Outcome(JobState.CANCELLED, {}, [], [])
RUNNING = JobView(id="job", state="running")


class Here:
    """A peer without jobs of its own; it notes whether it was asked after it began to lead."""

    leads = asked_since = has_outcome = False
    own: tuple[JobView, ...] = ()
    led_by: PeerId | None = None

    def running(self, _job: str) -> None:
        self.asked_since |= self.leads

    def is_visible(self, job: str, to: str) -> bool:
        return True

    def views(self, _like: str = "") -> list[JobView]:
        return self.own

    def leader(self, _job: str) -> PeerId | None:
        return ME if self.has_outcome else self.led_by

    async def stored_outcome(self, _job: str) -> tuple[JobScript, Outcome]:
        return JobScript("text", "job.wit", "Main"), ENDED

    def __getattr__(self, name: str):
        return lambda *_: None


class Mesh:
    """The following peer, and others that answer it at once or never."""

    def __init__(self) -> None:
        self.linked = [LEADER, OTHER]
        self.jobs: dict[PeerId, list[JobView]] = {LEADER: [RUNNING], OTHER: []}
        self.silent: set[PeerId] = set()
        self.refuses = False
        self.here = Here()
        self.find: Callable[[str], Coroutine[object, object, None]] = self.finds_nobody
        self.remote_jobs = RemoteJobsClient(
            ME,
            Codec([]),
            lambda *said: self.say(*said),
            lambda: self.linked,
            lambda *asked: self.fetch(*asked),
            lambda job: self.find(job),
            self.here,
        )

    async def finds_nobody(self, _job: str) -> None:
        pass

    async def fetch(self, _blobs: object, _sources: object) -> str:
        return ""

    def say(self, peer: PeerId, message: WatchMessage, buffers: object = ()) -> None:
        if peer not in self.linked or peer in self.silent:
            return
        if isinstance(message, JobListQuery):
            reported = JobList(message.key, msgspec.msgpack.encode(self.jobs[peer]))
            asyncio.get_running_loop().call_soon(self.remote_jobs.received, peer, reported, ())
        elif isinstance(message, WatchJob) and self.refuses:
            refused = JobOutcome(message.key, why="it has not ended, as far as this device knows")
            asyncio.get_running_loop().call_soon(self.remote_jobs.received, peer, refused, ())
        elif isinstance(message, WatchJob):
            watched = WatchAccepted(message.key, "text", "job.wit", "Main")
            asyncio.get_running_loop().call_soon(self.remote_jobs.received, peer, watched, ())

    def lose(self, peer: PeerId) -> None:
        self.linked.remove(peer)
        self.remote_jobs.unlinked(peer)

    async def found_after(self) -> float:
        """Seconds until the job is found, or given up."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        followed = self.remote_jobs.follow("job", lambda _event: None)
        try:
            await followed.found()
        finally:
            followed.detach()
            self.taken_s = loop.time() - began
        return self.taken_s


def play(scene: Callable[[Mesh], Coroutine[object, object, None]]) -> None:
    async def whole() -> None:
        mesh = Mesh()
        await scene(mesh)
        mesh.remote_jobs.close()

    run_virtually(whole())


def test_unknown_job_fails_immediately():
    async def scene(mesh: Mesh) -> None:
        mesh.jobs[LEADER] = []
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await mesh.found_after()
        assert mesh.taken_s < 0.1

    play(scene)


def test_job_is_found_when_leader_returns():
    async def scene(mesh: Mesh) -> None:
        mesh.lose(LEADER)
        asyncio.get_running_loop().call_later(1.0, mesh.linked.append, LEADER)
        assert 1.0 <= await mesh.found_after() < 2.0

    play(scene)


def test_job_of_lost_peer_times_out():
    async def scene(mesh: Mesh) -> None:
        mesh.lose(LEADER)
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await mesh.found_after()
        assert LOST_LATELY_S <= mesh.taken_s < LOST_LATELY_S + 2.0

    play(scene)


def test_silent_peer_may_know_job():
    async def scene(mesh: Mesh) -> None:
        mesh.silent.add(LEADER)
        asyncio.get_running_loop().call_later(3.0, mesh.silent.clear)
        assert 3.0 <= await mesh.found_after() < 5.0

    play(scene)


def test_unanswered_lookup_times_out():
    async def scene(mesh: Mesh) -> None:
        mesh.silent.add(LEADER)
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await mesh.found_after()
        assert LOST_S <= mesh.taken_s < LOST_S + 2.0

    play(scene)


def test_leaderless_job_waits_only_for_missing_peer():
    async def scene(mesh: Mesh) -> None:
        mesh.jobs = {LEADER: [], OTHER: [JobView(id="job", state="interrupted")]}
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await mesh.found_after()
        assert mesh.taken_s < 0.1
        mesh.jobs[LEADER] = [RUNNING]
        mesh.lose(LEADER)
        asyncio.get_running_loop().call_later(1.0, mesh.linked.append, LEADER)
        assert await mesh.found_after() < 2.0

    play(scene)


def test_outcome_is_undelivered_until_received():
    """A peer that is to end waits for its followers: their clients would be cut off in the middle of the outcome."""

    async def scene(mesh: Mesh) -> None:
        first, second = (mesh.remote_jobs.follow("job", lambda _event: None) for _ in range(2))
        await asyncio.gather(first.found(), second.found())
        assert mesh.remote_jobs.undelivered == 0
        first.set_outcome(JobScript("text", "job.wit", "Main"), Outcome(JobState.COMPLETED, {}, [], []))
        assert mesh.remote_jobs.undelivered == 1
        first.detach()
        assert mesh.remote_jobs.undelivered == 0
        second.detach()

    play(scene)


def test_source_lost_before_watch_is_not_awaited():
    """All other peers die at once: one still lists the job as running, and while another is silent, this peer takes the
    job over."""

    async def scene(mesh: Mesh) -> None:
        followed = mesh.remote_jobs.follow("job", lambda _event: None)
        await followed.found()
        mesh.jobs = {OTHER: [RUNNING], SILENT: []}
        mesh.linked.append(SILENT)
        mesh.silent.add(SILENT)
        mesh.lose(LEADER)
        await asyncio.sleep(0.1)
        mesh.lose(OTHER)
        mesh.here.leads = True
        mesh.remote_jobs.set_leader("job", ME)
        await asyncio.sleep(2.0)
        assert mesh.here.asked_since, "it looks again at what this peer leads"
        followed.detach()

    play(scene)


def test_vanished_job_is_abandoned():
    """Its leader has restarted, for example: it is asked again and again, and does not lead."""

    async def scene(mesh: Mesh) -> None:
        loop = asyncio.get_running_loop()
        followed = mesh.remote_jobs.follow("job", lambda _event: None)
        await followed.found()
        began = loop.time()
        mesh.refuses = True
        mesh.lose(LEADER)
        mesh.linked.append(LEADER)
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await followed.outcome()
        assert LOST_S <= loop.time() - began < LOST_S + 5.0
        followed.detach()

    play(scene)


def test_the_next_leader_is_looked_up_if_it_is_not_linked():
    async def scene(mesh: Mesh) -> None:
        sought: list[str] = []

        async def find(job: str) -> None:
            sought.append(job)
            mesh.linked.append(OTHER)
            mesh.jobs[OTHER] = [RUNNING]

        followed = mesh.remote_jobs.follow("job", lambda _event: None)
        await followed.found()
        mesh.find = find
        mesh.jobs = {LEADER: []}
        mesh.lose(LEADER)
        mesh.linked.clear()
        await asyncio.sleep(8.0)
        assert sought == ["job"]
        assert followed._peer == OTHER
        followed.detach()

    play(scene)


def test_job_taken_over_for_cancellation_ends():
    async def scene(mesh: Mesh) -> None:
        followed = mesh.remote_jobs.follow("job", lambda _event: None)
        await followed.found()
        mesh.jobs = {OTHER: []}
        mesh.here.has_outcome = True
        mesh.lose(LEADER)
        assert await followed.outcome() == ENDED
        followed.detach()

    play(scene)


def test_local_leaderless_job_fails_immediately():
    """Its follower is told to resume it, without waiting for a minute."""

    async def scene(mesh: Mesh) -> None:
        mesh.jobs = {LEADER: [], OTHER: []}
        mesh.here.own = (JobView(id="job", state="interrupted"),)
        mesh.here.led_by = PeerId("gone")
        await asyncio.sleep(2 * LOST_LATELY_S)
        with pytest.raises(PeerError, match="nobody in the mesh leads"):
            await mesh.found_after()
        assert mesh.taken_s < 0.1

    play(scene)


def test_files_that_one_peer_lacks_are_fetched_from_another():
    async def scene(mesh: Mesh) -> None:
        codec = Codec([])
        asked: list[PeerId] = []

        async def fetch(_blobs: object, sources: list[PeerId]) -> str:
            asked.extend(sources)
            return "it is not there" if sources == [LEADER] else ""

        answer = mesh.say

        def say(peer: PeerId, message: WatchMessage, buffers: object = ()) -> None:
            if not isinstance(message, WatchJob):
                answer(peer, message, buffers)
                return
            reported, beside = outcome_message(message.key, JobScript("", "", ""), ENDED, codec)
            beside[-1] = msgspec.msgpack.encode([("ab" * 32, 5)])
            asyncio.get_running_loop().call_soon(mesh.remote_jobs.received, peer, reported, beside)

        mesh.jobs = {peer: [JobView(id="job", state="cancelled")] for peer in (LEADER, OTHER)}
        mesh.say, mesh.fetch = say, fetch
        followed = mesh.remote_jobs.follow("job", lambda _event: None)
        assert await followed.outcome() == ENDED
        assert asked == [LEADER, OTHER]
        followed.detach()

    play(scene)
