"""Decide which outsiders this device is linked to, and present them to lending and borrowing. Shell.

A device connects to boards only while it lends, borrows, pairs or searches. Strangers are accepted only through boards
that the mesh has added, and become lenders only if this device's own search picks them.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.model.outsiders import WORK_KINDS, LendingOffer, Outsider, WorkKind
from meshwit.model.signed_records import Signer
from meshwit.peer.exchange.board.messages import ENTRANCE
from meshwit.peer.exchange.board.offers import is_well_formed
from meshwit.peer.exchange.contact.board_connections import MeetingPlaces
from meshwit.peer.exchange.contact.outside_links import (
    REALM,
    ContactMessage,
    ContactStatus,
    LinkedOutsider,
    OutsideLinks,
    PairReply,
    PairRequest,
)
from meshwit.peer.exchange.contact.pairing_tokens import PairingToken
from meshwit.peer.exchange.contact.settings import NAME_CHARS, BoardAddress, ExchangeSettings, PartyBlock
from meshwit.peer.exchange.identity import PartyAuthority, PartyProof, make_proof
from meshwit.peer.transport.host_limits import choose_eviction
from meshwit.peer.transport.links import Link, Links
from meshwit.peer.transport.nat.traversal import Spawn
from meshwit.peer.trust.keys import DeviceKey

LINGER_S: Final = 30.0
"""How long an unused link stays up, for receipts and the next job."""
LINKS_MAX: Final = 64
"""Links in each direction to one partner, or to the strangers of one board."""
_REVIEW_S: Final = 1.0


class Contacts:
    """This device's outsiders. All ids are those of `Outsider`; `Link.peer` is not one.

    Attributes:
        lenders: the linked lenders with their current offers, which may have no slots.
        on_lenders: called when `lenders` has changed.
        on_pair: called with each request to use a pairing token.
        pairing: the token that this device is using now.
    """

    def __init__(self, signer: Signer, port: Links, settings: ExchangeSettings, spawn: Spawn) -> None:
        self.lenders: dict[PeerId, tuple[Outsider, LendingOffer]] = {}
        self.on_link: list[Callable[[Outsider, Link], None]] = []
        self.on_unlink: list[Callable[[Outsider], None]] = []
        self.on_lenders: list[Callable[[], None]] = []
        self.on_pair: Callable[[LinkedOutsider, PairRequest], None] = lambda contact, request: None
        self.pairing: PairingToken | None = None
        self.settings = settings
        self.is_blocked, self.name_of = settings.is_blocked, settings.name_of
        self.links = OutsideLinks(port, PartyAuthority(signer, REALM, self.proof, self._admits), self.name_of, spawn)
        self.links.on_up, self.links.on_down, self.links.on_message = self._link_up, self._link_down, self._receive
        self.on_frame = self.links.on_frame
        self.places = MeetingPlaces(
            port, PartyAuthority(signer, ENTRANCE, self.proof, None), self.links, settings, spawn
        )
        self.places.wanted, self.places.choose = lambda: self._sought, self._choose
        self._signer = signer
        self._loop = asyncio.get_running_loop()
        self._offer: LendingOffer | None = None
        self._sought = ""
        self._is_public = self._is_closed = False
        self._visits: list[Sequence[BoardAddress]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._linked_as = self.party
        self._token_count = 0
        settings.on_change.append(self.apply_settings)

    @property
    def party_key(self) -> DeviceKey | None:
        """Signs for this mesh; its id is `party`. It exists whenever an outsider is linked."""
        return self.settings.key

    @property
    def party(self) -> str:
        """This mesh's id among outsiders; empty until it pairs or adds a board."""
        return self.party_key.id if self.party_key else ""

    @property
    def has_sources(self) -> bool:
        """True if the mesh has a partner or a board."""
        return bool(self.settings.partners or self.settings.boards)

    def is_partner(self, party: str) -> bool:
        """True if the mesh has paired with a party."""
        return party in self.settings.partners

    def depends_on(self, board: PeerId, found: Collection[str]) -> bool:
        """False for a partner's own board if the partner is among the parties that were `found` elsewhere."""
        partners = self.settings.partners.items()
        hosts = [party for party, partner in partners if board in (address.id for address in partner.boards)]
        return board in self.settings.boards or any(party not in found for party in hosts)

    def proof(self) -> bytes:
        """This device's encoded `PartyProof`."""
        token = DeviceKey(self.pairing.seed) if self.pairing else None
        return make_proof(self.party_key, self._signer.public_key, token) if self.party_key else b""

    def offer(self, offer: LendingOffer | None, *, public: bool) -> None:
        """Lend to partners, and if `public` to anybody on the mesh's boards. None stops lending."""
        self._offer, self._is_public = offer, public
        self._review()

    def may_borrow(self, outsider: Outsider) -> bool:
        """True if the current offer applies to a linked outsider."""
        contact = self.links.linked.get(outsider.id)
        if contact is None or self._offer is None or not self._may_work(contact):
            return False
        return self._is_public or outsider.party in self.settings.partners

    def seek(self, wanted: bool, kinds: Collection[WorkKind] = ()) -> None:
        """Start or stop looking for lenders. If there are `kinds`, new strangers must offer one of them."""
        lends = " or ".join(f"lends.{kind}" for kind in sorted(set(kinds or WORK_KINDS)))
        requirement = f"slots > 0 and ({lends})" if wanted else ""
        if requirement != self._sought:
            self._sought = requirement
            self._review()
            self.places.search_soon()

    def path(self, outsider: PeerId) -> NetworkPath | None:
        """The measured path to a linked outsider."""
        if (contact := self.links.linked.get(outsider)) is None:
            return None
        monitor = self.links.paths.monitors[contact.link.peer]
        return NetworkPath(monitor.round_trip_s, monitor.bytes_per_s, monitor.patience_s + contact.link.backlog_s)

    def block(self, party: str, reason: str) -> None:
        """Block a party in the whole mesh. Its links here end before this returns."""
        self.settings.put("block", party[:NAME_CHARS], PartyBlock(one_line(reason, 200)))

    @contextmanager
    def visit_boards(self, more: Sequence[BoardAddress] = ()) -> Iterator[None]:
        """Use the mesh's boards, and some more, for a command."""
        self._visits.append(more)
        try:
            self._review()
            yield
        finally:
            self._visits.remove(more)
            self._review()

    def apply_settings(self) -> None:
        """Start, or follow a change of the settings."""
        if self._is_closed:
            return
        self._token_count = len(self.settings.tokens)
        if self._linked_as != self.party:
            self._linked_as = self.party
            self.places.use({})
            for contact in list(self.links.linked.values()):
                contact.link.close()
        self._review()
        self.places.update_hosted()
        self.places.search_soon()

    async def close(self) -> None:
        """End all links."""
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        await self.links.close()
        await self.places.hosted.close()

    # --- admission ---------------------------------------------------------------------------------------------------

    def _admits(self, proof: PartyProof) -> bool:
        if proof.party == self.party or self.is_blocked(proof.party):
            return False
        meets_strangers = bool(self._sought) or self._lends_publicly
        return meets_strangers or proof.party in self.settings.partners or self._is_pairing(proof)

    @property
    def _lends_publicly(self) -> bool:
        return self._is_public and self._offer is not None

    def _is_pairing(self, proof: PartyProof) -> bool:
        return bool(self.pairing and self.pairing.party == proof.party) or self.settings.token_of(proof) is not None

    def _may_work(self, contact: LinkedOutsider) -> bool:
        party, settings = contact.outsider.party, self.settings
        return not self.is_blocked(party) and (party in settings.partners or contact.link.relay in settings.boards)

    def _make_room(self, new: LinkedOutsider) -> bool:
        """False if a link exceeds the limit. Lenders without slots, and the network with the most calls, give way."""

        def share(contact: LinkedOutsider) -> tuple[bool, str | None]:
            party = contact.outsider.party
            return contact.link.outgoing, party if party in self.settings.partners else contact.link.relay

        rivals = [each for each in self.links.linked.values() if each is not new and share(each) == share(new)]
        if len(rivals) < LINKS_MAX:
            return True
        if new.link.outgoing:
            index = next((at for at, each in enumerate(rivals) if not (each.offer and each.offer.slots)), None)
        else:
            index = choose_eviction([str(each.origin) for each in rivals], str(new.origin))
        if index is not None:
            rivals[index].link.close("too many links")
        return index is not None

    # --- links -------------------------------------------------------------------------------------------------------

    def _link_up(self, contact: LinkedOutsider) -> None:
        is_expected = contact.link.outgoing or self._lends_publicly or contact.outsider.party in self.settings.partners
        if not self._make_room(contact):
            contact.link.close("too many links")
        elif is_expected and self._may_work(contact):
            contact.is_open = True
            for notify in self.on_link:
                notify(contact.outsider, contact.link)
        self._review_link(contact)

    def _link_down(self, contact: LinkedOutsider) -> None:
        self._update_lender(contact)
        if contact.is_chosen and contact.offer and contact.offer.slots:
            self.places.search_soon()
        for notify in self.on_unlink if contact.is_open else ():
            notify(contact.outsider)

    def _receive(self, contact: LinkedOutsider, message: ContactMessage) -> None:
        match message:
            case ContactStatus(offer=LendingOffer() as offer) if not is_well_formed(offer):
                contact.link.fail("a malformed offer")
            case ContactStatus():
                contact.status = message
                self._update_lender(contact)
            case PairRequest():
                self.on_pair(contact, message)
            case PairReply():
                contact.pair_reply = message

    def _choose(self, contact: LinkedOutsider) -> None:
        contact.is_chosen = contact.is_open
        self._review_link(contact)
        self._update_lender(contact)

    def _update_lender(self, contact: LinkedOutsider) -> None:
        outsider, before = contact.outsider, self.lenders.get(contact.outsider.id)
        if contact.is_chosen and contact.offer is not None and contact.link.ended is None:
            self.lenders[outsider.id] = outsider, contact.offer
        else:
            self.lenders.pop(outsider.id, None)
        if self.lenders.get(outsider.id) != before:
            for notify in self.on_lenders:
                notify()

    def _review_link(self, contact: LinkedOutsider) -> None:
        """End a link that is no longer allowed or used; otherwise send it what has changed."""
        outsider, now = contact.outsider, self._loop.time()
        status = ContactStatus(
            self._offer if self.may_borrow(outsider) else None, bool(self._sought) and contact.is_chosen
        )
        if (status.borrows and contact.offer) or (status.offer and contact.status and contact.status.borrows):
            contact.needed_at = now
        is_allowed = self._may_work(contact) if contact.is_open else self._is_pairing(contact.proof)
        if not is_allowed or outsider.name != self.name_of(outsider.party) or now - contact.needed_at > LINGER_S:
            contact.link.close()
        elif contact.is_open and status != contact.sent and contact.send(status):
            contact.sent = status

    def _review(self) -> None:
        if self._is_closed:
            return
        for contact in list(self.links.linked.values()):
            self._review_link(contact)
        is_active = self.party and (
            self._offer or self._sought or self._visits or self.links.linked or self._token_count
        )
        self.places.use(self.places.known(each for more in self._visits for each in more) if is_active else {})
        for board, search in self.places.searches.items():
            search.board.advertise(self._offer, public=self._is_public and board in self.settings.boards)
        if is_active and self._timer is None:
            self._timer = self._loop.call_later(_REVIEW_S, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if len(self.settings.tokens) != self._token_count:
            self.apply_settings()
        else:
            self._review()
