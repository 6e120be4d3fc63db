"""The steps that apply one task's changes to a folder, and their exact reversal.

New contents are staged under hidden names first. A transaction then has two phases:

1. **Taking**: every file that is replaced, deleted or moved gets a unique spare name.
2. **Placing**: folders are removed and made, spare and staged files get their new names, and appends are written.

A new folder is staged whole, and placed by one rename. Its subfolders and files have their own steps all the same,
which serve only to reverse it. So `undo` can spare a file that was edited, and take back the others.

Since the spare names are unique, the folder itself shows which steps of a phase have happened. So `unplace` and
`untake` can follow an interruption at any point, including one of their own, given only the phase. They leave alone
whatever has been edited since. Two phases also make swaps, and renames that change only case, work on every disk.
"""

import contextlib
import errno
import itertools
import os
import shutil
import stat
import zlib
from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from meshwit.files.atomic_write import rename_to_new
from meshwit.system import SYSTEM
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.disks.rewritten_files import replace_rewritten
from meshwit.system.file_copies import ignore_refusal
from meshwit.system.file_replacement import await_release, replace_when_released
from meshwit.workspace.paths import display_path, fold_name, locate, parents, status_of

INHERITED_MODE: Final = -1
"""Leaves the mode as the system has set it."""
_TIME_RESOLUTION_NS: Final = 2 * 10**9
"""The resolution of FAT, which has the coarsest times."""
_OBSTACLES: Final = FileExistsError, FileNotFoundError, IsADirectoryError, NotADirectoryError, PermissionError


class Taken(msgspec.Struct, frozen=True, array_like=True):
    """A file that leaves its name. Unless it `is_moved`, its spare name is where it is kept.

    Attributes:
        version: its size and time, unless it has other names through which it can still change.
    """

    path: bytes
    spare: bytes
    is_moved: bool = False
    is_replaced: bool = False
    version: tuple[int, int] | None = None

    @classmethod
    def keeping(cls, path: bytes, spare: bytes, status: os.stat_result | None, *, is_replaced: bool) -> Taken:
        """Return the step that keeps a replaced or deleted file, which has this status."""
        version = (status.st_size, status.st_mtime_ns) if status and status.st_nlink == 1 else None
        return cls(path, spare, is_replaced=is_replaced, version=version)


class Placed(msgspec.Struct, frozen=True, array_like=True):
    """A staged or moved file that gets a name; its size and time identify it later.

    Attributes:
        checksum: of its content; None if it has none, or if that was synced when it was staged.
        is_rewritten: the task wrote into the file of this name, instead of replacing it.
    """

    path: bytes
    spare: bytes
    size: int
    modified_ns: int
    checksum: int | None = None
    is_rewritten: bool = False


class Appended(msgspec.Struct, frozen=True, array_like=True):
    """Staged bytes that extend a file, which had this size and time."""

    path: bytes
    spare: bytes
    size: int
    modified_ns: int
    added: int
    checksum: int


class AttributeChange(msgspec.Struct, frozen=True, array_like=True):
    """The mode and modification time of a path, before and after. A time of 0 is left as it is."""

    path: bytes
    before: tuple[int, int]
    after: tuple[int, int]


