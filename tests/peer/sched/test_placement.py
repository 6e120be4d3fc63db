"""Jobs in virtual time, on devices that need a while to start and whose data must travel."""

import random

import pytest

from meshwit.peer.sched.effects import Drop
from simulations.caller_job import Device, Job, JobRun, Kind

every_kind = pytest.mark.parametrize("kind", Kind, ids=lambda kind: kind.value)
WI_FI = 6e6


def make_run(task_s, count, *, kind=Kind.PYTHON, rounds=1, window=0, duplicates=False, sizes=(0, 0), **devices):
    job = Job(kind, [task_s] * count * rounds, *sizes, round_items=count, window=window, may_duplicate=duplicates)
    return JobRun(job, {"home": Device()} | devices)


def play(*arguments, **options):
    """Return the seconds, and the tasks by device."""
    run = make_run(*arguments, **options)
    seconds = run.play()
    assert run.job.may_duplicate or run.job.kind is Kind.COMMAND or set(run.attempts.values()) == {1}
    return seconds, run.done_by


def change_later(run, at_s, change):
    """Return the tasks that `other` ends after a change."""
    before = []
    run.simulation.at(at_s, lambda: (before.append(run.done_by["other"]), change()))
    run.play()
    return run.done_by["other"] - before[0]


# --- start-up -----------------------------------------------------------------------------------------------------


@every_kind
@pytest.mark.parametrize(
    ("others", "slots", "score"), [(1, 1, 1.0), (1, 4, 1.0), (1, 1, 1.9), (8, 1, 1.0), (1, 4, 4.0)]
)
@pytest.mark.parametrize("window", [4, 0])
def test_a_job_does_not_wait_for_devices_that_are_starting(others, slots, score, kind, window):
    late = {f"d{number}": Device(score, slots, start_s=80.0) for number in range(others)}
    assert play(0.4, 30, kind=kind, window=window, **late)[0] <= 1.05 * 12


def test_no_round_waits_for_a_slow_import_and_the_device_joins_afterwards():
    """Alone, a round takes 1.8 s, and 17 of them end within the import."""
    devices = {"home": Device(slots=2), "other": Device(slots=2, start_s=30.0)}
    assert play(0.3, 12, rounds=16, **devices)[0] <= 1.02 * 16 * 1.8
    assert play(0.3, 12, rounds=57, **devices)[0] <= 1.05 * (17 * 1.8 + 40 * 0.9)


@pytest.mark.parametrize(("input_bytes", "launch_s"), [(600_000, 3.0), (5_000_000, 3.0), (600_000, 6.0)])
def test_a_late_process_is_not_taken_for_a_slow_link(input_bytes, launch_s):
    """There are 40 rounds of 0.75 s, in each of which the other device can take one call."""
    done_by = play(0.25, 3, rounds=40, sizes=(input_bytes, 0), other=Device(launch_s=launch_s))[1]
    assert done_by["other"] >= 28


@pytest.mark.parametrize("bytes_per_s", [1e5, 1e6])
def test_tries_of_a_slow_link_do_not_delay_rounds(bytes_per_s):
    assert play(0.25, 3, rounds=40, sizes=(600_000, 0), other=Device(bytes_per_s=bytes_per_s))[0] <= 1.01 * 40 * 0.75


@every_kind
@pytest.mark.parametrize("short_count", [1, 3, 6])
@pytest.mark.parametrize("late", [{"start_s": 2.0}, {"start_s": 20.0}, {"launch_s": 2.0}, {"launch_s": 20.0}], ids=str)
def test_a_device_that_was_late_takes_an_item_that_waits_behind_a_long_one(kind, short_count, late):
    """The short items make it seem best that the caller's device does everything."""
    works = [0.1] * short_count + [300.0, 300.0]
    run = JobRun(Job(kind, works, 0, 0, round_items=len(works)), {"home": Device(), "other": Device(**late)})
    assert run.play() < 360


@pytest.mark.parametrize("others", [1, 3])
def test_a_command_starts_at_most_three_times_on_devices_that_never_get_ready(others):
    devices = {"home": Device()} | {f"other {n}": Device(start_s=1e5) for n in range(others)}
    run = JobRun(Job(Kind.COMMAND, [0.1, 1000.0, 1000.0], round_items=3), devices)
    assert run.play() < 2100 and max(run.attempts.values()) <= 3


