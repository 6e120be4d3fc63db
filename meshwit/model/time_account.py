"""Where the time of a job went, and the sentences that say so."""

import re
from collections.abc import Iterator
from typing import Annotated, Final

import msgspec

from meshwit.model.display_text import one_line
from meshwit.model.durations import format_duration

SECONDS_MAX: Final = 1e12
type Seconds = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]
SUMMARY_MIN_S: Final = 2.0
"""A shorter job gets no summary, since its figures would be mostly noise."""
LOSS_SHARE_MIN: Final = 0.05
"""A loss that is a smaller share of the job's time is not worth naming."""
HELPED_SHARE_MAX: Final = 0.9
"""The mesh has helped if a job took less than this share of the estimate. If higher, the estimate's error decides."""
NO_HELP: Final = ", so the mesh did not help"


class DeviceTime(msgspec.Struct, frozen=True):
    """The seconds of one device, as means over its slots. With `TimeAccount.outside_s` they add up to the job's time.

    Attributes:
        work_s: in tasks whose outcome counts.
        startup_s: before each process's first task, and in setting up tasks.
        slow_first_s: what the first tasks of its processes took beyond the later ones.
        transfer_s: waiting for inputs, and for results to reach the leader.
        repeats_s: in attempts that were discarded or retried, or that another attempt overtook.
        idle_s: without a task, while other slots had one.
        overhead_s: the part of `work_s` in which tasks waited for a file view or for a core.
        unused_s: the part of `idle_s` in which there still were tasks to begin, but they went to other slots.
    """

    name: str
    slots: int = 1
    work_s: Seconds = 0.0
    startup_s: Seconds = 0.0
    slow_first_s: Seconds = 0.0
    transfer_s: Seconds = 0.0
    repeats_s: Seconds = 0.0
    idle_s: Seconds = 0.0
    overhead_s: Seconds = 0.0
    unused_s: Seconds = 0.0

    def list_losses(self) -> dict[str, float]:
        """Return the seconds that held the job up, by their names in messages."""
        return {
            "overhead": self.overhead_s,
            "start-up": self.startup_s,
            "slow first tasks": self.slow_first_s,
            "transfer": self.transfer_s,
            "repeats": self.repeats_s,
            "idle time": self.idle_s - self.unused_s,
        }

    def describe(self) -> str:
        """List all parts of its time."""
        parts = self.list_losses() | {"unused": self.unused_s}
        named = (f"{name} {format_duration(seconds)}" for name, seconds in parts.items() if seconds >= 0.05)
        return ", ".join([f"work {format_duration(max(0.0, self.work_s - self.overhead_s))}", *named])


class TimeAccount(msgspec.Struct, frozen=True):
    """The time of a job, as its latest leader has seen it.

    Attributes:
        home: the name of the leading device.
        alone_s: how long that device would have taken without meshwit; None for the reason in `why_no_estimate`.
        outside_s: the time in which no device had a task of the job.
    """

    elapsed_s: Seconds
    home: str
    alone_s: Seconds | None = None
    why_no_estimate: str = ""
    outside_s: Seconds = 0.0
    devices: tuple[DeviceTime, ...] = ()

    @property
    def is_shared(self) -> bool:
        """Whether another device than the leading one has worked."""
        return any(device.name != self.home for device in self.devices)

    def summarize(self, elapsed_s: float = 0.0) -> str:
        """Return the time, the gain and the largest loss; empty for a short job, or one on a single device.

        Args:
            elapsed_s: the time by the clock of a command, which includes its own start and end.
        """
        if self.elapsed_s < SUMMARY_MIN_S or not self.is_shared:
            return ""
        elapsed_s = max(elapsed_s, self.elapsed_s)
        estimate = "no estimate for" if self.alone_s is None else f"about {format_duration(self.alone_s)} on"
        line = f"took {format_duration(elapsed_s)}; {estimate} {one_line(self.home, 60)} alone"
        if self.alone_s is not None and elapsed_s >= HELPED_SHARE_MAX * self.alone_s:
            line += NO_HELP
        loss = self._name_largest_loss()
        return f"{line}; largest loss: {loss}" if loss else line

    def explain(self, *, is_complete: bool) -> Iterator[str]:
        """Yield the lines that divide the time of each device."""
        if is_complete and (summary := self.summarize()):
            yield summary
        elif is_complete and self.elapsed_s >= SUMMARY_MIN_S and self.alone_s is not None:
            estimate = f"about {format_duration(self.alone_s)} without meshwit"
            yield f"took {format_duration(self.elapsed_s)}, all on {self.home}; {estimate}"
        yield "time of the ended tasks, as a mean over each device's slots:"
        for device in self.devices:
            yield f"  on {device.name}, {device.describe()}"
        if is_complete:  # otherwise it includes the tasks that have not ended
            yield f"  outside tasks, {format_duration(self.outside_s)}"
        if is_complete and self.alone_s is not None and any(device.overhead_s >= 0.05 for device in self.devices):
            yield f"overhead is waiting for the file view or a core; the estimate is for an otherwise idle {self.home}"
        if is_complete and self.is_shared and self.why_no_estimate:
            yield f"there is no estimate for {self.home} alone, because {self.why_no_estimate}"

    def _name_largest_loss(self) -> str:
        """Losses are compared by the slots that they hold up."""
        losses = [(sum(device.slots for device in self.devices), self.outside_s, "outside tasks")]
        for device in self.devices:
            for name, lost_s in device.list_losses().items():
                losses.append((device.slots, lost_s, f"of {name} on {one_line(device.name, 60)}"))
        large = [loss for loss in losses if loss[1] >= LOSS_SHARE_MIN * self.elapsed_s]
        if not large:
            return ""
        _, lost_s, text = max(large, key=lambda loss: loss[0] * loss[1])
        return f"{format_duration(lost_s)} {text}"


def extract_gain(summary: str) -> str:
    """Return the part of `TimeAccount.summarize` that compares the job with one device; empty without an estimate."""
    found = re.match(f"took [^;]*; (about .*? alone(?:{NO_HELP})?)(?:; |$)", summary)
    return one_line(found[1], 200) if found else ""
