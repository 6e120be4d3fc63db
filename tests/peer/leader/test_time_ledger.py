"""A job's account of its time, against simulated devices whose delays are known, and against the same job alone."""

import heapq
import itertools
import math
import random
from typing import NamedTuple

import msgspec
import pytest
from leader_harness import LeaderHarness, grid

from meshwit import events
from meshwit.model.time_account import TimeAccount
from meshwit.peer.leader.progress.explanations import explain
from meshwit.peer.leader.progress.reported_times import RunTime, list_task_times, read_run_times
from meshwit.peer.leader.progress.time_ledger import ReportOrigin, TaskTime, TimeLedger
from meshwit.peer.protocol.items import describe_overdue
from meshwit.peer.protocol.timeline import REPEATED, STARTUP, TimelineWindow
from meshwit.programs.messages import RunReply


class Device(NamedTuple):
    slots: int = 1
    speed: float = 1.0
    startup_s: float = 0.0
    transfer_s: float = 0.0
    loading_s: float = 0.0
    """It is part of each slot's first task."""


def simulate(lengths, jobs=math.inf, **devices):
    """Give each item to the next free slot, with at most `jobs` at a time. Returns the account."""
    ledger = TimeLedger("laptop")
    ledger.start(0.0)
    free = [(name, worker, True) for name, device in devices.items() for worker in range(device.slots)]
    waiting, running, now = list(lengths), [], 0.0
    while waiting or running:
        while waiting and free and len(running) < jobs:
            name, worker, is_first = free.pop(0)
            device = devices[name]
            task_s = waiting.pop(0) / device.speed + device.loading_s * is_first
            end = now + task_s + (device.startup_s if is_first else device.transfer_s)
            heapq.heappush(running, (end, task_s, ReportOrigin(name, worker, device.slots, "Work", 1, now)))
        now, task_s, origin = heapq.heappop(running)
        ledger.add(origin, [TaskTime(1, task_s)], now)
        free.append((origin.device, origin.worker, False))
    ledger.close_step(1)
    return ledger.account(now, is_complete=True)


def test_closing_line():
    account = simulate([1.0] * 40, laptop=Device(), den=Device(startup_s=12))
    assert account.summarize() == "took 26 s; about 40 s on laptop alone; largest loss: 12 s of start-up on den"
    assert account.summarize(28).startswith("took 28 s; about 40 s on laptop alone;")
    assert account.summarize(37).startswith("took 37 s; about 40 s on laptop alone, so the mesh did not help;")
    assert not simulate([1.0] * 40, laptop=Device()).summarize()


def run_programs(reply, *, count=8, slots=1, names=("laptop", "den"), has_own_code=False):
    """Each slot makes `count` equal runs, with a second of set-up. Five seconds pass before the first."""
    ledger = TimeLedger("laptop", has_own_code=has_own_code)
    ledger.start(0.0)
    runs, now = read_run_times([0], [(msgspec.msgpack.encode(reply), [])]), 5.0
    for _ in range(count):
        begin, now = now, now + reply.seconds + 1
        for name, worker in itertools.product(names, range(slots)):
            tasks = list_task_times([0], [reply.seconds + 1], [0], runs, lambda _: None, now)
            ledger.add(ReportOrigin(name, worker, slots, "Run", 1, begin), tasks, now)
    return ledger.account(now, is_complete=True)


def test_the_estimate_leaves_out_set_up_overhead_and_the_time_outside_runs():
    account = run_programs(RunReply(seconds=4, own_s=1, core_s=1))
    assert account.summarize() == (
        "took 45 s; about 16 s on laptop alone, so the mesh did not help; largest loss: 24 s of overhead on laptop"
    )
    assert "  on laptop, work 8.0 s, overhead 24 s, start-up 8.0 s" in account.explain(is_complete=True)
    assert account.devices[0].work_s == 32


def test_the_time_of_a_script_between_its_tasks_stays():
    assert run_programs(RunReply(seconds=4, own_s=1, core_s=1), has_own_code=True).alone_s == 21


