"""Records which peer has which item of a Grid step; decides nothing.

An item is pending, held by a batch of one peer (its primary run, and at most one duplicate on another peer), finished,
or set aside. A batch of a frozen peer is abandoned: its items are pending again, and if the peer wakes and finishes one
first, that result counts. This takes one byte and one number per item, and one row of columns per batch; only
batches in progress are objects.
"""

import math
from array import array
from collections import OrderedDict
from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.peer.sched.peer_costs import NO_STALL, PeerCosts
from meshwit.peer.sched.rate_model import PeerRate

_EVER: Final = float("-inf")


class ItemState(IntEnum):
    """The state of an item."""

    PENDING = 0
    HELD = 1
    FINISHED = 2
    ASIDE = 3


class Reason(IntEnum):
    """The reason why a batch went to its peer."""

    SHARE = 0
    LONGEST = 1
    FITS = 2
    END_GAME = 3
    AGAIN = 4
    DUPLICATE = 5
    MOVED = 6
    LEARNING = 7
    NEAR = 8
    FETCHED = 9
    ADOPTED = 10
    ELSEWHERE = 11
    REPEATED = 12
    REQUEUED = 13
    HOME = 14
    RECALLED = 15
    TRIAL = 16
    """This and `HOME` are found only in stored jobs."""


class GivenBatch:
    """Items assigned to a peer together, while some of them are not settled.

    Attributes:
        left: number of its unsettled items.
        left_work: their work.
        since: start of its present item: the start of the batch, then each report; NaN before the start.
        slot_at: when it got a slot, as far as the leader can tell; infinite until then.
        sharers: the most batches, including this one, that have waited for the same link together.
        stall: the latest report that its running task waits for files, which holds until `stalled_until`.
        is_pinned: it must not be asked back, for example because an earlier request for it has failed.
        ready_at: expected arrival of its inputs.
        twin: for a duplicate, the number of the original batch, and the other way round; -1 for none.
    """

    __slots__ = (
        "given_at",
        "is_pinned",
        "items",
        "left",
        "left_work",
        "number",
        "owner",
        "ready_at",
        "sharers",
        "since",
        "slot_at",
        "stall",
        "stalled_until",
        "started_at",
        "twin",
        "work",
    )

    def __init__(self, number: int, owner: Holder, items: Sequence[int], work: float, now: float) -> None:
        self.number = number
        self.owner = owner
        self.items = items
        self.work = self.left_work = work
        self.left = len(items)
        self.given_at = now
        self.started_at = self.since = float("nan")
        self.slot_at = math.inf
        self.sharers, self.stall, self.stalled_until = 1, NO_STALL, _EVER
        self.is_pinned = False
        self.ready_at = _EVER
        self.twin = -1

    @property
    def started(self) -> bool:
        """True if the peer has reported its start."""
        return not math.isnan(self.started_at)

    def is_waiting(self, now: float) -> bool:
        """True if it waits for its inputs, or for its peer to start."""
        return now < max(self.ready_at, self.stalled_until) or (self.slot_at <= now and not self.started)


