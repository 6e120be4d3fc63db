"""The interface between a peer and its owner's programs: `PeerApi` for the mesh, `JobsApi` for jobs.

A peer implements both; `server.py` serves them on loopback, and `client.connection` calls them. The
records they exchange are defined in `views.py` and re-exported here.
"""

from collections.abc import AsyncIterator, Callable, Collection
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from meshwit.model.delivery import DeliveryTerms, ScriptDetails
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.model.job_variables import CallerEnvironment
from meshwit.peer.control.views import (
    Finding,
    InviteKind,
    InviteView,
    JobView,
    MeshEvent,
    MeshView,
    OfferView,
    PeerView,
    PendingView,
    PictureView,
    RateView,
    RoleName,
    Sign,
)
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.stream_needs import StreamReport

if TYPE_CHECKING:  # every command imports this module, and few need the modules of jobs
    from meshwit.codec import Codec
    from meshwit.events import JobEvent, StreamEvent
    from meshwit.outcome import Outcome, TaskFault
    from meshwit.peer.control.job_messages import OpenStream
    from meshwit.peer.control.job_outline import JobOutline
    from meshwit.peer.control.job_views import CheckedScript, EarlierValue, ResultView, TypedJob, TypedScript
    from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow

__all__ = [
    "Finding",
    "InviteKind",
    "InviteView",
    "JobRun",
    "JobView",
    "JobsApi",
    "MeshEvent",
    "MeshView",
    "OfferView",
    "PeerApi",
    "PeerError",
    "PeerView",
    "PendingView",
    "PictureView",
    "RateView",
    "Sign",
    "StreamRun",
    "Submission",
]


class PeerError(Exception):
    """The peer could not do what it was asked to do.

    Attributes:
        message: what happened, with the values.
        hint: how to solve it; may be empty.
    """

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint


class InstallingError(PeerError):
    """`meshwit install` is replacing a package that the job uses, so the job must be submitted again afterwards."""


class OutdatedPeerError(PeerError):
    """A package that the job uses has changed since the peer started, and the peer cannot restart now."""


class PeerApi(Protocol):
    """A running peer. All methods must be called in its event loop. A `name` is the name, id or short id of a peer.

    Methods raise PeerError for requests that cannot be met. `down` and `leave` return before the peer has stopped, so
    that the answer can still be sent.

    Attributes:
        starts_again: it ends to be started again, with the controllers that are installed now.
    """

    starts_again: bool

    def mesh(self) -> MeshView:
        """The state of the mesh."""

    def peers(self) -> list[PeerView]:
        """All known peers, this one first."""

    def subscribe(self, after: int | None = None) -> AsyncIterator[MeshEvent]:
        """Yield new events, or those after an event number.

        The buffer is small: the iterator ends if events are not consumed.
        """

    async def invite(
        self, kind: InviteKind, hours: float, mine: bool = False, role: RoleName | None = None
    ) -> InviteView:
        """Create an invitation; a code is valid for ten minutes, a token for `hours`.

        Args:
            mine: it is for the same owner's devices.
            role: of the invited person; None for `trusted`.
        """

    async def approve(self, name: str, mine: bool = False, role: RoleName | None = None) -> str:
        """Admit a waiting device by name, id or words; returns a message.

        Args:
            mine: it has the same owner.
            role: as for `invite`.
        """

    async def mine(self, name: str, end: bool) -> str:
        """Mark a member as having this device's owner; returns a message.

        Args:
            name: empty for this device; if unowned, it becomes a new owner's first device.
            end: clear the owner of the member, or of this device, instead.
        """

    async def expel(self, name: str) -> str:
        """Remove a member permanently, on all peers."""

    async def forget(self, name: str) -> str:
        """Remove an absent peer from the table and the address book."""

    async def leave(self) -> str:
        """Leave the mesh permanently: say goodbye, delete the membership, then stop."""

    async def down(self) -> None:
        """Stop this peer; it stays a member."""

    async def rest(self, seconds: float) -> str:
        """Stop working for other devices for this long, staying in the mesh; 0 resumes. Returns a message."""

    async def limit(self, slots: int) -> str:
        """Limit concurrent tasks until this peer stops. Returns a message."""

    async def bench(self) -> PeerView:
        """Benchmark this device again and notify all peers."""

    async def rate(self, activity: str, refresh: bool) -> RateView:
        """This device's rate for an activity, cached or measured now. Notifies all peers."""

    async def need(self, activities: list[str]) -> None:
        """Note that a job uses these activities: all peers measure missing rates in the background."""

    async def doctor(self) -> list[Finding]:
        """Reasons that keep devices from seeing each other, as this peer finds them."""


