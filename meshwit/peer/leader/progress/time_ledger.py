"""Divides the time of a job into work and losses, from the reports of its workers. Core.

A slot is occupied from when it is free and has an item until the leader has the result. Workers report how long the
task itself took. The rest is start-up before a process's first report of an activity, and later transfer. Only the
leader's clock and durations are used, so the clocks of devices need not agree.
"""

import math
from collections import OrderedDict, defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from meshwit.model.time_account import SECONDS_MAX, DeviceTime, TimeAccount
from meshwit.peer.leader.progress.solo_estimate import BusyTime, Sample, SoloEstimate, StepSamples
from meshwit.peer.protocol.timeline import REPEATED, STARTUP, TRANSFER

ERROR_SHARE_MAX: Final = 0.15
"""An estimate with a larger standard error is withheld: it would too often be off by more than a quarter."""
PHASE_MIN_S: Final = 0.05
"""Shorter losses are counted, but not drawn."""
DEVICES_MAX: Final = 64
"""An account lists the leading device, and those that worked most."""
ALL_STREAMS: Final = -1
"""The streams of one caller count as one step with this number, which is never closed."""
_PROCESSES_MAX: Final = 1024
_REVOCABLE_MAX: Final = 4096
"""A caller repeats a run soon after its reply, so older attempts can be forgotten."""


class TaskTime(NamedTuple):
    """Items of a report that ran one after another.

    Attributes:
        seconds: includes `setup_s` around a program, and the `stalled_s` in which that waited for files.
        key: names a run. If it is reported again, its caller has discarded this attempt.
        serving_s: see `RunTime`.
        overhead_s: a further part of `seconds`, in which they waited for a view or a core.
        core_s: their CPU time, divided by the cores of their device; 0 if it was not measured.
    """

    items: int
    seconds: float
    counts: bool = True
    setup_s: float = 0.0
    stalled_s: float = 0.0
    key: Hashable = None
    serving_s: float = 0.0
    overhead_s: float = 0.0
    core_s: float = 0.0


class ReportOrigin(NamedTuple):
    """Where the items of a report ran.

    Attributes:
        step: identifies the items that are comparable; None for a single call.
        given_at: when they were assigned; None if that is no longer known.
        units: the expected work of each.
    """

    device: str
    worker: int
    slots: int
    activity: str
    step: int | None
    given_at: float | None
    units: float = 1.0


class LostTime(NamedTuple):
    """A loss to draw on the timeline."""

    lane: tuple[str, int]
    begin: float
    length_s: float
    kind: int


@dataclass
class _Device:
    """Its seconds are sums over its slots."""

    slots: int = 1
    work_s: float = 0.0
    overhead_s: float = 0.0
    startup_s: float = 0.0
    slow_first_s: float = 0.0
    transfer_s: float = 0.0
    repeats_s: float = 0.0
    tail_s: float = 0.0
    dropped_at: float = -math.inf
    free_at: dict[int, float] = field(default_factory=dict)
    started: set[tuple[int, str]] = field(default_factory=set)


@dataclass
class _Tail:
    """The end of a step, when no item is left to begin. `ends` has the last result of each device that counted."""

    begin: float = -math.inf
    ends: dict[str, float] = field(default_factory=dict)

    def measure(self, name: str) -> float:
        """Return its length if the device worked until it began. Otherwise that device was passed over."""
        return max(self.ends.values()) - self.begin if self.ends.get(name, -math.inf) > self.begin else 0.0


