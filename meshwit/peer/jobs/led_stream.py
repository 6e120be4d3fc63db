"""Handle of a stream that this peer leads, for the program that opened it. Shell."""

from __future__ import annotations

from typing import Any

from meshwit.outcome import JobState
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader


class LedStream:
    """Handle to a stream led here; a `control.api.StreamRun`."""

    def __init__(self, leader_service: LeaderService, job: RunningJob, leader: StreamLeader) -> None:
        self.id = job.id
        self._leader_service = leader_service
        self._job = job
        self._leader = leader

    @property
    def slots(self) -> int:
        """Slots of all peers that work for the stream."""
        return self._leader.slots

    @property
    def device(self) -> str:
        """This device's name in output prefixes; empty if it is alone."""
        return self._leader_service.name if len(self._leader_service.workers) > 1 else ""

    def append(self, items: list[Any]) -> None:
        """Add items to the stream."""
        self._leader_service.append(self._job, items)

    def count_direct(self, calls: int) -> None:
        """Count calls that its tasks served without the leader."""
        self._leader.direct += calls

    def close(self) -> None:
        """End the stream after its present items."""
        self._leader_service.append(self._job, [], last=True)

    def cancel(self) -> None:
        """End the stream now."""
        self._leader_service.cancel(self._job)

    async def ended(self) -> str:
        """Wait for the stream to end; returns why it failed, or an empty string."""
        await self._job.ended.wait()
        if self._leader.state is JobState.COMPLETED:
            return ""
        return self._leader.failure.message if self._leader.failure is not None else "the stream was cancelled"