class Holder:
    """A peer in this step.

    Attributes:
        running: started batches by number; at most as many as slots.
        queue: waiting batches by number, in order.
        frozen: it has been silent too long, and gets nothing.
        path: the link to it; None at the leader's site.
        costs: what it costs besides the work of its tasks.
        is_guarded: none of its tasks can connect without a claim.
    """

    __slots__ = (
        "_slotless",
        "costs",
        "free_at",
        "frozen",
        "heard_at",
        "index",
        "is_guarded",
        "path",
        "peer",
        "queue",
        "rate",
        "reported",
        "running",
        "running_when_frozen",
        "slots",
    )

    def __init__(self, peer: PeerId, index: int, slots: int, rate: PeerRate, now: float) -> None:
        self.peer = peer
        self.index = index
        self.slots = slots
        self.rate = rate
        self.costs = PeerCosts()
        self.running: dict[int, GivenBatch] = {}
        self.queue: dict[int, GivenBatch] = {}
        self._slotless: OrderedDict[int, GivenBatch] = OrderedDict()
        self.frozen = False
        self.is_guarded = True
        self.running_when_frozen: list[int] = []
        self.path: NetworkPath | None = None
        self.reported = False
        self.heard_at = now
        self.free_at: list[float] | None = None

    @property
    def held(self) -> int:
        """The number of its batches."""
        return len(self.running) + len(self.queue)

    @property
    def idle_slots(self) -> int:
        """The number of slots for which it has no batch."""
        return 0 if self.frozen else max(0, self.slots - self.held)

    @property
    def has_results(self) -> bool:
        """True if it has finished an item, and so has started."""
        return self.rate.whole.count > 0

    def is_working(self, now: float, for_s: float = 0.0) -> bool:
        """True if it seems to run a task that has begun at least that long ago, and is not waiting for anything."""
        begun = (batch for batch in self.running.values() if batch.started_at <= now - for_s)
        return self.costs.failed_at is None and any(not batch.is_waiting(now) for batch in begun)

    def list_waiting(self, now: float) -> list[GivenBatch]:
        """The batches that wait for their inputs, or for the peer to start."""
        return [each for each in self.batches() if each.is_waiting(now)]

    def add(self, batch: GivenBatch, now: float) -> None:
        """Put a batch at the end of its queue."""
        if not self.held:
            self.heard_at = now
        if now < self.costs.proven_at:
            self.costs.add_start(now)
        self.queue[batch.number] = self._slotless[batch.number] = batch
        self.fill_slots(now)

    def remove(self, batch: GivenBatch, now: float) -> None:
        """Forget a batch that has no items left."""
        for batches in (self.running, self.queue, self._slotless):
            batches.pop(batch.number, None)
        self.fill_slots(now)

    def fill_slots(self, now: float) -> None:
        """Note that the oldest batches have the slots."""
        while self._slotless and self.held - len(self._slotless) < self.slots:
            self._slotless.popitem(last=False)[1].slot_at = now
        self.costs.active_at, self.free_at = now, None

    def batches(self) -> list[GivenBatch]:
        """All its batches."""
        return [*self.running.values(), *self.queue.values()]

    @property
    def held_work(self) -> float:
        """Work of all its batches."""
        return sum(batch.left_work for batch in self.batches())


