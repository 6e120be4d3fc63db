"""Measure a link to another site, and decide when it has been silent for too long. Core.

On a slow uplink, heartbeats wait behind data for many seconds. So any received byte counts as a sign of life, and both
ends ping regularly so that some always arrive. Gossip, leases and the scheduler trust such a link while it is up.
"""

import math
from collections import deque
from typing import Final

PING_EVERY_S: Final = 1.0
SILENT_S: Final = 5.0
"""Silence that ends a link, before round trips are added. Lower: a few lost packets end it; higher: a new address or a
power cut is noticed later."""
SILENT_ROUND_TRIPS: Final = 6
"""Covers two retransmissions of one packet."""
SILENT_S_MAX: Final = 30.0
ASSUMED_BYTES_PER_S: Final = 2.5e6
"""The speed of a link that has never been full: a home uplink of 20 Mbit/s."""
_SAMPLES: Final = 30
_QUEUED_S: Final = 0.1
"""A round trip that is this much above the minimum shows that the path is full."""
_BULK_BYTES: Final = 256 * 1024
"""Smaller transfers say nothing about bandwidth."""


class PathMonitor:
    """The state of one link.

    Attributes:
        bytes_per_s: estimated bandwidth.
    """

    def __init__(self, now: float) -> None:
        self.bytes_per_s = ASSUMED_BYTES_PER_S
        self._round_trips: deque[float] = deque(maxlen=_SAMPLES)
        self._least_s = math.inf
        self._heard_at = self._checked_at = now
        self._received = 0
        self._delivered: tuple[float, int] | None = None

    @property
    def round_trip_s(self) -> float:
        """The round trip without queues; 0 until it is measured."""
        return self._least_s if self._round_trips else 0.0

    @property
    def patience_s(self) -> float:
        """The silence after which the link counts as broken."""
        return min(SILENT_S_MAX, SILENT_S + SILENT_ROUND_TRIPS * max(self._round_trips, default=0.0))

    def record_pong(self, round_trip_s: float, delivered: int, now: float) -> None:
        """Record an answered ping. `delivered` counts the bytes sent before the ping and received before its answer."""
        self._round_trips.append(round_trip_s)
        self._least_s = min(self._least_s, round_trip_s)
        since, before = self._delivered or (-math.inf, delivered)
        if now - since < PING_EVERY_S / 2:
            return  # answers that were queued together
        self._delivered = now, delivered
        if delivered - before >= _BULK_BYTES:
            rate = (delivered - before) / (now - since)
            is_full = round_trip_s > self._least_s + _QUEUED_S
            self.bytes_per_s = rate if is_full else max(rate, self.bytes_per_s)

    def is_silent(self, received: int, now: float) -> bool:
        """Note the total bytes received; True if the link should end. Call it at least every `PING_EVERY_S`."""
        self._heard_at += max(0.0, now - self._checked_at - PING_EVERY_S)  # this process did not run
        self._checked_at = now
        if received != self._received:
            self._received, self._heard_at = received, now
        return now - self._heard_at > self.patience_s
