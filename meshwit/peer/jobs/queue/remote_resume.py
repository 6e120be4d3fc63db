"""Resumes a job that this device does not store, on one that does. Shell."""

from collections.abc import Awaitable, Callable, Collection

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.record_feed import RecordFeed
from meshwit.peer.engine import JobEngine

RESUME_S = 120.0
"""The other device first replays the job's script."""


class ResumeCall(msgspec.Struct, frozen=True):
    """The arguments of `JobRequests.resume`."""

    job: str
    again: bool | None = None
    items: list[int] | None = None
    is_asked: bool = True


class RemoteResume:
    """Asks other devices to resume the jobs that they store, and serves their requests in turn.

    `resume_here` does the work for another device, whose right to it has been checked.
    """

    def __init__(
        self, engine: JobEngine, feed: RecordFeed, resume_here: Callable[[ResumeCall], Awaitable[None]]
    ) -> None:
        self._services, self._feed, self._resume_here = engine.services, feed, resume_here
        self._services.calls.serve("resume", ResumeCall, self._serve)

    async def forward(
        self, job: str, submitter: str, again: bool | None, items: Collection[int] | None, *, is_asked: bool = True
    ) -> bool:
        """False if no device that is online stores the job. Its `submitter` is preferred. Raises PeerError."""
        try:
            holders = await self._feed.list_holders(job)
        except PeerError:
            return False
        holder = PeerId(submitter) if submitter in holders else holders[0]
        call = ResumeCall(job, again, None if items is None else list(items), is_asked)
        return await self._services.calls.call(holder, "resume", call, bool, RESUME_S)

    async def _serve(self, peer: PeerId, call: ResumeCall) -> bool:
        if (ticket := self._services.known_jobs.ticket(call.job)) is None:
            return False
        self._services.known_jobs.check_steering(ticket, "resume", peer)
        await self._resume_here(call)
        return True
