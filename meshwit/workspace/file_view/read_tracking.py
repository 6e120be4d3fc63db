"""Collects the `TaskObservations` of the running task, and decides which state of each path it is shown.

A task keeps the state that it first found, as long as that works. If it waits for a path to change, or opens a version
that is gone, it catches up with all of the caller's files. Validation then decides whether the difference matters.
"""

import os
import re
import stat
import sys
import time
from collections import Counter
from collections.abc import Callable, Container
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system import known_tools
from meshwit.system.mounting.calling_programs import (
    is_call_of,
    name_program,
    needs_new_folder,
    read_arguments,
    read_command_name,
)
from meshwit.workspace.file_view.held_contents import HeldContents
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError
from meshwit.workspace.observations import (
    Dependence,
    FileStatus,
    ListingUse,
    Observation,
    ObservedListing,
    TaskObservations,
    ViewFault,
    ViewFaultKind,
    is_same_version,
)
from meshwit.workspace.path_kinds import PathKind, PathKinds, PathRoots
from meshwit.workspace.paths import is_bytecode, is_code, is_within

POLLING_LOOKUPS: Final = 5
"""A task that looks up one name this often may be waiting for it to change."""
POLL_S_MIN, POLL_S_MAX = 0.2, 5.0
_CLOCK_LAG_NS: Final = 20 * 10**6
_WITHOUT_SCRIPT: Final = re.compile(rb"[^\0]*\0(-[A-HJ-OQ-Za-z]+\0)*(-[cm\0]|\Z)")
"""The arguments with which Python imports from its working directory."""


