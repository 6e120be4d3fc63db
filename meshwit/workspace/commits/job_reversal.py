"""Reverses all transactions of a job, and accounts for every change that stays."""

import heapq
import os
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from meshwit.files.overwrite_protection import FileStore
from meshwit.workspace.commits.call_reversal import CallReversal
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.journal_file import JournalRecord, Phase
from meshwit.workspace.commits.sync_groups import sync_all_groups
from meshwit.workspace.commits.transactions import Transaction
from meshwit.workspace.paths import display_path, locate, status_of


class UndoReport(NamedTuple):
    """What an undo did, in numbers of files. It is complete unless `missing` describes changes that stay."""

    restored: int
    removed: int
    missing: list[str]
    hints: list[str]


class _Step(NamedTuple):
    """A part of an undo. `reverse` returns False if the earlier changes must stay."""

    at_ns: int
    reverse: Callable[[], bool]


def undo_job(journals: Sequence[FolderJournal], *, dry_run: bool = False) -> UndoReport:
    """Reverse the transactions in the journals of one job, the last one first. Raises OSError."""
    reversal = _Reversal(dry_run=dry_run)
    histories = list(map(reversal.plan, journals))
    # Each journal keeps its own order, even if the clock was set back meanwhile.
    for step in reversed(list(heapq.merge(*histories, key=lambda step: step.at_ns))):
        if not step.reverse():
            break
    sync_all_groups()
    hints = reversal.hints
    if not (reversal.restored or reversal.removed or reversal.missing or hints):
        hints.append("no change of the job is left to reverse")
    elif any(journal.has_job_log for journal in journals):
        hints.append("a job log or result table is not changed: delete any that lists these runs before --resume")
    return UndoReport(len(reversal.restored), len(reversal.removed), list(dict.fromkeys(reversal.missing)), hints)


def describe_obstacle(journal: FolderJournal) -> str:
    """Return why nothing in a journal can be reversed now, and what to do; empty if there is no such reason."""
    if not journal.has_header:
        return f"the journal {journal.path} is damaged; to repair it, run this command in the job's folder"
    if not journal.has_folder:
        return f"the job's folder {journal.folder} is not there; connect its disk, or move it back"
    return ""


