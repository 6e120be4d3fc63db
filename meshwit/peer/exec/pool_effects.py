"""Effects of `PoolCore`: each of its methods returns a list of these, to be carried out in order."""

from collections.abc import Sequence

import msgspec

from meshwit.peer.exec.messages import TaskFailure


class Spawn(msgspec.Struct, frozen=True):
    """Start a worker process in this slot, from the template of a step if one is given."""

    slot: int
    step_id: int | None = None


class Kill(msgspec.Struct, frozen=True):
    """End a worker process and all processes that it started, within a second."""

    slot: int


class StopWorker(msgspec.Struct, frozen=True):
    """Ask an idle worker process to end."""

    slot: int


class SendPrepare(msgspec.Struct, frozen=True):
    """Send the setup of a step."""

    slot: int
    step_id: int


class SendRun(msgspec.Struct, frozen=True):
    """Send the items at these positions of a batch; see `RunItems`."""

    slot: int
    serial: int
    batch_id: int
    step_id: int
    positions: Sequence[int]
    loads_only: bool = False


class SendRecall(msgspec.Struct, frozen=True):
    """Ask for the items of a run that have not started."""

    slot: int
    serial: int


class SendFlush(msgspec.Struct, frozen=True):
    """Ask for the results held back."""

    slot: int


class SendRelease(msgspec.Struct, frozen=True):
    """Let the worker process forget a step."""

    slot: int
    step_id: int


class BatchStarted(msgspec.Struct, frozen=True):
    """Report that a worker process begins with a batch: once per batch, before its first `DeliverResults`."""

    batch_id: int


class BatchFinished(msgspec.Struct, frozen=True):
    """Report that nothing is left of a batch whose open items were dropped."""

    batch_id: int


class DeliverResults(msgspec.Struct, frozen=True):
    """Deliver the results that just arrived from this slot, for these positions; ``finished``: no more follow for the
    batch."""

    batch_id: int
    positions: Sequence[int]
    slot: int
    finished: bool


class DeliverFailure(msgspec.Struct, frozen=True):
    """Deliver one failure for all these positions."""

    batch_id: int
    positions: Sequence[int]
    failure: TaskFailure
    slot: int
    finished: bool


class TakenBack(msgspec.Struct, frozen=True):
    """Return positions that have not started. ``settled``: no more follow for this request; ``finished``: the batch is
    empty."""

    batch_id: int
    positions: Sequence[int]
    settled: bool
    finished: bool


type BatchEffect = BatchStarted | BatchFinished | DeliverResults | DeliverFailure | TakenBack
"""Effects for the user who submitted the batch."""
type Effect = Spawn | Kill | StopWorker | SendPrepare | SendRun | SendRecall | SendFlush | SendRelease | BatchEffect
