"""Saves what the calls of one job are about to change in this worker process, and writes their `call_log`."""

import contextlib
import itertools
import os
import shutil
import stat
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from meshwit.pycall.worker.audit_events import PROGRAM_EVENTS
from meshwit.pycall.worker.journalling.journalled_job import JournalledJob
from meshwit.pycall.worker.journalling.native_writers import NATIVE_WRITE
from meshwit.pycall.worker.journalling.started_programs import OldFiles, find_named_files
from meshwit.pycall.worker.opaque_code import ExtensionScan
from meshwit.pycall.worker.redirection.databases import DATABASE, find_database_file
from meshwit.system import SYSTEM
from meshwit.system.disks.file_attributes import copy_marks
from meshwit.system.disks.open_files import find_open_path
from meshwit.system.file_copies import clone_file, copy_ownership, ignore_refusal
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.call_log import (
    HEARTBEAT_S,
    After,
    Before,
    CallLog,
    Change,
    FileState,
    LogEntry,
    Unobserved,
    Vanished,
    read_ending,
    read_state,
)
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.folder_listing import KEPT_FOLDER, is_evicted
from meshwit.workspace.path_kinds import PathKinds, find_roots, is_mere_place
from meshwit.workspace.paths import name_outside

COPIED_BYTES_MAX: Final = 10**9
"""The call waits for the copy of a file that it overwrites, so a larger one is saved only if the disk can clone it."""
EXPOSED_BYTES_MAX: Final = 64 * 10**6
"""The same for a file that a subprocess names, and most likely only reads."""
SMALL_BYTES_MAX: Final = 10**6
"""A larger file is copied once, although other processes may change it in between."""
TREE_ENTRIES_MAX: Final = 50_000
"""The renaming of a folder with more entries is only reported."""
_SPAWNERS: Final = tuple(f"multiprocessing.popen_{name}" for name in ("spawn_posix", "spawn_win32", "forkserver"))
_SIMPLE_EVENTS: Final = {
    "os.remove": (Change.REMOVE, 0, 1, False),
    "os.rmdir": (Change.REMOVE, 0, 1, False),
    "os.mkdir": (None, 0, 2, False),
    "os.symlink": (None, 1, 2, False),
    "os.link": (None, 1, 3, False),
    "os.chmod": (Change.EXTEND, 0, 2, True),
    "os.utime": (Change.EXTEND, 0, 3, True),
    "os.truncate": (Change.OVERWRITE, 0, None, True),
    "_winapi.CopyFile2": (Change.OVERWRITE, 1, None, True),
}
"""The change, or None if it only creates; the places of the path and of `dir_fd`; and whether a link is followed."""


