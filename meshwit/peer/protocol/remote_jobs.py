"""Messages for querying the jobs that another peer leads or stores.

Each request has a key, which its responses carry. Events are sent in the control API's encoding, so a peer can relay
events it does not know.
"""

from typing import Final

import msgspec

from meshwit.codec import LargeBytes
from meshwit.lang.control import Failure
from meshwit.outcome import JobState
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow

EVENTS_MAX: Final = 1024
"""Events in one message; after EVENTS_BYTES bytes the next message begins."""
EVENTS_BYTES: Final = 256 * 1024
EVENT_BYTES_MAX: Final = 1024 * 1024
"""Larger events are not sent; the outcome contains their text."""
LINES_MAX: Final = 10_000


class JobListQuery(msgspec.Struct, frozen=True, array_like=True, tag=61):
    """Request the jobs that the receiver leads or stores; answered by `JobList`. `like` is a full or partial id as
    typed by a user."""

    key: int
    like: str = ""


class JobList(msgspec.Struct, frozen=True, array_like=True, tag=62):
    """Jobs of the sender; `header` is the list of them, as `control.api.JobView`."""

    key: int
    header: LargeBytes


class WatchJob(msgspec.Struct, frozen=True, array_like=True, tag=63):
    """Subscribe to a job's events until `UnwatchJob` or its outcome; answered by `WatchAccepted`, or immediately by
    `JobOutcome`. Starts with the stored events after `after` if given, otherwise with those describing the current
    state."""

    key: int
    job: str
    after: int | None = None


class WatchAccepted(msgspec.Struct, frozen=True, array_like=True, tag=64):
    """The sender leads the job: events follow, then the outcome. The fields are the job's script."""

    key: int
    text: str
    filename: str
    name: str
    parameters: dict[str, str] = {}
    folder: str = ""


class JobEvents(msgspec.Struct, frozen=True, array_like=True, tag=65):
    """Events of a job, each encoded by itself."""

    key: int
    events: list[bytes]


class JobOutcome(msgspec.Struct, frozen=True, array_like=True, tag=66):
    """Outcome of a job, or `why` there is none here. `header` is the list of variables, returned values, partial
    results and traces; the last buffer lists the blobs that they refer to, which the sender has.

    Attributes:
        error_line: of the script, if there is a `failure`.
    """

    key: int
    state: JobState = JobState.RUNNING
    header: LargeBytes = b""
    failure: Failure | None = None
    error_line: int = 0
    text: str = ""
    filename: str = ""
    name: str = ""
    why: str = ""
    parameters: dict[str, str] = {}
    folder: str = ""


class UnwatchJob(msgspec.Struct, frozen=True, array_like=True, tag=67):
    """Stop sending events."""

    key: int


class SteerJob(msgspec.Struct, frozen=True, array_like=True, tag=68):
    """Control a job: `pause`, `resume` or `cancel`. Answered by `JobReply`."""

    key: int
    job: str
    what: str


class ExplainQuery(msgspec.Struct, frozen=True, array_like=True, tag=69):
    """Ask why a job or one of its items (-1: none) ran where it did. Can also request part of its timeline, a
    thumbnail of a file, or (`pictures`) the stored result thumbnails. Answered by `JobReply`."""

    key: int
    job: str
    item: int
    timeline: TimelineWindow | None = None
    picture: BlobRef | None = None
    pictures: bool = False


class JobReply(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """One of: response lines (empty for a plain command); a `timeline`; an error in `why`, with a hint; or `data`, a
    thumbnail or the stored results."""

    key: int
    lines: list[str] = []
    why: str = ""
    hint: str = ""
    timeline: TimelineView | None = None
    data: bytes = b""


type WatchMessage = (
    JobListQuery
    | JobList
    | WatchJob
    | WatchAccepted
    | JobEvents
    | JobOutcome
    | UnwatchJob
    | SteerJob
    | ExplainQuery
    | JobReply
)
