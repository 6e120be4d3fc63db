"""Where the time of a job went, and the sentences that say so."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Final, TypeAlias

import msgspec

from meshwit.model.display_text import one_line
from meshwit.model.durations import format_duration

SECONDS_MAX: Final = 1e12
Seconds: TypeAlias = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]
SUMMARY_MIN_S: Final = 2.0
"""A shorter job gets no closing line, since its figures would be mostly noise."""
LOSS_SHARE_MIN: Final = 0.05
"""A loss that is a smaller share of the job's time is not worth naming."""


class DeviceTime(msgspec.Struct, frozen=True):
    """The seconds of one device, as means over its slots. With `TimeAccount.outside_s` they add up to the job's time.

    Attributes:
        work_s: in tasks whose outcome counts.
        startup_s: before each process's first task, and in setting up tasks.
        slow_first_s: what the first tasks of its processes took beyond the later ones.
        transfer_s: waiting for inputs, and for results to reach the leader.
        repeats_s: in attempts that were discarded or retried, or that another attempt overtook.
        idle_s: without a task, while other slots had one.
    """

    name: str
    slots: int = 1
    work_s: Seconds = 0.0
    startup_s: Seconds = 0.0
    slow_first_s: Seconds = 0.0
    transfer_s: Seconds = 0.0
    repeats_s: Seconds = 0.0
    idle_s: Seconds = 0.0

    def list_losses(self) -> dict[str, float]:
        """Return the seconds that were not work, by their names in messages."""
        return {
            "start-up": self.startup_s,
            "slow first tasks": self.slow_first_s,
            "transfer": self.transfer_s,
            "repeats": self.repeats_s,
            "idle time": self.idle_s,
        }


class TimeAccount(msgspec.Struct, frozen=True):
    """The time of a job, as its latest leader has seen it.

    Attributes:
        home: the name of the leading device.
        alone_s: how long that device would have taken by itself; None for the reason in `why_no_estimate`.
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
        """Return the closing line; empty for a job that was short, or stayed on one device.

        Args:
            elapsed_s: the time by the clock of a command, whose own share would be the same on one device.
        """
        if self.elapsed_s < SUMMARY_MIN_S or not self.is_shared:
            return ""
        elapsed_s = max(elapsed_s, self.elapsed_s)
        estimate = "no estimate for"
        if self.alone_s is not None:
            estimate = f"about {format_duration(self.alone_s + elapsed_s - self.elapsed_s)} on"
        line = f"took {format_duration(elapsed_s)}; {estimate} {one_line(self.home, 60)} alone"
        loss = self._name_largest_loss()
        return f"{line}; largest loss: {loss}" if loss else line

    def explain(self, *, is_complete: bool) -> Iterator[str]:
        """Yield the lines that divide the time of each device."""
        if is_complete and (summary := self.summarize()):
            yield summary
        yield "time of the ended tasks, as a mean over each device's slots:"
        for device in self.devices:
            losses = (f"{name} {format_duration(lost)}" for name, lost in device.list_losses().items() if lost >= 0.05)
            yield f"  on {device.name}, " + ", ".join([f"work {format_duration(device.work_s)}", *losses])
        if is_complete:  # otherwise it includes the tasks that have not ended
            yield f"  outside tasks, {format_duration(self.outside_s)}"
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
