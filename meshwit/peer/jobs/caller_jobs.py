"""List current and recent Python callers of this peer as jobs. Shell.

A caller opens a stream per kind of call, and again when its code changes; users see them as one job. Only a summary
is stored, since the caller has the results.
"""

import asyncio
import time
from collections import Counter
from pathlib import Path
from typing import Final

import msgspec

from meshwit import events
from meshwit.model.job_options import JobTicket
from meshwit.model.time_account import TimeAccount
from meshwit.outcome import JobState
from meshwit.peer.control.api import JobView
from meshwit.peer.jobs.stream_summaries import StreamSummaries
from meshwit.peer.leader.items.item_log import ItemLog
from meshwit.peer.leader.progress.job_feed import JobFeed
from meshwit.peer.leader.progress.time_ledger import TimeLedger
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.items import describe_overdue

KEPT_MAX: Final = 32
"""Runs that are listed; the oldest that have ended go first."""
WHOLE_MAX: Final = 8
"""How many recently finished runs keep their full event log; the rest keep only persistent events."""
COMMAND_CHARS_MAX: Final = 4000
"""A longer command is truncated, because all summaries are stored again whenever a job makes progress."""


class CallerJob:
    """One run of a caller."""

    def __init__(self, job: RunningJob, name: str, earlier: JobView | None = None) -> None:
        """`earlier` is the job that it continues."""
        self.id, self._first_stream = earlier.id if earlier else job.id, job.id
        self._earlier_total = earlier.total if earlier else 0
        self.name = name
        self.command = self.folder = ""
        self.ticket = job.ticket or JobTicket("", interactive=True)
        self.started = job.started
        self.ended_at = 0.0
        self.is_cut = False
        """True if calls were abandoned because the caller stopped."""
        self.open: dict[str, RunningJob] = {}
        self.progress: dict[str, events.Progressed] = {}
        self.feed = JobFeed()
        self.items = ItemLog()
        self.kind = self.ticket.kind or ("each" if job.name == "Program.Execute" else "map")
        self.is_whole = True
        """False once only persistent events are kept; see `WHOLE_MAX`."""
        # A build has none, since the steps that its own launchers run would be missing.
        self.ledger = TimeLedger(has_own_code=self.kind == "map") if self.kind in ("each", "map") else None
        self.timeline = Timeline() if self.kind == "each" else None
        self.times: TimeAccount | None = None
        """The account as of the end of its latest stream."""

    def add(self, job: RunningJob) -> None:
        """Add a stream; its events become those of the run."""
        self.open[job.id] = job
        self.is_whole = True
        job.shown = self.feed
        leader = job.leader
        assert isinstance(leader, StreamLeader)
        self.items.adopt(leader.items)
        leader.items = self.items
        if job.ticket is not None:
            job.ticket = msgspec.structs.replace(self.ticket, part_of=self.id)
        self.feed.log.drop_end()
        late_s = job.started - self.started
        if self.ledger:
            leader.share_times(self.ledger, self.timeline, late_s)

        def report(event: events.JobEvent) -> None:
            match event:
                case events.JobStarted() if job.id != self._first_stream:
                    return
                case events.JobStarted():
                    event = msgspec.structs.replace(event, job=self.name)
                case events.Printed(item=int(index)):
                    event = msgspec.structs.replace(event, item=leader.shown_number(index))
                case events.ItemFailed(failure=failure) if failure.item is not None:
                    failure = msgspec.structs.replace(failure, item=leader.shown_number(failure.item))
                    event = msgspec.structs.replace(event, failure=failure)
                case events.Progressed():
                    self.progress[job.id] = event
                case events.Completed() | events.JobFailed() | events.Cancelled():
                    last = self.progress.get(job.id)
                    is_short = last is not None and last.done < last.total
                    self.is_cut |= is_short and not isinstance(event, events.Completed)
                    self.open.pop(job.id, None)
                    self.ended_at = time.time()
                    if isinstance(event, events.JobFailed):
                        self.feed.publish(
                            events.Printed(
                                at=event.at + late_s,
                                activity=job.name,
                                item=None,
                                worker=-1,
                                text=event.failure.message,
                            )
                        )
                    if self.open:
                        return
                    self.times = self.read_times()
                    event = events.Cancelled(at=event.at) if self.is_cut else events.Completed(self.times, at=event.at)
            self.feed.publish(msgspec.structs.replace(event, at=event.at + late_s))

        job.feed.watch(report, after=0)

    def read_times(self) -> TimeAccount | None:
        """Return the account of a run whose calls have all ended, even if its streams are still open."""
        if self.ledger is None:
            return None
        return self.ledger.account(asyncio.get_running_loop().time(), is_complete=not self.is_cut)

    @property
    def state(self) -> str:
        """The run's state, as for a job."""
        if self.open:
            return "paused" if any(each.leader.paused for each in self.open.values()) else JobState.RUNNING.value
        return (JobState.CANCELLED if self.is_cut else JobState.COMPLETED).value

    def view(self, leader: str) -> JobView:
        """Describe the run as a job. This includes its command, which must not be sent to other peers."""
        peers: Counter[str] = Counter()
        for step in self.progress.values():
            peers.update(step.peers)
        total = sum(progress.total for progress in self.progress.values())
        done_earlier = max(0, self._earlier_total - total)
        return JobView(
            id=self.id,
            name=self.name,
            state=self.state,
            started=self.started,
            elapsed_s=(time.time() if self.open else self.ended_at) - self.started,
            done=done_earlier + sum(each.done for each in self.progress.values()),
            total=done_earlier + total,
            failed=sum(each.failed for each in self.progress.values()),
            unverified=sum(progress.unverified for job, progress in self.progress.items() if job in self.open),
            leader=leader,
            submitter=leader,
            peers=dict(peers),
            program=True,
            submitter_id=self.ticket.device,
            title=self.ticket.title,
            priority=self.ticket.priority,
            interactive=self.ticket.interactive,
            kind=self.kind,
            has_tasks=any(each.done < each.total for job, each in self.progress.items() if job in self.open),
            waiting=max((each.waiting for each in self.open.values()), default=""),
            overdue=describe_overdue(next((job.overdue for job in self.open.values()), []), self.kind),
            time_summary=self.times.summarize() if self.times and self.state == JobState.COMPLETED.value else "",
            has_timeline=self.timeline is not None,
            command=self.command,
            folder=self.folder,
        )


