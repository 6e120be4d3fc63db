"""Records every transaction before it happens, so that it can be reversed after a kill or a power cut, or undone later.

A job has one journal for each folder. One process at a time changes a folder: it locks that folder's lock file, and
notes there which record is unfinished. The next process to get the lock settles that record first.

A power cut also loses recent writes, such as this note. We rely on `fsync`, and on a disk keeping the order of its
changes to names, as journalling file systems do. There are two kinds of transaction:

- One that **changes existing files** waits for the disk. Its staged files, its record and all earlier transactions are
  durable before it touches anything, and its steps are durable before its phase says so. The same holds for a reversal.
- One that **only adds files** puts nothing at risk, so its contents are synced later, with its `SyncGroup`. If that
  never happens, recovery compares the files with the checksums in the record, and reverses it if one is damaged.
"""

import contextlib
import errno
import hashlib
import os
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from meshwit.files.atomic_write import open_atomically
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.disks.mount_points import find_mount_point, is_mounted
from meshwit.system.file_copies import copy_mode
from meshwit.system.file_replacement import remove_file
from meshwit.workspace.commits.journal_file import UNFINISHED_PHASES, JournalFile, JournalRecord, Phase
from meshwit.workspace.commits.journal_folders import hold_lock, journal_lock_path, journal_path, list_undo_folders
from meshwit.workspace.commits.sync_groups import GroupMarker, SyncGroup, list_markers
from meshwit.workspace.commits.transaction_checks import has_begun_placing, is_in_effect, select_lost
from meshwit.workspace.commits.transactions import Transaction, TransactionSteps
from meshwit.workspace.folder_listing import KEPT_FOLDER
from meshwit.workspace.paths import locate, locate_quickly, remove_tree, status_of

FORMAT: Final = 1
SYNCED_ADDITIONS_MAX: Final = 10
"""In each group, this many transactions that only add files wait for their record. A power cut can leave the files of
further ones incomplete and unrecorded, as it can without meshwit. A higher number slows down very short runs."""
_OTHER_KEPT: Final = "other-kept"
_IN_PLACE: Final = "in-place"
_UNRECORDED: Final = "unrecorded"
_PARTIAL: Final = "partial"
_SAVED: Final = "saved"
_UNDONE: Final = "undone"
_LOGGED: Final = "logged"


class JournalHeader(msgspec.Struct, frozen=True):
    """What a journal belongs to. `kept` is the folder for replaced and deleted files, on the same disk as `folder`."""

    job: str
    title: str
    folder: bytes
    kept: bytes
    format: int = FORMAT
    mount_point: bytes = b""


class _Unfinished(msgspec.Struct, frozen=True):
    """The content of a lock file. `staged` files are removed at the end, or kept if this is an undo."""

    journal: bytes
    offset: int
    staged: list[bytes]
    is_undo: bool = False


def list_journals() -> list[FolderJournal]:
    """Return this user's journals, except those of newer formats."""
    found = []
    for undo_folder in list_undo_folders():
        for header in undo_folder.glob("*/job"):
            with contextlib.suppress(OSError, ValueError):
                found.append(FolderJournal.open(header.parent))
    return found


def recover(paths: Sequence[Path] | None = None) -> None:
    """Settle what kills and power cuts have left unfinished, for these lock files or in all journals.

    What fails here is tried again, and reported, before the next change to that folder.
    """
    journals = list_journals() if paths is None else []
    for path in paths or {journal.lock_path for journal in journals}:
        with contextlib.suppress(OSError, ValueError):
            has_note = (status := status_of(path)) is not None and status.st_size
            if has_note or list_markers(path.parent.parent, path.stem):
                with hold_lock(path) as lock:
                    _settle_folder(path, lock)
    for journal in journals:
        with contextlib.suppress(OSError, ValueError):
            journal.settle_unmarked()


def note_job_log(journal: Path) -> None:
    """Note in a journal, if it exists, that a file of the user lists the job's runs as done."""
    with contextlib.suppress(OSError):
        (journal / _LOGGED).touch()


