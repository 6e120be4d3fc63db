"""Ids of peers and meshes: hashes of their public keys.

An id is 20 bytes of SHA-256 over an Ed25519 public key, written as 32 letters and digits (base32, lower case). It has
the length of a Kademlia node id, and serves as one.
"""

import base64
import hashlib
import re
from functools import lru_cache
from hashlib import sha256
from typing import Final, NewType

PeerId = NewType("PeerId", str)
"""Id of a peer: `abcdefgh...`, 32 characters of a-z2-7."""
MeshId = NewType("MeshId", str)
"""Id of a mesh, made in the same way from the key that founded it."""

ID_BYTES: Final = 20
SHORT_LENGTH: Final = 8
REMEMBERED_MAX: Final = 16384
"""Conversions kept in the cache: a busy peer converts the same few thousand ids all the time."""
_ID: Final = re.compile(r"[a-z2-7]{32}")


@lru_cache(maxsize=REMEMBERED_MAX)
def peer_id(public_key: bytes) -> PeerId:
    """The id of the peer with this Ed25519 public key (32 bytes)."""
    return PeerId(_id(public_key))


def mesh_id(public_key: bytes) -> MeshId:
    """The id of the mesh with this Ed25519 public key (32 bytes)."""
    return MeshId(_id(public_key))


def is_id(text: object) -> bool:
    """True if the text has the form of an id."""
    return isinstance(text, str) and _ID.fullmatch(text) is not None


def short_id(any_id: str) -> str:
    """An id's display form: its first 8 characters, as `abcd-efgh`."""
    return f"{any_id[:4]}-{any_id[4:SHORT_LENGTH]}"


@lru_cache(maxsize=REMEMBERED_MAX)
def id_bytes(any_id: str) -> bytes:
    """An id's 20 bytes, also its directory node id. Raises ValueError if invalid."""
    if not is_id(any_id):
        raise ValueError(f"{any_id[:40]!r} is not an id")
    return base64.b32decode(any_id.upper())


@lru_cache(maxsize=REMEMBERED_MAX)
def id_text(raw: bytes) -> str:
    """The id with these bytes. Raises ValueError unless there are 20."""
    if len(raw) != ID_BYTES:
        raise ValueError(f"an id has {ID_BYTES} bytes, not {len(raw)}")
    return base64.b32encode(raw).decode().lower()


def _id(public_key: bytes) -> str:
    return id_text(hashlib.sha256(public_key).digest()[:ID_BYTES])


@lru_cache(maxsize=4096)
def rendezvous_key(subject: str, device: str) -> int:
    """A sort key that orders devices differently for each subject, and the same on every peer."""
    return int.from_bytes(sha256(f"{subject} {device}".encode()).digest()[:8])
