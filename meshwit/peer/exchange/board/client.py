"""Use one board: stay connected, keep an offer posted, search and call. Shell.

Every connection goes to an address that the user gave, and every search result is verified here.
"""

import asyncio
import itertools
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import LendingOffer
from meshwit.peer.exchange.board.messages import (
    ENTRANCE,
    SILENT_S,
    BoardQuestion,
    BoardReply,
    BoardRequest,
    CallDevice,
    FromBoard,
    IncomingCall,
    PostOffer,
    SearchOffers,
)
from meshwit.peer.exchange.board.offers import RENEW_S, Posting, matches, parse_search, read_offer, sign_offer
from meshwit.peer.exchange.board.server import BoardServer
from meshwit.peer.exchange.identity import PartyAuthority
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, LinkEnd, LinkError, Links, LinkSettings
from meshwit.peer.transport.peer_info import printable

REPLY_S: Final = 10.0
PING_S: Final = 10.0
"""Keeps routers' mappings open, and notices a board whose host has restarted."""
PAUSE_S: Final = 0.25
"""Shortest time between two posts or dials. After failures it doubles, up to `PING_S`."""
_SETTINGS: Final = LinkSettings(entrance=ENTRANCE, input_bytes_per_s=2e6, input_messages_per_s=200)
_DECODER: Final = msgspec.msgpack.Decoder(FromBoard)


async def wait_at_most(event: asyncio.Event, seconds: float) -> None:
    """Wait for an event or a timeout, and clear the event."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    event.clear()


class BoardClient:
    """This device at one board. Requests connect if necessary, and raise LinkError.

    Args:
        hosted: the board itself, if it is on this device.

    Attributes:
        error: why the last dial or post failed; empty if it succeeded.
    """

    def __init__(
        self,
        board: PeerId,
        addresses: Sequence[Address],
        port: Links,
        authority: PartyAuthority,
        hosted: BoardServer | None = None,
    ) -> None:
        self.id = board
        self.addresses = addresses
        self.error = ""
        self.on_call: Callable[[IncomingCall], None] = lambda _: None
        self._authority = authority
        self._hosted = hosted
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count()
        self._waiting: dict[int, asyncio.Future[BoardReply]] = {}
        self._listing: tuple[bool, LendingOffer | None] = False, None
        self._posted_at = 0.0
        self._changed = asyncio.Event()
        self._links = port.separate(authority, _SETTINGS)
        self._links.report_to(self)
        self._links.on_message(Channel.BOARD, self._receive)
        if hosted is not None:
            hosted.attach_local(self._handle)

    @property
    def name(self) -> str:
        """The board's first address."""
        return format_address(self.addresses[0])

    @property
    def is_connected(self) -> bool:
        """True while the board can be asked."""
        return self._hosted.limits is not None if self._hosted else self.id in self._links.links

    def advertise(self, offer: LendingOffer | None, *, public: bool) -> None:
        """Set what `run` keeps posted. Unless it is public, the board learns only that this device lends."""
        listing = offer is not None, offer if public else None
        if listing != self._listing:
            self._listing, self._posted_at = listing, 0.0
            self._changed.set()

    async def run(self) -> None:
        """Stay connected and listed until cancelled."""
        pause_s = PAUSE_S
        while True:
            try:
                await self._renew()
                self.error, pause_s = "", PAUSE_S
                await wait_at_most(self._changed, PING_S)
            except (LinkError, ValueError) as error:
                self.error, self._posted_at, pause_s = str(error), 0.0, min(2 * pause_s, PING_S)
            if (link := self._links.links.get(self.id)) is not None:
                link.ping()
                if link.backlog_s > SILENT_S:
                    link.close("it does not answer", goodbye=False)
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))

    def detach(self) -> None:
        """Leave this device's own board at once, so that another client can attach."""
        if self._hosted is not None:
            self._hosted.attach_local(None)
            self._hosted = None

    async def close(self) -> None:
        """Disconnect, which withdraws the offer."""
        self.detach()
        await self._links.close()

    async def _renew(self) -> None:
        if abs((now := time.time()) - self._posted_at) >= RENEW_S - PING_S:
            self._posted_at, (lends, offer), authority = now, self._listing, self._authority
            await self.ask(PostOffer(sign_offer(authority.signer, authority.chain, offer, now) if lends else None))

    async def search(self, requirement: str = "", parties: Sequence[str] = ()) -> list[Posting]:
        """The valid results of `SearchOffers`, one per device."""
        wanted, found = parse_search(requirement), {}
        for record, origin in (await self.ask(SearchOffers(requirement, tuple(parties)))).records:
            with suppress(ValueError):
                posting = read_offer(record, time.time())
                if posting.party in parties if parties else matches(posting.offer, wanted):
                    found[record.owner] = posting._replace(origin=origin)
        return list(found.values())

    async def call(self, device: PeerId) -> Any:
        """A raw stream that, according to the board, leads to a device."""
        ticket = (await self.ask(CallDevice(device))).ticket
        if ticket is None:
            raise LinkError("protocol", "the board sent no ticket")
        return await self.open_stream(ticket)

    async def open_stream(self, ticket: bytes) -> Any:
        """The raw stream for a ticket."""
        if self._hosted is not None:
            return await self._hosted.take_stream(ticket)
        link = await self._links.connect(self.id, self.addresses)
        return await self._links.dial_relay([link.address], ticket)

    async def ask(self, question: BoardQuestion) -> BoardReply:
        """Send a request and wait for its reply."""
        link = None if self._hosted else await self._links.connect(self.id, self.addresses)
        if not self.is_connected:
            raise LinkError("refused", link.ended.reason if link and link.ended else "the board is closed")
        request = BoardRequest(next(self._numbers), question)
        reply: asyncio.Future[BoardReply] = self._loop.create_future()
        self._waiting[request.number] = reply
        try:
            if link is not None:
                link.send(Channel.BOARD, msgspec.msgpack.encode(request))
            elif self._hosted is not None:
                self._hosted.handle(self.id, request)
            await asyncio.wait([reply], timeout=REPLY_S)
        finally:
            self._waiting.pop(request.number, None)
        if not reply.done():
            raise LinkError("timeout", f"the board did not answer within {REPLY_S:g} s")
        if error := reply.result().error:
            raise LinkError("refused", printable(error, 200))
        return reply.result()

    def _receive(self, link: Link, payload: bytes) -> None:
        try:
            message = _DECODER.decode(payload)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        self._handle(message)

    def _handle(self, message: FromBoard) -> None:
        if isinstance(message, IncomingCall):
            self.on_call(message)
        elif (waiting := self._waiting.pop(message.number, None)) is not None:
            waiting.set_result(message)

    def link_up(self, link: Link) -> None:
        """See `LinkObserver`."""

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """See `LinkObserver`."""
        self._posted_at = 0.0
        self._changed.set()
        for number in list(self._waiting):
            self._handle(BoardReply(number, end.reason or "the connection was closed"))

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """See `LinkObserver`."""
