"""Apply roles to jobs: who may see, steer and run a job, and whose share it counts against. Core."""

from typing import NamedTuple

from meshwit.model.ids import PeerId, short_id
from meshwit.model.job_options import JobTicket, limited_guest
from meshwit.peer.policy.roles import MeshRole, Right


class Person(NamedTuple):
    """The owner of jobs: the owner of devices, a device without an owner, or a guest without a device.

    Attributes:
        weight: relative size of the person's share.
        slots_max: tasks that may run at a time in the whole mesh; 0 for no limit.
    """

    id: str
    name: str = ""
    weight: float = 1.0
    slots_max: int = 0


class JobPolicy:
    """The rules for jobs. On its own, it treats every device as a separate, trusted person; a mesh overrides the
    first five methods with what it knows."""

    def role_of(self, device: PeerId) -> MeshRole | None:
        """A device's role; None if its certificates are unknown here."""
        return MeshRole.TRUSTED

    def person_of(self, device: PeerId) -> Person:
        """A device's owner."""
        return Person(device, short_id(device))

    def guest_named(self, name: str) -> Person:
        """A guest without a device."""
        return Person(f"guest:{name.casefold()}", name)

    def current(self, job: str, ticket: JobTicket) -> JobTicket:
        """A ticket with the changes made since submission."""
        return ticket

    def is_expelled(self, device: PeerId) -> bool:
        """True if a device was removed from the mesh."""
        return False

    def may(self, device: PeerId, right: Right) -> bool:
        """True if a device is known to have a right."""
        role = self.role_of(device)
        return role is not None and role.may(right)

    def owner_of(self, ticket: JobTicket) -> Person:
        """Whose share a job uses. A guest has a separate share only if its host may invite people."""
        device = PeerId(ticket.device)
        has_share = limited_guest(ticket) and self.may(device, Right.MANAGE)
        return self.guest_named(ticket.guest) if has_share else self.person_of(device)

    def ticket_from(self, leader: PeerId, job: str, sent: JobTicket | None) -> JobTicket:
        """The ticket that counts for a leader's job. Guests lead only their own jobs."""
        if sent is None or not self.may_stand_by(leader, sent):
            sent = JobTicket(leader)
        return self.current(job, sent)

    def owns(self, device: PeerId, ticket: JobTicket | None) -> bool:
        """True if the job was submitted on a device with the same owner."""
        return ticket is not None and self.person_of(device).id == self.person_of(PeerId(ticket.device)).id

    def may_see(self, device: PeerId, ticket: JobTicket | None) -> bool:
        """True if a device may list and follow a job."""
        return self.may(device, Right.SEE_ALL) or self.owns(device, ticket)

    def may_steer(self, device: PeerId, ticket: JobTicket, *, leads: bool = False) -> bool:
        """True if a device may pause, resume, cancel or change a job."""
        return self.owns(device, ticket) or self.may(device, Right.STEER_LED if leads else Right.STEER_ALL)

    def may_stand_by(self, device: PeerId, ticket: JobTicket | None = None) -> bool:
        """True if a device may store and lead a job; without a ticket, anyone's."""
        return self.may(device, Right.STAND_BY) or self.owns(device, ticket)

    def run_refusal(self, ticket: JobTicket) -> str:
        """Why a job may not run; empty if it may."""
        role = self.role_of(PeerId(ticket.device))
        return "" if role is None else role.refusal(Right.SUBMIT)
