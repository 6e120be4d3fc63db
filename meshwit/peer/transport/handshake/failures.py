"""User-facing explanations of handshake failures. Core."""

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.transport.handshake.messages import Refusal
from meshwit.peer.transport.link_errors import ErrorKind
from meshwit.peer.transport.peer_info import PeerInfo, printable


class HandshakeFailed(msgspec.Struct, frozen=True):
    """The handshake failed: close the connection once everything queued is sent.

    Attributes:
        local: this side has refused.
        member: the server, if it has proved to be a member with another protocol.
        claimed: the client, if it claims to be such a member. It knows the mesh, but has proved nothing.
    """

    kind: ErrorKind
    message: str
    hint: str = ""
    local: bool = False
    member: PeerInfo | None = None
    claimed: PeerId | None = None


def refused_by_peer(refusal: Refusal, protocol: int) -> HandshakeFailed:
    """The failure after a refusal by the other side; `protocol` is that of this side."""
    if refusal.code == "other_protocol":
        return explain_other_protocol(refusal.name, refusal.protocol, protocol)
    text = printable(refusal.message, 200) or "no reason given"
    peer = printable(refusal.name) or "the peer"
    match refusal.code:
        case "wrong_mesh":
            return HandshakeFailed(
                "wrong_mesh", f"{peer} belongs to another mesh", "to join that one, run `meshwit leave` first"
            )
        case "expelled":
            return HandshakeFailed("expelled", f"{peer} refuses this device: {text}", "a member must invite it again")
        case "unreachable":
            return HandshakeFailed("unreachable", f"{peer} does not accept this device yet: {text}")
        case "identity":
            return HandshakeFailed("identity", f"{peer} does not accept this device: {text}")
        case _:
            return HandshakeFailed("protocol", f"{peer} refuses: {text}")


def explain_other_protocol(name: str, theirs: int, ours: int) -> HandshakeFailed:
    """The failure of two peers whose protocols differ. It names the device that must be updated."""
    peer = printable(name) or "the other device"
    return HandshakeFailed(
        "other_protocol",
        f"{peer} uses protocol {theirs} of meshwit, and this device uses protocol {ours}",
        f"install a newer meshwit on {'this device' if theirs > ours else peer}",
    )