@every_kind
def test_a_fast_device_that_was_too_late_for_the_first_items_gets_later_ones(kind):
    seconds, done_by = play(130.0, 12, kind=kind, home=Device(slots=8), other=Device(3.0, 10, start_s=30.0))
    assert done_by["other"] >= 4 and seconds < 1.1 * 130


@pytest.mark.slow
@pytest.mark.parametrize("duplicates", [False, True])
@pytest.mark.parametrize(("slots", "home_first_s"), [(1, 0.0), (1, 4.0), (2, 0.0)])
def test_a_slow_first_call_does_not_idle_a_device(slots, home_first_s, duplicates):
    home, other = Device(slots=slots, first_s=home_first_s), Device(slots=slots, first_s=8.0)
    assert play(0.05, 6 * slots, rounds=60, duplicates=duplicates, home=home, other=other)[1]["other"] >= 170 * slots


@pytest.mark.parametrize(("count", "rounds", "start_s"), [(6, 100, 3.0), (100, 6, 0.0), (60, 10, 3.0)])
def test_a_first_call_that_loses_to_its_duplicate_still_warms_its_process(count, rounds, start_s):
    """The caller finishes at most 220 of 600 calls before the other device is warm."""
    other = Device(start_s=start_s, first_s=8.0)
    assert play(0.05, count, rounds=rounds, duplicates=True, other=other)[1]["other"] >= 180


@pytest.mark.slow
@pytest.mark.parametrize(("start_s", "first_s"), [(70.0, 20.0), (0.0, 100.0), (0.0, 200.0)])
def test_a_device_that_starts_late_or_loads_for_minutes_helps_in_the_end(start_s, first_s):
    assert play(0.5, 20, rounds=70, duplicates=True, other=Device(start_s=start_s, first_s=first_s))[1]["other"] >= 100


def test_a_first_call_that_hangs_is_ended_later():
    run = make_run(0.05, 100, duplicates=True, other=Device(first_s=1e6))
    run.play()
    effects = run.scheduler.tick(run.scheduler.next_deadline())
    assert [(type(effect), effect.peer) for effect in effects] == [(Drop, "other")]
    assert run.scheduler.next_deadline() is None


@pytest.mark.parametrize("window", [8, 0])
def test_a_slow_first_call_does_not_idle_a_device_for_the_rest_of_a_map(window):
    """It has half of the calls that are left after its first one."""
    assert play(0.1, 1000, window=window, other=Device(first_s=8.0))[1]["other"] >= 400


@pytest.mark.parametrize("slots", [1, 4])
def test_first_tasks_do_not_make_a_device_seem_slow_to_later_jobs(slots):
    for count, learned in (2 + slots, {"home"}), (100, {"home", "other"}):
        run = make_run(0.5, count, other=Device(slots=slots, first_s=3.0))
        run.play()
        assert run.done_by["other"] and run.scheduler.seen().keys() == learned


# --- speeds -------------------------------------------------------------------------------------------------------


@every_kind
@pytest.mark.parametrize("score", [1.0, 1.1, 1.4])
@pytest.mark.parametrize("count", [1, 2])
def test_work_stays_in_free_slots_at_home(count, score, kind):
    assert play(1.0, count, kind=kind, home=Device(slots=2), other=Device(1.0, 2, score))[1] == {"home": count}


@every_kind
def test_work_leaves_for_a_clearly_faster_device_or_a_free_slot(kind):
    assert play(4.0, 1, kind=kind, other=Device(4.0))[1] == {"other": 1}
    assert play(1.0, 4, kind=kind, home=Device(slots=2), other=Device(slots=2))[1] == {"home": 2, "other": 2}


@pytest.mark.slow
@every_kind
@pytest.mark.parametrize("home", [850, 620, 340, 200])
def test_a_thousand_equal_frames_are_divided_by_score(home, kind):
    names = {score: "home" if score == home else str(score) for score in (850, 620, 340, 200)}
    devices = {name: Device(score, start_s=0.3, bytes_per_s=110e6) for score, name in names.items()}
    done_by = play(1000.0, 1000, kind=kind, sizes=(1e5, 1e6), **devices)[1]
    assert [done_by[name] / 10 for name in names.values()] == pytest.approx([42, 31, 17, 10], abs=1)


def test_a_slow_device_works_although_the_caller_sends_few_items_at_a_time():
    assert play(1.0, 600, window=4, other=Device(0.2))[0] <= 1.02 * 500


