"""A caller's stream in virtual time, on devices that need a while to start."""

from __future__ import annotations

import heapq
import itertools
import random
from collections import Counter
from dataclasses import dataclass, field

import pytest

from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.effects import Assign, Drop, TakeBack
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.rate_model import RatePrior

LATENCY_S = 0.001


@dataclass
class Device:
    """Calls can be returned until `ready_at`. The first call of each slot takes `first_s` longer, and cannot."""

    call_s: float
    slots: int = 1
    score: float = 1.0
    ready_at: float = 0.0
    first_s: float = 0.0
    return_s: float = 0.0
    serving_s: float = 0.0
    reports_early: bool = False
    """It reports a batch as begun while it still loads it."""
    queue: list = field(default_factory=list)
    running: set = field(default_factory=set)
    begun: int = 0


class Caller:
    def __init__(self, *, duplicates=False, **devices):
        config = SchedulerConfig(beats=True, silence_min_s=1e9)
        self.scheduler = GridScheduler("Adaptive", 0, complete=False, config=config, has_side_effects=not duplicates)
        self.scheduler.count_start_costs("home")
        self.devices, self.duplicates, self.now = devices, duplicates, 0.0
        self.runs, self.done_by = Counter(), Counter()
        self._events, self._order, self._unsent = [], itertools.count(), 0
        for name, device in devices.items():
            self.scheduler.peer_joined(name, device.slots, RatePrior(device.score), 0.0)
            self._after(device.ready_at, self._work, name)
        self.scheduler.start(0.0)

    def map(self, count, *, rounds=1, window=64):
        for _ in range(rounds):
            self._unsent = max(0, count - window)
            self._tell(self.scheduler.append, min(count, window), None)
            while self.scheduler.unsettled:
                due = self.scheduler.next_deadline()
                if due is not None and due < self._events[0][0]:
                    self.now = max(self.now, due)
                    self._tell(self.scheduler.tick)
                else:
                    self.now, _, action, arguments = heapq.heappop(self._events)
                    action(*arguments)
        self.scheduler.check()
        assert self.duplicates or set(self.runs.values()) == {1}
        return self

    def _after(self, delay_s, action, *arguments):
        heapq.heappush(self._events, (self.now + delay_s, next(self._order), action, arguments))

    def _tell(self, method, *arguments):
        for effect in method(*arguments, self.now):
            self._after(LATENCY_S, self._receive, effect)

    def _receive(self, effect):
        name, device = effect.peer, self.devices[effect.peer]
        if isinstance(effect, Assign):
            if device.reports_early and not (device.queue or device.begun):
                self._tell(self.scheduler.batch_started, name, effect.batch)
            device.queue += [(effect.batch, item) for item in effect.numbers]
        else:
            returned = [item for _, item in device.queue if item in effect.items]
            device.queue = [(batch, item) for batch, item in device.queue if item not in returned]
            if isinstance(effect, TakeBack):
                self._tell(self.scheduler.on_taken_back, name, returned)
            elif isinstance(effect, Drop) and not device.running.isdisjoint(effect.items):
                device.running -= set(effect.items)
                if not self.done_by[name]:  # the next process makes a first call again
                    device.begun -= 1
        self._work(name)

    def _work(self, name):
        device = self.devices[name]
        while self.now >= device.ready_at and device.queue and len(device.running) < device.slots:
            batch, item = device.queue.pop(0)
            seconds = device.call_s + (device.first_s if device.begun < device.slots else 0.0)
            device.begun += 1
            device.running.add(item)
            self.runs[item] += 1
            self._tell(self.scheduler.batch_started, name, batch)
            self._after(seconds, self._finish, name, item, seconds)

    def _finish(self, name, item, seconds):
        if item in self.devices[name].running:
            self.devices[name].running.remove(item)
            self.done_by[name] += 1
            self._after(self.devices[name].return_s, self._report, name, item, seconds)
            self._after(0.0, self._work, name)

    def _report(self, name, item, seconds):
        self.scheduler.note_serving(name, self.devices[name].serving_s, seconds)
        self._tell(self.scheduler.finished, name, [item], [seconds])
        if self._unsent:
            self._unsent -= 1
            self._tell(self.scheduler.append, 1, None)