@pytest.mark.parametrize(("core_s", "alone_s"), [(0.001, 16), (0.25, 16), (0.5, 32)], ids=["asleep", "4", "2 cores"])
def test_slots_help_only_as_far_as_there_are_cores(core_s, alone_s):
    assert run_programs(RunReply(seconds=2, own_s=1, core_s=core_s), slots=4).alone_s == alone_s


def test_a_run_that_was_not_measured_counts_whole():
    assert run_programs(RunReply(seconds=4)).alone_s == 64


def test_a_job_that_stayed_at_home_has_an_estimate_only_in_its_explanation():
    account = run_programs(RunReply(seconds=4, own_s=1, core_s=1), names=["laptop"])
    assert not account.summarize()
    assert next(account.explain(is_complete=True)) == "took 45 s, all on laptop; about 8.0 s without meshwit"


@pytest.mark.parametrize("counts", [True, False], ids=["passed over", "excluded"])
@pytest.mark.parametrize("is_closed", [True, False])
def test_a_device_that_got_no_further_tasks_is_not_blamed(counts, is_closed):
    ledger = TimeLedger("laptop")
    ledger.start(0.0)
    ledger.add(ReportOrigin("den", 0, 1, "Work", 1, 0.0), [TaskTime(1, 1.0, counts)], 1.0)
    for begin in range(40):
        ledger.add(ReportOrigin("laptop", 0, 1, "Work", 1, begin), [TaskTime(1, 1.0)], begin + 1.0)
    if is_closed:
        ledger.close_step(1)
    account = ledger.account(40.0, is_complete=True)
    assert account.summarize().endswith("on laptop alone, so the mesh did not help")
    assert (account.devices[1].idle_s, account.devices[1].unused_s) == (39, 39)


def test_waiting_for_a_last_long_task_is_idle_time():
    account = simulate([1.0, 1.5, 1.0, 1.0, 8.0], laptop=Device(), den=Device())
    assert account.summarize().endswith("7.5 s of idle time on den")


@pytest.mark.parametrize(
    ("den", "loss"),
    [
        (Device(transfer_s=1), "29 s of transfer on den"),
        (Device(slots=4, startup_s=9), "9.0 s of start-up on den"),
        (Device(loading_s=13), "13 s of slow first tasks on den"),
    ],
)
def test_the_loss_is_named_and_the_parts_add_up(den, loss):
    account = simulate([1.0] * 89, laptop=Device(), den=den)
    assert account.summarize().endswith(loss)
    assert account.alone_s == pytest.approx(89)
    for device in account.devices:
        parts_s = device.work_s - device.overhead_s + device.unused_s + sum(device.list_losses().values())
        assert parts_s == pytest.approx(account.elapsed_s, abs=0.01)


def test_a_limit_on_runs_applies_to_one_device_too():
    account = simulate([1.0] * 64, jobs=2, laptop=Device(slots=8), den=Device(slots=8))
    assert account.alone_s == pytest.approx(32)


@pytest.mark.slow
def test_estimates_are_within_a_quarter_of_the_job_alone():
    errors = []
    for seed in range(300):
        draw = random.Random(seed)
        spread = draw.choice([0.05, 0.3, 0.8])
        lengths = [draw.lognormvariate(1, spread) for _ in range(draw.choice([12, 40, 150]))]
        laptop = Device(draw.choice([1, 2, 4]), startup_s=0.5)
        den = Device(draw.choice([1, 2, 8]), draw.uniform(0.4, 2.5), draw.uniform(0, 8), draw.uniform(0, 1))
        if alone_s := simulate(lengths, laptop=laptop, den=den).alone_s:
            errors.append(abs(alone_s / simulate(lengths, laptop=laptop).elapsed_s - 1))
    assert len(errors) >= 200
    assert sum(error <= 0.25 for error in errors) >= 0.95 * len(errors)


@pytest.mark.parametrize(
    ("lengths", "names", "reason"),
    [([1.0] * 20, ["den"], "no tasks"), ([10.0] + [1.0] * 9, ["laptop", "den"], "too few")],
)
def test_no_estimate_without_a_foundation(lengths, names, reason):
    account = simulate(lengths, **dict.fromkeys(names, Device()))
    assert account.alone_s is None
    assert reason in account.why_no_estimate


