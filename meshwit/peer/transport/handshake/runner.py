"""Runs a handshake on a connection. Shell."""

import asyncio
from collections.abc import Callable
from typing import assert_never

from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.handshake.failures import HandshakeFailed
from meshwit.peer.transport.handshake.states import (
    ClientHandshake,
    Effect,
    HandshakeState,
    Proved,
    SendPayload,
    ServerHandshake,
)
from meshwit.peer.transport.link_errors import LinkEnd, LinkError


class HandshakeRunner:
    """Owns a connection until it becomes a link or a join stream.

    Args:
        connection: this becomes its owner.
        handshake: this peer's side.
        timeout_s: seconds that the handshake may take.
        proved: called once on success, before another frame is read; must give the connection an owner.
        failed: called once on failure; the connection closes.
        may_prove: called before a client proves itself; if False, the connection closes without a message.
    """

    def __init__(
        self,
        connection: Connection,
        handshake: ClientHandshake | ServerHandshake,
        timeout_s: float,
        proved: Callable[[HandshakeRunner, Proved], None],
        failed: Callable[[LinkError], None],
        may_prove: Callable[[HandshakeRunner], bool] = lambda _: True,
    ) -> None:
        self.connection = connection
        self.handshake = handshake
        self.proof_sent = False
        self.over = False
        self.failure: HandshakeFailed | None = None
        self._proved = proved
        self._failed = failed
        self._may_prove = may_prove
        self._timeout_s = timeout_s
        self._timer = asyncio.get_running_loop().call_later(timeout_s, self._on_timeout)
        connection.owner = self
        if isinstance(handshake, ClientHandshake):
            self._perform(handshake.start())

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Handles the next message of the other side."""
        self._perform(self.handshake.receive(bytes(payload)))

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Handles a connection that broke during the handshake."""
        if end.kind == "protocol":
            self._fail(LinkError("protocol", f"it violates the protocol: {end.reason}"))
        else:
            self._fail(LinkError("unreachable", "the connection was lost during setup"))

    def give_up(self, error: LinkError) -> None:
        """Fails, and closes the connection without a message."""
        self._fail(error)
        self.connection.abort()

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendPayload(payload):
                    if (
                        isinstance(self.handshake, ClientHandshake)
                        and self.handshake.state is HandshakeState.AWAIT_READY
                    ):
                        if not self._may_prove(self):
                            return
                        self.proof_sent = True
                    self.connection.send(Channel.HANDSHAKE, payload)
                case Proved():
                    self._finish()
                    self.connection.id = self.handshake.connection_id
                    self._proved(self, effect)
                case HandshakeFailed(kind, message, hint, local):
                    self.failure = effect
                    self._fail(LinkError(kind, message, hint, local=local))  # first: closing may report the end
                    self.connection.finish()
                case _ as never:
                    assert_never(never)

    def _on_timeout(self) -> None:
        self.give_up(LinkError("timeout", f"the handshake took longer than {self._timeout_s:g} s"))

    def _finish(self) -> None:
        self.over = True
        self._timer.cancel()

    def _fail(self, error: LinkError) -> None:
        if not self.over:
            self._finish()
            self._failed(error)
