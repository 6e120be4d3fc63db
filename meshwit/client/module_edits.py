"""Notices edits of own modules that only tasks import: a process that has the old code must not be used again."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Iterator, Mapping
from itertools import islice
from types import ModuleType
from typing import Final

ENTRIES_MAX: Final = 2_000
"""Of one package or of the program's folder, which may hold data too; further ones are not looked at."""


class LaterModules:
    """The Python files beside the program and in its packages that it has not loaded. Safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, tuple[int, int]] = {}
        self._version = 0

    def version(self, loaded: Mapping[str, ModuleType]) -> int:
        """A number that changes whenever such a file has; `loaded` are the program's own modules by name."""
        main = getattr(sys.modules["__main__"], "__file__", None) or "notebook"
        files = {os.path.abspath(main), *(module.__file__ for module in loaded.values())}
        found = [*islice(_entries(os.path.dirname(os.path.abspath(main)), deep=False), ENTRIES_MAX)]
        for name, module in loaded.items():
            if name.rpartition(".")[0] not in loaded and "__path__" in vars(module):
                found += islice(_entries(os.path.dirname(str(module.__file__)), deep=True), ENTRIES_MAX)
        states = {
            entry.path: _state(entry) for entry in found if entry.name.endswith(".py") and entry.path not in files
        }
        with self._lock:
            self._version += any(self._states.get(file, state) != state for file, state in states.items())
            self._states |= states
            return self._version


def _entries(folder: str, *, deep: bool) -> Iterator[os.DirEntry[str]]:
    """All in a folder; with `deep` then all in those below it that may be packages."""
    folders = [folder]
    for each in folders:
        with contextlib.suppress(OSError), os.scandir(each) as entries:
            for entry in entries:
                yield entry
                is_name = entry.name.isidentifier() and entry.name != "__pycache__"
                if deep and is_name and entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)


def _state(entry: os.DirEntry[str]) -> tuple[int, int]:
    with contextlib.suppress(OSError):
        state = entry.stat()
        return state.st_size, state.st_mtime_ns
    return 0, 0
