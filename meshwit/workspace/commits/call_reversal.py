"""Turns the `call_log` of a job into transactions, which an undo reverses like those of other devices.

Each path goes back to its state before its first entry, in one step, if the job has left it as it is now. The earlier
content is in a copy, or still in the same file, which calls have only renamed or extended. Transactions that came later
than that entry are reversed first. They may fail for a file that local calls wrote too, which then does not matter.
"""

import os
import shutil
import stat
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from meshwit.system.file_copies import copy_ownership, ignore_refusal
from meshwit.workspace.commits.call_log import (
    HEARTBEAT_S,
    After,
    Before,
    CallLog,
    Change,
    FileState,
    Reversed,
    Unobserved,
    Vanished,
    read_ending,
    read_state,
)
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.journal_file import JournalRecord, Phase
from meshwit.workspace.commits.transactions import (
    INHERITED_MODE,
    Appended,
    AttributeChange,
    Placed,
    Taken,
    Transaction,
    checksum_of,
)
from meshwit.workspace.paths import display_path, locate, parents

_LAST_WRITE_NS: Final = int(2 * HEARTBEAT_S * 1e9)
"""How long after the last sign of life a killed call may still have written."""
_NO_VERSION: Final = -1, -1
"""No file has this size and time, so a step with it leaves its file alone, and says so."""


@dataclass
class _History:
    """The entries for one path.

    Attributes:
        left: the states in which calls have left it, since a time when none was using it.
        left_ns: the time of the last of them.
        running: the processes whose calls are using it, each with the state that it found.
        offset: it is reversed after the transactions from this offset on.
        is_untouched: nothing but the job has changed it since.
        copy, holder: what has its first content: a kept file, or the file at this path.
    """

    first: Before
    left: list[FileState | None] = field(default_factory=list)
    running: dict[int, FileState | None] = field(default_factory=dict)
    left_ns: int = 0
    is_changed: bool = False
    offset: int = 0
    is_untouched: bool = False
    copy: Path | None = None
    holder: bytes = b""


