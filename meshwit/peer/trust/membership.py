"""Membership of a mesh: the mesh's key, the peer's own chain, the secrets, and the expulsions.

Data and pure functions; each returns a new membership. `now` is seconds since 1970. The holder of the newest secret can
read and write the mesh's datagrams. So every expulsion makes a new one, and secrets travel over TLS links only.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from hashlib import sha256
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, mesh_id, short_id
from meshwit.model.signed_records import Record, Signer, Verifier
from meshwit.peer.trust.certificates import Chain, chain_error, decode_chain, issue, name_error
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.expulsions import (
    expelled_peers,
    expulsion_by,
    expulsion_error,
    expulsion_of,
    expulsion_record,
    lapsing_expulsions,
    members_to_keep,
    merge_expulsions,
    next_version,
    pack_ids,
)
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey, Entropy

SECRET_BYTES: Final = 32
SECRET_ID_BYTES: Final = 8
SECRETS_MAX: Final = 3
SECRET_GRACE_S: Final = 10.0
"""Time for which datagrams under the previous secret are still read: the new one has to reach all peers."""
SECRET_AHEAD_MAX_S: Final = 366 * 86_400
"""How far a secret's date may be ahead of the clock and the newest known secret. A far-future secret would stay the
newest forever, even one from an expelled peer."""
_TIME_MAX: Final = 2**53


class MeshSecret(msgspec.Struct, frozen=True, array_like=True):
    """A key that seals the datagrams of a mesh.

    Attributes:
        id: 8 bytes that identify it on the wire.
        created_at: seconds since 1970, later than that of the secret before.
        key: 32 bytes.
        covers: digest of the peers expelled when it was made, which do not have it.
    """

    id: bytes
    created_at: int
    key: bytes
    covers: bytes = b""


class Membership(msgspec.Struct, frozen=True):
    """A peer's membership of its mesh, as stored on disk.

    Attributes:
        mesh_key: the public key of the mesh.
        mesh_name: for people.
        chain: the peer's own certificates, the root first.
        secrets: newest first, at most three.
        expulsions: signed records, seniors first.
        open: this peer admits everybody who asks.
        renewed_at: seconds since 1970 at which the newest secret arrived here.
    """

    mesh_key: bytes
    mesh_name: str
    chain: Chain
    secrets: tuple[MeshSecret, ...]
    expulsions: tuple[Record, ...] = ()
    open: bool = False
    renewed_at: int = 0

    @property
    def mesh(self) -> MeshId:
        """The id of the mesh."""
        return mesh_id(self.mesh_key)

    @property
    def name(self) -> str:
        """The name of this peer in the mesh."""
        return self.chain[-1].name

    @property
    def id(self) -> PeerId:
        """The id of this peer."""
        return self.chain[-1].id

    @property
    def expelled(self) -> Mapping[PeerId, frozenset[PeerId]]:
        """The expelled peers, each with the ids of those admitted through it that stay members."""
        return expelled_peers(self.expulsions)


_secrets_decoder: Final = msgspec.msgpack.Decoder(tuple[MeshSecret, ...])


def create_mesh(
    device_key: DeviceKey, name: str, now: float, entropy: Entropy, *, device_name: str = "", open: bool = False
) -> Membership:
    """Founds a mesh with this device as its first member.

    The mesh's private key signs the founder's certificate and is then discarded.

    Args:
        name: of the mesh.
        device_name: of the founder in it; the mesh's name if empty.

    Raises:
        ValueError: a name is invalid.
    """
    if name_error(name):
        raise ValueError(f"{name[:80]!r} is not a valid name for a mesh: {name_error(name)}")
    founding = DeviceKey(entropy(KEY_BYTES))
    mesh = mesh_id(founding.public_key)
    first = issue(founding, mesh, device_key.public_key, device_name or name, now)
    secret = MeshSecret(entropy(SECRET_ID_BYTES), int(now), entropy(SECRET_BYTES), _covers({}))
    return Membership(founding.public_key, name, (first,), (secret,), (), open, int(now))


def admits(membership: Membership, chain: Chain | bytes, key: bytes, now: float) -> str:
    """Why the holder of a key is not a member; empty if it is."""
    try:
        links = decode_chain(chain) if isinstance(chain, bytes) else chain
    except ValueError as error:
        return str(error)
    return chain_error(links, membership.mesh, key, now, membership.expelled)


def expel(
    membership: Membership,
    signer: Signer,
    target: PeerId,
    members: Mapping[PeerId, Chain],
    now: float,
    new_secret: bytes,
) -> tuple[Membership, Record]:
    """Expels a peer for good and replaces the mesh's secret.

    Args:
        signer: this peer's own key.
        members: all that are known, also those away. A peer that was admitted through the target and is missing here
            has to join again. A peer that the target had expelled and that is listed here is a member again.
        new_secret: 40 random bytes.

    Returns:
        The new membership, and the record to publish.

    Raises:
        TrustError: the expulsion is not possible; the message has the reason.
    """
    if target == membership.id:
        raise TrustError("a device cannot expel itself", "run: meshwit leave")
    if len(new_secret) != SECRET_ID_BYTES + SECRET_BYTES:
        raise ValueError(f"a new secret is made of {SECRET_ID_BYTES + SECRET_BYTES} bytes, not {len(new_secret)}")
    name = members[target][-1].name if members.get(target) else short_id(target)
    staying = {**members, membership.id: membership.chain}
    verdict = expulsion_of(
        target, name, members_to_keep(target, staying) | membership.expelled.get(target, frozenset())
    )
    try:
        version = next_version(membership.expulsions, membership.id, target, now)
        record = expulsion_record(signer, expulsion_by(membership.chain, verdict, now), version)
        lost = lapsing_expulsions(membership.expulsions, record, members)
        if lost:
            record = expulsion_record(signer, expulsion_by(membership.chain, verdict, now, lost), version)
    except ValueError as error:
        raise TrustError(str(error), "create a new mesh without it instead") from error
    expulsions = merge_expulsions(membership.expulsions, (record,))
    after = msgspec.structs.replace(membership, expulsions=expulsions)
    if target not in after.expelled:
        raise TrustError(
            f"{name} stays: this device was itself expelled, by a member that has been in the mesh for longer",
            "create a new mesh: meshwit leave, then meshwit up",
        )
    return renew_secret(after, now, new_secret), record


def with_expulsion(membership: Membership, record: Record, verify: Verifier) -> Membership:
    """Adds one expulsion; no change if it is invalid or known. The order of records does not matter."""
    if record in membership.expulsions or expulsion_error(record, membership.mesh, verify):
        return membership
    merged = merge_expulsions(membership.expulsions, (record,))
    return msgspec.structs.replace(membership, expulsions=merged)


def with_secret(membership: Membership, secret: MeshSecret, now: float) -> Membership:
    """Adds one secret; no change if it is known, or older than those stored."""
    if secret in membership.secrets:
        return membership
    before = membership.secrets[:1]
    secrets = tuple(sorted({*membership.secrets, secret}, key=_age, reverse=True)[:SECRETS_MAX])
    renewed = int(now) if secrets[:1] != before else membership.renewed_at
    return msgspec.structs.replace(membership, secrets=secrets, renewed_at=renewed)


def renew_secret(membership: Membership, now: float, new_secret: bytes) -> Membership:
    """Adds a new secret made of 40 random bytes, newer than all before whatever the clock says."""
    newest = max((each.created_at for each in membership.secrets), default=0)
    created = max(int(now), newest + 1)
    made = MeshSecret(new_secret[:SECRET_ID_BYTES], created, new_secret[SECRET_ID_BYTES:], _covers(membership.expelled))
    return with_secret(membership, made, now)


def secret_is_stale(membership: Membership) -> bool:
    """True if the newest secret was made without knowledge of an expulsion, so that an expelled peer may have it.

    This is so for a moment while a new secret travels, and permanently if two members expelled two others at the same
    time: then a member has to make another with `renew_secret`.
    """
    return not membership.secrets or membership.secrets[0].covers != _covers(membership.expelled)


def datagram_secrets(membership: Membership, now: float) -> tuple[MeshSecret, ...]:
    """Secrets that open datagrams now; the first one seals."""
    if not 0 <= now - membership.renewed_at < SECRET_GRACE_S:
        return membership.secrets[:1]
    return membership.secrets[:2]


def encode_secrets(membership: Membership) -> bytes:
    """The newest secret, encoded for another member; send it over a TLS link only. Older ones are of no use there."""
    return msgspec.msgpack.encode(membership.secrets[:1])


def merge_secrets(membership: Membership, raw: bytes, now: float) -> Membership:
    """Adds the secrets of another member, without those from the far future.

    Raises:
        ValueError: `raw` holds no secrets.
    """
    try:
        received = _secrets_decoder.decode(raw)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise ValueError("these are not valid mesh secrets") from None
    if len(received) > SECRETS_MAX or any(secret_error(each) for each in received):
        raise ValueError("these are not valid mesh secrets")
    for secret in received:
        if secret.created_at <= max(now, *(stored.created_at for stored in membership.secrets)) + SECRET_AHEAD_MAX_S:
            membership = with_secret(membership, secret, now)
    return membership


def secret_error(secret: MeshSecret) -> str:
    """Why a secret is invalid; empty if valid."""
    sound = (
        len(secret.id) == SECRET_ID_BYTES and len(secret.key) == SECRET_BYTES and len(secret.covers) <= SECRET_ID_BYTES
    )
    return "" if sound and 0 <= secret.created_at < _TIME_MAX else "malformed"


def with_expulsions(membership: Membership, records: Iterable[Record], verify: Verifier) -> Membership:
    """Adds several expulsions."""
    for record in records:
        membership = with_expulsion(membership, record, verify)
    return membership


def _age(secret: MeshSecret) -> tuple[int, bytes, bytes]:
    return secret.created_at, secret.id, secret.key


@lru_cache(maxsize=16)
def _digest_of(ids: bytes) -> bytes:
    return sha256(b"meshwit expelled 1\0" + ids).digest()[:SECRET_ID_BYTES]


def _covers(expelled: Mapping[PeerId, frozenset[PeerId]]) -> bytes:
    return _digest_of(pack_ids(expelled))
