"""The parts of a job that are in no record, since only its owner's devices may know them. Shell.

They are stored like the device's keys, and deleted with the job.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.job_variables import CallerEnvironment
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.messages import JobId, delivery_folder
from meshwit.peer.engine import JobEngine
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import make_private_folder, read_private, save_private

_FILE: Final = "private.msgpack"


class PrivateJobParts(msgspec.Struct, frozen=True):
    """The caller's environment, and for a scheduled job the blob with its specification."""

    environment: CallerEnvironment | None = None
    payload: tuple[str, int] | None = None


class PrivatePartStore:
    """Stores the private parts of jobs. The runs of a repeating job share the id of their plan."""

    def __init__(self, engine: JobEngine, profile: Path) -> None:
        self._engine, self._profile = engine, profile
        engine.services.calls.serve("private-parts", JobId, self._handle_request)

    def find(self, job: str) -> PrivateJobParts | None:
        """None if they are not on this device."""
        return read_private_parts(delivery_folder(self._profile, job))

    def store(self, job: str, parts: PrivateJobParts) -> None:
        """Raises PeerError."""
        write_state(delivery_folder(self._profile, job) / _FILE, parts)

    async def obtain(self, job: str, holders: Iterable[PeerId]) -> PrivateJobParts:
        """Copy them from one of the owner's devices, unless they are here. Raises PeerError."""
        if (parts := self.find(job)) is not None:
            return parts
        for holder in filter(self._engine.mesh.is_own, holders):
            with contextlib.suppress(PeerError):
                parts = await self._engine.services.calls.call(holder, "private-parts", job, PrivateJobParts)
                self.store(job, parts)
                return parts
        raise PeerError("could not get the job's variables from a device of its owner")

    async def _handle_request(self, peer: PeerId, job: str) -> PrivateJobParts:
        if not self._engine.mesh.is_own(peer) or (parts := self.find(job)) is None:
            raise PeerError("that device has no such job of yours")
        return parts


def read_private_parts(folder: Path) -> PrivateJobParts | None:
    """Those in the delivery folder of a job, if any."""
    return read_state(folder / _FILE, PrivateJobParts)


def read_state[T](file: Path, form: type[T]) -> T | None:
    """The value in a file of a delivery folder; None if it is missing or damaged."""
    try:
        return msgspec.msgpack.decode(read_private(file) or b"", type=form)
    except TrustError, msgspec.MsgspecError, UnicodeDecodeError:
        return None


def write_state(file: Path, value: object) -> None:
    """Replace a file of a delivery folder. Raises PeerError."""
    try:
        make_private_folder(file.parent)
        save_private(file, msgspec.msgpack.encode(value))
    except TrustError as reason:
        raise PeerError(str(reason)) from None
