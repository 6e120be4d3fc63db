"""Builds the `member` record of this peer from a survey of the device at the start. Adapter."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Final

from meshwit.bench.allowed_functions import function_capabilities
from meshwit.bench.capabilities import capabilities
from meshwit.bench.cores import usable_cores
from meshwit.model.records import RECORD_BYTES_MAX
from meshwit.peer.control.options import UpOptions
from meshwit.peer.mesh.profile import MemberProfile, encode, plain
from meshwit.peer.wire.handshake.messages import PROTOCOL, PROTOCOL_MIN
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import controller_versions
from meshwit.system import SYSTEM
from meshwit.version import __version__

_ADDRESSES_BYTES: Final = 2048
"""Room for the addresses, which are added later and change."""


def member_profile(options: UpOptions, name: str, device: str, chain: bytes) -> MemberProfile:
    """The profile without addresses and port; takes some tenths of a second, to ask drivers and import controllers.

    Raises:
        ValueError: a property set by the owner has an invalid name, or the profile is too long for a record.
        BrokenController, ControllerClash: an installed controller cannot be used.
    """
    usable = installed().usable()
    found = (
        {"peer": name, "peer.started": int(time.time())}
        | capabilities(options.properties or {})
        | function_capabilities(options.functions or (), pickle=options.allow_pickle)
    )
    for more in usable.values():
        found |= more
    profile = MemberProfile(
        name=name,
        chain=chain,
        device=device,
        meshwit=__version__,
        protocols=(PROTOCOL_MIN, PROTOCOL),
        system=plain(f"{SYSTEM.title} {found['os.version']}, {found['arch']}"),
        capabilities={key: value for key, value in found.items() if isinstance(value, bool | int | float | str)},
        controllers=versions_of(usable),
        slots=options.slots if options.slots is not None else usable_cores(),
        when=options.when or "always",
        open=options.open,
    )
    length = len(encode(profile))
    if length > RECORD_BYTES_MAX - _ADDRESSES_BYTES:
        raise ValueError(
            f"the profile of this device has {length} bytes, too many: use fewer or shorter properties and controllers"
        )
    return profile


def versions_of(controllers: Iterable[str]) -> dict[str, str]:
    """The versions of installed controllers, by class reference."""
    versions = controller_versions(installed())
    return {each: versions[each] for each in controllers}
