"""Notes that the items of a job write while they run, and their evaluation. Pure but for reading the file.

Each run of an item writes a line when it begins and one when it ends, with the peer's name and the time. All peers
share this machine's clock.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

REPORTED_S = 0.5
"""Age from which a result counts as reported to the leader and recorded on standbys."""


@dataclass(slots=True)
class Run:
    """One run of an item; `ended` is None if it did not end."""

    item: int
    peer: str
    began: float
    ended: float | None = None


@dataclass(frozen=True, slots=True)
class Repeats:
    """Numbers of repeated runs of items, by reason.

    Attributes:
        needless: after the loss, although the result had been reported.
        lost: after the loss, since the item was running on a lost peer, or only that peer had its result.
        other: all others, as of the last items, which idle peers run a second time to end sooner.
        oldest_s: age at the loss of the oldest lost result of a repeated item; 0 if no results were lost.
    """

    needless: int
    lost: int
    other: int
    oldest_s: float = 0.0


def runs_of(file: Path) -> list[Run]:
    """All runs in a file of notes, in the order of their start."""
    found: list[Run] = []
    open_runs: dict[tuple[int, str, str], Run] = {}
    for line in file.read_text().splitlines() if file.exists() else []:
        what, item, peer, process, at = line.split()
        key = (int(item), peer, process)
        if what == "began":
            found.append(Run(int(item), peer, float(at)))
            open_runs[key] = found[-1]
        elif key in open_runs:
            open_runs.pop(key).ended = float(at)
    return sorted(found, key=lambda run: run.began)


def repeats(runs: Sequence[Run], lost_at: float, lost: Collection[str]) -> Repeats:
    """Count the repeated runs by reason."""
    of_item: dict[int, list[Run]] = defaultdict(list)
    for run in runs:
        of_item[run.item].append(run)
    needless = gone = other = 0
    oldest_s = 0.0
    for runs_of_one in of_item.values():
        for number, run in enumerate(runs_of_one[1:], 1):
            before = runs_of_one[:number]
            if run.began <= lost_at:
                other += 1
            elif any(_was_reported(earlier, run.began, lost_at, lost) for earlier in before):
                needless += 1
            elif all(earlier.peer in lost for earlier in before):
                gone += 1
                oldest_s = max([oldest_s, *(lost_at - each.ended for each in before if each.ended is not None)])
            else:
                other += 1
    return Repeats(needless, gone, other, oldest_s)


def _was_reported(run: Run, by: float, lost_at: float, lost: Collection[str]) -> bool:
    until = min(by, lost_at) if run.peer in lost else by
    return run.ended is not None and run.ended + REPORTED_S < until


def begun_after(runs: Iterable[Run], at: float, besides: Collection[str] = ()) -> float | None:
    """Time of the first start of an item after `at`, on other peers than `besides`."""
    return min((run.began for run in runs if run.began > at and run.peer not in besides), default=None)


def longest_pause(runs: Sequence[Run], since: float, besides: Collection[str] = ()) -> float:
    """Longest time between two starts of items since `since`, on other peers than `besides`."""
    times = [since, *(run.began for run in runs if run.began > since and run.peer not in besides)]
    return max((later - earlier for earlier, later in itertools.pairwise(times)), default=0.0)
