"""Decides which of two open meshes that were founded at the same time is given up. Pure.

Devices that start together may each found a mesh before they see each other. A peer that is alone in its mesh moves to
another one. If several peers have met in both meshes, they move one by one while both meshes are new, all in the same
direction: to the mesh with the lowest hash.
"""

from typing import Final

from meshwit.peer.mesh.lan.sightings import Sighting

MESHES_MAX: Final = 64
"""Other meshes that are remembered."""
NEW_S: Final = 60.0
"""Age up to which more than one peer may give up a mesh, by the clocks of its founder and of this device."""
GATHER_S: Final = 0.25
"""Time to wait for more meshes after the first sighting: each mesh change restarts the peer."""
GIVE_WAY_S: Final = 3.0
"""Time for which a peer that is alone waits for a mesh with a higher hash to give way."""
PAUSES_S: Final = (2.0, 120.0)
"""First and longest pause after a mesh refused this peer; it doubles."""


class _NearbyMesh:
    """Another mesh nearby."""

    def __init__(self, sighting: Sighting, now: float) -> None:
        self.sighting = sighting
        self.since = now
        self.not_before = now + GATHER_S
        self.pause_s = PAUSES_S[0]


class NearbyMeshes:
    """Other meshes nearby, open or not. Times are `now`, monotonic seconds."""

    def __init__(self) -> None:
        self._seen: dict[str, _NearbyMesh] = {}

    @property
    def sightings(self) -> list[Sighting]:
        """One member of each mesh, the latest seen."""
        return [each.sighting for each in self._seen.values()]

    def add_sighting(self, sighting: Sighting, now: float) -> None:
        """Records a member of another mesh."""
        mesh = self._seen.get(sighting.mesh_hash)
        if mesh is not None:
            mesh.sighting = sighting
        elif len(self._seen) < MESHES_MAX:
            self._seen[sighting.mesh_hash] = _NearbyMesh(sighting, now)

    def add_refusal(self, mesh_hash: str, now: float) -> None:
        """Records that a mesh refused this peer: it is not open, or no member answers."""
        mesh = self._seen.get(mesh_hash)
        if mesh is not None:
            mesh.not_before = now + mesh.pause_s
            mesh.pause_s = min(2 * mesh.pause_s, PAUSES_S[1])

    def merge_target(self, own: str, now: float, *, alone: bool, new: bool) -> Sighting | None:
        """A member of the mesh to move to; None if there is none yet.

        Args:
            own: hash of this peer's mesh.
            alone: this peer founded that mesh and is alone in it.
            new: this peer's mesh is so new that all its peers may move.
        """
        due = [each for each in self._seen.values() if each.not_before <= now]
        lower = [each for each in due if each.sighting.mesh_hash < own]
        if lower and (alone or new):
            return min(lower, key=lambda each: each.sighting.mesh_hash).sighting
        patient = [each for each in due if now - each.since >= GIVE_WAY_S]
        if patient and alone:
            return min(patient, key=lambda each: each.sighting.mesh_hash).sighting
        return None
