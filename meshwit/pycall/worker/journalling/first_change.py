"""Announces that a call may be about to change a file, without an audit hook.

A hook cannot be removed, and makes each `id()` several times slower, so `copy.deepcopy` takes twice as long. Calls that
only compute should not pay for that. So the functions that lead to a change are replaced, and the first use adds it.
"""

import os
import sys
from collections.abc import Callable, Container
from functools import partial, wraps
from typing import Any, Final

from meshwit.pycall.worker import native_files
from meshwit.pycall.worker.audit_events import WRITE_FLAGS
from meshwit.pycall.worker.conventions.replacement import Function, replace, replace_everywhere, replace_open

_OF_OS: Final = (
    *("chmod", "link", "mkdir", "remove", "unlink", "rename", "replace", "rmdir", "symlink", "truncate", "utime"),
    *("system", "posix_spawn", "posix_spawnp", "execv", "execve", "spawnv", "spawnve"),
)


def announce_changes(events: Container[str], announce: Callable[[tuple[Any, ...]], None]) -> None:
    """Call `announce` with the positional arguments of each function that may raise one of these audit events."""

    def wrap(is_change: Callable[..., object], original: Function) -> Function:
        @wraps(original, updated=())
        def call(*arguments: Any, **named: Any) -> Any:
            if is_change(*arguments, **named):
                announce(arguments)
            try:
                return original(*arguments, **named)
            except BaseException as error:  # its traceback should end in the caller's code, as it would without this
                error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
                raise

        return call

    always = partial(wrap, lambda *_, **__: True)
    replace_everywhere(os, {"open": partial(wrap, _has_write_flags), **dict.fromkeys(_OF_OS, always)})
    replace_open(partial(wrap, _has_write_mode))
    replace(sys, "audit", partial(wrap, lambda event, *_: event in events))  # as `subprocess` and `tempfile` call it
    if windows := sys.modules.get("_winapi"):
        replace(windows, "CopyFile2", always)
    native_files.wrap_functions((({"sqlite3": ("connect",), "sqlite3.dbapi2": ("connect",)}, always),))


def _has_write_flags(path: object = None, flags: object = 0, *_: object, **__: object) -> bool:
    return isinstance(flags, int) and bool(flags & WRITE_FLAGS)


def _has_write_mode(file: object = None, mode: object = "r", *_: object, **__: object) -> bool:
    return isinstance(mode, str) and bool(mode.strip("rbt")) and not isinstance(file, int)
