"""Steps that lost their leader, and what was reported to the next one. Core.

A replicated step keeps running for a while without a leader. The peer that takes over is sent the unfinished
batches. This handover is kept until the new leader opens the step or stops leading: if it adopts a batch, it must
receive everything the batch produced meanwhile.
"""

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.tasks import HeldBatch, HeldBatches, OpenStep, span
from meshwit.peer.worker.hosted_step import HostedStep, StepKey

ORPHAN_S: Final = 60.0
"""How long a step runs without a leader; much longer than a takeover."""
ORPHANS_MAX: Final = 4096
HELD_NUMBERS_MAX: Final = 50_000
"""Item numbers in one message, which has to fit a frame; a single batch may have more."""
_BATCH_NUMBERS: Final = 8
"""Per-batch overhead, measured in item numbers."""


class StepHandover:
    """What was reported about a step to a new leader.

    Attributes:
        opened: the step as the previous leader opened it.
        batches: items by the previous leader's batch number.
        serial: serial of the newest result retained at that time.
    """

    __slots__ = ("batches", "leader", "opened", "serial")

    def __init__(self, leader: PeerId, opened: OpenStep, serial: int) -> None:
        self.leader = leader
        self.opened = opened
        self.batches: dict[int, list[Sequence[int]]] = {}
        self.serial = serial


class OrphanedSteps:
    """Orphaned steps by their key. Steps that a method returns to be dropped are removed already."""

    def __init__(self) -> None:
        self._steps: OrderedDict[StepKey, HostedStep] = OrderedDict()
        self._handovers: OrderedDict[StepKey, StepHandover] = OrderedDict()

    def __iter__(self) -> Iterator[HostedStep]:
        return iter(self._steps.values())

    def __len__(self) -> int:
        return len(self._steps)

    # --- steps -------------------------------------------------------------------------------------------------

    def add(self, step: HostedStep, now: float) -> list[HostedStep]:
        """Add a step that lost its leader; return those to drop in exchange."""
        step.orphaned_at = now
        dropped = [each for each in (self._steps.pop(step.key, None),) if each is not None]
        self._steps[step.key] = step
        if len(self._steps) > ORPHANS_MAX:
            dropped.append(self._steps.popitem(last=False)[1])
        return dropped

    def remove(self, step: HostedStep) -> None:
        """Remove a step."""
        if self._steps.get(step.key) is step:
            del self._steps[step.key]

    def take(self, key: StepKey, leader: PeerId) -> tuple[HostedStep | None, StepHandover | None]:
        """Remove and return the step that a leader opens, and the handover if that leader got it."""
        handover = self._handovers.pop(key, None)
        return self._steps.pop(key, None), handover if handover is not None and handover.leader == leader else None

    def take_due(self, now: float) -> list[HostedStep]:
        """Remove and return steps with nothing under way, and those that no new leader has claimed in time."""
        due = [
            step
            for key, step in self._steps.items()
            if not step.busy or (key not in self._handovers and now - (step.orphaned_at or 0.0) >= ORPHAN_S)
        ]
        for step in due:
            del self._steps[step.key]
        return due

    def take_job(self, job: str) -> list[HostedStep]:
        """Remove and return the steps of a job that is over."""
        for key in [key for key in self._handovers if key[0] == job]:
            del self._handovers[key]
        return [self._steps.pop(key) for key in [key for key in self._steps if key[0] == job]]

    # --- handovers ---------------------------------------------------------------------------------------------

    def hand_over(self, job: str, leader: PeerId, serial: int) -> Iterator[HeldBatches]:
        """Report the running batches of a job to its new leader. `serial` is that of the newest retained result."""
        for key, step in self._steps.items():
            if key[0] == job:
                handover = self._handovers.get(key)
                if handover is None or handover.leader != leader:  # otherwise it may rely on the first handover
                    handover = self._handovers[key] = StepHandover(leader, step.opened, serial)
                self._handovers.move_to_end(key)
                if len(self._handovers) > ORPHANS_MAX:
                    self._handovers.popitem(last=False)
                yield from _held_messages(step, list(_held_batches(step)), handover)

    def set_leader(self, job: str, leader: PeerId, now: float) -> None:
        """Void the handovers of a job to other leaders than this one."""
        for key in [key for key, each in self._handovers.items() if key[0] == job and each.leader != leader]:
            self._void(key, now)

    def leader_left(self, leader: PeerId, now: float) -> None:
        """Void the handovers to a leader that is lost."""
        for key in [key for key, each in self._handovers.items() if each.leader == leader]:
            self._void(key, now)

    def _void(self, key: StepKey, now: float) -> None:
        """Drop a handover and restart the orphan timeout."""
        del self._handovers[key]
        step = self._steps.get(key)
        if step is not None:
            step.orphaned_at = now


def _held_batches(step: HostedStep) -> Iterator[tuple[int, Sequence[int], bool]]:
    """Number, items and `begun` of each batch: first those that run, then those that wait."""
    for batch in step.running.values():
        unsettled = batch.unsettled()
        if batch.wanted and len(unsettled):
            yield batch.number, unsettled, batch.begun
    for waiting in step.queue:
        numbers = waiting.batch.items.numbers
        if len(numbers):
            yield waiting.batch.batch, numbers, False


def _held_messages(
    step: HostedStep, batches: list[tuple[int, Sequence[int], bool]], handover: StepHandover
) -> Iterator[HeldBatches]:
    """Messages of limited length about these batches, which are noted in the handover."""
    held: list[HeldBatch] = []
    count = 0
    noted = set(handover.batches)
    for number, items, begun in batches:
        batch = HeldBatch(number, span(items), begun)
        if number not in noted:
            handover.batches.setdefault(number, []).append(items)
        more = len(batch.items.listed) + _BATCH_NUMBERS
        if held and count + more > HELD_NUMBERS_MAX:
            yield _held_message(step, held)
            held, count = [], 0
        held.append(batch)
        count += more
    if held:
        yield _held_message(step, held)


def _held_message(step: HostedStep, held: list[HeldBatch]) -> HeldBatches:
    origin = step.origin
    return HeldBatches(*step.key, held, origin.epoch, origin.leader, origin.since)
