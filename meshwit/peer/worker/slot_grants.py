"""Decide how many slots each step may use, and notify leaders of changes. Core.

`slot_shares` divides the slots; this module decides which steps take part. A step without recent batches reserves no
slots, and a step suspended by the owner gets none.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final

from meshwit.bench.sizes import rough_size
from meshwit.ids import PeerId
from meshwit.peer.protocol.tasks import OpenStep, SlotsGranted
from meshwit.peer.worker.effects import Effect, SendToLeader
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.slot_shares import SlotClaim, share_slots

TURN_S: Final = 1.0
"""Length of a turn if there are more steps than slots: shorter costs messages, longer makes steps wait."""
IDLE_S: Final = 0.25
"""Idle time after which a step stops reserving slots."""


class SlotGrants:
    """The slots of a peer.

    Args:
        me: this peer: its own jobs run even while it rests.
        slots: tasks of one core at the same time.
        steps: all steps that are hosted.
        memory_bytes: for the tasks of all steps that say how much they need.

    Attributes:
        resting: the owner lets the device do nothing for others.
    """

    def __init__(
        self, me: PeerId, slots: int, steps: Callable[[], Iterable[HostedStep]], memory_bytes: float = math.inf
    ) -> None:
        self.slots = self._slots_max = slots
        self.memory_bytes = memory_bytes
        self.resting = False
        self._me = me
        self._steps = steps
        self._turn = 0
        self._turned_at = 0.0

    def limit(self, slots: int) -> None:
        """Limit the slots offered, between one and the initial count."""
        self.slots = max(1, min(slots, self._slots_max))

    def rests_for(self, step: HostedStep) -> bool:
        """True if a step gets nothing because the device rests and the step is another peer's."""
        return self.resting and step.leader != self._me

    @property
    def free(self) -> int:
        """Slots that nobody uses."""
        return max(0, self.slots - sum(min(len(step.running), step.slots_max) * step.cores for step in self._steps()))

    def why_never(self, step: OpenStep) -> str:
        """Why a task of the step can never run here; empty if it can."""
        if step.cores > self.slots:
            return f"offers {self.slots} of its cores, a task needs {step.cores}"
        if step.memory_bytes > self.memory_bytes:
            return f"offers {rough_size(self.memory_bytes)} of memory, a task needs {rough_size(step.memory_bytes)}"
        return ""

    def next_step(self) -> HostedStep | None:
        """Choose the step whose batch runs next: highest priority, then the one that uses least of its slots.

        None if none can go on. Batches may wait in the pool, behind those that run, as long as each task takes one
        slot. Otherwise they begin only where they fit.
        """
        steps = list(self._steps())
        if not any(step.queue for step in steps):
            return None
        busy = frozenset[str]().union(*(step.exclusive for step in steps if step.running))
        exact = self.slots < self._slots_max or any(step.cores > 1 or step.memory_bytes for step in steps if step.busy)
        cores = self.slots - sum(len(step.running) * step.cores for step in steps) if exact else 1
        memory = self.memory_bytes - sum(len(step.running) * step.memory_bytes for step in steps) if exact else 0
        ready = [
            step
            for step in steps
            if not step.missing
            and not self.rests_for(step)
            and any(not each.missing for each in step.queue)
            and not (step.exclusive & busy)
            and not (step.opened.one_at_a_time and step.running)
            and not (exact and (step.cores > cores or step.memory_bytes > memory or len(step.running) >= step.granted))
        ]
        return min(
            ready, key=lambda step: (-step.opened.priority, len(step.running) / max(0.5, step.granted)), default=None
        )

    def tick(self, now: float) -> None:
        """Begin the next turn if it is due."""
        if now - self._turned_at >= TURN_S:
            self._turned_at = now
            self._turn += 1

    def share(self, now: float) -> list[Effect]:
        """Redistribute the slots and notify each leader whose grant changed."""
        claims = {
            step.number: SlotClaim(
                (step.leader, step.opened.job), step.opened.priority, step.slots_max, step.cores, step.memory_bytes
            )
            for step in self._steps()
            # A step without slots gets no batches for that very reason; its turn shows whether it wants any.
            if (step.queue or step.running or step.granted <= 0 or not idle(step, now)) and not self.rests_for(step)
        }
        granted = share_slots(self.slots, claims, self._turn, self.memory_bytes)
        effects: list[Effect] = []
        for step in self._steps():
            # An idle step reserves no slots, but its leader keeps its grant.
            slots = granted.get(step.number, 0 if self.rests_for(step) else step.granted)
            if step.number in claims or slots == 0:
                if slots != step.granted and step.orphaned_at is None:
                    effects.append(SendToLeader(step.leader, SlotsGranted(step.opened.step, slots)))
                if step.granted <= 0 < slots:
                    step.active_at = now
                step.granted = slots
        return effects


def idle(step: HostedStep, now: float) -> bool:
    """True if a step has had no batch for so long that others may use its slots."""
    return now - step.active_at > IDLE_S
