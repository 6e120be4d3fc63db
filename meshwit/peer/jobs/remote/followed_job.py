"""Follow a job across leader changes. Shell.

The leader sends events and the outcome. If it is lost or replaced, the follower looks for the next one, and gives up
after a minute without a leader.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final

from meshwit import events
from meshwit.cancel_shield import wait_shielded
from meshwit.codec import Buffer, CodecError
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.jobs.remote.job_queries import JobQueries
from meshwit.peer.jobs.remote.local_jobs import LocalJobs, OutcomeTooLargeError
from meshwit.peer.jobs.remote.outcome_messages import FilesMissingError, OutcomeReader
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.event_encoding import decode_event
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.remote_jobs import EVENTS_MAX, JobEvents, JobOutcome, UnwatchJob, WatchAccepted, WatchJob

LOST_S: Final = 60.0
"""Time without a leader after which a job is given up."""
LOOK_AGAIN_S: Final = 0.4
FIND_AGAIN_S: Final = 3.0
FETCH_TRIES: Final = 3
"""Peers that are asked for the files of an outcome."""


class FollowedJob:
    """A followed job; see `control.api.JobRun`.

    Args:
        job: its id.
        on_event: receives its events.
        running: the job if it runs here and `on_event` watches it already.
        after: number of the last event that is known; None to begin with the events of its state.
        queries: asks other peers.
        watches: followed jobs by the key of their `WatchJob`; this one adds and removes itself.
        local: jobs that this peer knows itself.
        outcomes: reads outcomes that other peers send.
        find: tries to link the job's leader in a mesh whose members are not all linked.
        spawn: runs a coroutine as a task.

    Attributes:
        outline: set by who submitted it unchecked.
    """

    outline: JobOutline | None = None
    notice = ""

    def __init__(
        self,
        job: str,
        on_event: Callable[[events.JobEvent], None],
        running: RunningJob | None,
        *,
        after: int | None,
        queries: JobQueries,
        watches: dict[int, FollowedJob],
        local: LocalJobs,
        outcomes: OutcomeReader,
        find: Callable[[str], Awaitable[None]],
        spawn: Callable[[Coroutine[Any, Any, None]], object],
    ) -> None:
        self.id = job
        self.script = running.script if running is not None else JobScript("", "", "")
        self._running = running
        self._on_event: Callable[[events.JobEvent], None] | None = on_event if after is None else self._forward_event
        self._to_report = on_event
        self._after = after
        self._queries = queries
        self._watches = watches
        self._local = local
        self._outcomes = outcomes
        self._find = find
        self._spawn = spawn
        self._loop = asyncio.get_running_loop()
        self._key = 0
        self._peer: PeerId | None = None
        self._look = asyncio.Event()
        self._found: asyncio.Future[None] = self._loop.create_future()
        self._outcome: asyncio.Future[Outcome] = self._loop.create_future()
        self._refused: set[PeerId] = set()
        self._fetches_failed = 0
        self._last_refusal = ""
        self._accepted = False
        self._following: asyncio.Task[None] | None = self._loop.create_task(self._follow())

    # --- what the owner asks -----------------------------------------------------------------------------------------

    async def found(self) -> None:
        """Wait until a peer has the job. Raises PeerError if it is given up."""
        await wait_shielded(self._found)

    async def outcome(self) -> Outcome:
        """Wait for the outcome. Raises PeerError."""
        return await wait_shielded(self._outcome)

    async def pause(self) -> None:
        """Start no new tasks. Raises PeerError."""
        await self._control("pause")

    async def resume(self) -> None:
        """Start tasks again. Raises PeerError."""
        await self._control("resume")

    async def cancel(self) -> None:
        """End the job. Raises PeerError."""
        await self._control("cancel")

    async def _control(self, command: str) -> None:
        if self._outcome.done():
            return
        if self._running is not None:
            self._local.steer(self.id, command, self._queries.me)
            return
        leader = self._local.leader(self.id) or self._peer
        if leader is None or leader not in set(self._queries.linked()):
            raise PeerError("no peer is known to lead the job now", "try again in a moment")
        await self._queries.steer(leader, self.id, command)

    def detach(self) -> None:
        """Stop following; the job keeps running."""
        if self._running is not None and self._on_event is not None:
            self._running.shown.unwatch(self._on_event)
        self._on_event = None
        self._stop_following()
        self._unwatch()
        for future in (self._found, self._outcome):
            if not future.done():
                future.set_exception(PeerError("the job is not followed any more"))
            future.exception()

    @property
    def is_undelivered(self) -> bool:
        """True if the job has ended and is still followed, so that its follower may not have read the outcome yet."""
        here = self._running
        ended = self._outcome.done() or (here is not None and here.leader.state is not JobState.RUNNING)
        return ended and self._on_event is not None

    # --- what happens ------------------------------------------------------------------------------------------------

    def set_outcome(self, script: JobScript, outcome: Outcome) -> None:
        """Take an outcome that is stored here."""
        if not self._outcome.done():
            self.script = script
            self._outcome.set_result(outcome)
            self._set_found()
            self._stop_following()
            self._unwatch()

    def unlinked(self, peer: PeerId) -> None:
        """Look for another peer if the one that sends events is lost."""
        self._refused.discard(peer)
        if peer == self._peer:
            self._peer = None
            self._look.set()

    def set_leader(self, leader: PeerId) -> None:
        """Switch to a new leader."""
        self._refused.discard(leader)
        if leader != self._peer:
            self._look.set()

    def received(
        self, peer: PeerId, message: WatchAccepted | JobEvents | JobOutcome, buffers: Sequence[Buffer]
    ) -> None:
        """Take a message about the job; only the peer that is watched counts."""
        if peer != self._peer:
            return
        match message:
            case WatchAccepted():
                self.script = _script_of(message)
                self._accepted = True
                self._set_found()
            case JobEvents(events=encoded):
                for record in encoded[:EVENTS_MAX]:
                    event = decode_event(record)
                    if event is not None and self._on_event is not None:
                        self._on_event(event)
            case JobOutcome(why=""):
                self.script = _script_of(message)
                self._spawn(self._take_outcome(peer, message, buffers))
            case JobOutcome(why=why):
                self._last_refusal = f"; another one said: {why[:400]}"
                self._refuse(peer)

    def _forward_event(self, event: events.JobEvent) -> None:
        """Forward an event and remember its number, so that the next peer resumes after it."""
        assert self._after is not None
        self._after = max(self._after, event.number)
        self._to_report(event)

    def _refuse(self, peer: PeerId) -> None:
        """Skip a peer that cannot report on the job and look for another."""
        self._refused.add(peer)
        self._peer = None
        self._look.set()

    async def _take_outcome(self, peer: PeerId, message: JobOutcome, buffers: Sequence[Buffer]) -> None:
        try:
            outcome = await self._outcomes.read(peer, message, buffers)
            if self._outcome.done():
                return
            self._outcome.set_result(outcome)
        except FilesMissingError as reason:
            if self._outcome.done():
                return
            self._fetches_failed += 1
            if self._fetches_failed < FETCH_TRIES:  # another peer may have them
                self._refuse(peer)
                return
            self._fail(PeerError(f"the files of the results cannot be fetched: {reason}"))
        except CodecError as reason:
            if self._outcome.done():
                return
            self._fail(PeerError(str(reason)))
        self._set_found()
        self._stop_following()
        self._watches.pop(self._key, None)

    def _fail(self, reason: PeerError) -> None:
        self._outcome.set_exception(reason)
        self._outcome.exception()

    # --- looking for a peer that has the job -------------------------------------------------------------------------

    async def _follow(self) -> None:
        """Watch the job at one peer after another until it has ended or is given up."""
        lost_at = sought_at = self._loop.time()
        while self._loop.time() < lost_at + LOST_S:
            self._look.clear()  # first: what happens from here on may be newer than what is found below
            if self._running is None:
                self._running = self._local.running(self.id)
                if self._running is not None and self._on_event is not None:
                    self._running.shown.watch(self._on_event, self._after)
            if self._running is not None:
                await self._follow_here(self._running)
                if self._outcome.done():
                    return
                lost_at = self._loop.time()
            elif await self._is_stored_here():
                return
            peer = await self._find_source()
            if peer is None or peer not in set(self._queries.linked()):  # it may have gone while others were asked
                await asyncio.sleep(LOOK_AGAIN_S)
                if self._loop.time() > sought_at + FIND_AGAIN_S:
                    await self._find(self.id)
                    sought_at = self._loop.time()
                self._refused.clear()
                continue
            self._watch(peer)
            await self._look.wait()
            if self._accepted:
                lost_at = self._loop.time()
        self._give_up()

    async def _follow_here(self, running: RunningJob) -> None:
        """Wait while this peer leads the job."""
        self.script = running.script
        self._set_found()
        await running.ended.wait()
        self._running = None
        if self._on_event is not None:
            running.shown.unwatch(self._on_event)
            if self._after is None:  # the next leader has what happened while this device slept
                self._after, self._on_event = running.shown.log.last_number, self._forward_event
        if running.leader.state is not JobState.RUNNING and not self._outcome.done():
            self._outcome.set_result(self._local.outcome(running))

    async def _is_stored_here(self) -> bool:
        """Use the local outcome if this peer was the last leader, even just to end the job; otherwise return False."""
        if self._local.leader(self.id) != self._queries.me:
            return False
        try:
            script, outcome = await self._local.stored_outcome(self.id)
        except OutcomeTooLargeError as reason:
            self._give_up(reason)
            return True
        except PeerError:
            return False
        self.set_outcome(script, outcome)
        return True

    async def _find_source(self) -> PeerId | None:
        """The peer to watch the job at: its leader, else one that lists the job.

        Gives the job up if the peers that know it say that nobody leads it, and none is missing.
        """
        leader = self._local.leader(self.id)
        if leader in set(self._queries.linked()) and leader != self._queries.me and leader not in self._refused:
            return leader
        if leader == self._queries.me and any(view.state == "running" for view in self._local.views(self.id)):
            return None  # this peer reads its records, and leads it in a moment
        all_jobs, complete = await self._queries.jobs(self.id)
        listed = [(peer, view) for peer, view in all_jobs if view.id == self.id]
        unknown = not listed and not self._refused and leader is None
        views = [view for _, view in listed]
        if not self._queries.started_recently:  # else its leader may be linked in a moment
            views += self._local.views(self.id)
        led_by_nobody = bool(views) and all(view.state in ("interrupted", "held") for view in views)
        if complete and not self._found.done() and (unknown or led_by_nobody):
            self._give_up()
            raise asyncio.CancelledError
        listed.sort(key=lambda each: each[1].state not in ("running", "paused"))
        return next((peer for peer, _ in listed if peer not in self._refused), None)

    def _watch(self, peer: PeerId) -> None:
        self._unwatch()
        self._peer = peer
        self._accepted = False
        self._key = next(self._queries.keys)
        self._watches[self._key] = self
        self._queries.send(peer, WatchJob(self._key, self.id, self._after))

    def _unwatch(self) -> None:
        if self._watches.pop(self._key, None) is not None and self._peer is not None:
            self._queries.send(self._peer, UnwatchJob(self._key))

    def _stop_following(self) -> None:
        """Cancel and drop the task: its exception references this job and would keep the outcome alive until the
        next GC cycle."""
        if self._following is not None:
            self._following.cancel()
            self._following = None

    def _set_found(self) -> None:
        if not self._found.done():
            self._found.set_result(None)

    def _give_up(self, reason: PeerError | None = None) -> None:
        lost = reason or PeerError(
            "nobody in the mesh leads this job any more, or has its outcome",
            "a device that was switched off may have it: meshwit jobs, meshwit resume" + self._last_refusal,
        )
        for future in (self._found, self._outcome):
            if not future.done():
                future.set_exception(lost)
                future.exception()


def _script_of(message: WatchAccepted | JobOutcome) -> JobScript:
    return JobScript(message.text, message.filename, message.name, message.parameters, message.folder)
