"""Jobs that outlive their leader: stored, resumed, taken over, and released from memory after their end."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from meshwit import events
from meshwit.codec import CodecError
from meshwit.model.ids import PeerId, peer_id
from meshwit.outcome import JobState
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs import known_jobs, replicated_jobs
from meshwit.peer.jobs.known_jobs import merge_views
from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
from meshwit.peer.protocol.replication import LeaderNotice, Term
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.settings import GRACE_S
from meshwit.peer.replication.store import history_store, store_service
from tests.peer.worker.small_engines import WatchedJob, registry, small_mesh, until

pytestmark = pytest.mark.processes

SCRIPT = """
Job:Main(Int:count, Int:size)
{
    StringCollection:texts = Grid.ForEach(x in Int.Range(0, count)) => Lab.Text(x, size);
    Trace(texts.Count);
    Return(texts.Count);
}
"""


def test_evicted_outcome_is_read_from_disk(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(replicated_jobs, "RELEASE_S", 0.0)

    async def main() -> None:
        settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "profile")
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            job = WatchedJob(engine, SCRIPT, 5, 100_000)
            outcome = await job.ends()
            assert outcome.state is JobState.COMPLETED
            await until(lambda: job.job.released, "all of it lies on disk")
            assert engine.replicated is not None
            assert engine.replicated.replication._recorder.logs == {}
            await until(lambda: job.job.leader.variables()["texts"] is None, "its values are dropped, a turn later")
            script, again = await engine.replicated.outcome(job.job.id)
            assert (script.text, again) == (SCRIPT, outcome)
            assert await engine.leader_service.explain(job.job, 3)

    asyncio.run(main())


def test_work_shares_survive_restart(tmp_path: Path):
    settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "profile")

    async def run() -> JobView:
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            job = WatchedJob(engine, SCRIPT, 5, 10)
            await job.ends()
            await until(lambda: job.job.id in engine.replicated.replication.stored_jobs.specs, "it is stored")
            return next(view for view in engine.services.known_jobs.views() if view.id == job.job.id)

    async def ask(before: JobView) -> None:
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            known = engine.services.known_jobs
            (view,) = known.views()
            assert (
                (view.done, view.total, view.peers) == (before.done, before.total, before.peers) == (5, 5, {"one": 5})
            )
            assert any("one: 5 items" in line for line in await known.explain_stored(view.id, None))
            assert await known.explain_stored(view.id, 3) == ["step 1: one did item 3"]
            assert await known.explain_stored(view.id, 9) == ["step 1: it has no item 9"]
            with pytest.raises(LookupError):
                await known.explain_stored("none", None)

    asyncio.run(ask(asyncio.run(run())))


def test_finished_job_keeps_only_summary_in_memory(tmp_path: Path):
    async def run(resumed: str) -> str:
        settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "profile")
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            assert engine.replicated is not None
            replication = engine.replicated.replication
            if not resumed:
                job = WatchedJob(engine, SCRIPT, 3, 10)
                await job.ends()
                return job.job.id
            assert [spec.text for spec in replication.stored_jobs.specs.values()] == [""]
            with pytest.raises(LookupError, match="has ended"):
                await replication.resume(resumed)
            other = peer_id(b"other")  # it does not know of the end, overrules it, and goes
            replication.received(other, LeaderNotice(resumed, Term(2, 0, other)), [])
            assert not await replication.resume(resumed)
            replication.unlinked(other)
            assert await replication.resume(resumed)
            log = replication._recorder.logs[resumed]
            await until(lambda: len(list(engine.leader_service.ended)) == 1, "it has ended again")
            assert log.spec.text == SCRIPT
            assert [spec.text for spec in replication.stored_jobs.specs.values()] == [""]
            _, outcome = await engine.replicated.outcome(resumed)
            assert (outcome.state, outcome.returned) == (JobState.COMPLETED, [3])
            return resumed

    asyncio.run(run(asyncio.run(run(""))))


NOTES = """
Job:Main(String:path, Int:count, Double:seconds)
{
    IntCollection:ys = Grid.ForEach(x in Int.Range(0, count)) => Lab.Note(x, path, seconds);
}
"""
WAITS = """
Job:Main(String:folder, String:gate)
{
    Int:y = Lab.NoteAndWait(1, folder, gate);
}
"""


type Run = Callable[[str, Callable[[JobEngine, ReplicatedJobs], Awaitable[Any]]], Any]


@pytest.fixture
def run(tmp_path: Path, monkeypatch) -> Run:
    """Run a coroutine on a peer that has the controller of these tests in a given version."""

    async def main(work: Callable[[JobEngine, ReplicatedJobs], Awaitable[Any]]) -> Any:
        settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "profile")
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            assert engine.replicated is not None
            return await work(engine, engine.replicated)

    def run(version: str, work: Callable[[JobEngine, ReplicatedJobs], Awaitable[Any]]) -> Any:
        about = tmp_path / version / f"lab-{version}.dist-info"
        about.mkdir(parents=True, exist_ok=True)
        (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: lab\nVersion: {version}\n")
        (about / "entry_points.txt").write_text("[meshwit.controllers]\nlab = tests:Lab\n")
        monkeypatch.syspath_prepend(about.parent)  # worker processes have the same path
        return asyncio.run(main(work))

    return run


@pytest.fixture
def left(run, tmp_path: Path) -> str:
    """A job that no peer leads any more, submitted with version 1.0.0."""

    async def begin(engine: JobEngine, _: ReplicatedJobs) -> str:
        job = WatchedJob(engine, WAITS, str(tmp_path), str(tmp_path / "gate")).job.id
        await until(lambda: list(tmp_path.glob("1 *")), "it is under way")
        return job

    return run("1.0.0", begin)


def test_upgraded_peer_does_not_resume_job(run, left, tmp_path: Path):
    async def upgraded(engine: JobEngine, kept: ReplicatedJobs) -> None:
        with pytest.raises(PeerError, match=r"it has tests 2\.0\.0, the job wants 1\.0\.0"):
            await kept.resume(left, None)
        assert not engine.leader_service.jobs

    async def with_a_compatible_version(engine: JobEngine, kept: ReplicatedJobs) -> object:
        await kept.resume(left, None)
        await until(lambda: engine.leader_service.jobs, "it is led on")
        (tmp_path / "gate").touch()
        await until(lambda: list(engine.leader_service.ended), "it has ended")
        return (await kept.outcome(left))[1].variables["y"]

    run("2.0.0", upgraded)
    assert run("1.3.0", with_a_compatible_version) == 1


def test_unreadable_job_can_be_abandoned(run, left, monkeypatch):
    """Its values may be of a type that is no longer installed; they are not needed to end the job."""

    def unreadable(*_: object) -> None:
        raise CodecError("no type is registered for the wire tag")

    monkeypatch.setattr(store_service, "read_replay", unreadable)

    async def abandon(_: JobEngine, kept: ReplicatedJobs) -> None:
        assert await kept.abandon(left)
        assert kept.replication.core.jobs[left].outcome is JobState.CANCELLED

    run("2.0.0", abandon)

    async def after(_: JobEngine, kept: ReplicatedJobs) -> None:
        assert kept.replication.is_over(left), "it is on disk"

    run("2.0.0", after)


def test_pause_survives_takeover(tmp_path: Path):
    async def main() -> None:
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            first, second = mesh.engines
            for one, other in ((first, second), (second, first)):
                one.replicated.replication.rank([other.me])
            job = WatchedJob(first, NOTES, str(tmp_path / "notes"), 200, 0.01)
            await until(lambda: job.peers.get("e1", 0) > 2, "both are at work")
            first.leader_service.pause(job.job)
            known = first.replicated.replication.core.jobs[job.job.id]
            await until(lambda: all(e.services.free_slots == e.workers for e in mesh.engines), "what ran has ended")
            await until(
                lambda: known.replicas.durable == known.versions[known.term.log] > 1, "all is recorded at the other"
            )
            mesh.cut(first, second)
            await until(lambda: second.leader_service.jobs, "it is taken over")
            (taken,) = second.leader_service.jobs
            assert taken.leader.paused
            began = (tmp_path / "notes").read_text().count("\n")
            await asyncio.sleep(0.5)
            assert (tmp_path / "notes").read_text().count("\n") == began
            second.leader_service.resume(taken)
            await until(lambda: taken.ended.is_set(), "it has ended")
            assert second.leader_service.outcome(taken).variables["ys"] == [x * x for x in range(200)]

    asyncio.run(main())


@pytest.mark.parametrize("command", ["cancel", "pause"])
def test_command_during_partition_takes_effect(tmp_path: Path, command):
    async def main() -> None:
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            first, second = mesh.engines
            for one, other in ((first, second), (second, first)):
                one.replicated.replication.rank([other.me])
            job = WatchedJob(first, "Job:Main() { Pause(600000); }").job
            known = first.replicated.replication.core.jobs[job.id]
            await until(lambda: known.replicas.standbys and known.all_durable, "all is recorded at the other")
            mesh.cut(first, second)
            await until(lambda: second.leader_service.jobs, "it is taken over")
            getattr(first.leader_service, command)(job)
            await first.replicated.secured(job)
            mesh.link(first, second)
            wanted = {"cancel": "cancelled", "pause": "paused"}[command]
            await until(lambda: second.services.known_jobs.views()[0].state == wanted, f"it is {wanted} there too")
            assert not first.leader_service.jobs and len(second.leader_service.jobs) == (command == "pause")
            await until(lambda: command == "pause" or first.services.known_jobs.views()[0].state == wanted, "and here")

    asyncio.run(main())


def test_leaderless_cancel_keeps_log(tmp_path: Path):
    async def main() -> None:
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            job = WatchedJob(mesh.engines[0], 'Job:Main() { Trace("moved"); Pause(600000); }').job
            await until(lambda: any(isinstance(each, events.Waited) for each in job.feed.log.after(0)), "it waits")
        async with small_mesh(1, tmp_path, kept=True) as mesh:
            (engine,) = mesh.engines
            assert await engine.replicated.abandon(job.id)
            await engine.replicated.replication.secured(job.id)
            trace, end = await engine.services.known_jobs.stored_events(job.id, 0)
            assert trace.text == "moved" and isinstance(end, events.Cancelled) and end.number > trace.number

    asyncio.run(main())


def test_next_leader_inherits_log(tmp_path: Path):
    script = r"""Job:Main(String:folder, String:gate)
    {
        Grid.ForEach(x in ["a,b\nc,2\nTotal,2"]) => Table.Parse(x);
        Loop(2) { Trace("tick"); Int:y = Lab.NoteAndWait(1, folder, gate); }
    }"""
    (begun := tmp_path / "begun").mkdir()

    async def main() -> None:
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            first, second = mesh.engines
            for one, other in ((first, second), (second, first)):
                one.replicated.replication.rank([other.me])
            job = WatchedJob(first, script, str(begun), str(tmp_path / "gate"))
            known = first.replicated.replication.core.jobs[job.job.id]
            await until(lambda: any(begun.iterdir()), "it waits")
            await first.replicated.secured(job.job)
            await until(lambda: known.replicas.durable == known.versions[known.term.log] > 1, "all is recorded")
            mesh.cut(first, second)
            await until(lambda: second.leader_service.jobs, "it is taken over")
            (taken,) = second.leader_service.jobs
            (tmp_path / "gate").touch()
            await until(taken.ended.is_set, "it has ended")
            reported = taken.feed.log.after(0)
            note, *traces = (each for each in reported if isinstance(each, events.Printed | events.Traced))
            assert "Total" in note.text and [each.epoch for each in (note, *traces)] == [1, 1, 2]
            assert [each.number for each in reported] == sorted(each.number for each in reported)

    asyncio.run(main())


def test_a_peer_that_stops_takes_nothing_over(tmp_path: Path):
    """Its links close before it stops, which looks like the death of all others."""

    async def main() -> None:
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            first, second = mesh.engines
            first.replicated.replication.rank([second.me])
            job = WatchedJob(first, WAITS, str(tmp_path), str(tmp_path / "gate"))
            known = first.replicated.replication.core.jobs[job.job.id]
            await until(lambda: known.replicas.durable == known.versions[known.term.log] > 0, "the other stands by")
            second.replicated.replication.stop_takeovers()
            mesh.cut(first, second)
            await asyncio.sleep(3 * GRACE_S)
            assert not second.leader_service.jobs
            assert second.replicated.replication.core.jobs[job.job.id].state is FailoverState.STANDBY
            (tmp_path / "gate").touch()
            assert (await job.ends()).state is JobState.COMPLETED

    asyncio.run(main())


def test_missing_data_is_fetched_from_other_peers(tmp_path: Path):
    async def main() -> None:
        async with small_mesh(3, tmp_path) as mesh:
            first, second, third = mesh.engines
            blob = third.blobs.put(b"a picture" * 1000)
            assert await first.services.blobs.fetch([(blob.hash, blob.size)], [second.me]) == ""
            assert first.blobs.find(blob.hash, blob.size) is not None
            assert await first.services.blobs.fetch([("0" * 64, 9)], [second.me])

    asyncio.run(main())


def test_running_or_finished_job_cannot_be_abandoned(run, tmp_path: Path):
    """`abandon` returns False, so that the client cancels the job at its leader; nothing of the request remains."""

    async def main(engine: JobEngine, kept: ReplicatedJobs) -> None:
        job = WatchedJob(engine, WAITS, str(tmp_path), str(tmp_path / "gate"))
        await until(lambda: list(tmp_path.glob("1 *")), "it is under way")
        with pytest.raises(PeerError, match=r"only the owner of one, .* or an admin may cancel it"):
            engine.services.known_jobs.steer(job.job.id, "cancel", PeerId("stranger"))
        assert await kept.abandon(job.job.id) is False
        assert not kept.replication.core.jobs[job.job.id].cancelled
        (tmp_path / "gate").touch()
        assert (await job.ends()).state is JobState.COMPLETED
        await until(lambda: not kept.replication._recorder.logs, "all of it is kept")
        for ask in (kept.abandon(job.job.id), kept.resume(job.job.id, None)):
            with pytest.raises(PeerError, match="it has ended"):
                await ask

    run("1.0.0", main)


def test_unfinished_jobs_are_always_listed(run, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(known_jobs, "VIEWS_MAX", 2)

    async def main(engine: JobEngine, _: ReplicatedJobs) -> None:
        long = WatchedJob(engine, WAITS, str(tmp_path), str(tmp_path / "gate"))
        ended = [WatchedJob(engine, "Job:Main() { Return(1); }") for _ in range(4)]
        await asyncio.gather(*(each.ends() for each in ended))
        views = engine.services.known_jobs.views()
        assert [view.state for view in views] == ["completed", "completed", "running"]
        assert views[-1].id == long.job.id
        assert [view.older for view in views] == [0, 2, 0]
        named = engine.services.known_jobs.views(ended[0].job.id[:9])
        assert [view.id for view in named] == [ended[0].job.id], "who is asked for by name is found all the same"
        (tmp_path / "gate").touch()
        await long.ends()

    run("1.0.0", main)


@pytest.mark.parametrize(("like", "shown", "older"), [("", 2, 7), ("often", 4, 2), ("seldom", 3, 0), ("never", 0, 0)])
def test_listed_and_older_jobs_add_up(run, monkeypatch, like, shown, older):
    monkeypatch.setattr(known_jobs, "VIEWS_MAX", 2)
    monkeypatch.setattr(history_store, "LISTED_MAX", 4)

    async def main(engine: JobEngine, kept: ReplicatedJobs) -> None:
        past = kept.replication.remembered.past
        for name in ["Often"] * 6 + ["Seldom"] * 3:
            job = WatchedJob(engine, f"Job:{name}() {{ Return(1); }}")
            await job.ends()
            await until(lambda job=job: job.job.id in [each.spec.id for each in past.listed], "it is remembered")
        views = await engine.services.known_jobs.listed(like, [])
        assert (len(views), sum(view.older for view in views)) == (shown, older)
        assert past.total == 9

    run("1.0.0", main)


FAILS_AT_FIRST = """
Job:Main(String:notes, String:folder, String:missing)
{
    IntCollection:before = Grid.ForEach(x in Int.Range(0, 5)) => Lab.Note(x, notes, 0.0);
    IntCollection:ys = Grid.ForEach(x in [10, 11, 12]) => Lab.Fussy(x, notes, missing);
    Return(ys);
}
"""


def test_resume_recomputes_only_failures(run, tmp_path: Path):
    notes, missing = tmp_path / "notes", tmp_path / "missing"

    async def fails(engine: JobEngine, _: ReplicatedJobs) -> str:
        job = WatchedJob(engine, FAILS_AT_FIRST, str(notes), str(tmp_path), str(missing))
        assert (await job.ends()).state is JobState.FAILED
        return job.job.id

    async def resumes(engine: JobEngine, replicated: ReplicatedJobs) -> None:
        missing.touch()
        await replicated.resume(failed, None)
        await until(lambda: replicated.replication.is_over(failed), "it has ended")
        await until(lambda: not replicated.replication._recorder.logs, "all of it is stored")
        _, outcome = await replicated.outcome(failed)
        assert (outcome.state, outcome.returned) == (JobState.COMPLETED, [[100, 121, 144]])

    failed = run("1.0.0", fails)
    run("1.0.0", resumes)
    ran = [line.split()[0] for line in notes.read_text().splitlines()]
    assert [ran.count(number) for number in "01234"] == [1] * 5
    assert ran.count("11") == 1, "before, it failed without a note"


SKIPS = """
Job:Main(String:notes, String:first, String:second)
{
    IntCollection:ys = Grid.ForEach(x in [10, 11, 12, 11], ProcessingOptions("Queued", OnError: "Skip"))
        => Lab.Fussy(x, notes, first);
    IntCollection:zs = Grid.ForEach(x in [10, 11, 12], ProcessingOptions("Queued", OnError: "Skip"))
        => Lab.Fussy(x, notes, second);
    Int:sum = Lab.Note(1, notes, 0.0);
}
"""


@pytest.mark.parametrize("again", [None, {3}])
def test_resume_computes_skipped_items_and_dependents(run, tmp_path: Path, again):
    notes, first, second = tmp_path / "notes", tmp_path / "first", tmp_path / "second"

    async def skips(engine: JobEngine, kept: ReplicatedJobs) -> str:
        job = WatchedJob(engine, SKIPS, str(notes), str(first), str(second))
        assert (await job.ends()).variables == {"ys": [100, None, 144, None], "zs": [100, None, 144], "sum": 1}
        await until(lambda: not kept.replication._recorder.logs, "all of it is stored")
        with pytest.raises(PeerError, match="no finished item 4"):
            await kept.resume(job.job.id, None, {0, 4})
        return job.job.id

    async def resumes(engine: JobEngine, kept: ReplicatedJobs) -> list[int | None]:
        first.touch()
        second.touch()
        await kept.resume(skipped, None, again)
        await until(lambda: engine.leader_service.jobs, "it is led on")
        reported: list[events.JobEvent] = []
        next(iter(engine.leader_service.jobs)).feed.watch(reported.append, 0)
        await until(lambda: not kept.replication._recorder.logs, "all of it is stored again")
        _, outcome = await kept.outcome(skipped)
        assert outcome.state is JobState.COMPLETED
        assert outcome.variables["ys"] == [100, 121 if again is None else None, 144, 121]
        assert outcome.variables["zs"] == [100, 121, 144]
        return [event.failure.item for event in reported if isinstance(event, events.ItemFailed)]

    skipped = run("1.0.0", skips)
    before = notes.read_text().splitlines()
    assert run("1.0.0", resumes) == ([] if again is None else [1]), "what stays skipped is told again"
    later = [line.split()[0] for line in notes.read_text().splitlines()[len(before) :]]
    assert sorted(later) == (["1", "10", "11", "11", "12"] if again else ["1", "10", "11", "11", "11", "12"])


SKIPS_JOBS = """
Job:Main(String:notes, String:missing)
{
    IntCollection:ys = Grid.ForEach(x in [10, 11, 12], ProcessingOptions("Queued", OnError: "Skip"))
        => One(x, notes, missing);
}

