"""Devices of other meshes that lend or borrow, and what they offer."""

from typing import Final, Literal

import msgspec

from meshwit.model.ids import PeerId

WorkKind = Literal["activities", "blender", "programs"]
WORK_KINDS: Final[tuple[WorkKind, ...]] = ("activities", "blender", "programs")
_PREFIX: Final = "~"


def outsider_id(device: PeerId) -> PeerId:
    """The id by which jobs know a device of another mesh. No member has it, so it inherits no member's rights."""
    return PeerId(_PREFIX + device)


def is_outsider(peer: str) -> bool:
    """True for the id of a lender or borrower."""
    return peer.startswith(_PREFIX)


class Outsider(msgspec.Struct, frozen=True):
    """An authenticated device of another mesh.

    Attributes:
        id: from `outsider_id`.
        party: the proven identity of its mesh, to which credit and blocks apply.
        name: of the party, safe to display, and different for different parties.
    """

    id: PeerId
    party: str
    name: str


class LendingOffer(msgspec.Struct, frozen=True):
    """All that a borrower learns of a lender. Nothing proves these claims.

    Attributes:
        slots: concurrent tasks; 0 while it does not lend.
        capabilities: for requirements; nothing that identifies the device or its owner.
        controllers: versions by reference.
    """

    slots: int = 0
    kinds: tuple[str, ...] = ()
    capabilities: dict[str, bool | int | float | str] = {}
    controllers: dict[str, str] = {}
    hours: str = ""
