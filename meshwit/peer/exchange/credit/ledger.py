"""Keep the accounts with outsiders, and add them up by party. Core.

A **receipt** states the running total of one borrowing device with one lending device. Each replaces the one before,
so a repeated or lost receipt changes nothing. The borrower signs first, and the lender countersigns.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from meshwit.model.ids import PeerId, peer_id
from meshwit.model.outsiders import Outsider, outsider_id
from meshwit.model.signed_records import Signer, Verifier

ACCOUNTS_MAX: Final = 512
"""A device keeps this many accounts in each direction. A further account replaces the least significant one."""
GRACE_S: Final = 3600.0
"""Added to what a party has used, so that a moment of help does not outrank a long record."""
ITEMS_MAX, SECONDS_MAX = 2**53, 1e12
_STANDING_STEPS: Final = 100
_LABEL: Final = b"meshwit receipt 1\0"
_Id = Annotated[str, msgspec.Meta(max_length=128)]
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=SECONDS_MAX)]
_Signature = Annotated[bytes, msgspec.Meta(max_length=96)]


class Statement(msgspec.Struct, frozen=True, array_like=True):
    """The work that one device has accepted from another. Devices are named by `outsider_id`."""

    lender: _Id
    lender_party: _Id
    borrower: _Id
    borrower_party: _Id
    items: Annotated[int, msgspec.Meta(ge=0, le=ITEMS_MAX)] = 0
    weighted_s: _Seconds = 0.0

    @property
    def sides(self) -> Statement:
        """The statement without amounts, which identifies its account."""
        return replace(self, items=0, weighted_s=0.0)

    def covers(self, other: Statement) -> bool:
        """True if it includes all the work of another one."""
        return self.items >= other.items and self.weighted_s >= other.weighted_s


class Receipt(msgspec.Struct, frozen=True, array_like=True):
    """A statement with each side's public key and signature, joined."""

    statement: Statement
    by_borrower: _Signature = b""
    by_lender: _Signature = b""


class CreditAccount(msgspec.Struct, frozen=True):
    """One device's dealings with one outsider, in one direction.

    Attributes:
        counted: the device's own count: what it has accepted as a borrower, or metered as a lender.
        receipt: the latest with both signatures.
    """

    counted: Statement
    receipt: Receipt | None = None

    @property
    def signed(self) -> Statement:
        """What both sides have signed."""
        return self.receipt.statement if self.receipt else self.counted.sides


@dataclass(slots=True)
class PartyTotals:
    """The sums of all accounts with a party. Metered and accepted work needs no receipt."""

    lent_s: float = 0.0
    lent_items: int = 0
    metered_s: float = 0.0
    borrowed_s: float = 0.0
    borrowed_items: int = 0
    accepted_items: int = 0

    @property
    def standing(self) -> int:
        """Help given per help taken; 0 if it never helped. Withholding receipts does not raise it."""
        return math.ceil(_STANDING_STEPS * self.borrowed_s / (max(self.lent_s, self.metered_s) + GRACE_S))


