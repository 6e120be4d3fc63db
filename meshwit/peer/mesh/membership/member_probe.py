"""Finds out which peers answer at some addresses, for a device that wants to join. Shell.

An address says nothing about who is behind it. One member has several, several members may claim the same one, and most
lead nowhere from here. So all are tried at once, and peers are identified by the keys that they prove in TLS.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, Self

from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address, format_address, is_nearby
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.settings import DEFAULTS

ANSWER_S: Final = 3.5
"""Time for an address to accept a connection: the first SYN and two retransmissions."""
LOOK_EVERY_S: Final = 0.1
"""Interval at which a running probe looks for new hints."""

type Hint = Sequence[Address]
"""Addresses at which one member is said to listen."""
type HintSource = Callable[[], Iterable[Hint]]


class AnsweringPeer(NamedTuple):
    """A peer, and the first address at which it proved its key."""

    id: PeerId
    address: Address


class MemberProbe:
    """One round of connections. Inside `async with`, iterating yields each peer that answers, once.

    Args:
        sources: each returns hints, and is used once those of the previous ones are exhausted. Hints that appear during
            the round are tried too.
        places: limits the connections that are open at the same time.
    """

    def __init__(self, links: Links, sources: Sequence[HintSource], places: asyncio.Semaphore) -> None:
        self._links = links
        self._sources = sources
        self._sources_used = 1
        self._places = places
        self._attempts: dict[Address, asyncio.Task[PeerId | LinkError]] = {}
        self._yielded: set[PeerId] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for attempt in self._attempts.values():
            attempt.cancel()
        await asyncio.gather(*self._attempts.values(), return_exceptions=True)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AnsweringPeer:
        while True:
            self._start_attempts()
            for address, attempt in self._attempts.items():
                if attempt.done() and not isinstance(peer := attempt.result(), LinkError) and peer not in self._yielded:
                    self._yielded.add(peer)
                    return AnsweringPeer(peer, address)
            running = [each for each in self._attempts.values() if not each.done()]
            if running:
                await asyncio.wait(running, timeout=LOOK_EVERY_S, return_when=asyncio.FIRST_COMPLETED)
            elif self._sources_used < len(self._sources):
                self._sources_used += 1
            else:
                raise StopAsyncIteration

    def unanswered(self) -> list[tuple[Address, LinkError]]:
        """For each hint at which nobody answered, its most promising address and the failure there."""
        ended = {address: attempt.result() for address, attempt in self._attempts.items() if attempt.done()}
        found: dict[Address, LinkError] = {}
        for hint in self._hints():
            ordered = self._links.in_order(hint)
            failures = [(each, error) for each in ordered if isinstance(error := ended.get(each), LinkError)]
            if len(failures) == len(ordered):
                found.update(failures[:1])
        return list(found.items())

    def _hints(self) -> list[Hint]:
        return [hint for source in self._sources[: self._sources_used] for hint in source()]

    def _start_attempts(self) -> None:
        """Starts with the best address of each hint, so that members with many addresses do not delay the others."""
        new = (self._links.in_order(hint) for hint in self._hints() if any(each not in self._attempts for each in hint))
        for _, address in sorted((rank, each) for hint in new for rank, each in enumerate(hint)):
            if address not in self._attempts:
                self._attempts[address] = asyncio.create_task(self._identify(address))

    async def _identify(self, address: Address) -> PeerId | LinkError:
        if not is_nearby(address[0], self._links.networks()):
            await asyncio.sleep(DEFAULTS.attempt_delay_s)  # the local network gets a head start
        try:
            async with self._places:
                return await self._links.identify(address, ANSWER_S)
        except LinkError as error:
            if error.kind == "timeout":
                return LinkError("timeout", f"{format_address(address)} does not answer")
            return error
