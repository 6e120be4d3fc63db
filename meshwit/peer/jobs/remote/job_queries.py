"""Requests to other peers to list, explain and control their jobs. Shell."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgspec

from meshwit.lazy import lazy_object
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.protocol.remote_jobs import (
    LINES_MAX,
    ExplainQuery,
    JobList,
    JobListQuery,
    JobReply,
    SteerJob,
    WatchMessage,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.timeline import TimelineView, TimelineWindow

ANSWER_S: Final = 5.0
LIST_ANSWER_S: Final = 0.7
"""Timeout for all peers to list their jobs, while the user waits."""
LOST_LATELY_S: Final = 5.0
"""A peer lost within this time may be back soon, and may be the only one that knows a job."""
ASKED_MAX: Final = 32
"""Maximum peers asked for an image; asking more would cost more than the file."""
DATA_BYTES_MAX: Final = 4 * 1024 * 1024
_views: Final = lazy_object(lambda: msgspec.msgpack.Decoder(list[JobView]))


class JobQueries:
    """Queries other peers. Create it on the running loop.

    Args:
        me: this peer.
        send: sends a message to a peer.
        linked: the linked peers.

    Attributes:
        keys: yields request and watch numbers, which responses carry.
    """

    def __init__(self, me: PeerId, send: MessageSender[WatchMessage], linked: Callable[[], Iterable[PeerId]]) -> None:
        self.me = me
        self.send = send
        self.linked = linked
        self.keys = itertools.count(1)
        self._loop = asyncio.get_running_loop()
        self._began = self._loop.time()
        self._lost_at: float | None = None
        self._pending: dict[int, tuple[PeerId, asyncio.Future[Any]]] = {}

    @property
    def started_recently(self) -> bool:
        """True shortly after this peer started, when a job's leader may not be linked yet."""
        return self._loop.time() <= self._began + LOST_LATELY_S

    async def jobs(self, like: str = "") -> tuple[list[tuple[PeerId, JobView]], bool]:
        """List the jobs that linked peers lead or store, each with the reporting peer.

        Args:
            like: a full or partial id as typed by a user; empty for all jobs.

        Returns:
            The jobs, and True if the list is complete: all peers responded in time and none was lost recently.
        """
        others = [peer for peer in self.linked() if peer != self.me]
        questions = [
            asyncio.ensure_future(self._request(peer, JobListQuery(next(self.keys), like), LIST_ANSWER_S))
            for peer in others
        ]
        found: list[tuple[PeerId, JobView]] = []
        answers = await asyncio.gather(*questions, return_exceptions=True)
        for peer, answer in zip(others, answers, strict=True):
            if isinstance(answer, JobList):
                with contextlib.suppress(msgspec.MsgspecError, ValueError):
                    found += [(peer, view) for view in _views.decode(answer.header)]
        lost_lately = self._lost_at is not None and self._loop.time() < self._lost_at + LOST_LATELY_S
        return found, not lost_lately and all(isinstance(answer, JobList) for answer in answers)

    async def steer(self, leader: PeerId, job: str, command: str) -> None:
        """Have a leader pause, resume or cancel a job. Raises PeerError."""
        await self._lines(leader, SteerJob(next(self.keys), job, command))

    async def explain(self, leader: PeerId, job: str, item: int | None) -> list[str]:
        """Have a leader explain a job or one item of it. Raises PeerError."""
        return await self._lines(leader, ExplainQuery(next(self.keys), job, -1 if item is None else item))

    async def timeline(self, leader: PeerId, job: str, window: TimelineWindow) -> TimelineView:
        """Have a leader show a part of a job's timeline. Raises PeerError."""
        reply = await self._reply(leader, ExplainQuery(next(self.keys), job, -1, window))
        if reply.timeline is None:
            raise PeerError("the peer that leads the job sent no timeline")
        return reply.timeline

    async def data(self, job: str = "", **asked: Any) -> bytes:
        """The first response to a data request; empty if no linked peer has any. `asked` holds `ExplainQuery`
        fields."""
        others = [peer for peer in self.linked() if peer != self.me][:ASKED_MAX]
        questions = [
            asyncio.ensure_future(self._request(peer, ExplainQuery(next(self.keys), job, -1, **asked), ANSWER_S))
            for peer in others
        ]
        try:
            for answer in asyncio.as_completed(questions):
                with contextlib.suppress(TimeoutError):
                    reply = await answer
                    if isinstance(reply, JobReply) and reply.data:
                        return reply.data[:DATA_BYTES_MAX]
        finally:
            for question in questions:
                question.cancel()
        return b""

    async def _lines(self, leader: PeerId, message: SteerJob | ExplainQuery) -> list[str]:
        return (await self._reply(leader, message)).lines[:LINES_MAX]

    async def _reply(self, leader: PeerId, message: SteerJob | ExplainQuery) -> JobReply:
        try:
            reply = await self._request(leader, message, ANSWER_S)
        except TimeoutError:
            raise PeerError("the peer that leads the job does not answer", "try again in a moment") from None
        if not isinstance(reply, JobReply):
            raise PeerError("the peer that leads the job sent an unexpected answer")
        if reply.why:
            raise PeerError(reply.why[:1000], reply.hint[:1000])
        return reply

    async def _request(self, peer: PeerId, message: JobListQuery | SteerJob | ExplainQuery, timeout_s: float) -> Any:
        future: asyncio.Future[Any] = self._loop.create_future()
        self._pending[message.key] = (peer, future)
        try:
            self.send(peer, message)
            async with asyncio.timeout(timeout_s):
                return await future
        finally:
            del self._pending[message.key]

    def answered(self, peer: PeerId, message: JobList | JobReply) -> None:
        """Handle a peer's response; ignore unsolicited ones."""
        asked, future = self._pending.get(message.key, (None, None))
        if asked == peer and future is not None and not future.done():
            future.set_result(message)

    def unlinked(self, peer: PeerId) -> None:
        """Fail the pending requests to a lost peer."""
        self._lost_at = self._loop.time()
        for asked, future in list(self._pending.values()):
            if asked == peer and not future.done():
                future.set_exception(TimeoutError())
