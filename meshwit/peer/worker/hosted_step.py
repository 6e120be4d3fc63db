"""A step at the worker: the batches that wait, and those that run. Core."""

from collections import deque
from collections.abc import Sequence
from typing import Final

import msgspec

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import AssignBatch, BlobRef, OpenStep

TASKS_UNLIMITED: Final = 1_000_000
JOB_CHARS_MAX: Final = 256
PATH_LENGTH_MAX: Final = 1024
"""Steps with longer names do not outlive their leader: names are remembered for long, so they must be short."""
type StepKey = tuple[str, tuple[int, ...]]
"""A step under all its leaders: the id of its job, and its path there."""


class Origin(msgspec.Struct, frozen=True):
    """The leader that requested the work, and how many command results it had recorded then."""

    epoch: int
    leader: PeerId
    since: int


NO_ORIGIN: Final = Origin(0, PeerId(""), 0)


class WaitingBatch:
    """A batch in the queue; `missing` while its blobs are fetched."""

    __slots__ = ("batch", "buffers", "missing", "number")

    def __init__(self, number: int, batch: AssignBatch, buffers: Sequence[Buffer]) -> None:
        self.number = number
        self.batch = batch
        self.buffers = buffers
        self.missing = False


class RunningBatch:
    """A batch in the pool.

    Attributes:
        number: the leader's number of the batch.
        begun: a worker process has it.
        settled: items of which nothing more will come; noted for replicated and counted steps only.
        wanted: False if a new leader adopted the step without this batch, or the device gave way.
        connected: items whose tasks have connected, and have not ended.
    """

    __slots__ = ("begun", "blobs", "connected", "gpus", "is_recalled", "items", "number", "settled", "wanted")

    def __init__(
        self, number: int, items: Sequence[int], gpus: tuple[str, ...] = (), blobs: Sequence[BlobRef] = ()
    ) -> None:
        self.blobs = blobs
        self.gpus = gpus
        self.number = number
        self.items = items
        self.begun = self.is_recalled = False
        self.settled: set[int] = set()
        self.connected: set[int] = set()
        self.wanted = True

    def unsettled(self) -> Sequence[int]:
        """Items still awaiting an outcome."""
        return [item for item in self.items if item not in self.settled] if self.settled else self.items


