"""Messages between a job's leader and its workers.

A leader opens a step on a worker, assigns batches, reclaims some, and closes the step. The worker reports granted
slots, started batches and outcomes. Steps are identified by a number that the leader chooses; different leaders'
numbers are unrelated.

Values are encoded by `meshwit.codec`: the `header` is in the message, and the buffers are sent alongside
(`protocol.chunking`).
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim
from meshwit.codec import LargeBytes
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.model.job_options import JobTicket
from meshwit.peer.exec.messages import TaskFailure
from meshwit.pycall.caller_context import CallerContext
from meshwit.requirements.resources import NO_RESOURCES, Resources

ITEMS_MAX: Final = 1_000_000
"""Items in one message."""
type BlobRef = tuple[str, int]
"""Hash and size of a blob."""


class Span(msgspec.Struct, frozen=True, array_like=True):
    """Item numbers: `count` from `first` on, or those listed if they are not consecutive."""

    first: int = 0
    count: int = 0
    listed: list[int] = []

    @property
    def numbers(self) -> Sequence[int]:
        """The numbers in their order."""
        return self.listed or range(self.first, self.first + self.count)

    @property
    def sane(self) -> bool:
        """True if the numbers are valid: a peer may send anything."""
        if len(self.listed) > ITEMS_MAX or min(self.listed, default=0) < 0:
            return False
        return 0 <= self.count <= ITEMS_MAX and self.first >= 0


NO_ITEMS: Final = Span()


def span(numbers: Sequence[int]) -> Span:
    """Write item numbers as a message holds them."""
    if isinstance(numbers, range) and numbers.step == 1:
        return Span(numbers.start, len(numbers))
    listed = list(numbers)
    if listed and listed[-1] - listed[0] == len(listed) - 1 and listed == list(range(listed[0], listed[-1] + 1)):
        return Span(listed[0], len(listed))
    return Span(listed=listed)


class OpenStep(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Open a step. `header` holds `task`, the call packed by `lang.runtime.task_packing`, and `captured`, the values
    it uses.

    Attributes:
        job: job id within its leader; slots are shared per job.
        blobs: blobs that the captured values refer to; `holders` are peers that have them.
        roots: folders for activities; granted only to a peer's own jobs.
        any_function: the task may run any function and pickle; granted only to same-owner leaders.
        path: the step's path in its job, the same under every leader.
        epoch: the leader's epoch, with its `rank`; 0 if the job ends with its leader.
        since: number of results recorded when the step was requested; it may depend on them.
        adopted: old and new numbers of the batches held for the previous leader.
        shared: blobs holding the buffers not sent with the message, by buffer index.
        software: required package versions, by name.
        calling: the Python caller of the tasks.
        cores: cores and numerical library threads per task; 0 for one core with unrestricted threads;
            `ALL_CORES` for all that the worker offers.
        memory_bytes: memory per task; 0 if unspecified.
        failed_before: the job was resumed after this call failed, so its work is not done yet.
        start: the job's `RunStart`, only for a peer's own jobs.
        resources: the GPUs and named resources per task.
        programs: conditions on installed programs, which the worker checks.
        plain_results: the leader accepts no pickles from this worker.
    """

    step: int
    job: str
    header: LargeBytes
    priority: int = 0
    one_at_a_time: bool = False
    exclusive: list[str] = []
    once: bool = False
    timeout_s: float | None = None
    memory_max_bytes: int | None = None
    blobs: list[BlobRef] = []
    holders: list[str] = []
    roots: list[str] = []
    any_function: bool = False
    path: tuple[int, ...] = ()
    epoch: int = 0
    rank: int = 0
    since: int = 0
    adopted: list[tuple[int, int]] = []
    shared: dict[int, BlobRef] = {}
    software: dict[str, str] = {}
    calling: CallerContext | None = None
    cores: int = 0
    memory_bytes: int = 0
    failed_before: bool = False
    start: tuple[str, int] | None = None
    resources: Resources = NO_RESOURCES
    programs: str = ""
    ticket: JobTicket | None = None
    """Whose job it is; None stands for the leader's own."""
    plain_results: bool = False
    heartbeat_s: float = 0.0
    """The leader needs no more frequent heartbeats than this; 0 for the default."""
    title: str = ""
    """The title or name under which `meshwit undo` lists the job; only for a peer's own jobs."""
    builds: dict[str, str] = {}
    """The builds of the `software`."""
    updates_files: bool = True
    """The last field of the `start`."""

    @property
    def needed(self) -> list[BlobRef]:
        """All blobs that must be here before a task can run."""
        return [*self.blobs, *self.shared.values()]


