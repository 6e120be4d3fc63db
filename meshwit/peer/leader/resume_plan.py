"""Plan for resuming a job that has ended: which work is done again, and which stays. Core.

The script is retraced twice over its journal. The first time shows what failed. The second time those answers are
withheld: the wishes that it still makes do not rest on them, and keep their answers. All others are made again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property

import msgspec

from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.file_uses import FileAccess, FileUse, changed_inputs, file_uses
from meshwit.lang.retracing import Retracer, Trail
from meshwit.lang.tree import Span
from meshwit.lang.wishes import CallWish, Path, SleepWish, StepWish, Wish
from meshwit.peer.leader.journal import Answer, Journal
from meshwit.peer.leader.recovered_work import KeptWork
from meshwit.peer.leader.step_factory import activities_of


class ResumePlan(msgspec.Struct, frozen=True):
    """See the module.

    Attributes:
        failed: wishes that run again.
        stale: calls of failed items that run again, since they read a file which has changed.
        skipped: items of Grid steps that run again.
        repeated: files that would be changed a second time, and activities that must not run twice and would.
    """

    failed: set[Path]
    stale: set[Path]
    skipped: dict[Path, list[int]]
    kept: KeptWork = msgspec.field(default_factory=KeptWork)
    repeated: list[str] = []


class _EndedRun:
    """The job as it ran.

    Attributes:
        failures: the message of each wish that failed.
        given_up: the skipped items of Grid steps that ran on workers.
    """

    def __init__(self, script: Retracer, journal: Journal) -> None:
        self.failures: dict[Path, str] = {}
        self.given_up: dict[Path, list[int]] = {}
        self._uses: dict[Path, list[FileUse]] = {}
        self._calls: set[Path] = set()
        self._spans: dict[Path, Span] = {}
        self._once: dict[Path, list[str]] = {}
        for wish in script.requests():
            if isinstance(wish, Wish) and (answer := journal.answer_to(wish)) is not None:
                self._note(wish, answer, journal)
                script.answer(wish.path, answer.value, answer.failure)

    def _note(self, wish: Wish, answer: Answer, journal: Journal) -> None:
        if answer.failure is not None:
            self.failures[wish.path] = answer.failure.message
        elif not isinstance(wish, SleepWish):
            if reasons := journal.given_up(wish.path):
                results = journal.items(wish.path)
                self.given_up[wish.path] = sorted(item for item in reasons if results.get(item) is None)
            if uses := file_uses(_without(wish, self.given_up.get(wish.path, ()))):
                self._uses[wish.path], self._spans[wish.path] = uses, wish.span
                self._calls.update([wish.path] if isinstance(wish, CallWish) else ())
            if once := [each.name for each in activities_of(wish) if each.once]:
                self._once[wish.path] = once

    @cached_property
    def _own(self) -> set[str]:
        return {file for uses in self._uses.values() for access, file in uses if access is not FileAccess.READ}

    def causes(self, trails: Sequence[Trail]) -> Iterator[Path]:
        """The failed wishes that failures came from: all attempts, but none that the script has coped with."""
        for failure, wishes in trails:
            for path in filter(self.failures.__contains__, wishes):
                if path == wishes[-1] or self.failures[path] == failure.message:
                    yield path

    def stale(self, trails: Sequence[Trail], has_changed: Callable[[str], bool]) -> Iterator[Path]:
        """The calls before failures that read a file which was changed since, and not by the job."""
        for trail in trails:
            for path in filter(self._calls.__contains__, trail.wishes):
                if any(file not in self._own and has_changed(file) for _, file in self._uses[path]):
                    yield path

    def outdated(self, kept: KeptWork, has_changed: Callable[[str], bool]) -> Iterator[Diagnostic]:
        """A warning for each place of the script whose kept work has read files that were changed since."""
        read: dict[Span, dict[str, None]] = {}
        for path in filter(kept.__contains__, self._uses):
            files = (file for _, file in self._uses[path] if file not in self._own)
            read.setdefault(self._spans[path], {}).update(dict.fromkeys(files))
        for span, named in read.items():
            if changed := list(filter(has_changed, named)):
                more = f" (and {len(changed) - 1} more)" if len(changed) > 1 else ""
                message = f'"{changed[0]}"{more} has changed since it was read here, and counts as it was'
                help = "to read it again, run the script anew"
                yield Diagnostic("WIT906", message, span, help=help, severity=Severity.WARNING)

    def repeated(self, kept: KeptWork) -> list[str]:
        """See `ResumePlan.repeated`."""
        files = changed_inputs(use for path, uses in self._uses.items() if path not in kept for use in uses)
        return [*files, *{name: None for path, names in self._once.items() if path not in kept for name in names}]


def _without(wish: CallWish | StepWish, items: Collection[int]) -> CallWish | StepWish:
    """A Grid step without these items."""
    if not items or not isinstance(wish, StepWish):
        return wish
    dropped = set(items)
    return msgspec.structs.replace(wish, items=[each for at, each in enumerate(wish.items) if at not in dropped])


def plan_resume(
    make_script: Callable[[], Retracer],
    journal: Journal,
    has_changed: Callable[[str], bool],
    *,
    has_failed: bool,
    items: Collection[int] | None = None,
) -> ResumePlan:
    """Plan a job that has failed, or has completed without some items. Raises LookupError if nothing is to be done.

    Args:
        has_changed: true for a file that was changed since the job began.
        items: of those that were skipped, the ones that run again; None for all.
    """
    script = make_script()
    run = _EndedRun(script, journal)
    if has_failed:
        trails, skipped = script.uncaught, {}
    else:
        trails = [trail for item, trail in script.skipped if items is None or item in items]
        chosen = {path: [n for n in numbers if items is None or n in items] for path, numbers in run.given_up.items()}
        skipped = {path: numbers for path, numbers in chosen.items() if numbers}
    failed = set(run.causes(trails))
    if not (has_failed or trails or skipped) and items is None:
        failed = set(run.failures)  # a loop with `Try` skips items in its own way
    plan = ResumePlan(failed, set(run.stale(trails, has_changed)), skipped)
    if not (has_failed or plan.failed or plan.stale or plan.skipped):
        why = "its skipped items would fail as before" if trails else "no item was skipped"
        raise LookupError(f"it has ended, and {why}")
    _keep(make_script(), journal, plan)
    plan.kept.warnings.extend(run.outdated(plan.kept, has_changed))
    return msgspec.structs.replace(plan, repeated=run.repeated(plan.kept))


def _keep(script: Retracer, journal: Journal, plan: ResumePlan) -> None:
    """Put the work that stays into the plan."""
    kept = plan.kept
    for wish in script.requests():
        if not isinstance(wish, Wish):
            continue
        path = wish.path
        is_withheld = path in plan.failed or path in plan.stale or path in plan.skipped
        answer = None if is_withheld else journal.answer_to(wish)
        if isinstance(wish, StepWish):
            again = set(plan.skipped.get(path, ()))
            kept.results[path] = {item: value for item, value in journal.items(path).items() if item not in again}
            kept.given_up[path] = {item: why for item, why in journal.given_up(path).items() if item not in again}
        if answer is not None:
            if answer.failure is not None or not isinstance(wish, StepWish):
                kept.answers[path] = answer
            script.answer(path, answer.value, answer.failure)
