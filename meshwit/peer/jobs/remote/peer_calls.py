"""Calls a named handler on a linked peer, or on this one. Shell.

Any member can send a call, so each handler checks the rights of its caller.
"""

import asyncio
import itertools
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.peer_calls import PeerCall, PeerCallResult
from meshwit.peer.protocol.sending import MessageSender

ANSWER_S: Final = 15.0
OPEN_CALLS_MAX: Final = 64
"""One caller may have this many calls in progress. Further ones are refused."""
_log = logging.getLogger(__name__)


class PeerCalls:
    """Sends this peer's calls, and passes incoming ones to their handlers.

    `workers` are the linked peers, as they change.
    """

    def __init__(
        self, me: PeerId, say: MessageSender[PeerCall | PeerCallResult], workers: Mapping[PeerId, WorkerPeer]
    ) -> None:
        self._me, self._say, self._workers = me, say, workers
        self._handlers: dict[str, tuple[Any, Callable[[PeerId, Any], Awaitable[object]]]] = {}
        self._pending: dict[tuple[PeerId, int], asyncio.Future[bytes]] = {}
        self._serials = itertools.count()
        self._open: Counter[PeerId] = Counter()
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Answer no more calls."""
        for task in self._tasks:
            task.cancel()

    def serve[T](self, name: str, form: type[T], handler: Callable[[PeerId, T], Awaitable[object]]) -> None:
        """Register a handler, which gets the caller and the validated request. It may raise PeerError."""
        self._handlers[name] = form, handler

    def can_call(self, peer: PeerId) -> bool:
        """Whether a peer is a linked member."""
        worker = self._workers.get(peer)
        return peer == self._me or bool(worker and not worker.lender)

    async def call[T](self, peer: PeerId, name: str, request: object, form: type[T], timeout_s: float = ANSWER_S) -> T:
        """The validated answer of a peer's handler. Raises PeerError."""
        if not self.can_call(peer):
            raise PeerError("the other device is not connected")
        key = peer, next(self._serials)
        answer = self._pending[key] = asyncio.get_running_loop().create_future()
        try:
            self._say(peer, PeerCall(name, key[1]), [msgspec.msgpack.encode(request)])
            async with asyncio.timeout(timeout_s):
                return msgspec.msgpack.decode(await answer, type=form)
        except TimeoutError:
            raise PeerError(f"the other device did not answer within {timeout_s:g} s") from None
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as reason:
            raise PeerError(f"the other device sent an invalid answer: {reason}") from None
        finally:
            del self._pending[key]

    def received(self, peer: PeerId, message: PeerCall | PeerCallResult, buffers: Sequence[Buffer]) -> None:
        """Handle a message from any peer."""
        if isinstance(message, PeerCallResult):
            if (answer := self._pending.get((peer, message.serial))) is None or answer.done():
                return
            if message.error:
                answer.set_exception(PeerError(one_line(message.error, 1000), one_line(message.hint, 1000)))
            else:
                answer.set_result(b"".join(buffers))
        elif message.name not in self._handlers:
            self._say(peer, PeerCallResult(message.serial, "the other device does not know this request"))
        elif self._open[peer] >= OPEN_CALLS_MAX:
            self._say(peer, PeerCallResult(message.serial, "the other device has too many open requests"))
        else:
            self._open[peer] += 1
            self._tasks.add(task := asyncio.create_task(self._handle_call(peer, message, b"".join(buffers))))
            task.add_done_callback(self._tasks.discard)

    def unlinked(self, peer: PeerId) -> None:
        """Fail the calls that wait for a peer."""
        for (callee, _), answer in self._pending.items():
            if callee == peer and not answer.done():
                answer.set_exception(PeerError("the connection to the other device has ended"))

    async def _handle_call(self, peer: PeerId, call: PeerCall, body: bytes) -> None:
        form, handler = self._handlers[call.name]
        try:
            answer = await handler(peer, msgspec.msgpack.decode(body, type=form))
            self._say(peer, PeerCallResult(call.serial), [msgspec.msgpack.encode(answer)])
        except PeerError as error:
            self._say(peer, PeerCallResult(call.serial, error.message, error.hint))
        except Exception as reason:  # without an answer, the caller would wait
            _log.warning("the call %s failed: %r", call.name, reason)
            self._say(peer, PeerCallResult(call.serial, f"the request failed: {reason!a}"))
        finally:
            self._open[peer] -= 1
