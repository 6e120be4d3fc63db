"""Host a board on this peer's port. Shell.

A board stores nothing on disk and never dials. An offer lasts only while its device is connected, since nobody could
call it otherwise. Calls are relayed, unless this device is one of the ends.
"""

import asyncio
import hmac
import random
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Any, Final, assert_never
from weakref import WeakValueDictionary

import msgspec

from meshwit.model.ids import PeerId, peer_id
from meshwit.model.signed_records import Record, Signer
from meshwit.peer.exchange.board.messages import (
    ENTRANCE,
    RESULTS_MAX,
    SILENT_S,
    BoardReply,
    BoardRequest,
    CallDevice,
    FromBoard,
    IncomingCall,
    PostOffer,
    SearchOffers,
)
from meshwit.peer.exchange.board.offer_table import OfferTable, interleave, network_of
from meshwit.peer.exchange.board.offers import matches, parse_search
from meshwit.peer.exchange.identity import PartyAuthority, PartyProof, read_proof
from meshwit.peer.exchange.views import BoardLimits
from meshwit.peer.transport.frames import PAYLOAD_BYTES_MAX, Channel
from meshwit.peer.transport.host_limits import TokenBuckets
from meshwit.peer.transport.links import Link, LinkEnd, LinkError, Links, LinkSettings
from meshwit.peer.transport.nat.relay import TICKET_S, Relay
from meshwit.peer.transport.nat.traversal import Spawn
from meshwit.peer.transport.raw_streams import TICKET_BYTES, TICKET_MARK
from meshwit.system import SYSTEM

REQUESTS_PER_S: Final = 20.0
REQUESTS_BURST: Final = 256
"""Requests of one network. The burst lets a site's devices post and call at once."""
_SEARCHES_MAX: Final = 8
"""Waiting searches of one network."""
_SEARCH_CHUNK: Final = 200
"""Offers that a search examines before it yields to the event loop."""
_NETWORK_SHARE: Final = 4
"""On a public board, one network gets at most one in this many circuits."""
_SETTINGS: Final = LinkSettings(output_bytes_max=PAYLOAD_BYTES_MAX, input_bytes_per_s=64e3, input_messages_per_s=100)
_BUSY: Final = "too many requests from this network"