Job:One(Int:x, String:notes, String:missing)
{
    Trace("begins " + x);
    Return(Lab.Fussy(x, notes, missing));
}
"""


def test_resume_recomputes_skipped_item_jobs(run, tmp_path: Path):
    """Their leader runs them, since they trace: so a call fails, not an item."""
    notes, missing = tmp_path / "notes", tmp_path / "missing"

    async def skips(engine: JobEngine, kept: ReplicatedJobs) -> str:
        job = WatchedJob(engine, SKIPS_JOBS, str(notes), str(missing))
        assert (await job.ends()).variables["ys"] == [100, None, 144]
        await until(lambda: not kept.replication._recorder.logs, "all of it is stored")
        return job.job.id

    async def resumes(_: JobEngine, kept: ReplicatedJobs) -> object:
        missing.touch()
        await kept.resume(skipped, None, {1})
        await until(lambda: kept.replication._recorder.logs, "it is led on")
        await until(lambda: not kept.replication._recorder.logs, "all of it is stored again")
        return (await kept.outcome(skipped))[1].variables["ys"]

    skipped = run("1.0.0", skips)
    assert run("1.0.0", resumes) == [100, 121, 144]


def test_later_of_two_endings_wins(run, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(replicated_jobs, "RELEASE_S", 600.0)

    async def main(engine: JobEngine, kept: ReplicatedJobs) -> None:
        first, second = tmp_path / "first", tmp_path / "second"
        job = WatchedJob(engine, SKIPS, str(tmp_path / "notes"), str(first), str(second))
        assert (await job.ends()).variables["zs"] == [100, None, 144]
        await until(lambda: not kept.replication._recorder.logs, "all of it is stored")
        second.touch()
        with pytest.raises(PeerError, match="it has ended"):
            await kept.resume(job.job.id, None, may_reopen=False)
        await kept.resume(job.job.id, None)
        await until(lambda: len(list(engine.leader_service.ended)) == 2, "it has ended again")
        known = engine.services.known_jobs.running(job.job.id)
        assert engine.leader_service.outcome(known).variables["zs"] == [100, 121, 144]

    run("1.0.0", main)


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        pytest.param([("a", "a", "paused"), ("b", "a", "running")], "paused", id="paused"),
        pytest.param([("a", "a", "completed"), ("b", "a", "running")], "completed", id="the standby lacks the end"),
        pytest.param([("a", "a", "failed"), ("b", "a", "failed"), ("c", "a", "running")], "failed", id="two standbys"),
        pytest.param([("a", "a", "held"), ("b", "a", "running")], "held", id="the standby lacks the question"),
        pytest.param([("a", "a", "running"), ("b", "a", "failed")], "running", id="resumed by its leader"),
        pytest.param([("a", "a", "failed"), ("c", "b", "running")], "running", id="resumed by another peer"),
        pytest.param([("a", "a", "interrupted"), ("b", "a", "running")], "running", id="about to be taken over"),
        pytest.param([("a", "a", "running"), ("a", "a", "failed")], "running", id="peers with equal names"),
    ],
)
def test_the_state_of_a_job_whose_peers_disagree(reports, expected, order):
    views = [(reporter, JobView(id="job", leader=leader, state=state)) for reporter, leader, state in reports]
    assert [view.state for view in merge_views(views[::order])] == [expected]


def test_other_version_reports_finished_job(run):
    async def begin(engine: JobEngine, _: ReplicatedJobs) -> str:
        job = WatchedJob(engine, SCRIPT, 3, 10)
        await job.ends()
        return job.job.id

    async def ask(_: JobEngine, kept: ReplicatedJobs) -> list[object]:
        return list((await kept.outcome(ended))[1].returned)

    ended = run("1.0.0", begin)
    assert run("2.0.0", ask) == [3]


def test_stored_jobs_survive_restart(tmp_path: Path):
    async def run(steps: int) -> tuple[str, list[object]]:
        settings = PeerSettings(workers=1, blobs=tmp_path / "blobs", journal=tmp_path / "profile")
        async with JobEngine(registry(), settings, peer_id(b"one"), name="one") as engine:
            assert engine.replicated is not None
            if steps:
                job = WatchedJob(engine, SCRIPT, steps, 10)
                return job.job.id, list((await job.ends()).returned)
            (spec,) = engine.replicated.replication.stored_jobs.specs.values()
            _, outcome = await engine.replicated.outcome(spec.id)
            return spec.id, list(outcome.returned)

    assert asyncio.run(run(3)) == asyncio.run(run(0))
