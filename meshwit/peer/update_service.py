"""Carries the exchange of `meshwit update`, over a link or a bridge. Shell."""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.bridges import Bridge
from meshwit.peer.transport.links import Channel, Link, LinkError, Links
from meshwit.updates.messages import CHUNK_BYTES, OfferedBuild, UpdateAnswer, UpdateOffer, UpdateState
from meshwit.updates.receiver import UpdateReceiver

ANSWER_S: Final = 25.0
"""Time for a dial and one answer, for which a slow device packs its own files. A command waits for 60 s."""
QUEUED_MAX: Final = 8
"""Offers that wait for their answer here. A sender has one at a time."""
_DECODER: Final = msgspec.msgpack.Decoder(UpdateOffer | UpdateAnswer)


class _Order(msgspec.Struct, frozen=True):
    device: PeerId
    build: OfferedBuild
    wheel: str
    offset: int | None = None


class UpdateService:
    """Sends this device's offers, and answers those of its owner's other devices.

    Args:
        is_own: returns whether a member has the same owner as this device.
        addresses_of: returns where a member may listen.
        spawn: runs a coroutine while the peer lives.
        is_temporary: this peer ends with its command or its allocation, so it does not restart.

    Attributes:
        is_staged: set once an update waits for this peer to stop.
    """

    def __init__(
        self,
        me: PeerId,
        links: Links,
        *,
        is_own: Callable[[PeerId], bool],
        addresses_of: Callable[[PeerId], Sequence[Address]],
        spawn: Callable[[Coroutine[Any, Any, object]], None],
        is_temporary: bool,
    ) -> None:
        self.is_staged = asyncio.Event()
        self.route = post_route("update", _Order, UpdateService.offer, self.offer)
        self._links = links
        self._is_own = is_own
        self._addresses_of = addresses_of
        self._spawn = spawn
        self._is_temporary = is_temporary
        self._receiver = UpdateReceiver(me)
        self._receiving = asyncio.Lock()
        self._queued = 0
        self._numbers = itertools.count(1)
        self._awaited: dict[tuple[PeerId, int], asyncio.Future[UpdateAnswer]] = {}
        links.on_message(Channel.UPDATE, self._receive)
        links.bridges.on_message = self._receive

    async def offer(self, order: _Order) -> UpdateAnswer | None:
        """Offer a wheel on this device to another of the owner's, with its part from `offset` on if that is given.

        Returns null if the device does not answer.
        """
        if not self._is_own(order.device):
            return _refuse("is not one of your devices")
        data = b"" if order.offset is None else await asyncio.to_thread(_read_chunk, Path(order.wheel), order.offset)
        offer = UpdateOffer(next(self._numbers), order.build, order.offset or 0, data)
        answer = self._awaited[order.device, offer.number] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(ANSWER_S):
                return await self._send(order.device, offer, answer)
        except TimeoutError:
            return None
        finally:
            del self._awaited[order.device, offer.number]

    async def _send(
        self, peer: PeerId, offer: UpdateOffer, answer: asyncio.Future[UpdateAnswer]
    ) -> UpdateAnswer | None:
        if self._find_carrier(peer) is None:
            try:
                await self._links.connect(peer, self._addresses_of(peer))
            except LinkError as error:
                if error.kind == "other_protocol" and self._find_carrier(peer) is None:
                    return _refuse("has a meshwit that cannot receive this: update it by hand")
        carrier = self._find_carrier(peer)
        if carrier is None or not carrier.send(Channel.UPDATE, msgspec.msgpack.encode(offer)):
            return None
        closed = asyncio.ensure_future(carrier.connection.closed())  # as when the device restarts
        try:
            await asyncio.wait((answer, closed), return_when=asyncio.FIRST_COMPLETED)
        finally:
            closed.cancel()
        return answer.result() if answer.done() else None

    def _find_carrier(self, peer: PeerId) -> Link | Bridge | None:
        return self._links.links.get(peer) or self._links.bridges.get(peer)

    def _receive(self, carrier: Link | Bridge, payload: bytes) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            match _DECODER.decode(payload):
                case UpdateAnswer() as answer:
                    awaited = self._awaited.get((carrier.peer, answer.number))
                    if awaited is not None and not awaited.done():
                        awaited.set_result(answer)
                case UpdateOffer() as offer if not self._is_own(carrier.peer):
                    _reply(carrier, offer, _refuse("does not know this device as its owner's"))
                case UpdateOffer() as offer if self._is_temporary:
                    _reply(carrier, offer, _refuse("runs only a temporary peer"))
                case UpdateOffer() as offer if self._queued < QUEUED_MAX:
                    self._queued += 1
                    self._spawn(self._answer(carrier, offer))

    async def _answer(self, carrier: Link | Bridge, offer: UpdateOffer) -> None:
        try:
            async with self._receiving:
                _reply(carrier, offer, await asyncio.to_thread(self._receiver.answer, offer))
        finally:
            self._queued -= 1
        if self._receiver.staged is not None:
            self.is_staged.set()


def _refuse(reason: str) -> UpdateAnswer:
    return UpdateAnswer(UpdateState.REFUSED, reason)


def _reply(carrier: Link | Bridge, offer: UpdateOffer, answer: UpdateAnswer) -> None:
    carrier.send(Channel.UPDATE, msgspec.msgpack.encode(msgspec.structs.replace(answer, number=offer.number)))


def _read_chunk(wheel: Path, offset: int) -> bytes:
    try:
        with wheel.open("rb") as file:
            file.seek(offset)
            return file.read(CHUNK_BYTES)
    except (OSError, ValueError, OverflowError) as error:
        raise PeerError(f"the wheel cannot be read: {error}") from None
