"""The owner's requests about partners, boards and blocks. Shell."""

import asyncio
import os
import re
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Final

from meshwit.model.ids import PeerId, short_id
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError
from meshwit.peer.exchange.board.client import BoardClient
from meshwit.peer.exchange.board.messages import PARTIES_MAX
from meshwit.peer.exchange.board.offers import Posting, matches, parse_search
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.contact.lender_search import LenderSearch
from meshwit.peer.exchange.contact.outside_links import LinkedOutsider, PairReply, PairRequest
from meshwit.peer.exchange.contact.pairing_tokens import LIFETIME_S, PairingToken, read_pairing_token
from meshwit.peer.exchange.contact.settings import BOARDS_MAX, NAME_CHARS, BoardAddress, OpenToken, Partner, PartySeed
from meshwit.peer.exchange.identity import read_proof
from meshwit.peer.exchange.views import (
    BoardLimits,
    BoardView,
    ExchangeView,
    FoundOffer,
    FoundOffers,
    HostedBoard,
    PairingInvite,
    PartyView,
)
from meshwit.peer.mesh.address_book import DEFAULT_PORT
from meshwit.peer.people.people_service import PeopleService
from meshwit.peer.policy.roles import Right
from meshwit.peer.public_access import PublicAccess
from meshwit.peer.transport.addresses import format_address, is_private, parse_address
from meshwit.peer.transport.links import LinkError, Links
from meshwit.peer.trust.certificates import clean_name
from meshwit.peer.trust.join_tokens import ADDRESSES_MAX
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey

TOKENS_MAX: Final = 16
"""Unused tokens of one device; a further one replaces the oldest."""
WAIT_S: Final = 20.0
"""Limit for a command that waits for outsiders."""
_DIAL_S: Final = 5.0
_LIST_HINT: Final = "list them: meshwit exchange"


