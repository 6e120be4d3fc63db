"""Plan which work to redo and which to keep when resuming a finished job. Core.

The script is replayed over its journal twice. The first pass finds what failed. The second withholds those results:
commands still issued do not depend on them and keep their results. All others rerun.
"""

from collections.abc import Callable, Collection, Container, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

import msgspec

from meshwit.files.access_log import CHANGES, READS, FileAccess, FileUse, changed_inputs, unpack_uses
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.command_dependencies import Retracer, Trail
from meshwit.lang.runtime.commands import CallCommand, Path, ScriptCommand, SleepCommand, StepCommand
from meshwit.lang.syntax.tree import Span
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.script.recovered_work import KeptWork
from meshwit.peer.leader.steps.step_factory import activities_of


class ResumePlan(msgspec.Struct, frozen=True):
    """The work to redo on resume.

    Attributes:
        failed: commands to rerun.
        stale: calls of failed items to rerun because a file they read has changed.
        skipped: Grid items to rerun.
        begun: run-once items of failed commands that may have run.
        repeated: files that would be changed twice, and run-once activities that would rerun.
    """

    failed: set[Path]
    stale: set[Path]
    skipped: dict[Path, list[int]]
    kept: KeptWork = msgspec.field(default_factory=KeptWork)
    begun: dict[Path, list[int]] = {}
    repeated: list[str] = []


class JobFiles(NamedTuple):
    """A job's files.

    Attributes:
        folder: the base of its paths.
        changed_at: a file's modification time, in Unix time; 0 if missing.
        began_at, ended_at: the job's start and end, in Unix time.
        matching: the files a pattern matches now.
    """

    folder: str
    changed_at: Callable[[str], float]
    began_at: float
    ended_at: float
    matching: Callable[[str], Collection[str]]


class _EndedRun:
    """The job as it ran.

    Attributes:
        failures: each failed command's message.
        given_up: the skipped items of Grid steps that ran on workers.
        answered: all commands with a result.
        steps: the items with a result of each Grid step.
    """

    def __init__(self, script: Retracer, journal: Journal, files: JobFiles) -> None:
        self._files = files
        self.failures: dict[Path, str] = {}
        self.given_up: dict[Path, list[int]] = {}
        self._uses: dict[Path, list[FileUse]] = {}
        self.answered: set[Path] = set()
        self.steps: dict[Path, Collection[int]] = {}
        self._unrecorded: dict[Path, Activity] = {}
        """Successful local calls without access log entries, as in records of format 1."""
        self._calls: set[Path] = set()
        self._spans: dict[Path, Span] = {}
        self._lists: list[tuple[Path, str, list[str]]] = []
        self._once: dict[Path, list[str]] = {}
        for command in script.requests():
            if isinstance(command, StepCommand):
                self.steps[command.path] = journal.items(command.path).keys()
            if isinstance(command, ScriptCommand) and (answer := journal.result_of(command)) is not None:
                self._note(command, answer, journal)
                script.answer(command.path, answer.value, answer.failure)

    def _note(self, command: ScriptCommand, answer: Answer, journal: Journal) -> None:
        path = command.path
        self.answered.add(path)
        if answer.failure is not None:
            self.failures[path] = answer.failure.message
        if not isinstance(command, SleepCommand) and (
            once := [each.name for each in activities_of(command) if each.once]
        ):
            self._once[path] = once
        if isinstance(command, StepCommand):
            results, reasons = journal.items(path), journal.given_up(path)
            missing = {item for item in reasons if results.get(item) is None}
            if missing and answer.failure is None:
                self.given_up[path] = sorted(missing)
        effect = isinstance(command, CallCommand) and command.call.activity.effect
        if uses := list(unpack_uses(journal.files.get(path, ()), effect=effect)):
            self._uses[path], self._spans[path] = uses, command.span
        if isinstance(command, CallCommand) and answer.failure is None:
            if uses:
                self._calls.add(path)
                self._lists += [(path, pattern, answer.value) for access, pattern in uses if access is FileAccess.LIST]
            elif command.call.activity.local:
                self._unrecorded[path] = command.call.activity

    @cached_property
    def _own(self) -> set[str]:
        return {file for uses in self._uses.values() for how, file in uses if how in CHANGES}

    def _is_changed(self, file: str) -> bool:
        _, changed_at, began_at, ended_at, _ = self._files
        return changed_at(file) > (ended_at if file in self._own else began_at)

    def _changed_reads(self, path: Path) -> list[str]:
        """The files a command read that were changed outside the job."""
        return [file for access, file in self._uses[path] if access in READS and self._is_changed(file)]

    def causes(self, trails: Sequence[Trail]) -> Iterator[Path]:
        """The failed commands behind the failures: all attempts, except those the script handled."""
        for failure, commands in trails:
            for path in filter(self.failures.__contains__, commands):
                if path == commands[-1] or self.failures[path] == failure.message:
                    yield path

    def stale(self, trails: Sequence[Trail]) -> set[Path]:
        """The calls before failures that read a file which was changed since, or may have."""
        before = {path for trail in trails for path in trail.commands}
        unknown = {path for path, activity in self._unrecorded.items() if activity.volatile and not activity.effect}
        return {*filter(self._changed_reads, self._calls & before), *(unknown & before)}

    def outdated(self, kept: Container[Path]) -> Iterator[Diagnostic]:
        """A warning for each place of the script whose kept work has read files that were changed since."""
        read: dict[Span, dict[str, None]] = {}
        for path in filter(kept.__contains__, self._uses):
            read.setdefault(self._spans[path], {}).update(dict.fromkeys(self._changed_reads(path)))
        for span, named in read.items():
            if changed := list(named):
                more = f" (and {len(changed) - 1} more)" if len(changed) > 1 else ""
                message = f'"{changed[0]}"{more} has changed since it was read; the earlier content is used'
                help = "to read it again, run the script again"
                yield Diagnostic("WIT906", message, span, help=help, severity=Severity.WARNING)
        latest = {(self._spans[path], pattern): found for path, pattern, found in self._lists if path in kept}
        others = {
            span: each
            for (span, pattern), found in latest.items()
            for each in self._describe_difference(pattern, found)
        }
        for span, message in others.items():
            help = "to list the files again, run the script again"
            yield Diagnostic("WIT906", message, span, help=help, severity=Severity.WARNING)

    def _describe_difference(self, pattern: str, found: list[str]) -> Iterator[str]:
        """How the files of a pattern differ by now, except by what the job did itself."""
        now = {*self._files.matching(pattern)}
        if gone := {*found} - now - self._own:
            yield f'"{min(gone)}" is gone since it was listed here, and still counts'
        if new := [file for file in now - {*found} if self._is_changed(file)]:
            yield f'"{min(new)}" was added after the files were listed here, and does not count'

    def repeated(self, kept: KeptWork, skipped: Collection[Path]) -> list[str]:
        """See `ResumePlan.repeated`; the `skipped` items of a step may have failed after such an activity."""
        once = (name for path, names in self._once.items() if path not in kept or path in skipped for name in names)
        files = changed_inputs(use for path, uses in self._uses.items() if path not in kept for use in uses)
        unknown = (each.name for path, each in self._unrecorded.items() if each.effect and path not in kept)
        return list(dict.fromkeys((*files, *unknown, *once)))