class StepAssignments:
    """The records of one step.

    Attributes:
        states: an `ItemState` per item.
        primary: the batch of each item, up to the last one that was assigned: it takes a while to fill for millions.
        finished: number of finished items.
        unsettled: number of items neither finished nor set aside.
        batches: batches in progress, by number.
        claims: for a held item, the batch whose attempt has connected. That item has no other attempt.
        committed: held items whose changes are applied ahead of their results.
    """

    def __init__(self, count: int, known: Collection[int] = ()) -> None:
        """Start with all items pending, except the known ones, which are finished. Raises ValueError for an item that
        does not exist."""
        self.states = bytearray(count)
        for item in known:
            if not 0 <= item < count:
                raise ValueError(f"item {item} is said to be finished, of {count}")
            self.states[item] = ItemState.FINISHED
        self.primary = array("i")
        self.duplicates: dict[int, int] = {}
        self.abandoned: dict[int, Holder] = {}
        self.earlier: dict[int, list[int]] = {}
        self.claims: dict[int, GivenBatch] = {}
        self.committed: set[int] = set()
        self.batches: dict[int, GivenBatch] = {}
        self.finished = self.states.count(ItemState.FINISHED) if known else 0
        self.unsettled = count - self.finished
        self.peers: list[PeerId] = []
        self.batch_peer = array("i")
        self.batch_reason = array("b")
        self.batch_given = array("d")
        self.batch_started = array("d")
        self.batch_expected = array("f")

    def extend(self, count: int) -> None:
        """Add pending items."""
        self.states.extend(bytes(count))
        self.unsettled += count

    def free(self) -> Iterator[int]:
        """The pending items."""
        return (item for item, state in enumerate(self.states) if state == ItemState.PENDING)

    def join(self, peer: PeerId, slots: int, rate: PeerRate, now: float) -> Holder:
        """Add a peer."""
        self.peers.append(peer)
        return Holder(peer, len(self.peers) - 1, slots, rate, now)

    def give(
        self, owner: Holder, items: Sequence[int], work: float, reason: Reason, expected_s: float, now: float
    ) -> GivenBatch:
        """Record a new batch of a peer: of pending items, or for a duplicate, of items that another peer runs."""
        number = len(self.batch_peer)
        batch = GivenBatch(number, owner, items, work, now)
        self.batch_peer.append(owner.index)
        self.batch_reason.append(reason)
        self.batch_given.append(now)
        self.batch_started.append(float("nan"))
        self.batch_expected.append(expected_s)
        self.batches[number] = batch
        owner.add(batch, now)
        if reason is Reason.DUPLICATE:
            for item in items:
                self.duplicates[item] = number
            return batch
        states, primary = self.states, self.primary
        last = max(items[0], items[-1]) if isinstance(items, range) else max(items)
        primary.extend(array("i", [-1]) * (last + 1 - len(primary)))
        if isinstance(items, range) and items.step == 1:
            span, count = slice(items.start, items.stop), len(items)
            if primary[span] == array("i", [-1]) * count:
                states[span] = bytes([ItemState.HELD]) * count
                primary[span] = array("i", [number]) * count
                return batch
        for item in items:
            states[item] = ItemState.HELD
            if primary[item] >= 0:
                self.earlier.setdefault(item, []).append(primary[item])
            primary[item] = number
        return batch

    def begun(self, batch: GivenBatch, now: float) -> None:
        """Record that a batch has started."""
        owner = batch.owner
        if owner.queue.pop(batch.number, None) is None:
            return
        owner.running[batch.number] = batch
        owner.free_at = None
        batch.started_at = batch.since = self.batch_started[batch.number] = now

    def primary_of(self, item: int) -> int:
        """The batch of any item; -1 if it was never assigned."""
        return self.primary[item] if item < len(self.primary) else -1

    def run_of(self, item: int, peer: PeerId) -> GivenBatch | None:
        """The batch of this peer that has the item."""
        for number in (self.primary_of(item), self.duplicates.get(item, -1)):
            batch = self.batches.get(number)
            if batch is not None and batch.owner.peer == peer:
                return batch
        return None

    def is_held_by(self, item: int, peer: PeerId) -> bool:
        """True if a peer has an unsettled item, or was running it when it was believed frozen."""
        if not 0 <= item < len(self.states) or self.states[item] >= ItemState.FINISHED:
            return False
        if (ghost := self.abandoned.get(item)) is not None and ghost.peer == peer:
            return True
        return self.states[item] == ItemState.HELD and self.run_of(item, peer) is not None

    def list_claimed(self, peer: PeerId) -> list[int]:
        """The items whose attempts on a peer have connected."""
        return [item for item, batch in self.claims.items() if batch.owner.peer == peer]

    def reopen(self, items: Sequence[int]) -> None:
        """Undo `settle`; the items must be given to a peer at once."""
        self.finished -= sum(self.states[item] == ItemState.FINISHED for item in items)
        self.unsettled += len(items)

    def other_run(self, item: int, batch: GivenBatch) -> GivenBatch | None:
        """The other batch that has the item."""
        number = self.duplicates.get(item, -1)
        if number < 0:
            return None
        return self.batches.get(self.primary[item] if number == batch.number else number)

    def release(self, batch: GivenBatch, count: int, work: float, now: float) -> None:
        """Remove items from a batch, given by their number and work; the batch ends with the last."""
        batch.left -= count
        batch.left_work = max(0.0, batch.left_work - work)
        batch.owner.free_at = None
        if batch.left == 0:
            del self.batches[batch.number]
            batch.owner.remove(batch, now)

    def unsettled_items(self, batch: GivenBatch) -> list[int]:
        """The unsettled items of a batch, in order."""
        number, states = batch.number, self.states
        if batch.left == len(batch.items):
            return list(batch.items)
        if self.duplicates:
            return [
                item
                for item in batch.items
                if states[item] == ItemState.HELD and number in (self.primary[item], self.duplicates.get(item, -1))
            ]
        return [item for item in batch.items if states[item] == ItemState.HELD and self.primary[item] == number]

    def given(self, item: int) -> list[int]:
        """The numbers of all batches that had the item, in order."""
        numbers = {*self.earlier.get(item, ()), self.primary_of(item), self.duplicates.get(item, -1)}
        return sorted(numbers - {-1})

    def is_only_at(self, item: int, peer: PeerId) -> bool:
        """True if this peer has claimed an item, or it was last given to this peer, and never while it was running."""
        if item in self.claims:
            return self.claims[item].owner.peer == peer
        given = self.given(item) if item >= 0 and item not in self.abandoned else []
        if given and self.states[item] in (ItemState.PENDING, ItemState.ASIDE):
            return False
        was_copied = any(self.batch_reason[each] in (Reason.DUPLICATE, Reason.MOVED) for each in given)
        return bool(given) and not was_copied and self.peers[self.batch_peer[given[-1]]] == peer

    def whole_run(self, items: Sequence[int], owner: Holder) -> GivenBatch | None:
        """The batch in which this peer alone has all these items: a whole batch, or consecutive items of one.

        None if there is none, or if finding out would take longer than this quick test.
        """
        if self.duplicates or self.abandoned or len(items) == 0 or not 0 <= items[0] < len(self.primary):
            return None
        number, count = self.primary[items[0]], len(items)
        batch = self.batches.get(number)
        if batch is None or batch.owner is not owner or batch.left < count:
            return None
        if count == batch.left == len(batch.items):
            return batch if items == batch.items or list(items) == list(batch.items) else None
        start, stop = items[0], items[0] + count
        if items != range(start, stop) and list(items) != list(range(start, stop)):
            return None
        held = self.states.count(ItemState.HELD, start, stop) == count
        return batch if held and self.primary[start:stop] == array("i", [number]) * count else None

    def settle(self, items: Sequence[int], state: ItemState) -> None:
        """Record the final state of items."""
        count = len(items)
        if (
            count > 1
            and items[-1] - items[0] == count - 1
            and (isinstance(items, range) or items == list(range(items[0], items[0] + count)))
        ):
            self.states[items[0] : items[0] + count] = bytes([state]) * count
        else:
            for item in items:
                self.states[item] = state
        self.unsettled -= count
        for item in items if self.claims or self.committed else ():
            self.claims.pop(item, None)
            self.committed.discard(item)
        if state is ItemState.FINISHED:
            self.finished += count

    def check(self, pending_count: int) -> None:
        """Check that each item is in exactly one state, and that batches hold exactly the held items."""
        held = sum(state == ItemState.HELD for state in self.states)
        assert pending_count == sum(state == ItemState.PENDING for state in self.states)
        assert self.unsettled == pending_count + held
        primaries = 0
        for batch in self.batches.values():
            left = self.unsettled_items(batch)
            assert len(left) == batch.left > 0, (batch.number, left, batch.left)
            assert (batch.number in batch.owner.running) != (batch.number in batch.owner.queue)
            primaries += sum(self.primary[item] == batch.number for item in left)
        assert primaries == held, (primaries, held)
        for item, batch in self.claims.items():
            assert self.states[item] == ItemState.HELD and self.primary[item] == batch.number
            assert item not in self.duplicates
        for item, number in self.duplicates.items():
            assert self.states[item] == ItemState.HELD
            other = self.batches[self.primary[item]]
            assert number in self.batches and other.owner is not self.batches[number].owner
            assert item not in self.abandoned
