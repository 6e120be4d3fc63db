"""Takes runs in place through their turns, and accounts for all that changes in the folder meanwhile."""

import contextlib
import glob
import itertools
import os
import posixpath
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.programs.in_place.channel import Begin, Company, End
from meshwit.programs.in_place.claims import Claim
from meshwit.programs.in_place.folder_lock import hold_folder
from meshwit.programs.in_place.outside_folders import OutsideFolders
from meshwit.programs.in_place.saved_files import ABSENT, EarlierState, SavedFiles
from meshwit.programs.in_place.turns import Turns
from meshwit.programs.run_preparation import CallerFolder, PreparedRun
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.commits.journal_file import JournalFile
from meshwit.workspace.commits.journal_folders import journal_path, undo_folder
from meshwit.workspace.entries import Entries, EntryKind, PathEntry, describe_status
from meshwit.workspace.folder_listing import ENTRIES_MAX, list_names
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import display_path, fold_name, locate, name_outside, parents, status_of

if TYPE_CHECKING:
    from meshwit.programs.in_place import notifications, other_writers
else:
    notifications = lazy_module("meshwit.programs.in_place.notifications")
    other_writers = lazy_module("meshwit.programs.in_place.other_writers")

NAMES_MAX: Final = 500_000
"""In a folder with more entries, `undo` lists a file that no command names, since that may not be new."""


@dataclass
class RunInPlace:
    """A run whose turn has come.

    Attributes:
        noticed: the paths of its own that have changed so far.
        lost: see `SavedFiles.record`.
    """

    claim: Claim
    appended: Sequence[str]
    earlier: dict[str, EarlierState] = field(default_factory=dict)
    noticed: set[str] = field(default_factory=set)
    outside: OutsideFolders | None = None
    lost: str = ""