class CallReversal:
    """The changes of a job's calls on this device. Create it before anything is reversed. Methods raise OSError.

    Attributes:
        missing, hints: for the `UndoReport`.
        loss: why nothing may be reversed, since an output may be all that is left of a file; usually empty.
    """

    def __init__(self, journal: FolderJournal, records: Sequence[JournalRecord]) -> None:
        self.missing: list[str] = []
        self.hints: list[str] = []
        self.loss = ""
        self._journal, self._log = journal, CallLog(journal.path)
        self._histories: dict[bytes, _History] = {}
        self._first_offsets: dict[bytes, int] = {}
        self._entries_of: dict[tuple[int, int], list[Before]] = defaultdict(list)
        self._places: dict[tuple[int, int], bytes] = {}
        """The last known path of each file."""
        self._others: dict[bytes, list[Transaction]] = defaultdict(list)
        self._last_entries_ns: dict[int, int] = {}
        self._used_copies: set[str] = set()
        self._effective: set[tuple[int, bytes, FileState | None]] = set()
        """The process, path and state of each entry, unless a program was only given that file, and left it alone."""
        if not self._log.path.exists():
            return
        for record in records:
            for path in record.transaction.list_changed() if record.phase is not Phase.REVERSED else ():
                self._others[path].append(record.transaction)
        self._read_log()
        self._plan()

    def list_groups(self) -> list[tuple[int, list[bytes]]]:
        """Return the paths that are reversed together, each group with the offset of the record that follows it."""
        groups = defaultdict(list)
        for path, history in self._histories.items():
            groups[history.offset].append(path)
        return sorted(groups.items())

    def find_time(self, paths: list[bytes]) -> int:
        """Return when a group's changes began, which orders them among those in the job's other journals."""
        return min(self._histories[path].first.at_ns for path in paths)

    def supersedes(self, path: bytes, offset: int) -> bool:
        """Whether a path goes back to a state before the transaction at this offset."""
        return self._first_offsets.get(path, offset + 1) <= offset

    def record(self, paths: list[bytes], *, dry_run: bool) -> tuple[Transaction, int]:
        """Within `locked`: make a group's transaction from the present state of its files. Also returns its offset."""
        transaction, offset = Transaction(time.time_ns(), is_in_place=True), self._journal.file.size
        staying = {self._histories[path].holder for path in paths}
        for path in sorted(paths):
            self._add_earlier(transaction, path, staying, dry_run=dry_run)
        for path in sorted(paths):
            if path not in staying:
                self._add_present(transaction, path)
        transaction.removed_folders.reverse()
        if not dry_run:
            if transaction.list_changed():
                self._journal.record_done(transaction)
            self._log.note_reversed(paths)
        return transaction, offset

    # --- reading the log ---------------------------------------------------------------------------------------------

    def _read_log(self) -> None:
        entries, is_intact = self._log.read()
        if not is_intact:
            self.missing.append(f"{self._log.path} is damaged, so some changes of calls on this device may stay")
        vanished, packages, edited = [], set(), set()
        for entry in entries:
            match entry:
                case Before():
                    edited.update([entry.path] if self._begin(entry) else [])
                case After(process, path, state, at_ns) if history := self._histories.get(path):
                    found = history.running.pop(process, state)
                    history.left.append(state)
                    history.left_ns = max(history.left_ns, at_ns)
                    if found != state:
                        history.is_changed = True
                        self._effective.add((process, path, found))
                    if state is not None:
                        self._places[state.identity] = path
                case Vanished(path):
                    vanished.append(path)
                case Unobserved(package):
                    packages.add(package)
                case Reversed(paths):
                    for path in paths:
                        self._histories.pop(path, None)
        for path in vanished:
            if not (path in self._first_offsets or path in self._others or os.path.lexists(self._file(path))):
                self.loss = f"{display_path(path)} disappeared while a call ran a program, and was not saved"
        for path in sorted(edited):
            self.missing.append(f"{display_path(path)} was changed between two calls; what came before that stays")
        if packages:
            names = ", ".join(sorted(packages))
            self.hints.append(f"any files that native code ({names}) wrote by itself on this device stay as they are")

    def _begin(self, entry: Before) -> bool:
        """Note an entry. Returns True if the job's earlier changes to its path are now part of someone else's edit."""
        self._first_offsets.setdefault(entry.path, entry.offset)
        self._last_entries_ns[entry.process] = entry.at_ns
        if entry.state is not None:
            self._entries_of[entry.state.identity].append(entry)
        history, is_edited = self._histories.get(entry.path), False
        # A state that was read while another call was running may be an intermediate one of that call.
        if history and not history.running and entry.at_ns > history.left_ns and entry.path not in self._others:
            if entry.state in history.left or (entry.state is None and history.is_changed):
                history.left = []
            else:
                is_edited = history.is_changed and history.left[-1] != history.first.state
                history = None
        if history is None:
            history = self._histories[entry.path] = _History(entry, offset=entry.offset)
        if entry.change is not Change.EXPOSE or entry.process in history.running:
            self._effective.add((entry.process, entry.path, entry.state))
        history.running.setdefault(entry.process, entry.state)
        return is_edited

    def _plan(self) -> None:
        present = {}
        for path, history in list(self._histories.items()):
            now = present[path] = read_state(self._file(path))
            if not (history.is_changed or (history.running and now != history.first.state)):
                del self._histories[path], self._first_offsets[path]
                continue
            if now is not None:
                self._places[now.identity] = path
            is_interrupted = any(now and now.modified_ns <= self._find_last_write(each) for each in history.running)
            history.is_untouched = is_interrupted or self._is_left_by_job(path, history, now)
            self._effective.update((process, path, found) for process, found in history.running.items())
        for path, history in self._histories.items():
            earlier = history.first.state
            if earlier is not None and not earlier.is_folder and not self._find_content(history, earlier, present):
                reason = "is no longer kept" if history.first.kept else "was not saved"
                self.loss = f"{display_path(path)} {reason}"
        # Both names of a moved file must be in one transaction.
        pairs = [(each, self._histories[each.holder]) for each in self._histories.values() if each.holder]
        while unequal := [(one, other) for one, other in pairs if one.offset != other.offset]:
            for one, other in unequal:
                one.offset = other.offset = max(one.offset, other.offset)

    def _find_last_write(self, process: int) -> int:
        heartbeat = read_state(self._log.name_heartbeat(process))
        return max(self._last_entries_ns[process], heartbeat.modified_ns if heartbeat else 0) + _LAST_WRITE_NS

    def _is_left_by_job(self, path: bytes, history: _History, now: FileState | None) -> bool:
        if now is None or now.version in (state.version for state in (history.first.state, *history.left) if state):
            return True
        others = self._others.get(path, [])
        placed = (step for each in others for step in each.placed if step.path == path)
        if now.version in ((step.size, step.modified_ns) for step in placed):
            return True
        # The file's size is unknown if a local call wrote while another device's lines were being added.
        last = [step for each in others[-1:] for step in each.appended if step.path == path and step.added <= now.size]
        return any(_read_checksum(self._file(path), now.size - step.added) == step.checksum for step in last)

    def _find_content(self, history: _History, earlier: FileState, present: dict[bytes, FileState | None]) -> bool:
        """Set the `copy` or `holder` of a path. Returns False if its first content is lost."""
        path, entries = history.first.path, self._entries_of[earlier.identity]
        is_prefix, is_extended = True, False
        for entry in entries[entries.index(history.first) :]:
            assert entry.state is not None
            is_extended |= entry.change is Change.EXTEND
            is_usable = entry.state.version == earlier.version or (is_prefix and is_extended)
            if entry.kept and entry.kept not in self._used_copies and is_usable and entry.state.size >= earlier.size:
                copy = read_state(self._journal.kept / entry.kept)
                if copy is not None and (copy.version == entry.state.version or stat.S_ISLNK(copy.mode)):
                    self._used_copies.add(entry.kept)
                    history.copy = self._journal.kept / entry.kept
                    return True
            if entry.change.may_destroy and (entry.process, entry.path, entry.state) in self._effective:
                is_prefix = False
        now = present.get(path)
        place = path if now and now.identity == earlier.identity else self._places.get(earlier.identity, b"")
        if place not in self._histories:
            return False
        known = [present.get(place), *self._histories[place].left]
        states = [state for state in known if state and state.identity == earlier.identity]
        if any(state.version == earlier.version or (is_prefix and is_extended) for state in states):
            history.holder = place
        return bool(history.holder)

    # --- making steps ------------------------------------------------------------------------------------------------

    def _add_earlier(self, transaction: Transaction, path: bytes, staying: set[bytes], *, dry_run: bool) -> None:
        """Add the steps whose reversal brings back what was at a path. The files at `staying` are not to be removed."""
        history = self._histories[path]
        if (earlier := history.first.state) is None:
            return
        now = read_state(self._file(history.holder or path))
        if earlier.is_folder:
            if now is None or not now.is_folder:
                transaction.removed_folders.append((path, earlier.mode & 0o777))
            elif now.mode != earlier.mode:
                transaction.attributes.append(AttributeChange(path, (earlier.mode & 0o777, 0), (now.mode & 0o777, 0)))
        elif history.copy is None:
            self._add_held(transaction, path, earlier, now)
        elif now == earlier:  # the reversal of a later transaction has restored it
            staying.add(path)
        else:
            copy = history.copy if dry_run else self._prepare_copy(history.copy, path, earlier)
            transaction.taken.append(Taken(path, os.fsencode(copy)))

    def _add_held(self, transaction: Transaction, path: bytes, earlier: FileState, now: FileState | None) -> None:
        """Add the steps for a file that was only renamed or extended."""
        holder = self._histories[path].holder
        is_same = now is not None and now.identity == earlier.identity and now.size >= earlier.size
        ending = self._histories[path].first.ending
        is_same &= ending is None or ending == read_ending(self._file(holder), earlier.size)
        version = _NO_VERSION
        if now is not None and is_same and self._histories[holder].is_untouched:
            version = earlier.version
            if (now.mode, now.modified_ns) != (earlier.mode, earlier.modified_ns):
                before, after = ((state.mode & 0o777, state.modified_ns) for state in (earlier, now))
                transaction.attributes.append(AttributeChange(holder, before, after))
            if added := now.size - earlier.size:
                checksum = _read_checksum(self._file(holder), earlier.size)
                transaction.appended.append(Appended(holder, self._name_spare(holder), *version, added, checksum))
        elif holder == path:
            self.missing.append(f"{display_path(path)} was changed afterwards, and stays as it is")
        if holder != path:
            transaction.taken.append(Taken(path, spare := self._name_spare(holder), is_moved=True))
            transaction.placed.append(Placed(holder, spare, *version))

    def _add_present(self, transaction: Transaction, path: bytes) -> None:
        """Add the step whose reversal removes what is at a path."""
        history = self._histories[path]
        if (now := read_state(self._file(path))) is None:
            return
        if not now.is_folder:
            version = now.version if history.is_untouched else _NO_VERSION
            transaction.placed.append(Placed(path, self._name_spare(path), *version))
        elif history.first.state is None or not history.first.state.is_folder:
            transaction.made_folders.append((path, INHERITED_MODE))

    def _prepare_copy(self, copy: Path, path: bytes, earlier: FileState) -> Path:
        """Return a file with the first state of a path, on the disk of that path."""
        if (copy.lstat().st_dev, copy.lstat().st_size) == (earlier.device, earlier.size):
            prepared = copy
        else:
            folder = next(folder for folder in self._file(path).parents if folder.is_dir())
            prepared = Path(os.fsdecode(self._journal.name_kept_file(folder)))
            shutil.copyfile(copy, prepared, follow_symlinks=False)
        if stat.S_ISREG(earlier.mode):
            if prepared != copy:
                os.truncate(prepared, earlier.size)
                copy_ownership(copy, prepared)
            with ignore_refusal():
                os.utime(prepared, ns=(earlier.modified_ns, earlier.modified_ns))
            with ignore_refusal():
                prepared.chmod(stat.S_IMODE(earlier.mode))
        return prepared

    def _name_spare(self, path: bytes) -> bytes:
        """A reversal first moves a file to this name, which must not keep it from removing the new folders."""
        changed = (folder for folder in parents(path) if folder in self._histories)
        new = (folder for folder in changed if not ((state := self._histories[folder].first.state) and state.is_folder))
        beside = next(new, path)
        return b"".join(beside.rpartition(b"/")[:2]) + os.fsencode(self._journal.name_staged_file())

    def _file(self, path: bytes) -> Path:
        return locate(self._journal.folder, path)


def _read_checksum(file: Path, offset: int) -> int:
    with file.open("rb") as opened:
        opened.seek(offset)
        return checksum_of(opened)