class AssignBatch(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Run these items, in this order, after the batches that came before. `header` is the list of their values."""

    step: int
    batch: int
    items: Span
    header: LargeBytes
    blobs: list[BlobRef] = []
    holders: list[str] = []


class ReturnItems(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Return those of these items that have not begun; answered by one `ItemsReturned`."""

    step: int
    items: Span


class CancelItems(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Drop these items, which are settled elsewhere. With `NO_ITEMS`, it declines slots that were just granted."""

    step: int
    items: Span


class CloseStep(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Forget the step; with `cancel`, kill its tasks.

    Attributes:
        ended_tenant: the step was closed before, and now its caller has ended too; see `leader.persistent_callers`.
    """

    step: int
    cancel: bool = False
    ended_tenant: str = ""


class ResultsDurable(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Drop the step's first `upto` `TaskResults`: they would now survive the loss of the leader."""

    step: int
    upto: int


class StepRefused(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The step cannot run here, and why."""

    step: int
    why: str


class SlotsGranted(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """The number of slots granted to the step, until further notice. `note` is a line of progress for its caller."""

    step: int
    slots: int
    note: str = ""


class BatchesBegun(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Worker processes began these batches."""

    step: int
    batches: list[int]


class TaskResults(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Outcomes of some items. `header` is the list of their values, empty if all failed without one.

    Attributes:
        seconds: wall time of each, as float32.
        failures: by item number.
        outputs: printed output, by item number.
        blobs: that the values refer to; the sender has them.
        number: counts these messages of a step from 1, if they are retained until `ResultsDurable`.
        told: characters at the start of `outputs` that were sent as `PrintedLines`, by item number.
        warnings: by item number.
        files: the batch of `files.access_log` entries of these tasks; empty if they used no files.
    """

    step: int
    items: Span
    header: LargeBytes
    seconds: bytes
    worker: int = -1
    failures: dict[int, TaskFailure] = {}
    outputs: dict[int, str] = {}
    blobs: list[BlobRef] = []
    number: int = 0
    told: dict[int, int] = {}
    warnings: dict[int, list[ActivityWarning]] = {}
    files: bytes = b""


class ItemsReturned(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """Unstarted items returned to the leader in response to `ReturnItems`."""

    step: int
    items: Span


class TaskProgress(msgspec.Struct, frozen=True, array_like=True):
    """An item's progress from 0 to 1, as reported by its activity."""

    step: int
    item: int
    activity: str
    fraction: float


class PrintedLines(msgspec.Struct, frozen=True, array_like=True):
    """Lines that the task of an item has printed, in a worker process where it still runs."""

    step: int
    item: int
    worker: int
    text: str


class WorkerHeartbeat(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """The worker is alive and working for the receiver. The fields describe its running tasks."""

    told: list[TaskProgress] = []
    printed: list[PrintedLines] = []


class WorkerProcessDied(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """A worker process that ran the step died."""

    step: int
    worker: int
    cause: str


class HeldBatch(msgspec.Struct, frozen=True, array_like=True):
    """A batch for a leader that is gone, with its number there; `begun` if a worker process has it."""

    batch: int
    items: Span
    begun: bool


class HeldBatches(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """A step's unfinished batches, sent to the new leader. `leader`, its `epoch` and `since` identify the results
    they depend on."""

    job: str
    path: tuple[int, ...]
    batches: list[HeldBatch]
    epoch: int = 0
    leader: str = ""
    since: int = 0


class KeptResults(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """Step results that may have been lost with the previous leader, sent to the new one. `leader`, its `epoch` and
    `since` identify the results they depend on."""

    job: str
    path: tuple[int, ...]
    items: Span
    header: LargeBytes
    blobs: list[BlobRef] = []
    epoch: int = 0
    leader: str = ""
    since: int = 0


class HandoverDone(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """All `HeldBatches` and `KeptResults` of a job have been sent."""

    job: str
    epoch: int


class StepUnguarded(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """The step runs the user's code here, and a connection of its tasks may go unnoticed."""

    step: int


class ClaimRequest(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """The attempt at an item of a batch is about to connect, and waits for the `ClaimResponse`.

    Without an `item`, a process is still loading the step.
    """

    step: int
    serial: int
    batch: int
    item: int | None
    claim: ConnectionClaim


class ClaimResponse(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """The answer to a `ClaimRequest`."""

    serial: int
    answer: ClaimAnswer


ToPeer = OpenStep | AssignBatch | ReturnItems | CancelItems | CloseStep | ResultsDurable
ToLeader = (
    StepRefused
    | SlotsGranted
    | BatchesBegun
    | TaskResults
    | ItemsReturned
    | WorkerHeartbeat
    | WorkerProcessDied
    | StepUnguarded
)
type ToSuccessor = HeldBatches | KeptResults | HandoverDone
type JobMessage = ToPeer | ToLeader | ToSuccessor | ClaimRequest | ClaimResponse
