"""A stream led by an in-process peer.

A dedicated thread delivers outcomes, so that slow receivers do not block the event loop.
"""

import asyncio
import queue
import threading
from concurrent.futures import CancelledError
from typing import Any, cast

import msgspec

from meshwit import events
from meshwit.client.streams import Stream
from meshwit.client.task_errors import NotPermittedError, StreamEndedError
from meshwit.files.live_output import OutputChunk
from meshwit.lang import compiled_script as ir
from meshwit.lazy import lazy_module
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.items import RunningQuery
from meshwit.peer.protocol.stream_needs import StreamNeeds, StreamReport
from meshwit.pycall.caller_context import CallerContext

_local_items = lazy_module("meshwit.peer.jobs.items.local_items")
type _Handed = list[tuple[int, Any | TaskFault]] | events.StreamEvent | Exception | None


class LocalStream(Stream):
    """A stream led by a peer in this process. Must be created in the event loop of that peer.

    Args:
        peer: the peer that leads the stream.
        task: the call; slot 0 holds the item.
        needs: of its tasks.
        calling: the caller whose functions the activity calls.

    Raises:
        ValueError: the requirement cannot be parsed.
    """

    def __init__(self, peer: JobEngine, task: ir.Expression, needs: StreamNeeds, calling: CallerContext | None) -> None:
        super().__init__(peer.workers)
        self._peer = peer
        self._loop = asyncio.get_running_loop()
        self._outcomes: queue.SimpleQueue[_Handed] = queue.SimpleQueue()
        self._last_sent = False
        self._job: RunningJob = peer.open_stream(task, self._outcomes.put, needs=needs, calling=calling)
        if calling is not None and (ticket := self._job.ticket) is not None:
            # As with a peer, all streams of a program are one job for `undo`. A tenant begins with the id of its run.
            self._job.ticket = msgspec.structs.replace(ticket, part_of=calling.tenant[: len(self._job.id)])
        self._window.slots = max(self.slots, cast(StreamLeader, self._job.leader).slots)
        self._job.feed.watch(self._on_event)
        threading.Thread(target=self._dispatch, name="meshwit outcomes", daemon=True).start()

    async def lead(self) -> None:
        """Wait until the stream has ended, and report the end."""
        try:
            await self._job.ended.wait()
        finally:
            leader = self._job.leader
            self._outcomes.put(None if leader.state is JobState.COMPLETED else _end_reason(leader))

    def read_running(self, query: RunningQuery) -> dict[int, OutputChunk]:
        """See `LocalItems.read_running`; call it from another thread than the peer's."""
        reading = _local_items.LocalItems(self._peer.services).read_running(self._job.id, query)
        try:
            return dict(asyncio.run_coroutine_threadsafe(reading, self._loop).result())
        except RuntimeError, CancelledError:  # the loop has ended
            reading.close()
            return {}

    def _wake(self) -> None:
        try:
            self._loop.call_soon_threadsafe(self._send)
        except RuntimeError:  # the loop is closed, and so the stream has ended
            return

    def _send(self) -> None:
        leader_service, job = self._peer.leader_service, self._job
        entries = self._take_unsent()
        if job.leader.state is not JobState.RUNNING:
            for entry in entries:
                self._reject(entry, _end_reason(job.leader))
            return
        if self._cancelled:
            for entry in entries:
                self._reject(entry, StreamEndedError("the job was cancelled"))
            leader_service.cancel(job)
            return
        first = self._launch(entries)
        last = self._all_sent() and not self._last_sent
        if entries or last:
            self._last_sent = self._last_sent or last
            leader_service.append(job, [entry.item for entry in entries], last=last)
        if labels := {number: entry.label for number, entry in enumerate(entries, first) if entry.label}:
            leader = cast(StreamLeader, job.leader)
            leader_service.perform(job, leader.reported(StreamReport(labels=labels), self._loop.time()))

    def _on_event(self, event: events.JobEvent) -> None:
        if isinstance(event, events.Printed):
            event = msgspec.structs.replace(event, peer="")
        if isinstance(event, events.StreamEvent):
            self._outcomes.put(event)

    def _dispatch(self) -> None:
        while True:
            match self._outcomes.get():
                case list(outcomes):
                    self._deliver_outcomes(outcomes, latest_task=self._job.latest_task)
                case events.Printed() | events.PeersLeftOut() | events.Borrowed() as event:
                    self._show_event(event)
                case end:
                    self._end(end)
                    return


def _end_reason(leader: Any) -> Exception:
    assert leader is not None
    failure = leader.failure if isinstance(leader, StreamLeader) else None
    kind = NotPermittedError if failure is not None and leader.lacks_permission else StreamEndedError
    return kind(failure.message if failure is not None else "the job was cancelled")
