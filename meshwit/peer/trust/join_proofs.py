"""Values that both sides of a join compute: comparison words, proofs, and the code-based key exchange.

All depend on the two keys authenticated by TLS, so a man in the middle causes mismatched words and proofs.
"""

import hashlib
import hmac
from typing import Final, Protocol

from spake2 import SPAKE2_A, SPAKE2_B

from meshwit.model.ids import MeshId, id_bytes
from meshwit.peer.trust.code_words import two_words
from meshwit.peer.trust.keys import Entropy

SHARE_BYTES: Final = 33
_LABEL: Final = b"meshwit join 1 "


class Ends(Protocol):
    """The device keys of both ends of a connection, 32 bytes each."""

    @property
    def joiner_key(self) -> bytes:
        """The key of the device that wants to join."""

    @property
    def admitter_key(self) -> bytes:
        """The key of the member."""


def commitment(nonce: bytes, ends: Ends) -> bytes:
    """The hash that commits to a nonce before the other one is known."""
    return _digest(b"commitment", ends.joiner_key, ends.admitter_key, nonce)


def approval_words(joiner_nonce: bytes, admitter_nonce: bytes, ends: Ends) -> str:
    """The words that both sides show. Neither nonce can depend on the other: an attacker has one guess in 2^22."""
    return two_words(_digest(b"words", ends.joiner_key, ends.admitter_key, joiner_nonce, admitter_nonce))


def mesh_hash(mesh: MeshId, nonce: bytes, ends: Ends) -> bytes:
    """A hash that identifies a mesh to those who know it, and to nobody else."""
    return _digest(b"mesh", id_bytes(mesh), nonce, ends.joiner_key, ends.admitter_key)


def token_message(name: str, joiner_nonce: bytes, admitter_nonce: bytes, ends: Ends) -> bytes:
    """The bytes that the key of an invite signs: valid on this connection, for this name, once."""
    parts = (name.encode(), joiner_nonce, admitter_nonce, ends.joiner_key, ends.admitter_key)
    return _LABEL + b"token" + _digest(b"token", *parts)


class CodeExchange:
    """One side of SPAKE2 over a code: RFC 9382 as the package `spake2` implements it, with our own confirmation.

    Args:
        code: all of it, including the number.
        joining: True on the joiner's side.
    """

    def __init__(self, code: str, ends: Ends, entropy: Entropy, *, joining: bool) -> None:
        side = SPAKE2_A if joining else SPAKE2_B
        identities = {"idA": _LABEL + ends.joiner_key, "idB": _LABEL + ends.admitter_key}
        self._exchange = side(code.encode(), **identities, entropy_f=entropy)
        self._key = b""
        self.share: bytes = self._exchange.start()

    def finish(self, share: bytes, ask: bytes, reply: bytes) -> str:
        """Process the other side's share and both messages as sent. Return the error; empty if none."""
        if len(share) != SHARE_BYTES:
            return "a share of the code exchange has the wrong length"
        try:
            secret: bytes = self._exchange.finish(share)
        except Exception:  # the package raises assertions and bare exceptions for an invalid point of its curve
            return "a share of the code exchange is not a point of the curve"
        self._key = _digest(b"code", secret, ask, reply)
        return ""

    def joiner_proof(self) -> bytes:
        """Proof that the joiner derived the same key."""
        return self._proof(b"joiner")

    def admitter_proof(self, body: bytes) -> bytes:
        """Proof that the member derived the same key, and that the welcome is its own."""
        return self._proof(b"admitter" + body)

    def _proof(self, what: bytes) -> bytes:
        if not self._key:
            raise RuntimeError("the code exchange is not finished")
        return hmac.digest(self._key, _LABEL + what, "sha256")


def constant_time_equal(one: bytes, other: bytes) -> bool:
    """True if two proofs are equal; takes the same time for all."""
    return hmac.compare_digest(one, other)


def _digest(what: bytes, *parts: bytes) -> bytes:
    """SHA-256 over labelled parts, each preceded by its length, so that different lists have different hashes."""
    state = hashlib.sha256(_LABEL + what + b"\0")
    for part in parts:
        state.update(len(part).to_bytes(4, "big"))
        state.update(part)
    return state.digest()
