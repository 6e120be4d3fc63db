"""Requests and their answers: `rpcudp`, corrected.

Corrected: a request is sent up to three times (the package sends it once and waits 5 s), with waits that follow the
round trip. An answer counts only from the node that was asked. A failing node is shunned. Message ids come from the
given random source. Requests in flight are limited. Missing attributes are errors, not remote calls.
"""

import asyncio
import random
from collections.abc import Callable
from typing import Any

from rpcudp.protocol import RPCProtocol

from meshwit.dht.messages import (
    HEAD_BYTES,
    MESSAGE_ID_BYTES,
    Request,
    decode_answer,
    encode_request,
)
from meshwit.dht.node_bookkeeping import RoundTrips, ShunList
from meshwit.dht.routing import Address, Contact
from meshwit.dht.settings import DirectorySettings
from meshwit.model.ids import PeerId

Answered = Callable[[Contact, Any], None]
"""Called with the node and its response, or None if there was none."""


class _Call:
    """One request in flight."""

    __slots__ = ("answered", "attempt", "datagram", "form", "node", "sent_at", "stalled", "timer")

    def __init__(
        self, node: Contact, request: Request, datagram: bytes, answered: Answered, stalled: Callable[[], None] | None
    ) -> None:
        self.node = node
        self.form = type(request)
        self.datagram = datagram
        self.answered = answered
        self.stalled = stalled
        self.attempt = 0
        self.sent_at = 0.0
        self.timer: asyncio.TimerHandle | None = None


class RetryingProtocol(RPCProtocol):  # type: ignore[misc]
    """Sends requests with retries; subclasses serve those of others."""

    def __init__(
        self, send: Callable[[Address, bytes], object], rng: random.Random, settings: DirectorySettings, *rest: Any
    ) -> None:
        super().__init__(*rest)
        self.settings = settings
        self.rng = rng
        self.round_trips = RoundTrips(settings)
        self.shunned = ShunList(settings)
        self.send = send
        self.send_over_link: Callable[[PeerId, bytes], bool] = lambda _peer, _datagram: False
        """Is offered each datagram first, for peers that UDP may not reach; True if it sent it."""
        self.closed = False
        self._outstanding: dict[bytes, _Call] = {}

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)

    def failed(self, node: Contact) -> None:
        """Handle a node that responded to no attempt."""
        self.shunned.add(node, self.now())

    def now(self) -> float:
        """Seconds of the running loop; 0 if none runs yet, as when a directory is created."""
        try:
            return asyncio.get_running_loop().time()
        except RuntimeError:
            return 0.0

    def begin(
        self, node: Contact, request: Request, answered: Answered, stalled: Callable[[], None] | None = None
    ) -> None:
        """Sends a request.

        `answered` is called once, in a later turn of the loop. `stalled` is called as soon as the first try had no
        answer, so that a lookup can continue with other nodes.
        """
        if self.closed or len(self._outstanding) >= self.settings.calls_max:
            asyncio.get_running_loop().call_soon(answered, node, None)
            return
        message_id = self.rng.randbytes(MESSAGE_ID_BYTES)
        call = _Call(node, request, encode_request(message_id, request), answered, stalled)
        self._outstanding[message_id] = call
        self._transmit(message_id, call)

    def ask(self, node: Contact, request: Request) -> asyncio.Future[Any]:
        """Like `begin`, but returns a future; its result is None without a response."""
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

        def on_reply(_: Contact, answer: Any) -> None:
            if not future.done():
                future.set_result(answer)

        self.begin(node, request, on_reply)
        return future

    def deliver(self, node: Contact, datagram: bytes) -> None:
        """Send one datagram to a node."""
        if not self.send_over_link(node.peer, datagram):
            self.send(node.address, datagram)

    def handle_response(self, sender: bytes, datagram: bytes) -> Contact | None:
        """Handle a response; return the queried node, or None if unsolicited. Raises MalformedError."""
        message_id = datagram[1:HEAD_BYTES]
        call = self._outstanding.get(message_id)
        if call is None or call.node.id != sender:
            return None
        answer = decode_answer(call.form, datagram[HEAD_BYTES:])
        del self._outstanding[message_id]
        if call.timer is not None:
            call.timer.cancel()
        if call.attempt == 0:
            # only then is it known which try was answered (Karn's rule)
            self.round_trips.record_round_trip(call.node.id, self.now() - call.sent_at)
        asyncio.get_running_loop().call_soon(call.answered, call.node, answer)
        return call.node

    def close(self) -> None:
        """Stops; all open requests end without an answer."""
        self.closed = True
        calls = list(self._outstanding.values())
        self._outstanding.clear()
        for call in calls:
            if call.timer is not None:
                call.timer.cancel()
            call.answered(call.node, None)

    def _transmit(self, message_id: bytes, call: _Call) -> None:
        loop = asyncio.get_running_loop()
        call.sent_at = loop.time()
        wait_s = self.round_trips.try_s(call.node.id, call.attempt)
        call.timer = loop.call_later(wait_s, self._on_timeout, message_id)
        self.deliver(call.node, call.datagram)

    def _on_timeout(self, msg_id: bytes) -> None:
        call = self._outstanding.get(msg_id)
        if call is None:
            return
        call.attempt += 1
        if call.attempt < self.settings.tries:
            self._transmit(msg_id, call)
            if call.attempt == 1 and call.stalled is not None:
                call.stalled()
            return
        del self._outstanding[msg_id]
        self.failed(call.node)
        call.answered(call.node, None)
