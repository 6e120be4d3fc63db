"""Translates the audit events of a running call into requests to its `FolderMirror`."""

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

from meshwit.attempts.running_task import RunningTask
from meshwit.blob import BlobSource
from meshwit.files.file_names import is_valid_name
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.folder_queries import Locate, Location, UserFolder
from meshwit.pycall.served_folder import Describe
from meshwit.pycall.worker.audit_events import MODE_COPYING_EVENTS, WRITE_FLAGS
from meshwit.pycall.worker.folder_mirror import FolderAccess, FolderMirror
from meshwit.pycall.worker.letter_case import OtherCaseError
from meshwit.pycall.worker.redirection.databases import DATABASE
from meshwit.pycall.worker.redirection.respelled_words import RespelledWords
from meshwit.pycall.worker.redirection.stand_in_paths import StandInPaths, split_folder
from meshwit.system import SYSTEM
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import ABSENT_ENTRY, Completeness, EntryKind, PathEntry
from meshwit.workspace.listed_names import sort_like
from meshwit.workspace.paths import ignores_case, parents

_WHOLE_TREES: Final = frozenset({"os.rename", "shutil.rmtree", "os.fwalk"})
_LOOKING: Final = frozenset({"", "os.readlink", "os.listdir", "os.scandir"})
_KEEPING_MODES: Final = frozenset({*MODE_COPYING_EVENTS, "_winapi.CopyFile2"})
_MODES_OF_WINDOWS: Final = frozenset({0o444, 0o555, 0o666, 0o777})
"""What `os.stat` reports there, and so what a copy of an ordinary file is given."""
_NOT_MIRRORED: Final = {
    "os.chdir": "it becomes the current folder",
    "os.link": "it is a hard link",
    "os.chown": "its owner changes",
}
_FILE_NAME: Final = re.compile(r"[\w][\w ./+=-]{0,250}\.[A-Za-z]\w{0,7}")
_PLAIN_COMMAND: Final = re.compile(r' *[\w./"][\w ./:=,+@"-]*')
_MENTIONS_MAX: Final = 64
_NAME_CHARS_MIN: Final = 64
"""What must remain for the paths inside the folder, on a system that limits their length."""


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
        self._busy_thread, self._caller_folder = 0, ""
        self._above: set[bytes] = set()
        self._drive: bytes | None = None
        """The caller's, while the working directory has the parents of its folder."""
        self._respelled = RespelledWords()
        self._children: set[int] | None = None
        self.has_opened_folder = False
        """The call has a descriptor for a folder of the caller, whose contents may not have been fetched."""

    @property
    def is_busy(self) -> bool:
        """True within one of these methods, whose own file accesses do not count."""
        # An audit hook also asks while Python ends, when the globals of this module are gone.
        return self._busy_thread != 0 and self._busy_thread == threading.get_ident()

    left_open = ""
    """See `FolderMirror`."""

    @property
    def has_written(self) -> bool:
        """True if the call has opened one of the caller's files for writing."""
        return bool(self._mirror and self._mirror.written)

    def stand_in(self, system: CallerSystem, folder: str, home: str) -> StandInPaths | None:
        """Give the working directory the parents of the caller's folder. Returns None if this disk cannot."""
        workspace, (drive, names) = self._workspace, split_folder(system, folder)
        length_max = (SYSTEM.path_length_max or sys.maxsize) - _NAME_CHARS_MIN
        if not (names and all(map(is_valid_name, names))) or len(f"{workspace.root}{folder}") > length_max:
            workspace.update(dict.fromkeys(workspace.entries(), ABSENT_ENTRY))  # those of an earlier folder
            self._drive = None
            return None
        if folder != self._caller_folder:
            os.chdir(workspace.private)  # Windows cannot move the current folder
            workspace.update(dict.fromkeys(workspace.entries(), ABSENT_ENTRY))
            workspace.move_below([(name, []) for name in names], is_validated=False, drive=drive)
            itself = b"/".join([b"", *filter(None, [drive]), *names])
            workspace.update({itself: PathEntry(EntryKind.FOLDER)})  # makes room for outside paths, which moves it
            os.chdir(workspace.folder)
            self._caller_folder, self._above = folder, {b"/", *parents(itself)}
        self._drive = drive
        return StandInPaths(system, folder, home, str(workspace.root), str(workspace.folder), workspace.further_drives)

    def find_copy(self, path: str) -> str:
        """The path on this device for a relative path, or an outside one."""
        return str(self._workspace.locate(_encode(path)) if path.startswith("/") else self._workspace.folder / path)

    def use(self, path: str, event: str, arguments: tuple[Any, ...]) -> None:
        """Prepare a relative path for the operation of an audit event. That must fail on OtherCaseError."""
        if event in _NOT_MIRRORED:
            raise ValueError(_NOT_MIRRORED[event])
        if event == DATABASE and len(arguments) > 1:
            raise ValueError("it is a database that the call may change")
        if event == "glob.glob":  # it goes on to list folders, which raises further events
            return
        name, is_native = _encode(path), event == "open" and arguments[1:] == (None, 0)  # see `native_files`
        if name in self._above and event in ("", "os.mkdir"):
            return
        if name != b"." and not is_native:
            self._workspace.locate(
                name
            )  # Windows would take `12:30.txt` for a stream of the file `12`, and `nul` for a device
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
            elif event.startswith("pathlib."):  # it matches literal parts without an event
                pattern = ("**/" if event.endswith("rglob") else "") + os.fspath(arguments[1])
                matched = posixpath.normpath(
                    posixpath.join(glob.escape(name), os.fsencode(pattern.replace(os.sep, "/")))
                )
                mirror.fetch(Describe(patterns=[matched]))
            elif event in _WHOLE_TREES or is_native:
                mirror.fetch(Describe(named=[name], patterns=[name] if glob.has_magic(name) else []))
                mirror.may_hold_files = True
            elif event == DATABASE:
                mirror.need_database(name)
            elif event == "open":
                self._open(mirror, name, arguments[2])
            else:
                mirror.need(name)
                self._check_mode(name, event, arguments)
                entry = self._workspace.entry(name)
                if event == "os.readlink" and entry.kind is EntryKind.LINK and not entry.modified_ns:
                    raise ValueError("it is a link whose copy has another target")

    def list_exclusive(self) -> list[bytes]:
        """Return the files that the call has created exclusively, and not removed."""
        if not (self._mirror and self._mirror.exclusive):
            return []
        with self._use_mirror() as mirror:
            return sorted(name for name in mirror.exclusive if self._workspace.locate(name).exists())

    def lock(self, descriptor: int) -> None:
        """Prepare for an exclusive lock on an open file. The message of an error completes "uses the file"."""
        with self._use_mirror() as mirror:
            if not (path := mirror.find_open(descriptor)):
                return
            try:
                if not RunningTask.has_connected:
                    raise ValueError("it locks it")
                mirror.lock(path)
            except ValueError as reason:
                raise ValueError(f"{os.fsdecode(path)}: {reason}") from None

    def spell(self, path: str) -> str:
        """A relative path as the copy spells the file that it means."""
        if not (self.system and self.system.ignores_case):
            return path
        with self._use_mirror() as mirror:
            spelled = os.fsdecode(mirror.spell(_encode(path)))
        return spelled if spelled.startswith("/") else spelled.replace("/", os.sep)

    def sort_listing(self, folder: str, names: Sequence[str]) -> list[str]:
        """The names of a relative folder that the call has just listed, in the caller's order."""
        assert self.system is not None
        listed = self._mirror.orders.get(_encode(folder), ()) if self._mirror else ()
        return sort_like(names, list(map(os.fsdecode, listed)), self.system.name)

    def start(self, words: list[str], folder: str, named: Sequence[str] = (), stand_ins: Sequence[str] = ()) -> None:
        """Prepare for a program that starts in a relative folder. Its absolute paths have been checked.

        Args:
            named: the outside paths that it names, which `words` no longer has.
            stand_ins: what it gets in place of the caller's absolute paths.
        """
        is_shell = len(words) >= 3 and words[1] == "-c" and os.path.basename(words[0]) in ("sh", "bash")
        meets_cmd = SYSTEM.name == "windows" or (self.system and self.system.is_windows)
        if is_shell and meets_cmd and not _means_the_same_to_cmd(words[2]):
            raise ValueError("the shells of Windows and of other systems read its command differently")
        if meets_cmd and SYSTEM.name != "windows" and (word := next((each for each in words if "\\" in each), "")):
            raise ValueError(f"{word[:100]} may be a path of Windows")
        command = shlex.join("true" if os.path.isabs(each) else each.replace(os.sep, "/") for each in words)
        command = (words[2] if is_shell else command).replace(sys.executable, "true")
        workspace = self._workspace
        with self._use_mirror() as mirror:
            for copy in map(str, (workspace.folder, workspace.root)):  # the caller reads it without this device's paths
                relative = os.path.relpath(copy, workspace.folder / folder).replace(os.sep, "/")
                command = re.sub(rf"{re.escape(copy)}(?![\w.-])", relative, command)
            if self._children is None:
                self._children = _running_children()
            folder = folder.replace(os.sep, "/")
            line = os.fsencode(command if folder == "." else f"cd {shlex.quote(folder)}; {command}")
            mirror.fetch(
                Describe(command=line, named=list(map(_encode, named)), lists_all=not workspace.recording.links)
            )
            workspace.find_needs(Completeness.CONTENTS)  # raises if the program could miss a file unnoticed
            for path in stand_ins:
                self._respelled.add(path)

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
        """Ask for a path outside the folder; there is no answer while the caller is away."""
        assert self.access is not None
        with self._lock, contextlib.suppress(OSError, ValueError):
            return self.access.ask(Locate(os.fsencode(path), folder, os.fsencode(relative))).locations
        return []

    def finish(self, value: object, *, commit: bool, has_raised: bool) -> None:
        """End a call. The message of an error completes "uses the file"."""
        before, self._children, self.has_opened_folder = self._children, None, False
        try:
            if before is not None and _running_children() - before:
                raise ValueError("of a program that it leaves running")
            if self._mirror or os.listdir(self._workspace.folder):
                with self._use_mirror() as mirror:
                    unused = self._respelled.find_unused(self._workspace.recording)
                    if unused and not RunningTask.has_connected:  # only a repeat could confirm that
                        raise ValueError(f"{os.path.basename(unused)}, whose path a program may have taken for text")
                    mirror.finish(value, commit=commit, has_raised=has_raised, drive=self._drive)
                    self.left_open = mirror.left_open
        finally:
            self._mirror, self._respelled = None, RespelledWords()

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
        self.has_opened_folder |= self._workspace.locate(name).is_dir()
        is_update = flags & os.O_RDWR and not flags & (os.O_TRUNC | os.O_EXCL) and name in self._workspace.entries()
        if is_update and not RunningTask.has_connected:
            raise ValueError("it is updated in place")
        if flags & (os.O_WRONLY | os.O_RDWR):
            mirror.written.add(name)
            mirror.exclusive.update([name] if flags & os.O_EXCL else ())
            mirror.may_hold_files = True

    @cached_property
    def _ignores_case(self) -> bool:
        return ignores_case(self._workspace.private)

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
    return os.fsencode(path if path.startswith("/") else path.replace(os.sep, "/"))  # a share keeps its backslashes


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
