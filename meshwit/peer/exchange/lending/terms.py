"""Store the lending terms of the owner's devices on the bulletin. Shell.

Any device of the owner can write terms. The lent device then republishes them, which confirms them. The confirmation
keeps the time of the change, so it cannot undo a stop that is still on its way.
"""

import contextlib
import time
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.lending import MBIT_MIN, SPACE_BYTES_MIN, LendingChange, LendingTerms, LendingView
from meshwit.model.sizes import rough_size
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.mesh.peer_views import own_device, own_devices_hint
from meshwit.peer.people.working_hours import WorkingHours
from meshwit.requirements.expressions import parse_requirement

KIND: Final = "lend"


class TermsRecord(msgspec.Struct, frozen=True):
    """Topic `lend:DEVICE`. In a confirmation, `problem` says why the device cannot lend."""

    terms: LendingTerms = LendingTerms()
    changed_at: float = 0.0
    problem: str = ""


class TermsBook:
    """The terms of the devices for which `is_own` is true."""

    def __init__(self, bulletin: BulletinService, is_own: Callable[[PeerId], bool]) -> None:
        self._bulletin = bulletin
        self._is_own = is_own

    def subscribe(self, notify: Callable[[], None]) -> None:
        """Call a function now, and whenever terms are written."""
        self._bulletin.replica.subscribe(KIND, lambda _: notify())

    def latest(self, device: str) -> TermsRecord:
        """The terms in force for a device."""
        return max(self._records(device).values(), key=lambda each: each.changed_at, default=TermsRecord())

    def view(self, device: PeerView) -> LendingView:
        """A device's terms, and whether it has confirmed them."""
        latest, own = self.latest(device.id), self._records(device.id).get(PeerId(device.id), TermsRecord())
        applied = own.terms == latest.terms
        return LendingView(id=device.id, name=device.name, terms=latest.terms, applied=applied, note=own.problem)

    def changed(self, device: str, asked: LendingChange) -> LendingTerms:
        """A device's terms with a change applied. Raises PeerError."""
        fields = msgspec.structs.asdict(self.latest(device).terms)
        if unknown := asked.terms.keys() - fields:
            raise PeerError(f"there is no term `{min(unknown)}`", f"known: {', '.join(fields)}")
        try:
            terms = msgspec.convert(fields | asked.terms, LendingTerms)
        except msgspec.ValidationError as error:
            raise PeerError(f"invalid terms: {error}") from None
        if reason := _terms_error(terms):
            raise PeerError(reason)
        return terms

    async def write(self, changes: dict[str, LendingTerms]) -> None:
        """Publish the terms of some devices, and wait until they are on the disk. Raises PeerError."""
        for device, terms in changes.items():
            record = TermsRecord(terms, max(time.time(), self.latest(device).changed_at + 0.001))
            await self._bulletin.publish(f"{KIND}:{device}", record)

    def confirm(self, applied: TermsRecord, problem: str) -> None:
        """Publish that this device has applied its terms."""
        replica, record = self._bulletin.replica, msgspec.structs.replace(applied, problem=problem)
        if self._records(replica.me).get(replica.me, TermsRecord()) != record:
            with contextlib.suppress(ValueError):
                replica.publish(f"{KIND}:{replica.me}", record, time.time())

    def _records(self, device: str) -> dict[PeerId, TermsRecord]:
        records = self._bulletin.replica.read(f"{KIND}:{device}", TermsRecord).items()
        return {by: each for by, each in records if self._is_own(by) and not _terms_error(each.terms)}


def select_devices(asked: LendingChange, peers: list[PeerView]) -> list[PeerView]:
    """The owner's devices that a change is for; `peers` begins with this one. Raises PeerError."""
    own = [each for each in peers if each.own]
    chosen = {each.id: each for each in (own_device(name, peers, "lend it") for name in asked.names)}
    if asked.where is None:
        return list(chosen.values()) or peers[:1]
    try:
        requirement = parse_requirement(asked.where)
    except ValueError as error:
        raise PeerError(str(error)) from None
    if meeting := [each for each in chosen.values() or own if requirement.met_by(each.capabilities)]:
        return meeting
    raise PeerError(f"none of your devices meets `{asked.where}`", own_devices_hint(peers))


def _terms_error(terms: LendingTerms) -> str:
    try:
        WorkingHours(terms.hours)
    except ValueError as error:
        return str(error)
    if 0 < terms.memory_bytes < SPACE_BYTES_MIN or terms.disk_bytes < SPACE_BYTES_MIN:
        return f"lend at least {rough_size(SPACE_BYTES_MIN)} each of memory and disk"
    if 0 < terms.mbit < MBIT_MIN:
        return f"a bandwidth limit is at least {MBIT_MIN:g} Mbit/s"
    return "" if terms.kinds else "lend at least one kind of work"
