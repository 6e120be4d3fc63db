"""Track each worker's contiguous prefix of durable reports, so that it can drop them. Core."""

from __future__ import annotations

from meshwit.ids import PeerId


class DurableReports:
    """Numbers of durable reports by step and peer. Numbers begin with 1."""

    def __init__(self) -> None:
        self._upto: dict[tuple[int, PeerId], int] = {}
        self._beyond: dict[tuple[int, PeerId], set[int]] = {}

    def add(self, step: int, peer: PeerId, number: int) -> int:
        """Note a durable report; returns the number up to which all are durable now, or 0 if it has not changed."""
        key = (step, peer)
        upto = self._upto.get(key, 0)
        if number != upto + 1:
            if number > upto:
                self._beyond.setdefault(key, set()).add(number)
            return 0
        upto = number
        beyond = self._beyond.get(key, set())
        while upto + 1 in beyond:
            upto += 1
            beyond.discard(upto)
        self._upto[key] = upto
        return upto
