"""Get receipts signed over the links to outsiders, and store the accounts on the bulletin. Shell."""

import logging
import time
from typing import Final

import msgspec

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.model.lending import CreditBalance
from meshwit.model.outsiders import Outsider
from meshwit.model.signed_records import Record, Signer
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.credit.ledger import CreditAccount, CreditLedger, Receipt
from meshwit.peer.people.usage import KEEP_S
from meshwit.peer.policy.job_policy import JobPolicy
from meshwit.peer.policy.roles import Right
from meshwit.peer.timers.delayed_call import DelayedCall
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.link import Link
from meshwit.peer.trust.keys import verify

KIND: Final = "credit"
PROPOSE_EVERY_S: Final = 0.5
SAVE_EVERY_S: Final = 5.0
"""A crash loses at most this much of a device's own count."""

_log = logging.getLogger(__name__)


class Credit:
    """This mesh's credit with others. Create it before the first link."""

    def __init__(self, signer: Signer, replica: BulletinReplica, policy: JobPolicy, contacts: Contacts) -> None:
        self._ledger = CreditLedger(
            signer, verify, lambda: contacts.party, lambda device: policy.may(device, Right.LEND)
        )
        self._replica = replica
        self._policy = policy
        self._contacts = contacts
        self._links: dict[PeerId, tuple[Outsider, Link]] = {}
        self._proposing = DelayedCall(PROPOSE_EVERY_S, self._propose)
        self._saving = DelayedCall(SAVE_EVERY_S, self._save)
        replica.subscribe(KIND, self._load)
        contacts.on_link.append(self._on_link)
        contacts.on_unlink.append(self._on_unlink)
        contacts.on_frame(Channel.CREDIT, self._on_message)

    def acknowledge(self, lender: Outsider, items: int, weighted_s: float) -> None:
        """Credit a lender with accepted results. Without a link, the receipt is signed over the next one."""
        self._ledger.count(lender, items, weighted_s, lent=False)
        self._proposing.request()
        self._saving.request()

    def meter(self, borrower: str, party: str, weighted_s: float) -> None:
        """Count time that this device has lent."""
        self._ledger.count(Outsider(PeerId(borrower), party, ""), 0, weighted_s, lent=True)
        self._saving.request()

    def items_from(self, party: str) -> int:
        """The number of results that this mesh has accepted from a party."""
        return self._ledger.totals(party).accepted_items

    def standing(self, party: str) -> int:
        """See `PartyTotals`."""
        return self._ledger.totals(party).standing

    def balances(self) -> list[CreditBalance]:
        """The hours lent to and borrowed from each other mesh, the largest first. A guest sees none."""
        parties = self._ledger.parties() if self._policy.may(self._replica.me, Right.SEE_ALL) else ()
        balances = [
            CreditBalance(
                party=party,
                name=self._contacts.name_of(party),
                lent_hours=totals.lent_s / 3600,
                borrowed_hours=totals.borrowed_s / 3600,
                balance_hours=(totals.lent_s - totals.borrowed_s) / 3600,
                metered_hours=totals.metered_s / 3600,
                lent_items=totals.lent_items,
                borrowed_items=totals.borrowed_items,
            )
            for party, totals in zip(parties, map(self._ledger.totals, parties), strict=True)
        ]
        return sorted(balances, key=lambda each: (-each.lent_hours - each.borrowed_hours, each.party))

    def close(self) -> None:
        """Publish what is unsaved."""
        self._proposing.close()
        self._saving.close()
        self._save()

    def _on_link(self, outsider: Outsider, link: Link) -> None:
        self._links[outsider.id] = outsider, link
        self._proposing.request()

    def _on_unlink(self, outsider: Outsider) -> None:
        self._links.pop(outsider.id, None)

    def _propose(self) -> None:
        for lender, link in self._links.values():
            if (receipt := self._ledger.proposal(lender)) is not None:
                link.send(Channel.CREDIT, msgspec.msgpack.encode(receipt))
                self._proposing.request()  # until it is countersigned

    def _on_message(self, sender: Outsider, payload: Buffer) -> None:
        try:
            receipt = msgspec.msgpack.decode(payload, type=Receipt)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        if (reply := self._ledger.receive(sender, receipt)) and sender.id in self._links:
            self._links[sender.id][1].send(Channel.CREDIT, msgspec.msgpack.encode(reply))
        self._saving.request()

    def _load(self, records: list[Record]) -> None:
        for record in records:
            slot = record.topic.partition(":")[2]
            if slot.isdecimal() and (account := payload_of(record, CreditAccount)) is not None:
                self._ledger.load(record.owner, int(slot), account)

    def _save(self) -> None:
        while self._ledger.unsaved:
            slot, account = self._ledger.unsaved.popitem()
            try:
                self._replica.publish(f"{KIND}:{slot}", account, time.time(), time.time() + KEEP_S)
            except ValueError as error:
                _log.warning("credit is not recorded: %s", error)
