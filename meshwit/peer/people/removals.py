"""Removes people together with their jobs and links. Shell.

The remover cancels the jobs that it reaches. For the others, each leader cancels the jobs of expelled devices, and each
host those of its revoked links.
"""

import asyncio
import contextlib
import time
from collections.abc import Collection, Sequence
from hashlib import sha256
from typing import Final

from meshwit.cancel_shield import wait_shielded
from meshwit.model.display_text import count_text
from meshwit.model.ids import PeerId
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_control import cancel_job
from meshwit.peer.control.shared_page import SharedPage
from meshwit.peer.control.views import UNFINISHED, JobView
from meshwit.peer.jobs.queue.queued_jobs import QueuedJobs
from meshwit.peer.people.guest_links import GuestLink
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.people.people_service import PeopleService
from meshwit.peer.policy.roles import Right
from meshwit.peer.timers.ticks import next_tick

CHECK_EVERY_S: Final = 2.0
CANCEL_S: Final = 3.0
"""A device that does not answer must not delay its own removal."""
NAMED_MAX: Final = 10


class PeopleRemoval:
    """Performs this peer's part in removing a person. Requests raise PeerError."""

    def __init__(self, people: PeopleService, jobs: QueuedJobs, policy: MeshPolicy, bulletin: BulletinService) -> None:
        self._people, self._jobs, self._policy, self._bulletin = people, jobs, policy, bulletin
        self._me = jobs.engine.me
        self._page: SharedPage | None = None

    async def list_jobs(self, name: str) -> list[JobView]:
        """The unfinished jobs of a person, which removing that person cancels."""
        links = self._people.find_links(name)
        return await self._list_unfinished(links, () if links else self._people.find(name)[1])

    async def remove(self, name: str) -> str:
        """Cancel a person's jobs, and expel their devices or revoke their links; returns a message."""
        if links := self._people.find_links(name):
            return await self._remove_guest(links)
        person, _ = self._people.find_removable(name)
        await self._cancel(jobs := await self.list_jobs(person.id))
        return await self._people.remove(person.id) + _describe(jobs)

    async def run(self, page: SharedPage) -> None:
        """Apply the removals that other devices have made, until cancelled."""
        self._page, page.on_change, leaders = page, self._apply_change, self._jobs.engine.leader_service
        await self._apply_change("")
        while True:
            await self._close_revoked()
            for job in list(leaders.jobs):
                if job.ticket is not None and self._policy.is_expelled(PeerId(job.ticket.device)):
                    leaders.cancel(job)
            await next_tick(CHECK_EVERY_S)

    async def _remove_guest(self, links: Sequence[GuestLink]) -> str:
        if not all(self._people.links.may_revoke(self._me, link) for link in links):
            self._people.require(Right.MANAGE)
        jobs = await self._list_unfinished(links)
        try:
            for link in links:
                self._people.links.revoke(link, time.time())
        except ValueError as error:
            raise PeerError(str(error)) from None
        await self._bulletin.flush()
        await self._cancel(jobs)
        await wait_shielded(self._close_revoked())  # it also ends this request, if that came through a link
        hosts = ", ".join(sorted({self._policy.name_of(link.host) for link in links}))
        return f"{links[0].guest} is removed, with the link on {hosts}{_describe(jobs)}"

    def _list_own_links(self) -> list[GuestLink]:
        shares = self._page.list_guests() if self._page else []
        return [GuestLink(sha256(share.digest.encode()).hexdigest()[:16], share.name, self._me) for share in shares]

    async def _close_revoked(self) -> None:
        for link in filter(self._people.links.is_revoked, self._list_own_links()):
            assert self._page is not None
            with contextlib.suppress(PeerError, OSError):  # it is gone already, or the next check tries again
                await self._page.unshare(link.guest)

    async def _apply_change(self, revoked: str) -> None:
        self._people.links.post_own({link.id: link.guest for link in self._list_own_links()}, time.time())
        await self._bulletin.flush()
        if revoked:
            await self._cancel(await self._list_unfinished([GuestLink("", revoked, self._me)]))

    async def _list_unfinished(self, links: Sequence[GuestLink], devices: Collection[PeerId] = ()) -> list[JobView]:
        guests = {(str(link.host), link.guest) for link in links}
        unfinished = (view for view in await self._jobs.jobs() if view.state in UNFINISHED)
        return [
            view for view in unfinished if view.submitter_id in devices or (view.submitter_id, view.guest) in guests
        ]

    async def _cancel(self, jobs: Sequence[JobView]) -> None:
        async def cancel(job: JobView) -> None:
            with contextlib.suppress(PeerError, TimeoutError):
                await asyncio.wait_for(cancel_job(self._jobs, job.id), CANCEL_S)

        await asyncio.gather(*map(cancel, jobs))


def _describe(jobs: Sequence[JobView]) -> str:
    names = ", ".join(f"{job.label} ({job.id})" for job in jobs[:NAMED_MAX]) + ", …" * (len(jobs) > NAMED_MAX)
    return f"; {count_text(len(jobs), 'job')} cancelled, with finished results kept: {names}" if jobs else ""
