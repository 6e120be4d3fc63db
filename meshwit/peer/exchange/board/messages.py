"""Messages on the BOARD channel. None contains an address. Core."""

from typing import Annotated, Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record
from meshwit.peer.transport.raw_streams import TICKET_BYTES

ENTRANCE: Final = b"meshwit board 1\0"
"""The fixed ticket that leads to the board on a peer's port, and the realm of its handshakes."""
RESULTS_MAX: Final = 64
PARTIES_MAX: Final = 64
SILENT_S: Final = 60.0
"""Silence that ends a link to a board. Lower: a full uplink ends it; higher: dead lenders stay listed longer."""

type _Ticket = Annotated[bytes, msgspec.Meta(min_length=TICKET_BYTES, max_length=TICKET_BYTES)]
type _Id = Annotated[PeerId, msgspec.Meta(max_length=32)]


class PostOffer(msgspec.Struct, frozen=True, tag=1):
    """Replaces the sender's offer; None withdraws it."""

    record: Record | None


class SearchOffers(msgspec.Struct, frozen=True, tag=2):
    """Asks for the lenders of `parties`, or without any, for public offers that meet a requirement."""

    requirement: str = ""
    parties: Annotated[tuple[str, ...], msgspec.Meta(max_length=PARTIES_MAX)] = ()


class CallDevice(msgspec.Struct, frozen=True, tag=3):
    """Asks for a ticket that leads to a connected device."""

    device: _Id


type BoardQuestion = PostOffer | SearchOffers | CallDevice


class BoardRequest(msgspec.Struct, frozen=True):
    """A question to a board."""

    number: Annotated[int, msgspec.Meta(ge=0)]
    question: BoardQuestion


class BoardReply(msgspec.Struct, frozen=True, tag=1):
    """The reply to the request with this number. Each record comes with its origin, as in `IncomingCall`."""

    number: int
    error: str = ""
    records: Annotated[tuple[tuple[Record, int], ...], msgspec.Meta(max_length=RESULTS_MAX)] = ()
    ticket: _Ticket | None = None


class IncomingCall(msgspec.Struct, frozen=True, tag=2):
    """Asks a device to present a ticket. `origin` is the same for callers on one network, without revealing it."""

    ticket: _Ticket
    caller: _Id
    origin: int


type FromBoard = BoardReply | IncomingCall
