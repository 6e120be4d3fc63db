"""Publish, verify and save who owns this device and each member. Shell."""

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from meshwit.model.ids import PeerId, peer_id
from meshwit.peer.control.api import OfferView, PeerError
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.timers.delayed_call import DelayedCall
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.expulsions import expulsion_times
from meshwit.peer.trust.keys import verify
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.ownership_claims import LISTED_MIN, NOBODY, OFFERS_MAX, TOPIC, decode_claim, encode_claim, vouch
from meshwit.peer.trust.ownership_files import load_ownership, load_sibling_owners, save_ownership
from meshwit.peer.trust.ownership_table import PersonBook
from meshwit.system.home import account_name

GROWTH_S: Final = 0.5
"""Among many devices, the claims that arrive within this time are propagated together."""
OFFER_S: Final = 60.0
"""Time for a new device to accept, before another offer may take the place of its own."""
INVITED_S: Final = 600.0
SAVE_AFTER_S: Final = 1.0
"""Delay before a change is written: after a start the claims of all members arrive one by one."""


class PersonKeeper:
    """Tracks device ownership.

    Args:
        publish: announces a record of this peer: topic and payload.
        notify: shows an event to the user: kind and text.
        misbehaved: called with a member that broke the rules, and how.
        name_of: returns the name of a member.
        changed: called when a member starts or stops sharing this device's owner.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        publish: Callable[[str, bytes], None],
        notify: Callable[[str, str], None],
        misbehaved: Callable[[PeerId, str], None],
        name_of: Callable[[PeerId], str],
        changed: Callable[[PeerId], None],
    ) -> None:
        self._keeper = keeper
        self._publish = publish
        self._notify = notify
        self._misbehaved = misbehaved
        self._name_of = name_of
        self._on_change = changed
        self._memory = load_ownership(keeper.folder, keeper.mesh)
        self._book = PersonBook(keeper.signer, self._memory, expulsion_times(keeper.membership.expulsions), verify)
        self._published = NOBODY
        self._invited: dict[PeerId, tuple[PeerId, float]] = {}
        self._growth = DelayedCall(GROWTH_S, self._propagate_changes)
        self._retry = DelayedCall(OFFER_S, self._propagate_changes)
        self._own: dict[PeerId, bool] = {}
        """The owner's other devices, and whether each knows it."""
        self._offers: frozenset[PeerId] = frozenset()
        self._saving: asyncio.TimerHandle | None = None
        self._closed = False
        self.is_own = self._book.is_own
        self.recognizes_owner = self._book.recognizes_owner
        self.names = self._book.names
        self.on_owners: Callable[[], None] = lambda: None
        """Called when any device's owner may have changed."""

    def begin(self) -> None:
        """Announce whose device this is, once gossip has started."""
        self._keeper.on_change.append(self._membership_changed)
        self._follow_home()
        self._propagate_changes()

    def close(self) -> None:
        """Save pending changes and stop updating."""
        self._closed = True
        self._retry.close()
        self._growth.close()
        if self._saving is not None:
            self._save()

    def record_changed(self, owner: PeerId, topic: str, payload: bytes) -> None:
        """Take the claim of a member."""
        if topic != TOPIC or owner == self._book.me:
            return
        claim = decode_claim(payload) if payload else None
        before, was_own = self._book.claim_of(self._book.me), self.is_own(owner)
        fault = "malformed" if payload and claim is None else self._book.learn(owner, claim, time.time())
        if fault:
            self._misbehaved(owner, f"its ownership claim: {fault}")
        elif before.person and not self._book.own.person:
            self._notify("own", f"{self._name_of(owner)} says that this device is not {before.name}'s any more")
        elif claim is not None and claim.person != self._book.own.person:
            self._follow_home()
        elif (
            len(self._own) >= LISTED_MIN
            and self._book.claim_of(self._book.me) == before
            and self.is_own(owner) >= was_own
        ):
            self._growth.request()  # nobody has lost a right
            return
        self._propagate_changes()

    @property
    def undecided(self) -> bool:
        """True if this device has no owner and has not requested one."""
        return self._book.own == NOBODY

    # --- the owner ---------------------------------------------------------------------------------------------------

    def owners(self) -> dict[PeerId, tuple[str, str]]:
        """The id and name of each owned device's person."""
        return {device: (peer_id(self._book.claim_of(device).person), name) for device, name in self.names().items()}

    def name_owner(self, name: str) -> None:
        """Make an unowned device the first device of a new person."""
        self._book.found(name, os.urandom, time.time())
        self._propagate_changes()

    def offers(self) -> list[OfferView]:
        """Devices that claim the same owner as this one."""
        found = self._book.offers()
        return [OfferView(id=peer, name=self._name_of(peer), person=claim.name) for peer, claim in found.items()]

    def take(self, device: PeerId | None) -> str:
        """Declare that a member has the same owner as this device; None claims only this device. Raises PeerError."""
        book = self._book
        try:
            self._offer(device)
        except ValueError as error:
            raise PeerError(str(error)) from error
        self._propagate_changes()
        if device is None:
            return f"this device is {book.own.name}'s"
        name = self._name_of(device)
        if book.is_own(device):
            return f"{name} and this device are {book.own.name}'s: each can run any code on the other"
        return f"{name} must confirm: run `meshwit mine` there"

    def forget(self, device: PeerId) -> None:
        """See `PersonBook.forget`."""
        self._book.forget(device)
        self._propagate_changes()

    def admitted(self, device: PeerId, by: PeerId) -> None:
        """Claim a device admitted here, if `by`, one of the owner's devices, invited it as its own."""
        self._invited[device] = by, time.time()
        self._propagate_changes()

    def _claim_invited(self) -> None:
        """When many join at once, this device may not know its owner yet, or its claim may have no room for offers."""
        now = time.time()
        for device, (by, admitted_at) in list(self._invited.items()):
            own = self._book.own
            if now > admitted_at + INVITED_S or own.left.get(device, 0) > admitted_at:
                del self._invited[device]
            elif self.is_own(by) and sum(now < offer.at + OFFER_S for offer in own.offers.values()) < OFFERS_MAX:
                del self._invited[device]
                with suppress(ValueError):  # this device cannot vouch: an older one may
                    self._offer(device)
        if self._invited:
            self._retry.request()

    def _offer(self, device: PeerId | None) -> None:
        book = self._book
        if not book.own.person and (device is None or not book.stated_by(device).person):
            book.found(account_name(), os.urandom, time.time())
        if device is not None and not book.is_own(device):
            book.offer(device, time.time())

    def release(self, device: PeerId | None) -> str:
        """Release ownership of one of the owner's devices; None means this device. Raises PeerError."""
        if device is None:
            self._book.release(time.time())
        elif self._book.is_own(device):
            self._book.give_up(device, time.time())
        else:
            raise PeerError(f"{self._name_of(device)} does not have the same owner as this device")
        self._propagate_changes()
        name = "this device" if device is None else self._name_of(device)
        return f"{name} has no owner: it runs for others what all members may run"

    # --- inside ------------------------------------------------------------------------------------------------------

    def _follow_home(self) -> None:
        """Adopt the owner of this user's other peers on this device; the latest, if it was changed."""
        with suppress(TrustError, OSError, ValueError):  # another profile's error is shown when that profile starts
            beside = list(load_sibling_owners(self._keeper.folder, self._keeper.mesh))
            if not beside:
                return
            key, memory = max(beside, key=lambda each: each[1].changed_at)
            if memory.changed_at > self._book.memory.changed_at and memory.own.person != self._book.own.person:
                offer = vouch(key, self._keeper.mesh, memory.own, self._book.me, time.time())
                self._book.accept(memory.own, offer, time.time())

    def _membership_changed(self, membership: Membership) -> None:
        self._book.expel(expulsion_times(membership.expulsions), time.time())
        self._propagate_changes()

    def _propagate_changes(self) -> None:
        """Confirm mutual claims and propagate changes."""
        if self._closed:
            return
        self._book.agree(time.time())
        self._claim_invited()
        self.on_owners()
        if (claim := self._book.renew(self._published)) != self._published:
            self._published = claim
            self._publish(TOPIC, encode_claim(claim))
        memory = self._book.memory
        if memory.own.person != self._memory.own.person:
            self._save()  # its owner decided it
        elif memory != self._memory and self._saving is None:
            self._saving = asyncio.get_running_loop().call_later(SAVE_AFTER_S, self._save)
        offers = self._book.offers()
        for device in offers.keys() - self._offers:  # once, however often it says so
            text = f"{self._name_of(device)} says that it and this device have the same owner: run meshwit mine if so"
            self._notify("offered", text)
        self._offers |= offers.keys()
        before, self._own = self._own, {peer: self._book.recognizes_owner(peer) for peer in self._book.list_own()}
        for peer in before.keys() | self._own.keys():
            if before.get(peer) == self._own.get(peer):
                continue
            self._on_change(peer)
            if self._own.get(peer):
                self._notify("own", f"{self._name_of(peer)} and this device are {self._book.own.name}'s")

    def _save(self) -> None:
        if self._saving is not None:
            self._saving.cancel()
            self._saving = None
        self._memory = self._book.memory
        with suppress(TrustError):  # a full disk leaves the last saved state
            save_ownership(self._keeper.folder, self._memory)