class Transaction(msgspec.Struct, omit_defaults=True):
    """The changes of one task. Paths are relative to the folder, or absolute.

    Attributes:
        removed_folders, made_folders: with their modes, in the order of removal and creation.
        folder_times: of the removed folders.
        records: files that record the task as done, with their earlier sizes; -1 if they did not exist.
        renamed: files that go straight to a free name, so that a kill never hides them. `spare` is the old name.
        tool_state: paths at which a step may fail to take effect, or to be reversed, without a warning.
        staged_folders: the spare name of each new folder that is placed whole, with all new contents below it.
        is_in_place: it was recorded afterwards, for a run that has made the changes itself.
        lost: a file that this run has removed or replaced, and that was not saved.
        rewritten: replaced files that keep their inodes. They are copied to their spare names, and then overwritten.
    """

    at_ns: int
    taken: list[Taken] = []
    removed_folders: list[tuple[bytes, int]] = []
    made_folders: list[tuple[bytes, int]] = []
    placed: list[Placed] = []
    appended: list[Appended] = []
    attributes: list[AttributeChange] = []
    records: list[tuple[bytes, int]] = []
    folder_times: list[tuple[bytes, int]] = []
    renamed: list[Placed] = []
    tool_state: set[bytes] = set()
    staged_folders: dict[bytes, bytes] = {}
    is_in_place: bool = False
    lost: bytes = b""
    rewritten: set[bytes] = set()

    @property
    def only_adds(self) -> bool:
        """Whether all existing files keep their names and contents."""
        return not (self.taken or self.renamed or self.appended or self.removed_folders)

    @property
    def needs_phases(self) -> bool:
        """Whether `unplace` could mistake a file that is still to be taken for a result, as in a swap."""
        return any(step.is_moved or self.made_folders for step in self.taken)

    @property
    def is_evident(self) -> bool:
        """Whether the names in the folder alone show that all steps have been taken."""
        return not (self.records or self.appended or self.attributes or self.removed_folders)

    def list_changed(self) -> list[bytes]:
        """Return every path that it changes."""
        steps = self.taken + self.placed + self.appended + self.attributes + self.renamed
        folders = [path for path, _ in self.removed_folders + self.made_folders]
        return [step.path for step in steps] + [step.spare for step in self.renamed] + folders

    def find_staged_folder(self, path: bytes) -> bytes:
        """Return that of the `staged_folders` which is a path or holds it; empty if there is none."""
        if path in self.staged_folders:
            return path
        return next(filter(self.staged_folders.__contains__, parents(path)), b"") if self.staged_folders else b""

    def locate_staged(self, path: bytes) -> bytes:
        """Return where a path is until its staged folder is placed; empty if it is in none."""
        folder = self.find_staged_folder(path)
        return folder and self.staged_folders[folder] + path[len(folder) :]

    def list_unsynced(self) -> list[bytes]:
        """Return the spare names of the new contents that were not synced when they were staged."""
        placed = [self.locate_staged(step.path) or step.spare for step in self.placed if step.checksum is not None]
        return placed + [step.spare for step in self.appended]

    def list_staged(self) -> list[bytes]:
        """Return the spare names of the new contents."""
        moved = {step.spare for step in self.taken}
        return [step.spare for step in self.placed if step.spare not in moved] + [step.spare for step in self.appended]

    def list_touched(self) -> list[bytes]:
        """Return the files and folders that must be synced to make the steps durable."""
        files = [step.path for step in self.placed if step.checksum is not None] if self.only_adds else []
        files += [step.path for step in self.appended]
        names = [name for step in self.taken for name in (step.spare, step.path)]
        names += [name for step in (*self.placed, *self.renamed) for name in (step.path, step.spare)]
        names += [path for path, _ in (*self.removed_folders, *self.made_folders)]
        return [*files, *dict.fromkeys(map(os.path.dirname, names))]

    def list_record_files(self) -> list[bytes]:
        """Return the paths of the `records`."""
        return [path for path, _ in self.records]


def checksum_of(file: BinaryIO) -> int:
    """The CRC-32 of the rest of a file."""
    checksum = 0
    while chunk := file.read(1 << 20):
        checksum = zlib.crc32(chunk, checksum)
    return checksum


