"""Decide when a taken-over job needs a user's decision. Core.

It does if run-once items may have run, or if the next activity uses another device's files.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, TypeAlias

from meshwit.lang.control import Failure
from meshwit.lang.runtime.wishes import CallWish, Path, SleepWish, StepWish, Wish
from meshwit.outcome import TaskFault
from meshwit.peer.leader.script.journal import Journal
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.step_factory import activities_of, settings_of
from meshwit.peer.leader.steps.step_settings import StepSettings

Question: TypeAlias = tuple[Path, list[int], str]
"""Path of the step, its items, and the name of the peer that had them."""
ITEMS_NAMED_MAX: Final = 5
SKIPPED: Final = TaskFault(
    "skipped", "it may have run when its leader was lost, and it was decided not to run it again"
)


def doubtful_wishes(
    wishes: Iterable[Wish], journal: Journal, dispatcher: Dispatcher, defaults: StepSettings
) -> list[tuple[CallWish | StepWish, Question]]:
    """Find commands whose run-once items may have run, each with its question.

    Skips items that have a recovered result or are still held by a worker.
    """
    doubtful: list[tuple[CallWish | StepWish, Question]] = []
    for wish in wishes:
        intended = {} if isinstance(wish, SleepWish) else journal.doubtful(wish.path)
        if isinstance(wish, SleepWish) or not intended:
            continue
        settings, recovered = settings_of(wish, defaults), dispatcher.recovered
        sure = dispatcher.held_items(wish.path, activities_of(wish), settings) | {*recovered.results(wish.path)}
        if settings.once and not recovered.answers(wish.path):
            left = {number: peer for number, peer in intended.items() if number not in sure}
            doubtful += [(wish, question) for question in _by_peer(wish.path, left)]
    return doubtful


def _by_peer(path: Path, doubtful: Mapping[int, str]) -> list[Question]:
    by_peer: dict[str, list[int]] = {}
    for number, peer in sorted(doubtful.items()):
        by_peer.setdefault(peer, []).append(number)
    return [(path, numbers, peer) for peer, numbers in by_peer.items()]


def files_elsewhere(wishes: Iterable[Wish], submitter: str, job: str) -> Failure | None:
    """Report that a job must resume at `submitter`, which has its files; None if no command needs them.

    An empty `submitter` means the files are local.
    """
    for wish in wishes if submitter else ():
        if not isinstance(wish, SleepWish):
            local = next((each for each in activities_of(wish) if each.local), None)
            if local is not None:
                message = (
                    f"`{local.name}` works on files on {submitter}, where the job was submitted: it continues "
                    f"there when that device is back, or with `meshwit resume {job}` there"
                )
                return Failure(message, wish.span, local.name)
    return None


def may_have_run(
    doubtful: Sequence[tuple[CallWish | StepWish, Question]], job: str, names: Mapping[Any, str]
) -> Failure:
    """Say that items may have run, and which commands decide about them."""
    wish, (_, numbers, peer) = doubtful[0]
    activity = activities_of(wish)[0].name
    single = isinstance(wish, CallWish)
    more = sum(len(items) for _, (_, items, _) in doubtful) - len(numbers)
    which = "" if single else f" for {_items(numbers)}"
    message = (
        f"`{activity}` must not run twice, and it may have run{which} on {names.get(peer, peer)}, which gave no result"
        f"{f'; the same holds for {more} more' if more else ''}: `meshwit resume {job} --again` runs it again, "
        f"`meshwit resume {job} --skip` counts it as failed"
    )
    return Failure(message, wish.span, activity, None if single else numbers[0], peer=peer)


def _items(numbers: Sequence[int]) -> str:
    named = ", ".join(str(number) for number in numbers[:ITEMS_NAMED_MAX])
    left = len(numbers) - ITEMS_NAMED_MAX
    return f"item{'s' if len(numbers) > 1 else ''} {named}{f' and {left} more' if left > 0 else ''}"
