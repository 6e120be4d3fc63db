"""Turns the verdict on an attempt into a transaction, and stages its new contents with their modes and times."""

import contextlib
import errno
import os
import time
import zlib
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.system import SYSTEM
from meshwit.system.disks.file_sync import MODE_FOR_SYNC, sync_paths
from meshwit.system.disks.inherited_modes import inherit_mode, read_default_mode
from meshwit.system.file_copies import copy_ownership, ignore_refusal
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.transactions import (
    INHERITED_MODE,
    Appended,
    AttributeChange,
    Placed,
    Taken,
    Transaction,
    TransactionSteps,
    free_names,
)
from meshwit.workspace.commits.validation import Attempt, CurrentPath, FileAction
from meshwit.workspace.entries import ABSENT_ENTRY, Entries, EntryKind, PathEntry, describe_status
from meshwit.workspace.folder_listing import staging_name
from meshwit.workspace.paths import display_path, locate, parents, status_of
from meshwit.workspace.transient_contents import BundleReader, link_transient


class StagedFile(NamedTuple):
    """New content, which is written under a spare name first. `now` is what it replaces or extends."""

    path: bytes
    spare: bytes
    change: PathEntry
    now: PathEntry
    is_append: bool


class TransactionPlan:
    """Turns actions into steps. Nothing in the folder changes before `stage`."""

    def __init__(
        self, folder: Path, journal: FolderJournal, attempt: Attempt, current: dict[bytes, CurrentPath], label: str
    ) -> None:
        self.transaction = Transaction(time.time_ns(), tool_state=set(attempt.tool_state))
        self.staged: list[StagedFile] = []
        self.conflicts: list[str] = []
        self._folder, self._journal, self._attempt, self._label = folder, journal, attempt, label
        self._current = current
        self._vacated: set[bytes] = set()
        self._made: set[bytes] = set()
        self._spares: dict[bytes, bytes] = {}
        self._bundles = BundleReader()

    def add(self, actions: dict[bytes, FileAction]) -> None:
        """Plan the steps for the actions of an `Approval`, which are sorted by path."""
        changes = self._attempt.changes
        spares = {}
        # The first three passes free names, so that the last one can reuse them. Subfolders go before their parents.
        for path, action in reversed(actions.items()):
            is_replaced = action in (FileAction.PUT, FileAction.MOVE) and changes[path].kind is not EntryKind.FOLDER
            if self._current_entry(path).kind is EntryKind.FOLDER and (action is FileAction.DELETE or is_replaced):
                self.transaction.removed_folders.append((path, self._current_entry(path).mode))
                self.transaction.folder_times.append((path, self._current_entry(path).modified_ns))
                self._vacated.add(path)
        for path, action in actions.items():
            if action is FileAction.MOVE:
                source = changes[path].source
                spares[path] = self._name_spare(path, staging_name())
                self.transaction.taken.append(Taken(source, spares[path], is_moved=True))
                self._vacated.add(source)
        for path, action in actions.items():
            if action is FileAction.DELETE:
                self._keep(path, is_replaced=False)
        for path, action in actions.items():
            change = self._with_inherited_mode(path, changes[path])
            if action is not FileAction.DELETE:
                for parent in parents(path):
                    self._make_folder(parent, INHERITED_MODE)
            if action is FileAction.PUT and change.kind is EntryKind.FOLDER:
                self._keep(path, is_replaced=False)
                self._make_folder(path, change.mode)
                # The folder stays writable until it has been filled, and gets its final mode at the end.
                self._set_attributes(path, PathEntry(EntryKind.FOLDER, mode=change.mode | 0o700), change)
            elif action is FileAction.MOVE:
                moved = self._current[change.source].entry
                self._keep(path, is_replaced=False)
                self.transaction.placed.append(Placed(path, spares[path], moved.size, moved.modified_ns))
                self._set_attributes(path, moved, change)
            elif action is FileAction.SET_ATTRIBUTES:
                self._set_attributes(path, self._current_entry(path), change)
            elif action is not FileAction.DELETE:
                self._write(path, change, action)

    def describe(self, actions: dict[bytes, FileAction]) -> Entries:
        """After `add`: the changes under the names and with the times that they get."""
        changes, names = self._attempt.changes, {file.spare: file.path for file in self.staged}
        made = {changes[path].source: ABSENT_ENTRY for path, action in actions.items() if action is FileAction.MOVE}
        for path, action in actions.items():
            change = msgspec.structs.replace(changes[path], modified_ns=self._time_of(changes[path]), age_ns=0)
            made[names[self._spares[path]] if action is FileAction.KEEP_BOTH else path] = change
        return made

    def _with_inherited_mode(self, path: bytes, change: PathEntry) -> PathEntry:
        """Return a change with the mode that a new file would have got in the caller's folder.

        A view knows the default ACLs of the caller's folders. A copy has none, so its new files follow the umask.
        """
        now = self._current[path].entry
        has_kept_mode = now.kind is not EntryKind.ABSENT and (now.mode == change.mode or now.kind is EntryKind.FOLDER)
        is_new = not (change.source or change.kind is EntryKind.ABSENT or has_kept_mode)
        if self._attempt.observations is not None or not is_new:
            return change
        if (default := read_default_mode(locate(self._folder, self._find_surviving_parent(path)))) is None:
            return change
        return msgspec.structs.replace(change, mode=inherit_mode(change.mode, default, SYSTEM.umask()))

    def _write(self, path: bytes, change: PathEntry, action: FileAction) -> None:
        now, target = self._current_entry(path), path
        if action is FileAction.KEEP_BOTH:
            name = next(free_names(locate(self._folder, path), f"conflict-{self._label}")).name
            target, now = path[: path.rfind(b"/") + 1] + os.fsencode(name), ABSENT_ENTRY
            cause = "was also written by another run" if self._current[path].is_from_job else "changed while it ran"
            cause = cause if self._attempt.is_finished else "is not replaced by an unfinished run"
            self.conflicts.append(
                f"{display_path(path)} {cause}; its version is saved as {display_path(os.fsencode(name))}"
            )
        elif action in (FileAction.PUT, FileAction.REWRITE) and now.kind is not EntryKind.ABSENT:
            target = self._current[path].listed_as or path
            if action is FileAction.REWRITE:
                self.transaction.rewritten.add(target)
            self._keep(target, is_replaced=now.kind is EntryKind.FILE, now=now)
        self._spares[path] = self.transaction.locate_staged(target) or self._name_staged(path)
        self.staged.append(StagedFile(target, self._spares[path], change, now, action is FileAction.APPEND))

    def list_spares(self) -> list[bytes]:
        """After `add`: the hidden names that `stage` creates."""
        alone = [file.spare for file in self.staged if not self.transaction.find_staged_folder(file.path)]
        return [*self.transaction.staged_folders.values(), *alone]

    def stage(self, store: BlobSource) -> None:
        """Write the new contents under their spare names, and add the steps that place them. Raises OSError."""
        if self.transaction.staged_folders:
            with _naming_errors(min(self.transaction.staged_folders)):
                TransactionSteps(self._folder, self.transaction).stage_folders()
        # Hard links come last, since they may refer to other staged files.
        for file in sorted(self.staged, key=lambda staged: bool(staged.change.same_as)):
            with _naming_errors(file.path):
                self._stage_file(file, store)
        self._check_spellings()

    def _stage_file(self, staged: StagedFile, store: BlobSource) -> None:
        path, spare, change, now, is_append = staged
        file = locate(self._folder, spare)
        checksum = None
        assert change.content is not None
        if change.same_as:
            is_new = change.same_as in self._spares and not change.is_file
            original = self._spares[change.same_as] if is_new else change.same_as
            SYSTEM.hard_link(locate(self._folder, original), file)
        elif change.kind is EntryKind.LINK:
            assert isinstance(change.content, bytes)
            file.symlink_to(os.fsdecode(change.content))
        elif is_append or not change.mode & MODE_FOR_SYNC or not link_transient(change.content, store, file):
            with self._bundles.open(change.content, store) as content:
                checksum = _copy_content(content, file)
        if is_append:
            step = Appended(path, spare, now.size, now.modified_ns, file.stat().st_size, checksum or 0)
            self.transaction.appended.append(step)
            return
        is_rewritten = change.source == path and now.kind is EntryKind.FILE
        if change.kind is not EntryKind.LINK and not change.same_as:
            if is_rewritten:
                # The program wrote into the existing file, which would have kept its ownership.
                copy_ownership(locate(self._folder, path), file)
            with ignore_refusal():
                self._set_time(file, change, now)
            if not change.mode & MODE_FOR_SYNC:
                sync_paths([file])  # with its mode, it can no longer be opened for that
            with ignore_refusal():
                file.chmod(change.mode)
            if checksum is None:  # it was linked. A sync is due within a second anyway, and saves reading it
                sync_paths([file])
        # The disk may have rounded the time, and a reversal recognizes the file by what was really stored.
        status = file.lstat()
        if self.transaction.find_staged_folder(path):
            spare = self._name_staged(path)  # a reversal moves it out of its folder, which it then removes
        self.transaction.placed.append(Placed(path, spare, status.st_size, status.st_mtime_ns, checksum, is_rewritten))

    def _check_spellings(self) -> None:
        """Raise FileExistsError if two new files differ only in case, on a disk that ignores it.

        Placing them would show that too. But FUSE would then remember both names, and mislead the repeat in place.
        """
        seen: set[bytes] = set()
        for staged in self.staged:
            if staged.path.lower() in seen and not self.transaction.find_staged_folder(staged.path):
                spare = locate(self._folder, staged.spare)
                if os.path.lexists(spare.with_name(spare.name.upper())):
                    raise FileExistsError(errno.EEXIST, f"{display_path(staged.path)} exists")
            seen.add(staged.path.lower())

    def _set_time(self, file: Path, change: PathEntry, replaced: PathEntry) -> None:
        modified_ns = self._time_of(change)
        os.utime(file, ns=(modified_ns, modified_ns))
        # On a disk with coarse times, concurrent runs would take the new version for the one that they saw.
        may_look_unchanged = not change.modified_ns and replaced.kind is not EntryKind.ABSENT
        if may_look_unchanged and describe_status(file.stat()).version[2:] == replaced.version[2:]:
            os.utime(file, ns=(modified_ns, modified_ns + 2 * 10**9))

    def _time_of(self, change: PathEntry) -> int:
        return change.modified_ns or max(1, self.transaction.at_ns - change.age_ns)

    def _set_attributes(self, path: bytes, before: PathEntry, change: PathEntry) -> None:
        is_folder = change.kind is EntryKind.FOLDER
        mode = change.mode | (0o700 if is_folder and not self._attempt.is_trusted else 0)
        after = mode, self._time_of(change)
        if after != (before.mode, before.modified_ns):
            self.transaction.attributes.append(AttributeChange(path, (before.mode, before.modified_ns), after))

    def _keep(self, path: bytes, *, is_replaced: bool, now: PathEntry | None = None) -> None:
        if (now or self._current_entry(path)).kind not in (EntryKind.ABSENT, EntryKind.FOLDER):
            status = status_of(locate(self._folder, path))
            self.transaction.taken.append(Taken.keeping(path, self._name_kept(path), status, is_replaced=is_replaced))
            self._vacated.add(path)

    def _name_kept(self, path: bytes) -> bytes:
        return self._journal.name_kept_file(locate(self._folder, self._find_surviving_parent(path)))

    def _make_folder(self, path: bytes, mode: int) -> None:
        if path not in self._made and self._current_entry(path).kind is not EntryKind.FOLDER:
            self._made.add(path)
            self.transaction.made_folders.append((path, mode))
            is_outermost = os.path.dirname(path) not in self._made
            if is_outermost and self._current[path].entry.kind is EntryKind.ABSENT and self._has_room_for_names:
                self.transaction.staged_folders[path] = self._name_staged(path)

    @cached_property
    def _has_room_for_names(self) -> bool:
        """Whether the paths stay within the system's limit while a staged folder has its longer name."""
        if SYSTEM.path_length_max is None:
            return True
        longest = max(len(str(locate(self._folder, path))) for path in self._attempt.changes)
        return longest + len(self._journal.name_staged_file()) <= SYSTEM.path_length_max

    def _name_staged(self, path: bytes) -> bytes:
        return self._name_spare(path, self._journal.name_staged_file())

    def _name_spare(self, path: bytes, name: str) -> bytes:
        """A name in the nearest folder that stays, so that the file inherits its group and access list."""
        return self._find_surviving_parent(path) + os.fsencode(name)

    def _find_surviving_parent(self, path: bytes) -> bytes:
        parent = b"/" if path.startswith(b"/") else b""
        for folder in parents(path):
            if self._current_entry(folder).kind is not EntryKind.FOLDER:
                break
            parent = folder + b"/"
        return parent

    def _current_entry(self, path: bytes) -> PathEntry:
        """What has this name once the steps so far have been taken."""
        current = self._current[path]
        return ABSENT_ENTRY if (current.listed_as or path) in self._vacated or path in self._vacated else current.entry


@contextlib.contextmanager
def _naming_errors(path: bytes) -> Iterator[None]:
    """Put a file's own name into the message of an error, since the user has never seen its staged name."""
    try:
        yield
    except OSError as reason:
        raise OSError(reason.errno, f"{display_path(path)}: {reason.strerror or reason}") from None


def _copy_content(content: BinaryIO, file: Path) -> int:
    """Write a new file, and return its checksum."""
    checksum = 0
    with file.open("xb") as copy:
        while chunk := content.read(1 << 20):
            copy.write(chunk)
            checksum = zlib.crc32(chunk, checksum)
    return checksum
