"""Relay between two linked devices: issue tickets, and splice the connections that present them. Shell.

Each circuit has its own TCP connections, so it neither delays the relay's links nor waits behind them. The relay never
dials, and sees only TLS records.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from meshwit.model.ids import PeerId
from meshwit.peer.transport.nat.relay_budget import RelayBudget
from meshwit.peer.transport.raw_streams import TICKET_BYTES
from meshwit.peer.transport.tls_transport import RawStreams

TICKET_S: Final = 5.0
"""Time for both ends to arrive. Lower: slow paths fail; higher: an unreachable relay delays the next one."""


class Relay:
    """This peer as a relay."""

    def __init__(self, streams: RawStreams, entropy: Callable[[int], bytes]) -> None:
        self.budget = RelayBudget()
        self._streams = streams
        self._entropy = entropy
        self._loop = asyncio.get_running_loop()
        self._tickets: dict[bytes, asyncio.Future[Any]] = {}
        self._circuits: dict[asyncio.Task[None], tuple[PeerId, PeerId]] = {}

    @property
    def circuit_count(self) -> int:
        """Circuits in use or being set up."""
        return len(self._circuits)

    def limit(self, mbit: float, circuits: int, per_caller: int) -> None:
        """Change the limits, and end the newest circuits above the total."""
        self.budget.mbit, self.budget.circuits_max, self.budget.per_caller_max = mbit, circuits, per_caller
        for task in list(self._circuits)[circuits if mbit else 0 :]:
            task.cancel()

    def reserve(self, caller: PeerId, target: PeerId, account: str = "") -> list[bytes]:
        """Issue a ticket for each end; none if a limit is reached. Callers with one `account` count as one."""
        if not self.budget.acquire(account or caller):
            return []
        ends = {self._entropy(TICKET_BYTES): self._loop.create_future() for _ in range(2)}
        self._tickets |= ends

        def clean_up(task: asyncio.Task[None]) -> None:
            del self._circuits[task]
            self.budget.release(account or caller)
            for ticket, end in ends.items():
                self._tickets.pop(ticket, None)
                if end.done():
                    self._streams.discard(end.result())

        task = self._loop.create_task(self._splice(*ends.values()))
        self._circuits[task] = caller, target
        task.add_done_callback(clean_up)
        return list(ends)

    def redeem(self, ticket: bytes, stream: Any) -> bool:
        """Take over a stream that presents a ticket; False if the ticket is unknown, used or expired."""
        end = self._tickets.pop(ticket, None)
        if end is not None:
            end.set_result(stream)
        return end is not None

    def drop(self, peer: PeerId) -> None:
        """End the circuits of a member that is no longer linked, for example because it was expelled."""
        for task, ends in self._circuits.items():
            if peer in ends:
                task.cancel()

    async def close(self) -> None:
        """End all circuits."""
        for task in self._circuits:
            task.cancel()
        await asyncio.gather(*self._circuits, return_exceptions=True)

    async def _splice(self, one: asyncio.Future[Any], other: asyncio.Future[Any]) -> None:
        _, missing = await asyncio.wait((one, other), timeout=TICKET_S)
        if not missing:
            await self._streams.splice(
                one.result(), other.result(), lambda size: self.budget.spend(size, self._loop.time())
            )
