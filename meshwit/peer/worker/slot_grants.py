"""Decide how many slots each step may use, and notify leaders of changes. Core.

`slot_shares` divides the slots; this module decides which steps take part, and ranks those of one person: by the job's
priority, then the step's, then the oldest job. A step without recent batches reserves no slots, and a step suspended
by the owner gets none.

A step's leader knows its **grant**, and sends batches for that many slots. While jobs compete, a step that leaves part
of its grant unused is **satisfied**: it keeps the grant, so that more work can arrive, but others use those slots.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.model.sizes import rough_size
from meshwit.peer.policy.job_policy import JobPolicy, Person
from meshwit.peer.protocol.tasks import OpenStep, SlotsGranted
from meshwit.peer.worker.effects import Effect, RecallFromPool, SendToLeader
from meshwit.peer.worker.hosted_step import TASKS_UNLIMITED, HostedStep
from meshwit.peer.worker.resource_allocation import ResourceAllocation
from meshwit.peer.worker.slot_shares import ShareHistory, SlotClaim, SlotLimits, fair_shares, share_slots

TURN_S: Final = 1.0
"""Length of a turn if there are more steps than slots: shorter costs messages, longer makes steps wait."""
IDLE_S: Final = 0.25
"""Idle time after which a step stops reserving slots."""
IDLE_AFTER_FILES_S: Final = 2.0
"""The same for a step whose results are files: its leader fetches them before it sends the next batch."""


class SlotGrants:
    """The slots of a peer.

    Args:
        me: this peer: its own jobs run even while it rests.
        slots: tasks of one core at the same time.
        steps: all steps that are hosted.
        memory_bytes: for the tasks of all steps that say how much they need.

    Attributes:
        resting: the owner lets the device do nothing for others.
        holds_back: no task starts, not even of its own jobs, because the peer is about to stop.
        awaits_slots: a step is due slots that other tasks still occupy.
    """

    def __init__(
        self, me: PeerId, slots: int, steps: Callable[[], Iterable[HostedStep]], memory_bytes: float = math.inf
    ) -> None:
        self.slots = self._slots_max = slots
        self.memory_bytes = memory_bytes
        self.resting = self.holds_back = self.awaits_slots = False
        self.policy = JobPolicy()
        self._me = me
        self._steps = steps
        self.resources = ResourceAllocation(steps)
        self.limits = SlotLimits(me)
        self._history = ShareHistory(me)
        self._shares: dict[str, float] = {}
        self._is_contested = False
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

    def _is_suspended(self, step: HostedStep) -> bool:
        return self.holds_back or step.awaits_environment or self.rests_for(step)

    @property
    def free(self) -> int:
        """Slots that nobody uses."""
        return max(
            0,
            self.slots
            - sum(step.slots_for(min(len(step.running), step.slots_max)) for step in self._steps() if step.running),
        )

    def why_unrunnable(self, step: OpenStep) -> str:
        """Why a task of the step can never run here; empty if it can."""
        if step.cores > self.slots:
            return f"offers {self.slots} of its cores, a task needs {step.cores}"
        if step.memory_bytes > self.memory_bytes:
            return f"offers {rough_size(self.memory_bytes)} of memory, a task needs {rough_size(step.memory_bytes)}"
        if not self.resources.capacity(step.resources):
            return f"lacks the resources for one task: {step.resources.requirement}"
        return ""

    def oversubscribe(self, step: HostedStep, processes_max: int) -> bool:
        """Let the tasks of a step share slots as far as it asks; false if they do not. `share` must follow.

        Tasks that declare what they need never do, nor those of other devices while this one is limited.
        """
        is_limited = self.slots < self._slots_max and step.leader != self._me
        if not (is_limited or step.cores > 1 or step.memory_bytes or step.slots_max < TASKS_UNLIMITED):
            step.tasks_per_slot = max(1, min(step.opened.resources.tasks_per_slot, processes_max // self.slots))
        return step.tasks_per_slot > 1

    def next_step(self) -> HostedStep | None:
        """Choose the step whose batch runs next: best rank, then the one that uses least of its slots.

        None if none can go on. Batches may wait in the pool, behind those that run, as long as each task takes one
        slot and no jobs compete. Otherwise they begin only where they fit.
        """
        steps = list(self._steps())
        if self._is_full or not any(step.queue for step in steps):
            return None
        busy = frozenset[str]().union(*(step.exclusive for step in steps if step.running))
        exact = (
            self._is_contested
            or self.slots < self._slots_max
            or any(step.cores > 1 or step.memory_bytes or step.is_counted for step in steps if step.busy)
        )
        cores = self.slots - sum(step.slots_for(len(step.running)) for step in steps) if exact else 1
        memory = self.memory_bytes - sum(len(step.running) * step.memory_bytes for step in steps) if exact else 0
        ready = [
            step
            for step in steps
            if not (step.missing or step.is_withdrawing)
            and not self._is_suspended(step)
            and any(not each.missing for each in step.queue)
            and not (step.exclusive & busy)
            and not (step.opened.one_at_a_time and step.running)
            and not (exact and step.memory_bytes > memory)
            and not (exact and len(step.running) >= min(step.offered, step.tasks_fitting(cores)))
        ]
        ready = self.resources.admitted(ready)
        chosen = min(
            ready,
            key=lambda step: (step.rank, len(step.running) / max(0.5, step.allowed), step.queue[0].number),
            default=None,
        )
        if chosen is not None:
            self._history.served(chosen.person)
        return chosen

    def tick(self, now: float) -> list[Effect]:
        """Begin the next turn if it is due, and redistribute the slots."""
        if now - self._turned_at >= TURN_S:
            self._turned_at = now
            self._history.next_turn(now)
        elif self._is_full and not self.limits.demands:
            return []  # dividing a long queue takes a millisecond, and nothing could start
        return self.share(now)

    @property
    def _is_full(self) -> bool:
        """True if competing jobs take all slots."""
        return (
            self._is_contested
            and not self.free
            and not any(len(step.running) % step.tasks_per_slot for step in self._steps())
        )

    def account(self, now: float) -> None:
        """Charge the running batches to their people; call before one ends."""
        used: Counter[str] = Counter()
        for step in self._steps() if self._is_contested else ():
            if step.running:
                used[step.person] += step.slots_for(len(step.running))
        self._history.account(used, now)

    def share(self, now: float) -> list[Effect]:
        """Redistribute the slots and notify each leader whose grant changed."""
        self.account(now)
        steps = self.hosted()
        # A step without slots gets no batches for that very reason; its turn shows whether it wants any.
        active = [
            step
            for step in steps
            if (step.busy or step.granted <= 0 or not is_idle(step, now)) and not self._is_suspended(step)
        ]
        people = self._rank(active)
        claims = {step.number: self._claim(step, now) for step in active}
        allowed = self._divide(active, claims, people, now)
        for step in steps:
            step.offered = step.allowed = allowed.get(step.number, 0) * step.tasks_per_slot
        self.awaits_slots = self._is_contested and self._limit_to_free(active)
        effects: list[Effect] = []
        for step in steps:
            claim = claims.get(step.number)
            keeps_grant = claim is None or (step.is_satisfied and step.offered == claim.slots_max * step.tasks_per_slot)
            if step.offered != step.granted and (self._is_suspended(step) or not keeps_grant):
                if step.orphaned_at is None:
                    effects.append(SendToLeader(step.leader, SlotsGranted(step.opened.step, step.offered)))
                if step.granted <= 0 < step.offered:
                    step.active_at = step.filled_at = now
                step.granted = step.offered
            if self._is_contested and len(step.running) > step.allowed and step.orphaned_at is None:
                effects += _recall_excess(step)
        return effects

    def _limit_to_free(self, steps: list[HostedStep]) -> bool:
        """Offer steps only the slots that they use or that are free, the largest lag first; True if some must wait.

        Items thus stay with their leader, and go to whichever device has a slot first. A step keeps the slot of a task
        that has ended, or short tasks would lose theirs to a long one while their next batch is on its way.
        """
        free, places = self.free, {person: place for place, person in enumerate(self._shares)}
        lacking = [step for step in steps if step.allowed > len(step.running)]
        for step in sorted(lacking, key=lambda each: (places[each.person], each.rank)):
            step.offered = min(step.allowed, step.tasks_fitting(max(0, free)))
            free -= step.slots_for(step.allowed) - step.slots_for(len(step.running))
        return free < 0

    def _rank(self, steps: list[HostedStep]) -> dict[str, Person]:
        """Set each step's person and rank, and note whether jobs compete; return the people."""
        people: dict[str, Person] = {}
        queues: dict[str, list[tuple[HostedStep, JobTicket]]] = {}
        rivals: set[tuple[str, str]] = set()
        for step in steps:
            ticket = self.policy.ticket_from(step.leader, step.opened.job, step.opened.ticket)
            person = self.policy.owner_of(ticket)
            step.person, people[person.id] = person.id, person
            queues.setdefault(person.id, []).append((step, ticket))
            rivals.add((person.id, (ticket.part_of or step.opened.job) if ticket.submitted_at else ""))
        for queue in queues.values():
            oldest = min((ticket.submitted_at for _, ticket in queue if ticket.submitted_at), default=0.0)
            places = {
                step.number: (-ticket.priority, -step.opened.priority, ticket.submitted_at or oldest)
                for step, ticket in queue
                if not ticket.interactive
            }
            ranks = {place: rank for rank, place in enumerate(sorted(set(places.values())))}
            for step, ticket in queue:
                step.rank = 0 if ticket.interactive else ranks[places[step.number]]
        self._is_contested = len(rivals) > 1 or any(each.slots_max for each in people.values())
        return people

    def _claim(self, step: HostedStep, now: float) -> SlotClaim:
        step.note_demand(now)
        step.is_satisfied = self._is_contested and (step.missing or now - step.filled_at > _patience_s(step))
        wanted = step.slots_max
        if step.is_satisfied:
            wanted = min(wanted, len(step.running) + (0 if step.missing else len(step.queue)))
        wanted = -(-wanted // step.tasks_per_slot)
        return SlotClaim((step.leader, step.opened.job), -step.rank, wanted, step.cores, step.memory_bytes, step.person)

    def _divide(
        self, steps: list[HostedStep], claims: dict[int, SlotClaim], people: dict[str, Person], now: float
    ) -> dict[int, int]:
        weights = {person.id: person.weight for person in people.values()}
        tasks_max = {
            person.id: self.limits.allowance(person.id, person.slots_max)
            for person in people.values()
            if person.slots_max
        }
        demands = dict.fromkeys(people, 0)
        for step in steps:
            demands[step.person] += claims[step.number].slots_max * step.cores
        shares = fair_shares(self.slots, demands, weights)
        self.limits.demands = {}
        for person, allowance in tasks_max.items():
            own = [step for step in steps if step.person == person]
            cores = min(own, key=lambda step: step.rank).cores
            running = sum(step.slots_for(len(step.running)) // step.cores for step in own)
            self.limits.demands[person] = math.ceil(shares[person] / cores), running
            demands[person] = min(demands[person], allowance * cores)
        shares = self._shares = self._history.ordered(
            fair_shares(self.slots, demands, weights) if tasks_max else shares, now
        )
        return share_slots(self.slots, claims, self._history.turn, self.memory_bytes, shares, tasks_max)


def is_idle(step: HostedStep, now: float) -> bool:
    """True if a step has had no batch for so long that others may use its slots."""
    return now - step.active_at > _patience_s(step)


def _patience_s(step: HostedStep) -> float:
    return IDLE_AFTER_FILES_S if step.returns_files else IDLE_S


def _recall_excess(step: HostedStep) -> list[Effect]:
    """Return the unstarted items of the batches beyond a step's slots, so that each ends with its current task."""
    excess = {
        number: batch
        for number, batch in list(step.running.items())[step.allowed :]
        if batch.wanted and not batch.is_recalled and (len(batch.items) > 1 or not batch.begun)
    }
    for batch in excess.values():
        batch.is_recalled = True
    items = [item for batch in excess.values() for item in batch.unsettled()]
    return [RecallFromPool(step.number, list(excess), items, [])] if items else []
