"""Tokens: single-string invites for unattended devices.

A token holds a dedicated private key with an INVITE certificate, which proves to any member that a member invited
the bearer. It also identifies the mesh. It works for many devices until it expires or one of them is expelled, so treat
it like a password. The format is `meshwit1`, then base32 of MessagePack and four bytes of its hash. Pure; `now` is
seconds since 1970.
"""

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Sequence
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, mesh_id
from meshwit.model.signed_records import Signer
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.trust.certificates import (
    CLOCK_TOLERANCE_S,
    CertificateKind,
    Chain,
    chain_error,
    decode_chain,
    encode_chain,
    issue,
    name_error,
)
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey, Entropy
from meshwit.peer.trust.membership import Membership

PREFIX: Final = "meshwit1"
TOKEN_LENGTH_MAX: Final = 16 * 1024
ADDRESSES_MAX: Final = 8
"""Addresses that every release reads; earlier ones reject a longer list."""
MORE_ADDRESSES_MAX: Final = 32
"""Further addresses, so that an issuer with many interfaces can be reached on each."""
HOURS_MAX: Final = 24 * 366
_CHECK_BYTES: Final = 4
_NAME: Final = "invite"
_NAME_OF_OWN: Final = "invite-own"
"""Certificate name of a token for the issuer's same-owner devices."""

Address = tuple[str, int]


class Token(msgspec.Struct, frozen=True):
    """The content of a token.

    Attributes:
        mesh_name: name of the mesh when the token was made.
        addresses: of members at that time.
        seed: the secret of the token's key, 32 bytes.
        chain: certificates of that key, the root first; the first issuer is the mesh.
        outside: the issuer's hosts as other networks see them, for an exchange of codes.
    """

    mesh_name: str
    addresses: tuple[Address, ...]
    seed: bytes
    chain: Chain
    outside: tuple[str, ...] = ()

    @property
    def mesh(self) -> MeshId:
        """The mesh that it admits to."""
        return mesh_id(self.chain[0].issuer)

    @property
    def expires_at(self) -> int:
        """Seconds since 1970."""
        return self.chain[-1].expires_at

    @property
    def key(self) -> DeviceKey:
        """The token's own key."""
        return DeviceKey(self.seed)


class _Content(msgspec.Struct, frozen=True, array_like=True):
    mesh_name: str
    addresses: tuple[Address, ...]
    seed: bytes
    chain: bytes
    outside: tuple[str, ...] = ()
    more_addresses: tuple[Address, ...] = ()


_decoder: Final = msgspec.msgpack.Decoder(_Content)


def make_token(
    membership: Membership,
    signer: Signer,
    now: float,
    hours: float,
    addresses: Sequence[Address],
    entropy: Entropy,
    *,
    own: bool = False,
    role: MeshRole | None = None,
    outside: tuple[str, ...] = (),
) -> str:
    """Issue a token; `own` marks it for devices with the same owner.

    Raises:
        ValueError: `hours` is not positive, or exceeds a year.
    """
    if not 0 < hours <= HOURS_MAX:
        raise ValueError(f"a token is good for up to {HOURS_MAX} hours, not {hours:g}")
    seed = entropy(KEY_BYTES)
    name = _NAME_OF_OWN if own else _NAME if role is None else f"{_NAME}-{role}"
    certificate = issue(
        signer,
        membership.mesh,
        DeviceKey(seed).public_key,
        name,
        now,
        now + hours * 3600,
        CertificateKind.INVITE,
    )
    chain = encode_chain((*membership.chain, certificate))
    first, more = tuple(addresses[:ADDRESSES_MAX]), tuple(addresses[ADDRESSES_MAX:][:MORE_ADDRESSES_MAX])
    return PREFIX + encode_letters(_Content(membership.mesh_name, first, seed, chain, outside, more))


def same_owner_issuer(chain: Chain) -> PeerId | None:
    """The issuer of the token with this chain, if the token is for same-owner devices."""
    return chain[-2].id if len(chain) > 1 and chain[-1].name == _NAME_OF_OWN else None


def token_role(chain: Chain) -> MeshRole | None:
    """The role that the token with this chain grants, if it names one."""
    return next((each for each in MeshRole if chain[-1].name == f"{_NAME}-{each}"), None)


def read_token(text: str, now: float) -> Token:
    """Parse a token, ignoring spaces and line breaks that mail programs add.

    Raises:
        ValueError: `text` is not a token, or is corrupt or expired; the message says which.
    """
    word = re.sub(r"\s+", "", text[: 2 * TOKEN_LENGTH_MAX]).lower()
    if not word.startswith(PREFIX):
        raise ValueError(f"this is not an invite: it must begin with {PREFIX}")
    content = decode_letters(word[len(PREFIX) :], _decoder)
    try:
        chain = decode_chain(content.chain)
        key = DeviceKey(content.seed).public_key
    except ValueError:
        raise ValueError("the invite is damaged: ask for another one") from None
    if not chain or name_error(content.mesh_name) or len(content.addresses) > ADDRESSES_MAX:
        raise ValueError("the invite is damaged: ask for another one")
    listed = (*content.addresses, *content.more_addresses[:MORE_ADDRESSES_MAX])
    addresses = tuple((host, port) for host, port in listed if host.isprintable() and 0 <= port < 65_536)
    outside = tuple(host for host in content.outside[:ADDRESSES_MAX] if host and host.isprintable())
    token = Token(content.mesh_name, addresses, content.seed, chain, outside)
    expires = token.expires_at
    if expires and now > expires + CLOCK_TOLERANCE_S:
        raise ValueError(
            f"the invite to {token.mesh_name} expired {_format_age(now - expires)} ago: ask for another one"
        )
    fault = chain_error(chain, token.mesh, key, now, {}, kind=CertificateKind.INVITE)
    if fault:
        raise ValueError(f"the invite is not valid ({fault}): ask for another one")
    return token


def encode_letters(content: msgspec.Struct) -> str:
    """The part of a token after its prefix."""
    raw = msgspec.msgpack.encode(content)
    return base64.b32encode(raw + _check(raw)).decode().lower().rstrip("=")


def decode_letters[T](letters: str, decoder: msgspec.msgpack.Decoder[T]) -> T:
    """Decode the part after the prefix. Raises ValueError."""
    if len(letters) > TOKEN_LENGTH_MAX:
        raise ValueError("this is not an invite: it is too long")
    try:
        raw = base64.b32decode(letters.upper() + "=" * (-len(letters) % 8))
    except binascii.Error, ValueError:
        raise ValueError("the invite is damaged, or part of it is missing: copy it again") from None
    body, check = raw[:-_CHECK_BYTES], raw[-_CHECK_BYTES:]
    if not hmac.compare_digest(_check(body), check):
        raise ValueError("the invite is damaged, or part of it is missing: copy it again")
    try:
        return decoder.decode(body)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise ValueError("the invite was made by a newer meshwit: update meshwit on this device") from None


def _check(raw: bytes) -> bytes:
    return hashlib.sha256(b"meshwit invite 1\0" + raw).digest()[:_CHECK_BYTES]


def _format_age(seconds: float) -> str:
    """`3 hours`, rounded down; `a moment` for less than a minute."""
    for unit, size in (("day", 86_400), ("hour", 3600), ("minute", 60)):
        count = int(seconds // size)
        if count:
            return f"{count} {unit}{'s' if count > 1 else ''}"
    return "a moment"
