"""Find lenders on one board, and link to them. Shell.

Each board has its own search and its own share of the places, so a slow or hostile board cannot hold up the others.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import outsider_id
from meshwit.peer.exchange.board.client import PAUSE_S, BoardClient, wait_at_most
from meshwit.peer.exchange.board.messages import PARTIES_MAX
from meshwit.peer.exchange.board.offer_table import interleave
from meshwit.peer.exchange.board.offers import Posting
from meshwit.peer.exchange.contact.outside_links import LinkedOutsider, OutsideLinks
from meshwit.peer.exchange.contact.settings import ExchangeSettings
from meshwit.peer.transport.links import LinkError

PARTNER_LENDERS_MAX: Final = 64
STRANGER_LENDERS_MAX: Final = 32
"""Linked lenders; the places are divided among the partners, and among the boards."""
SEARCH_EVERY_S: Final = 10.0
"""The interval starts short, and doubles up to this."""
_CALLS_AT_ONCE: Final = 6
"""Stays below the unproven connections that a board accepts from one host."""


class LenderSearch:
    """The search on one board."""

    def __init__(self, board: BoardClient, links: OutsideLinks, settings: ExchangeSettings) -> None:
        self.board = board
        self._links = links
        self._settings = settings
        self._pause_s = PAUSE_S
        self._woken = asyncio.Event()
        self._calls = asyncio.Semaphore(_CALLS_AT_ONCE)
        self._failed: set[PeerId] = set()

    def wake(self) -> None:
        """Search again soon."""
        self._pause_s = PAUSE_S
        self._woken.set()

    async def run(self, wanted: Callable[[], str], choose: Callable[[LinkedOutsider], None]) -> None:
        """Pass new lenders to `choose` while `wanted` returns a requirement, until cancelled."""

        async def link(posting: Posting) -> None:
            if (contact := await self.link_to(posting)) is not None:
                contact.origin = posting.origin
                choose(contact)

        while True:
            if requirement := wanted():
                with suppress(LinkError):
                    await asyncio.gather(*map(link, self._select(await self.find(requirement))))
                await asyncio.sleep(PAUSE_S)
            self._pause_s = min(2 * self._pause_s, SEARCH_EVERY_S)
            await wait_at_most(self._woken, self._pause_s)

    async def find(self, requirement: str) -> list[Posting]:
        """The lenders of partners, then strangers that meet a requirement. Raises LinkError."""
        settings, board = self._settings, self.board
        is_public = board.id in settings.boards
        partners = [
            party
            for party, partner in settings.partners.items()
            if is_public or board.id in (at.id for at in partner.boards)
        ]
        found = await board.search(parties=partners[:PARTIES_MAX]) if partners else []
        if is_public:
            found += [each for each in await board.search(requirement) if each.party not in partners]
        own = settings.key.id if settings.key else ""
        return [each for each in found if each.party != own and not settings.is_blocked(each.party)]

    async def link_to(self, posting: Posting) -> LinkedOutsider | None:
        """Link to a lender, and wait for its current offer; None if it has none for this mesh."""
        with suppress(LinkError):
            async with self._calls:
                contact = await self._links.call(self.board, posting.record.owner, posting.party)
                await contact.wait_until(lambda: contact.status)
            if contact.offer is not None and contact.link.ended is None:
                return contact
        self._failed.add(posting.record.owner)
        return None

    def _select(self, found: list[Posting]) -> list[Posting]:
        """Fill the free places. Lenders that failed come last, and those without slots hold no place.

        As many places again are kept for networks without a lender, so that the first poster cannot take all.
        """
        partners, boards = self._settings.partners, self._settings.boards
        chosen = {device: each for device, each in self._links.linked.items() if each.is_chosen}
        taken = Counter(
            lender.outsider.party if lender.outsider.party in partners else lender.link.relay
            for lender in chosen.values()
            if lender.offer and lender.offer.slots
        )
        self._failed &= {each.record.owner for each in found}
        selected, origins = [], {each.origin for each in chosen.values()}
        for lender in sorted(
            interleave(found, lambda each: each.party), key=lambda each: each.record.owner in self._failed
        ):
            if lender.party in partners:
                share, places = lender.party, PARTNER_LENDERS_MAX / len(partners)
            else:
                share, places = self.board.id, STRANGER_LENDERS_MAX / max(1, len(boards))
                places *= 1 if lender.origin in origins else 2
            if outsider_id(lender.record.owner) not in chosen and taken[share] < places:
                taken[share] += 1
                origins.add(lender.origin)
                selected.append(lender)
        return selected
