"""A leader's effects: plain data for its shell to perform."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from meshwit.codec import Buffer, EncodedValue
from meshwit.events import JobEvent
from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.protocol.tasks import CancelItems, CloseStep, ReturnItems, TaskResults
from meshwit.peer.sched.effects import Assign
from meshwit.peer.sched.rate_model import ObservedPace
from meshwit.requirements.expressions import Requirement


class EncodedTask(msgspec.Struct, frozen=True):
    """The task of a step with its captured values, and the names of its activities."""

    value: EncodedValue
    activities: list[str]


class PrepareStep(msgspec.Struct, frozen=True):
    """Make a step known to a worker, before its first batch there.

    Attributes:
        adopted: batches that the worker holds already, as (number with the leader before, number with this one).
    """

    peer: PeerId
    step: int
    task: ir.Expression | EncodedTask | str
    """A script process sends it encoded, or why that failed; for further workers, an empty string."""
    captured: list[Any]
    settings: StepSettings
    path: Path = ()
    since: int = 0
    adopted: list[tuple[int, int]] = []
    programs: str = ""
    plain_results: bool = False
    has_view: bool = False
    heartbeat_s: float = 0.0

    @property
    def activities(self) -> list[str]:
        """The names of those that `task` calls; none if it is a string."""
        if isinstance(self.task, EncodedTask):
            return self.task.activities
        return [] if isinstance(self.task, str) else [call.activity.name for call in activities_in(self.task)]


class SendToWorker(msgspec.Struct, frozen=True):
    """Send a message about a step that the worker knows."""

    peer: PeerId
    message: ReturnItems | CancelItems | CloseStep


class StepOver(msgspec.Struct, frozen=True):
    """Forget a step, and keep what it showed of speeds and durations.

    Attributes:
        seen: the observed speed of each peer.
        lengths: durations of its items relative to each other; empty if they were not noted.
        idle: peers that could have run items of a Grid step, and got none.
    """

    step: int
    activity: str
    seen: dict[PeerId, ObservedPace]
    items: list[Any] = []
    lengths: list[float] = []
    idle: list[PeerId] = []
    program: str = ""
    """See `StepRun.program`."""
    fingerprints: list[bytes] | None = None
    """Replaces `items` when the effect comes from a script process."""


class RunInline(msgspec.Struct, frozen=True):
    """Call an inline activity in this process and return its result; such activities return the time or random
    values."""

    path: Path
    call: ir.Invoke
    arguments: tuple[Any, ...]


class EmitEvent(msgspec.Struct, frozen=True):
    """Hand an event to the job's watchers."""

    event: JobEvent


class DeliverOutcomes(msgspec.Struct, frozen=True):
    """Deliver outcomes of a stream: for each item number its value, or its error."""

    outcomes: list[tuple[int, Any | TaskFault]]


class RecordAnswer(msgspec.Struct, frozen=True):
    """Record a command's result: a value or a failure. `since` and `files` as in `replication.records`."""

    path: Path
    since: int
    answer: Answer
    files: list[bytes] = []


class RecordResults(msgspec.Struct, frozen=True):
    """Record results of items of a Grid step. They came in one report of `peer`, unless that is empty. Items without
    results were `given_up` for this reason."""

    path: Path
    since: int
    step: int
    peer: PeerId
    numbers: Sequence[int]
    values: Sequence[Any]
    given_up: str = ""
    files: list[bytes] = []


class RecordConclusion(msgspec.Struct, frozen=True):
    """Record that a Grid step has ended; its results are recorded already."""

    path: Path
    since: int
    failure: Failure | None = None


class RecordIntent(msgspec.Struct, frozen=True):
    """Record, durably, that items which must not run twice go to a peer.

    They are sent only after the shell has answered with `JobLeader.intended`.
    """

    path: Path
    since: int
    step: int
    peer: PeerId
    numbers: Sequence[int]


class RecordSleep(msgspec.Struct, frozen=True):
    """Record that a wait ends `until` seconds after the start of the job."""

    path: Path
    since: int
    until: float


class ItemResult(NamedTuple):
    """What a worker reported about one item."""

    number: int
    value: Any
    seconds: float
    output: str = ""
    warnings: Sequence[ActivityWarning] = ()


class ReleaseResults(msgspec.Struct, frozen=True):
    """Give the leader results of a lender that were held for verification; see `value_effects.take_released`."""

    step: int
    peer: PeerId
    results: list[ItemResult]


class CreditLender(msgspec.Struct, frozen=True):
    """Acknowledge accepted results. `own_s` is the time that they would have taken on members, at `cores` each.

    The files of the items in `released` need no longer be kept for verification.
    """

    peer: PeerId
    step: int
    items: int
    own_s: dict[PeerId, float]
    cores: int
    released: list[int]


class BlockLender(msgspec.Struct, frozen=True):
    """Block a stranger after a confirmed mismatch."""

    party: str
    reason: str


class JobEnded(msgspec.Struct, frozen=True):
    """Handle the end of the job, which has its outcome."""


class BlameDevice(msgspec.Struct, frozen=True):
    """Make known that a device has failed items which another one then finished."""

    peer: PeerId
    activity: str
    error: str
    count: int = 1


class FindWorkers(msgspec.Struct, frozen=True):
    """Link to up to `count` more members that may be able to run a step, then call `Leader.search_ended`."""

    step: int
    activities: tuple[str, ...]
    requires: Requirement
    count: int


type RecordEffect = RecordAnswer | RecordResults | RecordConclusion | RecordIntent | RecordSleep
type Effect = (
    PrepareStep
    | Assign
    | SendToWorker
    | StepOver
    | RunInline
    | EmitEvent
    | DeliverOutcomes
    | JobEnded
    | RecordEffect
    | ReleaseResults
    | CreditLender
    | BlockLender
    | BlameDevice
    | FindWorkers
)


class WorkerReport(msgspec.Struct, frozen=True):
    """A worker's `TaskResults` as it arrived, so that its content need not be encoded again to be recorded.

    Attributes:
        unfit: its values could not be read: the leader's own version of them is recorded.
        values: as they were read.
    """

    peer: PeerId
    done: TaskResults
    buffers: Sequence[Buffer]
    unfit: bool = False
    values: Sequence[Any] = ()

    def holds_results(self, effect: RecordResults) -> bool:
        """True if the report's bytes are exactly the values of the effect."""
        done = self.done
        is_source = (effect.peer, effect.step) == (self.peer, done.step)
        return is_source and not self.unfit and not done.failures and len(done.items.numbers) == len(effect.numbers)

    def holds_only(self, value: object) -> bool:
        """True if the report's bytes are a MessagePack list of just this value."""
        return not self.unfit and self.done.header[:1] == b"\x91" and self.values[0] is value