class FolderJournal:
    """The journal of one job and folder. Methods raise OSError.

    Attributes:
        path: the folder that holds it.
    """

    def __init__(self, path: Path, header: JournalHeader) -> None:
        self.path, self.header = path, header
        self.folder, self.kept = Path(os.fsdecode(header.folder)), Path(os.fsdecode(header.kept))
        self.file, self.lock_path = JournalFile(path / "journal"), journal_lock_path(path)
        self._staging_prefix = f".{hashlib.sha256(os.fsencode(path.name)).hexdigest()[:16]}"
        self._saved = path / f"{_SAVED}-{uuid.uuid4().hex[:8]}"
        """Each process has a list of its own, so that none removes that of another, or of a killed one."""
        self._lock: BinaryIO | None = None
        self._group: SyncGroup | None = None
        self._synced_before = 0
        self._is_settled = False
        self._kept_for: dict[Path, Path] = {}

    @classmethod
    def open(cls, path: Path) -> FolderJournal:
        """Return an existing journal; see `has_header`. Raises ValueError if it has a newer format."""
        try:
            header = msgspec.msgpack.decode((path / "job").read_bytes(), type=JournalHeader)
        except msgspec.MsgspecError, UnicodeDecodeError:
            header = JournalHeader(path.stem, "", b"", os.fsencode(path / "kept"))
        if header.format > FORMAT:
            raise ValueError(f"{path} was written by a later version of meshwit")
        return cls(path, header)

    @classmethod
    def create(cls, folder: Path, job: str, title: str, path: Path | None = None) -> FolderJournal:
        """Return the journal for a job's changes to a folder, which several processes may share.

        Args:
            path: an existing journal whose header is to be restored.
        """
        path = path or journal_path(folder, job)
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        path.mkdir(exist_ok=True)
        # Files are kept by renaming them, which works only within one disk.
        kept = path / "kept" if _is_same_disk(path, folder) else folder / KEPT_FOLDER / path.name
        header = JournalHeader(job, title, os.fsencode(folder), os.fsencode(kept), mount_point=find_mount_point(folder))
        journal = cls(path, header)
        if not ((path / "job").exists() and cls.open(path).has_header):
            journal.file.path.touch()
            with open_atomically(path / "job", durable=True) as file:
                file.write(msgspec.msgpack.encode(header))
            sync_paths([path, path.parent])
        return journal

    @property
    def has_header(self) -> bool:
        """Whether the header is intact. If not, the folder is unknown, and only the job's id is left."""
        return bool(self.header.folder)

    @property
    def has_folder(self) -> bool:
        """Whether the folder and its drive are present. If not, all files would seem deleted, so nothing is settled."""
        return self.has_header and is_mounted(self.header.mount_point) and self.folder.is_dir()

    @property
    def has_job_log(self) -> bool:
        """See `note_job_log`."""
        return (self.path / _LOGGED).exists()

    @property
    def is_incomplete(self) -> bool:
        """Whether some of the job's tasks may have worked in the folder itself."""
        return (self.path / _IN_PLACE).exists()

    def mark_incomplete(self) -> None:
        """See `is_incomplete`."""
        with contextlib.suppress(OSError):
            (self.path / _IN_PLACE).touch()

    @property
    def is_partial(self) -> bool:
        """Whether runs in place may have changed files that they do not name, without that being noticed."""
        return (self.path / _PARTIAL).exists()

    def mark_partial(self) -> None:
        """See `is_partial`."""
        with contextlib.suppress(OSError):
            (self.path / _PARTIAL).touch()

    @property
    def is_empty(self) -> bool:
        """Whether `undo` would have nothing to reverse, and nothing to report."""
        return not self.file.size and {*os.listdir(self.path)} <= {"job", "journal", "kept", _OTHER_KEPT}

    @property
    def is_undone(self) -> bool:
        """Whether an undo has reversed any of the job's transactions."""
        return (self.path / _UNDONE).exists()

    def mark_undone(self) -> None:
        """See `is_undone`."""
        with contextlib.suppress(OSError):
            (self.path / _UNDONE).touch()

    def note_unrecorded(self, file: Path) -> None:
        """Note a file that the job changes without a transaction."""
        with contextlib.suppress(OSError):
            self._add_to_list(_UNRECORDED, file)

    def list_unrecorded(self) -> list[Path]:
        """See `note_unrecorded`."""
        return self._read_list(_UNRECORDED)

    def begin_saving(self) -> None:
        """Note that runs in place begin, whose changes are recorded only afterwards."""
        self._saved.touch()

    def note_saved(self, file: Path, spare: Path) -> None:
        """Note the copy of a file that such a run may change, in case the job is killed."""
        with self._saved.open("ab") as listed:
            listed.write(b"%s\0%s\0" % (os.fsencode(file), os.fsencode(spare)))

    def end_saving(self) -> None:
        """Note that all those runs are recorded."""
        with contextlib.suppress(OSError):
            self._saved.unlink()

    def list_saved(self) -> list[tuple[Path, Path]] | None:
        """Return each file and its copy; None unless runs in place were interrupted, or are still working."""
        found = []
        for listed in self.path.glob(f"{_SAVED}*"):
            with contextlib.suppress(FileNotFoundError):
                found.append([Path(os.fsdecode(path)) for path in listed.read_bytes().split(b"\0")[:-1] if path])
        return [pair for paths in found for pair in zip(paths[::2], paths[1::2], strict=False)] if found else None

    def _add_to_list(self, name: str, path: Path) -> None:
        with (self.path / name).open("ab") as file:
            file.write(os.fsencode(path) + b"\0")

    def _read_list(self, name: str) -> list[Path]:
        try:
            paths = (self.path / name).read_bytes().split(b"\0")[:-1]
        except FileNotFoundError:
            return []
        # A power cut can leave null bytes here, and an empty path would be the current folder.
        return [Path(os.fsdecode(path)) for path in dict.fromkeys(paths) if path]

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from changing the folder, after settling what an interrupted one left."""
        with hold_lock(self.lock_path) as self._lock:
            _settle_folder(self.lock_path, self._lock)
            yield

    # --- kept files --------------------------------------------------------------------------------------------------

    def list_kept_folders(self) -> list[Path]:
        """Where files are kept: one folder for each disk on which the job has replaced or deleted any."""
        return [self.kept, *self._read_list(_OTHER_KEPT)]

    def name_kept_file(self, folder: Path) -> bytes:
        """A new name under which a file of this folder can be kept. Names sort by age."""
        if (kept := self._kept_for.get(folder)) is None:
            kept = self._kept_for[folder] = self._choose_kept_folder(folder)
        if not kept.is_dir():
            with contextlib.suppress(FileExistsError):
                kept.parent.mkdir(parents=True)
                copy_mode(kept.parents[1], kept.parent)  # in a group's folder, colleagues keep their files there too
            kept.mkdir(0o700, exist_ok=True)
            sync_paths([kept.parent, self.path / _OTHER_KEPT])
        return os.fsencode(kept / f"{time.time_ns():020}-{uuid.uuid4().hex[:8]}")

    def _choose_kept_folder(self, folder: Path) -> Path:
        for kept in self.list_kept_folders():
            existing = kept.parent if kept.parent.is_dir() else kept.parents[1]
            if os.access(existing, os.W_OK) and _is_same_disk(existing, folder):
                return kept
        kept = self.path / "kept" if _is_same_disk(self.path, folder) else folder / KEPT_FOLDER / self.path.name
        self._add_to_list(_OTHER_KEPT, kept)
        return kept

    def remove_empty_folders(self) -> None:
        """Leave no trace in the job's folder if nothing is kept there."""
        for kept in self.list_kept_folders():
            for folder in (kept, kept.parent) if kept.parent.name == KEPT_FOLDER else ():
                with contextlib.suppress(OSError):
                    folder.rmdir()

    # --- transactions ------------------------------------------------------------------------------------------------

    def name_staged_file(self) -> str:
        """Return a new name for `staging`. Recovery deletes files of such names, so never give one to a moved file."""
        return f"{self._staging_prefix}{os.urandom(8).hex()}.part"

    @contextlib.contextmanager
    def staging(self, staged: list[bytes]) -> Iterator[None]:
        """Within `locked`: let the block create these files and `commit`. They are removed in any case."""
        with self._unfinished(self.file.size, staged):
            yield

    def sync_ahead(self, transaction: Transaction, *, always: bool = False) -> None:
        """Within `staging`: make durable what a transaction needs before its `commit`. Large files take seconds.

        Args:
            always: sync the staged files even if it only adds them.
        """
        staged = (locate(self.folder, name) for name in transaction.list_unsynced())
        if not transaction.only_adds:
            # Earlier additions may be the copies of what it deletes, and another process may have made them.
            markers = list_markers(self.path.parent, self.lock_path.stem, with_own=True)
            first = min((marker.offset for marker in markers if marker.journal == self.path), default=0)
            earlier = self._list_touched(self._read_additions(max(first, self._synced_before)))
            sync_paths([*staged, *earlier])
            self._synced_before = self.file.size
        elif always:
            sync_paths(staged)

    def commit(self, transaction: Transaction, record: Callable[[], object]) -> list[str]:
        """After `sync_ahead`: perform a transaction, and `record` it. An exception reverses both. Returns notes."""
        assert self._group is not None
        steps = TransactionSteps(self.folder, transaction)
        offset = self.file.append(transaction, Phase.TAKING if transaction.needs_phases else Phase.PLACING)
        if IS_DEBUGGING:
            log_debug("%s commits at %d: %s", self.path.name, offset, transaction)
        self._group.additions += transaction.only_adds
        if not transaction.only_adds or self._group.additions <= SYNCED_ADDITIONS_MAX:
            self.file.sync()
        # From here on the folder changes. If a step raises, `staging` finds the unfinished record and reverses it.
        steps.take()
        if transaction.needs_phases:
            self._advance(offset, transaction, Phase.PLACING)
        steps.place()
        # This precedes the last phase, so that an interruption reverses the task's record together with its files.
        record()
        self._advance(offset, transaction, Phase.DONE)
        self._is_settled = transaction.only_adds  # all that was staged has its name, so nothing is left to settle
        return list(steps.notes.values())

    def record_done(self, transaction: Transaction) -> None:
        """Within `locked`: record what a run in place has done. The files that it keeps must be durable."""
        self.sync_ahead(transaction)
        offset = self.file.size
        try:
            self.file.append(transaction, Phase.DONE)
        except OSError:
            self.file.truncate(offset)
            raise
        if not transaction.only_adds:
            self.file.sync()

    def undo(self, record: JournalRecord) -> dict[bytes, str]:
        """Within `locked`: reverse a transaction. The files that it created are kept too. Returns notes."""
        # The record is merely marked as unfinished. Leaving the block reverses it, as recovery would after a kill.
        with self._unfinished(record.offset, record.transaction.list_staged(), is_undo=True) as notes:
            self._advance(record.offset, record.transaction, Phase.PLACING)
        return notes

    def restore_leftovers(self, transaction: Transaction) -> dict[bytes, str]:
        """Within `locked`: try again with the part of a reversed transaction that was obstructed. Returns notes."""
        steps = TransactionSteps(self.folder, transaction)
        with self._unfinished(self.file.size, transaction.list_staged(), is_undo=True):
            steps.unplace()
            steps.untake()
        return steps.notes

    @contextlib.contextmanager
    def _unfinished(self, offset: int, staged: list[bytes], *, is_undo: bool = False) -> Iterator[dict[bytes, str]]:
        """Note a record in the lock file during a block, and settle it afterwards.

        An exception, an undo and the recovery after a kill thus share one way of reversing a record.
        """
        assert self._lock is not None
        notes: dict[bytes, str] = {}
        self._is_settled = False
        data = msgspec.msgpack.encode(_Unfinished(os.fsencode(self.path), offset, staged, is_undo))
        with self._join_group(offset, is_undo=is_undo) as group:
            try:
                group.note_staged(staged, durable=group.additions < SYNCED_ADDITIONS_MAX)
                self._lock.seek(0)
                # The file is unbuffered, so a full disk can show as a short write.
                if self._lock.write(data) != len(data):
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                yield notes
            finally:
                if not self._is_settled:
                    notes |= self._settle_noted(_Unfinished(b"", offset, staged, is_undo))
                self._lock.truncate(0)

    def _advance(self, offset: int, transaction: Transaction, phase: Phase) -> None:
        """Set a phase. If existing files are at stake, it reaches the disk between the steps before and after."""
        if transaction.only_adds:
            self.file.set_phase(offset, phase)
            return
        names = *transaction.list_touched(), *transaction.list_record_files()
        sync_paths(locate(self.folder, name) for name in names)
        self.file.set_phase(offset, phase)
        if not (phase is Phase.DONE and transaction.is_evident):  # recovery would see that it is done
            self.file.sync()

    # --- groups ------------------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _join_group(self, offset: int, *, is_undo: bool) -> Iterator[SyncGroup]:
        """Yield an open group, which its timer cannot close during the block."""
        while True:
            if (group := self._group) is not None and group.is_undo == is_undo:
                with group.in_use:
                    if group.is_open:
                        yield group
                        return
            if is_undo:
                self._group = SyncGroup(self.path, None, partial(sync_paths, [self.folder, self.file.path]))
            else:
                self._group = SyncGroup(self.path, offset, partial(self._sync_group, offset))

    def _sync_group(self, offset: int) -> None:
        """Make a group durable. This runs on the group's thread, while further transactions are made."""
        additions = self._read_additions(offset)
        sync_paths([self.file.path, *self._list_touched(additions)])
        if logs := {name for record in additions for name in record.transaction.list_record_files()}:
            # A job log also has lines of the next group by now. Recovery can only remove those whose records it finds.
            with hold_lock(self.lock_path):
                sync_paths([self.file.path, *(locate(self.folder, name) for name in logs)])

    def _read_additions(self, offset: int) -> list[JournalRecord]:
        """Return the records from an offset on that no later transaction has made durable."""
        additions: list[JournalRecord] = []
        for record in self.file.read(offset):
            if not record.transaction.only_adds:
                # Its `sync_ahead` has covered all earlier additions.
                additions.clear()
            elif record.phase is not Phase.REVERSED:
                additions.append(record)
        return additions

    def _list_touched(self, records: Iterable[JournalRecord]) -> list[bytes]:
        names = dict.fromkeys(name for record in records for name in record.transaction.list_touched())
        return [locate_quickly(self.header.folder, name) for name in names]

    # --- recovery ----------------------------------------------------------------------------------------------------

    def settle_unmarked(self) -> None:
        """Reverse the unfinished records that neither a note nor a marker names, in a journal without markers."""
        if not (any(self.file.read(phases=UNFINISHED_PHASES)) and self.has_folder):
            return
        with self.locked():
            for record in reversed(list(self.file.read(phases=UNFINISHED_PHASES))):
                # As in an undo, the job log stays: other jobs may have written to it since.
                with self._unfinished(record.offset, record.transaction.list_staged(), is_undo=True):
                    if has_begun_placing(self.folder, record.transaction):  # such a journal did not sync its phases
                        self._advance(record.offset, record.transaction, Phase.PLACING)

    def _settle_noted(self, unfinished: _Unfinished) -> dict[bytes, str]:
        """Reverse the record unless it is done, and remove the staged files."""
        notes, staged = {}, unfinished.staged
        if (record := next(self.file.read(unfinished.offset), None)) is None:
            self.file.truncate(unfinished.offset)
        elif record.phase in UNFINISHED_PHASES:
            notes = self._reverse(record, is_undo=unfinished.is_undo)
        if record is not None and record.phase is not Phase.DONE:  # the files of staged folders were not noted
            staged = list(dict.fromkeys((*staged, *record.transaction.list_staged())))
        self._remove_staged(staged, keeps=unfinished.is_undo)
        if record is None or record.phase is not Phase.DONE:
            self.remove_empty_folders()
        return notes

    def _settle_groups(self, markers: Sequence[GroupMarker]) -> None:
        """Leave each transaction of abandoned groups whole and durable, or reversed."""
        is_undo = any(marker.is_undo for marker in markers)
        offset = min(marker.offset for marker in markers)
        records = list(self.file.read(offset))
        additions = [] if is_undo else self._read_additions(offset)
        lost = {record.offset for record in select_lost(self.folder, additions)}
        for record in reversed(records):
            is_lost, transaction = record.offset in lost, record.transaction
            if record.phase not in UNFINISHED_PHASES and not is_lost:
                continue
            if not (is_lost or is_undo) and record.phase is Phase.PLACING and is_in_effect(self.folder, transaction):
                self._advance(record.offset, transaction, Phase.DONE)  # its job may already count on it
            else:
                self._reverse(record, is_undo=is_undo)
                self._remove_staged(transaction.list_staged(), keeps=is_undo or record.phase is Phase.DONE)
        if not is_undo:
            self.file.truncate(records[-1].end if records else offset)
        for name in {name for marker in markers for name in marker.list_staging_folders()}:
            for file in (locate(self.folder, name)).glob(f"{self._staging_prefix}*.part"):
                _remove_spare(file)
        self.remove_empty_folders()
        sync_paths([*self._list_touched(additions), self.file.path])

    def _reverse(self, record: JournalRecord, *, is_undo: bool) -> dict[bytes, str]:
        offset, _, phase, transaction = record
        if IS_DEBUGGING:
            log_debug("%s reverses the record at %d, in the phase %s", self.path.name, offset, phase.name)
        steps = TransactionSteps(self.folder, transaction)
        if phase is not Phase.TAKING:
            if not is_undo:
                steps.unrecord()
            steps.unplace()
            # Once originals are back under their names, a repeated `unplace` could mistake them for results.
            self._advance(offset, transaction, Phase.TAKING)
        steps.untake()
        self._advance(offset, transaction, Phase.REVERSED)
        return steps.notes

    def _remove_staged(self, staged: Iterable[bytes], *, keeps: bool) -> None:
        folder = os.fsencode(self.folder)
        for name in staged:
            if os.path.lexists(locate_quickly(folder, name)):  # few are left
                file = locate(self.folder, name)
                if keeps:
                    with contextlib.suppress(OSError):
                        file.rename(os.fsdecode(self.name_kept_file(file.parent)))
                _remove_spare(file)