def test_a_device_that_was_busy_for_a_while_is_tried_again():
    run = make_run(0.1, 6, rounds=110, other=(other := Device(0.1, score=1.0)))
    assert change_later(run, 6.0, lambda: setattr(other, "speed", 1.0)) >= 150


def test_trying_a_slow_device_again_costs_little():
    assert play(0.1, 6, rounds=200, other=Device(1 / 30, score=1.0))[0] <= 1.1 * 120


@pytest.mark.parametrize("seed", range(20))
def test_every_call_runs_once_in_a_random_mesh(seed):
    choose = random.Random(seed).choice
    devices = {
        name: Device(choose([0.5, 3, 100]), choose([1, 3]), choose([0.3, 1, 4]), choose([0, 1, 9]), choose([0, 3]))
        for name in (choose(["home", "a"]), "b", "c")
    }
    job = Job(Kind.PYTHON, [1.0] * 60, choose([0, 1e6]), round_items=12, window=choose([1, 3, 0]))
    (run := JobRun(job, devices)).play()
    assert run.attempts == dict.fromkeys(range(60), 1)


# --- transfer and serving -----------------------------------------------------------------------------------------


@every_kind
def test_a_result_travels_while_the_next_task_runs(kind):
    """Without the overlap, the other device would need 3 s for each task, and the job 120 s."""
    assert play(2.0, 100, kind=kind, sizes=(0, WI_FI), other=Device(bytes_per_s=WI_FI))[0] < 106


@pytest.mark.slow
@every_kind
def test_a_wide_device_on_a_slow_link_gets_what_the_link_carries(kind):
    """Alone, the job takes 300 s. The link carries an item in each second, which adds half of the caller's speed."""
    devices = {"home": Device(slots=4), "other": Device(slots=64, bytes_per_s=WI_FI)}
    assert play(2.0, 600, kind=kind, sizes=(WI_FI, 0), **devices)[0] < 1.1 * 200


@every_kind
@pytest.mark.parametrize("sizes", [(1e8, 0), (1e8, 1e8), (2e7, 2e7)])
def test_a_link_that_is_too_slow_does_not_delay_the_job(kind, sizes):
    devices = {"home": Device(slots=4), "other": Device(slots=16, bytes_per_s=WI_FI)}
    assert play(1.0, 40, kind=kind, sizes=sizes, **devices)[0] <= 1.05 * 10


def test_a_device_that_could_not_start_is_not_counted_on_again():
    cold = {f"d{number}": Device(start_s=80.0) for number in range(8)}
    (run := make_run(0.4, 30, kind=Kind.COMMAND, window=4, **cold)).play()
    assert run.attempts.total() <= 30 + 8


def test_many_slots_fill_quickly_if_commands_report_no_stalls():
    assert play(5.0, 257, kind=Kind.COMMAND, other=Device(slots=256))[0] < 5 + 3


def test_a_command_starts_again_at_most_twice():
    others = {f"d{number}": Device(slots=4, start_s=number, bytes_per_s=WI_FI) for number in range(8)}
    (run := make_run(3.0, 60, kind=Kind.COMMAND, sizes=(2e7, 0), home=Device(slots=4), **others)).play()
    assert 2 <= max(run.attempts.values()) <= 3


@every_kind
@pytest.mark.parametrize(("task_s", "is_used"), [(0.1, False), (0.5, True)])
def test_a_device_is_not_used_if_serving_it_costs_more_than_its_tasks(task_s, is_used, kind):
    """Serving an item takes 0.2 s."""
    done = play(task_s, 300, kind=kind, sizes=(2.5e7, 0), other=Device())[1]["other"]
    assert done > 40 if is_used else done < 15


@pytest.mark.parametrize(("count", "slots"), [(5, 1), (1, 5)])
def test_many_costly_devices_neither_stall_a_job_nor_get_its_items(count, slots):
    others = {f"d{number}": Device(2.0, slots) for number in range(count)}
    assert play(0.1, 500, kind=Kind.COMMAND, rounds=2, window=384, sizes=(2.5e7, 0), **others)[1]["home"] > 900


def test_a_costly_device_is_used_again_when_the_files_get_smaller():
    """It is idle for twenty of its tasks, or 180 of the caller's, and then has half of the 320 that are left."""
    run = make_run(0.1, 550, kind=Kind.COMMAND, sizes=(2.5e7, 0), other=Device())
    assert change_later(run, 5.0, lambda: setattr(run.job, "input_bytes", 0.0)) >= 160