# --- jobs --------------------------------------------------------------------------------------------------------


class Submission(msgspec.Struct, frozen=True, kw_only=True):
    """A job that a program of the owner submits.

    Attributes:
        text: text of the script; `filename` is its name in messages.
        job: name of the job in the script.
        arguments: parameter values, in order. The program that submits them has bound them against its own
            installation; blobs among them are in the user's blob store.
        roots: absolute paths of folders that activities may read and write.
        time_limit_s: limit for one item.
        memory_max_bytes: limit for one worker process.
        keep_s: seconds for which the outcome is kept after the end.
        standbys: number of standbys, which can take the job over.
        unchecked: see `job_messages.Submit`, as for `surroundings` and `late_delivery`.
        guest, full_access: see `JobTicket`.
        zone: the time zone of a start time that names none; empty for that of this device.
    """

    text: str
    filename: str
    job: str
    arguments: list[Any] = []
    roots: tuple[Path, ...] = ()
    time_limit_s: float | None = None
    memory_max_bytes: int | None = None
    keep_s: float = 86400.0
    standbys: int = 2
    unchecked: bool = False
    surroundings: CallerEnvironment | None = None
    queue: JobOptions = NO_OPTIONS
    delivery: DeliveryTerms | None = None
    late_delivery: ScriptDetails | None = None
    guest: str = ""
    full_access: bool = False
    zone: str = ""


class JobRun(Protocol):
    """A job of the mesh while a program follows it, led here or by another peer.

    Must be called in the event loop of the peer. A request that changes the job may go to another peer, which leads it;
    it raises PeerError if the owner may not make it, or the job has no leader. After the end of the job requests do
    nothing.
    """

    @property
    def id(self) -> str:
        """Id of the job, unique in the mesh."""

    @property
    def script(self) -> JobScript:
        """The script and the job in it."""

    @property
    def outline(self) -> JobOutline | None:
        """The outline of the job, if it was submitted unchecked."""

    @property
    def notice(self) -> str:
        """A message that says when a newly scheduled job starts, and whether this device must be on."""

    async def pause(self) -> None:
        """Start no new tasks."""

    async def resume(self) -> None:
        """Start tasks again."""

    async def cancel(self) -> None:
        """End the job; `outcome` returns soon."""

    def detach(self) -> None:
        """Stop reporting events; the job continues."""

    async def outcome(self) -> Outcome:
        """Wait for the end of the job, and return its outcome. Cancelling this wait does not affect the job.

        Raises:
            PeerError: no peer has the outcome any more.
        """


class StreamRun(Protocol):
    """A stream that this peer leads. Must be called in the event loop of the peer; does nothing after the end."""

    @property
    def id(self) -> str:
        """Id of the stream, unique in the mesh."""

    @property
    def slots(self) -> int:
        """Number of its tasks that may run at the same time."""

    @property
    def wanted(self) -> int:
        """See `StreamLeader.wanted`."""

    @property
    def latest_task(self) -> tuple[int, float] | None:
        """See `RunningJob`."""

    @property
    def device(self) -> str:
        """This device's name in output prefixes; empty if it is alone."""

    def append(self, items: list[Any]) -> None:
        """Add items; their numbers continue those before."""

    def report(self, report: StreamReport) -> None:
        """Show what the caller knows about the stream."""

    def count_direct(self, calls: int) -> None:
        """Count calls that its tasks served without the leader; see `executor.direct_calls`."""

    def close(self) -> None:
        """End the input: no more items will come."""

    def cancel(self) -> None:
        """End the stream now."""

    @property
    def lacks_permission(self) -> bool:
        """Whether it has failed because no device allows its functions or pickles."""

    async def ended(self) -> str:
        """Wait for the end. Returns why items lack an outcome, or an empty string."""


