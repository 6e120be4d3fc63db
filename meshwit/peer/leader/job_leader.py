"""Job leader: drives a job from its first statement to its outcome. Core.

It runs the interpreter, resolves commands from the journal where possible, turns the rest into steps for the
dispatcher to distribute, and emits events. It makes no decisions about processes.
"""

import heapq
import itertools
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from meshwit import events
from meshwit.lang import compiled_script as ir
from meshwit.lang.argument_formatting import format_all_arguments, format_arguments
from meshwit.lang.check.job_analysis import may_update_files
from meshwit.lang.control import Failure
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits
from meshwit.lang.runtime.commands import (
    CallCommand,
    ItemFailure,
    Path,
    Request,
    ScriptCommand,
    SleepCommand,
    StepCommand,
    Tracing,
    Withdrawal,
)
from meshwit.lang.runtime.forwarded_results import decode_or_null
from meshwit.lang.runtime.interpreter import Interpreter, InterpreterState
from meshwit.lang.runtime.job_tasks import FALLBACK_CODE
from meshwit.lang.value_text import short_text
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.effects import Effect, JobEnded, RunInline
from meshwit.peer.leader.file_sending import TaskFolder
from meshwit.peer.leader.progress.progress_reporter import ProgressReporter
from meshwit.peer.leader.progress.time_ledger import TimeLedger
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.script.command_results import CommandResults
from meshwit.peer.leader.script.file_summary import FileSummary
from meshwit.peer.leader.script.hold_reasons import (
    Question,
    files_elsewhere,
    may_have_run,
    uncertain_commands,
    waits_for_submitter,
)
from meshwit.peer.leader.script.job_steps import JobSteps, StepAnswer
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.script.pending_commands import PendingCommands, is_inline
from meshwit.peer.leader.script.recovered_work import KeptWork, RecoveredBatch
from meshwit.peer.leader.steps.item_estimates import ItemEstimates
from meshwit.peer.leader.steps.step_run import StepOutcomes, StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.tasks import TaskResults


