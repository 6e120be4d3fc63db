"""Shows on which devices work keeps failing, and takes devices out of service. Shell.

A leader publishes the items that failed on a device but succeeded on another, and clears that record when the device
finishes such work again. A drain is a record too, so it outlasts restarts and reaches a device that is off.
"""

import contextlib
import time
from collections.abc import Callable, Iterable
from typing import Final

import msgspec
from starlette.routing import BaseRoute

from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.control.browser.grants import MANAGING
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.leader.effects import BlameDevice
from meshwit.peer.mesh.peer_views import match_peers
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.policy.roles import Right

FAILURES_SHOWN_MIN: Final = 2
FAILURES_KEPT_S: Final = 24 * 3600.0


class DrainRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Takes a device out of service, or returns it. An empty name means this device."""

    name: str = ""
    drained: bool = True


class _Failures(msgspec.Struct, frozen=True):
    count: int = 0
    activity: str = ""
    error: str = ""


class DeviceHealth:
    """Publishes and reads the failures and drains of devices. `apply` is called with whether this device is drained."""

    def __init__(
        self,
        bulletin: BulletinService,
        policy: MeshPolicy,
        peers: Callable[[], list[PeerView]],
        apply: Callable[[bool], None],
    ) -> None:
        self._bulletin, self._replica = bulletin, bulletin.replica
        self._policy, self._peers, self._apply = policy, peers, apply
        for kind in ("drain", "role", "device"):  # the last two decide who may drain
            self._replica.subscribe(kind, lambda _: self.refresh())

    @property
    def route(self) -> BaseRoute:
        """That of the control API."""
        return post_route("devices/drain", DrainRequest, DeviceHealth.drain, self.drain, MANAGING)

    def refresh(self) -> None:
        """Apply the latest decision about this device."""
        self._apply(self._is_drained(self._replica.me))

    async def drain(self, asked: DrainRequest) -> str:
        """Drain a device or return it to service, as its owner or an admin. Returns a message."""
        peers = self._peers()
        if len(found := match_peers(asked.name or peers[0].id, peers)) != 1:
            raise PeerError(f"{len(found) or 'no'} devices are named {asked.name}", "list them: meshwit peers")
        peer = found[0]
        if not peer.may_drain:
            raise PeerError(f"only the owner of {peer.name} or an admin may drain it")
        await self._bulletin.publish(f"drain:{peer.id}", asked.drained)
        state = "finishes its running tasks, and takes no more from other devices" if asked.drained else "is in service"
        return f"{peer.name} {state}"

    def blame(self, blame: BlameDevice) -> None:
        """Count items that only one device has failed."""
        if not is_outsider(blame.peer):
            count = min(self._read_failures(blame.peer).count, 10**9) + blame.count
            self._publish(blame.peer, _Failures(count, blame.activity[:200], one_line(blame.error, 200)))

    def clear(self, activity: str, devices: Iterable[PeerId]) -> None:
        """Forget the failures of devices that have now finished items of the same activity."""
        for device in devices:
            if activity and self._read_failures(device).activity == activity:
                self._publish(device, _Failures())

    def describe(self, view: PeerView) -> PeerView:
        """Add what is known here to the view of a device."""
        device = PeerId(view.id)
        view = msgspec.structs.replace(
            view, drained=self._is_drained(device), may_drain=self._may_drain(self._replica.me, device)
        )
        if (failures := self._read_failures(device)).count < FAILURES_SHOWN_MIN:
            return view
        text = f"failed {failures.count:,} items that other devices finished: {one_line(failures.error, 200)}"
        return msgspec.structs.replace(view, failures=failures.count, note="; ".join(filter(None, (view.note, text))))

    def _may_drain(self, by: PeerId, device: PeerId) -> bool:
        policy = self._policy
        return policy.person_of(by).id == policy.person_of(device).id or policy.may(by, Right.MANAGE)

    def _is_drained(self, device: PeerId) -> bool:
        records = reversed(self._replica.read(f"drain:{device}", bool).items())
        return next((drained for by, drained in records if self._may_drain(by, device)), False)

    def _read_failures(self, device: PeerId) -> _Failures:
        records = reversed(self._replica.read(f"failures:{device}", _Failures).items())
        return next((failures for by, failures in records if self._policy.may_stand_by(by)), _Failures())

    def _publish(self, device: PeerId, failures: _Failures) -> None:
        with contextlib.suppress(ValueError):
            self._replica.publish(f"failures:{device}", failures, time.time(), time.time() + FAILURES_KEPT_S)
