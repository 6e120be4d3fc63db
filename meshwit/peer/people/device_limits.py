"""Let an owner limit any of their devices from any other, also while it is off. Shell.

Each change is a record under the device's topic. The device applies those of its owner and then publishes the result
itself, which acknowledges them and keeps the limits if their author leaves.
"""

import contextlib
import time
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.control.views import DeviceLimits, DeviceLimitsView
from meshwit.peer.mesh.peer_views import own_device
from meshwit.peer.people.working_hours import WorkingHours

KIND: Final = "limits"
MEMORY_BYTES_MIN: Final = 128 * 2**20
"""A worker process alone takes a good part of this."""


class OwnerLimits:
    """The limits of the owner's devices.

    Args:
        is_own: true for the owner's devices, including this one.
        peers: lists the devices, this one first.
        when_of: returns the condition under which a device says it works.
        apply: puts limits into force on this device.
    """

    def __init__(
        self,
        bulletin: BulletinService,
        is_own: Callable[[PeerId], bool],
        peers: Callable[[], list[PeerView]],
        when_of: Callable[[PeerId], str],
        apply: Callable[[DeviceLimits], None],
    ) -> None:
        self._bulletin = bulletin
        self._me = bulletin.replica.me
        self._is_own = is_own
        self._peers = peers
        self._when_of = when_of
        self._apply = apply
        self._applied = DeviceLimits()
        bulletin.replica.subscribe(KIND, lambda _: self.refresh())

    def views(self) -> list[DeviceLimitsView]:
        """The limits of each of the owner's devices, this one first."""
        return [self._view(each) for each in self._peers() if each.own]

    async def change(self, name: str, asked: DeviceLimits) -> DeviceLimitsView:
        """Change the limits of one of the owner's devices; an empty name means this one. Raises PeerError."""
        peers = self._peers()
        peer = own_device(name or peers[0].id, peers, "set its limits")
        device = PeerId(peer.id)
        if error := _limits_error(asked):
            raise PeerError(error)
        if changes := {field: value for field, value in msgspec.structs.asdict(asked).items() if value is not None}:
            await self._bulletin.publish(
                f"{KIND}:{device}", msgspec.structs.replace(self._latest(device)[1], **changes)
            )
        return next(each for each in self.views() if each.id == device)

    def refresh(self) -> None:
        """Apply the owner's latest change to this device."""
        author, limits = self._latest(self._me)
        # These two are saved with the startup options, where `meshwit up` and `meshwit rest` change them too.
        persistent = msgspec.structs.replace(limits, when=None, rests_until=None)
        if limits != self._applied:
            self._applied = persistent
            self._apply(limits)
        if (author, limits) != (self._me, persistent):
            with contextlib.suppress(ValueError):
                self._bulletin.replica.publish(f"{KIND}:{self._me}", persistent, time.time())

    def _latest(self, device: PeerId) -> tuple[PeerId, DeviceLimits]:
        records = reversed(self._bulletin.replica.read(f"{KIND}:{device}", DeviceLimits).items())
        return next(
            ((by, each) for by, each in records if self._is_own(by) and not _limits_error(each)),
            (device, DeviceLimits()),
        )

    def _view(self, peer: PeerView) -> DeviceLimitsView:
        author, limits = self._latest(PeerId(peer.id))
        return DeviceLimitsView(
            id=peer.id,
            name=peer.name,
            hours=limits.hours or "always",
            cores=limits.cores or 0,
            memory_bytes=limits.memory_bytes or 0,
            when=limits.when or self._when_of(PeerId(peer.id)),
            applied=author == peer.id,
            note=peer.note,
        )


def _limits_error(limits: DeviceLimits) -> str:
    try:
        WorkingHours(limits.hours or "always")
    except ValueError as error:
        return str(error)
    is_small = 0 < (limits.memory_bytes or 0) < MEMORY_BYTES_MIN
    return f"a memory limit is at least {MEMORY_BYTES_MIN // 2**20} MiB" if is_small else ""
