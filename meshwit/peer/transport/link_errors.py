"""Reasons why links fail to come up, and why they end."""

from typing import Final, Literal

import msgspec

type ErrorKind = Literal[
    "refused", "timeout", "unreachable", "wrong_mesh", "expelled", "other_protocol", "identity", "protocol"
]
"""`refused`: the host answers, but no peer listens there. `timeout`: no answer in time. `unreachable`: no route,
unknown host name, or the connection broke during the handshake. `wrong_mesh`: a peer of another mesh. `expelled`: one
of the two was expelled. `other_protocol`: the two have different protocol numbers. `identity`: another peer than
expected, or no valid certificate. `protocol`: the other side breaks the rules, or is not a meshwit peer."""

type EndKind = Literal["goodbye", "closed", "refused", "timeout", "duplicate", "protocol"]
"""`goodbye`: announced by the peer. `closed`: without notice, as when a process is killed. `protocol`: one side broke
the rules. `timeout`: the peer accepted no data for too long. `duplicate`: a second link to the same peer, never
reported as down."""


DOUBLED: Final = "another device that runs now has the same identity"
"""The reason that a peer gives to both devices that hold one key."""
CHECKING: Final = "its earlier connection may still be in use: it can come back in a moment"
"""The reason for a temporary refusal."""
CANNOT_MOVE: Final = "its link cannot move to another connection at the moment"
"""The reason to refuse a move that would lose messages, which is temporary too."""


class LinkError(Exception):
    """A link that did not come up, with the reason; `hint` is the remedy, if there is one. `local`: this side
    has refused the other."""

    def __init__(self, kind: ErrorKind, message: str, hint: str = "", *, local: bool = False) -> None:
        super().__init__(f"{message} ({hint})" if hint else message)
        self.kind: ErrorKind = kind
        self.message = message
        self.hint = hint
        self.local = local

    @property
    def is_expelled_by_peer(self) -> bool:
        """True if the other side considers this device expelled."""
        return self.kind == "expelled" and not self.local


class LinkEnd(msgspec.Struct, frozen=True):
    """The end of a link.

    Attributes:
        kind: the reason as a code.
        reason: the reason in words.
        local: this side ended the link.
    """

    kind: EndKind
    reason: str = ""
    local: bool = False
