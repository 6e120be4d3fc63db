"""Batches of items that must not run twice: held back until their destination is durably recorded. Core."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from meshwit.ids import PeerId
from meshwit.peer.sched.effects import Assign


class PendingIntents:
    """Batches that are held back, by step and peer."""

    def __init__(self) -> None:
        self._waiting: dict[int, dict[PeerId, list[Assign]]] = {}

    def hold(self, assign: Assign) -> None:
        """Hold a batch back."""
        self._waiting.setdefault(assign.step, {}).setdefault(assign.peer, []).append(assign)

    def release(self, step: int, peer: PeerId, numbers: Sequence[int]) -> Assign | None:
        """Remove and return the batch of exactly these items; None if it was withdrawn."""
        waiting = self._waiting.get(step, {}).get(peer, [])
        for assign in waiting:
            if list(assign.numbers) == list(numbers):
                waiting.remove(assign)
                return assign
        return None

    def withdraw(self, step: int, peer: PeerId, numbers: Collection[int] | None = None) -> list[int]:
        """Remove a peer's batches that hold any of these items, or all; return the items of those batches."""
        waiting = self._waiting.get(step, {}).get(peer, [])
        found = [each for each in waiting if numbers is None or any(number in numbers for number in each.numbers)]
        for assign in found:
            waiting.remove(assign)
        return [number for assign in found for number in assign.numbers]

    def peers(self, step: int) -> list[PeerId]:
        """Peers with batches of a step that are held back."""
        return [peer for peer, waiting in self._waiting.get(step, {}).items() if waiting]

    def forget(self, step: int) -> None:
        """Drop a step that has ended."""
        self._waiting.pop(step, None)
