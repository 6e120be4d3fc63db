"""Makes Python's file functions find the file that a path means to the caller, and list folders in its order."""

import errno
import inspect
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from types import BuiltinFunctionType
from typing import Any, Final, Self

from meshwit.pycall.worker import native_files
from meshwit.pycall.worker.audit_events import BY_DESCRIPTOR
from meshwit.pycall.worker.conventions.replacement import Function, replace, replace_open

_WITH_PATH: Final = (
    *("stat", "lstat", "access", "open", "readlink", "chdir", "chmod", "chown", "utime", "truncate"),
    *("mkdir", "rmdir", "remove", "unlink", "mkfifo", "statvfs", "pathconf", "lchmod", "lchown", "chflags", "lchflags"),
    *("listxattr", "getxattr", "setxattr", "removexattr"),
)
_TESTS: Final = ("exists", "lexists", "isfile", "isdir", "islink")
_WITH_TWO_PATHS: Final = ("rename", "replace", "link")


def spell_paths(spell: Callable[[str], str], spell_target: Callable[[str, str], str]) -> None:
    """Pass every path through `spell`, except that `spell_target` gets the old and the new name of a file."""

    def adapt(path: Any) -> Any:
        text = os.fspath(path) if isinstance(path, os.PathLike) else path
        return spelled if isinstance(text, str) and (spelled := spell(text)) != text else path

    def wrap_one(original: Function) -> Function:
        def call(path: Any, *arguments: Any, **named: Any) -> Any:
            adapted = path if _is_by_descriptor(named) else adapt(path)
            try:
                return original(adapted, *arguments, **named)
            except OSError as error:
                _restore_names(error, (path, adapted))
                raise

        return call

    def wrap_two(original: Function) -> Function:
        def call(src: Any, dst: Any, *arguments: Any, **named: Any) -> Any:
            source, target = src, dst
            if not _is_by_descriptor(named):
                source, target = adapt(src), spell_target(os.fsdecode(src), os.fsdecode(dst))
            try:
                return original(source, target, *arguments, **named)
            except OSError as error:
                _restore_names(error, (src, source), (dst, target))
                raise

        return call

    def wrap_open(original: Function) -> Function:
        def call(file: Any, *arguments: Any, **named: Any) -> Any:
            path = adapt(file)
            try:
                opened = original(path, *arguments, **named)
            except OSError as error:
                _restore_names(error, (file, path))
                raise
            if path is not file or isinstance(file, os.PathLike):
                binary: Any = getattr(opened, "buffer", opened)
                getattr(binary, "raw", binary).name = os.fspath(file)
            return opened

        return call

    for name in _WITH_PATH:
        replace(os, name, wrap_one)
    for name in _WITH_TWO_PATHS:
        replace(os, name, wrap_two)
    if windows := sys.modules.get("_winapi"):
        replace(windows, "CopyFile2", wrap_two)
    for name in _TESTS:
        if isinstance(inspect.unwrap(getattr(os.path, name)), BuiltinFunctionType):  # on Windows they bypass `os.stat`
            replace(os.path, name, wrap_one)
    replace_open(wrap_open)
    native_files.adapt_paths(adapt)


def _is_by_descriptor(named: dict[str, Any]) -> bool:
    if found := bool(named) and any(named.get(name) is not None for name in ("dir_fd", "src_dir_fd", "dst_dir_fd")):
        sys.audit(BY_DESCRIPTOR)
    return found


def _restore_names(error: OSError, *pairs: tuple[Any, Any]) -> None:
    """Let an error name each path as it was given, rather than as it was adapted."""
    for attribute, (given, adapted) in zip(("filename", "filename2"), pairs, strict=False):
        if adapted is not given and getattr(error, attribute) == adapted:
            setattr(error, attribute, os.fspath(given))


def follow_renames(is_callers: Callable[[str], bool], *, is_for_windows: bool) -> None:
    """In the caller's folder, let `os.rename` replace an existing file unless the caller is on Windows."""

    def wrap(original: Function) -> Function:
        def rename(src: Any, dst: Any, **named: Any) -> Any:
            if named or not is_callers(os.fsdecode(dst)):
                return original(src, dst, **named)
            if is_for_windows and os.path.lexists(dst) and not os.path.samestat(os.lstat(src), os.lstat(dst)):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), src, None, dst)
            return os.replace(src, dst)

        return rename

    replace(os, "rename", wrap)


def order_listings(
    spell: Callable[[str], str], is_callers: Callable[[str], bool], sort: Callable[[str, Sequence[str]], list[str]]
) -> None:
    """List folders through `spell`, and those of the caller in the order of `sort`."""

    def list_folder(order: Function, original: Function, path: Any = None) -> Any:
        if isinstance(path, int):
            return original(path)
        folder, spelled = _adapt_folder(path, spell)
        try:
            listing = original(spelled)
        except OSError as error:
            _restore_names(error, (path, spelled))
            raise
        return order(listing, folder, path) if is_callers(folder) else listing

    def order_names(names: list[Any], folder: str, path: Any) -> Any:
        ordered = sort(folder, list(map(os.fsdecode, names)))
        return list(map(os.fsencode, ordered)) if _is_bytes(path) else ordered

    def order_entries(scan: Any, folder: str, path: Any) -> Any:
        with scan:
            entries = {os.fsdecode(entry.name): entry for entry in scan}
        ordered = [entries[name] for name in sort(folder, list(entries))]
        return _Scan(_respell_entry(entry, "." if path is None else path) for entry in ordered)

    replace(os, "listdir", lambda original: partial(list_folder, order_names, original))
    replace(os, "scandir", lambda original: partial(list_folder, order_entries, original))


def _is_bytes(path: Any) -> bool:
    return path is not None and isinstance(os.fspath(path), bytes)


def _adapt_folder(path: Any, spell: Callable[[str], str]) -> tuple[str, Any]:
    """A folder's path on this device as a string, and in the type that it was given."""
    text = "." if path is None else os.fsdecode(path)
    if (folder := spell(text)) == text:
        return folder, path
    return folder, os.fsencode(folder) if _is_bytes(path) else folder


def _respell_entry(entry: os.DirEntry[Any], folder: Any) -> Any:
    path = os.path.join(folder, entry.name)
    return entry if path == entry.path else _Entry(entry, path)


class _Entry:
    """An `os.DirEntry` with another spelling of its path."""

    def __init__(self, entry: os.DirEntry[Any], path: Any) -> None:
        self._entry, self.path = entry, path

    def __getattr__(self, name: str) -> Any:
        return getattr(self._entry, name)

    def __fspath__(self) -> Any:
        return self.path

    def __repr__(self) -> str:
        return repr(self._entry)


class _Scan(Iterator[Any]):
    """What `os.scandir` returns."""

    def __init__(self, entries: Iterable[Any]) -> None:
        self._entries = iter(list(entries))

    def __next__(self) -> Any:
        return next(self._entries)

    def close(self) -> None:
        self._entries = iter(())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
