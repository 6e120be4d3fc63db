"""Memberships for peers that an owner starts on a cluster. Unlike a token, each is for one key, and it expires."""

import os
import time
from pathlib import Path

import msgspec

from meshwit.peer.trust.certificates import issue
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.ownership_claims import PersonClaim, accept_voucher, vouch
from meshwit.peer.trust.ownership_files import load_ownership, save_ownership
from meshwit.peer.trust.ownership_table import PersonMemory
from meshwit.peer.trust.profile_store import Home, read_membership


class TemporaryMember(msgspec.Struct, frozen=True):
    """The secret of a new key, with its membership and owner."""

    seed: bytes
    membership: Membership
    claim: PersonClaim

    def install(self, home: Path) -> None:
        """Create its profile in an empty home. Raises TrustError."""
        with Home(home).profile(entropy=lambda _: self.seed) as profile:
            profile.save_membership(self.membership)
            save_ownership(profile.folder, PersonMemory(self.membership.mesh, self.claim))


def temporary_member(issuer: Path, name: str, valid_s: float) -> TemporaryMember:
    """Make a member with the same owner as the profile in `issuer`. Raises TrustError and ValueError."""
    signer, membership = DeviceKey.load(issuer), read_membership(issuer)
    if signer is None or membership is None:
        raise TrustError("this device is not in a mesh", "run: meshwit up")
    seed, now, owner = os.urandom(KEY_BYTES), time.time(), load_ownership(issuer, membership.mesh).own
    key = DeviceKey(seed)
    chain = *membership.chain, issue(signer, membership.mesh, key.public_key, name, now, now + valid_s)
    claim = accept_voucher(owner, key.public_key, vouch(signer, membership.mesh, owner, key.id, now))
    return TemporaryMember(seed, msgspec.structs.replace(membership, chain=chain, open=False), claim)
