"""Look up command results in the journal, and record new ones. Core.

A result comes from the journal if an earlier run had it, else from `script.recovered_work` if the previous leader or
a worker did, else from running a step. Each new command or item result is journaled and emitted for recording.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import Path, SleepCommand, StepCommand
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.script.journal_effects import JournalEffects
from meshwit.peer.leader.script.recovered_work import KeptWork, RecoveredWork
from meshwit.peer.leader.steps.step_run import StepRun

REASON_CHARS_MAX: Final = 1_000
"""Length limit for a skipped item's failure reason."""


class CommandResults:
    """One job's command results.

    Attributes:
        journal: command and item results known so far.
    """

    def __init__(self, journal: Journal, effects: JournalEffects, recovered: RecoveredWork) -> None:
        self.journal = journal
        self._effects = effects
        self._recovered = recovered
        self._withdrawn: set[Path] = set()

    def record(self, path: Path, answer: Answer, *, concludes: bool = False) -> None:
        """Record a command's result; with `concludes`, that of a Grid step whose item results are recorded."""
        self.journal.record(path, answer)
        self.journal.used(path)
        self._recovered.forget(path)
        self._effects.answered(path, answer, concludes=concludes)

    def keep(self, work: KeptWork) -> None:
        """Adopt a resumed job's preserved work where the journal lacks it."""
        for path, reasons in work.given_up.items():
            for item, reason in reasons.items():
                self.journal.give_up(path, [item], reason)
        for path, batches in work.files.items():
            recorded = set(self.journal.files.get(path, ()))
            self.journal.files[path] = batches
            for batch in batches:
                if batch not in recorded:
                    self._effects.record_file_uses(path, batch)
        self._recovered.keep(work, self.journal.settled)

    def withdraw(self, path: Path) -> None:
        """Drop a withdrawn command."""
        self._withdrawn.add(path)
        self._recovered.forget(path)
        self._effects.withdraw(path)

    def may_be_issued(self, path: Path) -> bool:
        """True if the script may still issue the command: it is not withdrawn, pending or completed."""
        return not (path in self._withdrawn or self._effects.waits(path) or self.journal.settled(path))

    def end_of_wait(self, command: SleepCommand, at: float) -> float:
        """Record and return a wait's end, in seconds since job start. It counts from the previous wait's scheduled
        end, not when that was noticed, so all leaders agree."""
        since = None if command.since is None else self.journal.until(command.since)
        start = at if since is None else min(at, since)  # an earlier leader's clock may have been ahead
        latest = max(at, start + command.duration_ms / 1000)
        until = self.journal.until(command.path)
        if until is None:
            until = latest
            self.journal.sleep(command.path, until)
            self._effects.record_sleep(command.path, until)
        return min(latest, until)

    # --- Grid steps --------------------------------------------------------------------------------------------

    def take_results(self, command: StepCommand) -> tuple[dict[int, Any], dict[int, Any]]:
        """Results of a Grid step by item: those in the journal, and recovered ones, which are still to be recorded."""
        count = len(command.items)
        recorded = self._single_answers(command)
        recorded |= {item: value for item, value in self.journal.items(command.path).items() if 0 <= item < count}
        recovered = self._recovered.take_results(command.path).items()
        return recorded, {item: value for item, value in recovered if 0 <= item < count and item not in recorded}

    def _single_answers(self, command: StepCommand) -> dict[int, Any]:
        """Results that release 2eb2695 recorded as those of single calls: there, `local` activities made no step."""
        task = command.task
        if not isinstance(task, ir.Invoke) or not task.activity.local:
            return {}
        answers = ((item, self.journal.answer((*command.path, item, task.site))) for item in range(len(command.items)))
        return {item: answer.value for item, answer in answers if answer is not None and answer.failure is None}

    def record_results(self, step: StepRun, items: Sequence[int], peer: PeerId) -> None:
        """Record results of items of a Grid step; `peer` reported all of them at once, or is empty."""
        if items:
            values = step.values_at(items)
            self.journal.record_items(step.path, items, values)
            self._effects.results(step.path, step.number, peer, items, values)

    def record_recovered(self, step: StepRun, items: Sequence[int]) -> None:
        """Record the results that a Grid step begins with and the journal lacks; skipped items keep their reason."""
        reasons = self.journal.given_up(step.path)
        skipped = {item: reasons[item] for item in items if item in reasons and step.values[item] is None}
        self.record_results(step, [item for item in items if item not in skipped], PeerId(""))
        self._record_reasons(step, skipped, PeerId(""))

    def record_given_up(self, step: StepRun, faults: Mapping[int, TaskFault], peer: PeerId) -> None:
        """Record a Grid step's skipped failures, so the next leader does not run them either."""
        if step.settings.skip_failed and not step.single:
            reasons = {item: fault.message[:REASON_CHARS_MAX] or fault.kind for item, fault in faults.items()}
            for item, fault in faults.items():
                if fault.pickled:  # for a Python caller; leaders read no value of an item that was given up
                    self._effects.results(
                        step.path, step.number, PeerId(""), [item], [fault.pickled], reasons.pop(item)
                    )
            self._record_reasons(step, reasons, peer)

    def _record_reasons(self, step: StepRun, reasons: Mapping[int, str], peer: PeerId) -> None:
        by_reason: dict[str, list[int]] = {}
        for item, reason in reasons.items():
            by_reason.setdefault(reason, []).append(item)
        for reason, items in by_reason.items():
            self._effects.results(step.path, step.number, peer, items, [None] * len(items), reason)
