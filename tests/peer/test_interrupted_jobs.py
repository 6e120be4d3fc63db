"""Interrupted jobs resume when enough devices return, unless they need a decision or keep failing."""

import asyncio

import msgspec
import pytest

from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.jobs import interrupted_jobs
from meshwit.peer.jobs.interrupted_jobs import TIMES_MAX, InterruptedJobs


class Jobs:
    def __init__(self, *views: JobView, paused: tuple[str, ...] = ()) -> None:
        self.views = list(views)
        self.paused = paused
        self.resumed: list[str] = []

    def interrupted(self) -> list[JobView]:
        return self.views

    async def needs_person(self, job: str) -> bool:
        return job in self.paused

    async def resume(self, job: str, again: bool | None, *, is_asked: bool) -> str:
        assert again is None and not is_asked
        self.resumed.append(job)
        if job == "gone":
            raise PeerError("this device cannot lead it")
        return job


@pytest.fixture
def no_delays(monkeypatch):
    for name in ("SETTLE_S", "OTHERS_FIRST_S"):
        monkeypatch.setattr(interrupted_jobs, name, 0.0)


def view(job: str, state: str = "interrupted", submitter: str = "den") -> JobView:
    return JobView(id=job, name="Main", file="a.wit", state=state, submitter=submitter)


def test_a_job_that_awaits_a_device_resumes_when_that_is_back(tmp_path, no_delays):
    jobs = Jobs(msgspec.structs.replace(view("a"), awaited=["attic"]))

    async def look_twice() -> None:
        watch = InterruptedJobs(jobs, "den", lambda: True, lambda *_: None, tmp_path)
        await watch.look()
        assert jobs.resumed == []
        jobs.views = [view("a")]
        await watch.look()

    asyncio.run(look_twice())
    assert jobs.resumed == ["a"]


def test_auto_resumes_once_unless_decision_is_needed(tmp_path, no_delays):
    held = view("b", "held", submitter="attic"), view("e", "held")  # the files of the second one are here
    jobs = Jobs(view("a"), *held, view("c"), view("gone"), view("d", submitter="attic"), paused=("c",))
    reported = []

    async def main() -> None:
        watch = InterruptedJobs(jobs, "den", lambda: True, lambda kind, text: reported.append(text), tmp_path)
        await watch.look()
        await watch.look()

    asyncio.run(main())
    assert jobs.resumed == ["a", "e", "gone", "d"]
    assert len(reported) == 3 and "continues here" in reported[0]


def test_waits_for_other_peers(tmp_path, no_delays):
    jobs, back = Jobs(view("a")), []

    async def main() -> None:
        watch = InterruptedJobs(jobs, "den", lambda: bool(back), lambda *_: None, tmp_path)
        await watch.look()
        assert not jobs.resumed
        back.append("attic")
        await watch.look()

    asyncio.run(main())
    assert jobs.resumed == ["a"]


def test_crash_loop_is_bounded(tmp_path, no_delays):
    jobs = Jobs(view("a"))

    async def start() -> None:
        await InterruptedJobs(jobs, "den", lambda: True, lambda *_: None, tmp_path).look()

    for _ in range(TIMES_MAX + 2):
        asyncio.run(start())
    assert jobs.resumed == ["a"] * TIMES_MAX


def test_paused_job_is_not_promised_to_resume(tmp_path, monkeypatch):
    monkeypatch.setattr(interrupted_jobs, "OFFER_AFTER_S", 0.0)
    jobs, reported = Jobs(view("a"), view("b"), paused=("b",)), []

    async def main() -> None:
        watch = InterruptedJobs(jobs, "den", lambda: False, lambda _, text: reported.append(text), tmp_path)
        running = asyncio.create_task(watch.run())
        while len(reported) < 2:
            await asyncio.sleep(0.01)
        running.cancel()

    asyncio.run(asyncio.wait_for(main(), 30))
    assert "it continues when half of the devices are back" in reported[0]
    assert reported[1].endswith("it is waiting for you: meshwit resume b")