@pytest.mark.parametrize("duplicates", [False, True])
@pytest.mark.parametrize(("slots", "home_first_s"), [(1, 0.0), (1, 4.0), (2, 0.0)])
def test_a_slow_first_call_does_not_idle_a_device(slots, home_first_s, duplicates):
    home, other = Device(0.05, slots, first_s=home_first_s), Device(0.05, slots, first_s=8.0)
    caller = Caller(home=home, other=other, duplicates=duplicates).map(6 * slots, rounds=60)
    assert caller.done_by["other"] >= 170 * slots


@pytest.mark.parametrize(("count", "rounds", "ready_at"), [(6, 100, 3.0), (100, 6, 0.0), (60, 10, 3.0)])
def test_a_first_call_that_loses_to_its_duplicate_still_warms_its_process(count, rounds, ready_at):
    """The caller finishes at most 220 of 600 calls before the other device is warm."""
    caller = Caller(home=Device(0.05), other=Device(0.05, ready_at=ready_at, first_s=8.0), duplicates=True)
    assert caller.map(count, rounds=rounds).done_by["other"] >= 180


@pytest.mark.parametrize(("ready_at", "first_s"), [(70.0, 20.0), (0.0, 100.0), (0.0, 200.0)])
def test_a_device_that_starts_late_or_loads_for_minutes_helps_in_the_end(ready_at, first_s):
    caller = Caller(home=Device(0.5), other=Device(0.5, ready_at=ready_at, first_s=first_s), duplicates=True)
    assert caller.map(20, rounds=70).done_by["other"] >= 100


def test_a_first_call_that_hangs_is_ended_later():
    scheduler = Caller(home=Device(0.05), other=Device(0.05, first_s=1e6), duplicates=True).map(100).scheduler
    assert [(type(effect), effect.peer) for effect in scheduler.tick(scheduler.next_deadline())] == [(Drop, "other")]
    assert scheduler.next_deadline() is None


def test_a_device_is_tried_again_within_one_long_map():
    """It has half of the calls that are left after its first one and a pause of the same length."""
    caller = Caller(home=Device(0.1), other=Device(0.1, first_s=8.0)).map(1000, window=8)
    assert caller.done_by["other"] >= 400


def test_a_device_that_was_busy_for_a_while_is_tried_again():
    caller = Caller(home=Device(0.1), other=Device(1.0)).map(6, rounds=10)
    caller.devices["other"].call_s = 0.1
    assert caller.map(6, rounds=100).done_by["other"] >= 150


def test_trials_of_a_slow_device_cost_little():
    assert Caller(home=Device(0.1), other=Device(3.0)).map(6, rounds=200).now <= 1.1 * 120


@pytest.mark.parametrize("reports_early", [False, True])
@pytest.mark.parametrize(("others", "slots", "score"), [(1, 1, 1.0), (1, 4, 1.0), (1, 1, 1.9), (8, 1, 1.0)])
@pytest.mark.parametrize("window", [4, 64])
def test_a_job_does_not_wait_for_devices_that_are_starting(others, slots, score, reports_early, window):
    late = {f"d{n}": Device(0.4, slots, score, ready_at=80.0, reports_early=reports_early) for n in range(others)}
    assert Caller(**late, home=Device(0.4)).map(30, window=window).now <= 1.05 * 12


def test_a_much_faster_device_is_awaited_only_for_calls_that_may_be_long():
    assert Caller(home=Device(0.4), other=Device(0.1, 4, 4.0, ready_at=80.0)).map(30).now <= 1.05 * 12
    assert Caller(home=Device(400.0), other=Device(100.0, 4, 4.0, ready_at=80.0)).map(3).done_by == {"other": 3}


