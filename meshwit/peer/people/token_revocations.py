"""Revoke a token once a device that it admitted is expelled, which could otherwise return as a new one. Core.

Certificates do not say how a device was admitted. So the admitting peer publishes each admission as a record.
"""

import contextlib
import datetime
from collections.abc import Collection, Iterator
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.signed_records import content_topic
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.people.mesh_policy import MeshPolicy
from meshwit.peer.trust.certificates import CertificateKind
from meshwit.peer.trust.join_effects import Admit
from meshwit.peer.trust.join_tokens import HOURS_MAX
from meshwit.peer.trust.role_table import valid_until

KIND: Final = "admission"
_LIFETIME_MAX_S: Final = HOURS_MAX * 3600
_DATE_MAX_S: Final = 2**33
"""Dates come from other devices' clocks, and later ones cannot be formatted on every system."""


class AdmissionRecord(msgspec.Struct, frozen=True):
    """How a device was admitted: with the token of this id, or without one.

    Attributes:
        introducer: the device of the same person that invited it, if any.
    """

    device: PeerId
    token: str = ""
    token_expires_at: int = 0
    introducer: str = ""


class TokenRevocations:
    """Reads and posts the bulletin's records of admissions. `now` is in seconds since 1970."""

    def __init__(self, replica: BulletinReplica, policy: MeshPolicy) -> None:
        self._replica, self._policy = replica, policy

    def record(self, admitted: Admit, now: float) -> None:
        """Note how this peer has admitted a device, until any token that exists now has expired."""
        token = (admitted.token.id, admitted.token.expires_at) if admitted.token else ("", 0)
        record = AdmissionRecord(admitted.certificate.id, *token, introducer=admitted.host or "")
        payload = msgspec.msgpack.encode(record)
        with contextlib.suppress(ValueError):  # no room: a removal then says that the token is unknown
            self._replica.publish(content_topic(KIND, payload), payload, now, now + _LIFETIME_MAX_S)

    def list_revoked(self) -> frozenset[str]:
        """The ids of the tokens that admit nobody any more."""
        return frozenset(each.token for each in self._find(self._policy.expelled()) if each.token)

    def describe(self, expelled: Collection[PeerId], now: float) -> Iterator[str]:
        """Say whether the tokens that admitted these devices can admit them again."""
        records = self._find(expelled)
        if any(each.token_expires_at > now for each in records):
            yield "the token with which they joined is revoked, so make a new one for others who still need it"
        unrecorded = set(expelled) - {each.device for each in records}
        if (until := max(map(self._bound_expiry, unrecorded), default=0)) > now:
            yield (
                "there is no record of how they joined, so if they have a token, it is not revoked: "
                f"it admits them again until it expires, at the latest on {_format_date(until)}"
            )

    def _find(self, devices: Collection[PeerId]) -> list[AdmissionRecord]:
        """The admissions of these devices, and of those that introduced them and have left, which nobody can expel."""
        by_device: dict[str, list[AdmissionRecord]] = {}
        for posted in self._replica.records(KIND) if devices else ():
            if (record := payload_of(posted, AdmissionRecord)) is not None:
                by_device.setdefault(record.device, []).append(record)
        found = [record for device in devices for record in by_device.pop(device, ())]
        for record in found:  # the list grows meanwhile
            if (introducer := self._policy.devices.get(PeerId(record.introducer))) and introducer.has_left:
                found += by_device.pop(record.introducer, ())
        return found

    def _bound_expiry(self, device: PeerId) -> int:
        """When any token that may have admitted a device has expired; 0 if it needed none."""
        chain = self._policy.chains.get(device, ())
        is_invited = len(chain) > 1 and chain[-1].kind is CertificateKind.MEMBER and not valid_until(chain)
        return chain[-1].issued_at + _LIFETIME_MAX_S if is_invited else 0


def _format_date(seconds: int) -> str:
    return datetime.date.fromtimestamp(min(seconds, _DATE_MAX_S)).isoformat()