class HostedStep:
    """A step of a leader, at this peer.

    Attributes:
        number: of the step at this peer and in its pool.
        before: earlier numbers in the pool, as long as batches from then may run.
        granted: slots that its leader may fill; -1 before the first grant.
        allowed: its part of the slots, in tasks.
        offered: the part of that which is free; less than `granted` if it `is_satisfied` (see `slot_grants`).
        filled_at: when it last had a batch for each granted slot.
        person, rank: whose share it uses, and its place among that person's steps, from 0.
        queue: batches that the pool has not got, in order.
        running: batches in the pool, by their number there.
        active_at: time of its last batch here.
        missing: blobs of its captured values are being fetched.
        awaits_environment: it gets no slots until its Python environment is built.
        orphaned_at: time at which it lost its leader; None if it has one.
        opening: number of this opening of the step; it distinguishes one leader's numbered results from another's.
        scarce: the kinds of resources that it takes besides cores and memory.
        capacity: the most tasks for which the device has those.
        is_counted: its batches never queue in the pool, since they hold resources or start processes of their own.
        is_privileged: it was prepared with the rights of this device's owner, which another leader must not inherit.
        is_unguarded: see `StepUnguarded`.
        is_withdrawing: it will be refused, and starts no further batch.
        runs_code: see `TaskSetup`.
        sent: count of results that were numbered since then.
        tasks_per_slot: more than 1 if its tasks share slots.
    """

    __slots__ = (
        "active_at",
        "allowed",
        "awaits_environment",
        "before",
        "capacity",
        "exclusive",
        "filled_at",
        "granted",
        "is_counted",
        "is_privileged",
        "is_satisfied",
        "is_unguarded",
        "is_withdrawing",
        "leader",
        "missing",
        "number",
        "offered",
        "opened",
        "opening",
        "orphaned_at",
        "person",
        "queue",
        "rank",
        "returns_files",
        "running",
        "runs_code",
        "scarce",
        "sent",
        "tasks_per_slot",
    )

    def __init__(self, number: int, leader: PeerId, opened: OpenStep, now: float) -> None:
        self.number = number
        self.before: list[int] = []
        self.queue: deque[WaitingBatch] = deque()
        self.running: dict[int, RunningBatch] = {}
        self.missing = self.awaits_environment = self.is_withdrawing = False
        self.capacity = TASKS_UNLIMITED
        self.tasks_per_slot = 1
        self.is_counted = self.is_privileged = self.is_unguarded = self.runs_code = False
        self.set_leader(leader, opened, number, now)

    def set_leader(self, leader: PeerId, opened: OpenStep, opening: int, now: float) -> None:
        """Assign the step to a leader, with that leader's settings."""
        self.leader = leader
        self.opened = opened
        self.exclusive = frozenset(opened.exclusive)
        self.scarce = opened.resources.kinds
        self.is_counted |= bool(self.scarce)
        self.granted = -1
        self.allowed = self.offered = self.rank = 0
        self.person = ""
        self.is_satisfied = self.returns_files = False
        self.active_at = self.filled_at = now
        self.orphaned_at: float | None = None
        self.opening = opening
        self.sent = 0

    def note_demand(self, now: float) -> None:
        """Update `filled_at`."""
        if len(self.queue) + len(self.running) >= self.granted:
            self.filled_at = now

    @property
    def slots_max(self) -> int:
        """Most slots that it can use."""
        return 1 if self.opened.one_at_a_time or self.exclusive else self.capacity

    @property
    def cores(self) -> int:
        """Slots that each of its tasks takes."""
        return max(1, self.opened.cores)

    def slots_for(self, tasks: int) -> int:
        """Slots that this many of its tasks occupy."""
        return -(-tasks // self.tasks_per_slot) * self.cores

    def tasks_fitting(self, free_slots: int) -> int:
        """How many of its tasks fit in the slots that it occupies and these."""
        return (self.slots_for(len(self.running)) + free_slots) // self.cores * self.tasks_per_slot

    @property
    def memory_bytes(self) -> int:
        """Memory that each of its tasks needs; 0 if it does not say."""
        return max(0, self.opened.memory_bytes)

    @property
    def replicated(self) -> bool:
        """True if the step outlives its leader."""
        return is_replicated(self.opened)

    @property
    def key(self) -> StepKey:
        """The step's name under all its leaders."""
        return self.opened.job, self.opened.path

    @property
    def term(self) -> Term:
        """Term of its leader."""
        return Term(self.opened.epoch, self.opened.rank, self.leader)

    @property
    def origin(self) -> Origin:
        """Origin of the results that are computed now."""
        return Origin(self.opened.epoch, self.leader, self.opened.since)

    @property
    def busy(self) -> bool:
        """True if it has batches here."""
        return bool(self.queue or self.running)

    def unsettled(self, number: int) -> set[int]:
        """Items still to come of the batches that have this number at the leader."""
        items: set[int] = set()
        for waiting in self.queue:
            if waiting.batch.batch == number:
                items.update(waiting.batch.items.numbers)
        for batch in self.running.values():
            if batch.number == number and batch.wanted:
                items.update(batch.unsettled())
        return items


def is_replicated(opened: OpenStep) -> bool:
    """True if a step outlives its leader."""
    return opened.epoch > 0 and len(opened.job) <= JOB_CHARS_MAX and len(opened.path) <= PATH_LENGTH_MAX


def same_call(one: OpenStep, other: OpenStep) -> bool:
    """True if two leaders open the same call, as far as can be seen: equal headers, and equal large buffers where both
    share them."""
    both = one.shared.keys() & other.shared.keys()
    return bytes(one.header) == bytes(other.header) and all(one.shared[each] == other.shared[each] for each in both)
