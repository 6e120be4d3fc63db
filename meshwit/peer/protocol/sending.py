"""Interface through which the shells of a peer send messages."""

from collections.abc import Sequence
from typing import Protocol

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId


class MessageSender[M](Protocol):
    """Sends a message to a peer, this one included, with its buffers. The message is lost if the link ends."""

    def __call__(self, peer: PeerId, message: M, buffers: Sequence[Buffer] = ()) -> None: ...
