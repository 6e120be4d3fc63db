"""The input and output of a pool: items with numbers, and their outcomes."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim
from meshwit.codec import Buffer, Codec, LargeBytes
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.peer.exec.messages import TaskFailure

type OnClaim = Callable[[int | None, ConnectionClaim], Awaitable[ClaimAnswer]]
"""Answers the claim of an item. Without an item, the process is still loading its step."""


@dataclass(frozen=True, slots=True)
class EncodedItems:
    """Items encoded by the codec as one list of ``count``.

    They go to a worker process unchanged, and are decoded only if some of them must be sent without the others.
    Untrusted ones are never decoded outside that process.
    """

    header: LargeBytes
    buffers: Sequence[Buffer]
    count: int
    is_untrusted: bool = False


@dataclass(frozen=True, slots=True)
class TaskBatch:
    """Items to run through a prepared step.

    Attributes:
        step_id: id of the step.
        batch_id: differs from that of every open batch.
        items: anything that the codec can encode, or has encoded.
        numbers: numbers of the items in results; by default their positions.
        gpus: the only GPUs that its tasks see; empty for no restriction.
        blobs: hash and size of those that the items refer to.
        on_claim: decides whether a task may connect. By default, all may.
    """

    step_id: int
    batch_id: int
    items: Sequence[Any] | EncodedItems
    numbers: Sequence[int] | None = None
    gpus: tuple[str, ...] = ()
    blobs: Sequence[tuple[str, int]] = ()
    on_claim: OnClaim | None = None


@dataclass(eq=False)
class BatchResults:
    """Outcomes of some items of a batch.

    Attributes:
        batch_id: id of the batch.
        numbers: numbers of the items.
        failures, warnings: by item number.
        outputs: printed text by item number, for items that printed any.
        seconds: run time of each item, float32.
        worker: slot in which they ran; -1 for none.
        finished: no more results follow for this batch.
        blobs: hash and size of the blobs that the values refer to.
        files: the batch of `files.access_log` entries of these tasks; empty if they used no files.
    """

    batch_id: int
    numbers: Sequence[int]
    failures: dict[int, TaskFailure]
    outputs: dict[int, str]
    seconds: Sequence[float]
    worker: int
    finished: bool
    _codec: Codec = field(repr=False)
    _encoded: tuple[LargeBytes, list[Buffer]] | None = field(repr=False)
    blobs: Sequence[tuple[str, int]] = ()
    warnings: dict[int, list[ActivityWarning]] = field(default_factory=dict)
    files: bytes = b""

    @property
    def encoded(self) -> tuple[LargeBytes, list[Buffer]] | None:
        """The list of values as it arrived, header and buffers, for forwarding; None if no item ran to its end."""
        return self._encoded

    @cached_property
    def values(self) -> list[Any]:
        """One value per number, None for a failed item; decoded on first use. Arrays are read-only views."""
        if self._encoded is None:
            return [None] * len(self.numbers)
        values: list[Any] = self._codec.decode(*self._encoded)
        return values


type OnResults = Callable[[BatchResults], None]
type OnStarted = Callable[[int], None]
type OnDeath = Callable[[int, str], None]
