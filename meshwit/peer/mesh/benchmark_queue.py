"""The activities that this device has yet to benchmark, and those that this peer announces as needed by jobs.

A peer whose owner submits a job announces the activities of that job in a record (topic `need`) that expires soon.
Every peer that receives it benchmarks those it has not benchmarked yet. Peers do not pass needs on: gossip does. The
cost is bounded whatever is announced: each installed activity is benchmarked once, and again after an hour if that
failed.

Pure. `now` is monotonic.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

TOPIC: Final = "need"
ACTIVITIES_MAX: Final = 64
"""Activities in the queue, and in one announcement."""
NAME_CHARS_MAX: Final = 128
KEPT_S: Final = 600.0
"""Seconds for which a need is announced, for peers that join late. Longer: benchmarks for jobs that have ended."""
RETRY_AFTER_S: Final = 3600.0
"""Pause after a benchmark that failed, or that measured another version than the one installed here."""
_TRIED_MAX: Final = 1024


class BenchmarkQueue:
    """Activities to benchmark, each once, in the order of the requests. One above the limit must be requested again."""

    def __init__(self) -> None:
        self._waiting: dict[str, None] = {}
        self._tried: dict[str, float] = {}

    def add(self, activities: Iterable[str], now: float) -> None:
        """Adds activities, except those benchmarked lately."""
        for activity in activities:
            tried = self._tried.get(activity)
            if tried is not None and now - tried < RETRY_AFTER_S:
                continue
            if len(self._waiting) < ACTIVITIES_MAX:
                self._waiting.setdefault(activity)

    def first(self) -> str | None:
        """The next activity to benchmark; None if there is none."""
        return next(iter(self._waiting), None)

    def remove_tried(self, activity: str, now: float) -> None:
        """Removes an activity after its benchmark, successful or not."""
        self._waiting.pop(activity, None)
        self._tried.pop(activity, None)
        self._tried[activity] = now
        while len(self._tried) > _TRIED_MAX:
            del self._tried[next(iter(self._tried))]


class AnnouncedNeeds:
    """The activities that this peer has announced as needed by its owner's jobs."""

    def __init__(self) -> None:
        self._announced_at: dict[str, float] = {}

    def add(self, activities: Iterable[str], now: float) -> list[str]:
        """The activities to announce now, the newest last; empty if all of them are announced already."""
        asked = list(dict.fromkeys(activities))[:ACTIVITIES_MAX]
        if all(now - self._announced_at.get(one, -KEPT_S) < KEPT_S / 2 for one in asked):
            return []
        for one in asked:
            self._announced_at.pop(one, None)
            self._announced_at[one] = now
        recent = [one for one, at in self._announced_at.items() if now - at < KEPT_S][-ACTIVITIES_MAX:]
        self._announced_at = {one: self._announced_at[one] for one in recent}
        return recent


def encode_need(activities: list[str]) -> bytes:
    """The payload of a `need` record."""
    return msgspec.msgpack.encode({"activities": activities[-ACTIVITIES_MAX:]})


def decode_need(payload: bytes) -> list[str]:
    """The activities in the `need` record of a peer; empty if it cannot be read. Never raises."""
    try:
        needs = msgspec.msgpack.decode(payload, type=dict[str, list[str]])
    except msgspec.MsgspecError, ValueError, RecursionError:  # ValueError: invalid UTF-8
        return []
    return [one for one in needs.get("activities", []) if 0 < len(one) <= NAME_CHARS_MAX][:ACTIVITIES_MAX]
