"""Writes, moves and deletes single files through a job's journal, so that `meshwit undo` can reverse that.

Renders and scripts change files this way. Unlike the attempts that a `Destination` applies, their changes need no
validation. Their jobs take a written file for done, so its content is always synced before it gets its name.
"""

import contextlib
import errno
import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from meshwit.system.disks.file_sync import sync_paths
from meshwit.system.file_copies import copy_mode
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.journal import FolderJournal, recover
from meshwit.workspace.commits.journal_folders import lock_path
from meshwit.workspace.commits.transactions import INHERITED_MODE, Placed, Taken, Transaction, TransactionSteps
from meshwit.workspace.folder_listing import staging_name


class UndoableFiles:
    """Changes files for one job, whose main output goes to `folder`. Paths are absolute. Methods raise OSError.

    Without a `job`, or if the user's home is not writable, the files are changed without a journal.
    """

    def __init__(self, folder: Path, job: str = "", title: str = "") -> None:
        self._folder, self._job, self._title = folder, job, title
        self._journal: FolderJournal | None = None
        self._threads, self._is_locked = threading.RLock(), False
        self._unpruned_bytes = 0

    @contextlib.contextmanager
    def locked(self) -> Iterator[FolderJournal | None]:
        """Keep this user's other jobs from changing the folder. Blocks may be nested."""
        with self._threads:
            # The lock file is not reentrant: a nested block would wait for its own process.
            if self._is_locked or (journal := self._open_journal()) is None:
                yield self._journal
                return
            with journal.locked():
                self._is_locked = True
                try:
                    yield journal
                finally:
                    self._is_locked = False
            if self._unpruned_bytes > undo.PRUNE_EVERY_BYTES:
                self._unpruned_bytes = 0
                undo.prune()

    @property
    def lacks_journal(self) -> bool:
        """Whether the latest change could not be recorded, although it belongs to a job."""
        return bool(self._job) and self._journal is None

    def settle(self) -> None:
        """Complete or reverse what an interrupted process has left, before deciding what remains to be done."""
        recover([lock_path(self._folder)])

    def write(
        self, files: Mapping[Path, Callable[[Path], object]], record: Callable[[], object] = lambda: None
    ) -> None:
        """Write all of these files and `record` that, or else none. Each function creates its file at a given path."""
        if not files:
            record()
            return
        files = {Path(os.path.realpath(path)): create for path, create in files.items()}  # links stay links
        with self.locked() as journal:
            spares = {path: path.with_name(journal.name_staged_file() if journal else staging_name()) for path in files}
            with self._changing(list(spares.values()), record) as transaction:
                for path, spare in spares.items():
                    files[path](spare)
                    copy_mode(path, spare)
                    self._plan_placing(transaction, spare, path, may_replace=True)
                sync_paths(spares.values())

    def place(self, staged: Path, target: Path, *, may_replace: bool = True) -> None:
        """Give its name to a new file that has been synced; this is a `rename` for `open_atomically`."""
        with self._changing([staged]) as transaction:
            self._plan_placing(transaction, staged, target, may_replace=may_replace)

    def move(self, source: Path, target: Path) -> None:
        """Rename a file within its disk. Raises FileExistsError if another one has that name."""
        with self._changing([]) as transaction:
            transaction.renamed.append(_describe(source, target))

    def delete(self, file: Path) -> None:
        """Delete a file, which is kept until the journal expires."""
        with self._changing([]) as transaction:
            if self._journal is None:
                file.unlink()
            else:
                self._plan_keeping(transaction, file, is_replaced=False)

    def make_folder(self, folder: Path) -> None:
        """Create a folder and its parents, unless they exist."""
        if not folder.is_dir():
            with self._changing([]) as transaction:
                missing = list(itertools.takewhile(lambda path: not path.is_dir(), (folder, *folder.parents)))
                if self._journal is None:  # without the lock, another process may create them too
                    folder.mkdir(parents=True, exist_ok=True)
                else:
                    transaction.made_folders += [(os.fsencode(path), INHERITED_MODE) for path in reversed(missing)]

    def note_unrecorded(self, file: Path) -> None:
        """Let `undo` report that the job changes a file in another way."""
        if journal := self._open_journal():
            journal.note_unrecorded(file)

    def _open_journal(self) -> FolderJournal | None:
        if self._job and (self._journal is None or not self._journal.path.exists()):
            self._folder.mkdir(parents=True, exist_ok=True)
            self._journal = None
            with contextlib.suppress(OSError):
                self._journal = FolderJournal.create(self._folder, self._job, self._title)
            undo.prune(only_if_due=True)
        return self._journal

    @contextlib.contextmanager
    def _changing(self, staged: list[Path], record: Callable[[], object] = lambda: None) -> Iterator[Transaction]:
        """Let the block fill a transaction, and perform it. The staged files are removed in any case."""
        with self.locked() as journal:
            transaction = Transaction(time.time_ns())
            if journal is not None:
                with journal.staging(list(map(os.fsencode, staged))):
                    yield transaction
                    journal.sync_ahead(transaction)
                    journal.commit(transaction, record)
                return
            try:
                yield transaction
                TransactionSteps(self._folder, transaction).place_without_keeping()
                record()
            finally:
                for file in staged:
                    file.unlink(missing_ok=True)

    def _plan_placing(self, transaction: Transaction, staged: Path, target: Path, *, may_replace: bool) -> None:
        if target.is_dir():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(target))
        if os.path.lexists(target):
            if not may_replace:
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(target))
            self._plan_keeping(transaction, target, is_replaced=True)
        transaction.placed.append(_describe(staged, target))

    def _plan_keeping(self, transaction: Transaction, file: Path, *, is_replaced: bool) -> None:
        kept = self._journal.name_kept_file(file.parent) if self._journal else b""
        status = file.lstat()
        transaction.taken.append(Taken.keeping(os.fsencode(file), kept, status, is_replaced=is_replaced))
        self._unpruned_bytes += status.st_size


def _describe(file: Path, target: Path) -> Placed:
    status = file.lstat()
    return Placed(os.fsencode(target), os.fsencode(file), status.st_size, status.st_mtime_ns)
