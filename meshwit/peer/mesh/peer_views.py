"""Convert gossiped records into `PeerView`s for display. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from meshwit.events import OTHER_BUILD
from meshwit.model.ids import PeerId, short_id
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.control.views import begins_name
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile
from meshwit.peer.rates.activity_rates import Unit, format_rate
from meshwit.plugins.builds import builds_differ
from meshwit.plugins.packages import package_of

UNLINKED: Final = "no connection: it gets no work from here"
FULL_DISK: Final = "has a full disk"
UNLINKED_AFTER_S: Final = 10.0
"""Grace period for a missing connection, to allow for startup or an address change."""
STATE_ORDER: Final = ("alive", "suspect", "left", "dead")


class KnownPeer(msgspec.Struct, frozen=True, kw_only=True):
    """One peer as this device knows it; this device has one too.

    Attributes:
        state: `alive`, `suspect`, `dead` or `left`.
        heard_s: seconds since the last sign of life; None if there was none.
    """

    id: PeerId
    me: bool = False
    state: str = "alive"
    member: MemberProfile | None = None
    scores: Mapping[str, float] = {}
    load: LoadProfile | None = None
    rates: Mapping[str, tuple[float, Unit]] = {}
    round_trip_s: float | None = None
    heard_s: float | None = None
    address: str = ""
    remembered_name: str = ""
    """The name in the address book, for a peer that has not been heard yet."""
    unlinked_s: float = 0.0
    """Time for which it has been alive without a connection to this peer."""


def peer_views(known_peers: Iterable[KnownPeer], own_version: str) -> list[PeerView]:
    """One view per peer: this device, then live peers by score, then the rest by name."""
    peers = list(known_peers)
    working = {one.id: _throughput(one) for one in peers if one.state in ("alive", "suspect")}
    total = sum(working.values())
    own = next((one.member for one in peers if one.me and one.member), MemberProfile("", b""))
    views = [_view(one, working.get(one.id, 0.0) / total if total else 0.0, own_version, own) for one in peers]
    return sorted(views, key=lambda view: (not view.me, STATE_ORDER.index(view.state), -view.score, view.name, view.id))


def own_device(name: str, peers: list[PeerView], action: str) -> PeerView:
    """The named device, for an action that only its owner may take. Raises PeerError."""
    if len(found := match_peers(name, peers)) != 1:
        raise PeerError(f"{len(found) or 'no'} devices are named {name}", own_devices_hint(peers))
    if not found[0].own:
        raise PeerError(f"only the owner of {found[0].name} may {action}", own_devices_hint(peers))
    return found[0]


def own_devices_hint(peers: list[PeerView]) -> str:
    """The hint of an error that lists the user's devices."""
    return f"yours: {', '.join(each.name for each in peers if each.own)}"


def match_peers(name: str, peers: Iterable[PeerView]) -> list[PeerView]:
    """Peers matching a name, id, short id or a prefix of one; an exact match excludes the others."""
    wanted = name.strip().lower()
    everyone = list(peers)
    # Ids first: a peer chooses its name, not its id, so it cannot hide behind the id of another.
    exact = [one for one in everyone if wanted in (one.id, short_id(one.id))]
    exact = exact or [one for one in everyone if wanted == one.name.lower()]
    if exact or not wanted:
        return exact
    begun = [one for one in everyone if begins_name(one.name, wanted)]
    return begun or [one for one in everyone if len(wanted) >= 4 and one.id.startswith(wanted.replace("-", ""))]


def _throughput(one: KnownPeer) -> float:
    """A peer's contribution to the mesh: its score, scaled by the fraction of cores it shares."""
    if one.member is None or (one.load is not None and one.load.resting):
        return 0.0
    cores = _valid_count(one.member.capabilities.get("cpu.cores"))
    given = min(1.0, one.member.slots / cores) if cores else 1.0
    return one.scores.get("score", 0.0) * given


def _view(one: KnownPeer, share: float, own_version: str, own: MemberProfile) -> PeerView:
    view = PeerView(
        id=one.id,
        name=one.remembered_name or short_id(one.id),
        me=one.me,
        state=one.state,
        share=share,
        round_trip_s=one.round_trip_s,
        seen_s=one.heard_s,
        address=one.address,
        rates={activity: format_rate(*rate) for activity, rate in sorted(one.rates.items())},
    )
    if one.member is not None:
        others = [name for name, build in one.member.builds.items() if builds_differ(build, own.builds.get(name, ""))]
        view = msgspec.structs.replace(_with_member(view, one.member), other_builds=sorted(others))
    if one.scores:
        classes = {name: value for name, value in one.scores.items() if name != "score"}
        view = msgspec.structs.replace(view, score=one.scores.get("score", 0.0), scores=classes)
    if one.load is not None:
        load = one.load
        view = msgspec.structs.replace(
            view,
            free_slots=load.free_slots,
            busy_cores=load.busy_cores,
            battery=load.battery,
            plugged_in=load.plugged_in,
            temperature_c=load.temperature_c,
            jobs=load.jobs,
            load_known=load.load_known,
            resting=load.resting,
        )
    return msgspec.structs.replace(view, note=_note(one, view, own_version, own.controllers))


def _with_member(view: PeerView, member: MemberProfile) -> PeerView:
    capabilities = member.capabilities
    count = _valid_count(capabilities.get("gpu.count"))
    name = capabilities.get("gpu.name")
    times = f"{count} x " if count > 1 else ""
    return msgspec.structs.replace(
        view,
        name=member.name,
        cores=_valid_count(capabilities.get("cpu.cores")),
        memory=_valid_count(capabilities.get("memory")),
        gpus=[f"{times}{name}"] if isinstance(name, str) else [],
        slots=member.slots,
        version=member.meshwit,
        system=member.system,
        capabilities=dict(capabilities),
        controllers=dict(member.controllers),
        builds=dict(member.builds),
    )


def _valid_count(value: object) -> int:
    """A count reported by a peer; 0 if invalid."""
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else 0


def _note(one: KnownPeer, view: PeerView, own_version: str, own_controllers: Mapping[str, str]) -> str:
    notes = []
    if one.unlinked_s >= UNLINKED_AFTER_S and one.state == "alive":
        notes.append(UNLINKED)
    if one.load is not None and one.load.resting and one.state in ("alive", "suspect"):
        notes.append(one.load.resting)
    if one.load is not None and one.load.has_full_disk and one.state == "alive":
        notes.append(FULL_DISK)
    if view.other_builds:
        notes.append(f"{OTHER_BUILD} {', '.join(view.other_builds[:3])}")
    if view.version and own_version and view.version != own_version:
        notes.append(f"runs meshwit {view.version}")
    else:
        others = [
            f"{name} {version}"
            for name, version in view.controllers.items()
            if version != own_controllers.get(name, version) and package_of(name) not in view.other_builds
        ]
        if others:
            notes.append(f"has {', '.join(others[:3])}, in different versions from this device")
    if one.member is not None and one.member.open:
        notes.append("admits any device")
    return "; ".join(notes)
