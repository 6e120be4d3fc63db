"""The queue, scheduled jobs and usage among real peers."""

import asyncio
import time

import msgspec
import pytest

from meshwit.client.clusters.cluster_files import ClusterFolder
from meshwit.lang.check.checker import compile_script
from meshwit.model.job_options import JobOptions
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.control.job_control import cancel_job, resume_job
from meshwit.peer.control.views import JobEdit, PersonChange, UsageQuery
from meshwit.peer.jobs.queue.cluster_nodes import ClusterNode
from meshwit.peer.replication.durability import Safety
from meshwit.plugins.discovery import installed
from tests.peer.people.studio import OPTIONS, SLEEPS, second_device, studio, submit, submit_with, view_when

pytestmark = pytest.mark.processes

CLOCKS = """
Job:Sleeps(Int:count, Double:seconds)
{
    ObjectCollection:clocks = Grid.ForEach(each in Int.Range(0, count)) => Python.Call("time:time_ns");
    ObjectCollection:slept = Grid.ForEach(each in [1]) => Python.Call("time:sleep", [seconds]);
}
"""


def later(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time.time() + seconds))


async def outcome_of(device, job):
    run = await device.peer.parts.jobs.attach(job, lambda _: None)
    try:
        return await run.outcome()
    finally:
        run.detach()