class CreditLedger:
    """The accounts of all devices of a mesh, each in a numbered slot of its device.

    Args:
        party: returns this mesh's, which can change.
        counts: true for the devices whose accounts count.

    Attributes:
        unsaved: this device's changed accounts by slot; the caller empties it.
    """

    def __init__(
        self, signer: Signer, verify: Verifier, party: Callable[[], str], counts: Callable[[PeerId], bool]
    ) -> None:
        self.unsaved: dict[int, CreditAccount] = {}
        self._signer = signer
        self._verify = verify
        self._party = party
        self._counts = counts
        self._me = peer_id(signer.public_key)
        self._accounts: dict[tuple[PeerId, int], CreditAccount] = {}
        self._by_party: dict[str, dict[Statement, tuple[PeerId, int]]] = {}

    def load(self, device: PeerId, slot: int, account: CreditAccount) -> None:
        """Take a stored account of a device, unless it is invalid."""
        counted = account.counted
        own = counted.lender if _is_lent(slot) else counted.borrower
        if not 0 <= slot < 2 * ACCOUNTS_MAX or own != outsider_id(device):
            return
        if account.receipt is None or (account.signed.sides == counted.sides and self._is_complete(account.receipt)):
            self._put(device, slot, account)

    def parties(self) -> Iterable[str]:
        """All parties with an account."""
        return self._by_party

    def totals(self, party: str) -> PartyTotals:
        """The sums for a party over the whole mesh."""
        totals = PartyTotals()
        for device, slot in self._by_party.get(party, {}).values():
            account = self._accounts[device, slot]
            if device != self._me and not self._counts(device):
                continue
            if _is_lent(slot):
                totals.lent_s += account.signed.weighted_s
                totals.lent_items += account.signed.items
                totals.metered_s += account.counted.weighted_s
            else:
                totals.borrowed_s += account.signed.weighted_s
                totals.borrowed_items += account.signed.items
                totals.accepted_items += account.counted.items
        return totals

    def count(self, other: Outsider, items: int, weighted_s: float, *, lent: bool) -> None:
        """Add work that this device has metered for a borrower, or accepted from a lender."""
        slot, account = self._find(other, lent=lent)
        items = min(ITEMS_MAX, account.counted.items + max(0, items))
        weighted_s = min(SECONDS_MAX, account.counted.weighted_s + max(0.0, weighted_s))
        account = replace(account, counted=replace(account.counted, items=items, weighted_s=weighted_s))
        self._save(self._free_slot(lent=lent) if slot is None else slot, account)

    def proposal(self, lender: Outsider) -> Receipt | None:
        """The receipt that a lender has yet to countersign, if any."""
        _, account = self._find(lender, lent=False)
        return None if account.signed.covers(account.counted) else Receipt(account.counted, self._sign(account.counted))

    def receive(self, sender: Outsider, receipt: Receipt) -> Receipt | None:
        """Take a borrower's proposal and return the latest receipt, or take a lender's countersignature."""
        stated, is_proposal = receipt.statement, not receipt.by_lender
        slot, account = self._find(sender, lent=is_proposal)
        if slot is None or stated.sides != account.counted.sides:
            return None
        if stated.covers(account.signed) and stated != account.signed:
            receipt = replace(receipt, by_lender=self._sign(stated)) if is_proposal else receipt
            if not self._is_complete(receipt):
                return None
            has_lost_count = not is_proposal and not account.counted.covers(stated)  # as after a crash
            account = CreditAccount(stated if has_lost_count else account.counted, receipt)
            self._save(slot, account)
        return account.receipt if is_proposal else None

    def _find(self, other: Outsider, *, lent: bool) -> tuple[int | None, CreditAccount]:
        ours, theirs = (outsider_id(self._me), self._party()), (other.id, other.party)
        sides = Statement(*ours, *theirs) if lent else Statement(*theirs, *ours)
        place = self._by_party.get(other.party, {}).get(sides)
        return (None, CreditAccount(sides)) if place is None else (place[1], self._accounts[place])

    def _free_slot(self, *, lent: bool) -> int:
        def significance(slot: int) -> tuple[bool, float]:
            """Strangers cannot displace the record of what a helper has used."""
            if (account := self._accounts.get((self._me, slot))) is None:
                return False, -1.0
            return has_helped(_other_party(slot, account)), account.counted.weighted_s

        has_helped = cache(lambda party: self.totals(party).borrowed_s > 0)
        return min(range(lent, 2 * ACCOUNTS_MAX, 2), key=significance)

    def _save(self, slot: int, account: CreditAccount) -> None:
        self.unsaved[slot] = account
        self._put(self._me, slot, account)

    def _put(self, device: PeerId, slot: int, account: CreditAccount) -> None:
        if (old := self._accounts.get((device, slot))) is not None:
            places = self._by_party.get(party := _other_party(slot, old), {})
            if places.get(old.counted.sides) == (device, slot):
                del places[old.counted.sides]
            if not places:
                self._by_party.pop(party, None)
        self._accounts[device, slot] = account
        self._by_party.setdefault(_other_party(slot, account), {})[account.counted.sides] = device, slot

    def _sign(self, statement: Statement) -> bytes:
        return self._signer.public_key + self._signer.sign(_LABEL + msgspec.msgpack.encode(statement))

    def _is_complete(self, receipt: Receipt) -> bool:
        stated = receipt.statement
        message = _LABEL + msgspec.msgpack.encode(stated)
        return all(
            outsider_id(peer_id(signed[:32])) == device and self._verify(signed[:32], message, signed[32:])
            for device, signed in ((stated.borrower, receipt.by_borrower), (stated.lender, receipt.by_lender))
        )


def _is_lent(slot: int) -> bool:
    return slot % 2 == 1


def _other_party(slot: int, account: CreditAccount) -> str:
    return account.counted.borrower_party if _is_lent(slot) else account.counted.lender_party
