"""Mailbox of a peer: messages to others leave at once, those to itself arrive on the next turn of the loop. Shell.

A peer that leads a job is one of its own workers. Its messages to itself take the same way as those of other peers, so
the same code serves a mesh of one peer and a mesh of many.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from meshwit.codec import Buffer
from meshwit.ids import PeerId
from meshwit.peer.protocol.messages import PeerMessage

TURN_S: Final = 0.002
"""Time slice for delivering messages to self. Each link gets the same, and a response takes up to three rounds."""
Deliver = Callable[[PeerId, PeerMessage, Sequence[Buffer]], None]
"""Handles a message to or from a peer."""


class Mailbox:
    """Sends messages to any peer, including this one. Create it on the running loop.

    Args:
        send: sends to another peer, if linked.
        deliver: receives this peer's messages to itself.
    """

    def __init__(self, me: PeerId, send: Deliver, deliver: Deliver) -> None:
        self._me = me
        self._send = send
        self._deliver = deliver
        self._loop = asyncio.get_running_loop()
        self._own: deque[tuple[PeerMessage, Sequence[Buffer]]] = deque()

    def __len__(self) -> int:
        return len(self._own)

    def say(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer] = ()) -> None:
        """Send a message to a peer, or to this one."""
        if peer != self._me:
            self._send(peer, message, buffers)
            return
        self._own.append((message, buffers))
        if len(self._own) == 1:
            self._loop.call_soon(self._deliver_own)

    def _deliver_own(self) -> None:
        """Deliver the waiting messages. New ones that they cause wait for the next turn, so that other peers get theirs
        in between."""
        messages = list(self._own)
        self._own.clear()
        until = self._loop.time() + TURN_S
        for place, (message, buffers) in enumerate(messages, 1):
            self._deliver(self._me, message, buffers)
            if self._loop.time() > until and place < len(messages):
                if not self._own:
                    self._loop.call_soon(self._deliver_own)
                self._own.extendleft(reversed(messages[place:]))
                break
