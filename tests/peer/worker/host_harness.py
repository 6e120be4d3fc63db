"""Fixture for workers without processes or a network: a test says what happens, and checks the effects."""

import itertools
from collections.abc import Iterable, Sequence
from typing import Any

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    CancelItems,
    CloseStep,
    ItemsReturned,
    OpenStep,
    ReturnItems,
    SlotsGranted,
    StepRefused,
    ToLeader,
    span,
)
from meshwit.peer.worker.effects import (
    Effect,
    EndPoolStep,
    FetchBlobs,
    ForgetItems,
    PreparePoolStep,
    RecallFromPool,
    SendToLeader,
    SubmitBatch,
)
from meshwit.peer.worker.task_host import TaskHost

ME, ADA, BOB = PeerId("me"), PeerId("ada"), PeerId("bob")
BLOB = ("b" * 64, 100)


class HostHarness:
    """A `TaskHost` and its surroundings.

    Attributes:
        now: seconds.
        sent: messages to leaders that `heard` has not returned yet.
        pool: batches in the pool, by number.
        fetching: fetches without an answer yet.
        ended: (step, cancelled) for each `EndPoolStep`.
        recalls: each `RecallFromPool`; `forgotten`, each `ForgetItems`.
    """

    def __init__(self, slots: int = 4) -> None:
        self.host = TaskHost(ME, slots)
        self.now = 100.0
        self.sent: list[tuple[PeerId, ToLeader]] = []
        self.pool: dict[int, SubmitBatch] = {}
        self.fetching: list[FetchBlobs] = []
        self.ended: list[tuple[int, bool]] = []
        self.steps: dict[tuple[PeerId, int], int] = {}
        self.recalls: list[RecallFromPool] = []
        self.forgotten: list[ForgetItems] = []
        self._batches = itertools.count(1)

    def apply(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendToLeader(leader=leader, message=message):
                    self.sent.append((leader, message))
                case PreparePoolStep():
                    self.steps[effect.leader, effect.opened.step] = effect.number
                case SubmitBatch():
                    self.pool[effect.number] = effect
                case FetchBlobs():
                    self.fetching.append(effect)
                case EndPoolStep(number=number, cancel=cancel):
                    self.ended.append((number, cancel))
                    self.pool = {key: each for key, each in self.pool.items() if each.step != number}
                case RecallFromPool():
                    self.recalls.append(effect)
                case ForgetItems():
                    self.forgotten.append(effect)
        self.host.check()

    # --- leaders -----------------------------------------------------------------------------------------------

    def open(self, leader: PeerId, step: int = 1, job: str = "job", **fields: Any) -> None:
        self.apply(self.host.open(leader, OpenStep(step, job, b"", **fields), [], self.now))

    def assign(self, leader: PeerId, step: int, *batches: Sequence[int], blobs: Sequence[tuple[str, int]] = ()) -> None:
        for items in batches:
            batch = AssignBatch(step, next(self._batches), span(items), b"", list(blobs))
            self.apply(self.host.assign(leader, batch, [], self.now))

    def recall(self, leader: PeerId, step: int, items: Sequence[int]) -> None:
        self.apply(self.host.return_items(leader, ReturnItems(step, span(items))))

    def drop(self, leader: PeerId, step: int, items: Sequence[int]) -> None:
        self.apply(self.host.cancel_items(leader, CancelItems(step, span(items))))

    def close(self, leader: PeerId, step: int = 1, *, cancel: bool = False) -> None:
        self.apply(self.host.close(leader, CloseStep(step, cancel), self.now))

    def leaves(self, leader: PeerId) -> None:
        self.apply(self.host.leader_left(leader, self.now))

    # --- the pool ----------------------------------------------------------------------------------------------

    def feed(self, room: int) -> list[tuple[PeerId, tuple[int, ...]]]:
        """Give the pool batches; return leader and items of each, in order."""
        before = set(self.pool)
        self.apply(self.host.next_batches(room))
        leaders = {number: key[0] for key, number in self.steps.items()}
        new = [each for number, each in self.pool.items() if number not in before]
        return [(leaders[each.step], tuple(each.batch.items.numbers)) for each in new]

    def finish(self, *items: int) -> None:
        """End the batches with these items."""
        for number, submitted in list(self.pool.items()):
            if set(submitted.batch.items.numbers) & set(items):
                del self.pool[number]
                self.host.batches.ended(number, self.now)
        self.host.check()

    def fetched(self, key: int | None = None, why: str = "") -> None:
        fetch = next(each for each in self.fetching if key in (None, each.key))
        self.fetching.remove(fetch)
        self.apply(self.host.fetched(fetch.key, why, self.now))

    def advance(self, seconds: float) -> None:
        self.now += seconds
        self.apply(self.host.tick(self.now))

    # --- what was said -----------------------------------------------------------------------------------------

    def heard(self, kind: type) -> list[Any]:
        """Messages of a kind since the last call, as `(leader, message)`."""
        found = [(leader, message) for leader, message in self.sent if isinstance(message, kind)]
        self.sent = [each for each in self.sent if not isinstance(each[1], kind)]
        return found

    def granted(self) -> dict[tuple[PeerId, int], int]:
        """Latest slots of each step since the last call."""
        return {(leader, message.step): message.slots for leader, message in self.heard(SlotsGranted)}

    def given_back(self) -> list[tuple[PeerId, list[int]]]:
        return [(leader, list(message.items.numbers)) for leader, message in self.heard(ItemsReturned)]

    def refused(self) -> list[tuple[PeerId, int, str]]:
        return [(leader, message.step, message.why) for leader, message in self.heard(StepRefused)]
