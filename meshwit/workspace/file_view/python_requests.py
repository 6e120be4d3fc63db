"""Recognizes the requests that Python's standard library makes for its own purposes.

Every import examines and lists the script's folder, which most jobs change. If that counted as an input, a script that
uses installed packages would rarely be restored from the run cache.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.python_frames import PythonFrame, PythonStack
from meshwit.workspace.input_trace import ANY_MODULE

_STANDARD_MODULE: Final = re.compile(rb"(?:<frozen |.*/lib(?:64)?/python[\d.]+/)(\w+)[\w./]*>?")
_SEARCHES_MODULES: Final = re.compile(rb"importlib\.(_fill_cache|children)")
_DISCARDS_TIMES: Final = re.compile(
    rb"importlib\.(_fill_cache|children|find_spec|get_code|path_hook_for_FileFinder|mtime)|getpath\..*|site\.addpackage|"
    rb"(genericpath|posixpath|pathlib)\.(l?exists|is_?(dir|file|link|symlink)|getsize|(_join)?realpath|resolve|iterdir)|"
    rb"glob\._iterdir|os\._?walk|zipimport\.__init__"
)
_WRAPPERS: Final = re.compile(
    rb"pathlib\.l?stat|importlib\.(_path_stat|path_stats|[gs]et_data|_write_atomic|_cache_bytecode|_calc_mode|"
    rb"_path_is_mode_type|_path_is(dir|file))"
)
"""These act for their callers."""


def is_module_search(stack: PythonStack) -> bool:
    """Whether a thread lists a folder to find modules or their metadata."""
    return bool(_SEARCHES_MODULES.fullmatch(_name_requester(stack)))


def is_loading_module(stack: PythonStack) -> bool:
    """Whether a thread reads a module, or writes its bytecode, for an import."""
    return _name_requester(stack) == b"importlib.get_code"


def discards_times(stack: PythonStack) -> bool:
    """Whether a thread examines a path in a function that does not pass its times on."""
    name = _name_requester(stack)
    return bool(_DISCARDS_TIMES.fullmatch(name)) if name else stack.is_empty()


def name_sought_module(stack: PythonStack) -> bytes | None:
    """If a thread examines a folder to find a module there, the last part of its name, or `ANY_MODULE`."""
    names = list(map(_name_function, stack.read_top(_is_requester)))
    if names != [b"importlib._path_stat", b"importlib.find_spec"]:
        return None
    return (stack.read_method_argument(1) or ANY_MODULE).rpartition(b".")[2]


def _name_requester(stack: PythonStack) -> bytes:
    frames = stack.read_top(_is_requester)
    return _name_function(frames[-1]) if frames else b""


def _is_requester(frame: PythonFrame) -> bool:
    return not _WRAPPERS.fullmatch(_name_function(frame))


def _name_function(frame: PythonFrame) -> bytes:
    """Such as `genericpath.isdir`; empty outside the standard library."""
    module = _STANDARD_MODULE.fullmatch(frame.file)
    return module[1] + b"." + frame.function if module else b""
