"""Notices edits of the program's own modules. New worker processes read the files as they are, so one that has the old
code must not be used again."""

from __future__ import annotations

import contextlib
import importlib.util
import logging
import os
import struct
import sys
import threading
from collections.abc import Iterator, Mapping
from importlib.machinery import SourceFileLoader
from itertools import islice
from types import ModuleType
from typing import Final

ENTRIES_MAX: Final = 2_000
"""Of one package or of the program's folder, which may hold data too; further ones are not looked at."""
AUTORELOAD: Final = "IPython.extensions.autoreload"
_log = logging.getLogger("meshwit")


class ModuleEdits:
    """The Python files of the program's own modules, and those beside them that tasks may import. Safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, tuple[int, int]] = {}
        self._specs: Mapping[str, object] = {}
        self._version = 0

    def version(self, loaded: Mapping[str, ModuleType]) -> int:
        """A number that changes whenever such a file has; `loaded` are the program's own modules by name."""
        specs = {str(module.__file__): module.__spec__ for module in loaded.values()}
        states = {file: file_state(file) for file in {*specs, *_files_beside(loaded)}}
        with self._lock:
            edited = [file for file, state in states.items() if self._states.get(file, state) != state]
            unloaded = [file for file in edited if file in specs and self._specs.get(file) is specs[file]]
            new = (file for file, spec in specs.items() if file not in self._states and _is_plain(spec))
            unloaded += filter(_is_newer_than_compiled, new)
            self._states |= states
            self._specs = specs
            self._version += bool(edited)
            version = self._version
        if unloaded and AUTORELOAD not in sys.modules:
            _log.warning("%s has changed: tasks run its new code, the program its old until it reloads it", unloaded[0])
        return version


def _is_plain(spec: object) -> bool:
    """True if a module was loaded in the usual way; other loaders keep compiled files of their own."""
    return type(getattr(spec, "loader", None)) is SourceFileLoader


def _is_newer_than_compiled(file: str) -> bool:
    """True if a file was edited after its import, which has left its time and size in `__pycache__`."""
    with contextlib.suppress(OSError, ValueError), open(importlib.util.cache_from_source(file), "rb") as compiled:
        state = os.stat(file)
        _, flags, time, size = struct.unpack("<4L", compiled.read(16).ljust(16))
        is_written = not sys.dont_write_bytecode and os.access(os.path.dirname(compiled.name), os.W_OK)
        return is_written and not flags and (time, size) != (int(state.st_mtime) % 2**32, state.st_size % 2**32)
    return False


def _files_beside(loaded: Mapping[str, ModuleType]) -> Iterator[str]:
    """The Python files in the program's folder and in its packages, but for its main file."""
    main = os.path.abspath(getattr(sys.modules["__main__"], "__file__", None) or "notebook")
    found = [*islice(_entries(os.path.dirname(main), deep=False), ENTRIES_MAX)]
    for name, module in loaded.items():
        if name.rpartition(".")[0] not in loaded and "__path__" in vars(module):
            found += islice(_entries(os.path.dirname(str(module.__file__)), deep=True), ENTRIES_MAX)
    return (entry.path for entry in found if entry.name.endswith(".py") and entry.path != main)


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


def file_state(file: str) -> tuple[int, int]:
    """Size and time of the last change; zeros if the file is gone."""
    with contextlib.suppress(OSError):
        state = os.stat(file)
        return state.st_size, state.st_mtime_ns
    return 0, 0
