"""A peer answers others while it compiles a long script, begins the job, and runs what is quick."""

import asyncio
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import msgspec
import pytest

from meshwit.events import Traced
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.plugins.discovery import installed

LINES = 10_000


async def turns_during[T](work: Coroutine[Any, Any, T]) -> tuple[int, T]:
    """How often the loop turned until the work was done, and its result."""
    task = asyncio.create_task(work)
    turns = 0
    while not task.done():
        await asyncio.sleep(0.001)
        turns += 1
    return turns, task.result()


@pytest.mark.slow
def test_compilation_does_not_block_loop(tmp_path: Path) -> None:
    """Both for a new job, and for one that was stored, as after a takeover."""

    async def main() -> None:
        settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "jobs.sqlite")
        async with JobEngine(installed(), settings) as engine:
            text = "Job:Main() {" + "".join(f"Int:n{line} = {line} + 1;\n" for line in range(LINES)) + "}"
            asked = Submission(text=text, filename="job.wit", job="Main", arguments=[])
            turns, job = await turns_during(JobRequests(engine, tmp_path).submit(asked, lambda _: None))
            assert turns > 10
            outcome = await job.outcome()
            assert outcome.state is JobState.COMPLETED
            assert outcome.variables[f"n{LINES - 1}"] == LINES
            assert engine.replicated is not None
            turns, (_, stored) = await turns_during(engine.replicated.outcome(job.id))
            assert turns > 10
            assert stored.variables == outcome.variables

    asyncio.run(main())


def test_peer_checks_script_and_returns_outline(tmp_path: Path) -> None:
    async def main() -> None:
        async with JobEngine(installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            text = 'Job:Main(Int:n = 4, String:word = "a") { Double:half = n / 2.0; Return(word); }'
            asked = Submission(text=text, filename="job.wit", job="", unchecked=True)
            job = await JobRequests(engine, tmp_path).submit(asked, lambda _: None)
            assert job.outline == JobOutline("Main", [("half", "Double")])
            outcome = await job.outcome()
            assert (outcome.variables["half"], outcome.returned) == (2.0, ["a"])
            with pytest.raises(PeerError, match="takes 1 values"):
                await JobRequests(engine, tmp_path).submit(
                    msgspec.structs.replace(asked, text="Job:Main(Int:n) { }"), lambda _: None
                )

    asyncio.run(main())


def test_quick_calls_do_not_block_loop(tmp_path: Path) -> None:
    async def main() -> None:
        async with JobEngine(installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            text = "Job:Main() { Int:n = 0; Loop(3000) { Guid:id = NewGuid(); n = n + 1; } Return(n); }"
            asked = Submission(text=text, filename="job.wit", job="Main", arguments=[])
            job = await JobRequests(engine, tmp_path).submit(asked, lambda _: None)
            turns, outcome = await turns_during(job.outcome())
            assert turns > 10
            assert outcome.returned == [3000]

    asyncio.run(main())


def test_an_endless_script_is_paused_and_cancelled(tmp_path: Path) -> None:
    async def main() -> None:
        async with JobEngine(installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            text = "Job:Main() { IntCollection:xs = Int.Range(0, 50000); Trace(1); Int:n = 0; While(true) { n = 1; } }"
            asked = Submission(text=text, filename="job.wit", job="Main", arguments=[])
            traced = asyncio.Event()
            job = await JobRequests(engine, tmp_path).submit(asked, lambda it: isinstance(it, Traced) and traced.set())
            await asyncio.wait_for(traced.wait(), 60)
            await job.pause()
            await job.resume()
            await job.cancel()
            assert (await job.outcome()).state is JobState.CANCELLED

    asyncio.run(main())
