"""Partners, boards and offers in the control API."""

from typing import Annotated

import msgspec

from meshwit.model.outsiders import LendingOffer


class BoardLimits(msgspec.Struct, frozen=True):
    """What a board's owner allows. A device takes one file descriptor, and a circuit two.

    Attributes:
        devices: connected at a time; each can post one offer.
        circuits: relayed links at a time.
        relay_mbit: for all circuits and both directions together; 0 turns relaying off.
    """

    devices: Annotated[int, msgspec.Meta(ge=1, le=100_000)] = 256
    circuits: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 128
    relay_mbit: Annotated[float, msgspec.Meta(ge=0, le=1e6)] = 100.0


class HostedBoard(msgspec.Struct, frozen=True):
    """The board on this device. Unless it is `public`, it serves only this mesh and its partners."""

    public: bool
    addresses: list[str]
    limits: BoardLimits
    devices: int
    offers: int
    circuits: int
    relayed_bytes: int


class BoardView(msgspec.Struct, frozen=True):
    """A board that the mesh uses. Unless it is `public`, the mesh meets only partners there."""

    id: str
    addresses: list[str]
    public: bool
    connected: bool
    error: str


class PartyView(msgspec.Struct, frozen=True):
    """Another mesh. `links` counts its devices that are linked to this one; `reason` is that of a block."""

    name: str
    partner: bool
    blocked: bool
    reason: str
    links: int


class ExchangeView(msgspec.Struct, frozen=True):
    """The mesh's place in the exchange. `party` is its id, which is empty until it first pairs or adds a board."""

    party: str
    parties: list[PartyView]
    boards: list[BoardView]
    hosted: HostedBoard | None


class FoundOffer(msgspec.Struct, frozen=True):
    """The offer of a device of the party called `name`."""

    name: str
    partner: bool
    device: str
    offer: LendingOffer


class FoundOffers(msgspec.Struct, frozen=True):
    """The result of a search, with an error for each board that did not answer."""

    offers: list[FoundOffer]
    errors: list[str]


class PairingInvite(msgspec.Struct, frozen=True):
    """A pairing token; `note` says what limits its reach."""

    token: str
    expires_at: int
    note: str