@pytest.mark.long
def test_priority_orders_only_its_owners_jobs_and_can_change(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        attic = await second_device(lab, lap, "attic")
        first = (await submit_with(lap, 5000, title="first", priority=1000)).id
        second = (await submit_with(attic, 5000, title="second", priority=1000)).id
        assert (await (await submit(den, 4)).outcome()).state is JobState.COMPLETED
        view = await view_when(den, second, lambda view: view.waiting.startswith("behind") and view.starts_at)
        assert (view.owner, view.waiting, view.slots) == ("LAP", "behind first of LAP", 0)

        await lap.peer.parts.jobs.edit(second, JobEdit("urgent", 1001))
        await view_when(den, first, lambda view: view.waiting == "behind urgent of LAP")
        assert [each.title for each in (await den.peer.parts.jobs.queue()).jobs] == ["urgent", "first"]
        await attic.down()
        view = await view_when(den, second, lambda view: view.leader != "attic" and view.slots == 2)
        assert (view.owner, view.title, view.priority) == ("LAP", "urgent", 1001)

        await den.peer.parts.people.change(PersonChange("LAP", slots_max=1))
        await lab.until(lambda: den.peer.parts.jobs.monitor.tasks_by_job().total() == 1, "the limit applies")

    in_lab(test)


def test_limits_of_guests_and_rights_to_scheduled_jobs(in_lab):
    async def test(lab):
        den, lap, pad = await studio(lab, lap="member", pad="guest")
        tomorrow = JobOptions(at=later(86_400))
        ended = await submit(den, 0, guest="Visitor", standbys=0)
        await view_when(den, ended.id, lambda view: view.state == "completed")
        for device, guest in ((pad, ""), (den, "Visitor")):
            jobs = [(await submit(device, queue=tomorrow, guest=guest, standbys=0)).id for _ in range(3)]
            with pytest.raises(PeerError, match="a guest may have 3 unfinished jobs"):
                await submit(device, guest=guest)
            with pytest.raises(PeerError, match="a guest may not schedule repeating jobs"):
                await submit_with(device, guest=guest, every="day")
        with pytest.raises(PeerError, match="a guest may have 3 unfinished jobs"):
            await den.peer.parts.jobs.resume(ended.id, None)
        view = await view_when(lap, jobs[0])
        assert (view.state, view.owner, view.may_steer) == ("scheduled", "Visitor", False)
        assert {each.owner for each in await pad.peer.parts.jobs.jobs()} == {"PAD"}
        member = lap.peer.parts.jobs
        for request in (member.edit(view.id, JobEdit("x")), cancel_job(member, view.id), member.resume(view.id, None)):
            with pytest.raises(PeerError, match="only the owner of den"):
                await request
        await lap.peer.parts.bulletin.publish(f"job:{view.id}", {"cancelled": True, "priority": 5})
        await lab.until(lambda: den.peer.parts.bulletin.replica.has(f"job:{view.id}"), "the forged change arrives")
        view = await view_when(den, view.id)
        assert (view.state, view.priority) == ("scheduled", 0)
        await cancel_job(den.peer.parts.jobs, view.id)
        await view_when(lap, view.id, lambda view: view.state == "cancelled")

    in_lab(test)


@pytest.mark.long
@pytest.mark.main_path
def test_dependent_job_runs_once_without_submitter(in_lab):
    async def test(lab):
        den, lap, desk = await studio(lab, lap="member", desk="member")
        first = await submit_with(den, 2, title="first", at=later(3600))
        await view_when(lap, first.id)
        second = await submit_with(lap, 3, after="first")
        assert "this device may be off" in second.notice
        await lap.down()
        assert "first" in (await view_when(desk, second.id)).waiting
        await resume_job(den.peer.parts.jobs, first.id, None)
        assert (await first.outcome()).state is JobState.COMPLETED
        assert (await outcome_of(desk, second.id)).variables["slept"] == [None] * 3

        await lap.up()
        await view_when(lap, second.id, lambda view: (view.state, view.owner) == ("completed", "LAP"))
        await lab.until(lambda: not lap.peer.parts.jobs.scheduled.timetable.pending, "it knows of the run")
        assert sum(second.id in text for text in den.messages_of("job-started")) == 1

    in_lab(test)


@pytest.mark.long
def test_job_with_files_waits_for_its_device(in_lab, tmp_path):
    async def test(lab):
        _, lap = await studio(lab, lap="member")
        text = 'Job:Note() { Files.WriteText("note.txt", "done"); }'
        asked = Submission(text=text, filename="note.wit", job="Note", roots=(tmp_path,), queue=JobOptions(at=later(6)))
        run = await lap.peer.parts.jobs.submit(asked, lambda _: None)
        assert "only while this device is on" in run.notice
        await lap.down()
        await lap.up()
        assert (await outcome_of(lap, run.id)).state is JobState.COMPLETED
        assert (tmp_path / "note.txt").read_text() == "done"

    in_lab(test)


@pytest.mark.long
def test_a_cancelled_job_continues_and_chosen_items_run_again(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        jobs = den.peer.parts.jobs

        async def resumed(items=None):
            await lab.until(lambda: not jobs.known_jobs.closing_count, "the standby has the end")
            outcome = await outcome_of(den, await resume_job(jobs, run.id, None, items))
            assert outcome.state is JobState.COMPLETED
            return outcome.variables["clocks"]

        run = await submit(den, 6, 3.0, CLOCKS)
        await view_when(den, run.id, lambda view: view.total == 1)
        await run.cancel()
        assert (await run.outcome()).state is JobState.CANCELLED
        cancelled_at = time.time_ns()
        await lab.until(lambda: not jobs.known_jobs.closing_count, "the standby has the end")
        with pytest.raises(PeerError, match="only the owner of den"):
            await lap.peer.parts.jobs.resume(run.id, None)
        before = await resumed()
        assert max(before) < cancelled_at
        for items in ({1, 4}, {4, 5}):
            after = await resumed(items)
            assert {item for item in range(6) if before[item] != after[item]} == items
            before = after
        with pytest.raises(PeerError, match="no finished item 6"):
            await resumed({6})
        await den.down()
        assert (await outcome_of(lap, run.id)).variables["clocks"] == before

    in_lab(test)


@pytest.mark.long
def test_usage_stays_with_the_owner_after_a_takeover(in_lab):
    async def test(lab):
        den, lap, pad = await studio(lab, lap="member", pad="guest")
        job = (await submit_with(lap, 60, 0.2, title="shot")).id
        await view_when(den, job, lambda view: view.peers.get("lap") and view.standbys)
        await lap.down()
        assert (await outcome_of(den, job)).state is JobState.COMPLETED
        await lap.up()

        async def usage(device, *by):
            return await device.peer.parts.jobs.monitor.usage(UsageQuery(by))

        while len(rows := await usage(den, "job", "device")) < 3 or rows != await usage(lap, "job", "device"):
            await asyncio.sleep(0.1)
        assert {(row.person, row.title, row.device) for row in rows} == {
            ("LAP", "shot", device.name) for device in lab.devices
        }
        assert not await usage(pad, "person")

    in_lab(test)


@pytest.mark.long
def test_a_run_that_two_keepers_start_becomes_one_job(in_lab):
    """As after a partition: neither knows of the other's start."""

    async def test(lab):
        devices = await studio(lab, lap="member", desk="member")
        keepers = [each.peer.parts.jobs.engine.replicated for each in devices[:2]]
        program = compile_script(SLEEPS, installed().offer, "sleeps.wit")
        spec, buffers = keepers[0].specify(
            script=program,
            job="Sleeps",
            arguments=[30, 0.1],
            time_limit_s=None,
            memory_max_bytes=None,
            safety=Safety(),
            queue=JobOptions(),
            guest="",
        )
        for keeper in keepers:
            keeper.begin(msgspec.structs.replace(spec, started_at=time.time()), program, [30, 0.1], buffers)
        for device in devices:
            await view_when(device, spec.id, lambda view: view.state == "completed")
            assert (await outcome_of(device, spec.id)).variables["slept"] == [None] * 30
        assert len({each.peer.parts.jobs.known_jobs.leader(spec.id) for each in devices}) == 1

    in_lab(test)


def test_a_device_that_takes_no_work_stores_no_scheduled_job(in_lab):
    async def test(lab):
        (den,) = await studio(lab)
        token, parts = (await den.peer.invite("token", 1.0)).text, den.peer.parts
        for name, when, notice in (("hub", "never", "no other device stores it"), ("lap", "always", "on lap too")):
            peer = (await lab.device(name).up(invite=token, when=when, **OPTIONS)).id
            await lab.until(lambda peer=peer: peer in parts.policy.devices and parts.roster.member(peer), "it is known")
            assert notice in (await submit_with(den, at=later(3600))).notice

    in_lab(test)


def test_a_job_without_a_worker_says_what_it_waits_for(in_lab, monkeypatch):
    monkeypatch.setattr("meshwit.peer.jobs.queue.queued_jobs.EXPLAIN_EVERY_S", 0.1)
    monkeypatch.setattr("meshwit.peer.jobs.queue.cluster_watch.READ_EVERY_S", 0.1)

    def requiring(condition):
        return SLEEPS.replace("count))", f'count), ProcessingOptions(Requires: "{condition}"))')

    async def test(lab):
        (den,) = await studio(lab)
        hub = await lab.device("hub").up(invite=(await den.peer.invite("token", 1.0)).text, when="never", **OPTIONS)
        workers = den.peer.parts.jobs.engine.leader_service.workers
        await lab.until(lambda: hub.id in workers and not workers[hub.id].slots, "it rests")
        run = await submit(den, text=requiring("not home"))
        await view_when(hub, run.id, lambda view: view.waiting == "for a device that can run it (hub: takes no work)")

        cluster = ClusterFolder(den.peer.parts.keeper.folder / "clusters/lab")
        cluster.path.mkdir(parents=True)
        cluster.offer(ClusterNode(workers[hub.id].capabilities | {"cluster": "lab"}, workers[hub.id].controllers))
        await lab.until(lambda: workers[den.id].clusters, "the cluster is known")
        run = await submit(den, text=requiring("cluster"))
        await view_when(den, run.id, lambda view: view.waiting == "for a peer of the cluster lab")
        for condition, guest in (("cluster == 'other'", ""), ("cluster", "Visitor")):
            refused = await submit(den, text=requiring(condition), guest=guest)
            assert "den lacks cluster" in (await refused.outcome()).error.message
        cluster.offer(None)
        assert "den lacks cluster" in (await run.outcome()).error.message

    in_lab(test)
