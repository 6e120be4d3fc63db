"""Build a followed job's state from its events, and format it. Prints nothing."""

from collections.abc import Iterable

import msgspec

from meshwit import events
from meshwit.cli.output.terminal import format_duration, one_line, sanitize
from meshwit.lang.control import Failure
from meshwit.model.display_text import name_activity
from meshwit.reporting.warning_groups import WarningGroups

_NOTE_CHARS = 2000
_NAME_CHARS = 80
_STEPS_KEPT = 200


class ShownStep(msgspec.Struct):
    """A Grid step; `failed` of its `done` items were skipped.

    `started_at` and `ended_at` are seconds since the job started; `ended_at` is None while the step runs.
    """

    activity: str
    line: int
    total: int
    started_at: float
    done: int = 0
    failed: int = 0
    rate: float = 0.0
    estimate: str = ""
    ended_at: float | None = None
    unverified: int = 0

    @property
    def took_s(self) -> float:
        """Seconds that the step ran; 0 while it runs."""
        return 0.0 if self.ended_at is None else max(0.0, self.ended_at - self.started_at)


class ProgressState(msgspec.Struct):
    """Job state built from events.

    Attributes:
        job: its name, empty before it starts.
        steps: by number, in start order.
        lanes: each worker process's activity.
        now_doing: the latest statement or wait message.
        paused: tasks are held back.
        same_error_max: how often the same warning is shown.
        shows_failures: each failure gets a line. Otherwise only the final report states its cause.
        latest_failure: for a display that is erased at the end.
        warnings: those shown so far.
    """

    job: str = ""
    steps: dict[int, ShownStep] = msgspec.field(default_factory=dict)
    lanes: tuple[events.Lane, ...] = ()
    now_doing: str = ""
    paused: bool = False
    same_error_max: int = 3
    shows_failures: bool = False
    latest_failure: str = ""
    warnings: WarningGroups = msgspec.field(default_factory=WarningGroups)

    def fold(self, event: events.JobEvent) -> str:
        """Apply an event; return a message if it deserves its own line, else an empty string."""
        match event:
            case events.JobStarted():
                self.job = one_line(event.job, _NAME_CHARS)
            case events.StatementReached():
                self.now_doing = f"line {event.line}: {one_line(event.text, 80)}"
            case events.Waited(duration_ms=events.ENDLESS_WAIT_MS):
                self.now_doing = one_line(event.text, 60)
            case events.Waited():
                why = one_line(event.text, 60)
                self.now_doing = f"waiting {format_duration(event.duration_ms / 1000)}" + (f": {why}" if why else "")
            case events.StepStarted():
                self._begin(event)
            case events.Progressed():
                self._update_progress(event)
            case events.LanesChanged():
                self.lanes = event.lanes
            case events.LeaderChanged():
                self._resume_job()
                return f"{one_line(event.leader, _NAME_CHARS)} leads the job now"
            case events.Paused() | events.Resumed():
                self.paused = isinstance(event, events.Paused)
                return "paused" if self.paused else "resumed"
            case events.Traced():
                return shorten(event.text)
            case events.Printed():
                return self._format_output(event)
            case events.ItemFailed():
                return self._describe_failure(event)
            case events.WorkerDied():
                return f"worker {event.worker} died ({sanitize(event.cause)}) and is replaced"
            case _:
                pass
        return ""

    def _format_output(self, event: events.Printed) -> str:
        """An activity's output lines, or its warning."""
        lines = shorten(self.warnings.admit(event, self.same_error_max)).splitlines()
        return "\n".join(f"[{_source(event)}] {line}" for line in lines)

    def _describe_failure(self, event: events.ItemFailed) -> str:
        self.latest_failure = f"{format_failure(event.failure)}; {'retrying' if event.retried else 'giving up'}"
        return self.latest_failure if self.shows_failures else ""

    def _resume_job(self) -> None:
        """Drop unfinished steps: the new leader reports them again, perhaps under other numbers."""
        self.steps = {number: step for number, step in self.steps.items() if step.ended_at is not None}
        self.lanes = ()

    def _begin(self, event: events.StepStarted) -> None:
        self.steps.pop(event.step, None)  # a step that is reported again moves to the end
        self.steps[event.step] = ShownStep(_name_activity(event.activity), event.line, event.total, event.at)
        if len(self.steps) > _STEPS_KEPT:
            ended = (number for number, step in self.steps.items() if step.ended_at is not None)
            self.steps.pop(next(ended, event.step))

    def _update_progress(self, event: events.Progressed) -> None:
        step = self.steps.get(event.step)
        if step is None:
            return
        step.done, step.failed, step.total, step.rate = event.done, event.failed, event.total, event.rate
        step.unverified = event.unverified
        step.estimate = estimate_text(event.remaining_s, event.remaining_low_s, event.remaining_high_s)
        if event.done >= event.total and step.ended_at is None:
            step.ended_at = event.at
            step.estimate = ""


