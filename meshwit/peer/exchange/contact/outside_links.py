"""Authenticated links to outsiders: calls, and the frames that are delivered. Shell.

They have their own `Links`, without the handlers of the mesh. It never dials an outsider or listens: its streams come
from boards, and TLS runs between the two ends.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.outsiders import LendingOffer, Outsider, outsider_id
from meshwit.peer.exchange.board.client import BoardClient
from meshwit.peer.exchange.board.messages import IncomingCall
from meshwit.peer.exchange.identity import PartyAuthority, PartyProof, read_proof
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, LinkEnd, LinkError, Links, LinkSettings
from meshwit.peer.transport.nat.remote_links import RemoteLinks
from meshwit.peer.transport.nat.traversal import Spawn

REALM: Final = b"meshwit outsider 1"
_CALLS_MAX: Final = 32
_CALLS_PER_ORIGIN_MAX: Final = 8
"""Incoming calls from one board that are not yet answered."""
_ORIGINS_MAX: Final = 1024
_SETTINGS: Final = LinkSettings(input_messages_per_s=10_000)


class ContactStatus(msgspec.Struct, frozen=True, tag=1):
    """What the sender lends to the receiver, and whether it wants to borrow from it."""

    offer: LendingOffer | None = None
    borrows: bool = False


class PairRequest(msgspec.Struct, frozen=True, tag=2):
    """Uses a token; `proof` shows that the sender holds it."""

    proof: bytes
    name: str


class PairReply(msgspec.Struct, frozen=True, tag=3):
    """Answers a `PairRequest`."""

    accepted: bool


type ContactMessage = ContactStatus | PairRequest | PairReply
_DECODER: Final = msgspec.msgpack.Decoder(ContactMessage)


@dataclass(eq=False)
class LinkedOutsider:
    """The state of one link.

    Attributes:
        origin: its network according to the board; 0 if unknown.
        needed_at: when either side last had a use for the link.
        is_open: it may carry work. Otherwise it serves only for pairing.
        is_chosen: this device picked it as a lender.
        heard: set by each message and by the end of the link.
    """

    outsider: Outsider
    link: Link
    proof: PartyProof
    origin: int
    needed_at: float
    is_open: bool = False
    is_chosen: bool = False
    sent: ContactStatus | None = None
    status: ContactStatus | None = None
    pair_reply: PairReply | None = None
    heard: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def offer(self) -> LendingOffer | None:
        """What it lends to this mesh."""
        return self.status.offer if self.status else None

    def send(self, message: ContactMessage) -> bool:
        """Queue a message; False if the link is full or has ended."""
        return self.link.send(Channel.CONTACT, msgspec.msgpack.encode(message))

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Wait for a message that makes a condition true. Raises LinkError."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_SETTINGS.connect_s):
                while not condition() and self.link.ended is None:
                    self.heard.clear()
                    await self.heard.wait()
        if not condition():
            raise LinkError("unreachable", "the other device did not answer")


class OutsideLinks:
    """The links to outsiders.

    Attributes:
        linked: by the id from `outsider_id`.
        paths: measures the links, and ends silent ones.
    """

    def __init__(self, port: Links, authority: PartyAuthority, name_of: Callable[[str], str], spawn: Spawn) -> None:
        self.linked: dict[PeerId, LinkedOutsider] = {}
        self.paths = RemoteLinks(lambda link, monitor: None)
        self.on_up: Callable[[LinkedOutsider], None] = lambda _: None
        self.on_down: Callable[[LinkedOutsider], None] = lambda _: None
        self.on_message: Callable[[LinkedOutsider, ContactMessage], None] = lambda contact, message: None
        self._name_of = name_of
        self._spawn = spawn
        self._calls: dict[PeerId, Counter[int]] = {}
        self._origins: dict[tuple[PeerId | None, PeerId], int] = {}
        self._links = port.separate(authority, _SETTINGS)
        self._links.report_to(self)
        self._links.on_message(Channel.CONTACT, self._receive)

    def on_frame(self, channel: int, handler: Callable[[Outsider, memoryview], None]) -> None:
        """Set the handler of JOB, BLOB or CREDIT. The payload is overwritten after the call."""
        if channel not in (Channel.JOB, Channel.BLOB, Channel.CREDIT):
            raise ValueError(f"channel {channel} is closed to outsiders")

        def deliver(link: Link, payload: memoryview) -> None:
            if (contact := self.linked[outsider_id(link.peer)]).is_open:
                handler(contact.outsider, payload)

        self._links.on_frame(channel, deliver)

    async def call(self, board: BoardClient, device: PeerId, party: str) -> LinkedOutsider:
        """The link to a device of a party, made through a board if there is none. Raises LinkError."""
        if outsider_id(device) not in self.linked:
            await self._links.link_over(await board.call(device), device, board.id)
        contact = self.linked.get(outsider_id(device))
        if contact is None:
            raise LinkError("refused", "the other device closed the link")
        if contact.outsider.party != party:
            raise LinkError("identity", "the device belongs to another mesh")
        return contact

    def answer(self, board: BoardClient, call: IncomingCall) -> None:
        """Accept a call, unless too many are in progress."""
        calls = self._calls.setdefault(board.id, Counter())
        if calls.total() < _CALLS_MAX and calls[call.origin] < _CALLS_PER_ORIGIN_MAX:
            calls[call.origin] += 1
            self._origins[board.id, call.caller] = call.origin
            if len(self._origins) > _ORIGINS_MAX:
                del self._origins[next(iter(self._origins))]
            self._spawn(self._accept(board, call))

    async def _accept(self, board: BoardClient, call: IncomingCall) -> None:
        settled = asyncio.Event()
        try:
            with suppress(LinkError):
                await self._links.accept_over(await board.open_stream(call.ticket), board.id, settled.set)
                await settled.wait()
        finally:
            self._calls[board.id] -= Counter([call.origin])

    async def close(self) -> None:
        """End all links."""
        await self._links.close()

    def link_up(self, link: Link) -> None:
        """See `LinkObserver`."""
        proof = read_proof(link.info.chain, link.info.key)
        assert proof is not None  # the handshake checked it
        outsider = Outsider(outsider_id(link.peer), proof.party, self._name_of(proof.party))
        origin, now = self._origins.pop((link.relay, link.peer), 0), asyncio.get_running_loop().time()
        contact = self.linked[outsider.id] = LinkedOutsider(outsider, link, proof, origin, now)
        self.paths.watch(link)
        self.on_up(contact)

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """See `LinkObserver`."""
        self.paths.unwatch(peer)
        contact = self.linked.pop(outsider_id(peer))
        contact.heard.set()
        self.on_down(contact)

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """See `LinkObserver`."""

    def _receive(self, link: Link, payload: bytes) -> None:
        try:
            message = _DECODER.decode(payload)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        contact = self.linked[outsider_id(link.peer)]
        self.on_message(contact, message)
        contact.heard.set()
