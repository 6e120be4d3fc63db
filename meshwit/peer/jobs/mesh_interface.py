"""The mesh interface for jobs: identify members, reach them, and find remote leaders."""

import logging
from collections.abc import Sequence
from typing import Protocol

from meshwit.model.ids import PeerId, short_id
from meshwit.peer.policy.job_policy import JobPolicy

_log = logging.getLogger(__name__)


class JobMesh(Protocol):
    """The mesh operations that jobs need; implemented by `parts.Parts` and `NoMesh`."""

    @property
    def policy(self) -> JobPolicy:
        """Who may do what with a job."""

    def name_of(self, peer: PeerId) -> str:
        """A peer's display name."""

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Report a peer that violated the protocol."""

    def is_own(self, peer: PeerId) -> bool:
        """True if signatures prove that both devices have the same owner."""

    def recognizes_owner(self, peer: PeerId) -> bool:
        """True if that device also recognizes the shared owner, and so runs any function for this one."""

    def is_remote(self, peer: PeerId) -> bool:
        """True for a linked peer at another site."""

    async def reach(self, peer: PeerId) -> None:
        """Tries to open a link to a member. Never raises."""

    def need_rates(self, activities: Sequence[str]) -> None:
        """Has all peers measure the activities of a job that they have not measured yet."""

    async def find_leader(self, job: str) -> None:
        """Tries to open a link to the leader of a job. Never raises."""

    def leader_changed(self, job: str, leader: PeerId, epoch: int) -> None:
        """Announce a job's new leader to members not linked to it."""

    def job_changed(self, job: str, name: str, what: str) -> None:
        """Notify all members that a job started or finished here; `what` is a key of `job_news.TEXTS`."""


class NoMesh:
    """Null implementation for a peer that is in no mesh."""

    policy = JobPolicy()

    def name_of(self, peer: PeerId) -> str:
        """Its short id: nobody publishes a name."""
        return short_id(peer)

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Logs the complaint."""
        _log.warning("%s: %s", peer, why)

    def is_own(self, peer: PeerId) -> bool:
        """False: it knows no other device."""
        return False

    def recognizes_owner(self, peer: PeerId) -> bool:
        """False: it knows no other device."""
        return False

    def is_remote(self, peer: PeerId) -> bool:
        """False: it knows no other site."""
        return False

    async def reach(self, peer: PeerId) -> None:
        """Does nothing: there are no members to link to."""

    def need_rates(self, activities: Sequence[str]) -> None:
        """Does nothing: this device measures while it works."""

    async def find_leader(self, job: str) -> None:
        """Does nothing: all jobs are led here."""

    def leader_changed(self, job: str, leader: PeerId, epoch: int) -> None:
        """Do nothing: there are no members to notify."""

    def job_changed(self, job: str, name: str, what: str) -> None:
        """Do nothing: there are no members to notify."""
