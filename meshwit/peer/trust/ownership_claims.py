"""Signed claims of device ownership, verifiable by every member.

An owner is a key labelled with a name. Its private part signs the owner's first device and is then discarded, like a
mesh key. After that, each of the owner's devices may vouch for another, which accepts by publishing the vouchers in
its own `person` record. Ownership thus needs both sides: the owner's devices sign the vouchers, and the device signs
the record. A released device could republish its vouchers, so the others list it and it needs a new one.

All signatures include the mesh, so identities do not carry over between meshes. Pure; `PersonBook` evaluates the
claims.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, is_id, peer_id, short_id
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.trust.certificates import DEPTH_MAX, clean_name, name_error
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey, Entropy

TOPIC: Final = "person"
KNOWN_MAX: Final = 256
"""Maximum number of an owner's devices listed in a claim."""
LISTED_MIN: Final = 8
"""Beyond this, a claim is not renewed for a new device. That would cost every pair a message."""
OFFERS_MAX: Final = 16
LEFT_MAX: Final = 64
"""Maximum number of released devices listed in a claim; the latest are kept."""
_TIME_MAX: Final = 2**53
_LABEL: Final = b"meshwit person 1\0"


class PersonOffer(msgspec.Struct, frozen=True, array_like=True):
    """A device's signature vouching for another; empty if it is unowned and wants to adopt the other's owner.

    Attributes:
        at: seconds since 1970, later than any release of the other device.
    """

    signature: bytes = b""
    at: int = 0


class Voucher(msgspec.Struct, frozen=True, array_like=True):
    """An owned device's public key, with the `PersonOffer` that vouches for it."""

    key: bytes
    signature: bytes
    at: int = 0


class PersonClaim(msgspec.Struct, frozen=True):
    """Topic `person`: a device's owner. Without a key, the device is unowned.

    Attributes:
        person: the owner's public key.
        name: the owner's display name.
        vouchers: the first is signed by the owner's key, each later one by the previous device; the last is for the
            claiming device.
        known: the owner's other known devices, which may run any function here. From `LISTED_MIN` on, it may lack
            some.
        offers: devices claimed for this owner that have not accepted yet.
        left: released devices, with the time; older vouchers for them are void.
    """

    person: bytes = b""
    name: str = ""
    vouchers: tuple[Voucher, ...] = ()
    known: tuple[PeerId, ...] = ()
    offers: dict[PeerId, PersonOffer] = {}
    left: dict[PeerId, int] = {}

    @property
    def devices(self) -> tuple[PeerId, ...]:
        """The devices in the order in which they vouched for each other; the last one makes the claim."""
        return tuple(peer_id(each.key) for each in self.vouchers)


NOBODY: Final = PersonClaim()
_decoder: Final = msgspec.msgpack.Decoder(PersonClaim)


def new_person(device: Signer, mesh: MeshId, name: str, entropy: Entropy, now: float) -> PersonClaim:
    """Create the claim for a new owner's first device. The owner's private key is discarded."""
    person = DeviceKey(entropy(KEY_BYTES))
    claim = PersonClaim(person.public_key, clean_name(name))
    offer = _offer(person, mesh, claim, peer_id(device.public_key), int(now))
    return accept_voucher(claim, device.public_key, offer)


def vouch(signer: Signer, mesh: MeshId, claim: PersonClaim, device: PeerId, now: float) -> PersonOffer:
    """Vouch for another device.

    Raises:
        ValueError: the claim is not the signer's, or its chain from the owner's first device is too long.
    """
    if not claim.vouchers or claim.vouchers[-1].key != signer.public_key:
        raise ValueError("this device has no owner")
    if len(claim.vouchers) >= DEPTH_MAX:
        raise ValueError("this device cannot vouch for others: let an older device of yours do it")
    return _offer(signer, mesh, claim, device, max(int(now), claim.left.get(device, 0) + 1))


def accept_voucher(claim: PersonClaim, key: bytes, offer: PersonOffer) -> PersonClaim:
    """The claim of the device with that key, for which the device of `claim` has vouched."""
    known = dict.fromkeys((*claim.devices[-1:], *claim.known))
    known.pop(peer_id(key), None)
    vouchers = (*claim.vouchers, Voucher(key, offer.signature, offer.at))
    return PersonClaim(claim.person, claim.name, vouchers, tuple(known)[:KNOWN_MAX], left=claim.left)


def claim_error(claim: PersonClaim, mesh: MeshId, owner: PeerId, verify: Verifier) -> str:
    """Why a device's claim is invalid; empty if it is valid or claims nothing."""
    if not claim.person:
        return ""
    if name_error(claim.name):
        return "the name of the person is invalid"
    if not 0 < len(claim.vouchers) <= DEPTH_MAX:
        return f"a claim has 1 to {DEPTH_MAX} vouchers"
    if claim.devices[-1] != owner:
        return "the vouchers are for another device"
    issuer = claim.person
    for voucher in claim.vouchers:
        device = peer_id(voucher.key)
        if not 0 <= voucher.at < _TIME_MAX:
            return f"the date for {short_id(device)} is invalid"
        if not verify(issuer, _message(mesh, claim, issuer, device, voucher.at), voucher.signature):
            return f"the signature for {short_id(device)} is wrong"
        issuer = voucher.key
    return ""


def encode_claim(claim: PersonClaim) -> bytes:
    """The payload of the record."""
    return msgspec.msgpack.encode(claim)


def decode_claim(payload: bytes) -> PersonClaim | None:
    """Decode a claim, truncating its lists; None if malformed. Signatures are not checked."""
    try:
        claim = _decoder.decode(payload)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None
    offers = {each: offer for each, offer in list(claim.offers.items())[:OFFERS_MAX] if is_id(each)}
    left = {each: at for each, at in list(claim.left.items())[:LEFT_MAX] if is_id(each) and at < _TIME_MAX}
    return msgspec.structs.replace(claim, known=_ids(claim.known), offers=offers, left=left)


def _ids(ids: Iterable[PeerId]) -> tuple[PeerId, ...]:
    return tuple(each for each in tuple(ids)[:KNOWN_MAX] if is_id(each))


def _offer(signer: Signer, mesh: MeshId, claim: PersonClaim, device: PeerId, at: int) -> PersonOffer:
    return PersonOffer(signer.sign(_message(mesh, claim, signer.public_key, device, at)), at)


def _message(mesh: MeshId, claim: PersonClaim, issuer: bytes, device: PeerId, at: int) -> bytes:
    return _LABEL + msgspec.msgpack.encode((mesh, claim.person, claim.name, issuer, device, at))
