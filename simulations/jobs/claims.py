"""Connections of simulated tasks: each asks its job's leader first, over the simulated network."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.job_services import JobServices
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import OpenStep

RETRY_S: Final = 0.1
type _Item = tuple[str, Path, int]


class Claims:
    """Asks for the claims of a peer's tasks, and grants those of the jobs that it leads."""

    def __init__(self, services: JobServices, loop: asyncio.AbstractEventLoop) -> None:
        assert services.replicated is not None
        self._calls, self._replication, self._loop = services.calls, services.replicated.replication, loop
        self._holders: dict[tuple[Term | None, _Item], PeerId] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._calls.serve("simulated-claim", tuple[str, tuple[int, ...], int], self._grant)

    def ask(self, opened: OpenStep, number: int, is_needed: Callable[[], bool], connect: Callable[[], None]) -> None:
        """Call `connect` once a leader has granted the claim, unless the task is dropped first."""
        self._tasks.add(
            task := self._loop.create_task(self._ask((opened.job, opened.path, number), is_needed, connect))
        )
        task.add_done_callback(self._tasks.discard)

    def unlinked(self, peer: PeerId) -> None:
        """The items of a lost worker may connect again."""
        self._holders = {key: holder for key, holder in self._holders.items() if holder != peer}

    async def _ask(self, item: _Item, is_needed: Callable[[], bool], connect: Callable[[], None]) -> None:
        while is_needed():
            with contextlib.suppress(PeerError):
                term = self._replication.term(item[0])
                if term and await self._calls.call(term.leader, "simulated-claim", item, bool) and is_needed():
                    connect()
                    return
            await asyncio.sleep(RETRY_S)

    async def _grant(self, peer: PeerId, item: _Item) -> bool:
        job = item[0]
        if not await self._replication.await_connectable(job) or not self._calls.can_call(peer):
            return False
        return self._holders.setdefault((self._replication.term(job), item), peer) == peer
