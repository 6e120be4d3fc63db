"""Determine each member's owner from the claims in `ownership_claims` and local observations.

A claim is valid if its signatures verify and no vouching device is expelled. An expelled device could keep signing
backdated vouchers, so its vouchers count only for devices known here before the expulsion, or added through such a
device: innocent devices remain, and it cannot add more. The same applies to devices the owner released, until
another of the owner's devices vouches for them again. A new device inherits the knowledge of the one that vouched
for it. It cannot tell who was innocent earlier, so it trusts its owner's word.

A member that lies or has a wrong clock can backdate an expulsion. That can split an owner's devices, but never add
one. Pure; `now` is seconds since 1970.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, peer_id, short_id
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.trust.keys import Entropy
from meshwit.peer.trust.ownership_claims import (
    KNOWN_MAX,
    LEFT_MAX,
    LISTED_MIN,
    NOBODY,
    OFFERS_MAX,
    PersonClaim,
    PersonOffer,
    Voucher,
    accept_voucher,
    claim_error,
    new_person,
    vouch,
)

CLAIMS_MAX: Final = 1024
"""Devices whose claims are remembered. Gossip knows fewer at a time."""


class PersonMemory(msgspec.Struct, frozen=True):
    """A device's persisted ownership state.

    Attributes:
        mesh: the only mesh in which it is valid.
        own: this device's claim.
        since: when each device was first seen with its owner, in seconds since 1970; 0 for devices inherited
            with this device's claim.
        claims: other devices' claims, without their lists.
        changed_at: when this device's owner last changed, in milliseconds since 1970.
    """

    mesh: MeshId
    own: PersonClaim = NOBODY
    since: dict[PeerId, int] = {}
    claims: dict[PeerId, PersonClaim] = {}
    changed_at: int = 0


class PersonBook:
    """This device's view of who owns each member.

    Args:
        signer: this device's key.
        memory: state from the last run.
        expelled: expelled peers and their expulsion times.
    """

    def __init__(self, signer: Signer, memory: PersonMemory, expelled: Mapping[PeerId, int], verify: Verifier) -> None:
        self.me = peer_id(signer.public_key)
        self.mesh = memory.mesh
        self._signer = signer
        self._verify = verify
        self._expelled = expelled
        self._own = memory.own if self._is_valid(self.me, memory.own) else NOBODY
        self._changed_at = memory.changed_at
        self._claims = {peer: claim for peer, claim in memory.claims.items() if self._is_valid(peer, claim)}
        self._since = dict(memory.since)

    # --- queries -----------------------------------------------------------------------------------------------------

    @property
    def own(self) -> PersonClaim:
        """The claim of this device, to be published."""
        known = self.list_own()  # a leader that has just linked comes last
        offers = {peer: offer for peer, offer in self._own.offers.items() if peer not in known}
        return msgspec.structs.replace(self._own, known=tuple(sorted(known[-KNOWN_MAX:])), offers=offers)

    @property
    def memory(self) -> PersonMemory:
        """The state to save for the next run."""
        claims = {peer: _without_lists(claim) for peer, claim in self._claims.items()}
        return PersonMemory(self.mesh, self.own, dict(self._since), claims, self._changed_at)

    def claim_of(self, peer: PeerId) -> PersonClaim:
        """A member's claim if valid; otherwise that of an unowned device."""
        if peer == self.me:
            return self._own
        claim = self._claims.get(peer, NOBODY)
        return claim if self._is_valid_claim(peer, claim) else NOBODY

    def stated_by(self, peer: PeerId) -> PersonClaim:
        """A member's claim, including another owner's claim that passes through an expelled device."""
        claim = self._claims.get(peer, NOBODY)
        is_other = claim.person != self._own.person and peer not in self._expelled
        return claim if is_other else self.claim_of(peer)

    def is_own(self, peer: PeerId) -> bool:
        """True if a device has the same owner as this one."""
        return peer == self.me or bool(self._own.person and self.claim_of(peer).person == self._own.person)

    def recognizes_owner(self, peer: PeerId) -> bool:
        """True if a device has the same owner as this one and acknowledges it."""
        if peer == self.me or not self.is_own(peer):
            return peer == self.me
        return _is_abridged(self._claims[peer]) or self.me in self._claims[peer].known

    def list_own(self) -> list[PeerId]:
        """The owner's other devices."""
        claiming = [peer for peer, claim in self._claims.items() if claim.person and claim.person == self._own.person]
        return list(filter(self.is_own, claiming)) if self._expelled or self._own.left else claiming

    def renew(self, published: PersonClaim) -> PersonClaim:
        """The claim to publish, which is the `published` one if that is still sufficient."""
        claim = self.own
        is_sufficient = (
            _is_abridged(published)
            and msgspec.structs.replace(claim, known=published.known) == published
            and all(peer not in self._claims or self.is_own(peer) for peer in published.known)
        )
        return published if is_sufficient else claim

    def names(self) -> dict[PeerId, str]:
        """The owner's name for each owned device. Duplicate names include the owner's id, except for this device's
        owner."""
        persons = {peer: claim for peer in (self.me, *self._claims) if (claim := self.claim_of(peer)).person}
        keys: dict[str, set[bytes]] = {}
        for claim in persons.values():
            keys.setdefault(claim.name.casefold(), set()).add(claim.person)
        return {
            peer: claim.name
            if claim.person == self._own.person or len(keys[claim.name.casefold()]) == 1
            else f"{claim.name} ({short_id(peer_id(claim.person))})"
            for peer, claim in persons.items()
        }

    def offers(self) -> dict[PeerId, PersonClaim]:
        """Devices that claim the same owner as this one, not yet confirmed here, with their claims."""
        return {peer: claim for peer, claim in self._offers().items() if peer not in self._own.offers}

    # --- changes -----------------------------------------------------------------------------------------------------

    def learn(self, peer: PeerId, claim: PersonClaim | None, now: float) -> str:
        """Record a member's claim. Return the error if it is invalid.

        Args:
            claim: None if the member withdrew it; the device keeps its owner.
        """
        if peer == self.me:
            return ""
        before = self._claims.get(peer, NOBODY)
        claim = _without_lists(before) if claim is None else claim
        is_verified = _without_lists(claim) == _without_lists(before)
        if not is_verified and (fault := claim_error(claim, self.mesh, peer, self._verify)):
            return fault
        if before.person != claim.person:
            if self.is_own(peer):
                self.give_up(peer, now)
            self._since.pop(peer, None)
        self._claims[peer] = claim
        if self.is_own(peer):
            self._note_left(claim.left)
            if self._own.vouchers and not self._is_valid_claim(self.me, self._own):
                self.release(now)
        others = [each for each in self._claims if not self.is_own(each)] if len(self._claims) > CLAIMS_MAX else []
        for device in others[: max(0, len(self._claims) - CLAIMS_MAX)]:
            del self._claims[device]
            self._since.pop(device, None)
        self._note(now)
        return ""

    def forget(self, peer: PeerId) -> None:
        """Drop a device that will never return, so that it takes no room among the owner's."""
        self._claims.pop(peer, None)
        self._since.pop(peer, None)

    def expel(self, expelled: Mapping[PeerId, int], now: float) -> None:
        """Set the expulsions currently in force."""
        self._expelled = expelled
        self._note(now)

    def found(self, name: str, entropy: Entropy, now: float) -> None:
        """Create an owner identity with this as its first device."""
        self._become(new_person(self._signer, self.mesh, name, entropy, now), now)

    def accept(self, claim: PersonClaim, offer: PersonOffer, now: float) -> str:
        """Adopt the owner of a device that vouched for this one. Return the error if it did not."""
        own = accept_voucher(claim, self._signer.public_key, offer)
        fault = claim_error(own, self.mesh, self.me, self._verify)
        if not fault:
            self._become(own, now)
        return fault

    def offer(self, device: PeerId, now: float) -> None:
        """Declare that another device has the same owner. Once both agree, one adopts the other's owner.

        Raises:
            ValueError: this device cannot vouch for others.
        """
        offer = vouch(self._signer, self.mesh, self._own, device, now) if self._own.person else PersonOffer()
        latest = list((self.own.offers | {device: offer}).items())[-OFFERS_MAX:]
        self._own = msgspec.structs.replace(self._own, offers=dict(latest))

    def agree(self, now: float) -> None:
        """Adopt another device's owner once both have declared the same owner.

        The device that knows fewer of its owner's devices switches: one that is unowned or alone. Its declaration
        covers the other's owner, including devices the other vouched for, even while the other is offline.
        """
        self._own = self.own  # without offers that were taken up
        persons = {self.claim_of(each).person for each in self._own.offers}
        for peer, claim in self._offers().items():
            is_alike = claim.person in persons or not self._own.offers.keys().isdisjoint(claim.devices)
            is_meant = peer in self._own.offers or (is_alike and self._is_valid_claim(peer, claim))
            follows = claim.person and is_meant and _weight(self._own) < _weight(claim)
            if follows and not self.accept(claim, claim.offers[self.me], now):
                return

    def release(self, now: float) -> None:
        """Mark this device as unowned."""
        self._become(NOBODY, now)

    def give_up(self, device: PeerId, now: float) -> None:
        """Mark another of the owner's devices as unowned."""
        self._note_left({device: self._left_at(self.claim_of(device), now)})

    # --- inside ------------------------------------------------------------------------------------------------------

    def _become(self, own: PersonClaim, now: float) -> None:
        self._own = own
        self._changed_at = int(now * 1000)
        self._since |= dict.fromkeys(own.known, 0)
        self._note(now)

    def _offers(self) -> dict[PeerId, PersonClaim]:
        offering = [peer for peer, claim in self._claims.items() if self.me in claim.offers]
        claims = {peer: self.stated_by(peer) for peer in offering if not self.is_own(peer)}
        return {peer: claim for peer, claim in claims.items() if self.me in claim.offers}

    def _note(self, now: float) -> None:
        """Record when each claim became valid."""
        for peer, claim in self._claims.items():
            if claim.person and peer not in self._since and self._is_valid_claim(peer, claim):
                self._since[peer] = int(now)

    def _is_valid(self, peer: PeerId, claim: PersonClaim) -> bool:
        return not claim_error(claim, self.mesh, peer, self._verify)

    def _is_valid_claim(self, peer: PeerId, claim: PersonClaim) -> bool:
        """True if no vouching device in a claim was expelled, or a later device in it was known before the
        expulsion."""
        if not self._expelled and not self._own.left:
            return True
        return peer not in self._expelled and all(
            any(self._was_known(later, claim.person, ended) for later in claim.devices[index + 1 :])
            for index, voucher in enumerate(claim.vouchers)
            if (ended := self._ended_at(voucher, claim.person)) is not None
        )

    def _ended_at(self, voucher: Voucher, person: bytes) -> int | None:
        """When a device was expelled, or released by its owner after that voucher; None if neither."""
        device = peer_id(voucher.key)
        left = self._own.left.get(device, -1) if person == self._own.person else -1
        return self._expelled.get(device, left if left >= voucher.at else None)

    def _left_at(self, claim: PersonClaim, now: float) -> int:
        """A release time no earlier than the device's voucher, whose signer's clock may be fast."""
        return max(int(now), *(each.at for each in claim.vouchers[-1:]), 0)

    def _note_left(self, left: Mapping[PeerId, int]) -> None:
        news = {device: at for device, at in left.items() if at > self._own.left.get(device, -1)}
        if news:
            latest = sorted((self._own.left | news).items(), key=lambda each: each[1])[-LEFT_MAX:]
            self._own = msgspec.structs.replace(self._own, left=dict(latest))

    def _was_known(self, peer: PeerId, person: bytes, before: int) -> bool:
        """True if a device was known to have that owner before that time."""
        if peer == self.me:
            return self._own.person == person
        claim = self._claims.get(peer, self._own)
        return claim.person == person and peer in self._since and self._since[peer] <= before


def _is_abridged(claim: PersonClaim) -> bool:
    return len(claim.known) >= LISTED_MIN


def _weight(claim: PersonClaim) -> tuple[int, bytes]:
    return len(claim.known), claim.person


def _without_lists(claim: PersonClaim) -> PersonClaim:
    return msgspec.structs.replace(claim, known=(), offers={}, left={})
