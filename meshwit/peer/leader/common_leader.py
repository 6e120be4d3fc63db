"""Common part of the leaders of jobs and of streams: reports of workers, pausing, events. Core.

Reports pass through here to the dispatcher. A report about items counts only if its sender was ever given some of that
step; the dispatcher and its schedulers ignore the other reports of peers that are not workers of the step.
"""

import abc
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from meshwit import events
from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.attempts.verdicts import confines_job
from meshwit.lang.argument_formatting import FRAME_LABELS
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path
from meshwit.lang.value_sizes import NO_SIZE, ValueSize
from meshwit.model.activity_warnings import LOG_CODE, LOST_CODE, WARNINGS_MAX
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.joined_output import split_streams
from meshwit.model.time_account import TimeAccount
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.leader.effects import BlameDevice, Effect, EmitEvent
from meshwit.peer.leader.items.item_log import ItemLog
from meshwit.peer.leader.progress.reported_times import RunTime, find_origin, list_attempts, list_task_times
from meshwit.peer.leader.progress.time_ledger import ReportOrigin, TimeLedger
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.script.journal_effects import JournalEffects
from meshwit.peer.leader.steps.caller_presence import CallerPresence, defer_to_caller
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.step_run import StepOutcomes, StepRun
from meshwit.peer.leader.verification.verifier import ResultVerifier
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.items import ItemAction, ItemView
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.stream_needs import SKIPPED_BY
from meshwit.peer.protocol.tasks import PrintedLines, TaskResults
from meshwit.peer.sched.assignments import GivenBatch
from meshwit.peer.sched.learning import NO_COSTS, TaskCosts
from meshwit.peer.sched.peer_costs import Stall

LATE_S = 0.5
LOST_NAMED_MAX = 10
"""A job names this many lost devices. A large mesh loses some all the time."""