class TransactionSteps:
    """Performs or reverses a transaction. Methods raise OSError."""

    def __init__(self, folder: Path, transaction: Transaction) -> None:
        self._notes: dict[bytes, str] = {}
        self._folder, self._transaction = folder, transaction
        self._linked: set[bytes] = set()
        self._kept = {step.path: step.spare for step in transaction.taken if not step.is_moved}

    @cached_property
    def _spellings(self) -> Counter[str]:
        paths = {step.path for step in self._transaction.taken} | {step.path for step in self._transaction.placed}
        return Counter(fold_name(os.fsdecode(path)) for path in paths)

    @property
    def notes(self) -> dict[bytes, str]:
        """The messages for the user, one for each path of data that was left as it is."""
        return {path: note for path, note in self._notes.items() if path not in self._transaction.tool_state}

    def stage_folders(self) -> None:
        """Make the staged folders and their subfolders, which their files need."""
        for path, mode in self._transaction.made_folders:
            if spare := self._transaction.locate_staged(path):
                self._make_folder(spare, mode)

    def take(self) -> None:
        """Perform the first phase, which gives a spare name to each file that is replaced, deleted or moved."""
        for step in self._transaction.taken:
            file, spare = self._file(step.path), self._file(step.spare)
            if step.path in self._transaction.rewritten:
                _copy_whole(file, spare)
                self._linked.add(step.path)
            elif step.is_replaced:  # readers find the old file until the new one is there
                with contextlib.suppress(OSError):
                    SYSTEM.hard_link(file, spare)
                    self._linked.add(step.path)
            if step.path not in self._linked:
                replace_when_released(file, spare)

    def place(self) -> None:
        """Perform the second phase. Raises FileExistsError if two names turn out to be one on this disk."""
        for path, _ in self._transaction.removed_folders:
            try:
                self._file(path).rmdir()
            except OSError as reason:
                self._notes[path] = f"the folder {display_path(path)} is kept: {reason.strerror}"
        is_staged, moved = self._transaction.find_staged_folder, {step.spare for step in self._transaction.taken}
        for path, mode in self._transaction.made_folders:
            if not is_staged(path):
                self._make_folder(path, mode)
        for path, spare in self._transaction.staged_folders.items():
            _rename_folder(self._file(spare), self._file(path))
        for step in self._transaction.placed:
            if is_staged(step.path) and step.spare not in moved:
                continue
            file = self._file(step.path)
            if step.path not in self._linked and self._find(step.path):
                raise FileExistsError(errno.EEXIST, f"{display_path(step.path)} exists")
            if step.path in self._transaction.rewritten:
                _overwrite(file, self._file(step.spare))
            elif step.is_rewritten and step.path in self._linked:
                replace_rewritten(self._file(step.spare), file)
            else:
                replace_when_released(self._file(step.spare), file)
        for step in self._transaction.renamed:
            _rename(self._file(step.spare), self._file(step.path))
        for addition in self._transaction.appended:
            with self._file(addition.spare).open("rb") as staged, _open_end(self._file(addition.path)) as target:
                shutil.copyfileobj(staged, target, 1 << 20)
        for change in reversed(self._transaction.attributes):  # children first: a folder may become inaccessible
            self._set_attributes(change.path, *change.after)

    def place_without_keeping(self) -> None:
        """Perform the second phase alone, which overwrites the files to be replaced. This cannot be reversed."""
        self._linked.update(self._kept)
        self.place()

    def unplace(self) -> None:
        """Reverse as much of the second phase as has happened."""
        # If a folder is still staged, whatever has its name now belongs to someone else.
        unplaced = {path for path, spare in self._transaction.staged_folders.items() if self._file(spare).exists()}

        def is_reached(path: bytes) -> bool:
            return self._transaction.find_staged_folder(path) not in unplaced

        for change in (change for change in self._transaction.attributes if is_reached(change.path)):
            with self._record_obstacles(change.path):
                self._reset_attributes(change)
        for addition in self._transaction.appended:
            with self._record_obstacles(addition.path):
                self._truncate(addition)
        for step in reversed(self._transaction.renamed):
            with self._record_obstacles(step.spare):
                self._rename_back(step)
        for step in (step for step in reversed(self._transaction.placed) if is_reached(step.path)):
            with self._record_obstacles(step.path):
                self._withdraw(step)
        for path in (path for path, _ in reversed(self._transaction.made_folders) if is_reached(path)):
            with contextlib.suppress(OSError):
                self._file(path).rmdir()
        for path, mode in reversed(self._transaction.removed_folders):
            with contextlib.suppress(*_OBSTACLES):
                self._file(path).mkdir()
                self._set_attributes(path, mode, 0)

    def untake(self) -> None:
        """Reverse as much of the first phase as has happened."""
        targets = {step.spare: step.path for step in self._transaction.placed}
        for step in reversed(self._transaction.taken):
            with self._record_obstacles(step.path):
                self._restore(step)
            if not os.path.lexists(spare := self._file(step.spare)):
                if not os.path.lexists(self._file(step.path)):
                    self._note_missing(step.path, targets.get(step.spare, step.spare))
                continue
            if step.is_moved:  # its spare name is hidden
                with contextlib.suppress(*_OBSTACLES):
                    spare = spare.rename(next(free_names(spare.with_name(self._file(step.path).name), "restored")))
            self._notes[step.path] = f"{display_path(step.path)} was changed afterwards; its earlier version is {spare}"
        # This comes last, since restoring a file changes the time of its folder.
        for path, modified_ns in self._transaction.folder_times:
            with contextlib.suppress(*_OBSTACLES):
                if self._file(path).is_dir():
                    self._set_attributes(path, -1, modified_ns)

    def unrecord(self) -> None:
        """Remove the records that call the task done."""
        for path, size in self._transaction.records:
            if size < 0:
                self._file(path).unlink(missing_ok=True)
            elif (status := status_of(self._file(path))) and status.st_size > size:
                os.truncate(self._file(path), size)

    @contextlib.contextmanager
    def _record_obstacles(self, path: bytes) -> Iterator[None]:
        """Turn the errors that the user's own changes cause into notes.

        What the user has put in the way stays. Other errors, as of a failing disk, leave the reversal unfinished.
        """
        try:
            yield
        except _OBSTACLES as reason:
            self._notes[path] = f"{display_path(path)} stays as it is: {reason.strerror}"

    def _reset_attributes(self, change: AttributeChange) -> None:
        if (status := status_of(self._file(change.path))) is None:
            return
        is_untouched = abs(status.st_mtime_ns - change.after[1]) <= _TIME_RESOLUTION_NS
        if is_untouched or stat.S_ISDIR(status.st_mode):
            self._set_attributes(change.path, *change.before)
        elif change.before[0] != status.st_mode & 0o777:
            self._note_changed(change.path)

    def _withdraw(self, step: Placed) -> None:
        """Move a placed file back to its spare name, unless it was never placed or has been edited since."""
        if step.path in self._transaction.rewritten and os.path.lexists(self._file(step.spare)):
            self._clear_for_copy(step.path)
        if os.path.lexists(spare := self._file(step.spare)) or (status := self._find(step.path)) is None:
            return
        if step.path in self._kept and not os.path.lexists(self._file(self._kept[step.path])):
            return  # this is still the original
        if status.st_mtime_ns == step.modified_ns and status.st_size <= step.size:  # a power cut may have shortened it
            replace_when_released(self._file(step.path), spare)
        else:
            self._note_changed(step.path)

    def _clear_for_copy(self, path: bytes) -> None:
        """Reverse a rewrite that has not ended, as far as `untake` does not.

        A half-written file cannot be told from one that was edited afterwards, so it is kept under another name.
        """
        file, spare = self._file(path), self._file(self._kept[path])
        if (kept := status_of(spare)) is None or (status := status_of(file)) is None:
            return
        if (status.st_size, status.st_mtime_ns) == (kept.st_size, kept.st_mtime_ns):
            spare.unlink()
        else:
            file.rename(other := next(free_names(file, "interrupted")))
            self._notes[path] = f"{display_path(path)} may have been half-written, and is kept as {other.name}"

    def _rename_back(self, step: Placed) -> None:
        file, source = self._file(step.path), self._file(step.spare)
        status, at_source = status_of(file), status_of(source)
        is_respelled = fold_name(str(file)) == fold_name(str(source))
        if status is None or (status.st_size, status.st_mtime_ns) != (step.size, step.modified_ns):
            if at_source is None:
                self._note_missing(step.spare, step.path)
        elif at_source and status.st_nlink > 1 and os.path.samestat(status, at_source) and not is_respelled:
            file.unlink()  # `rename_to_new` was interrupted while the file had both names
        else:
            source.parent.mkdir(parents=True, exist_ok=True)
            _rename(file, source)

    def _restore(self, step: Taken) -> None:
        file, spare = self._file(step.path), self._file(step.spare)
        if (kept := status_of(spare)) is None:
            return
        if (status := self._find(step.path)) is None:
            file.parent.mkdir(parents=True, exist_ok=True)
            replace_when_released(spare, file)
        elif step.is_replaced and kept.st_ino and os.path.samestat(kept, status):
            # `take` has linked the file, and nothing has replaced it yet.
            spare.unlink()

    def _truncate(self, addition: Appended) -> None:
        """Remove appended bytes, but only if the file ends with them and nothing else."""
        file, staged = self._file(addition.path), self._file(addition.spare)
        status = status_of(file)
        if status is None or not stat.S_ISREG(status.st_mode) or (added := status.st_size - addition.size) == 0:
            return
        is_ours = False
        with file.open("rb") as end:
            end.seek(addition.size)
            if added == addition.added and checksum_of(end) == addition.checksum:
                is_ours = True
                end.seek(addition.size)
                _stage_again(end, staged, added)
            elif 0 < added <= addition.added and staged.exists():
                end.seek(addition.size)
                with staged.open("rb") as intended:
                    is_ours = _is_part_of(end, intended)
        if is_ours:
            os.truncate(file, addition.size)
            self._set_attributes(addition.path, -1, addition.modified_ns)
        else:
            self._note_changed(addition.path)

    def _note_changed(self, path: bytes) -> None:
        self._notes[path] = f"{display_path(path)} was changed afterwards, and stays as it is"

    def _note_missing(self, path: bytes, moved_to: bytes) -> None:
        cause = f"it was moved to {display_path(moved_to)}, and then changed or removed"
        self._notes[path] = f"{display_path(path)} is not restored: {cause}"

    def _make_folder(self, path: bytes, mode: int) -> None:
        self._file(path).mkdir()
        self._set_attributes(path, mode | 0o700, 0)

    def _set_attributes(self, path: bytes, mode: int, modified_ns: int) -> None:
        file = self._file(path)
        with ignore_refusal():
            if mode >= 0 and (before := stat.S_IMODE(file.stat().st_mode)) & 0o777 != mode:
                file.chmod(before & ~0o777 | mode)
        with ignore_refusal():
            if modified_ns:
                os.utime(file, ns=(modified_ns, modified_ns))

    def _find(self, path: bytes) -> os.stat_result | None:
        """The status of a path. FUSE remembers other spellings of a name after it is gone, so a listing decides."""
        status = status_of(self._file(path))
        if status and self._spellings[fold_name(os.fsdecode(path))] > 1:
            file = self._file(path)
            return status if fold_name(file.name) in map(fold_name, os.listdir(file.parent)) else None
        return status

    def _file(self, path: bytes) -> Path:
        return locate(self._folder, path)


