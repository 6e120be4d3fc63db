"""List, follow and control remote jobs for this peer's owner. Shell.

Receives all remote job messages and forwards other peers' requests to `jobs.remote.server`.
"""

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from typing import Any

from meshwit import events
from meshwit.codec import Buffer, Codec
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import JobView
from meshwit.peer.jobs.remote.followed_job import FollowedJob
from meshwit.peer.jobs.remote.job_queries import JobQueries
from meshwit.peer.jobs.remote.local_jobs import LocalJobs
from meshwit.peer.jobs.remote.outcome_messages import Fetch, OutcomeReader
from meshwit.peer.jobs.remote.server import RemoteJobsServer
from meshwit.peer.leader.process.runtime import ScriptHost
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.remote_jobs import (
    ExplainQuery,
    JobEvents,
    JobList,
    JobListQuery,
    JobOutcome,
    JobReply,
    SteerJob,
    UnwatchJob,
    WatchAccepted,
    WatchJob,
    WatchMessage,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow


class RemoteJobsClient:
    """Jobs of other peers. Create it on the running loop.

    Args:
        me: this peer.
        send: sends a message to a peer.
        linked: the linked peers.
        fetch: fetches blobs.
        find: tries to link a job's leader in a mesh whose members are not all linked; raises nothing.
        local: jobs that this peer knows itself.
    """

    def __init__(
        self,
        me: PeerId,
        codec: Codec,
        send: MessageSender[WatchMessage],
        linked: Callable[[], Iterable[PeerId]],
        fetch: Fetch,
        find: Callable[[str], Awaitable[None]],
        local: LocalJobs,
        scripts: ScriptHost | None = None,
    ) -> None:
        self._queries = JobQueries(me, send, linked)
        self._outcomes = OutcomeReader(codec, fetch, scripts)
        self._find = find
        self._local = local
        self._server = RemoteJobsServer(codec, send, local, self._spawn)
        self._watches: dict[int, FollowedJob] = {}
        self._followed: weakref.WeakSet[FollowedJob] = weakref.WeakSet()
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[Any]] = set()

    def close(self) -> None:
        """Stop following and serving jobs."""
        for followed in list(self._watches.values()):
            followed.detach()
        self._server.close()
        for task in self._tasks:
            task.cancel()

    async def jobs(self, like: str = "") -> list[tuple[PeerId, JobView]]:
        """List the jobs that linked peers lead or store, each with the reporting peer.

        Peers that time out are omitted. `like` is a full or partial id as typed by a user.
        """
        return (await self._queries.jobs(like))[0]

    async def explain(self, leader: PeerId, job: str, item: int | None) -> list[str]:
        """Have a leader explain a job or one item of it. Raises PeerError."""
        return await self._queries.explain(leader, job, item)

    async def timeline(self, leader: PeerId, job: str, window: TimelineWindow) -> TimelineView:
        """Have a leader show a part of a job's timeline. Raises PeerError."""
        return await self._queries.timeline(leader, job, window)

    async def thumbnail(self, hash: str, size: int) -> bytes:
        """Request a thumbnail from a peer that has the file; empty if none can make one."""
        return await self._queries.data(picture=(hash, size))

    async def thumbnails(self, job: str) -> bytes:
        """A job's thumbnails stored by another peer; empty if there are none."""
        return await self._queries.data(job, pictures=True)

    def follow(
        self,
        job: str,
        on_event: Callable[[events.JobEvent], None],
        running: RunningJob | None = None,
        after: int | None = None,
    ) -> FollowedJob:
        """Follow a job of the mesh; `running` is the job if it runs here and `on_event` watches it already, `after` as
        for `FollowedJob`."""
        followed = FollowedJob(
            job,
            on_event,
            running,
            after=after,
            queries=self._queries,
            watches=self._watches,
            local=self._local,
            outcomes=self._outcomes,
            find=self._find,
            spawn=self._spawn,
        )
        self._followed.add(followed)
        return followed

    @property
    def undelivered(self) -> int:
        """Count of followed jobs that have ended and whose followers may not have read the outcome yet."""
        return sum(followed.is_undelivered for followed in self._followed)

    # --- what happens ------------------------------------------------------------------------------------------------

    def unlinked(self, peer: PeerId) -> None:
        """Handle a lost peer."""
        self._queries.unlinked(peer)
        for followed in list(self._watches.values()):
            followed.unlinked(peer)
        self._server.unlinked(peer)

    def set_leader(self, job: str, leader: PeerId) -> None:
        """Switch to a job's new leader."""
        for followed in list(self._watches.values()):
            if followed.id == job:
                followed.set_leader(leader)

    def received(self, peer: PeerId, message: WatchMessage, buffers: Sequence[Buffer]) -> None:
        """Handle a message of another peer."""
        match message:
            case JobListQuery() | WatchJob() | UnwatchJob() | SteerJob() | ExplainQuery():
                self._server.asked(peer, message)
            case JobList() | JobReply():
                self._queries.answered(peer, message)
            case WatchAccepted(key=key) | JobEvents(key=key) | JobOutcome(key=key):
                followed = self._watches.get(key)
                if followed is not None:
                    followed.received(peer, message, buffers)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
