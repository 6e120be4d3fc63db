"""Leader lookup: publishes who leads a job in the mesh's directory, and finds that peer there. Shell.

Members need it only if they are not linked to the leader. In a mesh whose members are all linked to each other nothing
is published: a leader notifies all linked peers, and a record in the directory costs some eighty datagrams.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final

import msgspec

from meshwit.dht.directory import Directory
from meshwit.model.ids import PeerId

TTL_S: Final = 3600
FIND_S: Final = 3.0
_log = logging.getLogger(__name__)


class LeaderLookup:
    """Publishes and finds leaders of jobs.

    Args:
        spawn: runs a coroutine as a task.
        reach: tries to link a member.
        needed: True if some members are not linked to this peer.
    """

    def __init__(
        self,
        me: PeerId,
        directory: Directory,
        spawn: Callable[[Coroutine[Any, Any, object]], None],
        reach: Callable[[PeerId], Awaitable[None]],
        needed: Callable[[], bool],
    ) -> None:
        self._me = me
        self._directory = directory
        self._spawn = spawn
        self._reach = reach
        self._needed = needed
        self._published: set[str] = set()

    def set_leader(self, job: str, leader: PeerId, epoch: int) -> None:
        """Publish a new leadership if it is this peer's; else withdraw what this peer had published of the job."""
        if leader == self._me and self._needed():
            self._published.add(job)
            self._spawn(self._publish(job, epoch))
        else:
            self.withdraw(job)

    def withdraw(self, job: str) -> None:
        """Withdraw the record that this peer leads a job."""
        if job in self._published:
            self._published.discard(job)
            self._spawn(self._directory.withdraw("job", job))

    async def find(self, job: str) -> None:
        """Look up the leader of a job and try to link it; raises nothing."""
        if not self._needed():
            return
        try:
            async with asyncio.timeout(FIND_S):
                records = await self._directory.find("job", job)
                records.sort(key=lambda record: _epoch(record.payload))
                if records:
                    await self._reach(records[-1].owner)
        except (TimeoutError, ValueError) as reason:
            _log.info("the leader of the job %s was not found: %s", job[:40], reason)

    async def _publish(self, job: str, epoch: int) -> None:
        try:
            await self._directory.publish("job", job, msgspec.msgpack.encode(epoch), TTL_S)
        except ValueError as reason:
            _log.warning("the directory refuses the record of the job %s: %s", job, reason)


def _epoch(payload: bytes) -> int:
    try:
        return msgspec.msgpack.decode(payload, type=int)
    except msgspec.DecodeError, RecursionError:
        return 0
