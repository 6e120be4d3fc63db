"""Reply codes, with which two devices behind NAT meet without a third. Core.

A token names its issuer's outside host. The joiner answers with its own host and id, and both then dial each other from
ports that follow from that id. A reply code is not secret and admits nobody: the joiner still has to prove its token.
"""

import base64
import hashlib
from typing import Final, NamedTuple

from meshwit.model.ids import ID_BYTES, PeerId, id_bytes, id_text
from meshwit.peer.control.views import REPLY_PREFIX
from meshwit.peer.transport.addresses import is_unrouted, normalize_address

REPLY_S: Final = 1800.0
"""Time for which each side waits for the other."""
_CHECK_BYTES: Final = 3
_LENGTH_MAX: Final = 1024
_PORTS: Final = range(20_000, 32_000, 2)
"""Below the ports that systems assign to outgoing connections."""


class ReplyCode(NamedTuple):
    """A joining device and its outside host."""

    joiner: PeerId
    host: str


def meeting_ports(joiner: PeerId) -> tuple[int, int]:
    """The ports for the join and for later links; both sides use the same numbers."""
    port = _PORTS[int.from_bytes(id_bytes(joiner), "big") % len(_PORTS)]
    return port, port + 1


def encode_reply(reply: ReplyCode, issuer: PeerId) -> str:
    """The code to send to the token's issuer."""
    body = id_bytes(reply.joiner) + reply.host.encode()
    return REPLY_PREFIX + base64.b32encode(body + _checksum(body, issuer)).decode().lower().rstrip("=")


def decode_reply(text: str, issuer: PeerId) -> ReplyCode:
    """Parse a code, ignoring case and whitespace. Raises ValueError."""
    letters = "".join(text[:_LENGTH_MAX].split()).lower().removeprefix(REPLY_PREFIX)
    try:
        raw = base64.b32decode(letters + "=" * (-len(letters) % 8), casefold=True)
        body = raw[:-_CHECK_BYTES]
        host, _ = normalize_address(body[ID_BYTES:].decode(), 0)
        if raw[-_CHECK_BYTES:] == _checksum(body, issuer) and not is_unrouted(host):
            return ReplyCode(PeerId(id_text(body[:ID_BYTES])), host)
    except ValueError:
        pass
    raise ValueError("the reply code is incomplete, or it answers a token from another device")


def _checksum(body: bytes, issuer: PeerId) -> bytes:
    return hashlib.sha256(b"meshwit reply 1\0" + id_bytes(issuer) + body).digest()[:_CHECK_BYTES]
