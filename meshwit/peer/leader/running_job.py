"""A job or stream that this peer leads: its leader core, watchers and recorder. Shell."""

import asyncio
import time
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol

from meshwit import events
from meshwit.files.overwrite_protection import RunStart
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.leader.effects import Effect, RecordEffect, WorkerReport
from meshwit.peer.leader.process.leader_proxy import LeaderProxy, ScriptLeader
from meshwit.peer.leader.progress.job_feed import JobFeed, OnEvent
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.items import ItemView
from meshwit.peer.protocol.job_script import JobScript
from meshwit.pycall.caller_context import CallerContext
from meshwit.workspace.ahead.folder_setup import FolderSetup

OnOutcomes = Callable[[list[tuple[int, Any | TaskFault]]], None]
Perform = Callable[["RunningJob", list[Effect]], object]
"""Performs the effects of a job's leader."""


class JobRecorder(Protocol):
    """Records a job, so that it outlives its leader."""

    def record(self, running: RunningJob, effect: RecordEffect, report: WorkerReport | None) -> None:
        """Record what became known, with the worker's report that brought it."""

    def secured(self, running: RunningJob) -> asyncio.Future[None]:
        """A future that resolves once all records are durable beyond this peer, or cannot be."""
        ...

    def backlog(self, running: RunningJob) -> asyncio.Future[None] | None:
        """If the disk lags far behind the job, a future that resolves when it catches up."""

    def confirm_empty_report(self, running: RunningJob, report: WorkerReport) -> None:
        """Handle a report that brought nothing to record."""

    def paused(self, running: RunningJob, paused: bool) -> None:
        """Record that the job was paused or resumed."""

    def ended(self, running: RunningJob) -> None:
        """Record the outcome."""


class RunningJob:
    """A job or stream that this peer leads or led.

    Args:
        on_event: the first watcher.
        roots: local folders its activities may use.
        name: the job's name in its script, or the stream's activity.
        on_outcomes: receives a stream's outcomes; must not block or raise.
        calling: the Python caller. Its tasks may call any function on its owner's devices,
            whatever others are allowed.
        recorder: records the job; None if it ends with its leader.

    Attributes:
        feed: its events.
        shown: the events for followers: the same, or those of all the caller's streams.
        latest_file: the latest file result of a Grid step.
        latest_task: the item of a stream's latest result, and the seconds that its task took.
        epoch: of this leadership, with its `rank`; 0 if the job ends with its leader.
        submitter: the peer it was submitted on.
        ticket: its place in the queue; None on a peer that stores no jobs.
        borrows, verifies_all, keeps_unchecked: see `JobOptions`.
        activities: if it borrows, those of its steps so far; None before the first.
        failed_before: commands that failed before the job was resumed.
        waiting: `Leader.why_waiting` as of a few seconds ago.
        overdue: likewise `ItemLog.list_overdue`.
        folder_setup: if its folder was sent ahead.
        protection: see `JobView`.
        released: its values are dropped; the outcome is read from the records.
        limits: by log, the last `since` for which results computed for that leader are valid.
    """

    def __init__(
        self,
        id: str,
        leader: ScriptLeader | StreamLeader,
        on_event: OnEvent | None,
        roots: tuple[Path, ...],
        *,
        name: str = "",
        on_outcomes: OnOutcomes | None = None,
        calling: CallerContext | None = None,
        recorder: JobRecorder | None = None,
    ) -> None:
        self.id = id
        self.leader = leader
        self.roots = roots
        self.name = name
        self.on_outcomes = on_outcomes
        self.calling = calling
        self.recorder = recorder
        self.started = time.time()
        self.ended_at: float | None = None
        self.ended = asyncio.Event()
        self.latest_file: events.ItemFile | None = None
        self.latest_task: tuple[int, float] | None = None
        self.epoch = self.rank = 0
        self.released = False
        self.borrows = self.verifies_all = self.keeps_unchecked = False
        self.activities: set[str] | None = None
        self.waiting = self.protection = ""
        self.overdue: list[ItemView] = []
        self.folder_setup: FolderSetup | None = None
        self.submitter: PeerId | None = None
        self.ticket: JobTicket | None = None
        self.failed_before: set[tuple[int, ...]] = set()
        self.limits: dict[tuple[int, PeerId], int] = {}
        self.feed = self.shown = JobFeed()
        if on_event is not None:
            self.feed.watch(on_event)
        self._timer: asyncio.TimerHandle | None = None
        self._turn_due = False

    @cached_property
    def run_start(self) -> RunStart | None:
        """The start of a script. That has a name only if it is a file, and no argument string is truncated."""
        if not isinstance(self.leader, ScriptLeader):
            return None
        file, arguments = Path(*self.roots[:1], self.leader.script.filename), self.leader.all_arguments
        is_named = file.suffix.lower() == ".wit" and arguments is not None
        script = ascii((str(file), self.name, arguments)) if is_named else ""
        return RunStart(script, int(1000 * self.started), self.leader.updates_files)

    @property
    def label(self) -> str:
        """Its title, or else its name."""
        return (self.ticket.title if self.ticket else "") or self.name

    @property
    def is_replicated(self) -> bool:
        """True if the job outlives its leader, so that its outcome can be read after its values are dropped."""
        return self.epoch > 0

    @property
    def script(self) -> JobScript:
        """The script, and the job's name in it."""
        script = self.leader.script
        parameters = self.leader.parameters if isinstance(self.leader, ScriptLeader) else {}
        folder = str(self.roots[0]) if self.roots else ""
        return JobScript(script.text, script.filename, self.name, parameters, folder)

    # --- events ------------------------------------------------------------------------------------------------

    @property
    def progress(self) -> events.Progressed | None:
        """The latest progress event."""
        return self.feed.progress

    def publish(self, event: events.JobEvent) -> None:
        """Hand an event to the watchers."""
        if isinstance(event, events.FilesMade):
            self.latest_file = event.files[-1]
        self.feed.publish(event, self.epoch)

    # --- time --------------------------------------------------------------------------------------------------

    def schedule(self, loop: asyncio.AbstractEventLoop, perform: Perform) -> None:
        """Wake the leader at its next deadline, and for its next turn. A timer that is too early stays: most deadlines
        move on before they come."""
        if self.leader.state is not JobState.RUNNING:
            self.unschedule()
            return
        deadline = self.leader.next_deadline()
        if deadline is not None and (self._timer is None or deadline < self._timer.when()):
            self.unschedule()
            self._timer = loop.call_at(deadline, self._tick, loop, perform)
        if self.leader.wants_turn and not self._turn_due:
            self._turn_due = True
            loop.call_soon(self._turn, loop, perform)

    def unschedule(self) -> None:
        """Cancel the wake-up for the next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _tick(self, loop: asyncio.AbstractEventLoop, perform: Perform) -> None:
        self._timer = None
        deadline, now = self.leader.next_deadline(), loop.time()
        if deadline is not None and deadline <= now:
            if not isinstance(self.leader, LeaderProxy):
                self.leader.excuse_silence(deadline, now)
            perform(self, self.leader.tick(now))
        else:
            self.schedule(loop, perform)

    def _turn(self, loop: asyncio.AbstractEventLoop, perform: Perform) -> None:
        self._turn_due = False
        perform(self, self.leader.turn(loop.time()))
