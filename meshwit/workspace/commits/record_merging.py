"""Merges the records of a file that a job changes again and again, so that only its original is kept for `undo`.

Otherwise a checkpoint would be kept once per epoch. At the size limit the oldest version would go first, which is the
only one that `undo` needs.

A journal only grows. So the merged record is appended, and the two that it stands for are marked as reversed. After
an interruption between those steps, `undo` restores the original all the same, since it begins with the last record.
"""

import os
import zlib
from pathlib import Path

from msgspec.structs import replace

from meshwit.system.disks.file_sync import sync_paths
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.journal_file import JournalRecord, Phase
from meshwit.workspace.commits.transactions import Appended, Transaction
from meshwit.workspace.paths import locate, status_of


class RecordMerger:
    """Follows one journal, to which other processes may write too."""

    def __init__(self, journal: Path) -> None:
        self._journal, self._offset = journal, 0
        self._latest: dict[bytes, list[int]] = {}
        """The offsets of the last two records of each path."""

    def merge(self, path: bytes) -> None:
        """Merge the last two records of a path, unless anyone else has changed it between them. Raises OSError."""
        journal = FolderJournal.open(self._journal)
        with journal.locked():
            self._catch_up(journal)
            found = (next(journal.file.read(offset), None) for offset in self._latest.get(path, ()))
            records = [record for record in found if record and _changes_only(record, path)]
            if len(records) < 2:
                return
            first, second = (record.transaction for record in records)
            if (merged := _combine(first, second, locate(journal.folder, path))) is None:
                return
            journal.file.append(merged, Phase.DONE)
            # The merged record must be durable first, or a power cut could leave no record that restores the original.
            sync_paths([journal.file.path])
            for record in reversed(records):
                journal.file.set_phase(record.offset, Phase.REVERSED)
            for step in second.taken:
                os.unlink(step.spare)

    def _catch_up(self, journal: FolderJournal) -> None:
        if journal.file.size < self._offset:  # it has expired, and begun anew
            self._offset, self._latest = 0, {}
        for record in journal.file.read(self._offset, [Phase.DONE]):
            for path in set(record.transaction.list_changed()):
                self._latest[path] = [*self._latest.get(path, [])[-1:], record.offset]
            self._offset = record.end


def _changes_only(record: JournalRecord, path: bytes) -> bool:
    """Return whether a record is in effect, and does nothing but write, extend or delete one file."""
    whole = record.transaction
    plain = Transaction(whole.at_ns, taken=whole.taken, placed=whole.placed, appended=whole.appended)
    return record.phase is Phase.DONE and whole == plain and set(whole.list_changed()) == {path}


def _combine(first: Transaction, second: Transaction, file: Path) -> Transaction | None:
    """Return one transaction with the effect of two, or None if the second did not find what the first left."""
    if second.appended:
        return _extend(first, second.appended[0], file, second.at_ns)
    if not (first.placed and second.taken and (kept := status_of(second.taken[0].spare))):
        return None
    if (kept.st_size, kept.st_mtime_ns) != (first.placed[0].size, first.placed[0].modified_ns):
        return None
    placed = [replace(step, checksum=None) for step in second.placed]  # it has been synced
    return Transaction(second.at_ns, taken=first.taken, placed=placed)


def _extend(first: Transaction, addition: Appended, file: Path, at_ns: int) -> Transaction | None:
    if (now := status_of(file)) is None or now.st_size != addition.size + addition.added:
        return None
    if first.placed and (first.placed[0].size, first.placed[0].modified_ns) == (addition.size, addition.modified_ns):
        placed = replace(first.placed[0], size=now.st_size, modified_ns=now.st_mtime_ns, checksum=None)
        return Transaction(at_ns, taken=first.taken, placed=[placed])
    if not first.appended or (earlier := first.appended[0]).size + earlier.added != addition.size:
        return None
    checksum = earlier.checksum
    with file.open("rb") as tail:
        tail.seek(addition.size)
        while chunk := tail.read(1 << 20):
            checksum = zlib.crc32(chunk, checksum)
    return Transaction(at_ns, appended=[replace(earlier, added=earlier.added + addition.added, checksum=checksum)])
