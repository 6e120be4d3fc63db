"""Measures what a peer costs a step besides the work of its tasks: start-up, transfer and serving.

Only the leader's clock and the workers' durations are used, and nothing is assumed about the kind of link.
"""

import math
from typing import Final, NamedTuple

WAIT_S_MIN: Final = 0.05
"""A shorter wait shows a busy device rather than a transfer."""
_NEW_WEIGHT: Final = 0.3
"""The weight of a new measurement. If lower, a change is noticed late. If higher, one large file idles a device."""


class Stall(NamedTuple):
    """A worker's report that a running task has waited for the caller's files.

    Attributes:
        is_startup: they are software, which later tasks will find there.
        interval_s: the time until its next report, if it goes on waiting.
    """

    waited_s: float
    is_startup: bool
    interval_s: float


NO_STALL: Final = Stall(0.0, False, 0.0)


class PeerCosts:
    """The measured costs of one peer in one step.

    Attributes:
        starting_since: when it got its first task, or a later one that it could not begin; None after a result.
        failed_at: when a task last left it since then, after a vain wait; None if none has. After that, only a result
            shows that it has started.
        link_s: how long the inputs of one item take on its link; None before the first measurement.
        return_s: how long its results take to arrive after their tasks have ended; None as for `link_s`.
        serving_s: the processor time that the files of one item take on the caller's device.
        proven_at: when its first result or failure came; infinite until then. `Holder.has_results` ignores failures.
        active_at: when it last had a batch.
    """

    __slots__ = ("active_at", "failed_at", "link_s", "proven_at", "return_s", "serving_s", "starting_since")

    def __init__(self) -> None:
        self.link_s: float | None = None
        self.return_s: float | None = None
        self.serving_s = 0.0
        self.starting_since: float | None = None
        self.failed_at: float | None = None
        self.proven_at = math.inf
        self.active_at = -math.inf

    def add_start(self, since: float) -> None:
        """Note that it has been starting since that time, if not for longer."""
        self.starting_since = since if self.starting_since is None else min(since, self.starting_since)

    def add_failed_start(self, since: float, now: float) -> None:
        """Like `add_start`, for a task that has left again."""
        self.add_start(since)
        self.failed_at = now

    def add_result(self, now: float) -> None:
        """Note that it has started."""
        self.proven_at, self.starting_since, self.failed_at = min(self.proven_at, now), None, None

    def add_link(self, link_s: float) -> None:
        """Note how long the inputs of an item have taken."""
        self.link_s = math.sqrt(link_s * (self.link_s or link_s))  # a first measurement may be off by a large factor

    def add_return(self, late_s: float) -> None:
        """Note how long after the end of its task a result has arrived."""
        self.return_s = late_s if late_s > WAIT_S_MIN else 0.0

    def add_serving(self, serving_s: float) -> None:
        """Note what the files of a finished item have cost the caller's device."""
        self.serving_s = self.serving_s + _NEW_WEIGHT * (serving_s - self.serving_s) if self.serving_s else serving_s

    def forget(self) -> None:
        """Judge the peer by its further tasks alone."""
        self.link_s = self.return_s = None
        self.serving_s = 0.0
