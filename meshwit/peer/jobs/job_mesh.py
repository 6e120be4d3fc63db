"""The mesh as the jobs of a peer need it: who is who, how to reach a member, and who leads a job elsewhere."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Protocol

from meshwit.ids import PeerId, short

_log = logging.getLogger(__name__)


class JobMesh(Protocol):
    """See the module; implemented by `parts.Parts`, and by `NoMesh`."""

    def name_of(self, peer: PeerId) -> str:
        """Name of a peer for people."""

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Complains about a peer that broke the rules."""

    def is_own(self, peer: PeerId) -> bool:
        """True if that device and this one belong to one person, proved by signatures."""

    def knows_me(self, peer: PeerId) -> bool:
        """True if that device says the same of this one, too: it runs any function for it."""

    async def reach(self, peer: PeerId) -> None:
        """Tries to open a link to a member. Never raises."""

    def need_rates(self, activities: Sequence[str]) -> None:
        """Has all peers measure the activities of a job that they have not measured yet."""

    async def find_leader(self, job: str) -> None:
        """Tries to open a link to the leader of a job. Never raises."""

    def leader_changed(self, job: str, leader: PeerId, epoch: int) -> None:
        """Tells members that are not linked to it who leads a job now."""

    def job_changed(self, job: str, name: str, what: str) -> None:
        """Tells all members that a job has started or ended here; `what` is a key of `job_news.TEXTS`."""


class NoMesh:
    """Mesh of a peer that is in none: it has no other members."""

    def name_of(self, peer: PeerId) -> str:
        """Its short id: nobody publishes a name."""
        return short(peer)

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Logs the complaint."""
        _log.warning("%s: %s", peer, why)

    def is_own(self, peer: PeerId) -> bool:
        """False: it knows no other device."""
        return False

    def knows_me(self, peer: PeerId) -> bool:
        """False: it knows no other device."""
        return False

    async def reach(self, peer: PeerId) -> None:
        """Does nothing: there are no members to link to."""

    def need_rates(self, activities: Sequence[str]) -> None:
        """Does nothing: this device measures while it works."""

    async def find_leader(self, job: str) -> None:
        """Does nothing: all jobs are led here."""

    def leader_changed(self, job: str, leader: PeerId, epoch: int) -> None:
        """Does nothing: there are no members to tell."""

    def job_changed(self, job: str, name: str, what: str) -> None:
        """Does nothing: there are no members to tell."""