class CallJournal:
    """The part of a job's journal that this process writes. It is created at the first change. Not thread-safe.

    Args:
        own: the folders that the process itself writes to.
        previous: that of the job before, whose calls may have left files open.
    """

    def __init__(self, job: JournalledJob, own: Sequence[Path], previous: CallJournal | None) -> None:
        self.job, self._process = job, os.getpid()
        self._inside = os.path.join(os.path.realpath(job.folder), "")
        software = (Path(prefix) for prefix in (sys.prefix, sys.base_prefix) if not self._inside.startswith(prefix))
        self._ignored = tuple(os.path.join(os.path.realpath(each), "") for each in (*own, undo_folder(), *software))
        self._kinds = PathKinds(os.fsencode(self._inside), find_roots(os.environ, sys.executable))
        self._temporary: set[str] = set()
        self._real_folders: dict[str, str] = {}
        self._running: dict[str, Before] = {}
        """The first entry of the running task for each file."""
        self._written: set[str] = set()
        """The files that the running task has created or overwritten."""
        self._left: dict[tuple[int, int], FileState] = {}
        """The files that earlier tasks have created or overwritten, by identity."""
        self._open_files: dict[str, tuple[int, Change]] = previous._open_files if previous else {}
        """The files that may still be open for writing, each with its descriptor."""
        self._databases: dict[str, list[FileState | None]] = {}
        self._program_folders: set[str] = set()
        self._extensions = ExtensionScan()
        self._journal: FolderJournal | None = None
        self._heartbeat: threading.Thread | None = None
        self._has_failed, self._unpruned_bytes = False, 0

    def note_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Prepare for the operation of an audit event."""
        if tempfile.tempdir is None and _is_probe_of_tempfile():
            return
        if event == "open":
            self._note_open(*arguments[::2])
        elif event in _SIMPLE_EVENTS:
            change, place, folder_place, follows = _SIMPLE_EVENTS[event]
            file = self._resolve(arguments[place], arguments[folder_place] if folder_place else -1, follows=follows)
            if os.path.lexists(file) != (change is None) or change is Change.OVERWRITE:  # otherwise it fails
                self._prepare(file, Change.OVERWRITE if change is None else change)
            if event in ("os.remove", "os.rmdir", "os.symlink"):
                self._real_folders.clear()
        elif event == "os.rename":
            self._note_rename(self._resolve(arguments[0], arguments[2]), self._resolve(arguments[1], arguments[3]))
            self._real_folders.clear()
        elif event == "mmap.__new__":  # it keeps a descriptor of its own
            if arguments[0] >= 0 and (file := self._resolve(arguments[0])) in self._written:
                self._expect_descriptor(file, Change.OVERWRITE)
        elif event in PROGRAM_EVENTS:
            self._note_program(event, arguments)
        elif event == NATIVE_WRITE:
            self._note_native(self._resolve(arguments[0], follows=True))
        elif event == DATABASE:
            if (name := find_database_file(arguments[0])) and self._name(file := self._resolve(name, follows=True)):
                self._databases.setdefault(file, _describe_database(file))
        elif os.path.dirname(os.fsdecode(arguments[0])) == tempfile.tempdir:  # `tempfile` is about to create it
            self._temporary.add(self._resolve(arguments[0]))

    def note_failure(self) -> None:
        """Let `undo` report that changes are missing. This never raises."""
        self._has_failed = True
        if self._journal is not None:
            self._journal.mark_incomplete()

    def begin_task(self) -> None:
        """Note the state of the files that a task can change without opening them: a log, or a mapped array."""
        for file, (descriptor, change) in list(self._open_files.items()):
            if _is_open_as(descriptor, file):
                self._prepare(file, change)
            else:
                del self._open_files[file]

    def end_task(self) -> None:
        """Record the state in which a task has left its files."""
        self._real_folders.clear()
        self._check_databases()
        if not (self._running or self._program_folders):
            return
        running, written, folders = self._running, self._written, self._program_folders
        self._running, self._written, self._program_folders = {}, set(), set()
        journal = self._open_journal()
        entries: list[LogEntry] = [Unobserved(package) for package in self._extensions.find_new()]
        for file, first in running.items():
            entries.append(After(self._process, first.path, state := _read_if_possible(file), time.time_ns()))
            if state == first.state and first.kept and first.change is not Change.OVERWRITE:
                _discard(journal.kept / first.kept)
            elif state is not None and file in written:
                self._left[state.identity] = state
        vanished = self._old_files.take_vanished(folders) if folders else ()
        entries += [Vanished(path) for path in map(self._name, vanished) if path]
        with contextlib.closing(self._log):
            self._log.append(entries)
        if folders:
            journal.remove_empty_folders()
        if any(map(sys.modules.__contains__, _SPAWNERS)):
            journal.mark_partial()
        if self._unpruned_bytes > undo.PRUNE_EVERY_BYTES:
            self._unpruned_bytes = 0
            undo.prune()

    # --- kinds of events ---------------------------------------------------------------------------------------------

    def _note_open(self, given: object, flags: int) -> None:
        if isinstance(given, int):
            return
        is_append = flags & os.O_APPEND and not flags & (os.O_TRUNC | os.O_RDWR)
        file, change = self._resolve(given, follows=True), Change.EXTEND if is_append else Change.OVERWRITE
        if not (flags & os.O_EXCL and os.path.lexists(file)) and not os.path.isdir(file):
            self._prepare(file, change)
        if file in self._running:
            self._expect_descriptor(file, change)

    def _expect_descriptor(self, file: str, change: Change) -> None:
        os.close(descriptor := os.dup(1))  # the lowest free one, which the file is about to get
        self._open_files[file] = descriptor, change

    def _note_rename(self, source: str, target: str) -> None:
        # Outside of data, a file is out of sight, so moving it there is like deleting it.
        change = Change.MOVE if self._name(target) else Change.REMOVE
        below = list(itertools.islice(_list_below(source), TREE_ENTRIES_MAX))
        if len(below) == TREE_ENTRIES_MAX:
            for folder in filter(self._name, (source, target)):
                self._open_journal().note_unrecorded(Path(folder))
            return
        for rest in ("", *below) if os.path.lexists(source) else ():
            is_written = source + rest in self._written
            self._prepare(source + rest, change)
            self._prepare(target + rest, Change.REMOVE)
            # If the rename fails, the source is still there, and is then saved once too often.
            self._written -= {source + rest, target + rest}
            if is_written and (state := read_state(source + rest)):
                self._left[state.identity] = state

    def _note_native(self, file: str) -> None:
        """A library may write a whole folder, of which only the absence can be noted cheaply."""
        if os.path.isdir(file) and self._name(file):
            self._open_journal().note_unrecorded(Path(file))
        else:
            self._prepare(file, Change.OVERWRITE)

    def _note_program(self, event: str, arguments: tuple[Any, ...]) -> None:
        self._open_journal().mark_partial()
        named = find_named_files(event, arguments)
        folders = [named.folder]
        for given, change in {**dict.fromkeys(named.append_only, Change.EXTEND), **dict.fromkeys(named.paths)}.items():
            for file in {self._resolve(given), self._resolve(given, follows=True)}:
                if not os.path.isdir(file):
                    self._prepare(file, change or Change.EXPOSE)
                    for folder in itertools.takewhile(lambda each: not os.path.lexists(each), Path(file).parents):
                        self._prepare(str(folder), Change.EXPOSE)
                elif self._name(file) and not is_mere_place(Path(file), Path(self._inside)):
                    folders.append(file)
        for watched in folders:
            self._old_files.watch(watched)
            self._program_folders.add(watched)

    def _check_databases(self) -> None:
        """A database is only reported, since other connections may be using it while it is copied or restored."""
        databases, self._databases = self._databases, {}
        for file, states in databases.items():
            if _describe_database(file) != states:
                self._open_journal().note_unrecorded(Path(file))

    # --- entries and copies ------------------------------------------------------------------------------------------

    def _prepare(self, file: str, change: Change) -> None:
        if not (path := self._name(file)) or (file in self._written and change is not Change.MOVE):
            return
        try:
            at_ns, state = time.time_ns(), read_state(file)
        except OSError, ValueError:  # the operation itself fails for the same reason
            return
        if state is None:
            if change is not Change.MOVE and file not in self._running:
                self._begin(file, Before(self._process, path, None, change, self._open_journal().file.size, at_ns))
            if change in (Change.OVERWRITE, Change.EXTEND):
                self._written.add(file)
        elif stat.S_IFMT(state.mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            if (first := self._running.get(file)) and (first.state, first.change) == (state, change):
                return
            left = self._left.get(state.identity)
            is_own = left is not None and (
                left == state or (state.size > SMALL_BYTES_MAX and change is not Change.REMOVE)
            )
            # Without an inode, a renamed or extended file could not be found again.
            needs_copy = (change.may_destroy or not state.inode) and not (state.is_folder or (is_own and state.inode))
            offset = self._open_journal().file.size
            kept = self._keep(Path(file), state, change) if needs_copy else ""
            ending = read_ending(file, state.size) if change is Change.EXTEND and stat.S_ISREG(state.mode) else None
            self._begin(file, Before(self._process, path, state, change, offset, at_ns, kept, ending))
            if change is Change.OVERWRITE:
                self._written.add(file)

    def _begin(self, file: str, entry: Before) -> None:
        self._log.append([entry])
        self._running.setdefault(file, entry)
        if self._heartbeat is None:
            self._heartbeat = threading.Thread(target=self._send_heartbeats, name="meshwit-undo", daemon=True)
            self._heartbeat.start()

    def _keep(self, file: Path, state: FileState, change: Change) -> str:
        """Save a file, and return the name of its copy; empty if that is impossible or would take too long."""
        journal = self._open_journal()
        for _ in range(2):  # another process may just have removed the folder for copies, if that was empty
            with contextlib.suppress(OSError):
                kept = Path(os.fsdecode(journal.name_kept_file(journal.folder)))
                try:
                    if not _save(file, kept, state, change):
                        break
                except OSError:
                    _discard(kept)
                    raise
                self._unpruned_bytes += state.size if change is not Change.EXPOSE else 0
                return kept.name
        return ""

    def _open_journal(self) -> FolderJournal:
        # A journal can expire or be deleted while its job is running.
        if self._journal is None or not (self._running or self._journal.path.exists()):
            self._journal = FolderJournal.create(Path(self.job.folder), self.job.id, self.job.title)
            self._log = CallLog(self._journal.path)
            self._left.clear()
            if self._has_failed:
                self._journal.mark_incomplete()
            undo.prune(only_if_due=True)
        return self._journal

    @cached_property
    def _old_files(self) -> OldFiles:
        return OldFiles((self._open_journal().path / "job").stat().st_mtime_ns)

    def _send_heartbeats(self) -> None:
        """Show until when a call was alive, so that `undo` can tell a killed call's files from later edits."""
        with contextlib.suppress(OSError):
            time.sleep(HEARTBEAT_S)
            while self._running:
                self._log.name_heartbeat(self._process).touch()
                time.sleep(HEARTBEAT_S)
        self._heartbeat = None

    # --- paths -------------------------------------------------------------------------------------------------------

    def _resolve(self, given: Any, folder: int | None = -1, *, follows: bool = False) -> str:
        """Return the real path for the argument of an operation; empty if it has none."""
        try:
            name = find_open_path(given) if isinstance(given, int) else os.fsdecode(given)
            if not os.path.isabs(name):
                name = os.path.join(os.getcwd() if folder is None or folder < 0 else find_open_path(folder), name)
            parent, last = os.path.split(name.rstrip(os.sep))
            # On Windows, this also gives an existing file the spelling that its folder lists.
            if last in ("", ".", "..") or (follows if (is_link := os.path.islink(name)) else os.sep == "\\"):
                return os.path.realpath(name)
            if is_link or parent not in self._real_folders:
                self._real_folders[parent] = os.path.realpath(parent)
            return os.path.join(self._real_folders[parent], last)
        except OSError, ValueError:
            return ""

    def _name(self, file: str) -> bytes:
        """Return a real path in the form of `workspace.paths`; empty unless it is data."""
        if not file or KEPT_FOLDER in file or file.startswith((*self._ignored, "\\\\.\\")):
            return b""
        if file.startswith(self._inside):
            path = os.fsencode(file[len(self._inside) :].replace(os.sep, "/"))
        elif self._temporary and not self._temporary.isdisjoint((file, *map(str, Path(file).parents))):
            return b""
        else:
            path = os.fsencode(name_outside(Path(file)))
        return path if self._kinds.is_data(path) else b""


