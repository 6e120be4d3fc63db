"""Effects of the join state machines, for the shell that owns the connection and prompts the user."""

from enum import IntEnum

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.trust.certificates import Certificate, Chain
from meshwit.peer.trust.join_tokens import Address
from meshwit.peer.trust.membership import Membership


class JoinMethod(IntEnum):
    """How a device joins."""

    OPEN = 0
    APPROVAL = 1
    CODE = 2
    TOKEN = 3


class RefusalKind(IntEnum):
    """The reason for a refusal. Unknown kinds count as PROTOCOL."""

    PROTOCOL = 0
    """A message was malformed, out of place, or failed a check."""
    WRONG_CODE = 1
    UNKNOWN_CODE = 2
    """This member has no code with that number; another one may have it."""
    CLOSED = 3
    """Too many wrong tries: ask again in a minute."""
    DENIED = 4
    TIMEOUT = 5
    EXPELLED = 6
    INVITE = 7
    """The invite is not valid: it has expired, or its maker was expelled."""
    WRONG_MESH = 8
    OPEN_MESH = 9
    """The mesh admits everybody, and the user did not allow that."""
    FULL = 10
    """This member cannot admit devices; another one may."""
    GIVEN_UP = 11


class SendMessage(msgspec.Struct, frozen=True):
    """Send these bytes to the other side, as one message of at most 16 KiB."""

    raw: bytes


class Show(msgspec.Struct, frozen=True):
    """Show the user the two words to compare with the other device.

    Attributes:
        words: the two words.
        name: unverified name of the device (on a member) or the mesh (on a joiner).
    """

    words: str
    name: str


class AskCode(msgspec.Struct, frozen=True):
    """Let the user type a code, now or while waiting; pass it to `Joiner.code`."""


class Confirm(msgspec.Struct, frozen=True):
    """A member approved: ask the user whether the words matched, then call `confirm` or `deny`."""

    words: str
    name: str


class Joined(msgspec.Struct, frozen=True):
    """Save the membership, then close the connection: this device is now a member.

    Attributes:
        membership: the membership to save.
        addresses: addresses of other members.
        way: the join method.
        own: the admitting member or token issuer claims to have the same owner.
    """

    membership: Membership
    addresses: tuple[Address, ...]
    way: JoinMethod
    own: bool = False


class Admit(msgspec.Struct, frozen=True):
    """Notify the other members of an admission; the welcome is sent with it.

    Attributes:
        certificate: the new member's certificate.
        chain: that certificate and its ancestors.
        way: the join method.
        code: the code used, now invalid.
        host: the member that claims the same owner as the new one: this one, or the token issuer.
        token: the certificate of the token used.
    """

    certificate: Certificate
    chain: Chain
    way: JoinMethod
    code: str = ""
    host: PeerId | None = None
    token: Certificate | None = None


class JoinRefused(msgspec.Struct, frozen=True):
    """Show the reason and hint, then close the connection: the join failed.

    Attributes:
        reason: human-readable reason.
        hint: the fix; may be empty.
        why: machine-readable reason.
        ticket: if set, the member relays a connection that presents it to the token's issuer.
    """

    reason: str
    hint: str
    why: RefusalKind
    ticket: bytes = b""


Effect = SendMessage | Show | AskCode | Confirm | Joined | Admit | JoinRefused
