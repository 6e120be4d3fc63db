"""Joining a mesh: two state machines, one at each end of a TLS connection, with messages in and effects out.

`Joiner` asks for admission, `Admitter` grants it. Both device keys are proved before they start, and everything here
depends on those two keys. The ways are code, approval, token and open mesh; `join_messages` has the messages.
"""

from meshwit.peer.trust.admitter import APPROVAL_S, STEP_S, Admitter, AdmitterState, Handout
from meshwit.peer.trust.join_effects import (
    Admit,
    AskCode,
    Confirm,
    Effect,
    Joined,
    JoinMethod,
    JoinRefused,
    RefusalKind,
    SendMessage,
    Show,
)
from meshwit.peer.trust.join_messages import MESSAGE_BYTES_MAX
from meshwit.peer.trust.joiner import Joiner, JoinerState

__all__ = [
    "APPROVAL_S",
    "MESSAGE_BYTES_MAX",
    "STEP_S",
    "Admit",
    "Admitter",
    "AdmitterState",
    "AskCode",
    "Confirm",
    "Effect",
    "Handout",
    "JoinMethod",
    "JoinRefused",
    "Joined",
    "Joiner",
    "JoinerState",
    "RefusalKind",
    "SendMessage",
    "Show",
]
