"""A peer answers others while it compiles a long script, begins the job, and runs what is quick."""

from __future__ import annotations

import asyncio
import importlib
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import pytest

from meshwit.codec import packed
from meshwit.events import Traced
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs.job_requests import JobRequests
from meshwit.peer.protocol.event_encoding import encode_printable
from meshwit.peer.protocol.tasks import CloseStep
from meshwit.plugins.discovery import installed

LINES = 10_000
T = TypeVar("T")


async def turns_during(work: Coroutine[Any, Any, T]) -> tuple[int, T]:
    """How often the loop turned until the work was done, and its result."""
    task = asyncio.create_task(work)
    turns = 0
    while not task.done():
        await asyncio.sleep(0.001)
        turns += 1
    return turns, task.result()


def test_the_loop_turns_while_a_long_script_is_compiled(tmp_path: Path) -> None:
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


@pytest.mark.parametrize("name", ["Main", "\ud800"], ids=["valid", "invalid Unicode"])
def test_a_long_outline_is_written_as_in_one_go(name: str) -> None:
    outline = JobOutline(name, [(f"n{line}", "Int") for line in range(LINES)])
    assert encode_printable(outline, packed) == encode_printable(outline)


def test_a_peer_checks_a_script_and_tells_what_its_client_needs(tmp_path: Path) -> None:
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


def test_the_loop_turns_between_many_quick_calls(tmp_path: Path) -> None:
    async def main() -> None:
        async with JobEngine(installed(), PeerSettings(workers=1, blobs=tmp_path / "blobs")) as engine:
            text = "Job:Main() { Int:n = 0; Loop(3000) { Guid:id = NewGuid(); n = n + 1; } Return(n); }"
            asked = Submission(text=text, filename="job.wit", job="Main", arguments=[])
            job = await JobRequests(engine, tmp_path).submit(asked, lambda _: None)
            turns, outcome = await turns_during(job.outcome())
            assert turns > 10
            assert outcome.returned == [3000]

    asyncio.run(main())


TABLE = """Job:Main()
{
    MapCollection:rows = Table.Read("rows.csv");
    MapCollection:sorted = Transform.Sort(row in rows) => 0 - row.Number;
    ObjectCollection:copies = Grid.ForEach(n in [1, 2, 3, 4]) => Table.Select(sorted, ["Number", "Day"]);
    Table.Write("sorted.csv", sorted);
    Return(copies[3][0].Number, copies[0].Count);
}"""


@pytest.mark.long
def test_the_loop_goes_through_no_long_table(tmp_path: Path) -> None:
    """Counted in calls of functions on its thread, not in time."""
    importlib.import_module("numpy")  # as `meshwit up` has by now
    rows = 40_000
    (tmp_path / "rows.csv").write_text("Number,Day\n" + "".join(f"{n},2026-03-01\n" for n in range(rows)))
    calls = [0]

    def count(frame, event, _) -> None:
        if frame.f_code.co_name == "_run_once":
            calls.append(0)
        calls[-1] += event == "call"

    async def main() -> None:
        settings = PeerSettings(workers=2, blobs=tmp_path / "blobs", journal=tmp_path / "jobs.sqlite")
        async with JobEngine(installed(), settings) as engine:
            asked = Submission(text=TABLE, filename="job.wit", job="Main", arguments=[], roots=(tmp_path,))
            job = await JobRequests(engine, tmp_path).submit(asked, lambda _: None)
            sys.setprofile(count)
            try:
                outcome = await job.outcome()
                _, stored = await engine.replicated.outcome(job.id)
            finally:
                sys.setprofile(None)
            assert outcome.returned == [rows - 1, rows], outcome.error
            assert stored.variables == outcome.variables

    asyncio.run(main())
    assert (tmp_path / "sorted.csv").read_text().splitlines()[1].startswith(f"{rows - 1},")
    assert max(calls) < rows / 2


def test_a_script_that_runs_on_a_thread_is_paused_and_cancelled(tmp_path: Path) -> None:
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


LONG_ITEMS = """Job:Main(String:text, StringCollection:texts) {
    StringCollection:made = Grid.ForEach(each in texts) => Text.Join(text, [each, "."]);
}"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("cancelled", [False, True])
def test_long_items_are_encoded_apart_and_their_step_ends_at_its_worker(tmp_path: Path, cancelled: bool) -> None:
    text, texts = "€" * 2_000_000, [letter * 5_000_000 for letter in "abc"]

    async def main() -> None:
        settings = PeerSettings(workers=2, blobs=tmp_path / "blobs", journal=tmp_path / "jobs.sqlite")
        async with JobEngine(installed(), settings) as engine, asyncio.timeout(120):
            asked = Submission(text=LONG_ITEMS, filename="job.wit", job="Main", arguments=[text, texts])
            job = await JobRequests(engine, tmp_path).submit(asked, lambda _: None)
            leader, host = engine.leader_service, engine.services.worker_service.host
            while not (host.leaders() and leader._held._waiting):  # the worker knows the step, and a batch waits
                await asyncio.sleep(0)
            if cancelled:
                leader.cancel(leader.jobs[0])
                assert any(isinstance(message, CloseStep) for message, _ in engine.services.mailbox._own)
            else:
                assert (await job.outcome()).variables["made"] == [f"{each}{text}." for each in texts]
                assert (await engine.replicated.outcome(job.id))[1].variables["made"][2] == f"{texts[2]}{text}."

    asyncio.run(main())
