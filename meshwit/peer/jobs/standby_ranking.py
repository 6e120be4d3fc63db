"""Decides which peers become the standbys of the jobs led here. Core."""

from collections.abc import Iterable

from meshwit.model.ids import PeerId
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.protocol.package_versions import list_other_builds
from meshwit.peer.transport.nat.relay_choice import spread_over_sites
from meshwit.plugins.registry import OWN


def rank_standbys(roster: Roster, leader: PeerId, candidates: Iterable[PeerId]) -> list[PeerId]:
    """Order the candidates that can store jobs, best first, and spread them over sites.

    Other devices come first, then those with the same controllers, so that a step keeps to one version, then the
    steady ones, then the fastest.
    """
    local = roster.member(leader)
    ranked: list[tuple[bool, bool, bool, float, PeerId]] = []
    for peer in candidates:
        member = roster.member(peer)
        if member is not None and member.meshwit and roster.stores_jobs(peer):
            known = roster.known_peer(peer)
            shares_device = local is not None and member.device == local.device
            is_alike = local is None or (
                (member.controllers == local.controllers or _list_plugins(member) == _list_plugins(local))
                and not list_other_builds(member.builds, local.builds)
            )
            ranked.append((shares_device, not is_alike, not is_steady(known.load), -known.scores.get("score", 0), peer))
    return spread_over_sites([peer for *_, peer in sorted(ranked)], roster.paths)


def is_steady(load: peer_records.LoadProfile | None) -> bool:
    """Whether a device is on mains power and works for others."""
    return load is None or (not load.resting and load.plugged_in is not False)


def _list_plugins(member: peer_records.MemberProfile) -> dict[str, str]:
    """The versions of a member's controllers that do not ship with meshwit."""
    return {name: version for name, version in member.controllers.items() if not name.startswith(OWN)}
