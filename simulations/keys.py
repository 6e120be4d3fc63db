"""Simulated keys and signatures, in place of Ed25519: they take a microsecond and give no protection.

They reject damaged messages as real ones do (a test compares both), but anybody could forge them: the signature is a
hash keyed with the public key.
"""

import hashlib
import hmac
from typing import Final

from meshwit.model.ids import PeerId, peer_id

SIGNATURE_BYTES: Final = 64


class SimulatedKey:
    """The key of a simulated device; the same name has the same key.

    Attributes:
        id: id of the peer.
        public_key: 32 bytes.
    """

    __slots__ = ("id", "public_key")

    def __init__(self, name: str) -> None:
        self.public_key = hashlib.blake2b(name.encode(), digest_size=32).digest()
        self.id: PeerId = peer_id(self.public_key)

    def sign(self, message: bytes) -> bytes:
        """Sign a message; returns 64 bytes."""
        return hashlib.blake2b(message, digest_size=SIGNATURE_BYTES, key=self.public_key).digest()


def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """True if the signature of the message was made with that key; never raises."""
    if len(public_key) != 32 or len(signature) != SIGNATURE_BYTES:
        return False
    expected = hashlib.blake2b(message, digest_size=SIGNATURE_BYTES, key=public_key).digest()
    return hmac.compare_digest(expected, signature)