def _remove_spare(spare: Path) -> None:
    """Remove a staged file or folder, if it is there."""
    if spare.is_dir() and not spare.is_symlink():
        remove_tree(spare)
    else:
        remove_file(spare)


def _settle_folder(path: Path, lock: BinaryIO) -> None:
    """Complete or reverse what interrupted processes have left in a folder, whose lock is held.

    Markers come first, since after a power cut the note may be an outdated one.
    """
    abandoned: dict[Path, list[GroupMarker]] = {}
    for marker in filter(GroupMarker.is_abandoned, list_markers(path.parent.parent, path.stem)):
        abandoned.setdefault(marker.journal, []).append(marker)
    for journal_folder, markers in abandoned.items():
        if (journal := _open_if_kept(journal_folder)) is not None:
            if not journal.has_folder:
                continue
            journal._settle_groups(markers)
        for marker in markers:
            remove_file(marker.path)
    lock.seek(0)
    if not (data := lock.read()):
        return
    with contextlib.suppress(msgspec.MsgspecError):  # the note itself was cut short, so nothing has happened yet
        unfinished = msgspec.msgpack.decode(data, type=_Unfinished)
        if (journal := _open_if_kept(Path(os.fsdecode(unfinished.journal)))) is not None:
            if not journal.has_folder:
                return
            journal._settle_noted(unfinished)
    lock.truncate(0)


def _open_if_kept(path: Path) -> FolderJournal | None:
    try:
        return FolderJournal.open(path)
    except FileNotFoundError:
        return None


def _is_same_disk(one: Path, other: Path) -> bool:
    """Whether files can be renamed between two folders. Two mounts of one disk have the same device number."""
    try:
        # Linux compares the mounts before it looks for the file, so the test needs no file.
        os.rename(one / uuid.uuid4().hex, other / uuid.uuid4().hex)
    except OSError as reason:
        if reason.errno == errno.EXDEV:
            return False
    return one.stat().st_dev == other.stat().st_dev
