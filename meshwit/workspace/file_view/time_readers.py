"""Decides whether a request for a file's status can have shown its times to a program's own code.

Nearly every program examines the files that it opens, so `touch` would always be a miss in the run cache. A request is
exempt only if the code that makes it is recognized. Anything else, including a failed inspection, counts.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.python_frames import PythonStack
from meshwit.system.mounting.status_calls import CallSite, CallSites, StatusCall, read_status_call
from meshwit.system.mounting.waiting_threads import read_path_argument
from meshwit.workspace.file_view.python_requests import discards_times, is_loading_module
from meshwit.workspace.input_trace import TracedPath

_OF_PYTHON: Final = re.compile(rb".*/(python[\d.]*|libpython[\d.]+so[\d.]*)")
_STATUS_BYTES: Final = (128, 144)
"""The size of a `struct stat` on ARM and RISC-V, and on x86-64."""


class TimeReaders:
    """For the requests of one task."""

    def __init__(self) -> None:
        self._sites: dict[tuple[int, int], CallSites] = {}
        self._python_file_sites: set[CallSite] = set()
        self._inherited_folders: dict[int, bytes] = {}
        self._last_tests: dict[int, tuple[StatusCall, TracedPath]] = {}

    def may_read(self, thread: int, program: int, python: PythonStack | None) -> bool:
        """Whether the current request of a thread counts."""
        try:
            if (call := read_status_call(thread)) is None:
                return False
            sites = self._sites.setdefault((thread, program), CallSites(thread))
            if call.is_by_descriptor and self._is_of_file_object(sites.find_caller(call), python):
                return False
        except OSError:
            pass
        return not (python and discards_times(python))

    def _is_of_file_object(self, site: CallSite, python: PythonStack | None) -> bool:
        """Python's `open` has no frame. Imports use it too, which shows where its native code is."""
        if site.is_within_c_library or site in self._python_file_sites:
            return True
        if python and _OF_PYTHON.fullmatch(site.binary) and is_loading_module(python):
            self._python_file_sites.add(site)
        return site in self._python_file_sites

    def note_shell_start(self, thread: int, inherited_folder: bytes) -> None:
        """A shell begins by checking that `$PWD` is its folder, which looks like `-ef`."""
        self._inherited_folders[thread] = inherited_folder

    def note_shell_test(self, thread: int, path: TracedPath) -> None:
        """Set `is_compared` if the current request of a shell completes a comparison.

        bash and dash cannot print a time. For `-nt`, `-ot` and `-ef`, one function fills two buffers in a row.
        """
        last_call, last_path = self._last_tests.pop(thread, (None, TracedPath()))
        try:
            if (call := read_status_call(thread)) is None or self._checks_folder(thread, call):
                return
        except OSError:
            path.is_compared = last_path.is_compared = True
            return
        self._last_tests[thread] = call, path
        if call == last_call:  # a path such as `/dev/stdin` takes several requests
            path.is_compared |= last_path.is_compared
        elif last_call and last_path is not path and _share_frame(last_call, call):
            path.is_compared = last_path.is_compared = True

    def _checks_folder(self, thread: int, call: StatusCall) -> bool:
        folder = b"" if call.is_by_descriptor else self._inherited_folders.pop(thread, b"")
        return folder.startswith(b"/") and read_path_argument(thread) == folder


def _share_frame(first: StatusCall, second: StatusCall) -> bool:
    """The stacks differ if the operands take different routes. A buffer that moved with them is one variable."""
    distance, depth = second.buffer - first.buffer, second.stack - first.stack
    if depth:
        return abs(distance) in _STATUS_BYTES and distance != depth
    return abs(distance) >= min(_STATUS_BYTES)
