"""Merges meshes founded at the same time: moves this peer to the other one if `membership.merge_decision` says so.
Shell."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh.membership.merge_decision import GATHER_S, NearbyMeshes
from meshwit.peer.mesh.membership.mesh_search import enter_open_mesh
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.transport.addresses import format_address
from meshwit.peer.transport.links import Links
from meshwit.peer.trust.join_effects import Joined

LOOK_EVERY_S: Final = 2.0
"""Interval at which other open meshes are considered."""
LOOK_NEW_EVERY_S: Final = 0.5
"""The interval while this mesh is new and another is nearby."""


class MeshMerger:
    """Considers other meshes while `run` runs.

    Args:
        may_merge: this peer may give up its mesh for another open one.
        spawn: runs a coroutine while the peer lives.
        is_alone: True if this peer founded its mesh and no other peer is in it.
        is_new: True if the mesh is so new that all its peers would give it up.
        is_busy: True if this peer leads a job, which no other peer would continue.
        on_merge: called with the membership in another mesh, to which this peer should move.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        links: Links,
        name: str,
        *,
        may_merge: bool,
        spawn: Callable[[Coroutine[Any, Any, object]], None],
        is_alone: Callable[[], bool],
        is_new: Callable[[], bool],
        is_busy: Callable[[], bool],
        on_merge: Callable[[Joined], None],
    ) -> None:
        self._on_merge = on_merge
        self._keeper = keeper
        self._links = links
        self._name = name
        self._may_merge = may_merge
        self._spawn = spawn
        self._is_alone = is_alone
        self._is_new = is_new
        self._is_busy = is_busy
        self._loop = asyncio.get_running_loop()
        self._nearby = NearbyMeshes()
        self._postponed = ""
        self._merging = False
        self._closed = False

    def mesh_seen(self, sighting: Sighting) -> None:
        """Handles a member of another mesh seen nearby."""
        self._nearby.add_sighting(sighting, self._loop.time())
        self._loop.call_later(GATHER_S, self._consider)

    def other_meshes(self) -> list[str]:
        """Other meshes nearby, each by an address of a member."""
        return [format_address(each.addresses[0]) for each in self._nearby.sightings if each.addresses]

    async def run(self) -> None:
        """Periodically evaluate the other meshes."""
        while True:
            self._consider()
            new = bool(self._nearby.sightings) and self._is_new()
            await next_tick(LOOK_NEW_EVERY_S if new else LOOK_EVERY_S)

    def close(self) -> None:
        """Stop merging."""
        self._closed = True

    def _consider(self) -> None:
        if not self._merging and not self._closed and self._merge_target() is not None:
            self._merging = True
            self._spawn(self._merge())

    def _merge_target(self) -> Sighting | None:
        if not self._may_merge:
            return None
        own = mesh_hash(self._keeper.mesh)
        new = self._is_new()
        found = self._nearby.merge_target(
            own, self._loop.time(), alone=self._is_alone(), new=new or bool(self._postponed)
        )
        if found is None or not (new or self._is_alone() or found.mesh_hash == self._postponed):
            return None
        if self._is_busy():  # its jobs would be interrupted: it moves when they have ended
            self._postponed = found.mesh_hash
            return None
        return found

    async def _merge(self) -> None:
        try:
            while (sighting := self._merge_target()) is not None:
                joined = await enter_open_mesh(
                    self._links.open_join, self._keeper.signer, self._name, self._links.in_order(sighting.addresses)
                )
                if (
                    joined is not None
                    and joined.membership.mesh != self._keeper.mesh
                    and self._merge_target() is not None
                ):
                    self._on_merge(joined)
                    return
                self._postponed = ""
                self._nearby.add_refusal(sighting.mesh_hash, self._loop.time())
        finally:
            self._merging = False
