"""Temporarily bar peers that failed items which others could run. Core."""

from __future__ import annotations

from typing import Final

from meshwit.ids import PeerId

BARRED_S: Final = 30.0
"""Initial bar, doubled on each repeat for the same peer and step. Shorter fails more items; longer idles a device
that was fixed."""


class BarredPeers:
    """Bars of all steps of one job."""

    def __init__(self) -> None:
        self._until: dict[tuple[int, PeerId], float] = {}
        self._count: dict[tuple[int, PeerId], int] = {}

    def __contains__(self, key: tuple[int, PeerId]) -> bool:
        return key in self._until

    def bar(self, step: int, peer: PeerId, now: float) -> float:
        """Bar a peer from a step; returns for how many seconds."""
        key = (step, peer)
        count = self._count[key] = self._count.get(key, 0) + 1
        seconds = BARRED_S * 2.0 ** min(count - 1, 10)
        self._until[key] = now + seconds
        return seconds

    def lift(self, step: int, peer: PeerId) -> None:
        """Give a peer another chance."""
        self._until.pop((step, peer), None)

    def over(self, now: float) -> list[tuple[int, PeerId]]:
        """Steps and peers whose bar has ended; they stay until `lift`."""
        return [key for key, until in self._until.items() if until <= now]

    def forget(self, step: int) -> None:
        """Drop the bars of a step that has ended."""
        for bars in (self._until, self._count):
            for key in [key for key in bars if key[0] == step]:
                del bars[key]

    def next_end(self) -> float | None:
        """When the next bar ends."""
        return min(self._until.values(), default=None)
