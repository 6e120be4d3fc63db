"""The terms on which a device is lent, and the balances with other meshes, as the HTTP API presents them."""

from typing import Annotated, Final, Literal

import msgspec

from meshwit.model.outsiders import WorkKind

Audience = Literal["partners", "anybody"]
LendWhen = Literal["idle", "always"]
SPACE_BYTES_MIN: Final = 128 << 20
"""A device must lend at least this much memory, and as much disk space."""
MBIT_MIN: Final = 5.0
"""At less, the pause after one frame looks like a dead link."""
_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class LendingTerms(msgspec.Struct, frozen=True, kw_only=True):
    """What all borrowers together may use of a device.

    Attributes:
        hours: by the device's clock: `mon-fri 18:00-08:00; sat,sun`, or `always`.
        when: `idle` pauses while someone uses the device, if its system reports that.
        cores: 0 for all that the mesh may use.
        memory_bytes: 0 for half of what the mesh may use.
        mbit: bandwidth in each direction, in Mbit/s; 0 for no limit.
    """

    enabled: bool = False
    to: Audience = "partners"
    kinds: tuple[WorkKind, ...] = ("activities", "blender")
    hours: Annotated[str, msgspec.Meta(max_length=150)] = "always"
    when: LendWhen = "idle"
    cores: Annotated[int, msgspec.Meta(ge=0, le=100_000)] = 0
    memory_bytes: _Bytes = 0
    disk_bytes: _Bytes = 20 << 30
    mbit: Annotated[float, msgspec.Meta(ge=0, le=1e6)] = 0.0


class LendingChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """New terms for some of the owner's devices; by default for this one.

    Attributes:
        terms: the fields of `LendingTerms` that change.
        where: selects the devices that meet this requirement; an empty one selects all.
    """

    terms: dict[str, bool | int | float | str | list[str]] = {}
    names: list[str] = []
    where: str | None = None


class LendingView(msgspec.Struct, frozen=True, kw_only=True):
    """The lending of one of the owner's devices.

    Attributes:
        applied: the device has confirmed the terms.
        note: why it does not lend although that is enabled. Short pauses are known only for this device.
        borrowers: running tasks by the name of their mesh; known only for this device.
    """

    id: str
    name: str
    terms: LendingTerms
    applied: bool = True
    note: str = ""
    borrowers: dict[str, int] = {}


class CreditBalance(msgspec.Struct, frozen=True, kw_only=True):
    """The sum of the receipts between this mesh and another, in weighted device hours.

    Attributes:
        balance_hours: lent minus borrowed; positive if the other mesh owes this one.
        metered_hours: lent time as this mesh measured it, with or without a receipt.
    """

    party: str
    name: str
    lent_hours: float
    borrowed_hours: float
    balance_hours: float
    metered_hours: float
    lent_items: int
    borrowed_items: int