class Leader(abc.ABC):
    """Leads one job or stream.

    Args:
        workers: peers that may work for it; more may join.
        peer: name of this peer, for messages.
        owners: the controller of each activity here, by the activity's name.
        replicated: the job outlives this leader, so what becomes known is handed out for recording.

    Attributes:
        state: RUNNING until there is an outcome.
        failure: why it failed.
        paused: no tasks are started.
        trace: the messages that `Trace` wrote.
        stepped_down: another peer leads now, and there are no effects any more.
        journal_effects: hands out what is to be recorded.
        items: lists its items for people.
        ledger: accounts for the time of a script, of `each` or of Python calls.
        times: the final account of a script.
        timeline_offset_s: how long after the first stream of its caller this one has started.
    """

    def __init__(
        self,
        *,
        workers: Iterable[WorkerPeer],
        peer: str,
        owners: Mapping[str, ControllerVersion] | None,
        replicated: bool = False,
    ) -> None:
        self.state = JobState.RUNNING
        self.failure: Failure | None = None
        self.paused = False
        self.trace: list[str] = []
        self.stepped_down = False
        self._unanswered = NO_SIZE
        """Size of results not yet delivered to a script: from running steps, and partial ones from failed steps."""
        self._peer = peer
        self.timeline: Timeline | None = None
        self.timeline_offset_s = 0.0
        self.ledger: TimeLedger | None = None
        self.times: TimeAccount | None = None
        self._started = 0.0
        self._effects: list[Effect] = []
        self.journal_effects = JournalEffects(self._effects, on=replicated)
        self._dispatcher = Dispatcher(self._effects, owners or {}, self.journal_effects, self._abandon)
        self.parameters: dict[str, str] = {}
        self.items = ItemLog()
        self._dispatcher.on_open = lambda step: self.items.open(step, self.names, self.parameters.get(FRAME_LABELS, ""))
        self._dispatcher.on_close = self._close_step
        self._dispatcher.on_lost = self._report_lost
        self._dispatcher.on_lost_claims = self._report_lost_claims
        self._reported_lost: set[PeerId] = set()
        self.verifier = ResultVerifier(self._dispatcher, self._effects, self.elapsed)
        for worker in workers:
            self._dispatcher.joined(worker, 0.0)

    # --- reports of workers ------------------------------------------------------------------------------------

    def worker_joined(self, worker: WorkerPeer, now: float) -> list[Effect]:
        """Add a worker, or update what it can do."""
        is_reported = bool(worker.lender or worker.builds)  # their owners can act on the reason
        steps = [step for step in self._dispatcher.steps.values() if not step.single] if is_reported else []
        before = [step.left_out.get(worker.name) for step in steps]
        self._dispatcher.joined(worker, now)
        for step, known in zip(steps, before, strict=True):
            if (reason := step.left_out.get(worker.name)) and reason != known:
                self._notify(events.PeersLeftOut(step.activity, {worker.name: reason}, at=self.elapsed(now)))
        return self._advance(now)

    def worker_left(self, peer: PeerId, now: float) -> list[Effect]:
        """Remove a worker that is gone."""
        if self.timeline is not None and self.leads:
            self.timeline.mark(self.elapsed(now) + self.timeline_offset_s, f"{self._name_of(peer)} is gone")
        for step in self._dispatcher.steps.values():
            batches = step.scheduler.assignments.batches.values()
            self._count_dropped([batch for batch in batches if batch.owner.peer == peer], now)
        self._dispatcher.left(peer, now)
        return self._advance(now)

    def _report_lost(self, step: StepRun, peer: PeerId, now: float) -> None:
        if peer not in self._reported_lost and len(self._reported_lost) < LOST_NAMED_MAX:
            self._reported_lost.add(peer)
            text, at = f"{self._name_of(peer)} was lost, so its unfinished tasks start again\n", self.elapsed(now)
            self._notify(events.Printed(step.activity, None, -1, text, stderr=True, code=LOST_CODE, at=at))

    def _report_lost_claims(self, step: StepRun, items: list[int], now: float) -> None:
        names = [self.items.find_name(step, item) or step.item_text(item) for item in items]
        text = f"these had connected to another program on a lost device, and start again: {', '.join(names)}\n"
        self._notify(events.Printed(step.activity, None, -1, text, stderr=True, code=LOST_CODE, at=self.elapsed(now)))

    def search_ended(self, step: int, had_candidates: bool, now: float) -> list[Effect]:
        """Handle the result of `FindWorkers`."""
        self._dispatcher.demand.round_ended(step, had_candidates=had_candidates, now=now)
        return self._advance(now)

    def heard(self, peer: PeerId, now: float) -> list[Effect]:
        """Note a worker's sign of life."""
        self._dispatcher.heard(peer, now)
        return self._advance(now)

    def excuse_silence(self, due: float, now: float) -> None:
        """Count all workers as heard if a tick comes late: this process was busy, and their heartbeats are unread."""
        if now > due + LATE_S:
            for peer in list(self._dispatcher.workers):
                self._dispatcher.heard(peer, now)

    def granted(self, step: int, peer: PeerId, slots: int, now: float) -> list[Effect]:
        """Update the slots that a worker grants to a step."""
        self._dispatcher.granted(step, peer, slots, now)
        return self._advance(now)

    def begun(self, step: int, peer: PeerId, batches: Iterable[int], now: float) -> list[Effect]:
        """Note that a worker began batches."""
        self._dispatcher.begun(step, peer, batches, now)
        return self._advance(now)

    def given_back(self, step: int, peer: PeerId, items: Sequence[int], now: float) -> list[Effect]:
        """Take back items that a worker had not begun."""
        if self._assigned_step(step, peer) is None:
            return []
        self._dispatcher.given_back(step, peer, items, now)
        return self._advance(now)

    def stalled(self, number: int, peer: PeerId, item: int, stall: Stall, now: float) -> list[Effect]:
        """Handle the report that a running item waits for files. `is_recalled` then says whether it may go on."""
        if (step := self._assigned_step(number, peer)) is None or self.is_recalled(number, peer, item):
            return []
        attempts = list_attempts(step, [item]) if step.scheduler.assignments.is_held_by(item, peer) else []
        if (effects := step.scheduler.stalled(peer, item, stall, now)) is None:
            return []
        if peer not in step.recalled:  # its side effects may happen twice
            text, name = "a run waited for files, so it starts again on another device\n", self._name_of(peer)
            self._notify(events.Printed(step.activity, None, -1, text, name, stderr=True, at=self.elapsed(now)))
        step.recalled.setdefault(peer, set()).add(item)
        self._count_dropped(attempts, now)
        self._dispatcher.apply_effects(step, effects, now)
        return self._advance(now)

    def is_recalled(self, step: int, peer: PeerId, item: int) -> bool:
        """True if a peer's attempt at an item must end, because another peer starts it again."""
        running = self._assigned_step(step, peer)
        return running is not None and item in running.recalled.get(peer, ())

    def take_void(self, step: int, peer: PeerId, items: Sequence[int], faults: Mapping[int, TaskFault]) -> set[int]:
        """Return those items of a report whose attempts were recalled or overtaken, so that their outcomes are void."""
        if (running := self._assigned_step(step, peer)) is None:
            return set()
        stopped = ((item, fault.discard) for item, fault in faults.items() if not fault.has_connected)
        found = {item for item, discard in stopped if discard and discard.reason is DiscardReason.OVERTAKEN}
        if claims := running.scheduler.assignments.claims:
            found.update(item for item in items if item in claims and claims[item].owner.peer != peer)
        if recalled := running.recalled.get(peer):
            found |= recalled.intersection(items)
            recalled -= found
        return found

    # --- connections -------------------------------------------------------------------------------------------

    def unguarded(self, step: int, peer: PeerId, now: float) -> list[Effect]:
        """Note that a task of a step may connect unnoticed on a worker."""
        if (running := self._assigned_step(step, peer)) is not None and not running.settings.duplicates:
            running.scheduler.note_unguarded(peer)
        return []

    def has_home(self, step: int) -> bool:
        """True if the caller's device runs items of a step."""
        return step in self._dispatcher.steps and self._dispatcher.steps[step].has_home

    def claim(self, step: int, peer: PeerId, batch: int, item: int, now: float) -> list[Effect]:
        """Handle an attempt that is about to connect. `has_claim` then says whether it may."""
        if (running := self._assigned_step(step, peer)) is not None and not running.settings.duplicates:
            self._dispatcher.apply_effects(running, running.scheduler.claim(peer, batch, item, now), now)
        return self._advance(now)

    def has_claim(self, step: int, peer: PeerId, batch: int | None, item: int) -> bool:
        """True if the attempt of a batch, or with None any attempt on a peer, may connect."""
        if not self.leads or (running := self._assigned_step(step, peer)) is None:
            return False
        claimant = running.scheduler.assignments.claims.get(item)
        is_claimant = claimant is not None and claimant.owner.peer == peer and batch in (None, claimant.number)
        return is_claimant or (running.settings.duplicates and batch is not None)

    def confine(self, number: int, cause: Discard, now: float) -> list[Effect]:
        """Let a step go on only on the caller's device, or else one task at a time."""
        if (step := self._dispatcher.steps.get(number)) is not None:
            self._confine(step, cause, now)
        return self._advance(now)

    def _confine(self, step: StepRun, cause: Discard, now: float) -> None:
        is_shared = cause.reason in (DiscardReason.SHARED, DiscardReason.CONFLICT)
        # With commands, it is for `RepeatPolicy` to send further runs home.
        is_needed = not step.settings.runs_programs if step.has_home else is_shared
        if is_needed and not step.is_confined:
            step.is_confined = True
            how = "run on the caller's device" if step.has_home else "take turns"
            text = f"further tasks {how}, because one {one_line(cause.detail, 400)}\n"
            self._notify(events.Printed(step.activity, None, -1, text, stderr=True, at=self.elapsed(now)))
            self._dispatcher.update_slots(step, now)

    def retire(self, number: int, reasons: Mapping[PeerId, str], now: float) -> list[Effect]:
        """Take a step from unfit workers, once their connected tasks have ended. Call it after each report."""
        effects: list[Effect] = []
        if (step := self._dispatcher.steps.get(number)) is None:
            return effects
        step.retiring.update(reasons)
        for peer in [peer for peer in step.retiring if not step.scheduler.assignments.list_claimed(peer)]:
            effects += self.refused(number, peer, step.retiring.pop(peer), now)
        if reasons and number in self._dispatcher.steps:
            self._dispatcher.update_slots(step, now)
        return effects + self._take_effects()

    # --- output and results ------------------------------------------------------------------------------------

    def printed(self, peer: PeerId, lines: PrintedLines, now: float) -> list[Effect]:
        """Report lines of a task that still runs."""
        step = self._assigned_step(lines.step, peer)
        if step is not None:
            self._emit_output(step, peer, lines.item, lines.worker, lines.text, now, early=True)
        return self._take_effects()

    def take_notes(self, peer: PeerId, report: TaskResults, now: float) -> list[Effect]:
        """Handle the warnings in a worker's report; call before `results`."""
        step = self._assigned_step(report.step, peer)
        if step is None:
            return []
        for item, warnings in report.warnings.items():
            for warning in warnings[:WARNINGS_MAX]:
                if warning.code == LOG_CODE:
                    self.items.printed(step, item, f"{warning}\n")
                self._notify(
                    events.Printed(
                        at=self.elapsed(now),
                        activity=step.activity,
                        item=None if step.single else item,
                        worker=report.worker,
                        text=step.with_file_names(f"{warning}\n", item),
                        peer=self._name_of(peer),
                        code=warning.code,
                        location=step.with_file_names(warning.location, item),
                    )
                )
        return self._take_effects()

    def _emit_output(
        self, step: StepRun, peer: PeerId, item: int, worker: int, output: str, now: float, *, early: bool = False
    ) -> None:
        for text, stderr in zip(split_streams(output), (False, True), strict=True):
            if text:
                self.items.printed(step, item, text)
                self._notify(
                    events.Printed(
                        at=self.elapsed(now),
                        activity=step.activity,
                        item=None if step.single else item,
                        worker=worker,
                        text=step.with_file_names(text, item),
                        peer=self._name_of(peer),
                        early=early,
                        stderr=stderr,
                    )
                )

    def results(
        self,
        number: int,
        peer: PeerId,
        numbers: Sequence[int],
        values: Sequence[Any],
        seconds: Sequence[float],
        faults: dict[int, TaskFault],
        outputs: dict[int, str],
        worker: int,
        now: float,
        size: ValueSize = NO_SIZE,
        runs: Mapping[int, RunTime] | None = None,
    ) -> list[Effect]:
        """Record outcomes of items of a step: for each number a value (None if it failed) and a duration.

        Args:
            faults: by item number, as are `outputs`, which hold what the items printed.
            worker: the worker process that ran them.
            size: of the values.
            runs: the durations of programs, by item number.
        """
        step = self._assigned_step(number, peer)
        if step is None:
            return []
        name = self._name_of(peer)
        origin = self._find_origin(step, peer, worker, numbers[0]) if self.ledger and numbers else None
        for item, output in outputs.items():
            self._emit_output(step, peer, item, worker, output, now)
        faults = self._screen(peer, numbers, values, faults)
        faults = {item: msgspec.structs.replace(fault, peer=fault.peer or name) for item, fault in faults.items()}
        for fault in faults.values():
            if fault.has_connected and fault.discard and confines_job(fault.discard):
                self._confine(step, fault.discard, now)
        if faults and step.single and not step.settings.once:
            self._dispatcher.add_fallback_peer(step, peer, now)
        if step.scheduler.assignments.duplicates:
            attempts = list_attempts(step, (item for item in numbers if item not in faults))
            self._count_dropped([batch for batch in attempts if batch.owner.peer != peer and batch.left == 1], now)
        costs = _sum_costs(numbers, seconds, faults, runs) if runs else NO_COSTS
        recorded = step.record(peer, numbers, values, seconds, faults, now, costs)
        if len(recorded.fresh) + len(faults) == len(numbers):  # otherwise some are duplicates, which are dropped
            step.size = step.size.plus(size)
            self._unanswered = self._unanswered.plus(size)
        if self.timeline is not None and numbers and peer not in step.lenders:
            useful = numbers if recorded.fresh is numbers else {*recorded.fresh, *recorded.retried, *recorded.final}
            shown = self._renumber(numbers)
            useful = shown if useful is numbers else set(self._renumber(list(useful)))
            at = self.elapsed(now) + self.timeline_offset_s
            self.timeline.ran((name, worker), step.activity, shown, seconds, useful, set(self._renumber([*faults])), at)
        if origin is not None:
            counted = [*recorded.fresh, *recorded.final] if recorded.final else recorded.fresh
            self._count_time(step, origin, numbers, seconds, counted, runs or {}, now)
        self.items.finished(step, recorded.fresh, name, numbers, seconds)
        self._effects += [BlameDevice(other, step.activity, error) for other, error in recorded.barred.items()]
        if recorded.final:
            final = {item: faults[item] for item in recorded.final}
            self.items.failed(step, final, dict(zip(numbers, seconds, strict=False)))
        self._on_recorded(step, recorded, faults, peer, now)
        return self._advance(now)

    def _count_time(
        self,
        step: StepRun,
        origin: ReportOrigin,
        numbers: Sequence[int],
        seconds: Sequence[float],
        counted: Collection[int],
        runs: Mapping[int, RunTime],
        now: float,
    ) -> None:
        assert self.ledger is not None
        if origin.given_at is None and not counted:  # it was counted when it was dropped
            return
        if step.lenders:
            self.ledger.obstacle = "borrowed results arrive only after their verification"
        elif step.settings.resources.tasks_per_slot > 1:
            self.ledger.obstacle = "several runs shared each slot"
        tasks = list_task_times(
            numbers, seconds, counted, runs, partial(self.items.find_label, step), self.elapsed(now)
        )
        for lane, begin, length_s, kind in self.ledger.add(origin, tasks, now):
            if self.timeline is not None:
                self.timeline.add_phase(lane, self.elapsed(begin) + self.timeline_offset_s, length_s, kind)

    def _count_dropped(self, batches: Iterable[GivenBatch], now: float) -> None:
        for batch in batches:
            if self.ledger is not None and batch.started:
                self.ledger.add_dropped(self._name_of(batch.owner.peer), batch.owner.slots, batch.since, now)

    def _close_step(self, step: StepRun) -> None:
        self.items.close(step)
        if self.ledger is not None:
            self.ledger.close_step(step.number)

    def runs_programs(self, step: int) -> bool:
        """Whether the values of a running step hold the replies of programs."""
        return step in self._dispatcher.steps and self._dispatcher.steps[step].settings.runs_programs

    def borrowing_step(self, step: int, peer: PeerId) -> StepRun | None:
        """A running step that lenders have joined, if the peer was given items of it."""
        running = self._assigned_step(step, peer)
        return running if running is not None and running.lenders else None

    def party_blocked(self, party: str, now: float) -> list[Effect]:
        """Discard the held results of a party that a person or another job has blocked."""
        self.verifier.reject(party, "was blocked during the job", now, blocked=True)
        return self._advance(now)

    def _verify(self, now: float) -> None:
        self.verifier.advance(now)
        if self.verifier.failure and self.leads:
            self._end_with(Failure(self.verifier.failure), now)

    def worker_died(self, step: int, peer: PeerId, worker: int, cause: str, now: float) -> list[Effect]:
        """Notify watchers that a worker process died; its tasks are reported separately."""
        if self._assigned_step(step, peer) is not None:
            name = self._name_of(peer)
            self._notify(events.WorkerDied(at=self.elapsed(now), worker=worker, cause=cause, peer=name))
        return self._take_effects()

    def set_caller(self, presence: CallerPresence) -> None:
        """Treat the items as Python calls; call before `start`."""
        self._dispatcher.caller = presence

    def is_only_at(self, step: int, peer: PeerId, item: int) -> bool:
        """True if a peer's result for an item will count, and no second copy has started."""
        running = self._assigned_step(step, peer)
        return running is not None and running.scheduler.assignments.is_only_at(item, peer)

    def given(self, path: Path, peer: PeerId) -> bool:
        """True if the step at a path runs, and the peer was ever given items of it."""
        return any(step.path == path and peer in step.given_to for step in self._dispatcher.steps.values())

    def _assigned_step(self, step: int, peer: PeerId) -> StepRun | None:
        """The step, if it runs and the peer was ever given items of it."""
        running = self._dispatcher.steps.get(step)
        return running if running is not None and peer in running.given_to else None

    # --- steering ----------------------------------------------------------------------------------------------

    def steer_item(self, number: int, item: ItemView, action: ItemAction, by: str, now: float) -> list[Effect]:
        """Requeue or skip an item of a step for the named device, if that is still possible."""
        step = self._dispatcher.steps.get(number)
        found = self.items.find(item.number, item.step, action, now)
        if step is None or not any(other.step == number and not other.refusal for other in found):
            return []
        self._count_dropped(list_attempts(step, [item.index]), now)
        if action == "skip":
            fault = TaskFault("skipped", SKIPPED_BY + by, peer=item.device)
            effects = step.fail([item.index], fault, now)
            self.items.failed(step, {item.index: fault}, {} if item.seconds is None else {item.index: item.seconds})
            self._on_recorded(step, StepOutcomes([], [], [item.index], effects), {item.index: fault}, PeerId(""), now)
        else:
            self._dispatcher.apply_effects(step, step.scheduler.requeue(item.index, step.lenders.keys(), now), now)
            text = f"requeued by {by}\n"
            index = None if step.single else item.index
            self._notify(events.Printed(step.activity, index, -1, text, item.device, stderr=True, at=self.elapsed(now)))
        return self._advance(now)

    def _abandon(self, step: StepRun, faults: dict[int, TaskFault]) -> None:
        self.items.failed(step, faults, {})
        self._give_up(step, faults)

    def pause(self, now: float) -> list[Effect]:
        """Start no new tasks until `resume`; running ones end."""
        if self.leads and not self.paused:
            self.paused = True
            self._dispatcher.pause(True, now)
            self._notify(events.Paused(at=self.elapsed(now)))
        return self._take_effects()

    def begin_paused(self, now: float) -> None:
        """Hold tasks back from the start, for a job that was paused under the leader before.

        To be called before `start`. The script runs as far as it had come; tasks start after `pause` and `resume`.
        """
        self._dispatcher.pause(True, now)

    def resume(self, now: float) -> list[Effect]:
        """Start tasks again."""
        if self.leads and self.paused:
            self.paused = False
            self._dispatcher.pause(False, now)
            self._notify(events.Resumed(at=self.elapsed(now)))
        return self._advance(now)

    def cancel(self, now: float) -> list[Effect]:
        """End now: running tasks are killed, and no further outcomes are delivered."""
        if self.leads:
            self._end(JobState.CANCELLED, events.Cancelled(at=self.elapsed(now)))
        return self._take_effects()

    def fail(self, reason: str, now: float) -> list[Effect]:
        """Stop like `cancel`, because the device cannot continue."""
        if self.leads:
            self._end_with(Failure(reason), now)
        return self._take_effects()

    def hold(self, reason: str, now: float) -> list[Effect]:
        """Stop a job until its submitter continues it."""
        if self.leads:
            self.failure = Failure(reason)
            self._end(JobState.HELD, events.JobHeld(at=self.elapsed(now), failure=self.failure))
        return self._take_effects()

    def _end_with(self, failure: Failure, now: float) -> None:
        self.failure = failure
        self._end(JobState.FAILED, events.JobFailed(at=self.elapsed(now), failure=failure))

    @property
    def leads(self) -> bool:
        """True while the job runs and this leader has not stepped down."""
        return self.state is JobState.RUNNING and not self.stepped_down

    @property
    def names(self) -> Mapping[PeerId, str]:
        """Names of all peers that ever joined."""
        return self._dispatcher.names

    def why_waiting(self) -> str:
        """Completes "waiting" if a step has no peer that takes work; else empty."""
        return "" if self.paused else self._dispatcher.why_waiting()

    def elapsed(self, now: float) -> float:
        """Seconds since the job started."""
        return now - self._started

    # --- what jobs and streams do differently ------------------------------------------------------------------

    def _renumber(self, items: Sequence[int]) -> Sequence[int]:
        """Return the numbers under which the timeline shows these items."""
        return items

    def _find_origin(self, step: StepRun, peer: PeerId, worker: int, item: int) -> ReportOrigin | None:
        """Describe a report for the ledger; None if it does not belong there."""
        return find_origin(step, peer, self._name_of(peer), worker, item)

    def _screen(
        self, peer: PeerId, numbers: Sequence[int], values: Sequence[Any], faults: dict[int, TaskFault]
    ) -> dict[int, TaskFault]:
        """The failures of a report, including the items whose values must not be accepted from this peer."""
        if self._dispatcher.caller is CallerPresence.ABSENT:
            return {item: defer_to_caller(fault) for item, fault in faults.items()}
        return faults

    @abc.abstractmethod
    def refused(self, step: int, peer: PeerId, reason: str, now: float) -> list[Effect]:
        """Handle a worker that refuses a step."""

    @abc.abstractmethod
    def _advance(self, now: float) -> list[Effect]:
        """Go on after a report, and return all effects."""

    @abc.abstractmethod
    def _on_recorded(
        self, step: StepRun, recorded: StepOutcomes, faults: dict[int, TaskFault], peer: PeerId, now: float
    ) -> None:
        """Handle outcomes that a step has recorded; `faults` by item."""

    @abc.abstractmethod
    def _give_up(self, step: StepRun, faults: dict[int, TaskFault]) -> None:
        """Handle items that the dispatcher gave up with a lost peer; `faults` by item."""

    @abc.abstractmethod
    def _end(self, state: JobState, event: events.JobEvent) -> None:
        """Finish in a state, and send watchers the event."""

    # --- events ------------------------------------------------------------------------------------------------

    def _report_started(self, job: str, now: float, elapsed: float = 0.0) -> None:
        self._started = now - elapsed
        if self.ledger is not None:
            self.ledger.start(now, elapsed)
        if self.timeline is not None and elapsed:
            self.timeline.mark_takeover(elapsed)
        slots = sum(worker.slots for worker in self._dispatcher.workers.values())
        self._notify(events.JobStarted(at=self.elapsed(now), job=job, workers=slots))

    def _notify(self, event: events.JobEvent) -> None:
        self.items.note_event(event)
        self._effects.append(EmitEvent(event))

    def _name_of(self, peer: PeerId) -> str:
        return self.names.get(peer, peer)

    def _take_effects(self) -> list[Effect]:
        """All effects since the last call; none after stepping down."""
        effects = [] if self.stepped_down else self._effects[:]
        self._effects.clear()
        return effects


def _sum_costs(
    numbers: Sequence[int], seconds: Sequence[float], faults: Mapping[int, TaskFault], runs: Mapping[int, RunTime]
) -> TaskCosts:
    """Add up the costs of the runs that have not failed. A worker's figures may be anything."""
    pairs = zip(numbers, seconds, strict=False)
    counted = [(runs[number], task_s) for number, task_s in pairs if number in runs and number not in faults]
    stalled_s = sum(max(0.0, min(task_s, run.stalled_s)) for run, task_s in counted)
    return TaskCosts(stalled_s, sum(run.serving_s for run, _ in counted))
