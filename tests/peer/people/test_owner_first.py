"""A device's limits, and giving way to its owner."""

import asyncio
import contextlib
import importlib
from datetime import datetime

import pytest

from meshwit.model.times import DAYS
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import DeviceLimits
from meshwit.peer.people.working_hours import WorkingHours
from meshwit.peer.policy import work_permission
from tests.mesh.devices import wait_for
from tests.peer.people.desktops import desktop
from tests.peer.people.studio import SLEEPS, second_device, studio, submit

ON_DEN = SLEEPS.replace("count))", """count), ProcessingOptions(Requires: "peer == 'den'", Retries: 0))""")


def another_day() -> str:
    return DAYS[(datetime.now().weekday() + 3) % 7]


def tasks_at(device) -> int:
    return sum(lane.item is not None for lane in device.peer.parts.jobs.engine.services.worker_service.lanes())


def test_working_hours_wrap_around_midnight_and_week():
    hours = WorkingHours("mon-fri 18:30-8; sun 22-06:00")
    moments = {
        (1, 5, 59): True,
        (1, 6, 0): False,
        (1, 18, 29): False,
        (1, 18, 30): True,
        (6, 7, 59): True,
        (6, 20, 0): False,
    }
    assert {each: datetime(2027, 3, *each) in hours for each in moments} == moments  # 1 March is a Monday
    for text in ("", "25-3", "18:60-3", "mon;", "someday 1-2", "18:00"):
        with pytest.raises(ValueError, match="such as"):
            WorkingHours(text)


@pytest.mark.long
def test_only_owner_limits_device_even_offline(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        attic = await second_device(lab, lap, "attic")
        with pytest.raises(PeerError, match="only the owner of attic"):
            await den.peer.parts.limits.change("attic", DeviceLimits(cores=1))
        attic_id = attic.id
        await attic.down()
        asked = DeviceLimits(hours=another_day(), cores=2, memory_bytes=2**29, when="plugged-in")
        assert not (await lap.peer.parts.limits.change("attic", asked)).applied
        await den.peer.parts.bulletin.publish(f"limits:{attic_id}", DeviceLimits(cores=1))
        for _ in range(2):
            await attic.up(slots=4)
            await lab.until(lambda: all(each.applied for each in lap.peer.parts.limits.views()), "it confirms")
            grants = attic.peer.parts.jobs.engine.services.worker_service.host.slot_grants
            assert (grants.slots, grants.memory_bytes, grants.resting) == (2, 2**29, True)
            assert attic.peer.mesh().when == "plugged-in"
            await attic.down()

    in_lab(test)


@pytest.mark.long
@pytest.mark.main_path
def test_preempted_item_reruns_without_failing(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        run = await submit(lap, 2, 3.0, ON_DEN)
        await lab.until(lambda: tasks_at(den), "a task runs")
        await den.peer.parts.limits.change("", DeviceLimits(hours=another_day()))
        await lab.until(lambda: den.peer.parts.jobs.engine.services.free_slots, "it has stopped")
        assert [job.done for job in await lap.peer.parts.jobs.jobs()] == [0]
        await den.peer.parts.limits.change("", DeviceLimits(hours="always"))
        outcome = await run.outcome()
        assert (outcome.state, outcome.variables["slept"]) == (JobState.COMPLETED, [None] * 2)

    in_lab(test)


@pytest.mark.long
def test_a_task_beyond_the_memory_limit_is_refused_or_killed(in_lab):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        await den.peer.parts.limits.change("", DeviceLimits(memory_bytes=2**27))
        await lab.until(lambda: den.id in lap.peer.parts.jobs.engine.leader_service.workers, "it can work")
        large = ON_DEN.replace("Retries: 0", 'Memory: "1GiB"')
        assert "offers 128" in (await (await submit(lap, 1, text=large)).outcome()).error.message
        undeclared = ON_DEN.replace('"time:sleep", [seconds]', '"secrets:token_hex", [400000000]')
        assert "more than 128 MiB" in (await (await submit(lap, 1, text=undeclared)).outcome()).error.message

    in_lab(test)


@pytest.mark.long
def test_a_key_press_stops_the_tasks_of_others(in_lab, monkeypatch):
    async def test(lab):
        den, lap = await studio(lab, lap="member")
        await den.peer.parts.limits.change("", DeviceLimits(when="idle"))
        await submit(lap, 1, 3600.0, ON_DEN)
        await lab.until(lambda: tasks_at(den), "the idle device works")
        await asyncio.to_thread(press_key)
        await lab.until(lambda: not tasks_at(den), "it gives way")
        await lab.until(lambda: tasks_at(den), "the item starts again")

    monkeypatch.setattr(work_permission, "IDLE_AFTER_S", 3.0)
    with desktop("x11", monkeypatch) as press_key:
        in_lab(test)


@pytest.mark.long
@pytest.mark.parametrize(
    "kind", ["x11", *(pytest.param(kind, marks=pytest.mark.rare(kind)) for kind in ("sway", "gnome"))]
)
def test_a_desktop_reports_its_idle_time(kind, monkeypatch):
    with contextlib.ExitStack() as stack:
        with desktop(kind, monkeypatch) as press_key:
            watched = importlib.import_module("meshwit.system.linux_desktop").DesktopInput()
            stack.callback(watched.close)
            wait_for(lambda: (watched.idle_s() or 0) > 2, "it becomes idle")
            wait_for(lambda: press_key() and watched.idle_s() < 2, "input resets it")
        assert watched.idle_s() is None
