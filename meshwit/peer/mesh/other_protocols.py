"""Tracks the running members whose protocol differs from this peer's, and says what joins them again. Shell.

Gossip does not reach them, so all that is known of one comes from a handshake with it.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.model.display_text import list_some
from meshwit.model.ids import PeerId, short_id
from meshwit.peer.control.views import Finding, PeerView
from meshwit.peer.mesh.address_book import PEERS_MAX
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh.owner_notices import Notices
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.links import LinkError, Links, PeerInfo
from meshwit.peer.trust.certificates import decode_chain
from meshwit.peer.trust.profile_marks import OTHER_PROTOCOL_FILE
from meshwit.version import PROTOCOL, __version__

INCOMPATIBLE: Final = "incompatible"
"""The `PeerView.state` of such a member."""
DIAL_EVERY_S: Final = 15.0
"""Interval at which those without a bridge are dialled. Higher lists one for longer after it has stopped."""
DIALS_MAX: Final = 8
"""Dials in one round; further members wait for the next."""
_RESTART: Final = "run: meshwit down, then meshwit up"


class _Mismatch(NamedTuple):
    """What decides how a member and this device are joined again. Members that agree in it share one notice.

    Attributes:
        version: that of a newer member, if it is known.
        can_update: `meshwit update` works between the two, because they have a bridge and the same owner.
    """

    protocol: int
    version: str
    can_update: bool

    def advise(self, here: str, there: str) -> str:
        """What to type, given the names of this device and of the members."""
        is_older = self.protocol < PROTOCOL
        if self.can_update:
            return f"on {here if is_older else there}, run: meshwit update"
        if is_older:
            return f"on {there}, install meshwit {__version__} and {_RESTART}"
        wanted = f"meshwit {self.version}" if self.version else f"the meshwit of {there}"
        return f"on {here}, install {wanted} and {_RESTART}"


class OtherProtocols:
    """The members with another protocol that this peer has met since its start.

    Args:
        addresses_of: returns where a member may listen; empty if it is unknown or expelled.
        known_name: returns the name under which a member was last seen; empty if it is unknown.
        is_own: returns whether a member has the same owner as this device.
        spawn: runs a coroutine while the peer lives.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        links: Links,
        notices: Notices,
        *,
        addresses_of: Callable[[PeerId], Sequence[Address]],
        known_name: Callable[[PeerId], str],
        is_own: Callable[[PeerId], bool],
        spawn: Callable[[Coroutine[Any, Any, object]], None],
    ) -> None:
        self._keeper = keeper
        self._links = links
        self._notices = notices
        self._addresses_of = addresses_of
        self._known_name = known_name
        self._is_own = is_own
        self._spawn = spawn
        self._met: dict[PeerId, PeerInfo] = {}
        self._has_met = asyncio.Event()
        self._reported: set[str] = set()
        self.running: dict[PeerId, PeerInfo] = {}

    def start(self) -> None:
        """Accept bridges from now on."""
        bridges = self._links.bridges
        bridges.on_met, bridges.on_closed, bridges.on_claimed = self._add, self._mark_absent, self._dial_back
        self._links.allow_bridges()
        self._keeper.on_change.append(lambda _: self._drop_expelled())
        self._report()
        self._spawn(self._keep_dialling())

    def forget(self, peer: PeerId) -> None:
        """Stop tracking a member, because it is linked or expelled."""
        self._met.pop(peer, None)
        self._mark_absent(peer)

    def describe(self, view: PeerView) -> PeerView:
        """Add what is known here to the view of a device."""
        if (info := self.running.get(PeerId(view.id))) is None:
            return view
        return msgspec.structs.replace(
            view,
            name=info.name,
            state=INCOMPATIBLE,
            protocol=info.protocol,
            version=info.version,
            seen_s=None,
            note=f"uses protocol {info.protocol}: {self._compare(info).advise(self._own_name(), info.name)}",
        )

    def _add(self, info: PeerInfo) -> None:
        if info.id not in self._met and len(self._met) >= PEERS_MAX:
            return
        certified = decode_chain(info.chain)[-1].name
        name = info.name or self._known_name(info.id) or certified or short_id(info.id)
        self._met[info.id] = self.running[info.id] = msgspec.structs.replace(info, name=name)
        self._has_met.set()
        self._report()

    def _mark_absent(self, peer: PeerId) -> None:
        if self.running.pop(peer, None) is not None:
            self._report()

    def _drop_expelled(self) -> None:
        for info in list(self._met.values()):
            if self._keeper.admits(info.chain, info.key):
                self.forget(info.id)
                self._links.bridges.close(info.id)

    def _dial_back(self, peer: PeerId) -> None:
        if peer not in self.running and self._addresses_of(peer):
            self._spawn(self._dial(peer))

    async def _dial(self, peer: PeerId) -> None:
        announced = self._met[peer].addresses if peer in self._met else ()
        try:
            await self._links.connect(peer, [*self._addresses_of(peer), *announced])
        except LinkError as error:
            if error.kind != "other_protocol" and self._links.bridges.get(peer) is None:
                self._mark_absent(peer)

    async def _keep_dialling(self) -> None:
        while await self._has_met.wait():
            await asyncio.sleep(DIAL_EVERY_S)
            due = [peer for peer in self._met if self._links.bridges.get(peer) is None][:DIALS_MAX]
            for peer in due:
                self._met[peer] = self._met.pop(peer)  # it now comes last
            await asyncio.gather(*map(self._dial, due))
            self._report()  # a notice ends unless it is repeated
            if not self._met:
                self._has_met.clear()

    def _compare(self, info: PeerInfo) -> _Mismatch:
        can_update = self._links.bridges.get(info.id) is not None and self._is_own(info.id)
        return _Mismatch(info.protocol, info.version if info.protocol > PROTOCOL else "", can_update)

    def _own_name(self) -> str:
        return self._known_name(self._keeper.signer.id)

    def _report(self) -> None:
        alike: dict[_Mismatch, list[str]] = {}
        for info in self.running.values():
            alike.setdefault(self._compare(info), []).append(info.name)
        findings = {}
        for mismatch, names in alike.items():
            devices = list_some(sorted(names))
            kind = f"protocol {mismatch.protocol} {mismatch.version} {mismatch.can_update}"
            findings[kind] = Finding(
                state="fail",
                what=f"protocol: {PROTOCOL} here, but {mismatch.protocol} on {devices}",
                why="no work is shared between different protocols",
                do=mismatch.advise(self._own_name(), devices),
            )
        for kind in sorted(self._reported | findings.keys()):
            self._notices.set_notice(kind, findings.get(kind))
        self._reported = set(findings)
        marker = self._keeper.folder / OTHER_PROTOCOL_FILE
        with suppress(OSError):  # without it, only jobs lack the warning
            if findings:
                marker.touch(0o600)
            else:
                marker.unlink(missing_ok=True)
