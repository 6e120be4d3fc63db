"""Lets the first task of a peer go on after it has lost to a duplicate, while further items may come.

The task may be loading something, and killing its process would make the next task load that again. It may also hang,
so the warm-up has an end. Each further one lasts twice as long, or a peer that needs more time would load and be killed
for ever.
"""

import math
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.sched.assignments import StepAssignments
from meshwit.peer.sched.effects import Drop, Effect, TakeBack
from meshwit.peer.sched.forecast import Forecast

WARM_UP_S: Final = 60.0
"""The length of a peer's first warm-up. If lower, more loading is repeated. If higher, a hung task stays for longer."""


class _WarmUp(NamedTuple):
    ends_at: float
    length_s: float


class WarmUps:
    """Defers the drops of losing runs in one step."""

    def __init__(self, forecast: Forecast, assignments: StepAssignments) -> None:
        self._forecast, self._assignments = forecast, assignments
        self._deferred: list[tuple[float, Drop]] = []
        self._latest: dict[PeerId, _WarmUp] = {}

    @property
    def next_drop_at(self) -> float:
        """The time at which `take_due_drops` has something to do; infinite if never."""
        return min((due for due, _ in self._deferred), default=math.inf)

    def spare_first_tasks(self, effects: list[Effect], now: float) -> list[Effect]:
        """Defer the drops on peers without a result. Items that have not begun there still leave."""
        return [self._defer(effect, now) if isinstance(effect, Drop) else effect for effect in effects]

    def take_due_drops(self, now: float) -> list[Effect]:
        """Return the deferred drops whose time has come, without the items that their peers have got again."""
        drops = [drop for due, drop in self._deferred if due <= now]
        self._deferred = [(due, drop) for due, drop in self._deferred if due > now]
        effects: list[Effect] = []
        for drop in drops:
            items = [item for item in drop.items if not self._assignments.is_held_by(item, drop.peer)]
            if items and any(holder.peer == drop.peer for holder in self._forecast.holders):
                effects.append(Drop(drop.peer, items))
        return effects

    def _defer(self, drop: Drop, now: float) -> Effect:
        holder = next((holder for holder in self._forecast.working() if holder.peer == drop.peer), None)
        # On the caller's device, nothing would discard the files that the losing call writes.
        if holder is None or holder.has_results or holder is self._forecast.home or is_outsider(drop.peer):
            return drop
        warm_up = self._latest.get(drop.peer)
        if warm_up is None or now >= warm_up.ends_at:
            length_s = 2 * warm_up.length_s if warm_up else WARM_UP_S
            warm_up = self._latest[drop.peer] = _WarmUp(now + length_s, length_s)
        self._deferred.append((warm_up.ends_at, drop))
        return TakeBack(drop.peer, drop.items)
