"""The events of a job, named by past participles. The command line and Python callers read them.

Every event has a time, `at`, in seconds since the job started. Values appear in events as text; the outcome holds the
results.
"""

from typing import Final

import msgspec

from meshwit.lang.control import Failure
from meshwit.model.time_account import TimeAccount

EPOCH_BITS: Final = 32


class Event(msgspec.Struct, frozen=True, tag_field="event", kw_only=True):
    """One event of a job. Its `number` is greater than those of all earlier events of the job."""

    at: float
    number: int = 0

    @property
    def epoch(self) -> int:
        """Upper part of the number: it grows with each leader of the job; 0 if the job has only one."""
        return self.number >> EPOCH_BITS


class JobStarted(Event, frozen=True, tag="started"):
    """The job started. `job` is its name in the script, `workers` the number of worker processes it may use."""

    job: str
    workers: int


class StatementReached(Event, frozen=True, tag="statement"):
    """The script reached a statement that asks for work, waits or traces; `line` counts from 1."""

    line: int
    text: str


class Traced(Event, frozen=True, tag="trace"):
    """The script called `Trace` with this text."""

    text: str
    line: int


class StepStarted(Event, frozen=True, tag="step"):
    """A Grid step started. `step` is its number in the job, `activity` is applied to `total` items, and `planned` is
    each peer's share (0 to 1) based on known speeds."""

    step: int
    activity: str
    line: int
    total: int
    planned: dict[str, float] = {}


class Progressed(Event, frozen=True, tag="progress"):
    """The progress of a Grid step; sent at most ten times a second, and once at its end.

    Attributes:
        done: finished items; `failed` of them were skipped with an error.
        rate: recent items per second; 0 until known.
        peers: finished items by name of the peer that ran them.
        remaining_s: estimate of the remaining seconds, with a range that holds the true value 9 times in 10; None until
            known.
        unverified: further items whose borrowed results await verification.
    """

    step: int
    done: int
    failed: int
    total: int
    rate: float
    remaining_s: float | None = None
    remaining_low_s: float | None = None
    remaining_high_s: float | None = None
    peers: dict[str, int] = {}
    unverified: int = 0


class ItemFile(msgspec.Struct, frozen=True):
    """The result of an item that is a file: its BLAKE2b-256 `hash`, `size` in bytes and media type."""

    item: int
    hash: str
    size: int
    media_type: str


class FilesMade(Event, frozen=True, tag="files"):
    """Items of a Grid step have finished, and their results are files."""

    step: int
    files: tuple[ItemFile, ...]


OTHER_VERSION: Final = ", the job wants "
"""Part of the reason of a peer whose package has another version."""
OTHER_BUILD: Final = "has another build of"
"""Begins the reason of a peer whose package has the job's version, but other contents."""
EXCLUDED_BY: Final = "is excluded by"
"""Starts the reason for leaving out a peer that the job has ruled out by name or as `home`. It needs no warning."""


class PeersLeftOut(Event, frozen=True, tag="left-out"):
    """Peers excluded from a Grid step, with reasons by name.

    Attributes:
        needs: for those that cannot give the tasks something, what that is. It completes "it ...".
    """

    activity: str
    peers: dict[str, str]
    needs: dict[str, str] = {}


class Borrowed(Event, frozen=True, tag="borrowed"):
    """Further results of a lender were accepted or discarded. Events without a `lender` say that the job borrows.

    Attributes:
        items: the number of results.
        verified: those that equal a run in this mesh.
        not_reproducible: those that were sampled, but of which nothing could be checked.
        discarded: those that are recomputed because of `reason`, which completes "it ...".
        blocked: the mesh no longer deals with the lender.
        differed: it left the job because a result was not that of this mesh.
        unchecked: names the parts of used results that vary between runs in this mesh.
        notes: news of the search, and of each lender's device or board. A note replaces the last one of its key.
    """

    lender: str
    items: int = 0
    verified: int = 0
    not_reproducible: int = 0
    discarded: int = 0
    reason: str = ""
    blocked: bool = False
    differed: bool = False
    unchecked: str = ""
    notes: dict[str, str] = {}


class WarningFound(Event, frozen=True, tag="warning"):
    """A warning from an operator or an inline activity, at a location in the script.

    Attributes:
        code: as in `meshwit check` (`WIT905`), or the code that an activity chose.
        span: character offsets into the script; `line` is its line.
    """

    code: str
    message: str
    help: str
    line: int
    span: tuple[int, int]


class FilesRewritten(Event, frozen=True, tag="rewritten"):
    """One call in the script wrote these files repeatedly; only the last write survives.

    Attributes:
        files: write counts for the first few.
        count: total number of files.
    """

    files: dict[str, int]
    count: int


class FilesWritten(Event, frozen=True, tag="written"):
    """The script has left `count` files that it wrote, copied or moved; `paths` are the first of them."""

    paths: list[str]
    count: int


class FoldersFilled(Event, frozen=True, tag="filled"):
    """The script wrote files with computed names; similar files may be from an earlier run.

    Attributes:
        counts: distinct files by folder and extension; empty if there are `patterns`.
        patterns: counts by path pattern, where `*` matches any part of a name.
    """

    counts: dict[str, dict[str, int]] = {}
    patterns: dict[str, int] = {}