def outdated_inputs(script: Retracer, journal: Journal, files: JobFiles) -> list[Diagnostic]:
    """Warnings of files that have changed since an interrupted job read or listed them."""
    run = _EndedRun(script, journal, files)
    return [] if script.is_stopped else [*run.outdated(run.answered)]


def plan_resume(
    make_script: Callable[[], Retracer],
    journal: Journal,
    files: JobFiles,
    *,
    has_failed: bool,
    items: Collection[int] | None = None,
) -> ResumePlan:
    """Plan a job that has ended. Raises LookupError if nothing is to be done.

    Args:
        has_failed: it failed or was cancelled, so work is left in any case.
        items: those that run again; None for all skipped ones. An item that was not skipped means that of the
            largest Grid step.
    """
    script = make_script()
    run = _EndedRun(script, journal, files)
    plan = ResumePlan(set(run.causes(script.uncaught)), run.stale(script.uncaught), {})
    skipped = {item for item, _ in script.skipped}.union(*run.given_up.values())
    if finished := set(items or ()) - skipped:
        largest = max(run.steps, key=lambda path: len(run.steps[path]), default=())
        if unknown := finished.difference(run.steps.get(largest, ())):
            raise LookupError(f"it has no finished item {min(unknown)} that ran as one task; items count from 0")
        plan.skipped[largest] = sorted(finished)
    # A job that has failed by itself keeps its skipped items, or all its later work would be lost.
    if not (plan.failed or plan.stale) or any(each.failure.is_about_null for each in script.uncaught):
        trails = [trail for item, trail in script.skipped if items is None or item in items]
        plan.failed.update(run.causes(trails))
        plan.stale.update(run.stale(trails))
        for path, numbers in run.given_up.items():
            if chosen := [each for each in numbers if items is None or each in items]:
                plan.skipped[path] = sorted({*chosen, *plan.skipped.get(path, ())})
        if not (has_failed or plan.failed or plan.stale or plan.skipped):
            if trails:
                raise LookupError("it has ended, and its skipped items would fail as before: run the script again")
            if items is not None or not run.failures:
                raise LookupError("it has ended, and no item was skipped")
            plan.failed.update(run.failures)  # a loop with `Try` skips items in its own way
    _keep(make_script(), journal, plan)
    plan.kept.failed.update(run.failures)
    plan.kept.warnings.extend(run.outdated(plan.kept))
    begun = {path: items for path in plan.failed if (items := journal.begun(path))}
    return msgspec.structs.replace(plan, begun=begun, repeated=run.repeated(plan.kept, [*plan.skipped, *begun]))


def _keep(script: Retracer, journal: Journal, plan: ResumePlan) -> None:
    """Add the preserved work to the plan."""
    kept = plan.kept
    for command in script.requests():
        if not isinstance(command, ScriptCommand):
            continue
        path = command.path
        is_withheld = path in plan.failed or path in plan.stale or path in plan.skipped
        answer = None if is_withheld else journal.result_of(command)
        if isinstance(command, StepCommand):
            again = set(plan.skipped.get(path, ()))
            kept.results[path] = {item: value for item, value in journal.items(path).items() if item not in again}
            kept.given_up[path] = {item: why for item, why in journal.given_up(path).items() if item not in again}
        if answer is not None:
            if answer.failure is not None or not isinstance(command, StepCommand):
                kept.answers[path] = answer
            script.answer(path, answer.value, answer.failure)
        if path in kept and path in journal.files:
            kept.files[path] = journal.files[path]
