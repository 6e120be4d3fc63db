"""Progress reports of a job: its statement, its steps and how far they are, failed items, peers left out. Core."""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import msgspec

from meshwit import events
from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import StepCommand
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_files import are_plain, file_of
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.progress.step_progress import StepProgress
from meshwit.peer.leader.script.journal import Journal
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.protocol.peer_contributions import JobAccount

REPORT_INTERVAL_S: Final = 0.1
"""Minimum interval between progress reports."""
EXPLAINED_MAX: Final = 16
"""Grid steps that are kept to explain where their items ran; their assignments take some ten bytes an item."""
FILES_MAX: Final = 1_000
"""Files in one event."""
LEFT_OUT_MAX: Final = 32
"""Peers named that were left out of a step."""
PLANNED_MAX: Final = 64
"""Peers whose planned share is named, the largest first."""


class ProgressReporter:
    """Emits the events of one job. Of single calls it reports the statement only.

    Args:
        script: of the job.
        notify: emits an event.
        elapsed: seconds since the job started, at a time.
        name_of: name of a peer.

    Attributes:
        due: time of the next report of progress.
        explanations: the latest Grid steps by their place in the job, to explain where items ran.
        total: items of all Grid steps that are over; `done` of them are finished, `done_by` by the names of peers, and
            `failed` were skipped.
        fatal: the items that made the latest failed step fail; they only count if the job fails.
    """

    def __init__(
        self,
        script: ir.CompiledScript,
        notify: Callable[[events.JobEvent], None],
        elapsed: Callable[[float], float],
        name_of: Callable[[PeerId], str],
    ) -> None:
        self.due: float | None = None
        self.explanations: dict[int, StepRun] = {}
        self.done = self.total = self.failed = self.fatal = 0
        self.done_by: Counter[str] = Counter()
        self._calls_by: Counter[str] = Counter()
        self._script = script
        self._line = 0
        self._notify = notify
        self._elapsed = elapsed
        self._name_of = name_of
        self._places = itertools.count(1)
        self._progress: dict[int, StepProgress] = {}
        self._over: list[StepRun] = []

    def report_statement(self, span: Span, now: float) -> None:
        """Report the statement at a span, if it differs from the last."""
        line = self._script.line_of(span)
        if line != self._line:
            self._line = line
            text = self._script.text[span[0] : span[1]].split("\n", 1)[0][:200]
            self._notify(events.StatementReached(at=self._elapsed(now), line=line, text=text))

    # --- steps -------------------------------------------------------------------------------------------------

    def count_earlier_step(self, command: StepCommand, journal: Journal, *, has_failed: bool) -> None:
        """Count a Grid step that was over before this leader."""
        next(self._places)
        total, tasks = command.grouping.count if command.grouping else len(command.items), max(1, len(command.items))
        devices = Counter(name for name, _ in journal.devices.pop(command.path, {}).values())
        done_by = {name: round(count * total / tasks) for name, count in devices.items()}
        self.total += total
        self.done += sum(done_by.values()) if has_failed else total
        self.failed += 0 if command.grouping or has_failed else len(journal.given_up(command.path))
        self.done_by.update(done_by)

    def began(self, step: StepRun, span: Span, planned: dict[str, float], now: float) -> None:
        """Report that a Grid step begins, with the `planned` share of each peer, and which peers are left out of it."""
        if not step.shown(step.total):
            return
        place = next(self._places)
        self._progress[step.number] = StepProgress(place, now, step.done)
        self.explanations[place] = step
        if len(self.explanations) > EXPLAINED_MAX:
            del self.explanations[next(iter(self.explanations))]
        at, line = self._elapsed(now), self._script.line_of(span)
        planned = dict(itertools.islice(planned.items(), PLANNED_MAX))
        self._notify(
            events.StepStarted(
                at=at, step=place, activity=step.activity, line=line, total=step.shown(step.total), planned=planned
            )
        )
        self.report_excluded(step, now)
        if step.done:
            self.finished(step, [item for item in range(step.total) if step.settled(item)], now)

    def finished(self, step: StepRun, items: Sequence[int], now: float) -> None:
        """Report the results of items that are files."""
        values = step.values
        if step.settings.grouping or are_plain(step.values_at(items)):
            return
        files = [
            events.ItemFile(item, file.hash, file.size, file.media_type)
            for item in items
            if (file := file_of(values[item])) is not None
        ]
        if files:
            at, place = self._elapsed(now), self._progress[step.number].number
            for first in range(0, len(files), FILES_MAX):
                self._notify(events.FilesMade(at=at, step=place, files=tuple(files[first : first + FILES_MAX])))

    def report_excluded(self, step: StepRun, now: float) -> None:
        """Report the peers that are left out of a Grid step."""
        if step.left_out and not step.single:
            peers = dict(itertools.islice(step.left_out.items(), LEFT_OUT_MAX))
            self._notify(events.PeersLeftOut(at=self._elapsed(now), activity=step.activity, peers=peers))

    def item_failed(
        self,
        step: StepRun,
        item: int,
        fault: TaskFault,
        peer: str,
        now: float,
        *,
        retried: bool,
        repeated: bool = False,
    ) -> None:
        """Report a failed item of a Grid step; `peer` is the name of the one that ran it."""
        if not (step.single or step.settings.grouping):
            failure = step.failure(item, fault, peer)
            at, ends_step = self._elapsed(now), not (retried or step.settings.skip_failed)
            self._notify(
                events.ItemFailed(at=at, failure=failure, retried=retried, repeated=repeated, ends_step=ends_step)
            )

    def over(self, step: StepRun) -> None:
        """Stop reporting a step."""
        done_by = {name: step.shown(count) for name, count in step.count_by_device(self._name_of).items()}
        if step.single:
            self._calls_by.update(done_by)
        elif self._progress.pop(step.number, None) is not None:
            self._over.append(step)
            self.done += step.shown(step.done)
            self.total += step.shown(step.total)
            failed = 0 if step.settings.grouping else step.failed
            if step.settings.skip_failed:
                self.failed += failed
            elif failed:
                self.fatal = failed
            self.done_by.update(done_by)

    @property
    def counted(self) -> JobAccount:
        """Items of all Grid steps that are over; without any, the peers have their single calls."""
        return JobAccount(self.done, self.total, dict(self.done_by or self._calls_by), failed=self.failed)

    def drop_spent(self) -> None:
        """Drop the items and results of finished steps; explanations do not need them."""
        while self._over:
            self._over.pop().take_values()

    def release(self) -> None:
        """Drop the notes on items of the steps that are kept for explanations."""
        for step in self.explanations.values():
            step.release()

    # --- progress ----------------------------------------------------------------------------------------------

    def schedule_report(self, now: float) -> None:
        """Schedule a report of progress."""
        if self.due is None:
            self.due = now + REPORT_INTERVAL_S

    def tick(self, steps: Iterable[StepRun], now: float) -> None:
        """Report the progress of these steps if that is due."""
        if self.due is not None and self.due <= now:
            self.due = None
            for step in steps:
                self.progress(step, now)

    def progress(self, step: StepRun, now: float) -> None:
        """Report how far a Grid step is."""
        progress = self._progress.get(step.number)
        if progress is not None:
            done_by = {name: step.shown(count) for name, count in step.count_by_device(self._name_of).items()}
            event = progress.event(step, done_by, self._elapsed(now), now)
            if step.settings.grouping:
                event = msgspec.structs.replace(
                    event,
                    done=step.shown(event.done),
                    total=step.shown(event.total),
                    unverified=step.shown(event.unverified),
                    rate=float(step.shown(event.rate)),
                )
            self._notify(event)
