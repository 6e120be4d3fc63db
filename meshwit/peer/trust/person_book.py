"""Judges whose device each member is, from the claims of `persons` and what this device has seen.

A claim counts if its signatures hold and no device that vouched in it is expelled. An expelled device could sign new
vouchers for ever, and date them back. So those that it signed count only for devices that were known here before its
expulsion, or came through one that was: innocent devices stay, and it can vouch for no more. The same holds for devices
that the person gave up, until one of its others vouches for them again. A new device of a person takes over what the
one that vouched for it knows. It cannot tell who was innocent before its time: its owner's word on a device counts.

A member whose clock is wrong, or who lies, can date an expulsion back, which parts devices of a person. Nobody can join
them by that. Pure; `now` is seconds since 1970.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from meshwit.ids import MeshId, PeerId, peer_id, short
from meshwit.peer.trust.keys import Entropy
from meshwit.peer.trust.persons import (
    KNOWN_MAX,
    LEFT_MAX,
    NOBODY,
    OFFERS_MAX,
    PersonClaim,
    PersonOffer,
    Voucher,
    accepted,
    claim_fault,
    new_person,
    vouch,
)
from meshwit.records import Signer, Verifier

CLAIMS_MAX: Final = 1024
"""Devices whose claims are remembered. Gossip knows fewer at a time."""


class PersonMemory(msgspec.Struct, frozen=True):
    """What a device remembers of persons, as stored on disk.

    Attributes:
        mesh: in another one it means nothing.
        own: the claim of this device.
        since: seconds since 1970 at which each device was first seen to belong to its person; 0 for devices that were
            taken over with the own claim.
        claims: of other devices, without their lists.
        changed_at: milliseconds since 1970 of the last change of the own person.
    """

    mesh: MeshId
    own: PersonClaim = NOBODY
    since: dict[PeerId, int] = {}
    claims: dict[PeerId, PersonClaim] = {}
    changed_at: int = 0


class PersonBook:
    """Whose device each member is, as this one judges.

    Args:
        signer: the key of this device.
        memory: from the last run.
        expelled: expelled peers with the times of their expulsion.
    """

    def __init__(self, signer: Signer, memory: PersonMemory, expelled: Mapping[PeerId, int], verify: Verifier) -> None:
        self.me = peer_id(signer.public_key)
        self.mesh = memory.mesh
        self._signer = signer
        self._verify = verify
        self._expelled = expelled
        self._own = memory.own if self._holds(self.me, memory.own) else NOBODY
        self._changed_at = memory.changed_at
        self._claims = {peer: claim for peer, claim in memory.claims.items() if self._holds(peer, claim)}
        self._since = dict(memory.since)

    # --- queries -----------------------------------------------------------------------------------------------------

    @property
    def own(self) -> PersonClaim:
        """The claim of this device, to be published."""
        known = sorted(peer for peer in self._claims if self.is_own(peer))
        offers = {peer: offer for peer, offer in self._own.offers.items() if peer not in known}
        return msgspec.structs.replace(self._own, known=tuple(known[:KNOWN_MAX]), offers=offers)

    @property
    def memory(self) -> PersonMemory:
        """What the next run needs."""
        claims = {peer: _without_lists(claim) for peer, claim in self._claims.items()}
        return PersonMemory(self.mesh, self.own, dict(self._since), claims, self._changed_at)

    def claim_of(self, peer: PeerId) -> PersonClaim:
        """The claim of a member if it counts; else that of nobody's device."""
        if peer == self.me:
            return self._own
        claim = self._claims.get(peer, NOBODY)
        return claim if self._counts(peer, claim) else NOBODY

    def stated_by(self, peer: PeerId) -> PersonClaim:
        """The claim of a member, also one of another person's that came through an expelled device."""
        claim = self._claims.get(peer, NOBODY)
        is_other = claim.person != self._own.person and peer not in self._expelled
        return claim if is_other else self.claim_of(peer)

    def is_own(self, peer: PeerId) -> bool:
        """True if a device is of the same person as this one."""
        return peer == self.me or bool(self._own.person and self.claim_of(peer).person == self._own.person)

    def knows_me(self, peer: PeerId) -> bool:
        """True if a device is of the same person as this one, and says the same of this one."""
        return peer == self.me or (self.is_own(peer) and self.me in self._claims[peer].known)

    def names(self) -> dict[PeerId, str]:
        """The name of the person of each device that is somebody's. Persons of one name have their ids, too, but for
        that of this device."""
        persons = {peer: claim for peer in (self.me, *self._claims) if (claim := self.claim_of(peer)).person}
        keys: dict[str, set[bytes]] = {}
        for claim in persons.values():
            keys.setdefault(claim.name.casefold(), set()).add(claim.person)
        return {
            peer: claim.name
            if claim.person == self._own.person or len(keys[claim.name.casefold()]) == 1
            else f"{claim.name} ({short(peer_id(claim.person))})"
            for peer, claim in persons.items()
        }

    def offers(self) -> dict[PeerId, PersonClaim]:
        """Devices that say that this one and they are one person's, with their claims. This one has not said so."""
        return {peer: claim for peer, claim in self._offers().items() if peer not in self._own.offers}

    # --- changes -----------------------------------------------------------------------------------------------------

    def learn(self, peer: PeerId, claim: PersonClaim | None, now: float) -> str:
        """Take the claim of a member. Returns the fault if it does not hold.

        Args:
            claim: None if the member withdrew it, as an older release does: the device belongs to its person still.
        """
        if peer == self.me:
            return ""
        before = self._claims.get(peer, NOBODY)
        claim = _without_lists(before) if claim is None else claim
        fault = claim_fault(claim, self.mesh, peer, self._verify)
        if fault:
            return fault
        if before.person != claim.person:
            if self.is_own(peer):
                self.give_up(peer, now)
            self._since.pop(peer, None)
        self._claims[peer] = claim
        if self.is_own(peer):
            self._note_left(claim.left)
            if self._own.vouchers and not self._counts(self.me, self._own):
                self.release(now)
        others = [each for each in self._claims if not self.is_own(each)]
        for each in others[: max(0, len(self._claims) - CLAIMS_MAX)]:
            del self._claims[each]
            self._since.pop(each, None)
        self._note(now)
        return ""

    def expel(self, expelled: Mapping[PeerId, int], now: float) -> None:
        """Take all expulsions that are in force now."""
        self._expelled = expelled
        self._note(now)

    def found(self, name: str, entropy: Entropy, now: float) -> None:
        """Make this device the first of a new person."""
        self._become(new_person(self._signer, self.mesh, name, entropy, now), now)

    def accept(self, claim: PersonClaim, offer: PersonOffer, now: float) -> str:
        """Make this device one of another's person, which vouched for it. Returns the fault if it did not."""
        own = accepted(claim, self._signer.public_key, offer)
        fault = claim_fault(own, self.mesh, self.me, self._verify)
        if not fault:
            self._become(own, now)
        return fault

    def offer(self, device: PeerId, now: float) -> None:
        """Say that another device and this one are one person's. One of them follows once the other says so, too.

        Raises:
            ValueError: this device cannot vouch for others.
        """
        offer = vouch(self._signer, self.mesh, self._own, device, now) if self._own.person else PersonOffer()
        latest = list((self.own.offers | {device: offer}).items())[-OFFERS_MAX:]
        self._own = msgspec.structs.replace(self._own, offers=dict(latest))

    def agree(self, now: float) -> None:
        """Follow a device to its person if both sides have said that they are one person's.

        The device that knows fewer others of its person follows: one that is nobody's, or alone. What it has said of a
        device holds for that one's person, also for devices that it vouched for while it is away.
        """
        self._own = self.own  # without offers that were taken up
        persons = {self.claim_of(each).person for each in self._own.offers}
        for peer, claim in self._offers().items():
            is_alike = claim.person in persons or not self._own.offers.keys().isdisjoint(claim.devices)
            is_meant = peer in self._own.offers or (is_alike and self._counts(peer, claim))
            follows = claim.person and is_meant and _weight(self._own) < _weight(claim)
            if follows and not self.accept(claim, claim.offers[self.me], now):
                return

    def release(self, now: float) -> None:
        """Make this device nobody's."""
        self._become(NOBODY, now)

    def give_up(self, device: PeerId, now: float) -> None:
        """Make another device of this one's person nobody's."""
        self._note_left({device: self._left_at(self.claim_of(device), now)})

    # --- inside ------------------------------------------------------------------------------------------------------

    def _become(self, own: PersonClaim, now: float) -> None:
        self._own = own
        self._changed_at = int(now * 1000)
        self._since |= dict.fromkeys(own.known, 0)
        self._note(now)

    def _offers(self) -> dict[PeerId, PersonClaim]:
        claims = {peer: self.stated_by(peer) for peer in self._claims if not self.is_own(peer)}
        return {peer: claim for peer, claim in claims.items() if self.me in claim.offers}

    def _note(self, now: float) -> None:
        """Remember since when the claims that count do so."""
        for peer, claim in self._claims.items():
            if claim.person and peer not in self._since and self._counts(peer, claim):
                self._since[peer] = int(now)

    def _holds(self, peer: PeerId, claim: PersonClaim) -> bool:
        return not claim_fault(claim, self.mesh, peer, self._verify)

    def _counts(self, peer: PeerId, claim: PersonClaim) -> bool:
        """True if no device that vouched in a claim was expelled, or one behind it was known before that."""
        return peer not in self._expelled and all(
            any(self._was_known(later, claim.person, ended) for later in claim.devices[index + 1 :])
            for index, voucher in enumerate(claim.vouchers)
            if (ended := self._ended(voucher, claim.person)) is not None
        )

    def _ended(self, voucher: Voucher, person: bytes) -> int | None:
        """The time at which a device was expelled, or its person gave it up after that voucher; None if it was not."""
        device = peer_id(voucher.key)
        left = self._own.left.get(device, -1) if person == self._own.person else -1
        return self._expelled.get(device, left if left >= voucher.at else None)

    def _left_at(self, claim: PersonClaim, now: float) -> int:
        """A time at which a device leaves that is not before its voucher, whose signer's clock may be fast."""
        return max(int(now), *(each.at for each in claim.vouchers[-1:]), 0)

    def _note_left(self, left: Mapping[PeerId, int]) -> None:
        news = {device: at for device, at in left.items() if at > self._own.left.get(device, -1)}
        if news:
            latest = sorted((self._own.left | news).items(), key=lambda each: each[1])[-LEFT_MAX:]
            self._own = msgspec.structs.replace(self._own, left=dict(latest))

    def _was_known(self, peer: PeerId, person: bytes, before: int) -> bool:
        """True if a device was known to belong to that person before that time."""
        if peer == self.me:
            return self._own.person == person
        claim = self._claims.get(peer, self._own)
        return claim.person == person and peer in self._since and self._since[peer] <= before


def _weight(claim: PersonClaim) -> tuple[int, bytes]:
    return len(claim.known), claim.person


def _without_lists(claim: PersonClaim) -> PersonClaim:
    return msgspec.structs.replace(claim, known=(), offers={}, left={})
