"""Translates the audit events of a running call into requests to its `FolderMirror`."""

from __future__ import annotations

import contextlib
import glob
import os
import posixpath
import re
import shlex
import shutil
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, lru_cache, partial
from itertools import islice
from types import CodeType
from typing import Any, Final

from meshwit.blob import BlobSource
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.folder_queries import Locate, Location, UserFolder
from meshwit.pycall.served_folder import Describe
from meshwit.pycall.worker.audit_events import MODE_COPYING_EVENTS, WRITE_FLAGS
from meshwit.pycall.worker.folder_mirror import FolderAccess, FolderMirror
from meshwit.pycall.worker.letter_case import OtherCaseError
from meshwit.system import SYSTEM
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import Completeness, EntryKind
from meshwit.workspace.listed_names import sort_like
from meshwit.workspace.paths import check_inside, ignores_case

_WHOLE_TREES: Final = frozenset({"os.rename", "shutil.rmtree", "os.fwalk"})
_LOOKING: Final = frozenset({"", "os.listdir", "os.scandir"})
_KEEPING_MODES: Final = frozenset({*MODE_COPYING_EVENTS, "_winapi.CopyFile2"})
_MODES_OF_WINDOWS: Final = frozenset({0o444, 0o555, 0o666, 0o777})
"""What `os.stat` reports there, and so what a copy of an ordinary file is given."""
_NOT_MIRRORED: Final = {
    "sqlite3.connect": "it is a database",
    "os.chdir": "it becomes the current folder",
    "os.link": "it is a hard link",
    "os.chown": "its owner changes",
}
_FILE_NAME: Final = re.compile(r"[\w][\w ./+=-]{0,250}\.[A-Za-z]\w{0,7}")
_PLAIN_COMMAND: Final = re.compile(r' *[\w./"][\w ./:=,+@"-]*')
_MENTIONS_MAX: Final = 64


