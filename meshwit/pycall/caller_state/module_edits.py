"""Snapshot the caller's modules as loaded, and detect edits to their files.

Worker processes import the snapshot. Modules that only tasks import are read from disk, so after an edit, processes
that may hold the old code must not be reused.
"""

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
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Final, NamedTuple

from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.pycall.worker.loaded_code import code_object, is_compiled
from meshwit.system import SYSTEM

ENTRIES_MAX: Final = 2_000
"""Maximum entries scanned per package or in the caller's folder, which may also hold data."""
GONE: Final = (0, 0)
"""State of a file that does not exist."""
AUTORELOAD: Final = "IPython.extensions.autoreload"
_STARTED_NS: Final = int(SYSTEM.process_started_at() - 1) * 10**9
_log = logging.getLogger("meshwit")


class ModuleCode(NamedTuple):
    """The code of a loaded module.

    Attributes:
        spec: its import spec.
        state: the `file_state` when the file held this code; None if edited before first seen.
        code: its source or, after such an edit, the bytecode cached by the import.
    """

    name: str
    spec: object
    state: tuple[int, int] | None
    code: bytes


class ModuleEdits:
    """Tracks the caller's module files, and sibling files that tasks may import. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, tuple[int, int]] = {}
        self._kept: dict[str, ModuleCode] = {}
        self._reported: set[tuple[str, bytes]] = set()
        self._version = 0

    def version(self, loaded: Mapping[str, ModuleType]) -> int:
        """A number that changes whenever such a file has; `loaded` are the caller's own modules by name."""
        files = {str(module.__file__) for module in loaded.values()}
        states = {file: file_state(file) for file in {*files, *_files_beside(loaded), *self._states}}
        with self._lock:
            self._version += any(self._states.get(file, state) != state for file, state in states.items())
            self._states |= states
            return self._version

    def code(self, loaded: Mapping[str, ModuleType]) -> tuple[list[ModuleCode], list[ModuleCode]]:
        """The code of the modules whose files still hold it, and of those that were edited or removed since."""
        same: list[ModuleCode] = []
        edited: list[ModuleCode] = []
        with self._lock:
            for name, module in loaded.items():
                spec = module.__spec__
                if spec is not None and spec.name == name and type(spec.loader) is SourceFileLoader:  # no alias
                    with contextlib.suppress(OSError):
                        kept, is_same = self._code_of(name, module)
                        (same if is_same else edited).append(kept)
        return same, edited

    def _code_of(self, name: str, module: ModuleType) -> tuple[ModuleCode, bool]:
        spec, file = module.__spec__, str(module.__file__)
        kept, state = self._kept.get(name), file_state(file)
        if kept is not None and kept.spec is spec and kept.state == state:
            return kept, True
        if state == GONE:
            return self._code_of_removed(name, module), False
        source = Path(file).read_bytes()
        if AUTORELOAD in sys.modules:  # it changes modules in place as soon as their files change
            kept = ModuleCode(name, spec, state, source)
        elif kept is None or kept.spec is not spec:
            compiled = _compiled_before_edit(file)
            if compiled and _has_other_functions(module, compiled):  # the import could not write it
                compiled = b""
            kept = ModuleCode(name, spec, None if compiled else state, compiled or source)
            if not compiled and state[1] > _STARTED_NS and _has_other_functions(module, source):
                _log.warning("%s has changed: tasks run its new code, the program its old until it reloads it", file)
        elif kept.code == source:
            kept = kept._replace(state=state)
        self._kept[name] = kept
        if kept.state != state and (name, kept.code) not in self._reported:
            self._reported.add((name, kept.code))
            _log.warning("%s has changed: the program and its tasks run its old code until it is reloaded", file)
        return kept, kept.state == state

    def _code_of_removed(self, name: str, module: ModuleType) -> ModuleCode:
        """Return the code of a deleted module. Raises OSError if it was not kept, and no compiled file is left."""
        kept = self._kept.get(name)
        if kept is None or kept.spec is not module.__spec__:
            compiled = Path(importlib.util.cache_from_source(str(module.__file__))).read_bytes()
            if not is_compiled(compiled) or _has_other_functions(module, compiled):
                raise FileNotFoundError(module.__file__)
            kept = self._kept[name] = ModuleCode(name, module.__spec__, None, compiled)
        return kept


def warn_stale_imports(loaded: Mapping[str, ModuleType]) -> None:
    """Warn if a module imported a function from one that was later reloaded: tasks import both afresh."""
    for name, module in loaded.items():
        for value in list(vars(module).values()):
            if type(value) is FunctionType and value.__module__ != name and value.__module__ in loaded:
                now = vars(loaded[value.__module__]).get(value.__qualname__)
                is_same_place = type(now) is FunctionType and now.__code__.co_qualname == value.__code__.co_qualname
                if is_same_place and now is not None and now.__code__ != value.__code__:
                    _log.warning(
                        "%s has the old %s.%s, and tasks get the new one: reload %s too",
                        name,
                        value.__module__,
                        value.__qualname__,
                        name,
                    )
                    return


def _compiled_before_edit(file: str) -> bytes:
    """The compiled file that an import has left in `__pycache__`, if the source has another time or size now."""
    with contextlib.suppress(OSError, ValueError):
        place, state = Path(importlib.util.cache_from_source(file)), os.stat(file)
        compiled = place.read_bytes()
        _, flags, time, size = struct.unpack_from("<4L", compiled.ljust(16))
        is_written = not sys.dont_write_bytecode and os.access(place.parent, os.W_OK) and is_compiled(compiled)
        if is_written and not flags and (time, size) != (int(state.st_mtime) % 2**32, state.st_size % 2**32):
            return compiled
    return b""


def _has_other_functions(module: ModuleType, code: bytes) -> bool:
    """True if a module's function differs from that in this source or bytecode."""
    try:
        whole = code_object(code, str(module.__file__))
    except SyntaxError, ValueError, EOFError:
        return True
    codes = (each.__code__ for each in list(vars(module).values()) if type(each) is FunctionType)
    own = (each for each in codes if each.co_filename == module.__file__ and each.co_qualname.isidentifier())
    written = {each for each in whole.co_consts if isinstance(each, CodeType)}
    names = {each.co_name for each in written}  # a reload keeps functions since removed from the file
    return any(each not in written and each.co_name in names for each in own)


def _files_beside(loaded: Mapping[str, ModuleType]) -> Iterator[str]:
    """The Python files in the caller's folder and packages, except its main file."""
    main = os.path.abspath(getattr(sys.modules["__main__"], "__file__", None) or "notebook")
    found = [*islice(_entries(os.path.dirname(main), deep=False), ENTRIES_MAX)]
    for name, module in loaded.items():
        if name.rpartition(".")[0] not in loaded and "__path__" in vars(module):
            found += islice(_entries(os.path.dirname(str(module.__file__)), deep=True), ENTRIES_MAX)
    return (entry.path for entry in found if entry.name.endswith(".py") and entry.path != main)


def _entries(folder: str, *, deep: bool) -> Iterator[os.DirEntry[str]]:
    """A folder's entries; with `deep`, also those of subfolders that may be packages."""
    folders = [folder]
    for path in folders:
        with contextlib.suppress(OSError), os.scandir(path) as entries:
            for entry in entries:
                yield entry
                is_name = entry.name.isidentifier() and entry.name != BYTECODE_FOLDER
                if deep and is_name and entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)


def file_state(file: str) -> tuple[int, int]:
    """Size and time of the last change; `GONE` if there is no such file."""
    with contextlib.suppress(OSError):
        state = os.stat(file)
        return state.st_size, state.st_mtime_ns
    return GONE
