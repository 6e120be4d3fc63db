"""Peers for the jobs led here: workers with their expected speeds, and candidates for standbys. Shell.

All of it follows from the records that members publish. A peer works for the jobs of this one while it is linked and
its member record is known; a change of its slots, capabilities, controllers or load reaches the jobs at once.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Final

from meshwit.gossip.effects import DeathReason, MemberDied, MemberLeft
from meshwit.model.ids import PeerId, short_id
from meshwit.model.network_path import NetworkPath, differs
from meshwit.peer.jobs.job_services import JobServices
from meshwit.peer.jobs.standby_ranking import is_steady, rank_standbys
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.gossip_service import MemberEvent
from meshwit.peer.mesh.neighbour_selection import LINKS_MAX
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.timers.delayed_call import DelayedCall

RANK_AFTER_S: Final = 0.25


class AvailablePeers:
    """Tracks workers and standby candidates for local jobs.

    Args:
        linked_peers: the currently linked peers.
        recognizes_owner: true for devices that recognize this one as having the same owner.
    """

    def __init__(
        self,
        services: JobServices,
        roster: Roster,
        linked_peers: Callable[[], list[PeerId]],
        recognizes_owner: Callable[[PeerId], bool] = lambda _: False,
    ) -> None:
        self._services = services
        self._roster = roster
        self._ranking = DelayedCall(RANK_AFTER_S, self._rank_standbys)
        self._offered_paths: dict[PeerId, NetworkPath | None] = {}
        self._linked_peers = linked_peers
        self._recognizes_owner = recognizes_owner
        self._is_steady: dict[PeerId, bool] = {}
        self._instances: dict[PeerId, bytes] = {}
        self._has_survived: dict[PeerId, bool] = {}

    def link_up(self, peer: PeerId, instance: bytes = b"") -> None:
        """A peer is linked; see `PeerInfo.instance`."""
        self._has_survived[peer] = bool(instance) and self._instances.get(peer) == instance
        self._instances[peer] = instance
        self._offer(peer)
        self._standbys_changed()
        self.path_measured(peer)

    def path_measured(self, peer: PeerId) -> None:
        """Adapt leases and scheduling to the path to a linked peer."""
        path = self._roster.paths.get(peer)
        if self._services.replicated is not None:
            self._services.replicated.replication.core.liveness.paths[peer] = path
        if differs(path, self._offered_paths.get(peer)):
            self._offer(peer)
            self._standbys_changed()

    def link_down(self) -> None:
        """The link to a peer has ended."""
        self._rank_standbys()

    def member_event(self, event: MemberEvent) -> None:
        """Tell the jobs of a member that is gone, and whether it may still be running."""
        if self._services.replicated is not None and isinstance(event, MemberDied | MemberLeft):
            has_stopped = isinstance(event, MemberLeft) or event.why is DeathReason.REFUSED
            self._services.replicated.replication.died(event.peer, has_stopped=has_stopped)

    def record_changed(self, owner: PeerId, topic: str) -> None:
        """Use a new record of a peer."""
        if topic in (peer_records.MEMBER, peer_records.LOAD, peer_records.SCORE, peer_records.RATES):
            self._offer(owner)
            was_steady, self._is_steady[owner] = self._is_steady.get(owner), is_steady(self._roster.load(owner))
            if topic in (peer_records.MEMBER, peer_records.SCORE) or self._is_steady[owner] != was_steady:
                self._standbys_changed()

    def _offer(self, peer: PeerId) -> None:
        """Pass a peer's current capabilities to the jobs, if it may work for them."""
        member = self._roster.member(peer)
        if member is None:
            return
        known = self._roster.known_peer(peer)
        leader_service = self._services.leader_service
        speeds = leader_service.speeds
        cores = member.capabilities.get("cpu.cores")
        per_slot = known.scores.get("score", 0.0) / cores if isinstance(cores, int) and cores > 0 else 0.0
        benchmarks = {activity: per_s for activity, (per_s, _) in known.rates.items()}
        speeds.report(peer, score=per_slot, benchmarks=benchmarks)
        if peer == self._services.me or peer not in self._linked_peers():
            return
        path = self._offered_paths[peer] = self._roster.paths.get(peer)
        # A resting peer gets no new tasks, but it may finish those that it runs.
        resting = "" if known.load is None else known.load.resting
        ends = member.capabilities.get(peer_records.ENDS_AT)
        leader_service.worker_changed(
            WorkerPeer(
                peer,
                member.name or short_id(peer),
                0 if resting else member.slots,
                member.capabilities,
                member.controllers,
                partial(speeds.prior, peer),
                own=self._recognizes_owner(peer),
                path=path,
                ends_at=ends - time.time() + time.monotonic() if isinstance(ends, int) else None,
                resting=resting,
                has_survived=self._has_survived.get(peer, False),
                builds=member.builds,
            )
        )

    def _standbys_changed(self) -> None:
        """Rank again. With many links, changes come in bursts, and ranking after each would take quadratic time."""
        if len(self._services.leader_service.workers) > LINKS_MAX:
            self._ranking.request()
        else:
            self._rank_standbys()

    def _rank_standbys(self) -> None:
        if self._services.replicated is not None:
            allowed = filter(self._services.policy.may_stand_by, self._linked_peers())
            self._services.replicated.replication.rank(rank_standbys(self._roster, self._services.me, allowed))
