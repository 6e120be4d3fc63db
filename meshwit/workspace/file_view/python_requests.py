"""Recognizes the requests for folders that Python's standard library makes for its own purposes.

Every import examines and lists the script's folder, which most jobs change. If that counted as an input, a script that
uses installed packages would rarely be restored from the run cache.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.python_frames import PythonStack

_STANDARD_MODULE: Final = re.compile(rb"(?:<frozen |.*/lib(?:64)?/python[\d.]+/)(\w+)[\w./]*>?")
_SEARCHES_MODULES: Final = re.compile(rb"importlib\.(_fill_cache|children)")
_DISCARDS_TIMES: Final = re.compile(
    rb"importlib\.(_fill_cache|children|_path_stat|mtime)|"
    rb"(genericpath|posixpath|pathlib)\.(l?exists|is_?(dir|file|link|symlink)|(_join)?realpath|resolve|iterdir)|"
    rb"glob\._iterdir|os\._?walk"
)
_WRAPPERS: Final = (b"pathlib.stat", b"pathlib.lstat")


def is_module_search(stack: PythonStack) -> bool:
    """Whether a thread lists a folder to find modules or their metadata."""
    return bool(_SEARCHES_MODULES.fullmatch(_name_requester(stack)))


def discards_times(stack: PythonStack) -> bool:
    """Whether a thread examines a folder in a function that does not pass its times on."""
    return bool(_DISCARDS_TIMES.fullmatch(_name_requester(stack)))


def _name_requester(stack: PythonStack) -> bytes:
    """Such as `genericpath.isdir`; empty outside the standard library."""
    for frame in stack.read_top(1 + len(_WRAPPERS)):
        if not (module := _STANDARD_MODULE.fullmatch(frame.file)):
            break
        if (name := module[1] + b"." + frame.function) not in _WRAPPERS:
            return name
    return b""