class JobLeader(Leader):
    """Leads one job.

    Args:
        compiled: checked.
        job: name of the job to run.
        arguments: values of its parameters, in order.
        workers: peers that may work for it; more may join.
        numbers: gives step numbers, unique within the peer.
        peer: name of this peer, for messages.
        defaults: settings of steps that the script does not set.
        estimates: of the work and size of items.
        owners: the controller of each activity here, by the activity's name.
        replicated: the job outlives this leader, so what becomes known is handed out for recording.
        id: of the job, for messages.
        files_at: name of the device whose files the job works on; empty for this one.
        folder: kept for the shell, which reads and writes the files of tasks (`value_effects`).
        clock: read after the script has run, since one statement can take seconds.

    Attributes:
        parameters: their values as strings, for a person who starts the job again.
        questions: about items, for a person to answer; set if the job ended as HELD.
        fallbacks: by line, why a Grid step was not distributed as whole items.
    """

    def __init__(
        self,
        compiled: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        *,
        workers: Iterable[WorkerPeer],
        numbers: itertools.count[int],
        peer: str = "",
        limits: JobLimits = DEFAULT_LIMITS,
        defaults: StepSettings = StepSettings(),  # noqa: B008 - frozen
        journal: Journal | None = None,
        estimates: ItemEstimates | None = None,
        owners: Mapping[str, ControllerVersion] | None = None,
        replicated: bool = False,
        id: str = "JOB",
        files_at: str = "",
        clock: Callable[[], float] | None = None,
        folder: TaskFolder | None = None,
    ) -> None:
        super().__init__(workers=workers, peer=peer, owners=owners, replicated=replicated)
        self.script = compiled
        self.parameters = format_arguments(compiled.jobs[job].parameters, arguments)
        self.all_arguments = format_all_arguments(arguments)
        self.updates_files = may_update_files(compiled, job)
        self.timeline = Timeline()
        self.ledger = TimeLedger(peer)
        self.questions: list[Question] = []
        self.fallbacks: dict[int, str] = {}
        self._interpreter = Interpreter(compiled, job, arguments, limits=limits)
        self._clock = clock
        self.folder = folder
        self._numbers = numbers
        self._limits = limits
        self._defaults = defaults
        self._waits = ScriptWaits()
        self._reporter = ProgressReporter(compiled, self._notify, self.elapsed, self._name_of)
        self._recovered = self._dispatcher.recovered
        self._answers = CommandResults(journal or Journal(), self.journal_effects, self._recovered)
        self._steps = JobSteps(
            peer=peer,
            dispatcher=self._dispatcher,
            answers=self._answers,
            journal_effects=self.journal_effects,
            reporter=self._reporter,
            numbers=numbers,
            defaults=defaults,
            estimates=estimates or ItemEstimates(),
            offer=compiled.offer,
        )
        if folder is not None:
            self._steps.on_open = folder.open_step
        self._made = PendingCommands(self._steps.slots_of, self._recovered)
        self._id, self._files_at = id, files_at
        self._begun = self._only_replays = False
        self._traced = 0
        self._grouped: set[Path] = set()
        """Steps whose results are subtotals, not results of items."""
        self._warnings: list[Diagnostic] = []
        self._files = FileSummary(compiled, job)

    @property
    def journal(self) -> Journal:
        """Command and item results known so far."""
        return self._answers.journal

    @journal.setter
    def journal(self, recorded: Journal) -> None:
        self._answers.journal = recorded

    # --- running the script ------------------------------------------------------------------------------------

    def start(self, now: float, elapsed: float = 0.0) -> list[Effect]:
        """Start, or resume after `elapsed` seconds under other leaders."""
        self._begun = True
        self._report_started(self._interpreter.job.name, now, elapsed)
        for warning in self._warnings:
            self._request(warning, 0, now)
        return self._run_script(now)

    def replay(self, now: float) -> None:
        """Run the script as far as the journal has results, without starting anything."""
        self._only_replays = True
        self.start(now)
        while self.wants_turn:
            self.turn(now)

    def step_down(self, now: float, *, over: bool = False) -> list[Effect]:
        """Yield leadership to another peer, keeping the state.

        The new leader asks workers what they hold. If the job is already `over` there, it does not know them, so
        this leader notifies them.
        """
        self._clear_pending()
        self._take_effects()
        for step in list(self._dispatcher.steps.values()) if over else ():
            self._dispatcher.close(step, cancel=True)
        self.close_runs()
        self._steps.forget_all()
        effects = self._take_effects()
        self.stepped_down = True
        return effects

    def close_runs(self) -> None:
        """Before this leader is dropped: end the supervision of its steps' programs."""
        if self.folder is not None:
            for step in self._dispatcher.steps:
                self.folder.close_step(step)

    def _close_step(self, step: StepRun) -> None:
        super()._close_step(step)
        if self.folder is not None:
            self.folder.close_step(step.number)

    @property
    def wants_turn(self) -> bool:
        """True if `turn` is due: the script ran long without a command and yielded."""
        return self._runs and (self._interpreter.ready or len(self._made) > 0)

    def turn(self, now: float) -> list[Effect]:
        """Go on after the script has yielded."""
        return self._run_script(now)

    def on_inline_result(self, path: Path, answer: Answer, now: float) -> list[Effect]:
        """Handle an inline activity's result; late ones are ignored."""
        if self.journal_effects.waits(path):
            self._answer(path, answer)
        return self._run_script(now)

    def tick(self, now: float) -> list[Effect]:
        """End waits that are due, and run schedulers and reports."""
        effects = self.folder.resume_postponed(now) if self.folder and self.leads else []
        for path in self._waits.take_due(now):
            self._answer(path, Answer())
        self._dispatcher.tick(now)
        self._reporter.tick(self._dispatcher.steps.values(), now)
        return effects + self._advance(now)

    def end_waits(self, now: float) -> list[Effect]:
        """Continue the script after the work for which an `ENDLESS_WAIT_MS` stands."""
        for path in self._waits.take_due(math.inf):
            self._answer(path, Answer())
        return self._advance(now)

    def next_deadline(self) -> float | None:
        """Time at which `tick` is due."""
        wakes = None if self.paused else self._waits.next_end()
        postponed = self.folder.due if self.folder and self.leads else None
        due = (self._reporter.due, wakes, self._dispatcher.next_deadline(), self.verifier.due, postponed)
        return min((each for each in due if each is not None), default=None)

    # --- work that others did ----------------------------------------------------------------------------------

    def file_step(self, number: int, peer: PeerId) -> StepRun | None:
        """A running step whose tasks use the job's folder, if the peer was given items of it."""
        step = self._assigned_step(number, peer)
        return step if step is not None and step.paths is not None else None

    def reported_step(self, number: int, peer: PeerId) -> StepRun | None:
        """A running step, if the peer was given items of it."""
        return self._assigned_step(number, peer)

    def list_steps(self) -> list[StepRun]:
        """Return the running steps."""
        return list(self._dispatcher.steps.values())

    def list_changed_files(self) -> tuple[list[str], bool]:
        """See `FileSummary.list_changed`."""
        return self._files.list_changed()

    def is_own_worker(self, peer: PeerId) -> bool:
        """Whether a peer is this one, whose tasks use the job's folder directly."""
        return peer in self._dispatcher.workers and self._dispatcher.workers[peer].home

    def take_notes(self, peer: PeerId, report: TaskResults, now: float) -> list[Effect]:
        """Handle the warnings and access log entries in a worker's report; call before `results`."""
        step = self._assigned_step(report.step, peer)
        if step is not None and report.files and self._files.add(step.path, report.files):
            self.journal_effects.record_file_uses(step.path, report.files)
        return super().take_notes(peer, report, now)

    def refused(self, step: int, peer: PeerId, reason: str, now: float) -> list[Effect]:
        """Handle a worker that refuses a step; the step fails if no other can run it."""
        failed = self._steps.refused(step, peer, reason, now)
        if failed is not None:
            self._answer_step(failed)
            return self._run_script(now)
        return self._advance(now)

    def keep(self, work: KeptWork) -> None:
        """Adopt a resumed job's preserved work; call before `start`."""
        self._answers.keep(work)
        self._warnings = work.warnings

    def learned(self, path: Path, numbers: Sequence[int], values: Sequence[Any], now: float) -> list[Effect]:
        """Take results that a worker kept or another leader recorded; a call has one, as item 0."""
        step = self._steps.at(path)
        if step is None:
            if self._may_be_issued(path):
                self._recovered.learned(path, numbers, values)
        elif step.single:
            return self.answer_learned(path, Answer(values[0]), now) if list(numbers) == [0] else self._advance(now)
        else:
            self._steps.learned(step, numbers, values, now)
        return self._advance(now)

    def answer_learned(self, path: Path, answer: Answer, now: float) -> list[Effect]:
        """Accept a call or wait result recorded by another leader."""
        step = self._steps.at(path)
        if self.journal_effects.waits(path) and (step is None or step.single):
            if step is not None:
                self._steps.close(step, cancel=True)
            self._waits.drop(path)
            self._answer(path, answer)
        elif self._may_be_issued(path):
            self._recovered.answered(path, answer)
        return self._advance(now)

    def held(self, peer: PeerId, path: Path, batches: Sequence[RecoveredBatch], now: float) -> list[Effect]:
        """Adopt the batches a worker still holds for the previous leader."""
        step = self._steps.at(path)
        if step is not None or self._may_be_issued(path):
            self._recovered.held(peer, path, batches)
        if step is not None:
            self._dispatcher.held(step, peer, now)
        return self._advance(now)

    def _may_be_issued(self, path: Path) -> bool:
        return self.leads and self._answers.may_be_issued(path)

    def intended(self, step: int, peer: PeerId, numbers: Sequence[int], now: float) -> list[Effect]:
        """Send items whose `RecordIntent` is durably recorded."""
        self._dispatcher.intended(step, peer, numbers)
        return self._advance(now)

    # --- the outcome -------------------------------------------------------------------------------------------

    def variables(self) -> dict[str, Any]:
        """Current variables of the outer block; some may be `LazyValue`s."""
        return self._interpreter.variables()

    @property
    def returned(self) -> list[Any]:
        """Values that `Return` sent."""
        return list(self._interpreter.returned)

    @property
    def explanations(self) -> Mapping[int, StepRun]:
        """The latest Grid steps by their place in the job, to explain where items ran."""
        return self._reporter.explanations

    @property
    def counted(self) -> JobAccount:
        """Items of all Grid steps that are over."""
        summary = self.times.summarize() if self.times and self.state is JobState.COMPLETED else ""
        failed = self._reporter.failed + (self._reporter.fatal if self.state is JobState.FAILED else 0)
        return replace(self._reporter.counted, failed=failed, time_summary=summary)

    def partial(self) -> dict[str, dict[int, Any]]:
        """Results of unfinished Grid steps: by variable or line, then by item."""
        return partial_results(
            self.script,
            self._interpreter.job,
            {path: items for path, items in self.journal.unfinished().items() if path not in self._grouped},
        )

    def drop_spent(self) -> None:
        """Drop the results that the script has received, and the values of finished steps."""
        self.journal.drop_spent()
        self._reporter.drop_spent()

    def release(self) -> None:
        """Drop all values of a job that has ended; its outcome is read from the records."""
        self._interpreter.release()
        self._reporter.release()
        self._answers.journal = Journal()
        self.trace = []

    def check(self) -> None:
        """Assert the invariants; simulations do so after every event."""
        self._steps.check()
        assert self.state is JobState.RUNNING or not self._dispatcher.steps

    # --- the interpreter ---------------------------------------------------------------------------------------

    def _advance(self, now: float) -> list[Effect]:
        self._verify(now)
        for ended in self._steps.take_ended(now):
            self._answer_step(ended)
        return self._run_script(now)

    def _run_script(self, now: float) -> list[Effect]:
        """Run the script until it is fully blocked, then start its commands."""
        script = self._interpreter
        while self._runs and (script.ready or self._made.due):
            if script.ready:
                since, requests = self.journal_effects.answers, script.advance()
                now = self._clock() if self._clock else now
                for request in requests:
                    self._request(request, since, now)
                if script.state is not InterpreterState.RUNNING:
                    self._interpreter_ended(now)
                    break
                if script.ready and not script.has_yielded:
                    continue
            if self._hold(now):
                break
            if self._only_replays:
                self._made.clear()
            for command, since in self._made.take():
                self.journal_effects.record_issue(command.path, since)
                self._begin(command, now)
            if script.has_yielded:
                break
        steps = self._dispatcher.steps.values()
        if steps and all(step.is_stuck for step in steps) and self._runs and not script.ready:
            self.failure = waits_for_submitter(list(steps), self._files_at)
            self._end(JobState.HELD, events.JobHeld(at=self.elapsed(now), failure=self.failure))
        return self._take_effects()

    @property
    def _runs(self) -> bool:
        return self._begun and self.leads and not self.paused

    def _request(self, request: Request, since: int, now: float) -> None:
        match request:
            case ItemFailure(failure=failure, retried=retried):
                if not retried:
                    self._reporter.failed += 1
                self._notify(events.ItemFailed(at=self.elapsed(now), failure=failure, retried=retried))
            case Tracing():
                self._trace(request, now)
            case Diagnostic():
                line, at = self.script.line_of(request.span), self.elapsed(now)
                if request.code == FALLBACK_CODE:
                    self.fallbacks[line] = request.message
                self._notify(
                    events.WarningFound(request.code, request.message, request.help, line, request.span, at=at)
                )
            case Withdrawal(path=path):
                self._withdraw(path)
            case CallCommand() | StepCommand() | SleepCommand():
                if not isinstance(request, SleepCommand):
                    self._files.open(request, self.elapsed(now))
                    for batch in self.journal.files.get(request.path, ()):
                        self._files.add(request.path, batch)
                if isinstance(request, StepCommand) and request.grouping:
                    self._grouped.add(request.path)
                self._reporter.report_statement(request.span, now)
                answer = self.journal.result_of(request)
                if answer is None:
                    self._made.add(request, since)
                    return
                if isinstance(request, StepCommand) and (request.grouping.count if request.grouping else request.items):
                    self._reporter.count_earlier_step(request, self.journal, has_failed=answer.failure is not None)
                self._answer(request.path, answer)

    def _hold(self, now: float) -> bool:
        """True if a command cannot start here. The job becomes HELD, though for missing files only once resumed."""
        commands = self._made.new
        uncertain = uncertain_commands(commands, self.journal, self._dispatcher, self._defaults)
        self.questions = [question for _, question in uncertain]
        failure = may_have_run(uncertain, self._id, self.names) if uncertain else None
        has_stand_in = self.folder is not None and self.folder.is_stand_in
        failure = failure or files_elsewhere(commands, self._files_at, self._id, has_stand_in=has_stand_in)
        if failure is not None and (uncertain or not self._dispatcher.paused):
            self.failure = failure
            self._end(JobState.HELD, events.JobHeld(at=self.elapsed(now), failure=failure))
        return failure is not None

    def _answer(self, path: Path, answer: Answer, *, concludes: bool = False) -> None:
        self._made.over(path)
        self._files.close(path)
        self._answers.record(path, answer, concludes=concludes)
        self._interpreter.answer(path, answer.value, answer.failure)

    def _trace(self, request: Tracing, now: float) -> None:
        self._traced += len(request.text)
        if len(self.trace) < self._limits.trace_texts and self._traced <= self._limits.trace_characters:
            self.trace.append(request.text)
        self._notify(events.Traced(at=self.elapsed(now), text=request.text, line=self.script.line_of(request.span)))

    def _withdraw(self, path: Path) -> None:
        self._made.over(path)
        self._files.close(path)
        self._waits.drop(path)
        self._answers.withdraw(path)
        step = self._steps.at(path)
        if step is not None:
            self._steps.close(step, cancel=True)

    def _interpreter_ended(self, now: float) -> None:
        at = self.elapsed(now)
        for event in self._files.final_events(at):
            self._notify(event)
        if self._interpreter.state is InterpreterState.FAILED:
            assert self._interpreter.failure is not None
            self._end_with(self._interpreter.failure, now)
            return
        if self._interpreter.returned:
            self._notify(
                events.Returned(at=at, values=tuple(short_text(value) for value in self._interpreter.returned))
            )
        self._end(JobState.COMPLETED, events.Completed(at=at))

    def _end(self, state: JobState, event: events.JobEvent) -> None:
        self._steps.close_all()
        self._clear_pending()
        self.state = state
        assert self.ledger is not None
        self.times = self.ledger.account(self._started + event.at, is_complete=state is JobState.COMPLETED)
        if isinstance(event, events.Completed):
            event = replace(event, times=self.times)
        self._notify(event)
        self._effects.append(JobEnded())

    def _clear_pending(self) -> None:
        self._waits.clear()
        self._made.clear()
        self._reporter.due = None

    # --- commands ----------------------------------------------------------------------------------------------

    def _begin(self, command: ScriptCommand, now: float) -> None:
        is_whole = not isinstance(command, StepCommand) or self._recovered.answers(command.path)
        recovered = self._recovered.handle_response(command.path) if is_whole else None
        match command:
            case _ if recovered is not None:
                self._answer(command.path, recovered)
            case SleepCommand():
                self._begin_wait(command, now)
            case CallCommand() if is_inline(command):
                self._effects.append(RunInline(command.path, command.call, command.arguments))
            case CallCommand() | StepCommand():
                ended = self._steps.open(command, now)
                if ended is not None:
                    self._answer_step(ended)

    def _begin_wait(self, command: SleepCommand, now: float) -> None:
        at = self.elapsed(now)
        end = math.inf if command.duration_ms == events.ENDLESS_WAIT_MS else self._answers.end_of_wait(command, at)
        self._waits.begin(command.path, self._started + end, next(self._numbers))
        if command.text or command.duration_ms >= 1000:
            self._notify(events.Waited(at=at, duration_ms=command.duration_ms, text=command.text))

    # --- steps -------------------------------------------------------------------------------------------------

    def _answer_step(self, ended: StepAnswer) -> None:
        self._unanswered = self._unanswered.minus(ended.size)
        self._answer(ended.path, ended.answer, concludes=ended.concludes)

    def _on_recorded(
        self, step: StepRun, recorded: StepOutcomes, faults: dict[int, TaskFault], peer: PeerId, now: float
    ) -> None:
        self._steps.recorded(step, recorded, faults, peer, self._name_of(peer), now)
        if (step.fault or not step.ended) and (refusal := self._unanswered.refusal(self._limits)):
            self.journal.drop_unfinished()
            self._end_with(Failure(refusal, step.span), now)

    def _give_up(self, step: StepRun, faults: dict[int, TaskFault]) -> None:
        self._steps.give_up(step, faults)