class ContactCommands:
    """Backs `meshwit exchange` and `meshwit board`. All requests raise PeerError."""

    def __init__(
        self,
        contacts: Contacts,
        port: Links,
        access: PublicAccess,
        people: PeopleService,
        bulletin: BulletinService,
        mesh_name: str,
    ) -> None:
        self._contacts = contacts
        self._settings = contacts.settings
        self._places = contacts.places
        self._port = port
        self._access = access
        self._people = people
        self._bulletin = bulletin
        self._mesh_name = mesh_name
        self._pairing = asyncio.Lock()
        contacts.on_pair = self._accept_partner

    @asynccontextmanager
    async def _change_settings(self, right: Right | None = Right.MANAGE) -> AsyncIterator[None]:
        if right is not None:
            self._people.require(right)
        try:
            yield
        except ValueError as error:
            raise PeerError(str(error)) from None
        await self._bulletin.flush()

    def view(self) -> ExchangeView:
        """The mesh's partners, blocks and boards, and the outsiders linked to this device."""
        settings, parties, boards = self._settings, [], []
        links = Counter(each.outsider.party for each in self._contacts.links.linked.values())
        for name, party in {each[:NAME_CHARS]: each for each in (*settings.blocks, *settings.partners, *links)}.items():
            block, is_partner = settings.blocks.get(name), party in settings.partners
            parties.append(
                PartyView(settings.name_of(party), is_partner, bool(block), block.reason if block else "", links[party])
            )
        for board, addresses in self._places.known().items():
            search = self._places.searches.get(board)
            state = (search.board.is_connected, search.board.error) if search else (False, "")
            boards.append(BoardView(board, list(map(format_address, addresses)), board in settings.boards, *state))
        return ExchangeView(self._contacts.party, parties, boards, self._hosted_board())

    # --- partners ----------------------------------------------------------------------------------------------------

    async def invite(self, name: str = "") -> PairingInvite:
        """Issue a token with which one other mesh can become a partner. It will know this mesh by `name`."""
        await self._access.wait_for_mapping()
        settings, seed, expires_at = self._settings, os.urandom(KEY_BYTES), int(time.time() + LIFETIME_S)
        own = BoardAddress(self._places.hosted.id, self._access.own_addresses())
        async with self._change_settings():
            self._check_room()
            party = settings.ensure_key().id
            settings.set_tokens(
                [*settings.tokens, OpenToken(DeviceKey(seed).public_key, expires_at, own)][-TOKENS_MAX:]
            )
        with suppress(TimeoutError):  # be connected to the boards before anybody calls
            async with asyncio.timeout(_DIAL_S):
                searches = (each.board.search(parties=[party]) for each in self._places.searches.values())
                await asyncio.gather(*searches, return_exceptions=True)
        partner = Partner(clean_name(name or self._mesh_name), self._meeting_boards(own))
        is_local = all(is_private(host) for each in partner.boards for host, _ in each.addresses)
        note = "the token has only private addresses: to pair across NAT, use a reachable device or add a board first"
        token = PairingToken(party, own.id, partner, seed, expires_at)
        return PairingInvite(str(token), expires_at, note if is_local else "")

    async def pair(self, text: str, name: str = "") -> str:
        """Become a partner of the mesh that issued a token; returns a message."""
        async with self._pairing, self._change_settings():
            token = read_pairing_token(text, time.time())
            if token.party == self._settings.ensure_key().id:
                raise PeerError("this token is from this mesh", "use it on a device of the other mesh")
            if self._settings.is_blocked(token.party):
                raise PeerError("that mesh is blocked", f"meshwit exchange unblock {token.party[:NAME_CHARS]}")
            self._check_room(token.party)
            self._contacts.pairing = token
            try:
                with self._contacts.visit_boards(token.partner.boards):
                    await self._present(token, clean_name(name or self._mesh_name))
                    self._store_partner(token.party, token.partner)
            finally:
                self._contacts.pairing = None
        return f"paired with {self._settings.name_of(token.party)}"

    async def _present(self, token: PairingToken, name: str) -> None:
        """Try all boards of a token at once, until the issuer answers."""
        errors, turn = [], asyncio.Lock()

        async def ask(board: BoardClient) -> PairReply | None:
            try:
                await board.search(parties=[token.party])  # only boards that answer take a turn
                async with turn:
                    contact = await self._contacts.links.call(board, token.device, token.party)
                    contact.pair_reply = None
                    contact.send(PairRequest(self._contacts.proof(), name))
                    await contact.wait_until(lambda: contact.pair_reply)
                    return contact.pair_reply
            except LinkError as error:
                errors.append(f"{board.name}: {error}")
                return None

        boards = {self._places.searches[each.id].board for each in token.partner.boards}
        tasks = [asyncio.create_task(ask(each)) for each in boards]
        try:
            while tasks := [each for each in tasks if not each.done()]:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                if any(each.done() and each.result() == PairReply(True) for each in tasks):
                    return
        finally:
            for task in tasks:
                task.cancel()
        raise PeerError(
            f"cannot pair: {'; '.join(errors) or 'the other mesh refused the token'}",
            "a token works once, and the device that issued it must be running and reachable",
        )

    def _accept_partner(self, contact: LinkedOutsider, request: PairRequest) -> None:
        settings, party = self._settings, contact.outsider.party
        proof = read_proof(request.proof, contact.link.info.key)
        token = settings.token_of(proof) if proof and proof.party == party else None
        contact.send(PairReply(token is not None or party in settings.partners))  # a partner may have missed the reply
        if token is not None:
            self._store_partner(party, Partner(clean_name(request.name), self._meeting_boards(token.board)))
            settings.set_tokens([each for each in settings.tokens if each != token])
        elif party not in settings.partners:
            contact.link.close()

    def _store_partner(self, party: str, partner: Partner) -> None:
        """Pairing again adds meeting places, and updates the addresses of known ones."""
        before, new = self._settings.partners.get(party, partner), {each.id for each in partner.boards}
        boards = (*partner.boards, *(each for each in before.boards if each.id not in new))
        self._settings.put("partner", party, Partner(partner.name, boards[: BOARDS_MAX + 1]))

    def _meeting_boards(self, own: BoardAddress) -> tuple[BoardAddress, ...]:
        return (own, *self._settings.boards.values())[: BOARDS_MAX + 1]

    def _check_room(self, party: str = "") -> None:
        if len(self._settings.partners.keys() - {party}) >= PARTIES_MAX:
            raise PeerError(f"a mesh has at most {PARTIES_MAX} partners", "remove one: meshwit exchange remove NAME")

    async def remove(self, name: str) -> str:
        """Remove a board, by its address or id, or a partner; returns a message."""
        async with self._change_settings():
            for board in self._settings.boards.values():
                hosts = (host for host, _ in board.addresses)
                if name in (board.id, short_id(board.id), *map(format_address, board.addresses), *hosts):
                    self._settings.put("board", board.id, None)
                    return f"removed the board {name}"
            self._settings.put("partner", self._find(name, self._settings.partners, "partner or board"), None)
        return f"{name} is no longer a partner"

    async def block(self, name: str, reason: str = "") -> str:
        """Stop lending to another mesh and borrowing from it, on all devices; returns a message."""
        async with self._change_settings(Right.STAND_BY):
            self._contacts.block(self._find_any(name), reason)
        return f"blocked {name}"

    async def unblock(self, name: str) -> str:
        """Lift a block; returns a message."""
        async with self._change_settings():
            if not self._settings.is_blocked(party := self._find_any(name)):
                raise PeerError(f"{name} is not blocked", _LIST_HINT)
            self._settings.put("block", party[:NAME_CHARS], None)
        return f"unblocked {name}"

    async def reset(self) -> str:
        """Replace the mesh's party key, which ends all partnerships and forfeits its credit; returns a message."""
        async with self._pairing, self._change_settings():
            before = self._contacts.party[:NAME_CHARS]
            if not before:
                raise PeerError("this mesh has not used the exchange yet")
            for party in list(self._settings.partners):
                self._settings.put("partner", party, None)
            self._settings.set_tokens([])
            self._settings.put("key", "", PartySeed(os.urandom(KEY_BYTES)))
        return f"this mesh has a new identity; ask partners to pair again, and to run: meshwit exchange block {before}"

    def _find_any(self, name: str) -> str:
        if not re.fullmatch(f"[a-z2-7]{{{NAME_CHARS}}}|[a-z2-7]{{32}}", name):
            return self._find(name, self._settings.partners, "mesh")
        if self._contacts.party.startswith(name):
            raise PeerError(f"{name} is this mesh")
        return name

    def _find(self, name: str, parties: Iterable[str], what: str) -> str:
        names = {party: self._settings.name_of(party) for party in parties}
        found = [party for party, full in names.items() if name in (party, party[:NAME_CHARS], full)]
        found = found or [party for party, full in names.items() if name == full.rpartition("-")[0]]
        if len(found) != 1:
            raise PeerError(f"{'more than one' if found else 'no'} {what} is called {name[:80]!r}", _LIST_HINT)
        return found[0]

    # --- boards ------------------------------------------------------------------------------------------------------

    async def add(self, text: str) -> str:
        """Use the board at an address in the whole mesh; returns a message."""
        boards = self._settings.boards
        async with self._change_settings():
            address = parse_address(text, DEFAULT_PORT)
            try:
                board = await self._port.identify(address, _DIAL_S)
                if len(boards.keys() - {board}) >= BOARDS_MAX:
                    raise PeerError(f"a mesh uses at most {BOARDS_MAX} boards", "meshwit exchange remove ADDRESS")
                addresses = dict.fromkeys([address, *(boards[board].addresses if board in boards else ())])
                added, party = BoardAddress(board, tuple(addresses)[:ADDRESSES_MAX]), self._settings.ensure_key().id
                with self._contacts.visit_boards([added]):
                    await self._places.searches[board].board.search(parties=[party])
                    self._settings.put("board", board, added)
            except LinkError as error:
                hint = "its owner opens it with: meshwit board"
                raise PeerError(f"cannot use a board at {format_address(address)}: {error}", hint) from None
        return f"added the board {format_address(address)}"

    async def search(self, text: str = "") -> FoundOffers:
        """The offers of partners, and a sample of those on each board, that meet a requirement."""
        self._people.require(Right.SUBMIT)
        try:
            requirement = parse_search(text)
        except ValueError as error:
            raise PeerError(f"the requirement is invalid: {error}") from None
        if not self._contacts.has_sources:
            raise PeerError("this mesh has no partner and no board", "see: meshwit exchange --help")
        found: dict[PeerId, FoundOffer] = {}
        errors: dict[PeerId, str] = {}
        parties: set[str] = set()

        async def examine(search: LenderSearch, posting: Posting) -> None:
            offer, device, party = posting.offer, posting.record.owner, posting.party
            if offer is None and (contact := await search.link_to(posting)):
                offer = contact.offer
            if offer is not None:
                parties.add(party)
            if offer is not None and matches(offer, requirement):
                found[device] = FoundOffer(
                    self._settings.name_of(party), party in self._settings.partners, device, offer
                )

        async def ask(search: LenderSearch) -> None:
            try:
                async with asyncio.timeout(WAIT_S):
                    await asyncio.gather(*(examine(search, each) for each in await search.find(text)))
            except (LinkError, TimeoutError) as error:
                errors[search.board.id] = f"{search.board.name}: {str(error) or 'not all lenders answered'}"

        with self._contacts.visit_boards():
            await asyncio.gather(*map(ask, self._places.searches.values()))
        offers = sorted(found.values(), key=lambda offer: (not offer.partner, offer.name, offer.device))
        return FoundOffers(
            offers, [text for board, text in errors.items() if self._contacts.depends_on(board, parties)]
        )

    async def host(self, limits: BoardLimits | None) -> HostedBoard | None:
        """Open a public board on this device, or close it. Returns the board that it hosts now."""
        await self._access.wait_for_mapping()
        async with self._change_settings(None):
            self._settings.set_hosting(limits)
        return self._hosted_board()

    def _hosted_board(self) -> HostedBoard | None:
        board = self._places.hosted
        if board.limits is None:
            return None
        return HostedBoard(
            public=self._settings.hosting is not None,
            addresses=list(map(format_address, self._access.own_addresses())),
            limits=board.limits,
            devices=len(board.table.networks),
            offers=len(board.table.current(time.time())),
            circuits=board.relay.circuit_count,
            relayed_bytes=board.relay.budget.relayed_bytes,
        )