def _copy_whole(file: Path, copy: Path) -> None:
    """Copy a file durably, so that the copy has its name only when it is complete."""
    partial = copy.with_name(f"{copy.name}.part")
    try:
        shutil.copy2(file, partial)
        sync_paths([partial])
        partial.replace(copy)
    finally:
        partial.unlink(missing_ok=True)
    sync_paths([copy.parent])


def _overwrite(file: Path, staged: Path) -> None:
    """Give a file the content, mode and time of a staged one, which is then removed."""
    with staged.open("rb") as source, await_release(lambda: file.open("r+b"), file) as target:
        shutil.copyfileobj(source, target, 1 << 20)
        target.truncate()
    with ignore_refusal():
        shutil.copystat(staged, file)
    sync_paths([file])
    staged.unlink()


def _open_end(file: Path) -> BinaryIO:
    return await_release(lambda: file.open("ab"), file)


def _stage_again(tail: BinaryIO, staged: Path, size: int) -> None:
    """Save the appended bytes before they are cut off.

    A power cut can leave a truncated tail in place but partly zeroed, and then only a copy identifies it.
    """
    if (status := status_of(staged)) is None or status.st_size != size:
        with contextlib.suppress(OSError):  # an undo must also work on a full disk
            with staged.open("wb") as copy:
                shutil.copyfileobj(tail, copy, 1 << 20)
            sync_paths([staged, staged.parent])


