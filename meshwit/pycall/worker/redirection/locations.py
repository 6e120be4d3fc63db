"""Makes the functions that tell where a file is answer with the caller's paths."""

import ntpath
import os
import posixpath
from collections.abc import Callable
from functools import partial
from typing import Any

from meshwit.named_paths.running_strings import is_hidden
from meshwit.pycall.worker.conventions.replacement import Function, replace
from meshwit.pycall.worker.file_guard import ForeignFiles, is_asked_by_program
from meshwit.pycall.worker.redirection.stand_in_paths import StandInPaths


def install(guard: ForeignFiles, *, has_other_separator: bool) -> None:
    """Replace them in `posixpath` or `ntpath` itself, through which `pathlib` and `relpath` reach them."""
    replace(os, "getcwd", partial(_wrap_getcwd, guard))
    replace(os, "getcwdb", lambda _: lambda: os.fsencode(os.getcwd()))
    own, other = (posixpath, ntpath) if os.sep == "/" else (ntpath, posixpath)
    for name, find in (("abspath", _make_absolute), ("realpath", _resolve), ("expanduser", _expand_home)):
        replace(own, name, partial(_wrap, guard, find))
        if has_other_separator:  # `from os.path import abspath` arrives as the function of the caller's module
            replace(other, name, partial(_wrap_other, guard, name))


def _wrap_getcwd(guard: ForeignFiles, original: Function) -> Function:
    def getcwd() -> Any:
        if (paths := guard.shown_paths()) is None:
            return original()
        if is_asked_by_program(guard.installed):
            guard.unredirected.note_computed(paths.folder)
        return paths.to_caller(original())

    return getcwd


def _wrap(guard: ForeignFiles, find: Callable[..., str], original: Function) -> Function:
    def locate(path: Any, **named: Any) -> Any:
        if (paths := guard.shown_paths()) is None:
            return original(path, **named)
        found = find(guard, paths, partial(original, **named), os.fsdecode(path))
        return os.fsencode(found) if isinstance(os.fspath(path), bytes) else found

    return locate


def _wrap_other(guard: ForeignFiles, name: str, original: Function) -> Function:
    def locate(path: Any, **named: Any) -> Any:
        if (paths := guard.shown_paths()) is None or not isinstance(os.fspath(path), str):
            return original(path, **named)
        found = getattr(os.path, name)(path, **named)
        separator = "\\" if paths.system.is_windows else "/"
        return found.replace("\\", "/").replace("/", separator) if paths.is_absolute(found) else found

    return locate


def _make_absolute(guard: ForeignFiles, paths: StandInPaths, on_device: Function, path: str) -> str:
    if paths.is_absolute(path):
        return paths.to_caller(paths.normalize(path))
    with guard.unwatched():
        found = paths.to_caller(on_device(path))
    guard.unredirected.note_computed(found)
    return found


def _resolve(guard: ForeignFiles, paths: StandInPaths, on_device: Function, path: str) -> str:
    """The links of this device say nothing about the caller's path of the same name, and the reverse."""
    if is_callers := guard.is_callers(located := guard.redirect(path)):
        located = guard.spell(located) if paths.system.is_windows else located  # there it corrects the letter case
        os.path.lexists(located)  # fetches the links on the way
    try:
        with guard.unwatched():
            found = paths.to_caller(on_device(located))
    except OSError as error:
        error.filename = error.filename and paths.to_caller(error.filename)
        raise
    if is_callers:
        guard.unredirected.note_computed(found)
    return found


def _expand_home(guard: ForeignFiles, paths: StandInPaths, on_device: Function, path: str) -> str:
    """A package that looks for the home folder, or for a hidden path in it, wants its settings on this device."""
    is_in_home = path[:2] in ("~", "~/", f"~{os.sep}")
    if is_in_home and (is_asked_by_program(guard.installed) or (path[2:] and not is_hidden(path))):
        return paths.home.rstrip(os.sep) + path[1:] or os.sep
    return str(on_device(path))