def test_a_device_takes_part_once_it_has_started():
    """Alone, the caller finishes 10 rounds in those 3 s. The others are shared."""
    caller = Caller(home=Device(0.05), other=Device(0.05, ready_at=3.0)).map(6, rounds=60)
    assert caller.done_by["other"] >= 145 and caller.now <= 1.1 * (3 + 50 * 0.15)


@pytest.mark.parametrize("score", [1.0, 1.1, 1.5])
@pytest.mark.parametrize("count", [1, 2])
def test_work_stays_in_free_slots_at_home(count, score):
    caller = Caller(other=Device(1.0, 2, score), home=Device(1.0, 2)).map(count, rounds=8)
    assert caller.done_by == {"home": 8 * count}


def test_work_leaves_for_a_clearly_faster_device_or_a_free_slot():
    assert Caller(home=Device(4.0), other=Device(1.0, score=4.0)).map(1, rounds=8).done_by == {"other": 8}
    assert Caller(home=Device(1.0, 2), other=Device(1.0, 2)).map(4).done_by == {"home": 2, "other": 2}


@pytest.mark.parametrize("seed", range(20))
def test_every_call_runs_once_in_a_random_mesh(seed):
    choose = random.Random(seed).choice
    devices = {
        name: Device(
            call_s=choose([0.01, 0.3, 2.0]),
            slots=choose([1, 3]),
            score=choose([0.3, 1.0, 4.0]),
            ready_at=choose([0.0, 1.0, 9.0]),
            first_s=choose([0.0, 3.0]),
            reports_early=choose([False, True]),
        )
        for name in (choose(["home", "a"]), "b", "c")
    }
    assert Caller(**devices).map(12, rounds=5, window=choose([1, 3, 64])).done_by.total() == 60


def test_a_result_travels_while_the_next_task_runs():
    """Without the overlap, the other device would need 3 s for each call, and the job 120 s."""
    caller = Caller(home=Device(2.0), other=Device(2.0, return_s=1.0)).map(100)
    assert caller.now < 105


@pytest.mark.parametrize(
    ("home_s", "other_s", "is_used"), [(0.1, 0.1, False), (0.5, 0.1, True), (0.1, 0.5, True)], ids=str
)
def test_a_device_is_not_used_if_serving_it_costs_more_than_its_tasks(home_s, other_s, is_used):
    done = Caller(home=Device(home_s), other=Device(other_s, serving_s=0.2)).map(300).done_by["other"]
    assert done > 40 if is_used else done < 15


@pytest.mark.parametrize(("count", "slots"), [(5, 1), (1, 5)])
def test_many_burdens_neither_stall_a_job_nor_get_its_items(count, slots):
    others = {f"d{number}": Device(0.05, slots, serving_s=0.2) for number in range(count)}
    assert Caller(home=Device(0.1), **others).map(500, rounds=2, window=384).done_by["home"] > 900


def test_a_burden_is_used_again_when_the_files_get_smaller():
    caller = Caller(home=Device(0.1), other=(other := Device(0.1, serving_s=0.2))).map(50)
    other.serving_s = 0.0
    assert caller.map(500).done_by["other"] > 200


def test_burdens_that_have_left_do_not_delay_the_trial_of_another():
    others = {f"d{number}": Device(0.1, serving_s=0.2) for number in range(10)}
    caller = Caller(home=Device(0.1), **others).map(100)
    for name in list(others)[1:]:
        caller.scheduler.peer_left(name, caller.now)
    others["d0"].serving_s = 0.0
    assert caller.map(200).done_by["d0"] > 60


@pytest.mark.parametrize("slots", [1, 4])
def test_first_tasks_do_not_make_a_device_seem_slow_to_later_jobs(slots):
    caller = Caller(home=Device(0.5), other=Device(0.5, slots, first_s=3.0)).map(2 + slots)
    assert caller.done_by["other"]
    assert caller.scheduler.seen().keys() == {"home"}
    assert caller.map(100).scheduler.seen().keys() == {"home", "other"}
