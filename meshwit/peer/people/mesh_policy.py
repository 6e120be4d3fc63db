"""The job policy of a mesh, from the bulletin, the certificates and the owners of devices. Core."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import MeshId, PeerId
from meshwit.model.job_options import PRIORITY_MAX, TITLE_CHARS_MAX, JobTicket
from meshwit.model.records import Record, Verifier
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.policy.job_policy import JobPolicy, Person
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.trust import role_table
from meshwit.peer.trust.certificates import Chain, chain_error, decode_chain
from meshwit.peer.trust.role_table import RoleTable

DEVICE: Final = "device"


class DeviceRecord(msgspec.Struct, frozen=True):
    """Topic `device`: lets peers that never met a device judge its records, and shows that it enforces roles."""

    chain: bytes
    has_left: bool = False


class JobAmendment(msgspec.Struct, frozen=True, omit_defaults=True):
    """Topic `job:ID`: changes since a job's submission. The latest by a device that may steer the job counts.

    Attributes:
        cancelled, start_now: for a job that is still scheduled.
    """

    title: Annotated[str, msgspec.Meta(max_length=TITLE_CHARS_MAX)] | None = None
    priority: Annotated[int, msgspec.Meta(ge=-PRIORITY_MAX, le=PRIORITY_MAX)] | None = None
    cancelled: bool = False
    start_now: bool = False


_UNCHANGED: Final = JobAmendment()


class MeshPolicy(JobPolicy):
    """Knows each device's role and owner.

    Args:
        owners: returns the id and name of each owned device's person; call `refresh` when they change.
        name_of: returns a device's name; empty if unknown.

    Attributes:
        chains: the valid certificates of all devices that this peer has heard of.
        devices: the records of those that use the bulletin.
        on_roles: called when roles may have changed.
    """

    def __init__(
        self,
        replica: BulletinReplica,
        mesh: MeshId,
        verify: Verifier,
        owners: Callable[[], Mapping[PeerId, tuple[str, str]]],
        name_of: Callable[[PeerId], str],
    ) -> None:
        self.table = RoleTable(mesh, verify)
        self.chains: dict[PeerId, Chain] = {}
        self.devices: dict[PeerId, DeviceRecord] = {}
        self.on_roles: Callable[[], None] = lambda: None
        self._replica = replica
        self._mesh = mesh
        self._verify = verify
        self._owners = owners
        self._name_of = name_of
        self._roles: dict[PeerId, MeshRole] = {}
        self._persons: dict[PeerId, Person] | None = None
        replica.subscribe(DEVICE, self._learn_devices)
        replica.subscribe(role_table.KIND, self._learn_roles)

    def meet(self, device: PeerId, chain: Chain) -> None:
        """Note a device's certificates, which the caller has verified."""
        if chain and self.chains.get(device) != chain:
            self.chains[device] = chain
            self._roles.pop(device, None)
            self.refresh()

    def refresh(self) -> None:
        """Forget what was derived from names and owners."""
        self._persons = None

    def name_of(self, device: PeerId) -> str:
        """A device's name, also if it has been offline since this one joined."""
        chain = self.chains.get(device)
        return self._name_of(device) or (chain[-1].name if chain else super().person_of(device).name)

    def role_of(self, device: PeerId) -> MeshRole | None:
        """See `JobPolicy`."""
        if device not in self._roles and device in self.chains:
            self._roles[device] = self.table.role_of(self.chains[device])
        return self._roles.get(device)

    def person_of(self, device: PeerId) -> Person:
        """See `JobPolicy`."""
        if self._persons is None:
            owners = self._owners()
            groups: dict[tuple[str, str], list[PeerId]] = {}
            for each in {*self.chains, *owners}:
                groups.setdefault(owners.get(each) or (each, self.name_of(each)), []).append(each)
            self._persons = {}
            for owner, devices in groups.items():
                self._persons |= dict.fromkeys(devices, Person(*owner, *self.table.share_of(devices)))
        return self._persons.get(device) or super().person_of(device)

    def guest_named(self, name: str) -> Person:
        """See `JobPolicy`."""
        guest = super().guest_named(name)
        return Person(guest.id, guest.name, *self.table.share_of([guest.id]))

    def amendment(self, job: str, ticket: JobTicket) -> JobAmendment:
        """The changes in force for a job. A cancellation is final."""
        found = [
            each for by, each in self._replica.read(f"job:{job}", JobAmendment).items() if self.may_steer(by, ticket)
        ]
        return max(reversed(found), key=lambda each: each.cancelled, default=_UNCHANGED)

    def current(self, job: str, ticket: JobTicket) -> JobTicket:
        """See `JobPolicy`."""
        job = ticket.part_of or job
        if not self._replica.has(f"job:{job}"):
            return ticket
        changed = self.amendment(job, ticket)
        if changed.title is not None:
            ticket = msgspec.structs.replace(ticket, title=changed.title)
        return ticket if changed.priority is None else msgspec.structs.replace(ticket, priority=changed.priority)

    def _learn_devices(self, records: list[Record]) -> None:
        for record in records:
            if record.topic == DEVICE and (device := payload_of(record, DeviceRecord)) is not None:
                with contextlib.suppress(ValueError):
                    chain = decode_chain(device.chain)
                    if not chain_error(chain, self._mesh, record.key, 0, {}, verify=self._verify):
                        self.devices[record.owner] = device
                        self.meet(record.owner, chain)

    def _learn_roles(self, records: list[Record]) -> None:
        self.table.learn(records)
        self._roles.clear()
        self.refresh()
        self.on_roles()
