"""Link to the members that a step could use: first those in view, then those in the directory. Shell.

It only opens links. A found peer then becomes a worker as any linked peer does, with the same checks.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.dht.directory import Directory
from meshwit.gossip.linked_gossip import LinkedGossip
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.worker_search.directory_query import find_candidates
from meshwit.peer.leader.effects import FindWorkers
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.mesh.directory_advertiser import addresses_in
from meshwit.peer.mesh.member_contact import MemberContact
from meshwit.peer.mesh.neighbour_selection import LINKS_MAX
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.nat.traversal import Spawn
from meshwit.plugins.registry import OWN
from meshwit.requirements.expressions import Every, Requirement, all_of
from meshwit.requirements.installed_programs import conditions, undecided_conditions
from meshwit.system import SYSTEM
from meshwit.system.file_leases import reserve_descriptors

_log = logging.getLogger(__name__)

WORKER_LINKS_MAX: Final = 2048
"""Lower limits the size of a job; higher costs up to 1 MB per link."""
DIALS_AT_ONCE: Final = 32
DIAL_S: Final = 10.0
"""A round waits this long for a peer's link and member record. A slower peer still joins later."""
JOINED_SHARE: Final = 0.75
LOOKUP_S: Final = 30.0
SETTLE_S: Final = 0.5
"""Time for new peers to confirm a shared owner, or to refuse the step, before the round is judged."""
REDIAL_S: Final = 120.0
"""Pause before an unreachable member is dialled again: directory entries outlive their owners."""
_POLL_S: Final = 0.05


class WorkerSearch:
    """Performs `FindWorkers` for the jobs led here.

    Args:
        is_own: true for a device with the same owner.
        reserve_links: returns how many of this number of links the device can have.
    """

    def __init__(
        self,
        leaders: LeaderService,
        contact: MemberContact,
        directory: Directory,
        *,
        spawn: Spawn,
        is_own: Callable[[PeerId], bool],
        reserve_links: Callable[[int], int] = lambda count: count,
    ) -> None:
        assert isinstance(contact.gossip_service.gossip, LinkedGossip)
        self._gossip = contact.gossip_service.gossip
        self._leaders = leaders
        self._contact = contact
        self._directory = directory
        self._spawn = spawn
        self._is_own = is_own
        self._reserve_links = reserve_links
        self._links_max = 0
        self._dials = asyncio.Semaphore(DIALS_AT_ONCE)
        self._unreachable: set[PeerId] = set()
        leaders.on_demand = lambda job, demand: spawn(self._run_round(job, demand))

    def members_changed(self) -> None:
        """Let jobs search only in a mesh that is too large for a link to every member."""
        home = self._leaders.workers[self._leaders.me]
        is_large = self._gossip.is_view_full or self._gossip.known_count - 1 > LINKS_MAX
        if home.finds_workers != is_large:
            self._leaders.worker_changed(msgspec.structs.replace(home, finds_workers=is_large))

    async def _run_round(self, job: RunningJob, demand: FindWorkers) -> None:
        candidates: dict[PeerId, Sequence[Address]] = {}
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOKUP_S):
                    await self._add_candidates(candidates, demand)
            await self._dial_all(job, candidates)
            await asyncio.sleep(SETTLE_S)
        except Exception:
            _log.exception("the search for workers failed")
            candidates.clear()
        self._leaders.search_ended(job, demand.step, had_candidates=bool(candidates))

    async def _add_candidates(self, candidates: dict[PeerId, Sequence[Address]], demand: FindWorkers) -> None:
        contact, owners = self._contact, self._leaders.owners
        self._links_max = self._reserve_links(WORKER_LINKS_MAX)
        count = max(0, min(demand.count, self._links_max - len(contact.links.links)))
        controllers = {name: owners[name].reference for name in demand.activities if name in owners}
        skipped = {*self._leaders.workers, *self._unreachable}
        requires = _without_python(demand.requires)
        in_view = [peer for peer in contact.linkable() if peer not in skipped]
        suitable = [peer for peer in in_view if self._may_suit(peer, requires, controllers.values())]
        candidates |= {peer: contact.addresses_of(peer) for peer in sorted(suitable, key=self._rank)[:count]}
        if len(candidates) == count or not self._gossip.is_view_full:
            return
        skipped.update(in_view)
        added = [name for name, reference in controllers.items() if not reference.startswith(OWN)]
        for record in await find_candidates(self._directory, requires, added, limit=len(skipped) + count):
            if len(candidates) < count and record.owner not in skipped:
                candidates[record.owner] = addresses_in(record.payload)

    def _may_suit(self, peer: PeerId, requires: Requirement, controllers: Collection[str]) -> bool:
        if (member := self._contact.roster.member(peer)) is None:
            return True
        offered = WorkerPeer(peer, member.name, member.slots, member.capabilities, own=self._is_own(peer)).offered
        has_controllers = all(reference in member.controllers for reference in controllers)
        return has_controllers and undecided_conditions(requires, offered or {}) is not None

    def _rank(self, peer: PeerId) -> tuple[bool, bool, float]:
        known = self._contact.roster.known_peer(peer)
        return bool(known.load and known.load.resting), not self._is_own(peer), -known.scores.get("score", 0.0)

    async def _dial_all(self, job: RunningJob, candidates: Mapping[PeerId, Sequence[Address]]) -> None:
        """Return once most have joined, so that a few absent members do not delay the next round."""
        have_joined: asyncio.Queue[bool] = asyncio.Queue()

        async def dial(peer: PeerId) -> None:
            try:
                await self._dial(job, peer, candidates[peer])
            finally:
                have_joined.put_nowait(peer in self._leaders.workers)

        for peer in candidates:
            self._spawn(dial(peer))
        joined = 0
        for _ in candidates:
            joined += await have_joined.get()
            if joined > JOINED_SHARE * len(candidates):
                return

    async def _dial(self, job: RunningJob, peer: PeerId, addresses: Sequence[Address]) -> None:
        async with self._dials:
            if job.ended.is_set() or len(self._contact.links.links) >= self._links_max:
                return
            try:
                async with asyncio.timeout(DIAL_S):
                    link = await self._contact.links.connect(peer, addresses)
                    while peer not in self._leaders.workers and link.ended is None:
                        await asyncio.sleep(_POLL_S)
            except (LinkError, TimeoutError) as error:
                _log.info("%s could work for the job %s, but is unreachable: %r", peer, job.id, error)
            if peer not in self._leaders.workers:
                self._unreachable.add(peer)
                asyncio.get_running_loop().call_later(REDIAL_S, self._unreachable.discard, peer)


def reserve_sockets(count: int) -> int:
    """Raise the limit of open files where possible, and leave half of it to other uses."""
    reserve_descriptors(count)
    return min(count, SYSTEM.open_files_max() // 2)


def _without_python(requires: Requirement) -> Requirement:
    """Drop the conditions that a stream's leader may waive, depending on the owner and on environments."""
    parts = requires.parts if isinstance(requires, Every) else (requires,)
    return all_of(part for part in parts if not any(leaf.name.startswith("python") for leaf in conditions(part)))