class SharedFolder:
    """The caller's folder, from the first run of a job that works in place. Thread-safe. Close it after use.

    Args:
        take_records: see `OtherWriters`.
    """

    def __init__(self, caller: CallerFolder, take_records: Callable[[], Iterable[Path]]) -> None:
        self.turns = Turns()
        self._caller, self._take_records = caller, take_records
        self._folder = Path(os.path.realpath(caller.folder))
        self._change = threading.Condition()
        """Guards `turns`, and is never held for long. It comes after `_sequence` and the journal's lock."""
        self._sequence = threading.Lock()
        """Held while a run starts or ends, so that the changes between two such moments had the same active runs."""
        self._runs: dict[Claim, RunInPlace] = {}
        self._job_lock: contextlib.ExitStack | None = None
        self._watch: notifications.FolderWatch | None = None
        self._others: other_writers.OtherWriters | None = None
        self._existing: set[str] | None = None
        """The folded names of all that has existed, apart from what active runs have created."""
        self._is_closed = self._has_tried_watching = False
        self._saved: SavedFiles | None = None
        with contextlib.suppress(OSError):  # runs also work if the user's home is read-only or full
            self._saved = SavedFiles(caller.folder, caller.job, caller.title)

    @property
    def kept_files(self) -> int:
        """How many replaced or deleted files `undo` can restore."""
        return self._saved.kept_files if self._saved else 0

    @property
    def has_runs(self) -> bool:
        """Whether any run has started, and is not recorded yet."""
        with self._change:
            return bool(self.turns.active or self.turns.ending)

    def begin(self, asked: Begin, prepared: PreparedRun) -> RunInPlace:
        """Wait for a run's turn, and save its files. Raises OSError, as when the job ends meanwhile."""
        appended = self._resolve(asked.append_only)
        # A request lists only what a copy can hold.
        unlisted = set(prepared.named) - {*asked.named, *asked.append_only, *asked.patterns}
        named = self._resolve([*asked.named, *sorted(unlisted)])
        # Arguments tell the runs of a job apart. A single run needs none, so whatever it names will do.
        values = [*map(self._shorten, prepared.values), *(named if self._caller.is_only_run else ())]
        claim = Claim(asked.company, values, [*named, *appended])
        claim.add_outputs([*self._resolve(asked.rewritten), *appended])
        with self._change:
            self.turns.add(claim)
        try:
            run = self._await_turn(RunInPlace(claim, appended), asked)
        except BaseException:
            self.release(claim)
            raise
        if self._saved is not None:
            wildcards = *asked.patterns, *filter(glob.has_magic, unlisted)
            patterns = (glob.iglob(str(locate(Path(), one)), root_dir=self._folder) for one in wildcards)
            matches = self._resolve(itertools.islice(itertools.chain(*patterns), ENTRIES_MAX))
            outputs = (path for path in claim.outputs.values() if path not in appended)
            # Runs in any company may append at the same time, and then no part of the file is one run's.
            appended = appended if claim.company is not Company.ANY else []
            run.earlier = self._saved.save([*named, *matches, *outputs], appended)
            run.outside = OutsideFolders(claim)
            if claim.company is not Company.CHECKED or self._watch is None:
                self._saved.journal.mark_partial()
        return run

    def end(self, run: RunInPlace, ended: End, on_unfinished: Callable[[list[tuple[bytes, PathEntry]]], None]) -> None:
        """Record the changes of a run, and end its turn. If it is unfinished, report what it has created."""
        claim, created, shared = run.claim, list[str](), list[str]()
        try:
            with self._sequence:
                self._attribute_changes()
                changed, new = self._divide_noticed(run)
                with self._change:
                    del self._runs[claim]
                    self.turns.stop(claim)
                self._release_job_lock()
            if self._saved is not None:
                new += run.outside.list_created() if run.outside else ()
                recorded = self._saved.record(dict.fromkeys(new, ABSENT) | run.earlier, run.appended, run.lost)
                changed, created = [*recorded.changed, *changed], recorded.created
                if run.outside and (shared := run.outside.list_unexplained([*changed, *created])):
                    self._saved.journal.mark_partial()
                shared += (path for path in run.outside.list_rewritten() if path not in changed) if run.outside else ()
            with self._change:
                for path in shared[:1]:
                    self.turns.note_outside(claim, display_path(os.fsencode(path)))
                self.turns.learn(claim, changed, has_succeeded=ended.has_succeeded)
            if not ended.is_finished:
                left = {os.fsencode(path): status_of(locate(self._folder, path)) for path in created}
                on_unfinished([(path, describe_status(status)) for path, status in left.items()])
        finally:
            self.release(claim)

    def reserve(self, changes: Entries, named: Iterable[bytes], values: Sequence[str]) -> Claim:
        """Queue the commit of a run in a copy; see `may_commit`. `release` it afterwards.

        A file that is not named after that run may be scratch space of any run here, so such a commit is made alone.
        """
        kinds = PathKinds(os.fsencode(self._folder), self._caller.roots, changed=changes)
        paths = [path for path, change in changes.items() if change.kind is not EntryKind.FOLDER]
        outputs = [os.fsdecode(path) for path in paths if not kinds.is_tool_state(path)]
        claim = Claim(Company.CHECKED, list(map(self._shorten, values)), list(map(os.fsdecode, named)), is_commit=True)
        claim.company = Company.CHECKED if all(map(claim.rank, outputs)) else Company.NONE
        claim.named, claim.folded = (), frozenset()  # what it has only read is a matter of validation
        claim.add_outputs(outputs)
        with self._change:
            self.turns.add(claim)
        return claim

    def may_commit(self, claim: Claim) -> bool:
        """Whether no run in place uses the files of a reserved commit. None that does will start before its release."""
        with self._change:
            return self.turns.may_start(claim)

    def release(self, claim: Claim) -> None:
        """End a claim."""
        with self._change:
            self.turns.remove(claim)
            self._change.notify_all()

    def refuse_runs(self) -> None:
        """Let no further run start."""
        with self._change:
            self._is_closed = True
            self._change.notify_all()

    def close(self, timeout_s: float) -> None:
        """Wait for the runs that have started, which must have been stopped. Then delete what `undo` does not need."""
        self.refuse_runs()
        with self._change:
            is_complete = self._change.wait_for(lambda: not self.has_runs, timeout_s)
        if self._watch is not None:
            self._watch.close()
        if self._saved is not None:
            self._saved.close(is_complete=is_complete)

    def _await_turn(self, run: RunInPlace, asked: Begin) -> RunInPlace:
        claim = run.claim

        def may_start() -> bool:
            if self._is_closed:
                raise ConnectionError("the job has ended")
            return self.turns.may_start(claim)

        while True:
            with self._change:
                self._change.wait_for(may_start)
            with self._sequence:
                try:
                    self._prepare(asked)
                    self._attribute_changes()  # this may reveal that the run must wait after all
                    with self._change:
                        if may_start():
                            self.turns.start(claim)
                            self._runs[claim] = run
                            return run
                finally:
                    self._release_job_lock()

    def _prepare(self, asked: Begin) -> None:
        """Keep other jobs' runs in place out of the folder, whose changes would look like ours. Then watch it."""
        if asked.company is not Company.ANY and self._job_lock is None:
            lock = contextlib.ExitStack()
            lock.enter_context(hold_folder(self._folder, asked.lock))
            self._job_lock = lock
        if asked.company is not Company.CHECKED or self._has_tried_watching:
            return
        self._has_tried_watching, caller = True, self._caller
        kinds = PathKinds(os.fsencode(self._folder), caller.roots)
        journal = JournalFile(journal_path(caller.folder, caller.job) / "journal")
        own_folders = undo_folder(), SYSTEM.cache_folder(), *find_homes(), Path(os.fsdecode(asked.scratch))
        self._others = other_writers.OtherWriters(self._folder, kinds, journal, own_folders, self._take_records)
        try:
            self._watch = notifications.FolderWatch(str(self._folder))
        except OSError as reason:
            self.turns.why_serial = f"the folder cannot be watched ({reason.strerror or reason})"
            return
        names = set(map(fold_name, itertools.islice(list_names(self._folder), NAMES_MAX)))
        self._existing = names if len(names) < NAMES_MAX else None

    def _release_job_lock(self) -> None:
        if self._job_lock is not None and all(claim.company is Company.ANY for claim in self._runs):
            self._job_lock.close()
            self._job_lock = None

    def _attribute_changes(self) -> None:
        """Give each change since the last call to a run, or else distrust the runs that were active."""
        if self._watch is None or self._others is None:
            return
        self._others.note_finished_commits()
        paths, is_incomplete = self._watch.take_changes()
        self._others.read_commits()
        if is_incomplete:
            self._existing = None
            self._distrust("the system has lost notifications of changes")
            if self._runs and self._saved:
                self._saved.journal.mark_partial()
        for path in paths:
            if not (self._runs and self._attribute(path, self._others)) and self._existing is not None:
                self._existing.add(fold_name(path))

    def _attribute(self, path: str, others: other_writers.OtherWriters) -> bool:
        """Returns False if the path must count as existing from now on, without a run that has created it."""
        if others.is_committed(path) or others.is_harmless(path):
            return False
        file = locate(self._folder, path)
        with self._change:
            owners = self.turns.find_owners(path)
        if len(owners) == 1 or (os.path.isdir(file) and not os.path.islink(file)):  # runs may share a new folder
            self._runs[owners[0] if owners else next(iter(self._runs))].noticed.add(path)
            return True
        if not others.is_job_output(path):
            whose = "which several runs may write" if owners else "which is not named after a run's arguments"
            self._distrust(f"{display_path(os.fsencode(path))} has changed, {whose}")
            is_saved = any(path in self._runs[owner].earlier for owner in owners)
            if self._is_new(path) and not os.path.lexists(file):
                return True  # it has left no trace
            if self._saved and not is_saved:
                self._saved.note_unrecorded(path)
                for run in () if os.path.lexists(file) else self._runs.values():  # a shared log loses nothing
                    run.lost = path
        return False

    def _distrust(self, cause: str) -> None:
        with self._change:
            self.turns.distrust(cause)

    def _is_new(self, path: str) -> bool:
        return self._existing is not None and fold_name(path) not in self._existing

    def _divide_noticed(self, run: RunInPlace) -> tuple[list[str], list[str]]:
        """Return the files of its own that a run has changed, and the paths that it has created without naming them."""
        known, changed, new = set(map(fold_name, run.earlier)), list[str](), list[str]()
        # Each run with a file in a new folder records that folder, since the earliest record is reversed last.
        above = {os.fsdecode(parent) for path in run.noticed for parent in parents(os.fsencode(path))}
        for path in run.noticed | set(filter(self._is_new, above)):
            file = locate(self._folder, path)
            if not (is_folder := os.path.isdir(file)) or (run.claim.rank(path) and fold_name(path) not in known):
                changed.append(path)
            if fold_name(path) in known:
                pass
            elif self._is_new(path):
                new.append(path)
            elif self._saved and not is_folder:
                self._saved.note_unrecorded(path)
                run.lost = path
            if self._existing is not None:
                (self._existing.add if os.path.lexists(file) else self._existing.discard)(fold_name(path))
        return changed, new

    def _resolve(self, paths: Iterable[bytes | str]) -> list[str]:
        """Return the names under which changes to these paths are reported. A link is listed with its target."""
        found: dict[str, None] = {}
        for path in paths:
            with contextlib.suppress(OSError, ValueError):
                file = locate(self._folder, path)
                for real in Path(os.path.realpath(file.parent), file.name), Path(os.path.realpath(file)):
                    found[self._name(real)] = None
        return [path for path in found if path != "."]

    def _name(self, file: Path) -> str:
        return file.relative_to(self._folder).as_posix() if file.is_relative_to(self._folder) else name_outside(file)

    def _shorten(self, value: str) -> str:
        """Spell an argument as paths are, in case it is one."""
        if os.path.isabs(value):
            return self._name(Path(os.path.normpath(value)))
        return posixpath.normpath(value.replace(os.sep, "/"))
