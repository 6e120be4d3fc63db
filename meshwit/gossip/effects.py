"""Effects of the gossip core: returned from every call, and performed by the shell in order."""

from enum import IntEnum

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record


class Evidence(IntEnum):
    """What a closed link or failed dial implies about the peer."""

    CLOSED = 1
    """The connection ended without goodbye: the process may be gone."""
    REFUSED = 2
    """The host answers, but no peer listens there."""
    GOODBYE = 3
    """The peer announced that it leaves."""
    UNREACHABLE = 4
    """No answer in time. It says little: the network may be broken."""


class DeathReason(IntEnum):
    """The reason why a member is considered dead."""

    REFUSED = 1
    UNRESPONSIVE = 2


class SendGossip(msgspec.Struct, frozen=True):
    """Send a message: over the link if `reliable` (dialled if there is none), else as one sealed datagram."""

    peer: PeerId
    raw: bytes
    reliable: bool


class Connect(msgspec.Struct, frozen=True):
    """Try to connect to a peer; report the result by `link_up` or `link_down`."""

    peer: PeerId


class MemberJoined(msgspec.Struct, frozen=True):
    """A member is new in view."""

    peer: PeerId


class MemberSuspected(msgspec.Struct, frozen=True):
    """A member did not answer; it has some seconds to refute the suspicion."""

    peer: PeerId
    by: PeerId


class MemberRecovered(msgspec.Struct, frozen=True):
    """A member that was suspected, dead or gone is alive."""

    peer: PeerId


class MemberDied(msgspec.Struct, frozen=True):
    """A member is considered dead."""

    peer: PeerId
    why: DeathReason


class MemberLeft(msgspec.Struct, frozen=True):
    """A member said goodbye."""

    peer: PeerId


class MemberForgotten(msgspec.Struct, frozen=True):
    """A member is no longer in view: the mesh is too large to keep it, or it has been dead for a long time."""

    peer: PeerId


class RecordChanged(msgspec.Struct, frozen=True):
    """A record of another peer is new or has a higher version; it is signed, and its owner is a member."""

    record: Record


class Misbehaved(msgspec.Struct, frozen=True):
    """A peer sent a message that no honest peer sends."""

    peer: PeerId
    why: str


type Effect = (
    SendGossip
    | Connect
    | MemberJoined
    | MemberSuspected
    | MemberRecovered
    | MemberDied
    | MemberLeft
    | MemberForgotten
    | RecordChanged
    | Misbehaved
)