def part_done(step: ShownStep, lanes: Iterable[events.Lane]) -> float:
    """A step's finished items, plus the progress reported by running ones."""
    running = sum(lane.fraction or 0 for lane in lanes if _name_activity(lane.activity) == step.activity)
    return min(step.done + running, step.total)


def format_step(step: ShownStep) -> str:
    """A step in words: `120 of 240 Renderer.RenderFrame, 9.8/s, about 12 s (11 to 15 s)`."""
    parts = [f"{step.done} of {step.total} {step.activity}"]
    if step.unverified:
        parts.append(f"{step.unverified} awaiting verification")
    if step.failed:
        parts.append(f"{step.failed} failed")
    if step.ended_at is not None:
        parts.append(f"took {format_duration(step.took_s)}")
    elif step.rate:
        parts.append(format_rate(step.rate))
    if step.estimate:
        parts.append(step.estimate)
    return ", ".join(parts)


def format_rate(rate: float) -> str:
    """Items per second, or per minute or hour for slow steps: `9.8/s`, `4.5/min`."""
    for scale, unit in ((1, "s"), (60, "min")):
        if rate * scale >= 1:
            return f"{rate * scale:,.0f}/{unit}" if rate * scale >= 100 else f"{rate * scale:.1f}/{unit}"
    return f"{rate * 3600:.1f}/h"


def estimate_text(remaining_s: float | None, low_s: float | None, high_s: float | None) -> str:
    """The remaining time: `about 40 s (35 to 50 s)`; empty if unknown."""
    if remaining_s is None:
        return ""
    about = format_duration(remaining_s)
    if low_s is None or high_s is None:
        return f"about {about}"
    low, high = format_duration(low_s), format_duration(high_s)
    if low == high:
        return f"about {about}"
    (low_number, _, low_unit), (_, _, high_unit) = low.partition(" "), high.partition(" ")
    return f"about {about} ({low_number if low_unit == high_unit else low} to {high})"


def format_failure(failure: Failure) -> str:
    """A failure in one line: the activity, the item and the reason."""
    where = _name_activity(failure.activity) or "the job"
    if failure.item is not None:
        where += f", item {failure.item}"
    if failure.item_text:
        where += f" ({one_line(failure.item_text, 60)})"
    return f"{where}: {one_line(failure.message, 300)}"


def lane_place(lane: events.Lane) -> str:
    """The worker process, or the other device."""
    return one_line(lane.peer, _NAME_CHARS) or f"worker {lane.worker}"


def format_lane(lane: events.Lane) -> str:
    """The activity of a worker process in words."""
    if lane.state != "running":
        return one_line(lane.state, _NAME_CHARS)
    item = [] if lane.item is None else [f"item {lane.item}"]
    done = [] if lane.fraction is None else [f"{lane.fraction:.0%}"]
    return ", ".join([_name_activity(lane.activity), *item, *done])


def shorten(text: str) -> str:
    """Sanitize and truncate a string from a script or activity."""
    text = text.rstrip("\n")
    return (
        sanitize(text) if len(text) <= _NOTE_CHARS else (f"{sanitize(text[:_NOTE_CHARS])}… ({len(text):,} characters)")
    )


def _source(event: events.Printed) -> str:
    activity = _name_activity(event.activity)
    return activity if event.item is None else f"{activity}, item {event.item}"


def _name_activity(activity: str) -> str:
    return one_line(name_activity(activity), _NAME_CHARS)