def _is_part_of(found: BinaryIO, intended: BinaryIO) -> bool:
    """Whether the rest of a file is an interrupted copy of another. Blocks that a power cut has lost read as nulls."""
    while chunk := found.read(1 << 20):
        expected = intended.read(len(chunk))
        if chunk != expected and any(byte not in (0, right) for byte, right in itertools.zip_longest(chunk, expected)):
            return False
    return True


def _rename(source: Path, target: Path) -> None:
    """Rename a file without replacing another. The target may be the same file in another spelling."""
    if fold_name(str(source)) == fold_name(str(target)) and target.exists() and target.samefile(source):
        replace_when_released(source, target)
    else:
        rename_to_new(source, target)


def _rename_folder(source: Path, target: Path) -> None:
    """Give a folder a name that is free. Raises FileExistsError if it is not."""
    if not os.path.lexists(target):  # POSIX would replace an empty folder
        try:
            # Windows refuses while a scanner has any file below it open.
            await_release(lambda: source.rename(target), *(() if SYSTEM.can_remove_open_files else source.rglob("*")))
            return
        except OSError as reason:
            if reason.errno not in (errno.ENOTEMPTY, errno.ENOTDIR):
                raise
    raise FileExistsError(errno.EEXIST, f"{target.name} exists")


def free_names(file: Path, label: str) -> Iterator[Path]:
    """Unused names of the form `NAME.LABEL.EXT` beside a file."""
    labels = itertools.chain([label], (f"{label}-{count}" for count in itertools.count(2)))
    # The parts are shortened, so that a long name leaves room for the label.
    names = (file.with_name(f"{file.stem[:50]}.{text}{file.suffix[:10]}") for text in labels)
    return (name for name in names if not os.path.lexists(name))
