"""The suspicion timeout, which shrinks with more accusers (Lifeguard, section IV-B)."""

from __future__ import annotations

import math

from meshwit.ids import PeerId


class Suspicion:
    """The suspicion against one member.

    Attributes:
        failed: a probe by this peer has failed since.
        certain: another peer has already declared the member dead.
        until: time of the decision; a timer that fires earlier is outdated.
    """

    __slots__ = ("accusers", "certain", "failed", "quorum", "started_at", "until")

    def __init__(self, started_at: float, quorum: int) -> None:
        self.started_at = started_at
        self.quorum = quorum
        self.accusers: set[PeerId] = set()
        self.failed = False
        self.certain = False
        self.until = math.inf

    def length_s(self, least_s: float, most_s: float) -> float:
        """Seconds that the suspect has (Lifeguard, section IV-B): the more accusers, the fewer."""
        if self.certain:
            return least_s
        if self.quorum < 1:
            return (least_s + most_s) / 2
        confirmed = max(0, len(self.accusers) - 1)
        share = math.log(confirmed + 1) / math.log(self.quorum + 1)
        return max(least_s, most_s - (most_s - least_s) * share)
