"""Notices that native code may have used a caller's absolute path as one of this device.

Nothing shows which files opaque code opens. It usually raises if one is missing, and the call is then repeated on the
caller's device. But it may also ignore that, or find a file of this device. So if there is opaque code, a call counts
only if Python or a known library has used each absolute path that it had, and none of them exists here.

The same holds for a program that the call starts. There, even a path that Python has used is doubtful if it appears in
the program's variables, in its input, or in a file that the call has written before.
"""

import contextlib
import io
import itertools
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module
from meshwit.named_paths.running_strings import list_strings
from meshwit.pycall.worker.opaque_code import ExtensionScan, is_opaque_library
from meshwit.pycall.worker.redirection.stand_in_paths import StandInPaths
from meshwit.workspace.copies.path_traces import TypedPaths

if TYPE_CHECKING:
    from meshwit.pycall import folder_queries as _queries
else:
    _queries = lazy_module("meshwit.pycall.folder_queries")

_VALUES_MAX: Final = 1000
_PASSED_BYTES_MAX: Final = 64 * 1024
_QUERIES_MAX: Final = 16
"""If so many unused strings of a call are no paths, the others are taken for data too."""


class UnredirectedUse:
    """The absolute paths of the running call. Paths are the caller's, normalized."""

    def __init__(self) -> None:
        self._extensions = ExtensionScan()
        self._extensions.find_new()  # those of the worker itself
        self._opaque = ""
        self.begin()

    def begin(self) -> None:
        """Start a call."""
        self._values: list[object] = []
        self._computed: set[str] = set()
        self._examined: set[str] = set()
        self._used: set[str] = set()
        self._has_program = False
        self._written: list[str] = []
        self._passed: set[bytes] = set()

    def note_call(self, function: object, arguments: tuple[Any, ...]) -> None:
        """Note what a call is given."""
        if len(self._values) < _VALUES_MAX:
            self._values += function, *arguments

    def note_computed(self, path: str) -> None:
        """Note a path that the call has made absolute."""
        self._computed.add(path)

    def note_examined(self, path: str) -> None:
        """Note an absolute path that the call has passed to a file function."""
        self._examined.add(path)

    def note_used(self, path: str) -> None:
        """Note a file that has been opened or changed through its stand-in, in any spelling."""
        self._used.add(path)

    def note_written(self, file: str) -> None:
        """Note a file of this device that the call opens for writing."""
        self._written.append(file)

    def note_program(self) -> None:
        """Note a subprocess, which may get paths through a file, a pipe or a variable."""
        self._has_program, written, self._written = True, self._written, []
        for file in filter(os.path.isfile, written):
            with contextlib.suppress(OSError), open(file, "rb") as opened:
                self.note_passed(opened.read(_PASSED_BYTES_MAX))

    def note_passed(self, data: bytes) -> None:
        """Note what a subprocess may read."""
        if b"\0" not in (start := data[:_PASSED_BYTES_MAX]) and len(self._passed) < _VALUES_MAX:
            self._passed.add(start)

    def note_library(self, library: Any, function: object = "") -> None:
        """Note the arguments of `ctypes.dlopen` or `ctypes.dlsym`."""
        path = getattr(library, "_name", "?") if function else library
        if is_opaque_library(os.fsdecode(path or ""), str(function)):
            self._opaque = "ctypes"

    def find_doubt(
        self, paths: StandInPaths, is_callers: Callable[[str], bool], ask: Callable[[str], list[_queries.Location]]
    ) -> str:
        """Return why the call may not count, which completes "uses the file"; empty if it does.

        Args:
            is_callers: whether this device lacks the caller's file at a path.
            ask: returns what the caller's device has at a path; nothing if it cannot be asked.
        """
        self._opaque = self._opaque or min(self._extensions.find_new(), default="")
        if not (self._opaque or self._has_program):
            return ""
        given = map(paths.normalize, filter(paths.is_absolute, list_strings(self._values))) if self._opaque else ()
        named = sorted(filter(is_callers, filter(paths.is_absolute, {*given, *self._computed, *self._examined})))
        passed = self._find_passed(paths, is_callers)
        doubtful = itertools.chain(passed, (path for path in named if self._is_doubtful(paths, path)))
        for path in itertools.islice(doubtful, _QUERIES_MAX):
            here, there = _queries.locate(path), next(iter(ask(path.replace(os.sep, "/"))), None)
            is_path = there is None or there.missing < min(2, path.count(os.sep))  # unlike `/api/users`
            if here != there and (is_path or not here.missing):
                return f"{path}, which {f'native code ({self._opaque})' if self._opaque else 'a program'} may open"
        return ""

    def _find_passed(self, paths: StandInPaths, is_callers: Callable[[str], bool]) -> list[str]:
        text = b"\n".join(self._passed)
        known = (path for path in sorted({*self._computed, *self._examined, *self._used}) if paths.is_absolute(path))
        # The name is a quick test, since a call may have used thousands of files.
        likely = (path for path in known if os.fsencode(os.path.basename(path)) in text and is_callers(path))
        return [path for path in likely if _holds_path(text, paths.find_key(paths.to_device(path)), paths)]

    def _is_doubtful(self, paths: StandInPaths, path: str) -> bool:
        if self._opaque and os.path.lexists(path):
            return True
        if path in self._used or any(paths.find_below(path, used) is not None for used in self._used):
            return False
        if os.path.isdir(stand_in := paths.to_device(path)):  # the call may have listed it, or created it for outputs
            return bool(self._opaque and path in self._examined and paths.find_below(path, paths.folder) is None)
        return path not in self._examined or os.path.lexists(stand_in)


def _holds_path(text: bytes, key: str, paths: StandInPaths) -> bool:
    return bool(TypedPaths([os.fsencode(key)], has_drives=bool(paths.drive)).find_in(io.BytesIO(text)))