def test_no_estimate_after_a_takeover():
    ledger = TimeLedger("laptop")
    ledger.start(0.0, earlier_s=30.0)
    ledger.add(ReportOrigin("laptop", 0, 1, "Work", 1, 0.0), [TaskTime(1, 5.0)], 5.0)
    account = ledger.account(5.0, is_complete=True)
    assert (account.elapsed_s, account.alone_s) == (35.0, None)


@pytest.mark.parametrize("wrap", [lambda packed: packed, lambda packed: ("write", {}, [packed])])
def test_a_run_that_waited_for_files_and_was_repeated(wrap):
    ledger = TimeLedger("laptop")
    ledger.start(0.0)
    for name, reply, begin in ("den", RunReply(seconds=12, stalled_s=7), 0), ("laptop", RunReply(seconds=5), 13):
        runs = read_run_times([0], [wrap((msgspec.msgpack.encode(reply), []))])
        tasks = list_task_times([0], [reply.seconds + 1], [0], runs, lambda _: "run 1", 100)
        phases = ledger.add(ReportOrigin(name, 0, 1, "Run", 1, begin), tasks, begin + reply.seconds + 1)
    account = ledger.account(19.0, is_complete=True)
    den = account.devices[1]
    assert (den.work_s, den.startup_s, den.transfer_s, den.repeats_s) == (0, 1, 7, 5)
    assert "repeats" in account.why_no_estimate
    assert (("den", 0), 8, 5, REPEATED) in phases


def start_two():
    job = LeaderHarness(grid(2), workers={"here": 1, "den": 1})
    job.begins(*job.takes())
    job.beats("here", "den", until=3)
    return job


def test_a_leader_reports_explains_and_draws_its_account():
    job = start_two()
    (own,), (other,) = job.holds("here"), job.holds("den")
    job.ends(own, seconds=3)
    job.beats("here", "den", until=5)
    job.ends(other, at="den", seconds=3)
    assert job.events_of(events.Completed)[0].times.alone_s == 6
    assert "  on den, work 3.0 s, start-up 2.0 s" in explain(job.leader, None)
    (phase,) = job.leader.timeline.record().view(TimelineWindow()).phases
    assert (phase.begin_s, phase.length_s, phase.kind) == (0, 2, STARTUP)


def test_a_hanging_item_is_named_and_counts_as_a_repeat_when_its_device_is_lost():
    job = start_two()
    (other,) = job.holds("den")
    job.ends(*job.holds("here"), seconds=3)
    assert not job.leader.items.list_overdue(job.now)
    job.beats("here", "den", until=50)
    overdue = job.leader.items.list_overdue(job.now)
    assert describe_overdue(overdue, "script") == f"item {other} ({other}) is overdue after 50 s on den"
    job.leaves("den")
    times = job.works().leader.times
    assert (times.devices[1].repeats_s, times.outside_s) == (50, 0)


@pytest.mark.parametrize("has_finished", [False, True])
def test_a_device_is_named_as_lost_only_if_it_had_a_task(has_finished):
    job = start_two()
    if has_finished:
        job.ends(*job.holds("den"), at="den", seconds=3)
    job.leaves("den")
    named = [(event.code, event.text.partition(",")[0]) for event in job.works().events_of(events.Printed)]
    assert named == ([] if has_finished else [("device-lost", "den was lost")])


@pytest.mark.parametrize("seconds", [math.nan, math.inf, -5.0, 1e30])
@pytest.mark.parametrize("is_program", [False, True])
def test_absurd_durations_leave_a_valid_account(seconds, is_program):
    runs = {0: RunTime(seconds, own_s=seconds, core_s=seconds)} if is_program else {}
    ledger = TimeLedger("laptop")
    ledger.start(0.0)
    for name in ("laptop", "den"):
        tasks = list_task_times([0], [seconds], [0], runs, lambda _: None, 5.0)
        ledger.add(ReportOrigin(name, 0, 1, "Work", 1, 0.0), tasks, 5.0)
    account = ledger.account(5.0, is_complete=True)
    assert msgspec.json.decode(msgspec.json.encode(account), type=TimeAccount).devices[1].work_s <= 5
