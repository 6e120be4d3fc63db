"""The folder in which an update waits for its peer to stop, and in which it leaves its outcome."""

import hashlib
import shutil
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.system import SYSTEM
from meshwit.updates.own_wheel import OwnWheel

TRIAL_VARIABLE: Final = "MESHWIT_TRIAL_START"
"""If set, `meshwit up` takes no work, and exits as soon as it has started."""
DUE_VARIABLE: Final = "MESHWIT_UPDATE_DUE"
"""A stopping peer sets it to its id, for the restart of its process."""


class _Attempt(msgspec.Struct, frozen=True):
    id: str
    failure: str = ""


class StagingFolder:
    """The staging folder of one peer. Methods that write raise OSError."""

    def __init__(self, peer: str) -> None:
        self.path = SYSTEM.cache_folder() / "updates" / hashlib.sha256(peer.encode()).hexdigest()[:16]
        self._attempt_file = self.path / "attempt.json"

    def stage(self, attempt: str, old: OwnWheel, new: OwnWheel) -> None:
        """Replace the folder's contents with a new wheel, and the present one for a rollback."""
        shutil.rmtree(self.path, ignore_errors=True)
        for name, wheel in (("old", old), ("new", new)):
            (self.path / name).mkdir(parents=True)
            (self.path / name / wheel.name).write_bytes(wheel.data)
        write_private(self._attempt_file, msgspec.json.encode(_Attempt(attempt)))

    def find_wheel(self, name: str) -> Path:
        """The `old` or `new` wheel; its folder if it is missing."""
        return next((self.path / name).glob("*.whl"), self.path / name)

    def set_failure(self, failure: str) -> None:
        """Record what to report if the peer does not run the new build after its next start."""
        if attempt := self._read_attempt():
            printable = failure.encode(errors="replace").decode()
            write_private(self._attempt_file, msgspec.json.encode(_Attempt(attempt.id, printable)))

    def read_failure(self, attempt: str) -> str:
        """What `set_failure` has recorded for that attempt; empty if its installation has not begun."""
        stored = self._read_attempt()
        return stored.failure if stored and stored.id == attempt else ""

    def _read_attempt(self) -> _Attempt | None:
        try:
            return msgspec.json.decode(self._attempt_file.read_bytes(), type=_Attempt)
        except OSError, ValueError:
            return None