class TaskRecord:
    """Records what one task depends on.

    The requests of a program do not always show that. Its name then decides, by the table of known tools.

    Args:
        on_use: called when the task first needs validation.
        importers: the processes and folders whose first listing has been seen.
        writes_through: the task is a training, so nothing is recorded, and each file is shown as it is at the moment.

    Attributes:
        began_ns: by this device's clock.
        roots: see `CallerProfile`.
        has_open_data: it began with data that an earlier task had opened, and reads that without looking it up.
        still_open: all files that it found open.
        exclusive_names: those that it has made in a way that fails if they exist.
        patched, transient, lookups_before_mkdir: see `TaskOutcome`.
    """

    def __init__(
        self,
        source: HeldContents,
        folder: bytes,
        importers: set[tuple[int, bytes]],
        on_use: Callable[[], None],
        *,
        writes_through: bool = False,
    ) -> None:
        self.observed, self.writes_through, self.began_ns = TaskObservations(folder), writes_through, time.time_ns()
        self._source, self._importers, self._on_use = source, importers, on_use
        self.patched: set[bytes] = set()
        self.still_open: set[bytes] = set()
        self.exclusive_names: set[bytes] = set()
        self.transient: list[bytes] = []
        self.lookups_before_mkdir: dict[bytes, int] = {}
        self._possible_imports: dict[int, set[bytes]] = {}
        self._import_names: dict[bytes, bytes] = {}
        self._lookups: Counter[bytes] = Counter()
        self._polls: dict[bytes, tuple[float, float]] = {}
        self._shown: dict[bytes, FileStatus | None] = {}
        self._absences: dict[bytes, tuple[int, bytes]] = {}
        self._kinds: PathKinds | None = None
        self.roots: PathRoots | None = None
        self.has_open_data = False

    def begin(self, folder: bytes, roots: PathRoots | None) -> None:
        """Note that the task starts now, in this folder."""
        self.observed.folder, self.roots, self._kinds, self.began_ns = folder, roots, None, time.time_ns()

    def classify(self, path: bytes) -> PathKind:
        """Return the kind of a path, as far as a view can tell. Raises as `FileSource.status`."""
        if self.roots is None or self.writes_through:
            return PathKind.DATA
        self._kinds = self._kinds or PathKinds(self.observed.folder, self.roots, exists=self._exists)
        return self._kinds.classify(path)

    def _exists(self, path: bytes) -> bool:
        try:
            return self._source.status(path) is not None
        except OSError:
            return False
        except ViewFaultError as error:
            if error.fault.kind is not ViewFaultKind.PRIVATE:
                raise
            return False

    def is_recent(self, time_ns: int) -> bool:
        """Whether a file's time is one at which this task was running. The kernel dates files by a coarse clock."""
        return self.began_ns - _CLOCK_LAG_NS <= time_ns <= time.time_ns()

    def note_change(self) -> None:
        """Note that the task has changed something, even without looking up a name."""
        self._on_use()

    def find_status(self, path: bytes) -> FileStatus | None:
        """The status of a path, as the task is shown it. Raises as `FileSource.status`."""
        if self.writes_through:
            return self._source.status(path, is_fresh=True)
        if path not in self._shown:
            self._on_use()
            self._observe(path, self._source.status(path))
        return self._shown[path]

    def _observe(self, path: bytes, status: FileStatus | None) -> Observation:
        self._shown[path] = status
        # The first state stays on record, since the task may already have acted on it.
        seen = self.observed.paths.setdefault(path, Observation(status))
        if not is_same_version(seen.status, status):
            self.observed.revised.add(path)
        return seen

    def catch_up(self) -> None:
        """Show all paths as they are now. With only one, the task could find a finished step without its output."""
        self._shown.clear()
        self._source.forget_statuses()

    def note_connection(self) -> None:
        """Note that the task has connected to another program, and so cannot be repeated."""
        self._on_use()
        self.observed.has_connected = self._source.follows_changes = True

    def begin_anew(self, unfinished: Container[bytes]) -> None:
        """Forget what a commit has validated, and catch up. It has left out these paths."""
        observed = self.observed
        observed.paths = {path: seen for path, seen in observed.paths.items() if path in unfinished}
        observed.listings, observed.revised, observed.possible_locks = {}, set(), set()
        self._possible_imports, self._import_names, self._absences = {}, {}, {}
        self._lookups.clear()
        self.patched, self.exclusive_names = set(), set()
        self.catch_up()

    def note_version(self, path: bytes, status: FileStatus) -> None:
        """Note that the task is shown this version of a file, whatever it has seen before."""
        self._shown[path], self.observed.paths[path] = status, Observation(status)
        self.observed.revised.discard(path)

    def count_lookup(self, path: bytes) -> None:
        """Note a lookup of the kernel. One precedes the creation of a file, so a second one is a test for it."""
        count = self._lookups[path] = self._lookups[path] + 1
        if self.writes_through or (seen := self.observed.paths.get(path)) is None:
            return
        if seen.status is None:
            seen.dependence = max(seen.dependence, Dependence.STATUS)
        if count >= POLLING_LOOKUPS and path in self._shown and self._is_poll_due(path) and self._may_await(path):
            now = self._source.status(path, is_fresh=True)
            if not is_same_version(now, self._shown[path]) and (now is None or seen.dependence >= Dependence.STATUS):
                self.catch_up()

    def extend_absence(self, path: bytes) -> bool:
        """Note that a path is absent if the task found its folder absent, and return whether it did.

        Several tasks may each create that folder, and then they must still notice each other's files there.
        """
        folder = self.observed.paths.get(os.path.dirname(path))
        if folder is None or folder.status is not None:
            return False
        self.observed.paths.setdefault(path, Observation(None))
        return True

    def note_absence(self, path: bytes, thread: int) -> None:
        """Note that a thread has found a name absent. Only the first one matters; see `note_creation`."""
        if path not in self._absences:
            # A shell becomes its last command, so the thread alone does not identify the program.
            self._absences[path] = thread, read_command_name(thread)

    def note_locker(self) -> None:
        """Note that the task starts a tool which takes a lock."""
        self.observed.possible_locks.add(self.observed.folder)

    def _may_await(self, path: bytes) -> bool:
        """Return whether repeated lookups of a path can mean that the task is waiting for it to change.

        A task keeps looking up the folders above its files and its software, without waiting for them.
        """
        needed = self.observed.folder, *(self.roots.software if self.roots else ())
        return not (is_bytecode(path) or any(is_within(folder, path) for folder in needed))

    def _is_poll_due(self, path: bytes) -> bool:
        """Return whether to ask the caller about a path again. The pause grows with the time spent waiting."""
        now = time.monotonic()
        first, due = self._polls.setdefault(path, (now, now + POLL_S_MIN))
        if now >= due:
            self._polls[path] = first, now + min(POLL_S_MAX, max(POLL_S_MIN, (now - first) / 4))
        return now >= due

    def depend(self, path: bytes, status: FileStatus | None, dependence: Dependence) -> None:
        """Note a use of a path, which may have been looked up before the task began."""
        self._on_use()
        if not self.writes_through:
            seen = self.observed.paths.get(path) or self._observe(path, status)
            seen.dependence = max(seen.dependence, dependence)
            if dependence is Dependence.CONTENT and status and not is_same_version(seen.status, status):
                self.observed.revised.add(path)

    def list_names(self, path: bytes, thread: int | None) -> FolderNames:
        """List a folder for a thread; for None, to remove or move it. Raises as `FileSource.names`."""
        self._on_use()
        names = self._source.names(path, is_fresh=self.writes_through)
        if not self.writes_through:
            # A listing begins with the weakest use. Its names are sent to the caller only if a stronger one follows.
            if path not in self.observed.listings:
                self.observed.listings[path] = ObservedListing(ListingUse.IMPORT, b"", names.changed_ns)
                self._import_names[path] = names.names
            self._use_listing(path, ListingUse.WHOLE if thread is None else self._classify_listing(path, thread))
        return names

    def _use_listing(self, path: bytes, use: ListingUse) -> None:
        listing = self.observed.listings[path]
        if use > listing.use:
            listing.use, listing.names = use, self._import_names.pop(path, listing.names)

    def note_open(self, name: bytes, thread: int) -> None:
        """Note that a thread opens a file.

        Python's first listing of a folder was for an import only if the next file that it opens is a module.
        """
        for path in self._possible_imports.pop(thread, ()):
            if not is_code(name):
                self._use_listing(path, ListingUse.SEARCH)

    def note_examined_folder(self, path: bytes, thread: int) -> None:
        """Note that a thread asks for the status of a folder.

        Each import does that for the folders of modules. It confirms a listing if the module was in shared software.
        """
        self._possible_imports.get(thread, set()).discard(path)

    def conclude(self) -> None:
        """End the record. Listings that no import has followed count as searches."""
        for thread in list(self._possible_imports):
            self.note_open(b"", thread)

    def list_inherited(self) -> set[bytes]:
        """Return the files that the task found open, and has not looked up itself."""
        return self.still_open - self._lookups.keys()

    def has_listed_whole(self, folder: bytes) -> bool:
        """Whether a program is going through all entries of a folder, rather than looking for one."""
        return (listing := self.observed.listings.get(folder)) is not None and listing.use is ListingUse.WHOLE

    def _classify_listing(self, path: bytes, thread: int) -> ListingUse:
        names = name_program(thread)
        if any(map(known_tools.FOLDER_WALKERS.matches, names)):
            return ListingUse.WHOLE
        if any(map(known_tools.SHELLS.matches, names)):
            return ListingUse.PATTERN
        is_first = any(map(known_tools.PYTHONS.matches, names)) and (thread, path) not in self._importers
        if is_first and self._has_modules(path, thread):
            self._possible_imports.setdefault(thread, set()).add(path)
            self._importers.add((thread, path))
            return ListingUse.IMPORT
        return ListingUse.SEARCH

    def _has_modules(self, path: bytes, thread: int) -> bool:
        return (path == self.observed.folder and bool(_WITHOUT_SCRIPT.match(read_arguments(thread)))) or any(
            seen.endswith(b".py") and os.path.dirname(seen) == path for seen in reversed(self.observed.paths)
        )

    def note_creation(self, path: bytes, mode: int, thread: int) -> None:
        """Note that a thread makes something under a name that is free."""
        self.note_open(b"", thread)
        # A program that has listed the folder may have chosen this name because it was free.
        listing = self.observed.listings.get(os.path.dirname(path))
        if listing is not None and listing.use is not ListingUse.IMPORT:
            self.depend(path, None, Dependence.STATUS)
        if path in self.observed.revised:  # it has waited for the name to become free
            self.observed.possible_locks.add(path)
        if stat.S_ISDIR(mode):
            self.lookups_before_mkdir[path] = self._lookups[path]
            # Some versions of `mkdir -p` test each folder first. Only a test by another program can have mattered.
            is_untested = self._absences.get(path) in (None, (thread, read_command_name(thread)))
            if is_untested and is_call_of(known_tools.FOLDER_MAKERS, thread):
                self.observed.shared_folders.append(path)
            elif needs_new_folder(thread):
                self.exclusive_names.add(path)

    def note_append_to_empty(self, path: bytes, status: FileStatus | None, thread: int) -> None:
        """Note an append to an empty file.

        A program may ask the open file for its size, and begin with a header. A shell and `tee` do not.
        """
        rows = known_tools.SHELLS, known_tools.BLIND_APPENDERS
        if not any(row.matches(name) for name in name_program(thread) for row in rows):
            self.depend(path, status, Dependence.EMPTINESS)

    def fail(self, fault: ViewFault) -> None:
        """Note why the attempt does not count."""
        self._on_use()
        # Later faults are often consequences of the first.
        self.observed.fault = self.observed.fault or fault


def stays_on_one_disk(thread: int) -> bool:
    """Whether a thread's program does not enter other mounts when it walks through folders."""
    return is_call_of(known_tools.ONE_DISK_WALKERS, thread)
