"""Effects of the scheduler of a Grid step."""

from collections.abc import Sequence
from typing import Any

import msgspec

from meshwit.model.ids import PeerId


class Assign(msgspec.Struct, frozen=True):
    """Send a batch to a peer, which runs its items in this order on one slot, after the batches it got before.

    The scheduler decides it; the leader's dispatcher adds the step and the items, and the worker gets it as
    `protocol.tasks.AssignBatch`.

    Attributes:
        batch: its number, unique in the step.
        numbers: item numbers; a range if they are consecutive.
        duplicate: the items run on another peer too; the first result counts.
        step: number of the step.
        items: the values, in the order of `numbers`.
    """

    peer: PeerId
    batch: int
    numbers: Sequence[int]
    duplicate: bool = False
    step: int = 0
    items: Sequence[Any] = ()


class TakeBack(msgspec.Struct, frozen=True):
    """Ask a peer to return unstarted items; it responds with those that really had not started."""

    peer: PeerId
    items: Sequence[int]


class Drop(msgspec.Struct, frozen=True):
    """Notify a peer that items are settled elsewhere: it kills their running tasks and forgets waiting ones."""

    peer: PeerId
    items: Sequence[int]


class Lost(msgspec.Struct, frozen=True):
    """Report that items were running on a peer that left. With `once`, a long silence counts too.

    Attributes:
        items: the first unsettled item of each batch that it had begun; with `once` all items that it had.
        final: the items are set aside, and no result of them is accepted. Otherwise they are pending again, or a second
            run of them continues.
    """

    peer: PeerId
    items: Sequence[int]
    final: bool


class StepDone(msgspec.Struct, frozen=True):
    """Report the end of the step: each item is finished or set aside, and no more come. No effect follows."""


Effect = Assign | TakeBack | Drop | Lost | StepDone


class Share(msgspec.Struct, frozen=True):
    """The intended share of a peer.

    Attributes:
        share: part of the step's work, 0 to 1.
        items: number of items, if they are alike.
    """

    peer: PeerId
    share: float
    items: int

    def as_data(self) -> dict[str, Any]:
        """The share in machine-readable form."""
        return {"peer": self.peer, "share": self.share, "items": self.items}
