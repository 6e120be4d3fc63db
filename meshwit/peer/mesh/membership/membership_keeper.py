"""Read, update and save the running peer's membership in one place.

Other components ask it whether a key belongs to a member, which secrets seal datagrams, and which peers are
expelled. Expulsions and new secrets, local or remote, update it. Each change is saved before it takes effect, if the
disk allows.
"""

import hmac
import os
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, peer_id
from meshwit.model.signed_records import Record
from meshwit.peer.mesh.peer_records import MemberProfile, decode
from meshwit.peer.trust.certificates import Chain, decode_chain, encode_chain
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.expulsions import expulsion_error, merge_expulsions
from meshwit.peer.trust.keys import DeviceKey, verify
from meshwit.peer.trust.membership import (
    SECRET_BYTES,
    SECRET_ID_BYTES,
    Membership,
    MeshSecret,
    admits,
    datagram_secrets,
    encode_secrets,
    expel,
    merge_secrets,
    renew_secret,
    secret_is_stale,
    with_expulsions,
)
from meshwit.peer.trust.profile_store import Profile

_HASH_LABEL: Final = b"meshwit mesh hash 1\0"


class MembershipKeeper:
    """Holds the membership; an `Authority` of the wire.

    Args:
        profile: stores the membership, and holds the key that it belongs to.
        membership: None on a device that is in no mesh yet.

    Attributes:
        on_change: called after every change with the new membership.
        may_expel: true for a well-formed expulsion whose signer had the right.
    """

    def __init__(self, profile: Profile, membership: Membership | None) -> None:
        self._profile = profile
        self._membership = membership
        self.on_change: list[Callable[[Membership], None]] = []
        self.may_expel: Callable[[Record], bool] = lambda _: True
        self._refused: tuple[Record, ...] = ()

    # --- queries -----------------------------------------------------------------------------------------------

    @property
    def membership(self) -> Membership:
        """The current membership. Raises TrustError on a device in no mesh."""
        if self._membership is None:
            raise TrustError("this device is not in a mesh", "run: meshwit up")
        return self._membership

    @property
    def mesh(self) -> MeshId:
        """The id of the mesh."""
        return self.membership.mesh

    @property
    def signer(self) -> DeviceKey:
        """The key of this peer."""
        return self._profile.key

    @property
    def folder(self) -> Path:
        """The folder of this peer's profile."""
        return self._profile.folder

    @property
    def chain(self) -> bytes:
        """This peer's encoded certificates; empty if it is in no mesh."""
        return b"" if self._membership is None else encode_chain(self._membership.chain)

    def mesh_hash(self, nonce: bytes) -> bytes:
        """The salted hash of the mesh id, 32 bytes."""
        if self._membership is None:
            return b"\0" * 32
        return hash_of_mesh(self._membership.mesh, nonce)

    def admits(self, chain: bytes, key: bytes) -> str:
        """Why the chain does not prove that `key` belongs to a member; empty if it does."""
        if self._membership is None:
            return "this device is not in a mesh"
        return admits(self._membership, chain, key, time.time())

    def admits_profile(self, peer: PeerId, payload: bytes) -> str:
        """Why the peer with this `member` record is not a member; empty if it is."""
        profile = decode(payload, MemberProfile)
        if profile is None:
            return "its profile is malformed"
        try:
            chain = decode_chain(profile.chain)
        except ValueError as error:
            return str(error)
        if not chain or peer_id(chain[-1].subject) != peer:
            return "its certificate is for another device"
        return admits(self.membership, chain, chain[-1].subject, time.time())

    def is_expelled(self, peer: PeerId) -> bool:
        """True if a peer is expelled."""
        return self._membership is not None and peer in self._membership.expelled

    def secrets(self) -> tuple[MeshSecret, ...]:
        """Secrets that open datagrams now; the first one seals."""
        return datagram_secrets(self.membership, time.time())

    def secrets_for_members(self) -> bytes:
        """The newest secret, encoded; it may be sent over links only."""
        return encode_secrets(self.membership)

    @property
    def secret_is_stale(self) -> bool:
        """True if an expelled peer may know the newest secret."""
        # Members that learned of a demotion later have applied an expulsion that is refused here. Without this
        # exception, they and this peer would replace each other's secret in turn.
        theirs = with_expulsions(self.membership, self._refused, verify)
        return secret_is_stale(self.membership) and secret_is_stale(theirs)

    @property
    def key_is_copied(self) -> bool:
        """True after `renew_key_when_leaving`, also of an earlier run."""
        return self._profile.is_copied

    def note_refusal(self) -> None:
        """Use a new key after leaving the mesh, because a member refuses the current one."""
        self._profile.mark_refused()

    def renew_key_when_leaving(self) -> None:
        """Use a new key after leaving the mesh, because another device has the current one."""
        self._profile.mark_copied()

    # --- changes -----------------------------------------------------------------------------------------------

    def adopt(self, membership: Membership) -> None:
        """Takes the membership that this device has just received; it is saved already."""
        self._membership = membership

    def expel(self, target: PeerId, members: Mapping[PeerId, Chain]) -> Record:
        """Expels a peer; returns the record to publish. Raises TrustError."""
        after, record = expel(
            self.membership, self.signer, target, members, time.time(), os.urandom(SECRET_ID_BYTES + SECRET_BYTES)
        )
        self._become(after)
        return record

    def add_expulsions(self, records: Iterable[Record]) -> bool:
        """Applies expulsions by other members, all at once; True if they changed anything.

        Refused ones are judged again at each call, since their signer's promotion may arrive later.
        """
        known = {*self.membership.expulsions, *self._refused}
        valid = [each for each in records if each not in known and not expulsion_error(each, self.mesh, verify)]
        verdicts = {each: self.may_expel(each) for each in (*self._refused, *valid)}
        self._refused = merge_expulsions((), (each for each, allowed in verdicts.items() if not allowed))
        merged = merge_expulsions(self.membership.expulsions, filter(verdicts.get, verdicts))
        return self._become(msgspec.structs.replace(self.membership, expulsions=merged))

    def add_secrets(self, raw: bytes) -> bool:
        """Applies secrets of another member; True if they are new here. Raises ValueError if they are invalid."""
        return self._become(merge_secrets(self.membership, raw, time.time()))

    def renew_secret(self) -> None:
        """Replaces the secret."""
        entropy = os.urandom(SECRET_ID_BYTES + SECRET_BYTES)
        self._become(renew_secret(self.membership, time.time(), entropy))

    def _become(self, after: Membership) -> bool:
        if after == self._membership:
            return False
        self._membership = after
        try:
            self._profile.save_membership(after)
        finally:  # even with a full disk no expelled peer may stay connected
            for notify in self.on_change:
                notify(after)
        return True


def hash_of_mesh(mesh: MeshId, salt: bytes) -> bytes:
    """A salted hash of the mesh id, 32 bytes: it identifies the mesh to those who know it, and to nobody else."""
    return hmac.digest(mesh.encode(), _HASH_LABEL + salt, "sha256")
