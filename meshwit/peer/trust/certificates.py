"""Certificates: a member vouches for another, in a chain that starts with the key that founded the mesh.

Every member may certify, so a chain shows which member admitted which. It proves that the holder of the last subject's
key was admitted by a member, which was itself admitted by a member, and so on back to the key of the mesh. Pure; `now`
is seconds since 1970.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import IntEnum
from typing import Final

import msgspec

from meshwit.model.ids import MeshId, PeerId, mesh_id, peer_id, short_id
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.trust.keys import KEY_BYTES, SIGNATURE_BYTES, verify

DEPTH_MAX: Final = 16
NAME_LENGTH_MAX: Final = 64
CLOCK_TOLERANCE_S: Final = 600
"""Tolerance of expiry. Devices without a clock battery start with a wrong time, so `issued_at` is not checked."""
CHAIN_BYTES_MAX: Final = 8 * 1024
"""Sixteen certificates with the longest names are shorter."""
_LABEL: Final = b"meshwit certificate 1\0"
_TIME_MAX: Final = 2**53


class CertificateKind(IntEnum):
    """The rights that a certificate gives."""

    MEMBER = 0
    """Membership, and the right to certify others."""
    INVITE = 1
    """Admission by a member, nothing else: its key is in a token, and everybody who read the token knows it."""
    SAME_DEVICE = 2
    """Like MEMBER, for another peer on the issuer's device: it becomes invalid with its issuer."""


class Certificate(msgspec.Struct, frozen=True, array_like=True):
    """One link of a chain.

    Attributes:
        mesh: id of the mesh.
        subject: the certified public key.
        name: of the subject, unique as far as the issuer knew.
        issuer: the public key that signed: that of the mesh in the first certificate of a chain, else the subject
            before.
        issued_at: seconds since 1970 by the issuer's clock.
        expires_at: seconds since 1970; 0 for never.
        kind: the rights that it gives.
        signature: covers all of the above.
    """

    mesh: MeshId
    subject: bytes
    name: str
    issuer: bytes
    issued_at: int
    expires_at: int
    kind: CertificateKind
    signature: bytes

    @property
    def id(self) -> PeerId:
        """The certified peer."""
        return peer_id(self.subject)


Chain = tuple[Certificate, ...]
"""Certificates, the root first."""


class _Link(msgspec.Struct, frozen=True, array_like=True):
    """A certificate without the fields that follow from the chain."""

    subject: bytes
    name: str
    issued_at: int
    expires_at: int
    kind: CertificateKind
    signature: bytes


class _Links(msgspec.Struct, frozen=True, array_like=True):
    mesh_key: bytes
    links: tuple[_Link, ...]


_decoder: Final = msgspec.msgpack.Decoder(_Links)


def issue(
    signer: Signer,
    mesh: MeshId,
    subject: bytes,
    name: str,
    issued_at: float,
    expires_at: float = 0,
    kind: CertificateKind = CertificateKind.MEMBER,
) -> Certificate:
    """Makes a certificate for the subject's key. Raises ValueError if the name is invalid."""
    fault = name_error(name)
    if fault:
        raise ValueError(f"{name[:80]!r} is not a valid name for a device: {fault}")
    issued, expires = int(issued_at), int(expires_at)
    message = _message(mesh, subject, name, signer.public_key, issued, expires, kind)
    return Certificate(
        mesh=mesh,
        subject=subject,
        name=name,
        issuer=signer.public_key,
        issued_at=issued,
        expires_at=expires,
        kind=kind,
        signature=signer.sign(message),
    )


def chain_error(
    chain: Chain,
    mesh: MeshId,
    subject: bytes,
    now: float,
    expelled: Mapping[PeerId, frozenset[PeerId]],
    *,
    kind: CertificateKind = CertificateKind.MEMBER,
    verify: Verifier = verify,
) -> str:
    """The reason why a chain does not make the subject a member; empty if it does.

    Args:
        expelled: expelled peers, each with the ids of those admitted through it that stay members.
        kind: INVITE to judge the chain of a token's key instead.
        now: seconds since 1970.
    """
    if not chain:
        return "there is no certificate"
    if len(chain) > DEPTH_MAX + (kind is CertificateKind.INVITE):
        return f"the certificate chain is longer than {DEPTH_MAX}"
    if mesh_id(chain[0].issuer) != mesh:
        return f"it belongs to another mesh ({short_id(mesh_id(chain[0].issuer))}, not {short_id(mesh)})"
    if chain[-1].subject != subject:
        return "the certificate is for another device"
    for index, certificate in enumerate(chain):
        last = index == len(chain) - 1
        fault = _certificate_error(
            certificate, mesh, chain[index - 1] if index else None, kind if last else CertificateKind.MEMBER
        )
        if not fault and certificate.expires_at and now > certificate.expires_at + CLOCK_TOLERANCE_S:
            fault = f"the certificate of {certificate.name} has expired"
        if not fault and not verify(certificate.issuer, _signed_bytes(certificate), certificate.signature):
            fault = f"the signature on the certificate of {certificate.name} is wrong"
        if fault:
            return fault
    through = expelled_in(chain, expelled)
    if through is None:
        return ""
    name = chain[through].name
    return f"{name} was expelled" if through == len(chain) - 1 else f"it was admitted by {name}, who was expelled"


