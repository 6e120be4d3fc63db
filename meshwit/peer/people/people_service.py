"""List, change and remove the people of the mesh. Shell."""

import contextlib
import time
from collections.abc import Callable, Collection, Mapping
from hashlib import sha256

from meshwit.model.ids import PeerId, short_id
from meshwit.model.job_options import JobTicket
from meshwit.model.signed_records import Record
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import PersonChange, PersonDevice, PersonView, RoleName
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.people.guest_links import GuestLink, GuestLinks
from meshwit.peer.people.mesh_policy import DEVICE, DeviceRecord, MeshPolicy
from meshwit.peer.people.token_revocations import TokenRevocations
from meshwit.peer.policy.job_policy import Person
from meshwit.peer.policy.roles import MeshRole, Right
from meshwit.peer.trust.certificates import Chain, decode_chain, expelled_in
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.expulsions import read_expulsion
from meshwit.peer.trust.profile_marks import LAST_ADMIN_FILE
from meshwit.peer.trust.role_table import SLOTS_MAX, WEIGHT_MAX, WEIGHT_MIN, RoleChange, valid_until


class PeopleService:
    """The owner's requests about people. All raise PeerError.

    Args:
        listed: returns the devices in this peer's list, online or not, with their certificates.
        online: returns the devices that are alive, including this one.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        bulletin: BulletinService,
        policy: MeshPolicy,
        listed: Callable[[], Mapping[PeerId, Chain]],
        online: Callable[[], Collection[PeerId]],
    ) -> None:
        self._me = keeper.signer.id
        self._keeper = keeper
        self._bulletin = bulletin
        self._policy = policy
        self._listed = listed
        self._online = online
        self.links = GuestLinks(bulletin.replica, policy)
        self.tokens = TokenRevocations(bulletin.replica, policy)
        for device, chain in {**listed(), self._me: keeper.membership.chain}.items():
            policy.meet(device, chain)
        keeper.may_expel = self._may_expel
        policy.expelled = lambda: keeper.membership.expelled
        if policy.devices.get(self._me) != (record := DeviceRecord(keeper.chain)):
            with contextlib.suppress(ValueError):  # no room: then only peers that have met it accept its records
                bulletin.replica.publish(DEVICE, record, time.time(), valid_until(keeper.membership.chain))

    @property
    def role(self) -> MeshRole:
        """This device's role."""
        return self._policy.table.role_of(self._keeper.membership.chain)

    def require(self, right: Right) -> None:
        """Refuse unless this device has a right."""
        if refusal := self.role.refusal(right):
            admins = sorted({self._policy.person_of(each).name for each in self._managers()})
            raise PeerError(refusal, f"ask an admin: {', '.join(admins)}" if admins else "")

    def invited_role(self, name: RoleName | None, *, own: bool) -> MeshRole | None:
        """Check that this device may issue an invitation; return the role that it names."""
        self.require(Right.ADD_OWN_DEVICES if own else Right.MANAGE)
        if name is None:
            return None
        if own:
            raise PeerError("your own devices have your role", "leave out --role or --mine")
        if (role := MeshRole[name.upper()]) > self.role:
            hint = f"become one first: meshwit people set {self._policy.person_of(self._me).name} --role admin"
            raise PeerError("only an admin can invite an admin", hint)
        return role

    def people(self) -> list[PersonView]:
        """The people of the mesh with their roles and devices, this device's owner first."""
        policy, online, listed = self._policy, self._online(), {self._me, *self._listed()}
        views = []
        for person, devices in self._persons().items():
            roles = {each: policy.table.role_of(policy.chains[each]) for each in devices if each in listed}
            if roles:
                shown = [
                    PersonDevice(member, policy.name_of(member), str(role), member in online)
                    for member, role in roles.items()
                ]
                views.append(
                    PersonView(
                        id=person.id,
                        name=person.name,
                        role=str(max(roles.values())),
                        weight=person.weight,
                        slots_max=person.slots_max,
                        me=self._me in devices,
                        devices=sorted(shown, key=lambda each: each.name),
                    )
                )
        return sorted([*views, *self._describe_guests()], key=lambda each: (not each.me, each.name.casefold()))

    def _describe_guests(self) -> list[PersonView]:
        views: dict[str, PersonView] = {}
        for link in self.links.list_valid():
            guest, share = self._policy.guest_named(link.guest), self._share_of(link)
            view = PersonView(
                id=guest.id, name=guest.name, role=str(MeshRole.GUEST), weight=share.weight, slots_max=share.slots_max
            )
            views.setdefault(guest.id, view).links.append(self._policy.name_of(link.host))
        return list(views.values())

    def _share_of(self, link: GuestLink) -> Person:
        return self._policy.owner_of(JobTicket(link.host, guest=link.guest))

    def find_links(self, name: str) -> list[GuestLink]:
        """The links of the guest with this id or name; none if it names someone else."""
        wanted, persons = name.strip().casefold(), self._persons()
        guest = wanted.removeprefix("guest:").strip()
        links = [link for link in self.links.list_valid() if link.guest.strip().casefold() == guest]
        if not links or any(wanted in (person.id, short_id(person.id)) for person in persons):
            return []
        for person, devices in persons.items():
            if wanted in map(str.casefold, (person.name, *map(self._policy.name_of, devices))):
                raise PeerError(f"2 people are named {name}", f"use an id: {short_id(person.id)}, guest:{guest}")
        return links

    def is_promotion(self, asked: PersonChange) -> bool:
        """True if a change would give one of a person's devices a right that it lacks."""
        if asked.role is None or self.find_links(asked.name):
            return False
        gained = [right for right in Right if MeshRole[asked.role.upper()].may(right)]
        return not all(self._policy.may(device, right) for device in self.find(asked.name)[1] for right in gained)

    async def change(self, asked: PersonChange) -> str:
        """Set a person's role, weight or slot limit on all peers; returns a message."""
        self.require(Right.MANAGE)
        role = None if asked.role is None else MeshRole[asked.role.upper()]
        if (role, asked.weight, asked.slots_max) == (None, None, None):
            raise PeerError("nothing to change", "give a role, a weight or a number of slots")
        if asked.weight is not None and not WEIGHT_MIN <= asked.weight <= WEIGHT_MAX:
            raise PeerError(f"a weight is between {WEIGHT_MIN:g} and {WEIGHT_MAX:g}, not {asked.weight:g}")
        if asked.slots_max is not None and not 0 <= asked.slots_max <= SLOTS_MAX:
            raise PeerError(f"a slot limit is between 1 and {SLOTS_MAX}, or 0 for none, not {asked.slots_max}")
        subjects: Collection[str]
        if (links := self.find_links(asked.name)) or asked.name.startswith("guest:"):
            if role is not None:
                raise PeerError("a guest without a device has no other role", "invite one: meshwit people invite")
            person = self._policy.guest_named(links[0].guest if links else asked.name.removeprefix("guest:"))
            if links and all(self._share_of(link).id != person.id for link in links):
                host = self._share_of(links[0])
                hint = f"change that one instead: meshwit people set {short_id(host.id)}"
                raise PeerError(f"{person.name} uses the share of {host.name}, who made the link", hint)
            subjects = [person.id]
        else:
            person, subjects = self.find(asked.name)
        if self._me in subjects and role is not None and not role.may(Right.MANAGE):
            raise PeerError("you cannot demote yourself, so that the mesh always has an admin", "ask another admin")
        await self.assign(subjects, role, asked.weight, asked.slots_max)
        weight, slots_max = self._policy.table.share_of(subjects)
        limit = f"at most {slots_max} slot{'s' * (slots_max != 1)}" if slots_max else "no slot limit"
        return f"{person.name}: {'' if role is None else f'{role}, '}weight {weight:g}, {limit}"

    async def assign(
        self,
        subjects: Collection[str],
        role: MeshRole | None,
        weight: float | None = None,
        slots_max: int | None = None,
    ) -> None:
        """Publish a change for these devices."""
        membership = self._keeper.membership
        expulsions = tuple(_digest(each) for each in membership.expulsions if each.owner in subjects)
        change = RoleChange(tuple(sorted(subjects)), role, weight, slots_max, expulsions)
        await self._bulletin.publish(*self._policy.table.propose(change, membership.chain, self._members()))

    def find_removable(self, name: str) -> tuple[Person, list[PeerId]]:
        """As `find`, if this device may remove that person."""
        self.require(Right.MANAGE)
        person, devices = self.find(name)
        if self._me in devices:
            raise PeerError("you cannot remove yourself", "run `meshwit leave` on each of your devices")
        return person, devices

    async def remove(self, name: str) -> str:
        """Expel all devices of a person; returns a message."""
        person, devices = self.find_removable(name)
        names = ", ".join(sorted(map(self._policy.name_of, devices)))
        return f"{person.name} is removed, with {names}{await self.expel(devices)}"

    async def expel(self, devices: Collection[PeerId]) -> str:
        """Expel devices; returns what that means for their tokens, to be appended to a message.

        They are demoted first, which voids changes that they pass to uninformed peers.
        """
        self.require(Right.MANAGE)
        await self.assign(devices, MeshRole.VIEWER)
        try:
            for device in devices:
                known = {each: chain for each, chain in self._listed().items() if each == device or each not in devices}
                self._keeper.expel(device, known)
        except TrustError as error:
            raise PeerError(error.message, error.hint) from error
        return "".join(f"; {note}" for note in self.tokens.describe(devices, time.time()))

    async def leave(self) -> None:
        """Record that this device leaves, unless the others would have no admin."""
        if self._is_last_admin():
            hint = "appoint another first: meshwit people set NAME --role admin"
            raise PeerError("this is the last device of the last admin", hint)
        await self._bulletin.publish(DEVICE, DeviceRecord(self._keeper.chain, has_left=True))

    def mark_last_admin(self) -> None:
        """Leave a mark for `meshwit leave` without a running peer."""
        mark = self._keeper.folder / LAST_ADMIN_FILE
        with contextlib.suppress(OSError):
            if not self._is_last_admin() or self._keeper.key_is_copied:
                mark.unlink(missing_ok=True)
            elif not mark.exists():
                mark.touch(0o600)

    def _is_last_admin(self) -> bool:
        if not self._policy.may(self._me, Right.MANAGE):
            return False
        return self._managers() == [self._me] and bool(self._members().keys() & self._listed().keys() - {self._me})

    def find(self, name: str) -> tuple[Person, list[PeerId]]:
        """The person with this id or name, or with a device of this name, and all their devices."""
        wanted, persons = name.strip().casefold(), self._persons()
        found = (
            [each for each in persons if wanted in (each.id, short_id(each.id))]
            or [each for each in persons if wanted == each.name.casefold()]
            or [each for each in persons if wanted in (self._policy.name_of(one).casefold() for one in persons[each])]
        )
        if not found:
            raise PeerError(f"nobody is named {name}", f"known: {', '.join(sorted(each.name for each in persons))}")
        if len(found) > 1:
            raise PeerError(
                f"{len(found)} people are named {name}", f"use an id: {', '.join(short_id(each.id) for each in found)}"
            )
        return found[0], persons[found[0]]

    def _members(self) -> dict[PeerId, Chain]:
        expelled, online = self._keeper.membership.expelled, self._online()
        left = {each for each, record in self._policy.devices.items() if record.has_left and each not in online}
        chains, now = self._policy.chains.items(), time.time()
        left |= {each for each, chain in chains if 0 < valid_until(chain) < now and each not in online}
        return {each: chain for each, chain in chains if each not in left and expelled_in(chain, expelled) is None}

    def _managers(self) -> list[PeerId]:
        listed = {self._me, *self._listed()}
        return [each for each in self._members() if each in listed and self._policy.may(each, Right.MANAGE)]

    def _persons(self) -> dict[Person, list[PeerId]]:
        persons: dict[Person, list[PeerId]] = {}
        for device in self._members():
            persons.setdefault(self._policy.person_of(device), []).append(device)
        return persons

    def _may_expel(self, record: Record) -> bool:
        table = self._policy.table
        author = decode_chain(read_expulsion(record).chain)
        return table.role_of(author).may(Right.MANAGE) or _digest(record) in table.expulsions


def _digest(expulsion: Record) -> bytes:
    return sha256(expulsion.signature).digest()[:16]
