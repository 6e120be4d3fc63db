"""Decide when a taken-over job needs a user's decision. Core.

It does if run-once items may have run, or if the next activity uses another device's files.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import CallCommand, Path, ScriptCommand, SleepCommand, StepCommand
from meshwit.model.display_text import count_text, one_line
from meshwit.outcome import TaskFault
from meshwit.peer.leader.script.journal import Journal
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.step_factory import activities_of, settings_of
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings

type Question = tuple[Path, list[int], str]
"""Path of the step, its items, and the name of the peer that had them."""
ITEMS_NAMED_MAX: Final = 5
SKIPPED: Final = TaskFault(
    "skipped", "it may have run when its leader was lost, and it was decided not to run it again"
)


def uncertain_commands(
    pending_commands: Iterable[ScriptCommand], journal: Journal, dispatcher: Dispatcher, defaults: StepSettings
) -> list[tuple[CallCommand | StepCommand, Question]]:
    """Find commands whose run-once items may have run, each with its question.

    Skips items that have a recovered result or are still held by a worker.
    """
    uncertain: list[tuple[CallCommand | StepCommand, Question]] = []
    for command in pending_commands:
        intended = {} if isinstance(command, SleepCommand) else journal.uncertain(command.path)
        if isinstance(command, SleepCommand) or not intended:
            continue
        settings, recovered = settings_of(command, defaults), dispatcher.recovered
        sure = dispatcher.held_items(command.path, activities_of(command), settings) | {
            *recovered.results(command.path)
        }
        if settings.once and not recovered.answers(command.path):
            left = {number: peer for number, peer in intended.items() if number not in sure}
            uncertain += [(command, question) for question in _group_by_peer(command.path, left)]
    return uncertain


def _group_by_peer(path: Path, uncertain: Mapping[int, str]) -> list[Question]:
    by_peer: dict[str, list[int]] = {}
    for number, peer in sorted(uncertain.items()):
        by_peer.setdefault(peer, []).append(number)
    return [(path, numbers, peer) for peer, numbers in by_peer.items()]


def files_elsewhere(
    pending_commands: Iterable[ScriptCommand], submitter: str, job: str, *, has_stand_in: bool = False
) -> Failure | None:
    """Report that a job must resume at `submitter`, which has its files; None if no command needs them.

    An empty `submitter` means the files are local. A stand-in folder serves all but the programs outside Grid steps.
    """
    for command in pending_commands if submitter else ():
        if not isinstance(command, SleepCommand):
            local = next((each for each in activities_of(command) if each.local), None)
            if has_stand_in:
                is_prepared = isinstance(command, StepCommand) and command.paths is not None
                local = next(
                    (each for each in activities_of(command) if each.local and each.runs_program and not is_prepared),
                    None,
                )
            if local is not None:
                subject = "the command" if local.runs_program else f"`{local.name}`"
                message = (
                    f"{subject} works on files on {submitter}, where the job was submitted: it continues "
                    f"there when that device is back, or with `meshwit resume {job}` there"
                )
                return Failure(message, command.span, local.name)
    return None


def waits_for_submitter(steps: Sequence[StepRun], submitter: str) -> Failure:
    """Name what the parked items of these steps need."""
    parked = [(step, item, reason) for step in steps for item, reason in sorted(step.parked.items())]
    first_with = {reason: (step, item) for step, item, reason in reversed(parked)}
    counts = Counter(reason for *_, reason in parked)
    named = []
    for reason, count in counts.most_common(ITEMS_NAMED_MAX):
        step, item = first_with[reason]
        alike = f" (as for {count - 1:,} more)" if count > 1 else ""
        named.append(f"{'it' if step.single else step.item_text(item)} {one_line(reason, 200)}{alike}")
    subject = f"{count_text(len(parked), 'item')} {'waits' if len(parked) == 1 else 'wait'}"
    return Failure(f"{subject} for {submitter or 'the submitter'}: {'; '.join(named)}", steps[0].span)


def may_have_run(
    uncertain: Sequence[tuple[CallCommand | StepCommand, Question]], job: str, names: Mapping[Any, str]
) -> Failure:
    """Say that items may have run, and which commands decide about them."""
    command, (_, numbers, peer) = uncertain[0]
    activity = activities_of(command)[0].name
    single = isinstance(command, CallCommand)
    more = sum(len(items) for _, (_, items, _) in uncertain) - len(numbers)
    which = "" if single else f" for {_format_items(numbers)}"
    message = (
        f"`{activity}` must not run twice, and it may have run{which} on {names.get(peer, peer)}, which gave no result"
        f"{f'; the same holds for {more} more' if more else ''}: `meshwit resume {job} --again` runs it again, "
        f"`meshwit resume {job} --skip` counts it as failed"
    )
    return Failure(message, command.span, activity, None if single else numbers[0], peer=peer)


def _format_items(numbers: Sequence[int]) -> str:
    named = ", ".join(str(number) for number in numbers[:ITEMS_NAMED_MAX])
    left = len(numbers) - ITEMS_NAMED_MAX
    return f"item{'s' if len(numbers) > 1 else ''} {named}{f' and {left} more' if left > 0 else ''}"
