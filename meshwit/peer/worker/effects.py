"""Effects that a worker's `TaskHost` returns for its shell to perform. Plain data."""

from collections.abc import Sequence

import msgspec

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.tasks import AssignBatch, BlobRef, ClaimRequest, OpenStep, ToLeader, ToSuccessor


class SendToLeader(msgspec.Struct, frozen=True):
    """Send a message to a leader, with its buffers."""

    leader: PeerId
    message: ToLeader | ToSuccessor | ClaimRequest
    buffers: Sequence[Buffer] = ()


class PreparePoolStep(msgspec.Struct, frozen=True):
    """Make a step known to the pool, as `number`; the shell calls `TaskHost.refuse` if that fails.

    Shared buffers of the step are here by its first `SubmitBatch`, not before.
    """

    number: int
    leader: PeerId
    opened: OpenStep
    buffers: Sequence[Buffer]


class SubmitBatch(msgspec.Struct, frozen=True):
    """Give a batch to the pool, as `number` of step `step`."""

    number: int
    step: int
    batch: AssignBatch
    buffers: Sequence[Buffer]
    gpus: tuple[str, ...] = ()


class FetchBlobs(msgspec.Struct, frozen=True):
    """Fetch blobs; the shell answers with `TaskHost.fetched` and the same key."""

    key: int
    blobs: Sequence[BlobRef]
    holders: Sequence[PeerId]
    programs_of: int = 0
    """The step whose `OpenStep.programs` the shell checks first; 0 for none."""


class RecallFromPool(msgspec.Struct, frozen=True):
    """Take items of batches back from the pool; the shell answers with one `TaskHost.recalled`.

    Attributes:
        queued: items that the pool never had; they are returned to the leader too.
    """

    step: int
    batches: Sequence[int]
    items: Sequence[int]
    queued: Sequence[int]


class ForgetItems(msgspec.Struct, frozen=True):
    """Drop items of a batch, which nobody needs any more."""

    number: int
    items: Sequence[int]
    at_once: bool = False
    """Kill a running task even if it may be about to end."""


class EndPoolStep(msgspec.Struct, frozen=True):
    """Drop a step of the pool; with `cancel`, kill its tasks.

    Attributes:
        replace: the job goes on, so worker processes that are killed restart at once, not when work waits.
    """

    number: int
    cancel: bool
    replace: bool = False


type Effect = SendToLeader | PreparePoolStep | SubmitBatch | FetchBlobs | RecallFromPool | ForgetItems | EndPoolStep