def expelled_in(chain: Chain, expelled: Mapping[PeerId, frozenset[PeerId]]) -> int | None:
    """The index of the peer whose expulsion invalidates a chain; None if the chain is valid.

    A chain through an expelled peer stays valid if a later peer in it is among those that stay members.
    """
    ids = [each.id for each in chain] if expelled else []
    for index, signer in enumerate(ids):
        staying = expelled.get(signer)
        if staying is not None and not any(later in staying for later in ids[index + 1 :]):
            return index
    return None


def encode_chain(chain: Chain) -> bytes:
    """The chain for the wire, with the mesh's key and each issuer written once. The chain must be valid."""
    if not chain:
        return b""
    links = tuple(_Link(c.subject, c.name, c.issued_at, c.expires_at, c.kind, c.signature) for c in chain)
    return msgspec.msgpack.encode(_Links(chain[0].issuer, links))


def decode_chain(raw: bytes) -> Chain:
    """The chain that `encode_chain` wrote. Raises ValueError if `raw` has another form; signatures are not checked."""
    if not raw:
        return ()
    if len(raw) > CHAIN_BYTES_MAX:
        raise ValueError(f"a certificate chain has at most {CHAIN_BYTES_MAX} bytes, not {len(raw)}")
    try:
        links = _decoder.decode(raw)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"this is not a certificate chain ({error})") from None
    if len(links.links) > DEPTH_MAX + 1:
        raise ValueError(f"the certificate chain is longer than {DEPTH_MAX}")
    mesh, issuer = mesh_id(links.mesh_key), links.mesh_key
    chain: list[Certificate] = []
    for link in links.links:
        chain.append(
            Certificate(
                mesh=mesh,
                subject=link.subject,
                name=link.name,
                issuer=issuer,
                issued_at=link.issued_at,
                expires_at=link.expires_at,
                kind=link.kind,
                signature=link.signature,
            )
        )
        issuer = link.subject
    return tuple(chain)


def name_error(name: str) -> str:
    """Why a device or mesh name is invalid; empty if valid. Names are used on terminals and in commands."""
    if not 0 < len(name) <= NAME_LENGTH_MAX:
        return f"a name has 1 to {NAME_LENGTH_MAX} characters"
    if not name.isprintable() or " " in name:
        return "a name cannot contain spaces or control characters"
    return "a name cannot begin with a dash" if name.startswith("-") else ""


def clean_name(text: str) -> str:
    """The valid name nearest to that of a host or a person: `Den's Mac` becomes `Den's-Mac`."""
    shown = "".join(each if each.isprintable() and not each.isspace() else " " for each in text)
    return "-".join(shown.split()).lstrip("-")[:NAME_LENGTH_MAX] or "device"


def unique_name(wanted: str, taken: Collection[str]) -> str:
    """The name, with the lowest number that makes it unique if it is taken: `den`, `den-2`. Case does not matter."""
    name, lower = clean_name(wanted), {each.lower() for each in taken}
    candidates: Iterable[str] = (f"{name[: NAME_LENGTH_MAX - 6]}-{number}" for number in range(2, len(lower) + 3))
    return next(each for each in (name, *candidates) if each.lower() not in lower)


def _certificate_error(
    certificate: Certificate, mesh: MeshId, before: Certificate | None, kind: CertificateKind
) -> str:
    """Why a certificate is invalid at its position in the chain, ignoring signature and expiry."""
    if certificate.mesh != mesh:
        return f"the certificate of {short_id(certificate.id)} belongs to another mesh"
    if before is not None and certificate.issuer != before.subject:
        return "the certificate chain is broken"
    if len(certificate.subject) != KEY_BYTES or len(certificate.signature) != SIGNATURE_BYTES:
        return "a certificate holds no key or no signature"
    if not (0 <= certificate.issued_at < _TIME_MAX and 0 <= certificate.expires_at < _TIME_MAX):
        return "a certificate has an invalid date"
    if name_error(certificate.name):
        return "a certificate has an invalid name"
    if (certificate.kind is CertificateKind.INVITE) != (kind is CertificateKind.INVITE):
        return (
            "an invite is not a membership"
            if certificate.kind is CertificateKind.INVITE
            else ("a membership is not an invite")
        )
    return ""


def _signed_bytes(certificate: Certificate) -> bytes:
    each = certificate
    return _message(each.mesh, each.subject, each.name, each.issuer, each.issued_at, each.expires_at, each.kind)


def _message(
    mesh: str, subject: bytes, name: str, issuer: bytes, issued: int, expires: int, kind: CertificateKind
) -> bytes:
    return _LABEL + msgspec.msgpack.encode((mesh, subject, name, issuer, issued, expires, int(kind)))
