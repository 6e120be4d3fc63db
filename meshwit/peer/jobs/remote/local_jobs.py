"""Interface to this peer's local jobs, used to follow jobs across peers."""

from typing import Protocol

from meshwit.events import JobEvent
from meshwit.model.ids import PeerId
from meshwit.outcome import Outcome
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.control.job_views import ResultView
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow


class OutcomeTooLargeError(PeerError):
    """A stored outcome does not fit in memory; retrying does not help."""


class LocalThumbnails(Protocol):
    """Thumbnails of this peer's current and past results."""

    async def of(self, hash: str, size: int) -> bytes:
        """A file's thumbnail; empty if there is none."""

    async def results(self, job: str) -> list[ResultView]:
        """A job's stored images, as results."""


class LocalJobs(Protocol):
    """Jobs that this peer leads, led or stores."""

    @property
    def thumbnails(self) -> LocalThumbnails:
        """Thumbnails of the jobs' results."""

    def views(self, like: str = "") -> list[JobView]:
        """List the jobs that this peer leads or stores; `like` is a full or partial id as typed by a user."""

    def is_visible(self, job: str, to: PeerId) -> bool:
        """True if a device may list and follow a job."""

    def running(self, job: str) -> RunningJob | None:
        """A job that this peer leads, or led."""

    def leader(self, job: str) -> PeerId | None:
        """The leader of a job, as far as this peer knows."""

    async def stored_outcome(self, job: str) -> tuple[JobScript, Outcome]:
        """Read the stored outcome of a job. Raises PeerError."""

    async def stored_events(self, job: str, after: int) -> list[JobEvent]:
        """The events after the given number that were stored when the job finished."""

    def outcome(self, job: RunningJob) -> Outcome:
        """Outcome of a job that this peer led."""

    def steer(self, job: str, what: str, by: PeerId) -> None:
        """Pause, resume or cancel a job that this peer leads. Raises PeerError."""

    def timeline(self, job: str, window: TimelineWindow) -> TimelineView:
        """A part of the timeline of a job that this peer led. Raises PeerError."""

    async def explain(self, job: str, item: int | None) -> list[str]:
        """Explain a job that this peer leads, or one item of it. Raises PeerError."""
