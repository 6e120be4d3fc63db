"""Events of one job, for all who watch it at its leader. Shell."""

import asyncio
import time
from collections.abc import Callable, Iterable

import msgspec

from meshwit import events
from meshwit.peer.leader.progress.event_log import EventLog
from meshwit.peer.leader.progress.recorded_events import RecordedEvents, recorded_events

OnEvent = Callable[[events.JobEvent], None]


class JobFeed:
    """Numbers events, keeps them, and hands them to the watchers.

    Attributes:
        log: the kept events.
        recorded: those for later leaders.
        progress: the latest one.
    """

    def __init__(self) -> None:
        self.log = EventLog()
        self.recorded = RecordedEvents()
        self.progress: events.Progressed | None = None
        self._watchers: list[OnEvent] = []
        self._begun: events.JobStarted | None = None
        self._steps: dict[int, events.StepStarted] = {}

    @property
    def watched(self) -> bool:
        """True if there are watchers."""
        return bool(self._watchers)

    def resume(self, news: Iterable[bytes]) -> None:
        """Begin with the events that earlier leaders have recorded."""
        earlier = recorded_events(news)
        self.log.resume(earlier)
        self.recorded.resume(earlier)

    def watch(self, on_event: OnEvent, after: int | None = None) -> None:
        """Add a watcher; it gets the kept events `after` a number first, or those of the current state."""
        self._watchers.append(on_event)
        state = (self._begun, *self._steps.values(), self.progress)
        for event in state if after is None else self.log.after(after):
            if event is not None:
                self._report_one(on_event, event)

    def unwatch(self, on_event: OnEvent) -> None:
        """Remove a watcher."""
        if on_event in self._watchers:
            self._watchers.remove(on_event)

    def publish(self, event: events.JobEvent, epoch: int = 0) -> None:
        """Send an event to the watchers. One that raises is removed, without failing the job."""
        if self.recorded.repeats(event):
            return
        if isinstance(event, events.FilesRead):  # the leader has no wall clock
            event = msgspec.structs.replace(event, began=time.time() - event.at)
        event = self.log.add(event, epoch)
        if epoch:  # else the job has no records
            self.recorded.add(event)
        match event:
            case events.Progressed():
                self.progress = event
                if event.done >= event.total:
                    self._steps.pop(event.step, None)
            case events.StepStarted():
                self._steps[event.step] = event
            case events.JobStarted():
                self._begun = event
        for on_event in list(self._watchers):
            self._report_one(on_event, event)

    def _report_one(self, on_event: OnEvent, event: events.JobEvent) -> None:
        try:
            on_event(event)
        except Exception as reason:
            self.unwatch(on_event)
            context = {"message": "a watcher of a job failed, and gets no more events", "exception": reason}
            asyncio.get_running_loop().call_exception_handler(context)
