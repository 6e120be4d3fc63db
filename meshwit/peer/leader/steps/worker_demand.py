"""Decide when a step needs peers that are not linked yet, and how many. Core.

A step searches in rounds while it has more items than slots. Rounds double in size, so a short step opens few links.
A search is exhausted when a round adds no worker; for a step without any worker, only when no candidate is left.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from meshwit.lang.offer import Activity
from meshwit.peer.leader.effects import FindWorkers
from meshwit.peer.leader.steps.step_run import StepRun

CHECK_EVERY_S: Final = 0.25
"""A step that ends sooner does not search, unless it has no worker."""
ROUND_PEERS_MIN: Final = 32
ROUND_PEERS_MAX: Final = 512
ROUNDS_MAX: Final = 16
"""Enough to try several thousand members; without a limit, unreachable ones would be tried for ever."""
RETRY_S: Final = 15.0
"""Pause after an exhausted search, doubled each time. Lower opens useless links; higher finds new members later."""
RETRY_S_MAX: Final = 900.0


@dataclass(slots=True)
class StepSearch:
    """The search of one step; `due` is infinite during a round."""

    step: StepRun
    activities: tuple[str, ...]
    due: float
    rounds: int = 0
    retry_s: float = RETRY_S
    workers_before: int = 0
    is_exhausted: bool = False


class WorkerDemand:
    """The searches of one job."""

    def __init__(self) -> None:
        self.is_enabled = False
        self._searches: dict[int, StepSearch] = {}

    def may_find(self, step: StepRun, activities: Sequence[Activity]) -> bool:
        """True if a search may still add a worker to a step, which need not be open yet."""
        if (search := self._searches.get(step.number)) is not None:
            return not search.is_exhausted
        return self.is_enabled and (step.settings.sends_files or not any(activity.local for activity in activities))

    def watch(self, step: StepRun, activities: Sequence[Activity], now: float) -> None:
        """Search for an open step whenever it lacks workers."""
        if step.number not in self._searches and self.may_find(step, activities):
            names = tuple(activity.name for activity in activities)
            self._searches[step.number] = StepSearch(step, names, due=now + CHECK_EVERY_S if step.workers else now)

    def forget(self, number: int) -> None:
        """Drop a step that has ended."""
        self._searches.pop(number, None)

    def worker_lost(self, number: int, now: float) -> None:
        """End the pause of a step, so that a replacement is found soon."""
        if (search := self._searches.get(number)) is not None and search.due < math.inf:
            search.due = min(search.due, now + CHECK_EVERY_S)

    def next_deadline(self) -> float:
        """When `start_rounds` is due; infinite for never."""
        return min(search.due for search in self._searches.values()) if self._searches else math.inf

    def start_rounds(self, now: float) -> Iterator[FindWorkers]:
        """Start the rounds that are due."""
        for number, search in self._searches.items():
            if search.due > now:
                continue
            step = search.step
            count = min(ROUND_PEERS_MIN << search.rounds, ROUND_PEERS_MAX)
            if step.workers:
                count = min(count, _count_missing(step))
            search.due, search.workers_before = math.inf if count > 0 else now + CHECK_EVERY_S, len(step.workers)
            if count > 0:
                yield FindWorkers(
                    step=number, activities=search.activities, requires=step.settings.requires, count=count
                )

    def round_ended(self, number: int, *, had_candidates: bool, now: float) -> None:
        """Plan the next round; the peers that this one found have joined."""
        if (search := self._searches.get(number)) is None:
            return
        workers = len(search.step.workers)
        search.is_exhausted = not had_candidates or 0 < workers <= search.workers_before or search.rounds >= ROUNDS_MAX
        if search.is_exhausted:
            search.due, search.rounds = now + search.retry_s, 0
            search.retry_s = min(2 * search.retry_s, RETRY_S_MAX)
        else:
            search.due, search.rounds = now, search.rounds + 1


def _count_missing(step: StepRun) -> int:
    """How many more peers, like the present ones, would give every item a slot."""
    slots = sum(map(step.slots_of, step.workers.values()))
    waiting = min(step.scheduler.assignments.unsettled, step.total - step.done) - slots
    missing = math.ceil(waiting / max(1.0, slots / len(step.workers)))
    peers_max = 1 if step.single else step.settings.peers_max
    return min(missing, peers_max - len(step.workers)) if peers_max else missing
