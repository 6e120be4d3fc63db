"""The settings of the scheduler, each with the effect of too low and too high values."""

from typing import Final

import msgspec

BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
"""Approximate size of a batch; a larger one would make a worker wait for its first item."""
FILE_BATCH_S, FILE_BATCH_MIN_S = 0.75, 0.1
"""The `batch_s` and `batch_min_s` for tasks with their own files, of which a batch costs the caller a millisecond."""
FILE_SEND_S: Final = 0.03
"""The `send_s` for such tasks, whose files are unknown. It is the pace at which a peer's slots fill until a task has
reported a stall. If lower, more tasks crowd a slow link. If higher, many slots take longer to fill."""
LOST_S: Final = 30.0
"""Silence after which items with side effects run elsewhere, if the peer has not been declared dead before."""
PATIENCE_MAX_S: Final = 10.0
"""The most by which peers that were only late can extend `silence_min_s`."""
LINK_BYTES_PER_S: Final = 100e6
"""The speed of a local link until a step has measured it."""
SLOW_LINK_BYTES_PER_S: Final = 5e6
"""That of weak Wi-Fi. Until a link is measured, no more is sent than this could carry."""
SERVED_BYTES_PER_S: Final = 125e6
"""What one core of the caller's device can read, encrypt and send, or receive and store."""


class SchedulerConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings for the scheduler of a Grid step.

    Attributes:
        batch_s: seconds of work in a batch of small tasks. Too low: messages cost more than tasks. Too high:
            assignments cannot be corrected in time.
        batch_min_s: minimum length of a batch towards the end. Too low: too many messages. Too high: an uneven end.
        batch_items_max: items in a batch. Too low: too many messages. Too high: each report holds up the leader.
        growth: while few tasks are measured, a batch holds at most this many times their number. Too low: a slow start
            with tiny tasks. Too high: one early mistake is large.
        message_s: CPU time of the leader per message. Too low: a large mesh overloads its leader. Too high: large
            batches.
        load_max: share of one core that messages may cost the leader. Effects as for `message_s`.
        delay_s: from a report to the start of the next task, both ways over the network. Too low: take-backs that gain
            nothing. Too high: none where they would help.
        send_s: time to send an item over a link, until that is measured; 0 if it does not matter. Too low: slow links
            get items that they cannot carry in time. Too high: peers get too few.
        item_bytes: the size of an item, if it is known and matters.
        waste_max: work of losing runs, as a share of the step's work. Too low: stragglers stay. Too high: wasted
            energy.
        overdue_min_s: no shorter task is overdue. Too low: starting a program counts as a hang. Too high: a job of
            short tasks waits for a hung one.
        beats: peers send several heartbeats within `silence_min_s`, whatever they run, so that silence alone shows a
            frozen peer. False: only reports count, and the limit includes the length of their tasks and
            `first_report_s`.
        silence_min_s: shortest silence after which a peer is believed frozen. Too low: a short pause costs it its
            tasks. Too high: a frozen peer keeps them.
        silence_factor: and this many times the generous estimate for its task. Effects as for `silence_min_s`.
        first_report_s: time before its first report in which a peer may load programs and data.
        weighs_costs: start-up and serving count, and the caller's device is preferred. False: only speeds count.
        window: number of reports that determine a rate; older ones fade. Too low: noisy rates. Too high: slow to follow
            changes.
        balanced_batches: number of batches that Balanced makes of a step at the start. Too low: coarse shares. Too
            high: too many messages.
    """

    batch_s: float = 0.05
    batch_min_s: float = 0.005
    batch_items_max: int = 2048
    growth: int = 32
    message_s: float = 0.0001
    load_max: float = 0.25
    delay_s: float = 0.003
    send_s: float = 0.0
    item_bytes: float = 0.0
    waste_max: float = 0.05
    overdue_min_s: float = float("inf")
    beats: bool = False
    silence_min_s: float = 0.5
    silence_factor: float = 4.0
    first_report_s: float = 10.0
    weighs_costs: bool = True
    window: int = 256
    balanced_batches: int = 4096

    def for_own_files(self) -> SchedulerConfig:
        """Adjust these settings for tasks that each use files of the caller."""
        send_s = max(self.send_s, FILE_SEND_S)
        return msgspec.structs.replace(self, batch_s=FILE_BATCH_S, batch_min_s=FILE_BATCH_MIN_S, send_s=send_s)

    def for_items_of(self, size: float) -> SchedulerConfig:
        """Adjust these settings for items of `size` bytes."""
        if size * self.batch_items_max <= BATCH_BYTES_MAX:
            return self
        most = max(1, int(BATCH_BYTES_MAX / size))
        return msgspec.structs.replace(
            self, batch_items_max=most, send_s=max(self.send_s, size / LINK_BYTES_PER_S), item_bytes=size
        )
