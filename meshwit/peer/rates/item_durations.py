"""Remember relative item durations for activities that do not estimate their work. Core.

Items such as video frames or a folder's files often recur, and the longest should start first. Items are identified
by fingerprint, and durations are relative to the step's median. Nothing is stored if all are similar.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

ITEMS_MAX: Final = 5_000
"""Items of one step; in longer steps differences even out by themselves."""
ITEMS_MIN: Final = 8
ACTIVITIES_MAX: Final = 64
KNOWN_MIN: Final = 0.9
"""Share of a step's items that must be known; otherwise none is used."""
ALIKE: Final = 0.2
"""Standard deviation of the logarithm below which items count as alike."""


class ActivityDurations(msgspec.Struct, frozen=True, array_like=True):
    """Relative lengths of the items of one activity, by fingerprint."""

    lengths: dict[bytes, float]


class ItemDurations:
    """Relative lengths of items, by activity.

    Args:
        known: lengths stored earlier, by activity.
    """

    def __init__(self, known: Mapping[str, ActivityDurations] | None = None) -> None:
        self._known: dict[str, dict[bytes, float]] = {}
        self.remember(known or {})

    @property
    def known(self) -> dict[str, ActivityDurations]:
        """The lengths to store for the next time."""
        return {activity: ActivityDurations(lengths) for activity, lengths in self._known.items()}

    def __contains__(self, activity: object) -> bool:
        return activity in self._known

    def remember(self, known: Mapping[str, ActivityDurations]) -> None:
        """Add lengths stored earlier; newer ones stay."""
        for activity, kept in known.items():
            if all(math.isfinite(each) and each > 0 for each in kept.lengths.values()):
                self._known.setdefault(activity, dict(kept.lengths))

    def learn(self, activity: str, prints: Sequence[bytes], lengths: Sequence[float]) -> None:
        """Add the lengths of a finished step; a length that is not above 0 is unknown."""
        pairs = [(print_, each) for print_, each in zip(prints, lengths, strict=True) if 0 < each < math.inf]
        if len(pairs) < ITEMS_MIN:
            return
        logs = [math.log(each) for _, each in pairs]
        mean = sum(logs) / len(logs)
        spread = math.sqrt(sum((each - mean) ** 2 for each in logs) / len(logs))
        before = self._known.pop(activity, {})
        if spread < ALIKE:
            return
        before.update(pairs)
        while len(before) > ITEMS_MAX:
            del before[next(iter(before))]
        self._known[activity] = before
        while len(self._known) > ACTIVITIES_MAX:
            del self._known[next(iter(self._known))]

    def recall(self, activity: str, prints: Sequence[bytes]) -> list[float] | None:
        """The lengths of a step's items, with the mean for the few new ones; None if too few are known."""
        known = self._known.get(activity)
        if known is None or len(prints) < ITEMS_MIN:
            return None
        found = [known[each] for each in prints if each in known]
        if len(found) < KNOWN_MIN * len(prints):
            return None
        mean = sum(found) / len(found)
        return [known.get(each, mean) for each in prints]