class FilesRead(Event, frozen=True, tag="read"):
    """The first files that the script read under this leader, and did not write.

    Attributes:
        files: the time of the last read of each, counted as `at`.
        began: seconds since 1970 from which these count; later than the start of a job that was resumed.
    """

    files: dict[str, float]
    began: float = 0.0


class EarlierRunFound(Event, frozen=True, tag="earlier-run"):
    """An interrupted, held or paused job of the same script has not ended: it may write the same files."""

    job: str


ENDLESS_WAIT_MS: Final = 2**31 - 1
"""A wait of this length stands for work outside the script, which its text names. It never ends by itself."""
FOR_CLUSTER: Final = "for a peer of the cluster"
"""Starts the reason of a job that cannot continue without one."""


class JobWaiting(Event, frozen=True, tag="queued"):
    """None of the job's tasks is running. `starts_at` is the estimated start in seconds since 1970, if known."""

    reason: str
    starts_at: float | None = None


class ProtectionChanged(Event, frozen=True, tag="protection"):
    """A long job can now end without its submitter's device, or cannot. `text` says which, and why."""

    text: str
    is_protected: bool = False


class Lane(msgspec.Struct, frozen=True):
    """One worker process's activity: `state` is `idle`, `running` or `starting`; `item` is being computed.

    `fraction` is its progress, if reported. `peer` is another device working on the job, whose tasks are known only
    if they report progress.
    """

    worker: int
    state: str
    activity: str = ""
    item: int | None = None
    tasks_done: int = 0
    busy_s: float = 0.0
    fraction: float | None = None
    peer: str = ""


class LanesChanged(Event, frozen=True, tag="lanes"):
    """The activity of all worker processes; sent at most ten times a second."""

    lanes: tuple[Lane, ...]


class Printed(Event, frozen=True, tag="output"):
    """An activity printed this text, perhaps shortened; `early` while it still runs.

    `stderr` is set for that stream of a Python caller's task. In scripts both streams are one.
    `code` is set for a warning from `Context.warn`; its text starts with its `location`, if it has one.
    """

    activity: str
    item: int | None
    worker: int
    text: str
    peer: str = ""
    early: bool = False
    stderr: bool = False
    code: str = ""
    location: str = ""


class ItemFailed(Event, frozen=True, tag="item-failed"):
    """An item of a Grid step failed. With `retried` it runs again; otherwise it is skipped, or ends the step.

    Attributes:
        repeated: it failed under an earlier leader, whose followers know of it.
        ends_step: it is not skipped. Its step fails, which the script may handle.
    """

    failure: Failure
    retried: bool
    repeated: bool = False
    ends_step: bool = False


class WorkerDied(Event, frozen=True, tag="worker-died"):
    """A worker process died and is replaced; `cause` is human-readable."""

    worker: int
    cause: str
    peer: str = ""


class Waited(Event, frozen=True, tag="wait"):
    """The script waits for `duration_ms`; `text` is the reason it gives."""

    duration_ms: int
    text: str


class Returned(Event, frozen=True, tag="returned"):
    """The script called `Return` with these values, given as text."""

    values: tuple[str, ...]


class LeaderChanged(Event, frozen=True, tag="leader"):
    """Another peer leads the job from now on; `leader` is its name. Unfinished steps are reported again.

    `at` may lack the time for which the job had no leader. `clock` is the time in seconds since 1970; 0 if unknown.
    """

    leader: str
    clock: float = 0.0


class Paused(Event, frozen=True, tag="paused"):
    """No new task starts until `Resumed`."""


class Resumed(Event, frozen=True, tag="resumed"):
    """Tasks start again."""


class Cancelled(Event, frozen=True, tag="cancelled"):
    """The job was cancelled; last event."""


class JobFailed(Event, frozen=True, tag="failed"):
    """The job failed; last event."""

    failure: Failure


class JobHeld(Event, frozen=True, tag="held"):
    """The job has stopped with a question, given as its failure; last event until it is resumed."""

    failure: Failure


class Completed(Event, frozen=True, tag="completed"):
    """The job ended successfully; last event. `times` is None if it ran no task, or its stored events lack them."""

    times: TimeAccount | None = None


StreamEvent = Printed | PeersLeftOut | Borrowed
"""An event delivered to the caller whose functions are running."""

JobEvent = (
    JobStarted
    | StatementReached
    | Traced
    | StepStarted
    | Progressed
    | FilesMade
    | LanesChanged
    | PeersLeftOut
    | Borrowed
    | WarningFound
    | FilesRewritten
    | FilesWritten
    | FoldersFilled
    | FilesRead
    | EarlierRunFound
    | JobWaiting
    | ProtectionChanged
    | Printed
    | ItemFailed
    | WorkerDied
    | Waited
    | Returned
    | LeaderChanged
    | Paused
    | Resumed
    | Cancelled
    | JobFailed
    | JobHeld
    | Completed
)
