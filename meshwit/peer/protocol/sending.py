"""Interface through which the shells of a peer send messages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, TypeVar

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId

M = TypeVar("M", contravariant=True)


class MessageSender(Protocol[M]):
    """Sends a message to a peer, this one included, with its buffers. The message is lost if the link ends."""

    def __call__(self, peer: PeerId, message: M, buffers: Sequence[Buffer] = ()) -> None: ...
