"""A job's steps, from the script's command to its result: open, record, finish. Core.

The dispatcher distributes open steps over the workers. A step that no worker can run fails immediately, regardless
of `OnError`, since no item could succeed.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from meshwit.lang.control import Failure
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.commands import CallCommand, Path, StepCommand
from meshwit.lang.value_sizes import NO_SIZE, ValueSize
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.progress.plan_preview import planned_shares
from meshwit.peer.leader.progress.progress_reporter import ProgressReporter
from meshwit.peer.leader.script.command_results import CommandResults
from meshwit.peer.leader.script.hold_reasons import SKIPPED
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.script.journal_effects import JournalEffects
from meshwit.peer.leader.steps.caller_presence import CallerPresence
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.ineligibility_messages import explain_no_worker
from meshwit.peer.leader.steps.item_estimates import ItemEstimates
from meshwit.peer.leader.steps.step_factory import activities_of, attach_file, call_step, grid_step
from meshwit.peer.leader.steps.step_run import StepOutcomes, StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings


class StepAnswer(msgspec.Struct, frozen=True):
    """The result of the command at a path; with `concludes`, of a Grid step whose item results are recorded."""

    path: Path
    answer: Answer
    concludes: bool = False
    size: ValueSize = NO_SIZE


class JobSteps:
    """Steps of one job.

    Args:
        peer: name of this peer, for messages.
        numbers: gives step numbers, unique within the peer.
        defaults: settings of steps that the script does not set.

    Attributes:
        on_open: may give a new step a gate.
    """

    def __init__(
        self,
        peer: str,
        dispatcher: Dispatcher,
        answers: CommandResults,
        journal_effects: JournalEffects,
        reporter: ProgressReporter,
        numbers: itertools.count[int],
        defaults: StepSettings,
        estimates: ItemEstimates,
        offer: Offer,
    ) -> None:
        self.on_open: Callable[[StepRun], None] = lambda _: None
        self._peer = peer
        self._dispatcher = dispatcher
        self._answers = answers
        self._journal_effects = journal_effects
        self._reporter = reporter
        self._numbers = numbers
        self._defaults = defaults
        self._estimates = estimates
        self._offer = offer
        self._by_path: dict[Path, int] = {}
        self._given_up: list[tuple[StepRun, dict[int, TaskFault]]] = []

    def at(self, path: Path) -> StepRun | None:
        """A command's running step."""
        return self._dispatcher.steps.get(self._by_path.get(path, 0))

    def slots_of(self, path: Path) -> int:
        """Total slots of the peers eligible for a command's step; 0 if it is not running."""
        step = self.at(path)
        if step is None:
            return 0
        return sum(each.slots for each in self._dispatcher.workers.values() if each.name not in step.left_out)

    # --- opening -----------------------------------------------------------------------------------------------

    def open(self, command: CallCommand | StepCommand, now: float) -> StepAnswer | None:
        """Open a command's step; return its result if already finished."""
        step = self._make_step(command)
        step.since = self._journal_effects.since(command.path)
        activities = activities_of(command)
        self._skip(step, now)
        self.on_open(step)
        eligible = self._dispatcher.eligible(step, activities)
        if not eligible and isinstance(command, CallCommand) and command.call.activity.only_reads_file:
            attach_file(step, command, self._offer)  # the call is recorded alike wherever it runs
            eligible = self._dispatcher.eligible(step, activities)
        if not (eligible or step.ended or self._dispatcher.may_get_workers(step, activities)):
            workers = self._dispatcher.workers.values()
            if not self._may_park(step):
                return self._failure_result(
                    step, explain_no_worker(workers, activities, step.settings.requires, step.left_out)
                )
            step.park_rest()
        if not step.single:
            self._reporter.began(step, command.span, dict(planned_shares(eligible, step.activity)), now)
            self._report_given_up(step, now)
        self._by_path[step.path] = step.number
        self._pace(step, now)
        self._dispatcher.open(step, activities, eligible, now)
        self._pace(step, now)  # now for the slots of its workers
        return self._end(step, now) if step.ended else None

    def _may_park(self, step: StepRun) -> bool:
        """Whether items that no device here can run wait for the submitter's."""
        return step.parks_failures or self._dispatcher.caller is CallerPresence.ABSENT

    def _pace(self, step: StepRun, now: float) -> None:
        if step.gate is None or step.ended:
            return
        self._dispatcher.apply_effects(step, step.gate.advance(step.slots, now, has_parked=bool(step.parked)), now)
        if (halt := step.gate.pace.find_halt(step.scheduler.assignments.unsettled)) is None:
            return
        item, error = halt
        if error:
            step.fault = item, TaskFault("raised", error)
        else:
            self.learned(step, range(step.total), [None] * step.total, now)

    def _make_step(self, command: CallCommand | StepCommand) -> StepRun:
        if isinstance(command, CallCommand):
            return call_step(command, next(self._numbers), self._defaults)
        recorded, recovered = self._answers.take_results(command)
        step = grid_step(command, next(self._numbers), self._defaults, self._estimates, recorded | recovered)
        self._answers.record_recovered(step, list(recovered))
        self._credit_devices(step, [*recorded, *recovered])
        return step

    def _credit_devices(self, step: StepRun, items: Sequence[int]) -> None:
        """Count results from before this leader for the devices that computed them."""
        step.earlier = self._answers.journal.devices.get(step.path, {})
        step.earlier_by.update(step.earlier[item][0] for item in items if item in step.earlier)

    def _skip(self, step: StepRun, now: float) -> None:
        """Fail the items that a person decided to skip."""
        skipped = [item for item in self._answers.journal.skipped(step.path) if 0 <= item < step.total]
        if skipped and step.settings.once:
            step.fail(skipped, SKIPPED, now)
            for item in skipped:
                self._reporter.item_failed(step, item, SKIPPED, "", now, retried=False)

    def _report_given_up(self, step: StepRun, now: float) -> None:
        """Report items abandoned by earlier leaders, for newer followers."""
        for item, reason in self._answers.journal.given_up(step.path).items():
            if 0 <= item < step.total and step.settled(item) and step.values[item] is None:
                step.failed += 1
                fault = TaskFault("given up", reason)
                self._reporter.item_failed(step, item, fault, "", now, retried=False, repeated=True)

    # --- outcomes of items -------------------------------------------------------------------------------------

    def recorded(
        self, step: StepRun, recorded: StepOutcomes, faults: dict[int, TaskFault], peer: PeerId, name: str, now: float
    ) -> None:
        """Handle outcomes that a step has recorded from a peer of that name; `faults` by item."""
        if not step.single:
            self._answers.record_results(step, recorded.fresh, peer)
            self._answers.record_given_up(step, {item: faults[item] for item in recorded.final}, peer)
        for item in (*recorded.retried, *recorded.final):
            self._reporter.item_failed(step, item, faults[item], name, now, retried=item in recorded.retried)
        if not step.single:
            self._reporter.finished(step, recorded.fresh, now)
            self._reporter.schedule_report(now)
        if not step.ended:
            self._dispatcher.apply_effects(step, recorded.effects, now)
            self._dispatcher.replace_resting(step, now)
            if self._dispatcher.bar(step, recorded.barred, now):
                self._reporter.report_excluded(step, now)

    def learned(self, step: StepRun, numbers: Sequence[int], values: Sequence[Any], now: float) -> None:
        """Take results of a Grid step that a worker kept or another leader recorded."""
        fresh, effects = step.learned(numbers, values, now)
        self._credit_devices(step, fresh)
        self._answers.record_results(step, fresh, PeerId(""))
        self._dispatcher.apply_effects(step, effects, now)
        self._reporter.finished(step, fresh, now)
        self._reporter.schedule_report(now)

    def give_up(self, step: StepRun, faults: dict[int, TaskFault]) -> None:
        """Note items that were given up with a lost peer, for the next `take_ended`."""
        self._given_up.append((step, faults))

    # --- ending ------------------------------------------------------------------------------------------------

    def take_ended(self, now: float) -> Iterator[StepAnswer]:
        """Close finished steps and yield their results."""
        while self._given_up:
            step, faults = self._given_up.pop()
            if step.number in self._dispatcher.steps:
                self._answers.record_given_up(step, faults, PeerId(""))
                for item, fault in faults.items():
                    self._reporter.item_failed(step, item, fault, "", now, retried=False)
        for step in self._dispatcher.steps.values():
            if step.gate is not None:
                self._pace(step, now)
        for step in [step for step in self._dispatcher.steps.values() if step.ended or not step.has_members]:
            if step.ended:
                yield self._end(step, now)
            elif step.number in self._dispatcher.steps and (failed := self._fail_if_hopeless(step)) is not None:
                yield failed

    def _end(self, step: StepRun, now: float) -> StepAnswer:
        self._reporter.progress(step, now)
        if step.fault is not None:
            number, fault = step.fault
            answer = Answer(failure=step.failure(number, fault, self._peer))
        else:
            answer = Answer(step.values[0] if step.single else step.values)
        self.close(step, cancel=step.fault is not None)
        return StepAnswer(step.path, answer, concludes=not step.single, size=NO_SIZE if step.fault else step.size)

    def refused(self, number: int, peer: PeerId, reason: str, now: float) -> StepAnswer | None:
        """Take a step from a worker that refuses it; return the step's failure if no other can run it."""
        step = self._dispatcher.steps.get(number)
        if step is None or not self._dispatcher.refused(number, peer, reason, now):
            return None
        self._reporter.report_excluded(step, now)
        return self._fail_if_hopeless(step)

    def _fail_if_hopeless(self, step: StepRun) -> StepAnswer | None:
        if step.ended or not (reason := self._dispatcher.why_unrunnable(step)):
            return None
        if self._may_park(step):
            step.park_rest()
            return None
        self.close(step, cancel=True)
        return self._failure_result(step, reason)

    def _failure_result(self, step: StepRun, message: str) -> StepAnswer:
        return StepAnswer(step.path, Answer(failure=Failure(message, step.span, step.activity, peer=self._peer)))

    def close(self, step: StepRun, *, cancel: bool) -> None:
        """Drop a step, and notify its workers; with `cancel` they kill its tasks."""
        del self._by_path[step.path]
        self._reporter.over(step)
        self._dispatcher.close(step, cancel=cancel)

    def close_all(self) -> None:
        """Cancel all steps."""
        for step in list(self._dispatcher.steps.values()):
            self.close(step, cancel=True)

    def forget_all(self) -> None:
        """Drop all steps silently: another peer leads them now."""
        self._dispatcher.steps.clear()
        self._by_path.clear()

    def check(self) -> None:
        """Assert the invariants."""
        for step in self._dispatcher.steps.values():
            step.check()
            assert self._by_path[step.path] == step.number
