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
from meshwit.workspace.file_view.python_requests import discards_times, is_loading_module
from meshwit.workspace.input_trace import TracedPath

_OF_PYTHON: Final = re.compile(rb".*/(python[\d.]*|libpython[\d.]+so[\d.]*)")
_ADJACENT_BYTES: Final = range(128, 145)
"""The size of a `struct stat`."""


class TimeReaders:
    """For the requests of one task."""

    def __init__(self) -> None:
        self._sites: dict[tuple[int, int], CallSites] = {}
        self._python_file_sites: set[CallSite] = set()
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

    def note_shell_test(self, thread: int, path: TracedPath) -> None:
        """Set `is_compared` if the current request of a shell completes a comparison.

        bash and dash cannot print a time. For `-nt`, `-ot` and `-ef`, one function fills two buffers in a row.
        """
        last = self._last_tests.pop(thread, None)
        try:
            call = read_status_call(thread)
        except OSError:
            path.is_compared = True
            if last:
                last[1].is_compared = True
            return
        if call:
            self._last_tests[thread] = call, path
            if last and last[1] is not path and _share_frame(last[0], call):
                path.is_compared = last[1].is_compared = True


def _share_frame(first: StatusCall, second: StatusCall) -> bool:
    distance = abs(first.buffer - second.buffer)
    return distance in _ADJACENT_BYTES or (first.stack == second.stack and distance >= _ADJACENT_BYTES.start)
