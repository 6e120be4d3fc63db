"""Messages between a peer that leads or stores jobs and one whose owner asks about them.

Each question has a key, which its answers carry. Events cross as the control API writes them, so that a peer can pass
on events that it does not know.
"""

from __future__ import annotations

from typing import Final, TypeAlias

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
"""Longer events are not sent; the outcome has the text that makes them long."""
LINES_MAX: Final = 10_000


class JobListQuery(msgspec.Struct, frozen=True, array_like=True, tag=61):
    """Ask for the jobs that the receiver leads or stores; answered by `JobList`. `like` is an id, or a part of it as a
    person may write it."""

    key: int
    like: str = ""


class JobList(msgspec.Struct, frozen=True, array_like=True, tag=62):
    """Jobs of the sender; `header` is the list of them, as `control.api.JobView`."""

    key: int
    header: LargeBytes


class WatchJob(msgspec.Struct, frozen=True, array_like=True, tag=63):
    """Ask for the events of a job, until `UnwatchJob` or its outcome; answered by `WatchAccepted`, or at once by
    `JobOutcome`. With `after` the kept events with higher numbers come first, else those of its state."""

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
    """Steer a job: `pause`, `resume` or `cancel`. Answered by `JobReply`."""

    key: int
    job: str
    what: str


class ExplainQuery(msgspec.Struct, frozen=True, array_like=True, tag=69):
    """Ask why a job, or one item of it (-1: none), ran where it did; or for a part of its timeline, a small picture of
    a file that the receiver has, or (`pictures`) what it kept of the results. Answered by `JobReply`."""

    key: int
    job: str
    item: int
    timeline: TimelineWindow | None = None
    picture: BlobRef | None = None
    pictures: bool = False


class JobReply(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """The answer in lines, empty if something was only to be done; or a `timeline`; or `why` not, with a hint; or
    `data`, a small picture or the kept results."""

    key: int
    lines: list[str] = []
    why: str = ""
    hint: str = ""
    timeline: TimelineView | None = None
    data: bytes = b""


WatchMessage: TypeAlias = (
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
