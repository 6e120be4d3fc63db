"""Payloads of the records in which a peer describes itself, one per topic.

`score` is in `meshwit.bench.scores`, `rates` in `meshwit.peer.rates.activity_rates`, `jobs` in `job_news`; the rest
are here.

Every payload is a MessagePack map. Remote data is validated once, here: strings are truncated and numbers limited to
their ranges.
"""

from math import isfinite
from typing import Final

import msgspec

from meshwit.peer.transport.addresses import ADDRESSES_MAX
from meshwit.peer.trust.certificates import clean_name
from meshwit.requirements.expressions import is_name

MEMBER: Final = "member"
SCORE: Final = "score"
LOAD: Final = "load"
RATES: Final = "rates"
PENDING: Final = "pending"
FORGOTTEN: Final = "mesh:forgotten"

TEXT_LENGTH_MAX: Final = 200
CAPABILITIES_MAX: Final = 200
CONTROLLERS_MAX: Final = 200
PENDING_MAX: Final = 16
ENDS_AT: Final = "peer.ends"
"""The capability that marks a temporary peer; see `UpOptions.ends_at`."""
FORGOTTEN_MAX: Final = 32


class MemberProfile(msgspec.Struct, frozen=True):
    """Topic `member`: a peer's identity, certificates and capabilities.

    Attributes:
        chain: certificates, encoded by `meshwit.peer.trust.certificates`.
        device: shared by all peers of one user on one device.
        addresses: device addresses as strings, all with the same port.
        system: human-readable, e.g. `Linux 6.1, x86_64`.
        slots: number of concurrent tasks.
        when: when the device may work for others: `always`, `idle`, `plugged-in` or `never`.
        builds: of the packages that its controllers come from, also if it cannot run them; see `plugins.builds`.
    """

    name: str
    chain: bytes
    device: str = ""
    addresses: tuple[str, ...] = ()
    port: int = 0
    meshwit: str = ""
    system: str = ""
    capabilities: dict[str, bool | int | float | str] = {}
    controllers: dict[str, str] = {}
    slots: int = 0
    when: str = "always"
    open: bool = False
    builds: dict[str, str] = {}


class LoadProfile(msgspec.Struct, frozen=True):
    """Topic `load`: load of the device. A value that the system does not report is None."""

    free_slots: int = 0
    busy_cores: float = 0.0
    memory_free: int = 0
    battery: float | None = None
    plugged_in: bool | None = None
    temperature_c: float | None = None
    jobs: int = 0
    resting: str = ""
    """The reason why the device may not work now; empty if it may."""
    clock: float = 0.0
    """Its clock reading in seconds since 1970; 0 if not reported."""
    load_known: bool = True
    """False if the system hides its CPU load; `busy_cores` is then 0."""
    has_full_disk: bool = False
    """A disk to which the peer or its tasks write is full."""


class PendingProfile(msgspec.Struct, frozen=True):
    """Topic `pending`: devices that wait for admission at this peer: id, name and the two words shown."""

    waiting: tuple[tuple[str, str, str], ...] = ()


class ForgottenProfile(msgspec.Struct, frozen=True):
    """Topic `mesh:forgotten`: permanently removed members, with id, name and time of removal."""

    members: tuple[tuple[str, str, float], ...] = ()


def encode(profile: msgspec.Struct) -> bytes:
    """The payload."""
    return msgspec.msgpack.encode(profile)


def decode[P: msgspec.Struct](payload: bytes, form: type[P]) -> P | None:
    """Decode a payload and sanitize its values; None if malformed."""
    try:
        profile = msgspec.msgpack.decode(payload, type=form)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    match profile:
        case MemberProfile():
            return _validate_member(profile)  # type: ignore[return-value]
        case LoadProfile():
            numbers = (profile.free_slots, profile.busy_cores, profile.memory_free, profile.jobs)
            if not all(0 <= value < 2**62 for value in numbers):
                return None
            return msgspec.structs.replace(
                profile,
                battery=_if_in_range(profile.battery, 0.0, 1.0),
                temperature_c=_if_in_range(profile.temperature_c, -273.0, 1000.0),
                resting=sanitize(profile.resting),
                clock=_if_in_range(profile.clock, 0.0, 2.0**40) or 0.0,
            )
        case PendingProfile():
            waiting = tuple(
                (sanitize(device_id), sanitize(name, 64), sanitize(words, 64))
                for device_id, name, words in profile.waiting[:PENDING_MAX]
            )
            return PendingProfile(waiting)  # type: ignore[return-value]
    return profile


def sanitize(text: str, length_max: int = TEXT_LENGTH_MAX) -> str:
    """Sanitize a remote string for the terminal: strip control characters and limit its length."""
    if len(text) <= length_max and text.isprintable():
        return text
    shown = "".join(letter if letter.isprintable() else "?" for letter in text[:length_max])
    return shown if len(text) <= length_max else f"{shown[:-1]}…"


def _if_in_range(value: float | None, least: float, most: float) -> float | None:
    """The number if it is in range; None for any other, which counts as not reported."""
    return value if value is not None and least <= value <= most else None


def _validate_member(profile: MemberProfile) -> MemberProfile | None:
    if not 0 <= profile.port < 65536 or not profile.name or not 0 <= profile.slots < 100_000:
        return None
    capabilities = {
        name: sanitize(value) if isinstance(value, str) else value
        for name, value in list(profile.capabilities.items())[:CAPABILITIES_MAX]
        if len(name) <= TEXT_LENGTH_MAX and is_name(name) and not (isinstance(value, float) and not isfinite(value))
    }
    controllers, builds = (
        {sanitize(name): sanitize(value, 50) for name, value in list(each.items())[:CONTROLLERS_MAX]}
        for each in (profile.controllers, profile.builds)
    )
    return msgspec.structs.replace(
        profile,
        name=clean_name(profile.name),
        device=sanitize(profile.device, 64),
        addresses=tuple(sanitize(each, 64) for each in profile.addresses[:ADDRESSES_MAX]),
        meshwit=sanitize(profile.meshwit, 50),
        system=sanitize(profile.system),
        capabilities=capabilities,
        controllers=controllers,
        builds=builds,
        when=sanitize(profile.when, 20),
    )