class FileAccesses:
    """The folder of a worker process. Methods raise OSError or ValueError if the call must run at the caller.

    Attributes:
        access: for the running call; None if its caller's folder is not available.
        system: that of the caller, if it has sent it.
    """

    def __init__(self, workspace: Workspace, store: BlobSource) -> None:
        self.access: FolderAccess | None = None
        self.system: CallerSystem | None = None
        self._workspace, self.store = workspace, store
        self._mirror: FolderMirror | None = None
        self._lock = threading.RLock()
        self._busy_thread = 0
        self._children: set[int] | None = None

    @property
    def is_busy(self) -> bool:
        """True within one of these methods, whose own file accesses do not count."""
        return self._busy_thread == threading.get_ident()

    @property
    def has_written(self) -> bool:
        """True if the call has opened one of the caller's files for writing."""
        return bool(self._mirror and self._mirror.written)

    def use(self, path: str, event: str, arguments: tuple[Any, ...]) -> None:
        """Prepare a relative path for the operation of an audit event. That must fail on OtherCaseError."""
        if event in _NOT_MIRRORED:
            raise ValueError(_NOT_MIRRORED[event])
        if event == "glob.glob":  # it goes on to list folders, which raises further events
            return
        name, is_native = _encode(path), event == "open" and arguments[1:] == (None, 0)  # see `native_files`
        if name != b"." and not is_native:
            check_inside(name)  # Windows would take `12:30.txt` for a stream of the file `12`, and `nul` for a device
        with self._use_mirror() as mirror:
            try:
                name = mirror.spell(name)
            except OtherCaseError:
                if event.startswith("pathlib."):  # its listing follows, and finds nothing
                    return
                if event in _LOOKING or (event == "open" and not (is_native or arguments[2] & WRITE_FLAGS)):
                    raise
                raise ValueError("this device cannot hold it beside a name that differs only in case") from None
            if event in ("os.listdir", "os.scandir", "os.rmdir"):
                mirror.fetch(Describe(listed=[name]))
            elif event.startswith("pathlib."):  # newer Pythons match literal parts without an event
                pattern = ("**/" if event.endswith("rglob") else "") + os.fspath(arguments[1])
                mirror.fetch(Describe(patterns=[posixpath.normpath(glob.escape(name) + b"/" + os.fsencode(pattern))]))
            elif event in _WHOLE_TREES or is_native:
                mirror.fetch(Describe(named=[name], patterns=[name] if glob.has_magic(name) else []))
                mirror.may_hold_files = True
            elif event == "open":
                self._open(mirror, name, arguments[2])
            else:
                mirror.need(name)
                self._check_mode(name, event, arguments)

    def spell(self, path: str) -> str:
        """A relative path as the copy spells the file that it means."""
        if not (self.system and self.system.ignores_case):
            return path
        with self._use_mirror() as mirror:
            return os.fsdecode(mirror.spell(_encode(path))).replace("/", os.sep)

    def sort_listing(self, folder: str, names: Sequence[str]) -> list[str]:
        """The names of a relative folder that the call has just listed, in the caller's order."""
        assert self.system is not None
        listed = self._mirror.orders.get(_encode(folder), ()) if self._mirror else ()
        return sort_like(names, list(map(os.fsdecode, listed)), self.system.name)

    def start(self, words: list[str], folder: str) -> None:
        """Prepare for a program that starts in a relative folder. Its absolute paths have been checked."""
        is_shell = len(words) >= 3 and words[1] == "-c" and os.path.basename(words[0]) in ("sh", "bash")
        meets_cmd = SYSTEM.name == "windows" or (self.system and self.system.is_windows)
        if is_shell and meets_cmd and not _means_the_same_to_cmd(words[2]):
            raise ValueError("the shells of Windows and of other systems read its command differently")
        if meets_cmd and SYSTEM.name != "windows" and (word := next((each for each in words if "\\" in each), "")):
            raise ValueError(f"{word[:100]} may be a path of Windows")
        command = shlex.join("true" if os.path.isabs(each) else each.replace(os.sep, "/") for each in words)
        folder = folder.replace(os.sep, "/")
        command = (words[2] if is_shell else command).replace(sys.executable, "true")
        command = command.replace(os.fspath(self._workspace.folder), ".")
        with self._use_mirror() as mirror:
            if self._children is None:
                self._children = _running_children()
            line = os.fsencode(command if folder == "." else f"cd {shlex.quote(folder)}; {command}")
            mirror.fetch(Describe(command=line, lists_all=not self._workspace.recording.links))
            self._workspace.find_needs(Completeness.CONTENTS)  # raises if the program could miss a file unnoticed

    def prefetch_named(self, function: object, arguments: tuple[Any, ...], to_device: Callable[[str], str]) -> None:
        """Fetch the files that a function or its arguments name, for native code whose accesses cannot be seen."""
        values = list(arguments[:_MENTIONS_MAX])
        while isinstance(function, partial):
            values += [*function.args, *function.keywords.values()]
            function = function.func
        if isinstance(code := getattr(function, "__code__", None), CodeType):
            values += _named_in(code)
        strings = (to_device(str(each)) for each in values if isinstance(each, str | os.PathLike))
        if names := list(filter(None, map(_file_name, strings))):
            with self._use_mirror() as mirror, contextlib.suppress(ValueError, OtherCaseError):
                mirror.prefetch(list(map(os.fsencode, names)))

    def locate(self, path: str, folder: UserFolder, relative: str) -> list[Location]:
        """Ask for a path outside the folder; an older peer gives no answer."""
        assert self.access is not None
        with self._lock, contextlib.suppress(OSError, ValueError):
            return self.access.ask(Locate(os.fsencode(path), folder, os.fsencode(relative))).locations
        return []

    def finish(self, *, commit: bool, has_raised: bool) -> None:
        """End a call. The message of an error completes "uses the file"."""
        before, self._children = self._children, None
        try:
            if before is not None and _running_children() - before:
                raise ValueError("of a program that it leaves running")
            if self._mirror or os.listdir(self._workspace.folder):
                with self._use_mirror() as mirror:
                    mirror.finish(commit=commit, has_raised=has_raised)
        finally:
            self._mirror = None

    def _check_mode(self, name: bytes, event: str, arguments: tuple[Any, ...]) -> None:
        """Refuse to set or copy permissions that the caller's disk would keep, and that this one cannot."""
        if SYSTEM.name != "windows" or self.system is None or self.system.is_windows:
            return
        if event == "os.chmod":
            is_lost = arguments[1] & 0o777 not in _MODES_OF_WINDOWS
        elif event in _KEEPING_MODES and (entry := self._workspace.entry(name)).kind is not EntryKind.ABSENT:
            is_lost = not entry.mode & 0o044 or (entry.kind is EntryKind.FILE and bool(entry.mode & 0o111))
        else:
            return
        if is_lost:
            raise ValueError("Windows cannot keep its permissions")

    def _open(self, mirror: FolderMirror, name: bytes, flags: int) -> None:
        if flags & os.O_APPEND and flags & os.O_WRONLY:
            mirror.append_to(name)
        else:
            mirror.need(name)
        if flags & os.O_RDWR and not flags & (os.O_TRUNC | os.O_EXCL) and name in self._workspace.entries():
            raise ValueError("it is updated in place")
        if flags & (os.O_WRONLY | os.O_RDWR):
            mirror.written.add(name)
            mirror.may_hold_files = True

    @cached_property
    def _ignores_case(self) -> bool:
        return ignores_case(self._workspace.folder.parent)

    @contextlib.contextmanager
    def _use_mirror(self) -> Iterator[FolderMirror]:
        assert self.access is not None
        with self._lock:
            self._busy_thread = threading.get_ident()
            try:
                self._mirror = self._mirror or FolderMirror(
                    self._workspace, self.store, self.access, self.system, ignores_case=self._ignores_case
                )
                yield self._mirror
            finally:
                self._busy_thread = 0


def _encode(path: str) -> bytes:
    return os.fsencode(path.replace(os.sep, "/"))


def _means_the_same_to_cmd(command: str) -> bool:
    """Whether `sh` and `cmd.exe` read a command alike: it has only plain words, and starts an installed program."""
    return bool(_PLAIN_COMMAND.fullmatch(command) and shutil.which(shlex.split(command)[0]))


def _running_children() -> set[int]:
    pid = os.getpid()
    return set(SYSTEM.children(pid) if SYSTEM.lists_children else (each.pid for each in SYSTEM.descendants(pid)))


def _file_name(text: str) -> str:
    text = text.replace(os.sep, "/").removeprefix("./")
    return text if _FILE_NAME.fullmatch(text) and posixpath.normpath(text) == text else ""


@lru_cache(256)
def _named_in(code: CodeType) -> list[str]:
    strings = (
        os.fsdecode(constant)
        for constant in code.co_consts
        if isinstance(constant, str) or (isinstance(constant, bytes) and constant.isascii())
    )
    return list(islice(filter(_file_name, strings), _MENTIONS_MAX))
