"""How a device proves its party to outsiders. Core.

Membership certificates contain names, and the mesh id makes members show them. So outsiders see neither: a mesh has a
separate party key, which signs the key of each device. A party's id is the hash of that key.
"""

import hmac
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.model.ids import peer_id
from meshwit.model.signed_records import Signer
from meshwit.peer.trust.keys import verify

_DEVICE_LABEL: Final = b"meshwit party device 1\0"
_PAIRING_LABEL: Final = b"meshwit pairing 1\0"


class PartyProof(msgspec.Struct, frozen=True, array_like=True):
    """Takes the place of the certificates in a handshake.

    Attributes:
        key, signature: the party's public key, and its signature of the device key.
        pairing: while pairing, the signature of `key` by the token's key.
    """

    key: bytes
    signature: bytes
    pairing: bytes = b""

    @property
    def party(self) -> str:
        """The party's id."""
        return peer_id(self.key)

    def holds_token(self, token_key: bytes) -> bool:
        """True if the party has the pairing token with this public key."""
        return verify(token_key, _PAIRING_LABEL + self.key, self.pairing)


def make_proof(party: Signer, device_key: bytes, token: Signer | None = None) -> bytes:
    """The encoded proof that a device belongs to a party."""
    pairing = token.sign(_PAIRING_LABEL + party.public_key) if token else b""
    return msgspec.msgpack.encode(PartyProof(party.public_key, party.sign(_DEVICE_LABEL + device_key), pairing))


def read_proof(raw: bytes, device_key: bytes) -> PartyProof | None:
    """Decode a proof; None unless it is valid for this device."""
    try:
        proof = msgspec.msgpack.decode(raw, type=PartyProof)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None
    return proof if verify(proof.key, _DEVICE_LABEL + device_key, proof.signature) else None


class PartyAuthority:
    """The `Authority` of links outside the mesh.

    Args:
        realm: takes the place of the mesh id, so that a handshake for one kind of link is invalid for any other.
        proof: returns this side's proof.
        accepts: judges the other side's valid proof; None if it needs none.
    """

    def __init__(
        self, signer: Signer, realm: bytes, proof: Callable[[], bytes], accepts: Callable[[PartyProof], bool] | None
    ) -> None:
        self.signer = signer
        self._realm = realm
        self._proof = proof
        self._accepts = accepts

    @property
    def chain(self) -> bytes:
        """See `Authority`."""
        return self._proof()

    def mesh_hash(self, nonce: bytes) -> bytes:
        """See `Authority`."""
        return hmac.digest(self._realm, nonce, "sha256")

    def admits(self, chain: bytes, key: bytes) -> str:
        """See `Authority`."""
        if self._accepts is None:
            return ""
        if (proof := read_proof(chain, key)) is None:
            return "the proof of its mesh is invalid"
        return "" if self._accepts(proof) else "its mesh is not admitted"