class BoardServer:
    """This peer as a board. It is closed until `configure` opens it.

    Args:
        port: the links whose listening port it shares.
        accepts: true for a party that may use it.
    """

    def __init__(self, signer: Signer, port: Links, accepts: Callable[[PartyProof], bool], spawn: Spawn) -> None:
        self.id = peer_id(signer.public_key)
        self.limits: BoardLimits | None = None
        self.table = OfferTable()
        self.relay = Relay(port.raw, port.entropy)
        self._port = port
        self._accepts = accepts
        self._spawn = spawn
        self._loop = asyncio.get_running_loop()
        self._salt = port.entropy(16)
        self._budget = TokenBuckets(REQUESTS_PER_S, REQUESTS_BURST)
        self._searches: Counter[str] = Counter()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._arrivals: dict[bytes, asyncio.Future[Any]] = {}
        self._timers: dict[PeerId, asyncio.TimerHandle] = {}
        self._proofs: dict[PeerId, PartyProof] = {}
        self._to_local: Callable[[FromBoard], None] | None = None
        self._links = port.separate(PartyAuthority(signer, ENTRANCE, bytes, accepts), _SETTINGS)
        self._links.report_to(self)
        self._links.on_message(Channel.BOARD, self._receive)
        redeem_for_member = port.on_ticket
        port.on_ticket = lambda ticket, stream: redeem_for_member(ticket, stream) or self._redeem(ticket, stream)

    def configure(self, limits: BoardLimits | None, *, public: bool = True) -> None:
        """Open the board, or close it with None. Disconnects the devices that it no longer accepts."""
        self.limits = limits = limits and _within_open_files(limits)
        self._port.set_entrance(ENTRANCE, self._links if limits else None)
        for device, proof in list(self._proofs.items()):
            if limits is None or not self._accepts(proof):
                self._links.links[device].close("the board no longer serves this mesh")
        if limits is not None:
            share = max(1, limits.circuits // _NETWORK_SHARE) if public else limits.circuits
            self.relay.limit(limits.relay_mbit, limits.circuits, share)
            self._evict(limits)

    async def close(self) -> None:
        """End all links and circuits."""
        self._port.set_entrance(ENTRANCE, None)
        await self._links.close()
        await self.relay.close()

    # --- devices -----------------------------------------------------------------------------------------------------

    def link_up(self, link: Link) -> None:
        """See `LinkObserver`."""
        proof = read_proof(link.info.chain, link.info.key)
        if self.limits is None or proof is None or not link.remote_host:
            link.close("the board is closed")
            return
        self._proofs[link.peer] = proof
        self.table.add(link.peer, network_of(link.remote_host))
        self._watch(link, 0)
        self._evict(self.limits)

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        """See `LinkObserver`."""
        if self._proofs.pop(peer, None) is not None:
            self._timers.pop(peer).cancel()
            self.table.remove(peer)
            self.relay.drop(peer)

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        """See `LinkObserver`."""

    def attach_local(self, receive: Callable[[FromBoard], None] | None) -> None:
        """Connect this device to its own board, or disconnect it with None."""
        if self._to_local is not None:
            self.table.remove(self.id)
        self._to_local = receive
        if receive is not None:
            self.table.add(self.id, "")

    def _evict(self, limits: BoardLimits) -> None:
        links = self._links.links
        while len(links) > limits.devices:
            (links.get(self.table.next_to_evict()) or links[next(reversed(self._proofs))]).close("the board is full")

    def _watch(self, link: Link, received: int) -> None:
        if link.stats.bytes_in == received:
            link.close(goodbye=False)
        else:
            self._timers[link.peer] = self._loop.call_later(SILENT_S, self._watch, link, link.stats.bytes_in)

    def _send(self, device: PeerId, message: FromBoard) -> None:
        if (link := self._links.links.get(device)) is not None:
            link.send(Channel.BOARD, msgspec.msgpack.encode(message))
        elif device == self.id and self._to_local is not None:
            self._to_local(message)

    # --- requests ----------------------------------------------------------------------------------------------------

    def _receive(self, link: Link, payload: bytes) -> None:
        try:
            request = msgspec.msgpack.decode(payload, type=BoardRequest)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        self.handle(link.peer, request)

    def handle(self, device: PeerId, request: BoardRequest) -> None:
        """Answer the request of a connected device."""
        if self._budget.spend(self.table.networks[device], self._loop.time()):
            self._spawn(self._handle_request(device, request))
        else:
            self._send(device, BoardReply(request.number, _BUSY))

    async def _handle_request(self, device: PeerId, request: BoardRequest) -> None:
        if (network := self.table.networks.get(device)) is None:
            return
        try:
            match request.question:
                case PostOffer(record):
                    self.table.post(device, record, time.time())
                    reply = BoardReply(request.number)
                case SearchOffers() as search:
                    found = await self._search_in_turn(network, search)
                    records = tuple((each, self._origin(each.owner, device)) for each in found)
                    reply = BoardReply(request.number, records=records)
                case CallDevice(target):
                    reply = BoardReply(request.number, ticket=self._call(device, network, target))
                case _ as never:
                    assert_never(never)
        except ValueError as error:
            reply = BoardReply(request.number, str(error))
        self._send(device, reply)

    async def _search_in_turn(self, network: str, search: SearchOffers) -> tuple[Record, ...]:
        if self._searches[network] >= _SEARCHES_MAX:
            raise ValueError(_BUSY)
        self._searches[network] += 1
        try:
            async with self._turns.setdefault(network, asyncio.Lock()):
                return await self._search(search)
        finally:
            self._searches -= Counter([network])

    async def _search(self, search: SearchOffers) -> tuple[Record, ...]:
        requirement, parties = parse_search(search.requirement), set(search.parties)
        found = []
        for count, posting in enumerate(self.table.current(time.time()), 1):
            if posting.party in parties if parties else matches(posting.offer, requirement):
                found.append(posting)
            if count % _SEARCH_CHUNK == 0:
                await asyncio.sleep(0)
        found = [each for each in found if each.record.owner in self.table.networks]
        random.shuffle(found)
        fair = interleave(found, lambda each: each.party) if parties else self.table.order_fairly(found, random.shuffle)
        return tuple(each.record for each in islice(fair, RESULTS_MAX))

    # --- calls -------------------------------------------------------------------------------------------------------

    def _call(self, caller: PeerId, network: str, target: PeerId) -> bytes:
        if target == caller or target not in self.table.networks:
            raise ValueError("that device is not connected")
        if self.id in (caller, target):
            tickets = [self._port.entropy(TICKET_BYTES)] * 2
            self._arrivals[tickets[0]] = self._loop.create_future()
            self._spawn(self._expire(tickets[0]))
        elif not (tickets := self.relay.reserve(caller, target, network)):
            raise ValueError("its owner's limits allow no more relayed links")
        self._send(target, IncomingCall(tickets[1], caller, self._origin(caller, target)))
        return tickets[0]

    def _origin(self, device: PeerId, shown_to: PeerId) -> int:
        return int.from_bytes(
            hmac.digest(self._salt, f"{self.table.networks[device]} {shown_to}".encode(), "sha256")[:7]
        )

    def _redeem(self, ticket: bytes, stream: Any) -> bool:
        arrival = self._arrivals.get(ticket)
        if arrival is None or arrival.done():
            return self.relay.redeem(ticket, stream)
        arrival.set_result(stream)
        return True

    async def take_stream(self, ticket: bytes) -> Any:
        """The stream of a call in which this device is one end. Raises LinkError."""
        if (arrival := self._arrivals.get(ticket)) is not None:
            await asyncio.wait([arrival], timeout=TICKET_S)
            if arrival.done() and self._arrivals.pop(ticket, None) is not None:
                with suppress(OSError):  # TLS reports it
                    arrival.result().send(TICKET_MARK)
                return arrival.result()
        raise LinkError("timeout", "the other end did not arrive")

    async def _expire(self, ticket: bytes) -> None:
        try:
            await asyncio.sleep(TICKET_S)
        finally:
            if (arrival := self._arrivals.pop(ticket, None)) is not None and arrival.done():
                self._port.raw.discard(arrival.result())


def _within_open_files(limits: BoardLimits) -> BoardLimits:
    """Leave half of the process's file descriptors to the mesh."""
    share = min(1.0, SYSTEM.open_files_max() / 2 / (limits.devices + 2 * limits.circuits))
    return BoardLimits(max(1, int(limits.devices * share)), max(1, int(limits.circuits * share)), limits.relay_mbit)
