"""Decide how many slots each step may use, and notify leaders of changes. Core.

`slot_shares` divides the slots; this module decides which steps take part. A step without recent batches reserves no
slots, and a step suspended by the owner gets none.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Final, TypeVar

import msgspec

from meshwit.bench.sizes import rough_size
from meshwit.model.ids import PeerId
from meshwit.peer.policy.job_policy import JobPolicy
from meshwit.peer.protocol.tasks import OpenStep, SlotsGranted
from meshwit.peer.worker.effects import Effect, SendToLeader
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.resource_ledger import ResourceLedger

TURN_S: Final = 1.0
"""Length of a turn if there are more steps than slots: shorter costs messages, longer makes steps wait."""
IDLE_S: Final = 0.25
"""Idle time after which a step stops reserving slots."""
K = TypeVar("K", bound=Hashable)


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
        self.policy = JobPolicy()
        self._me = me
        self._steps = steps
        self.resources = ResourceLedger(steps)
        self._turn = 0
        self._turned_at = 0.0

    def hosted(self) -> list[HostedStep]:
        """All steps at this peer."""
        return list(self._steps())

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
        if not self.resources.capacity(step.resources):
            return f"lacks the resources for one task: {step.resources.requirement}"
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
        exact = self.slots < self._slots_max or any(
            step.cores > 1 or step.memory_bytes or step.is_counted for step in steps if step.busy
        )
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
        ready = self.resources.admitted(ready)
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


class SlotClaim(msgspec.Struct, frozen=True):
    """A step's claim to slots.

    Attributes:
        job: the step's job, which shares are divided by.
        slots_max: most tasks that the step can run at a time.
        cores: slots that each of its tasks takes.
        memory_bytes: memory that each needs.
    """

    job: Hashable
    priority: int
    slots_max: int
    cores: int = 1
    memory_bytes: int = 0


def share_slots(slots: int, claims: Mapping[K, SlotClaim], turn: int, memory_bytes: float = math.inf) -> dict[K, int]:
    """Divide the slots and the memory; return the number of tasks for each claim.

    Steps of higher priority go first and leave what they cannot use. Among equals each job has an equal share, whatever
    the number of its steps, and each step of a job an equal part of that (max-min fairness: Bertsekas and Gallager
    1992, section 6.5.2, in whole slots by largest remainder). If there are more steps than slots they take turns, so
    that none starves. The sum is never more than the slots, so two leaders cannot overbook a peer.

    Args:
        turn: counts the turns that steps take if slots are too few.
    """
    granted = dict.fromkeys(claims, 0)
    left, memory_left = slots, memory_bytes

    def fits(key: K) -> bool:
        claim = claims[key]
        return granted[key] < claim.slots_max and claim.cores <= left and claim.memory_bytes <= memory_left

    for priority in sorted({claim.priority for claim in claims.values()}, reverse=True):
        tier = [key for key, claim in claims.items() if claim.priority == priority and claim.slots_max > 0]
        start = turn % len(tier) if tier else 0
        tier = tier[start:] + tier[:start]
        jobs: dict[Hashable, list[K]] = {}
        for key in tier:
            jobs.setdefault(claims[key].job, []).append(key)
        while left > 0:
            open_jobs = [keys for keys in jobs.values() if any(map(fits, keys))]
            if not open_jobs:
                break
            keys = min(open_jobs, key=lambda each: sum(granted[key] * claims[key].cores for key in each))
            chosen = min(filter(fits, keys), key=lambda key: granted[key] * claims[key].cores)
            granted[chosen] += 1
            left -= claims[chosen].cores
            memory_left -= claims[chosen].memory_bytes
    return granted