def _is_probe_of_tempfile() -> bool:
    """Whether `tempfile` is trying out a folder, in search of its default."""
    return any(frame.f_code.co_name == "_get_default_tempdir" for frame, _ in traceback.walk_stack(sys._getframe()))


def _list_below(folder: str, prefix: str = os.sep) -> Iterator[str]:
    """Yield what must be added to the path of a folder to name each entry below it. A file has none."""
    if not os.path.islink(folder):
        with contextlib.suppress(OSError, ValueError):
            for entry in list(os.scandir(folder)):
                yield prefix + entry.name
                if entry.is_dir(follow_symlinks=False):
                    yield from _list_below(entry.path, prefix + entry.name + os.sep)


def _read_if_possible(file: str) -> FileState | None:
    with contextlib.suppress(OSError):
        return read_state(file)
    return None


def _describe_database(file: str) -> list[FileState | None]:
    """Reading creates an empty write-ahead log, which is no change."""
    return [state if state and state.size else None for state in map(_read_if_possible, (file, f"{file}-wal"))]


def _is_open_as(descriptor: int, file: str) -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(os.fstat(descriptor), os.stat(file))
    return False


def _discard(kept: Path) -> None:
    """If it is a second name of the user's file, its mode must stay."""
    with contextlib.suppress(OSError):
        kept.unlink()


def _save(file: Path, kept: Path, state: FileState, change: Change) -> bool:
    """Give a file's content a second name, at the lowest cost. Returns False if even that is too high."""
    if stat.S_ISLNK(state.mode):
        kept.symlink_to(file.readlink())
        return True
    if change is Change.REMOVE:
        with contextlib.suppress(OSError):
            SYSTEM.hard_link(file, kept)
            return True
    if change is Change.EXPOSE and is_evicted(file.lstat()):  # the program may never download it
        return False
    with file.open("rb", 0) as original:
        if state.size <= SMALL_BYTES_MAX:
            if shutil.disk_usage(kept.parent).free < undo.FREE_BYTES_MIN // 100:
                return False
            kept.write_bytes(original.read())
        elif not clone_file(original.fileno(), kept):
            room = shutil.disk_usage(kept.parent).free - undo.FREE_BYTES_MIN
            if state.size > min(room, EXPOSED_BYTES_MAX if change is Change.EXPOSE else COPIED_BYTES_MAX):
                return False
            shutil.copyfile(file, kept)
    copy_ownership(file, kept)
    copy_marks(file, kept)
    with ignore_refusal():
        os.utime(kept, ns=(state.modified_ns, state.modified_ns))
    return True
