"""Choose relays, the members to stay linked to, and the attempts to replace a relayed link. Core."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.transport.nat.reachability import same_version

RELAYS_ASKED: Final = 4
"""Members asked per attempt. Lower: the only common neighbour is found later; higher: more messages per dead peer."""
ANCHORS: Final = 3
QUICK_UPGRADES: Final = 3
UPGRADE_AGAIN_S: Final = 300.0
"""Pause between later attempts at a direct link, unless an address changes."""


class RelayCandidate(NamedTuple):
    """A directly linked member. The fields are in order of importance, and lower values are better."""

    failures: int
    declines: bool
    is_hidden: bool
    on_battery: bool
    round_trip_s: float
    peer: PeerId


def choose_relays(candidates: Iterable[RelayCandidate]) -> list[PeerId]:
    """The members to ask, best first. Those that failed for this target come last, so that all get a turn."""
    return [each.peer for each in sorted(candidates)[:RELAYS_ASKED]]


def choose_anchors(heard_at: Mapping[PeerId, float], alive: Collection[PeerId]) -> list[PeerId]:
    """The members with public addresses to keep dialling.

    All peers choose the same live ones, so that any two share a relay. Absent ones are dialled because they cannot dial
    through NAT when they return.
    """
    absent = sorted((peer for peer in heard_at if peer not in alive), key=lambda peer: (-heard_at[peer], peer))
    return [*sorted(peer for peer in heard_at if peer in alive)[:ANCHORS], *absent[:ANCHORS]]


def anchor_pause_s(unlinked_s: float) -> float:
    """The pause between dials of an anchor: short during a restart, a minute when it stays away."""
    return min(60.0, max(2.0, unlinked_s / 20))


def punch_hosts(own: Sequence[str], other: Sequence[str]) -> list[str]:
    """This device's outside hosts to punch from. Two devices behind one router have none."""
    return [host for host in own if same_version(other, host)]


def upgrade_pause_s(failures: int) -> float:
    """The pause after a failed attempt at a direct link."""
    return 1.0 if failures < QUICK_UPGRADES else UPGRADE_AGAIN_S


def spread_over_sites(ranked: Sequence[PeerId], remote: Collection[PeerId]) -> list[PeerId]:
    """Reorder standby candidates: a local one takes over first, and the second outlives this site.

    Further ones are local again, because each remote copy crosses the uplink.
    """
    near, far = [peer for peer in ranked if peer not in remote], [peer for peer in ranked if peer in remote]
    return [*near[:1], *far[:1], *near[1:], *far[1:]]