class TimeLedger:
    """That of one job.

    Args:
        home: the name of the leading device.
        has_own_code: a script or a Python program runs between the tasks, as it would without meshwit.

    Attributes:
        obstacle: why no estimate is possible, whatever the samples say.
    """

    def __init__(self, home: str = "", *, has_own_code: bool = True) -> None:
        self.home, self._has_own_code = home, has_own_code
        self.obstacle = ""
        self._began: float | None = None
        self._earlier_s = 0.0
        self._busy = BusyTime()
        self._devices: defaultdict[str, _Device] = defaultdict(_Device)
        self._steps: defaultdict[int, StepSamples] = defaultdict(StepSamples)
        self._tails: defaultdict[int, _Tail] = defaultdict(_Tail)
        self._revocable: OrderedDict[Hashable, tuple[int, Sample, LostTime]] = OrderedDict()
        self._closed = SoloEstimate()
        self._closed_busy_s = 0.0
        self._repeated_s = 0.0
        """The length of the discarded and retried attempts, which one device might have needed too."""
        self._unsampled_s = 0.0
        """The length of the work of which the leading device did no part."""

    def start(self, now: float, earlier_s: float = 0.0) -> None:
        """Note the start of a leader, after `earlier_s` under others. Further streams of a caller change nothing."""
        if self._began is None:
            self._began, self._earlier_s = now, earlier_s
        if earlier_s:
            self.obstacle = "the job was taken over or resumed"

    def add(self, origin: ReportOrigin, tasks: Sequence[TaskTime], now: float) -> list[LostTime]:
        """Count a report, and return the losses that it reveals."""
        device, lane = self._devices[origin.device], (origin.device, origin.worker)
        device.slots = max(device.slots, origin.slots)
        at = now - sum(task.seconds for task in tasks)
        begin = min(at, _find_ready_time(device, origin, at))
        is_first = _note_process(device, origin, now)
        wait_s = at - begin
        if is_first or origin.device == self.home:
            device.startup_s += wait_s
            phases = [LostTime(lane, begin, wait_s, STARTUP)]
        else:
            device.transfer_s += wait_s
            phases = [LostTime(lane, begin, wait_s, TRANSFER)]
        self._note_busy(origin, begin, now)
        for task in tasks:
            phases += self._revoke(task.key)
            phases += self._add_task(origin, task, at, is_first=is_first)
            if origin.step is not None and task.counts:
                tail = self._tails[origin.step]
                tail.begin, tail.ends[origin.device] = max(tail.begin, begin), now
            at += task.seconds
            begin, is_first = at, False
        return [phase for phase in phases if phase.length_s >= PHASE_MIN_S]

    def add_dropped(self, name: str, slots: int, begin: float, now: float) -> None:
        """Count an attempt that ends without a report: it was overtaken, requeued or skipped, or its device is gone."""
        device = self._devices[name]
        device.slots = max(device.slots, slots)
        device.repeats_s += now - begin
        device.dropped_at = now
        self._busy.add(begin, now)

    def close_step(self, number: int) -> None:
        """Keep only the totals of a step that has ended."""
        if (step := self._steps.pop(number, None)) is None:
            return
        tail = self._tails.pop(number, _Tail())
        for name, samples in step.devices.items():
            self._devices[name].slow_first_s += samples.slow_first_s
            self._devices[name].tail_s += tail.measure(name)
        if step.is_estimated(self.home):
            self._closed_busy_s += step.busy.seconds
        if (estimate := step.estimate(self.home)) is None:
            self._unsampled_s += step.busy.seconds
        else:
            self._closed = SoloEstimate(
                self._closed.extra_s + estimate.extra_s, self._closed.error_s + estimate.error_s
            )

    def account(self, now: float, *, is_complete: bool) -> TimeAccount | None:
        """Return the account so far; None before the first report."""
        if self._began is None or not self._devices:
            return None
        led_s = now - self._began
        alone = (
            self._estimate(led_s if self._has_own_code else self._busy.seconds)
            if is_complete
            else "the job has not completed"
        )
        names = sorted(self._devices, key=lambda name: (name != self.home, -self._devices[name].work_s))
        return TimeAccount(
            elapsed_s=_round(self._earlier_s + led_s),
            home=self.home,
            alone_s=None if isinstance(alone, str) else _round(alone),
            why_no_estimate=alone if isinstance(alone, str) else "",
            outside_s=_round(led_s - self._busy.seconds),
            devices=tuple(map(self._describe, names[:DEVICES_MAX])),
        )

    def _note_busy(self, origin: ReportOrigin, begin: float, now: float) -> None:
        self._busy.add(begin, now)
        if origin.step is None:
            self._unsampled_s += 0.0 if origin.device == self.home else now - begin
            return
        step = self._steps[origin.step]
        step.busy.add(begin, now)
        step.slot_s += now - begin
        if origin.device == self.home:
            step.home_slots = max(step.home_slots, origin.slots)

    def _add_task(self, origin: ReportOrigin, task: TaskTime, at: float, *, is_first: bool) -> list[LostTime]:
        device, lane = self._devices[origin.device], (origin.device, origin.worker)
        work_s = max(0.0, task.seconds - task.setup_s - task.stalled_s)
        device.startup_s += task.setup_s
        device.transfer_s += task.stalled_s
        phases = [
            LostTime(lane, at, task.setup_s, STARTUP),
            LostTime(lane, at + task.setup_s, task.stalled_s, TRANSFER),
        ]
        repeat = LostTime(lane, at + task.seconds - work_s, work_s, REPEATED)
        samples = None if origin.step is None else self._steps[origin.step].devices[origin.device]
        if not task.counts:
            device.repeats_s += work_s
            self._repeated_s += work_s
            return [*phases, repeat]
        device.work_s += work_s
        device.overhead_s += task.overhead_s
        if samples is not None and origin.step is not None:
            sample = Sample(task.items, task.items * origin.units, work_s - task.overhead_s, task.core_s, is_first)
            samples.add(sample)
            self._steps[origin.step].serving_s += task.serving_s
            if task.key is not None:
                self._revocable[task.key] = origin.step, sample, repeat
            if len(self._revocable) > _REVOCABLE_MAX:
                self._revocable.popitem(last=False)
        return phases

    def _revoke(self, key: Hashable) -> list[LostTime]:
        if key not in self._revocable:
            return []
        step, sample, repeat = self._revocable.pop(key)
        name = repeat.lane[0]
        self._steps[step].devices[name].remove(sample)
        self._devices[name].work_s -= repeat.length_s
        self._devices[name].overhead_s -= repeat.length_s - sample.work_s
        self._devices[name].repeats_s += repeat.length_s
        self._repeated_s += sample.work_s
        return [repeat]

    def _estimate(self, elapsed_s: float) -> float | str:
        """Return the seconds on the leading device without meshwit, or why they are unknown."""
        if self.obstacle:
            return self.obstacle
        alone_s, error_s, unsampled_s = elapsed_s + self._closed.extra_s, self._closed.error_s, self._unsampled_s
        for step in self._steps.values():
            if (estimate := step.estimate(self.home)) is None:
                unsampled_s += step.busy.seconds
            else:
                alone_s += estimate.extra_s
                error_s += estimate.error_s
        slots = sum(device.slots for device in self._devices.values())
        uncertain_s = {
            "repeats took a large part of the time, and might do so there too": self._repeated_s / slots,
            "it ran no tasks that compare with those of the other devices": unsampled_s,
            "the tasks are too few for how much their lengths differ": error_s,
            "several steps ran at the same time": max(0.0, self._closed_busy_s - self._busy.seconds),
        }
        is_founded = sum(uncertain_s.values()) <= ERROR_SHARE_MAX * alone_s
        return alone_s if is_founded else max(uncertain_s, key=uncertain_s.__getitem__)

    def _describe(self, name: str) -> DeviceTime:
        device = self._devices[name]
        slow_first_s = device.slow_first_s
        slow_first_s += sum(step.devices[name].slow_first_s for step in self._steps.values() if name in step.devices)
        occupied_s = device.work_s + device.startup_s + device.transfer_s + device.repeats_s
        idle_s = self._busy.seconds - occupied_s / device.slots
        tail_s = device.tail_s + sum(tail.measure(name) for tail in self._tails.values())
        return DeviceTime(
            name=name,
            slots=device.slots,
            work_s=_round((device.work_s - slow_first_s) / device.slots),
            startup_s=_round(device.startup_s / device.slots),
            slow_first_s=_round(slow_first_s / device.slots),
            transfer_s=_round(device.transfer_s / device.slots),
            repeats_s=_round(device.repeats_s / device.slots),
            idle_s=_round(idle_s),
            overhead_s=_round(device.overhead_s / device.slots),
            unused_s=_round(idle_s - tail_s),
        )


def _find_ready_time(device: _Device, origin: ReportOrigin, task_begin: float) -> float:
    """Return since when the items of a report had both a device and a free slot."""
    if origin.given_at is None:
        return task_begin
    ready = max(origin.given_at, device.free_at.get(origin.worker, origin.given_at))
    if len(device.free_at) + (origin.worker not in device.free_at) > origin.slots > 0:
        # Its processes take turns. While as many others as it has slots were busy, this one had to wait.
        others = sorted((end for worker, end in device.free_at.items() if worker != origin.worker), reverse=True)
        ready = max(ready, others[origin.slots - 1])
    return max(ready, device.dropped_at) if device.dropped_at <= task_begin else ready


def _note_process(device: _Device, origin: ReportOrigin, now: float) -> bool:
    """Note that a process is free again. Returns whether this was its first report of the activity."""
    if origin.worker in device.free_at or len(device.free_at) < _PROCESSES_MAX:
        device.free_at[origin.worker] = now
    key = origin.worker, origin.activity
    if key in device.started or len(device.started) >= _PROCESSES_MAX:
        return False
    device.started.add(key)
    return True


def _round(seconds: float) -> float:
    return round(min(max(0.0, seconds), SECONDS_MAX), 3)
