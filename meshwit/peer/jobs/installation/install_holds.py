"""Holds back new jobs that use a package while `meshwit install` replaces it. Adapter.

A hold is stored, since the peer restarts during the installation, possibly before the other devices are ready. It
expires unless it is renewed, since the command may be killed.
"""

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_cache
from meshwit.peer.control.api import InstallingError
from meshwit.peer.jobs.installation.messages import HOLD_S

FILE_NAME: Final = "installing.json"


class InstallHolds:
    """The held packages of the peer with this profile folder; without one, nothing is stored."""

    def __init__(self, folder: Path | None) -> None:
        self._file = folder and folder / FILE_NAME
        self._until: dict[str, float] = {}
        with contextlib.suppress(OSError, msgspec.MsgspecError, UnicodeDecodeError):
            if self._file is not None:
                self._until = msgspec.json.decode(self._file.read_bytes(), type=dict[str, float])

    def set_held(self, packages: Iterable[str], is_held: bool) -> None:
        """Begin or renew the hold on these packages, or end it."""
        until = self._until | dict.fromkeys(packages, time.time() + HOLD_S if is_held else 0.0)
        self._until = {package: end for package, end in until.items() if _is_active(end)}
        if self._file is not None:
            write_cache(self._file, msgspec.json.encode(self._until))

    def check(self, packages: Iterable[str]) -> None:
        """Raise InstallingError if one of these packages is held."""
        for package in packages:
            if _is_active(self._until.get(package, 0.0)):
                raise InstallingError(f"{package} is being installed", "try again when `meshwit install` has ended")


def _is_active(end: float) -> bool:
    return 0 <= end - time.time() <= 2 * HOLD_S  # a clock that was set back must not prolong a hold by as much
