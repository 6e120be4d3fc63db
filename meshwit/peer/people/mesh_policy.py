"""The job policy of a mesh, from the bulletin, the certificates and the owners of devices. Core."""

import contextlib
from collections.abc import Callable, Mapping
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import MeshId, PeerId
from meshwit.model.job_options import PRIORITY_MAX, TITLE_CHARS_MAX, JobTicket
from meshwit.model.signed_records import Record, Verifier
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.people.sponsors import SPONSOR, group_devices
from meshwit.peer.policy.job_policy import JobPolicy, Person
from meshwit.peer.policy.roles import MeshRole, Right
from meshwit.peer.trust import role_table
from meshwit.peer.trust.certificates import CertificateKind, Chain, chain_error, decode_chain, expelled_in
from meshwit.peer.trust.role_table import RoleTable

DEVICE: Final = "device"


class DeviceRecord(msgspec.Struct, frozen=True):
    """Topic `device`: lets peers that never met a device judge its records."""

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
        expelled: returns `Membership.expelled`.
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
        self.expelled: Callable[[], Mapping[PeerId, frozenset[PeerId]]] = dict
        self._replica = replica
        self._mesh = mesh
        self._verify = verify
        self._owners = owners
        self._name_of = name_of
        self._roles: dict[PeerId, MeshRole] = {}
        self._persons: dict[PeerId, Person] | None = None
        replica.subscribe(DEVICE, self._learn_devices)
        replica.subscribe(role_table.KIND, self._learn_roles)
        replica.subscribe(SPONSOR, lambda _: self.refresh())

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
            owner_of = {each: owners.get(each) or (each, self.name_of(each)) for each in {*self.chains, *owners}}
            sponsors = {each: sponsor for each in self.chains if (sponsor := self._sponsor_of(each))}
            derived = {
                member
                for member, chain in self.chains.items()
                if chain[-1].kind is CertificateKind.SAME_DEVICE or role_table.valid_until(chain)
            }
            groups = group_devices(owner_of, sponsors, derived)
            self._persons = {}
            for owner, devices in groups.items():
                named = {owners[each] for each in devices if each in owners}  # an absent sponsor's may be unknown
                shown = owner if owner in named else min(named, default=owner)
                self._persons |= dict.fromkeys(devices, Person(*shown, *self.table.share_of(devices)))
        return self._persons.get(device) or super().person_of(device)

    def record_sponsor(self, device: PeerId, sponsor: PeerId, now: float) -> None:
        """Note that this peer admitted a device that another one invited as its own."""
        if not self.may(sponsor, Right.MANAGE):
            with contextlib.suppress(ValueError):  # no room
                self._replica.publish(f"{SPONSOR}:{device}", sponsor, now)

    def _sponsor_of(self, device: PeerId) -> PeerId | None:
        """Only the device that admitted it is believed, and about others only if it may add devices."""
        if len(chain := self.chains[device]) < 2 or not self._replica.has(topic := f"{SPONSOR}:{device}"):
            return None
        admitter = chain[-2].id
        sponsor = PeerId(self._replica.read(topic, str).get(admitter, ""))
        is_believed = sponsor == admitter or self.may(admitter, Right.ADD_OWN_DEVICES)
        is_exempt = self.may(device, Right.MANAGE) or self.may(sponsor, Right.MANAGE)
        return sponsor if sponsor in self.chains and is_believed and not is_exempt else None

    def is_expelled(self, device: PeerId) -> bool:
        """True if a known device was removed from the mesh."""
        return device in self.chains and expelled_in(self.chains[device], self.expelled()) is not None

    def guest_named(self, name: str) -> Person:
        """See `JobPolicy`."""
        guest = super().guest_named(name)
        return Person(guest.id, guest.name, *self.table.share_of([guest.id]))

    def amendment(self, job: str, ticket: JobTicket) -> JobAmendment:
        """The changes in force for a job. A cancellation is final."""
        found = [
            amendment
            for by, amendment in self._replica.read(f"job:{job}", JobAmendment).items()
            if self.may_steer(by, ticket)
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
