"""The key of a device: an Ed25519 pair, made once and stored in one file, which TLS uses too."""

import os
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from meshwit.model.ids import PeerId, peer_id
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import make_private_folder, read_private, save_private

KEY_FILE: Final = "key.pem"
KEY_BYTES: Final = 32
SIGNATURE_BYTES: Final = 64
_CACHED_BYTES_MAX: Final = 512
"""Longer messages are records, which are verified once; certificates are short, and verified in every handshake."""

Entropy = Callable[[int], bytes]
"""Returns that many random bytes; `os.urandom` outside of tests and simulations."""


class DeviceKey:
    """The private key of one peer.

    Args:
        seed: the 32 secret bytes of the Ed25519 private key.
    """

    def __init__(self, seed: bytes) -> None:
        self._private = Ed25519PrivateKey.from_private_bytes(seed)
        self._public = self._private.public_key().public_bytes_raw()
        self._id = peer_id(self._public)

    @classmethod
    def load_or_create(cls, folder: Path, entropy: Entropy = os.urandom) -> DeviceKey:
        """The key in the folder; a new one if there is none. Raises TrustError if it is damaged or not private."""
        make_private_folder(folder)
        found = cls.load(folder)
        if found is not None:
            return found
        made = cls(entropy(KEY_BYTES))
        try:
            save_private(folder / KEY_FILE, made.private_pem(), replace=False)
        except FileExistsError:  # another process was faster: its key is used
            return cls.load_or_create(folder, entropy)
        return made

    @classmethod
    def load(cls, folder: Path) -> DeviceKey | None:
        """The key stored in the folder; None if there is none. Raises TrustError if it is damaged or not private."""
        path = folder / KEY_FILE
        content = read_private(path)
        if content is None:
            return None
        try:
            private = load_pem_private_key(content, password=None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            private = None
        if not isinstance(private, Ed25519PrivateKey):
            raise TrustError(
                f"{path} holds no Ed25519 key or is damaged",
                "restore it from a backup, or remove it to become a new device that has to join again",
            )
        return cls(private.private_bytes_raw())

    @property
    def id(self) -> PeerId:
        """The id of the peer with this key."""
        return self._id

    @property
    def public_key(self) -> bytes:
        """The public key, 32 bytes."""
        return self._public

    def sign(self, message: bytes) -> bytes:
        """The signature, 64 bytes."""
        return self._private.sign(message)

    def private_pem(self) -> bytes:
        """The private key as PKCS #8 in PEM."""
        return self._private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def __repr__(self) -> str:
        return f"DeviceKey({self._id})"


def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """True if the holder of that Ed25519 key signed that message. Never raises."""
    if len(message) <= _CACHED_BYTES_MAX:
        return _verify_cached(public_key, message, signature)
    return _verify(public_key, message, signature)


def _verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    if len(public_key) != KEY_BYTES or len(signature) != SIGNATURE_BYTES:
        return False
    try:
        Ed25519PublicKey.from_public_bytes(public_key).verify(signature, message)
    except InvalidSignature, ValueError:
        return False
    return True


_verify_cached = lru_cache(maxsize=4096)(_verify)
