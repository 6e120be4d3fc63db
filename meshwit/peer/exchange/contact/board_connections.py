"""Keep this device connected to the boards that it needs, and host its own. Shell.

Partners meet on boards too: the device that issues a pairing token hosts a private one.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial

from meshwit.model.ids import PeerId
from meshwit.peer.exchange.board.client import BoardClient
from meshwit.peer.exchange.board.server import BoardServer
from meshwit.peer.exchange.contact.lender_search import LenderSearch
from meshwit.peer.exchange.contact.outside_links import LinkedOutsider, OutsideLinks
from meshwit.peer.exchange.contact.settings import BoardAddress, ExchangeSettings
from meshwit.peer.exchange.identity import PartyAuthority, PartyProof
from meshwit.peer.exchange.views import BoardLimits
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.nat.traversal import Spawn


class MeetingPlaces:
    """The boards of this device.

    Attributes:
        searches: one for each board in use.
        private_limits: apply while the hosted board is not public.
        wanted, choose: for `LenderSearch.run`.
    """

    def __init__(
        self, port: Links, authority: PartyAuthority, links: OutsideLinks, settings: ExchangeSettings, spawn: Spawn
    ) -> None:
        self.hosted = BoardServer(authority.signer, port, self._may_visit, spawn)
        self.searches: dict[PeerId, LenderSearch] = {}
        self.private_limits = BoardLimits()
        self.wanted: Callable[[], str] = lambda: ""
        self.choose: Callable[[LinkedOutsider], None] = lambda _: None
        self._port = port
        self._authority = authority
        self._links = links
        self._settings = settings
        self._spawn = spawn
        self._stops: dict[PeerId, asyncio.Event] = {}

    def known(self, more: Iterable[BoardAddress] = ()) -> dict[PeerId, list[Address]]:
        """The addresses of the mesh's boards, and of some more."""
        found: dict[PeerId, list[Address]] = {}
        for board in (*more, *self._settings.boards.values(), *self._for_partners()):
            found[board.id] = list(dict.fromkeys([*found.get(board.id, ()), *board.addresses]))
        return found

    def update_hosted(self) -> None:
        """Open or close the hosted board according to the settings."""
        public = self._settings.hosting
        is_needed = any(each.id == self.hosted.id for each in self._for_partners())
        self.hosted.configure(public or (self.private_limits if is_needed else None), public=public is not None)

    def use(self, boards: dict[PeerId, list[Address]]) -> None:
        """Be connected to exactly these boards."""
        for board in self.searches.keys() - boards.keys():
            self.searches.pop(board).board.detach()
            self._stops.pop(board).set()
        for board, addresses in boards.items():
            if board not in self.searches:
                hosted = self.hosted if board == self.hosted.id else None
                client = BoardClient(board, addresses, self._port, self._authority, hosted)
                client.on_call = partial(self._links.answer, client)
                self.searches[board] = LenderSearch(client, self._links, self._settings)
                self._stops[board] = asyncio.Event()
                self._spawn(self._visit(self.searches[board], self._stops[board]))
            self.searches[board].board.addresses = addresses

    def search_soon(self) -> None:
        """Wake all searches."""
        for search in self.searches.values():
            search.wake()

    async def _visit(self, search: LenderSearch, stop: asyncio.Event) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                tasks = (
                    group.create_task(search.board.run()),
                    group.create_task(search.run(self.wanted, self.choose)),
                )
                await stop.wait()
                for task in tasks:
                    task.cancel()
        finally:
            await search.board.close()

    def _for_partners(self) -> list[BoardAddress]:
        settings = self._settings
        partners = (each for party, each in settings.partners.items() if not settings.is_blocked(party))
        return [*(each.board for each in settings.tokens), *(board for each in partners for board in each.boards)]

    def _may_visit(self, proof: PartyProof) -> bool:
        settings, party = self._settings, proof.party
        is_known = party in settings.partners or (settings.key is not None and party == settings.key.id)
        return not settings.is_blocked(party) and bool(settings.hosting or is_known or settings.token_of(proof))