class CallerJobs:
    """Tracks current and recent runs of Python callers."""

    def __init__(self) -> None:
        self._runs: dict[str, CallerJob] = {}
        self.summaries: StreamSummaries | None = None

    def keep_summaries(self, profile: Path, leader: str) -> StreamSummaries:
        """List the runs of this peer's earlier processes too."""
        self.summaries = StreamSummaries(profile, lambda: self._list_current(leader))
        return self.summaries

    def _take_continued(self, job: str) -> JobView | None:
        for caller, run in self._runs.items():
            if run.id == job and not run.open:
                return self._runs.pop(caller).view("")
        return self.summaries.earlier.pop(job, None) if self.summaries else None

    def opened(self, job: RunningJob, command: str = "", folder: str = "") -> None:
        """Note a stream of a caller, with its command and folder if it runs programs."""
        assert job.calling is not None
        caller = job.calling.tenant.partition("-")[0]
        run = self._runs.get(caller) or CallerJob(
            job, job.calling.name or "program", self._take_continued(job.calling.continues)
        )
        self._runs[caller] = run
        run.command = command if len(command) <= COMMAND_CHARS_MAX else f"{command[:COMMAND_CHARS_MAX]}…"
        run.folder = folder
        run.add(job)
        if (summaries := self.summaries) is not None:
            job.feed.watch(lambda _: summaries.save_soon(), after=0)
        for old_run in sorted(self._runs.values(), key=lambda each: each.ended_at)[:-WHOLE_MAX]:
            if not old_run.open and old_run.is_whole:
                old_run.feed.log.shorten()
                old_run.items = ItemLog.unpack(old_run.items.pack())
                old_run.ledger = old_run.timeline = None
                old_run.is_whole = False
        over = [key for key, each in self._runs.items() if not each.open]
        for key in over[: max(0, len(self._runs) - KEPT_MAX)]:
            view = self._runs.pop(key).view("")
            if self.summaries and view.kind == "each" and (view.failed or view.done < view.total):
                self.summaries.earlier[view.id] = view  # it can be resumed

    def views(self, leader: str) -> list[JobView]:
        """List the runs that have made a call, or are in the queue.

        Other people can see this list, so it omits commands and folders, which may hold secrets.
        """
        views = [*(self.summaries.earlier.values() if self.summaries else ()), *self._list_current(leader)]
        return [msgspec.structs.replace(view, command="", folder="") for view in views]

    def describe_command(self, id: str) -> dict[str, str]:
        """Return the `command` and `folder` for the view of a job, or nothing if it is no attached command."""
        run = self.find(id) or (self.summaries.earlier.get(id) if self.summaries else None)
        return {"command": run.command, "folder": run.folder} if run and run.command else {}

    def _list_current(self, leader: str) -> list[JobView]:
        return [run.view(leader) for run in self._runs.values() if run.progress or run.ticket.submitted_at]

    def find(self, id: str) -> CallerJob | None:
        """The run with this id."""
        return next((run for run in self._runs.values() if run.id == id), None)

    def ended(self, id: str) -> CallerJob | None:
        """The run with this id, if it is over."""
        return next((run for run in self._runs.values() if run.id == id and not run.open), None)

    def items(self, id: str) -> ItemLog | None:
        """The items of the run that has this id, or an open stream with it."""
        return next((run.items for run in self._runs.values() if id == run.id or id in run.open), None)

    def streams(self, id: str) -> list[str]:
        """A run's open streams; the id itself if it is not a run."""
        return next((list(run.open) for run in self._runs.values() if run.id == id and run.open), [id])

    def stream(self, id: str) -> str:
        """A run's latest open stream; the id itself if it is not a run."""
        return self.streams(id)[-1]
