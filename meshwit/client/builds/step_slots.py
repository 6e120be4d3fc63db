"""Gives each step of a build the first free slot, here or on another device.

A step that stays here is run by its own launcher, which costs nothing and keeps its terminal. So this device comes
first, and the mesh's scheduler only chooses among the others.
"""

from __future__ import annotations

import heapq
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final

SHORT_S: Final = 0.05
"""Sending a step away costs this device about half as much."""
SAMPLES: Final = 8
ENDING_SHARE: Final = 0.8
"""The build tool is taken to have no further steps ready once the open ones fall below this share of their peak."""
RECHECK_S: Final = 0.25
LOCAL_WAIT_S: Final = 10.0
"""A step that must run here then starts without a slot, in case those that have one are waiting for it."""


@dataclass(eq=False)
class StepClaim:
    """A step's wait for a slot, and then its use. Steps of one `family` take about as long."""

    family: Hashable
    may_leave: bool
    is_away: bool = False
    since: float = field(default_factory=time.monotonic)
    granted: threading.Event = field(default_factory=threading.Event)


class StepSlots:
    """Decides where and when each step of a build starts.

    Thread-safe. `count_away` returns the current number of slots on other devices.
    """

    def __init__(self, here: int, count_away: Callable[[], int]) -> None:
        self._here_max, self._count_away = here, count_away
        self._lock = threading.Lock()
        self._waiting: list[StepClaim] = []
        self._here: set[StepClaim] = set()
        self._away: set[StepClaim] = set()
        self._seconds: defaultdict[Hashable, deque[float]] = defaultdict(lambda: deque(maxlen=SAMPLES))
        self._started_here_at, self._claims_peak = 0.0, 0
        self._free_away: list[float] = []
        """Holds the duration of the last step of each free slot on another device."""

    @property
    def is_idle_here(self) -> bool:
        """Whether this device could start a step."""
        return len(self._here) < self._here_max

    def acquire(self, claim: StepClaim, should_stop: Callable[[], bool]) -> None:
        """Wait until the claim is granted, or no longer wanted. Release it in both cases."""
        with self._lock:
            self._waiting.insert(len(self._waiting) if claim.may_leave else 0, claim)
            self._grant()
        while not (claim.granted.wait(RECHECK_S) or should_stop()):
            with self._lock:
                if self._waiting[:1] == [claim]:
                    self._grant()

    def release(self, claim: StepClaim, away_s: float = 0.0) -> None:
        """Free a slot; `away_s` is the time of a step on another device. Calling it again does nothing."""
        with self._lock:
            if claim in self._here:
                self._seconds[claim.family].append(time.monotonic() - claim.since)
            elif claim in self._away and len(self._away) <= self._count_away():
                heapq.heappush(self._free_away, away_s)
            self._here.discard(claim)
            self._away.discard(claim)
            if claim in self._waiting:
                self._waiting.remove(claim)
            self._grant()

    def _grant(self) -> None:
        now, away_max = time.monotonic(), self._count_away()
        claims = len(self._waiting) + len(self._here) + len(self._away)
        self._claims_peak = max(self._claims_peak, claims)
        is_ending = claims + 1 < ENDING_SHARE * self._claims_peak
        for claim in list(self._waiting):
            is_short = max(self._seconds[claim.family], default=SHORT_S) < SHORT_S
            is_overdue = not claim.may_leave and now - claim.since > LOCAL_WAIT_S
            stays = not claim.may_leave or (is_short and now - self._started_here_at < RECHECK_S)
            stays = stays or (is_ending and self._is_sooner_here(claim, now))
            # While steps abound, a second one per slot hides the round trip.
            depth = 2 if len(self._waiting) > self._here_max + away_max and not is_ending else 1
            if is_overdue or len(self._here) < self._here_max + is_short:  # short steps do not wait for long ones
                self._here.add(claim)
                self._started_here_at = now
            elif not stays and len(self._away) < depth * away_max:
                self._away.add(claim)
                claim.is_away = True
                if self._free_away:
                    heapq.heappop(self._free_away)
            else:
                continue
            self._waiting.remove(claim)
            claim.since = now
            claim.granted.set()

    def _is_sooner_here(self, claim: StepClaim, now: float) -> bool:
        """Whether this device, at its recent pace, ends all waiting steps before a slow one would end a single step."""
        if not (self._free_away and (samples := self._seconds[claim.family])):
            return False
        mean_s = sum(samples) / len(samples)
        keeps_pace = now - self._started_here_at < 2 * mean_s
        return keeps_pace and (len(self._waiting) / self._here_max + 0.5) * mean_s < self._free_away[0]