class _Reversal:
    """Collects the files that are restored or removed, by their full paths."""

    def __init__(self, *, dry_run: bool) -> None:
        self.restored: set[bytes] = set()
        self.removed: set[bytes] = set()
        self.missing: list[str] = []
        self.hints: list[str] = []
        self._dry_run = dry_run
        self._calls: dict[FolderJournal, CallReversal] = {}

    def plan(self, journal: FolderJournal) -> list[_Step]:
        """Return the steps for a journal's transactions and for the calls on this device, the oldest first."""
        records = self._read(journal)
        if describe_obstacle(journal):
            return []
        calls = self._calls[journal] = CallReversal(journal, records)
        if calls.loss:
            self.missing.append(f"{calls.loss}, and an output may be all that is left of it, so the job's changes stay")
            return [_Step(time.time_ns(), lambda: False)]
        steps, groups = [], calls.list_groups()
        for record in (*records, None):
            while groups and (record is None or groups[0][0] <= record.offset):
                paths = groups.pop(0)[1]
                steps.append(_Step(calls.find_time(paths), partial(self._reverse_calls, journal, paths)))
            if record is not None:
                steps.append(_Step(record.transaction.at_ns, partial(self._reverse, journal, record.offset)))
        self.missing += calls.missing
        self.hints += calls.hints
        return steps

    def _reverse_calls(self, journal: FolderJournal, paths: list[bytes]) -> bool:
        calls = self._calls[journal]
        with journal.locked():
            transaction, offset = calls.record(paths, dry_run=self._dry_run)
        self.missing += calls.missing
        if self._dry_run:
            self._count(journal, transaction, {}, set())
        return self._dry_run or not transaction.list_changed() or self._reverse(journal, offset)

    def _read(self, journal: FolderJournal) -> list[JournalRecord]:
        """Return the records of a journal, and note the changes that it does not cover."""
        if obstacle := describe_obstacle(journal):
            self.missing.append(obstacle)
            return []
        journal.settle_unmarked()
        with journal.locked():
            records = list(journal.file.read())
            if journal.file.size > (records[-1].end if records else 0):
                damage = f"the end of {journal.file.path} is damaged, so the job's last changes stay"
                self.missing.append(f"{damage}; any files that they replaced are in {journal.kept}")
        if journal.is_incomplete:
            self.missing.append("some changes of tasks that worked in place on this device are not recorded, and stay")
        saved = journal.list_saved()
        if journal.is_partial or saved is not None:
            which = "unfinished runs in place" if saved is not None else "programs to files that they do not name"
            self.missing.append(f"any changes of {which} are not recorded, and stay")
        recorded = {step.spare for record in records for step in record.transaction.taken}
        for file, spare in saved or ():
            if os.fsencode(spare) not in recorded and _describe_version(spare) not in (None, _describe_version(file)):
                self.missing.append(f"{file} was written in place; its earlier version is {spare}")
        self.missing += [f"{file} was written in place, and stays as it is" for file in journal.list_unrecorded()]
        return records

    def _reverse(self, journal: FolderJournal, offset: int) -> bool:
        """Reverse one transaction. Returns False if the earlier ones must stay."""
        with journal.locked():
            if (record := next(journal.file.read(offset), None)) is None:  # read again, as another undo may be running
                self.missing.append(f"the journal {journal.path} was deleted meanwhile")
                return False
            transaction, obstructed = record.transaction, journal.path / f"obstructed-{offset}"
            changed = () if transaction.is_in_place else transaction.list_changed()
            superseded = {path for path in changed if self._calls[journal].supersedes(path, offset)}
            if record.phase is Phase.REVERSED:
                # The user may have cleared what was in the way of an earlier undo.
                paths = obstructed.read_bytes().split(b"\0") if obstructed.exists() else []
                transaction = _select_leftovers(transaction, set(paths), superseded)
                if transaction == Transaction(transaction.at_ns):
                    return True
            elif loss := _describe_lost_original(transaction):
                # An output of this or an earlier step may be all that is left of it, as after a copy and a deletion.
                self.missing.append(f"{loss}, so this and all earlier changes stay")
                return False
            left = {}
            placed = (step.path for step in transaction.placed)
            absent = {path for path in placed if not os.path.lexists(locate(journal.folder, path))}
            if not self._dry_run:
                journal.mark_undone()
                left = (
                    journal.restore_leftovers(transaction) if record.phase is Phase.REVERSED else journal.undo(record)
                )
                if left := {path: note for path, note in left.items() if path not in superseded}:
                    obstructed.write_bytes(b"\0".join(left))
                else:
                    obstructed.unlink(missing_ok=True)
            self._count(journal, transaction, left, absent)
        return True

    def _count(
        self, journal: FolderJournal, transaction: Transaction, left: dict[bytes, str], absent: set[bytes]
    ) -> None:
        def complete(paths: set[bytes]) -> set[bytes]:
            return {os.path.join(journal.header.folder, path) for path in paths - transaction.tool_state}

        staged, targets = set(transaction.list_staged()), {step.path for step in transaction.placed}
        targets.update(path for path, _ in transaction.made_folders)
        existed = {step.path for step in transaction.taken} | {step.path for step in transaction.appended}
        existed.update(step.spare for step in transaction.renamed)
        existed.update(step.path for step in transaction.attributes if step.path not in targets)
        new = {step.path for step in transaction.placed if step.spare in staged} - existed
        for path, note in left.items():
            # Nothing is left of a file that the job has only created, once another job's result has taken its place.
            if path in new and any(FileStore().list_exported([file := locate(journal.folder, path)])):
                self.hints.append(f"{file} is the result of another job by now, and stays")
            else:
                self.missing.append(note)
        # A file that the job has created and later replaced counts only as removed.
        self.restored -= complete(new)
        self.restored |= complete(existed - left.keys())
        self.removed |= complete(new - left.keys() - absent)


def _describe_version(file: Path) -> tuple[int, int] | None:
    return (status.st_size, status.st_mtime_ns) if (status := status_of(file)) else None


def _describe_lost_original(transaction: Transaction) -> str:
    """Return why a file that a transaction has kept cannot be restored, or an empty string.

    Kept files expire. Those in the job's folder can also be changed, by a command such as `find -exec`.
    """
    if transaction.lost:
        return f"{display_path(transaction.lost)} was not saved"
    for step in transaction.taken:
        if step.is_moved or step.path in transaction.tool_state:
            continue
        if (status := status_of(step.spare)) is None:
            return f"{display_path(step.path)} is no longer kept"
        if step.version not in (None, (status.st_size, status.st_mtime_ns)):
            return f"{display_path(step.path)} was changed while it was kept as {display_path(step.spare)}"
    return ""


def _select_leftovers(transaction: Transaction, obstructed: set[bytes], superseded: set[bytes]) -> Transaction:
    """Return the steps that an earlier reversal could not take: for these paths, and for files that are still kept."""
    of_data = (step for step in transaction.taken if step.path not in transaction.tool_state | superseded)
    taken = [step for step in of_data if step.path in obstructed or os.path.lexists(step.spare)]
    paths, spares = obstructed | {step.path for step in taken}, {step.spare for step in taken}
    staged = set(transaction.list_staged())
    placed = [
        step for step in transaction.placed if step.spare in spares or (step.spare in staged and step.path in paths)
    ]
    return Transaction(
        transaction.at_ns,
        taken=taken,
        placed=placed,
        appended=[step for step in transaction.appended if step.path in obstructed],
        attributes=[step for step in transaction.attributes if step.path in obstructed],
        renamed=[step for step in transaction.renamed if step.spare in obstructed],
    )