class JobsApi(Protocol):
    """The jobs of a peer. Must be called in its event loop.

    Attributes:
        codec: knows the types of all installed controllers, and binds blobs to the user's store.
    """

    @property
    def codec(self) -> Codec:
        """The codec for values of jobs."""

    async def submit(self, asked: Submission, on_event: Callable[[JobEvent], None]) -> JobRun:
        """Lead a job. Raises PeerError, ScriptError, and ValueError for a wrong parameter.

        Args:
            asked: the job.
            on_event: called in the event loop with every event, perhaps before this returns, never after `outcome` has
                returned. Must neither block nor raise.
        """

    def open_stream(
        self,
        asked: OpenStream,
        on_outcomes: Callable[[list[tuple[int, Any | TaskFault]]], None],
        on_event: Callable[[StreamEvent], None],
    ) -> StreamRun:
        """Lead a stream. Raises PeerError, and ValueError if the activity cannot be called like this.

        Args:
            asked: the call.
            on_outcomes: called in the event loop, never after `ended` has returned. Must neither block nor raise.
            on_event: the same for events of a calling program's tasks; names their peer if it is another one.
        """

    async def plan(self, asked: Submission) -> list[str]:
        """Each peer's share of each Grid step, as human-readable lines; runs nothing. Raises as `submit`."""

    def list_controllers(self) -> list[str]:
        """The references of the controllers that other devices can run for a job that starts here."""

    async def check(self, asked: TypedScript) -> CheckedScript:
        """A script's errors, jobs and parameters."""

    async def typed(self, asked: TypedJob) -> Submission:
        """Build a submission from user-typed strings. Raises PeerError."""

    async def describe_arguments(self, job: str, script: JobScript) -> list[EarlierValue]:
        """Describe the parameter values of a job with this script, for running it again. Raises PeerError."""

    async def jobs(self, like: str = "") -> list[JobView]:
        """Jobs of the whole mesh, newest first: the unfinished ones and the last that ended.

        Never raises: peers that do not answer are left out.

        Args:
            like: the start of an id, or a name. Then the latest jobs that match are returned, however many have ended
                since.
        """

    async def attach(self, job: str, on_event: Callable[[JobEvent], None], after: int | None = None) -> JobRun:
        """Follow a job of the mesh. Raises PeerError.

        Args:
            job: the full id.
            on_event: as for `submit`. For a running job the first events describe its state: `JobStarted`, and
                `StepStarted` for each unfinished Grid step.
            after: the number of an event: then those after it come first, as far as the leader has kept them.
        """

    def set_environment(self, job: str, environment: CallerEnvironment) -> None:
        """Apply a command's environment to later steps of a job this peer leads."""

    async def resume(self, job: str, again: bool | None, items: Collection[int] | None = None) -> str:
        """Continue an interrupted or held job from this peer, or compute again what failed in one that has ended;
        returns its id. Raises PeerError.

        Args:
            job: the full id.
            again: the decision about items that must not run twice and may have run: true runs them again, false counts
                them as failed. None leaves it open: a held job stays held.
            items: of a job that has ended: the items that run again; None for all skipped ones.
        """

    async def abandon(self, job: str) -> bool:
        """Permanently end an interrupted or held job. Returns False if it now has a leader. Raises PeerError.

        Args:
            job: the full id.
        """

    async def explain(self, job: str, item: int | None) -> list[str]:
        """Explain a job's state or a Grid item's placement, as human-readable lines. Raises PeerError.

        Args:
            job: the full id.
            item: position in the step; None for the whole job.
        """

    async def timeline(self, job: str, window: TimelineWindow) -> TimelineView:
        """A part of the timeline of a job: attempts at its items, in one lane for each slot. Raises PeerError.

        Args:
            job: the full id.
        """

    async def thumbnails(self, job: str) -> list[ResultView]:
        """The thumbnails kept for a job whose results are gone, as results."""

    async def thumbnail(self, hash: str, size: int) -> bytes:
        """A thumbnail of a result file, made where the file is stored; empty if none."""

    async def file(self, hash: str, size: int) -> Path:
        """A file among the results of a job, fetched from other peers if it is not here. Raises PeerError."""
