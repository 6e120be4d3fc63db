"""Warns of changes in the data files that the program's modules read at their import.

Each worker process imports a module by itself, so some would have the old data and some the new. The program's values
cannot stand in for these: a module also computes what belongs to one process from them, and objects that it compares
by identity.
"""

from __future__ import annotations

import contextlib
import logging
import os
import time
from types import ModuleType
from typing import Final

from meshwit.pycall.caller_state.import_readings import files_read_by
from meshwit.system import SYSTEM

_FEW: Final = 4
"""More files are not looked at before each call, but for each executor and after `_LOOK_EVERY_S`."""
_LOOK_EVERY_S: Final = 0.1
_START_OFF_S: Final = 1.0
"""Linux tells the start of a process up to so much too early."""
_log = logging.getLogger("meshwit")


class ModuleFiles:
    """The files of all modules beside the program."""

    def __init__(self) -> None:
        self._times: dict[str, dict[str, float]] = {}
        self._due = 0.0

    def loaded(self, name: str, module: ModuleType, text: bytes) -> None:
        """Note a module. One that is new may have been imported at any time since the program began."""
        files = files_read_by(module, text)
        is_new = bool(files) and name not in self._times
        since = min(time.time(), SYSTEM.process_started_at() + _START_OFF_S) if is_new else float("inf")
        self._times[name] = {file: min(since, _changed_at(file)) for file in files}

    def invalidate_cache(self) -> None:
        """Look at all files before the next call."""
        self._due = 0.0

    def tell_of_changes(self) -> None:
        """Warn once of each change."""
        if time.monotonic() < self._due:
            return
        watched = {module: times for module, times in self._times.items() if times}
        for module, before in watched.items():
            now = self._times[module] = {file: _changed_at(file) for file in before}
            if changed := sorted(file for file in now if now[file] != before[file]):
                _log.warning(
                    "%s has changed%s, and %s reads it at its import: tasks may find the old data or the new, "
                    "until `importlib.reload(%s)`", os.path.basename(changed[0]),
                    f" with {len(changed) - 1} more" if changed[1:] else "", module, module,
                )  # fmt: skip
        if sum(map(len, watched.values())) > _FEW:
            self._due = time.monotonic() + _LOOK_EVERY_S


def _changed_at(file: str) -> float:
    with contextlib.suppress(OSError):
        return os.stat(file).st_mtime
    return 0.0
