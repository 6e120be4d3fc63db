"""Pins the blobs that stored jobs refer to, so that they are not evicted before the jobs are deleted."""

from collections.abc import Iterable
from typing import Protocol


class PinnableBlobs(Protocol):
    """Blob store that can protect blobs from eviction."""

    def pin(self, hash: str) -> None:
        """Protect a blob until `unpin` was called as often as `pin`."""

    def unpin(self, hash: str) -> None:
        """Undo one `pin`."""

    def allow_eviction(self) -> None:
        """Allow eviction of blobs that are not pinned: all that are needed are pinned now."""


class BlobPins:
    """Tracks the blobs pinned by each stored job."""

    def __init__(self, blobs: PinnableBlobs) -> None:
        self._blobs = blobs
        self._jobs: dict[str, set[str]] = {}

    def add(self, job: str, hashes: Iterable[str]) -> None:
        """Pin the blobs that a job refers to."""
        for blob in hashes:
            pinned = self._jobs.setdefault(job, set())
            if blob not in pinned:
                pinned.add(blob)
                self._blobs.pin(blob)

    def of(self, job: str) -> frozenset[str]:
        """The blobs that a job refers to."""
        return frozenset(self._jobs.get(job, ()))

    def complete(self) -> None:
        """Allow eviction of other blobs: all stored jobs were added."""
        self._blobs.allow_eviction()

    def drop(self, job: str) -> None:
        """Unpin the blobs of a job that was deleted."""
        for blob in self._jobs.pop(job, ()):
            self._blobs.unpin(blob)
