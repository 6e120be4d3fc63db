"""Steps and batches that wait for blobs, each with its fetch. Core."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshwit.ids import PeerId
from meshwit.peer.worker.effects import Effect, FetchBlobs
from meshwit.peer.worker.hosted_step import HostedStep, WaitingBatch


class AwaitedBlobs:
    """Running fetches, each for a batch, or for a step as a whole.

    Args:
        numbers: gives each fetch a unique key.
    """

    def __init__(self, numbers: Iterator[int]) -> None:
        self._numbers = numbers
        self._fetches: dict[int, tuple[HostedStep, WaitingBatch | None]] = {}

    def __len__(self) -> int:
        return len(self._fetches)

    def fetch(
        self, step: HostedStep, waiting: WaitingBatch | None, blobs: Sequence[tuple[str, int]], holders: Sequence[str]
    ) -> Effect:
        """Fetch blobs from these peers or the step's leader; the batch, or the step if `waiting` is None, waits."""
        (step if waiting is None else waiting).missing = True
        key = next(self._numbers)
        self._fetches[key] = (step, waiting)
        return FetchBlobs(key, blobs, [PeerId(each) for each in (*holders, step.leader)])

    def refetch_missing(self, step: HostedStep, needed: Sequence[tuple[str, int]]) -> list[Effect]:
        """Fetch again what a step still misses, since the running fetches may ask a leader that is gone.

        Args:
            needed: blobs of the step's captured values.
        """
        for key in [key for key, (each, _) in self._fetches.items() if each is step]:
            del self._fetches[key]
        holders = step.opened.holders
        effects: list[Effect] = []
        if step.missing:
            effects.append(self.fetch(step, None, needed, holders))
        for waiting in step.queue:
            if waiting.missing:
                effects.append(self.fetch(step, waiting, waiting.batch.blobs, [*waiting.batch.holders, *holders]))
        return effects

    def ended(self, key: int) -> tuple[HostedStep, WaitingBatch | None] | None:
        """Remove a fetch that has ended; return the step and batch that waited, or None if nobody does any more."""
        return self._fetches.pop(key, None)
