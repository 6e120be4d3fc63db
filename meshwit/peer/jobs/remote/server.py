"""Serve other peers' requests about local jobs, and send them events. Shell."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from typing import Any, Final

import msgspec

from meshwit import events
from meshwit.codec import Codec
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.remote.local_jobs import LocalJobs
from meshwit.peer.jobs.remote.outcome_messages import outcome_message
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.event_encoding import fit_event
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import LargeOutcome, ScriptProcessError, convert_outcome
from meshwit.peer.protocol.remote_jobs import (
    EVENT_BYTES_MAX,
    EVENTS_BYTES,
    EVENTS_MAX,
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

SEND_INTERVAL_S: Final = 0.05
"""Events within this interval share one message."""
_HIDDEN: Final = "a guest may not see other people's jobs"
WATCHERS_MAX: Final = 1024
WAITING_MAX: Final = 20_000
"""Maximum queued events per watcher; more means its peer is not reading them."""


class RemoteJobsServer:
    """Serves the jobs of this peer. Create it on the running loop.

    Args:
        send: sends a message to a peer.
        local: jobs that this peer knows itself.
        spawn: runs a coroutine as a task.
    """

    def __init__(
        self,
        codec: Codec,
        send: MessageSender[WatchMessage],
        local: LocalJobs,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
    ) -> None:
        self._codec = codec
        self._send = send
        self._local = local
        self._spawn = spawn
        self._watchers: dict[tuple[PeerId, int], _Watcher] = {}

    def close(self) -> None:
        """Send no more events."""
        for watcher in list(self._watchers.values()):
            watcher.close()

    def unlinked(self, peer: PeerId) -> None:
        """Drop the watchers of a lost peer."""
        for watcher in [each for key, each in self._watchers.items() if key[0] == peer]:
            watcher.close()

    def asked(self, peer: PeerId, message: JobListQuery | WatchJob | UnwatchJob | SteerJob | ExplainQuery) -> None:
        """Answer another peer."""
        match message:
            case JobListQuery(key=key, like=like):
                views = [each for each in self._local.views(like) if self._local.is_visible(each.id, peer)]
                self._send(peer, JobList(key, msgspec.msgpack.encode(views)))
            case WatchJob(key=key, job=job) if not self._local.is_visible(job, peer):
                self._send(peer, JobOutcome(key, why=_HIDDEN))
            case ExplainQuery(key=key, job=job, picture=None) if not self._local.is_visible(job, peer):
                self._send(peer, JobReply(key, why=_HIDDEN))
            case WatchJob():
                self._watch(peer, message)
            case UnwatchJob(key=key):
                watcher = self._watchers.get((peer, key))
                if watcher is not None:
                    watcher.close()
            case SteerJob(key=key, job=job, what=command):
                self._send(peer, _reply(key, lambda: self._local.steer(job, command, peer)))
            case ExplainQuery(key=key, job=job, timeline=TimelineWindow() as window):
                self._send(peer, _timeline_reply(key, lambda: self._local.timeline(job, window)))
            case ExplainQuery(picture=None, pictures=False, key=key, job=job, item=item):
                self._spawn(self._explain(peer, key, job, item if item >= 0 else None))
            case ExplainQuery():
                self._spawn(self._send_data(peer, message))

    async def _explain(self, peer: PeerId, key: int, job: str, item: int | None) -> None:
        try:
            self._send(peer, JobReply(key, await self._local.explain(job, item)))
        except PeerError as reason:
            self._send(peer, JobReply(key, [], reason.message, reason.hint))

    async def _send_data(self, peer: PeerId, message: ExplainQuery) -> None:
        if message.picture is not None:
            data = await self._local.thumbnails.of(*message.picture)
        else:
            data = msgspec.msgpack.encode(await self._local.thumbnails.results(message.job))
        self._send(peer, JobReply(message.key, data=data))

    def _watch(self, peer: PeerId, message: WatchJob) -> None:
        running = self._local.running(message.job)
        if running is None:
            self._spawn(self._send_stored(peer, message))
        elif running.leader.state is not JobState.RUNNING:
            if message.after is not None:
                earlier: list[bytes] = []
                running.shown.watch(lambda event: earlier.append(_encode(event)), message.after)
                self._send_events(peer, message.key, earlier)
            self._send_outcome(peer, message.key, running.script, self._local.outcome(running))
        elif len(self._watchers) >= WATCHERS_MAX:
            self._send(peer, JobOutcome(message.key, why=f"{WATCHERS_MAX} clients already follow its jobs"))
        else:
            script, key = running.script, (peer, message.key)
            about = script.text, script.filename, script.job, script.parameters, script.folder
            self._send(peer, WatchAccepted(message.key, *about))
            self._watchers[key] = _Watcher(
                partial(self._send_events, *key), running, message.after, lambda ended: self._on_close(key, ended)
            )

    def _send_events(self, peer: PeerId, key: int, encoded: Iterable[bytes]) -> None:
        """Send events in as many messages as they need."""
        batch: list[bytes] = []
        size = 0
        for event in encoded:
            if batch and (len(batch) >= EVENTS_MAX or size + len(event) > EVENTS_BYTES):
                self._send(peer, JobEvents(key, batch))
                batch, size = [], 0
            batch.append(event)
            size += len(event)
        if batch:
            self._send(peer, JobEvents(key, batch))

    async def _send_stored(self, peer: PeerId, message: WatchJob) -> None:
        try:
            script, outcome = await self._local.stored_outcome(message.job)
        except PeerError as reason:
            self._send(peer, JobOutcome(message.key, why=reason.message))
        else:
            if message.after is not None:
                kept = await self._local.stored_events(message.job, message.after)
                self._send_events(peer, message.key, map(_encode, kept))
            self._send_outcome(peer, message.key, script, outcome)

    def _send_outcome(self, peer: PeerId, key: int, script: JobScript, outcome: Outcome) -> None:
        write = partial(outcome_message, key, script)

        async def send_large() -> None:
            try:
                self._send(peer, *await convert_outcome(outcome, self._codec, write))
            except ScriptProcessError as reason:
                self._send(peer, JobOutcome(key, why=str(reason)))

        if isinstance(outcome, LargeOutcome):
            self._spawn(send_large())
        else:
            self._send(peer, *write(outcome, self._codec))

    def _on_close(self, key: tuple[PeerId, int], ended: RunningJob | None) -> None:
        """Forget a watcher, and send it the outcome if the job has ended."""
        if ended is not None and ended.leader.state is JobState.RUNNING:  # the watcher may not know the new leader
            self._send(key[0], JobOutcome(key[1], why="another peer leads it now"))
        elif ended is not None:
            self._send_outcome(*key, ended.script, self._local.outcome(ended))
        self._watchers.pop(key, None)


def _encode(event: events.JobEvent) -> bytes:
    return fit_event(event, EVENT_BYTES_MAX)[1]


class _Watcher:
    """Another peer that gets the events of a job which this one leads.

    Args:
        send: sends it encoded events.
        after: see `WatchJob`.
        on_close: called once; with the job if it is not led here any more, with None if it is only unwatched.
    """

    def __init__(
        self,
        send: Callable[[list[bytes]], None],
        running: RunningJob,
        after: int | None,
        on_close: Callable[[RunningJob | None], None],
    ) -> None:
        self._send = send
        self._running = running
        self._on_close = on_close
        self._waiting: list[bytes] = []
        self._timer: asyncio.TimerHandle | None = None
        self._loop = asyncio.get_running_loop()
        self._ending = self._loop.create_task(self._end())
        running.shown.watch(self._on_event, after)

    def close(self) -> None:
        """Send no more events."""
        self._running.shown.unwatch(self._on_event)
        self._ending.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._on_close(None)

    def _on_event(self, event: events.JobEvent) -> None:
        if isinstance(event, events.LanesChanged):
            return  # about this device's worker processes
        encoded = _encode(event)
        if len(self._waiting) < WAITING_MAX and len(encoded) <= EVENT_BYTES_MAX:
            self._waiting.append(encoded)
        if self._timer is None:
            self._timer = self._loop.call_later(SEND_INTERVAL_S, self._flush)

    def _flush(self) -> None:
        self._timer = None
        waiting, self._waiting = self._waiting, []
        self._send(waiting)

    async def _end(self) -> None:
        await self._running.ended.wait()
        if self._timer is not None:
            self._timer.cancel()
        self._flush()
        self._running.shown.unwatch(self._on_event)
        self._on_close(self._running)


def _timeline_reply(key: int, ask: Callable[[], TimelineView]) -> JobReply:
    try:
        return JobReply(key, timeline=ask())
    except PeerError as reason:
        return JobReply(key, why=reason.message, hint=reason.hint)


def _reply(key: int, ask: Callable[[], list[str] | None]) -> JobReply:
    try:
        return JobReply(key, ask() or [])
    except PeerError as reason:
        return JobReply(key, [], reason.message, reason.hint)
