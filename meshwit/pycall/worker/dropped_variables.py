"""Sends a call to the caller's device if its code reads a variable that names a path there.

Packages do without `HF_HOME` or `SSL_CERT_FILE`, and use this device's files. But a default for one of them
in the caller would silently give another result.
"""

import os
import sys
import traceback
from collections.abc import Mapping

from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE

_dropped: dict[str, str] = {}


class _WatchedEnviron(type(os.environ)):  # type: ignore[misc]
    def __getitem__(self, name: str) -> str:
        try:
            return str(super().__getitem__(name))
        except KeyError:
            if name in _dropped and _is_read_by_program():
                sys.audit(PROGRAM_FILE, f"{_dropped[name]}, from the variable {name}")
            raise


def watch_variables(dropped: Mapping[str, str]) -> None:
    """Watch for the use of these variables of the caller, which this process lacks."""
    _dropped.clear()
    _dropped.update(dropped)
    if dropped:
        os.environ.__class__ = _WatchedEnviron


def _is_read_by_program() -> bool:
    for frame, _ in traceback.walk_stack(sys._getframe(2)):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in sys.stdlib_module_names:
            return package != "meshwit" and "-packages" not in frame.f_code.co_filename
    return False
