"""The dashboard links through which guests submit jobs, as the whole mesh knows them. Core.

A link's key stays on its **host**, which posts only the guest's name. The host or an admin posts its revocation, which
a host that was offline applies when it returns.
"""

import contextlib
from collections.abc import Mapping
from typing import Annotated, Final, NamedTuple

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.policy.roles import Right

KIND: Final = "link"


class LinkRecord(msgspec.Struct, frozen=True):
    """Topic `link:ID`."""

    guest: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    is_revoked: bool = False


class GuestLink(NamedTuple):
    """A link that is valid."""

    id: str
    guest: str
    host: PeerId


class GuestLinks:
    """Reads and posts the bulletin's records of guest links. `now` is in seconds since 1970."""

    def __init__(self, replica: BulletinReplica, policy: MeshPolicy) -> None:
        self._replica, self._policy = replica, policy

    def list_valid(self) -> list[GuestLink]:
        """Those of all hosts that are still in the mesh."""
        posted = (
            GuestLink(record.topic.partition(":")[2], link.guest, record.owner)
            for record in self._replica.records(KIND)
            if (link := payload_of(record, LinkRecord)) is not None and self._is_member(record.owner)
        )
        return sorted(link for link in posted if not self.is_revoked(link))

    def may_revoke(self, device: PeerId, link: GuestLink) -> bool:
        """True for admins, and for the devices of the host's owner."""
        person_of = self._policy.person_of
        return self._policy.may(device, Right.MANAGE) or person_of(device).id == person_of(link.host).id

    def is_revoked(self, link: GuestLink) -> bool:
        """Whether a device that may do so has revoked it."""
        records = self._replica.read(f"{KIND}:{link.id}", LinkRecord)
        return any(record.is_revoked and self.may_revoke(author, link) for author, record in records.items())

    def revoke(self, link: GuestLink, now: float) -> None:
        """Raises ValueError if there is no room."""
        self._replica.publish(f"{KIND}:{link.id}", LinkRecord(link.guest, is_revoked=True), now)

    def post_own(self, guests: Mapping[str, str], now: float) -> None:
        """Make this device's records match its links, given as guests by id."""
        posted = {
            record.topic.partition(":")[2]: payload_of(record, LinkRecord)
            for record in self._replica.records(KIND)
            if record.owner == self._replica.me
        }
        with contextlib.suppress(ValueError):  # no room: the links work, but are not listed
            for link, record in posted.items():
                if record is not None and not record.is_revoked and link not in guests:
                    self.revoke(GuestLink(link, record.guest, self._replica.me), now)
            for link in guests.keys() - posted:
                self._replica.publish(f"{KIND}:{link}", LinkRecord(guests[link]), now)

    def _is_member(self, device: PeerId) -> bool:
        record = self._policy.devices.get(device)
        return record is not None and not record.has_left and not self._policy.is_expelled(device)
