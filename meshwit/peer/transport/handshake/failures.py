"""User-facing explanations of handshake failures. Core."""

import msgspec

from meshwit.peer.transport.handshake.messages import Refusal
from meshwit.peer.transport.link_errors import ErrorKind
from meshwit.peer.transport.peer_info import printable


class HandshakeFailed(msgspec.Struct, frozen=True):
    """The handshake failed: close the connection once everything queued is sent. `local`: this side has refused."""

    kind: ErrorKind
    message: str
    hint: str = ""
    local: bool = False


def refused_by_peer(refusal: Refusal, protocols: tuple[int, int]) -> HandshakeFailed:
    """The failure after a refusal by the other side; `protocols` are the first and last version spoken here."""
    if refusal.code == "version":
        return version_failure(refusal.name, (refusal.protocol_min, refusal.protocol_max), protocols)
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


def version_failure(name: str, theirs: tuple[int, int], ours: tuple[int, int]) -> HandshakeFailed:
    """The failure of two peers without a common version: it names the device that must be updated."""
    peer = f"peer `{printable(name)}`" if printable(name) else "the peer"
    this_one_is_older = theirs[0] > ours[1]
    return HandshakeFailed(
        "version",
        f"{peer} speaks {_range(theirs)}, this device {_range(ours)}",
        f"update meshwit on {'this device' if this_one_is_older else 'that device'}",
    )


def _range(versions: tuple[int, int]) -> str:
    low, high = versions
    return f"protocol {high}" if low == high else f"protocols {low} to {high}"