class ScriptWaits:
    """Waits by command path."""

    def __init__(self) -> None:
        self._ends: list[tuple[float, int, Path]] = []
        self._waiting: set[Path] = set()

    def begin(self, path: Path, end: float, number: int) -> None:
        """Add a wait that ends at a time; of those that end together the lower number comes first."""
        self._waiting.add(path)
        heapq.heappush(self._ends, (end, number, path))

    def drop(self, path: Path) -> None:
        """Drop a wait that nobody needs any more."""
        self._waiting.discard(path)

    def take_due(self, now: float) -> list[Path]:
        """Remove and return the waits that have ended, in their order."""
        due = []
        while self._ends and self._ends[0][0] <= now:
            _, _, path = heapq.heappop(self._ends)
            if path in self._waiting:
                self._waiting.discard(path)
                due.append(path)
        return due

    def next_end(self) -> float | None:
        """Time at which the next wait ends."""
        return self._ends[0][0] if self._ends and self._ends[0][0] < math.inf else None

    def clear(self) -> None:
        """Drop all."""
        self._ends.clear()
        self._waiting.clear()


def partial_results(
    compiled: ir.CompiledScript, job: ir.CheckedJob, unfinished: dict[Path, dict[int, Any]]
) -> dict[str, dict[int, Any]]:
    """Collect the results of unfinished Grid steps: by variable or line, then by item.

    If a loop left several at one place of the script, they are numbered from the second on: `line 4 #2`.
    """
    partial: dict[str, dict[int, Any]] = {}
    names = _step_names(compiled, job) if unfinished else {}
    for path, items in sorted(unfinished.items()):
        name = names.get(path[0], f"step {path[0]}")
        numbered = (f"{name} #{number}" for number in itertools.count(2))
        unused = next(one for one in itertools.chain([name], numbered) if one not in partial)
        partial[unused] = {number: decode_or_null(items[number]) for number in sorted(items)}
    return partial


def _step_names(compiled: ir.CompiledScript, job: ir.CheckedJob) -> dict[int, str]:
    """Names of a job's Grid steps in messages: the variable that takes the result, else the line."""
    slots = {slot: name for name, slot, _ in job.results}
    names: dict[int, str] = {}
    for statement in job.body.statements:
        expression = statement.value if isinstance(statement, ir.Store) else statement.call
        while isinstance(expression, ir.Convert):
            expression = expression.operand
        if isinstance(expression, ir.InvokeControl):
            line = f"line {compiled.line_of(statement.span)}"
            names[expression.site] = slots.get(statement.slot, line) if isinstance(statement, ir.Store) else line
    return names
