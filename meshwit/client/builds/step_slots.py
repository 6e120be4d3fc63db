"""Gives each step of a build a slot, here or on another device.

A step that stays here is run by its own launcher, which costs nothing and keeps its terminal. So the leader never sees
it, and the choice between here and away is made in this process, by the scheduler that places all other jobs. To that,
all other devices are one peer, and the leader chooses among them.
"""

import math
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.effects import Assign, Effect
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.rate_model import RatePrior

SHORT_S: Final = 0.05
"""Sending a step away costs this device about half as much."""
SAMPLES: Final = 8
ENDING_SHARE: Final = 0.8
"""The build tool is taken to have no further steps ready once the open ones fall below this share of their peak."""
RECHECK_S: Final = 0.25
LOCAL_WAIT_S: Final = 10.0
"""A step that must run here then starts without a slot, in case those that have one are waiting for it."""
_HERE, _AWAY = PeerId("here"), PeerId("away")


@dataclass(eq=False)
class StepClaim:
    """A step's wait for a slot, and then its use. Steps of one `family` take about as long.

    Attributes:
        item: its number in the scheduler; None while that does not know it.
    """

    family: Hashable
    may_leave: bool
    is_away: bool = False
    item: int | None = None
    since: float = field(default_factory=time.monotonic)
    granted: threading.Event = field(default_factory=threading.Event)


class StepSlots:
    """Decides where and when each step of a build starts.

    Thread-safe. `count_away` returns the current number of slots on other devices.
    """

    def __init__(self, here: int, count_away: Callable[[], int]) -> None:
        self._here_max, self._count_away = here, count_away
        self._lock = threading.Lock()
        self._staying: list[StepClaim] = []
        self._scheduled: dict[int, StepClaim] = {}
        self._here: set[StepClaim] = set()
        self._seconds: defaultdict[Hashable, deque[float]] = defaultdict(lambda: deque(maxlen=SAMPLES))
        self._started_here_at, self._claims_peak = 0.0, 0
        config, now = SchedulerConfig(beats=True, silence_min_s=math.inf), time.monotonic()
        self._scheduler = GridScheduler("Adaptive", 0, complete=False, config=config, once=True)
        self._scheduler.peer_joined(_HERE, here, RatePrior(1.0), now, is_home=True)
        self._scheduler.peer_joined(_AWAY, 0, RatePrior(1.0), now)
        self._scheduler.start(now)

    @property
    def is_idle_here(self) -> bool:
        """Whether this device could start a step."""
        return len(self._here) < self._here_max

    def acquire(self, claim: StepClaim, should_stop: Callable[[], bool]) -> None:
        """Wait until the claim is granted, or no longer wanted. Release it in both cases."""
        with self._lock:
            self._staying.insert(len(self._staying) if claim.may_leave else 0, claim)
            self._grant()
        while not (claim.granted.wait(RECHECK_S) or should_stop()):
            with self._lock:
                waiting = (each for each in self._scheduled.values() if not each.granted.is_set())
                if claim is (self._staying[0] if self._staying else next(waiting, None)):
                    self._grant()

    def release(self, claim: StepClaim, away_s: float = 0.0) -> None:
        """Free a slot; `away_s` is the time of a step on another device. Calling it again does nothing."""
        with self._lock:
            now, seconds = time.monotonic(), away_s
            if claim in self._here:
                self._here.remove(claim)
                self._seconds[claim.family].append(seconds := now - claim.since)
            if claim in self._staying:
                self._staying.remove(claim)
            if claim.item is not None and claim.item in self._scheduled:
                del self._scheduled[claim.item]
                if seconds:
                    self._grant_staying(now)  # before the scheduler fills the slot
                    peer = _AWAY if claim.is_away else _HERE
                    self._start(self._scheduler.finished(peer, [claim.item], [seconds], now))
                else:
                    self._start(self._scheduler.set_aside([claim.item], now))
            self._grant()

    def _grant(self) -> None:
        now, scheduler = time.monotonic(), self._scheduler
        # Steps that were taken to be short are not, if they keep others waiting.
        movable = [claim for claim in self._staying if claim.may_leave]
        movable = [claim for claim in movable if not self._is_short(claim) or now - self._started_here_at > RECHECK_S]
        self._staying = [claim for claim in self._staying if claim not in movable]
        for number, claim in enumerate(movable, start=len(scheduler.assignments.states)):
            claim.item, self._scheduled[number] = number, claim
        self._grant_staying(now)
        self._claims_peak = max(self._claims_peak, len(self._scheduled))
        is_ending, away = len(self._scheduled) + 1 < ENDING_SHARE * self._claims_peak, self._count_away()
        scheduler.expect_items(len(movable) + (0 if is_ending else scheduler.pending_count))
        # While steps abound, a second one per slot hides the round trip.
        depth = 2 if scheduler.pending_count > self._here_max + away and not is_ending else 1
        self._start(scheduler.slots_changed(_AWAY, depth * away, now))
        self._start(scheduler.append(len(movable), None, now) if movable else scheduler.tick(now))

    def _grant_staying(self, now: float) -> None:
        """Start the steps that stay here, and offer the scheduler the slots that they leave."""
        for claim in list(self._staying):
            extra_slots = 1 if self._is_short(claim) else 0  # short steps do not wait for long ones
            is_overdue = not claim.may_leave and now - claim.since > LOCAL_WAIT_S
            if is_overdue or len(self._here) < self._here_max + extra_slots:
                self._staying.remove(claim)
                self._start_here(claim)
        taken = len(self._staying) + sum(claim.item is None for claim in self._here)
        self._start(self._scheduler.slots_changed(_HERE, max(0, self._here_max - taken), now))

    def _is_short(self, claim: StepClaim) -> bool:
        return max(self._seconds[claim.family], default=SHORT_S) < SHORT_S

    def _start(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Assign):
                claim = self._scheduled[effect.numbers[0]]
                self._start(self._scheduler.batch_started(effect.peer, effect.batch, time.monotonic()))
                if effect.peer == _HERE:
                    self._start_here(claim)
                else:
                    claim.is_away = True
                    claim.granted.set()

    def _start_here(self, claim: StepClaim) -> None:
        self._here.add(claim)
        claim.since = self._started_here_at = time.monotonic()
        claim.granted.set()
