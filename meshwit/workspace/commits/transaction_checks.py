"""Finds out from a folder what has become of transactions whose process was killed or lost power.

The user may have worked in the folder since. So a file counts as damaged only if it still has the time that the
transaction gave it, which an edit would have changed.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from meshwit.workspace.commits.journal_file import UNFINISHED_PHASES, JournalRecord
from meshwit.workspace.commits.transactions import Placed, Transaction, checksum_of
from meshwit.workspace.paths import locate, status_of


def select_lost(folder: Path, additions: Sequence[JournalRecord]) -> list[JournalRecord]:
    """Return those of a journal's last transactions that must be reversed. They all only add files. Raises OSError."""
    # A disk loses its newest names. Files that are missing before present ones were removed by the user.
    present = len(additions)
    while present and not _has_any_name(folder, additions[present - 1].transaction):
        present -= 1
    lost, is_log_cut = [], False
    for index, record in enumerate(additions):
        transaction = record.transaction
        is_missing = index >= present and bool(transaction.placed or transaction.made_folders)
        # Removing a run from a job log removes all later lines too, so those runs must not stay applied.
        is_unlogged = bool(transaction.records) and (is_log_cut or record.phase in UNFINISHED_PHASES)
        is_missing |= any(_exists(folder, spare) for spare in transaction.staged_folders.values())
        if is_missing or is_unlogged or any(_is_damaged(folder, step) for step in transaction.placed):
            lost.append(record)
            is_log_cut |= bool(transaction.records)
    return lost


def is_in_effect(folder: Path, transaction: Transaction) -> bool:
    """Return whether the names in the folder prove that a transaction in its second phase has taken all its steps."""
    if not transaction.is_evident:
        return False
    gone = [step.spare for step in (*transaction.placed, *transaction.renamed)]
    gone += transaction.staged_folders.values()
    kept = [step.spare for step in transaction.taken if not step.is_moved]
    made = [path for path, _ in transaction.made_folders]
    return all(_exists(folder, path) for path in (*kept, *made)) and not any(_exists(folder, path) for path in gone)


def has_begun_placing(folder: Path, transaction: Transaction) -> bool:
    """Return whether a transaction has reached its second phase, whatever its record says."""
    moved = (step for step in transaction.taken if step.is_moved)
    return (
        not transaction.needs_phases
        or not all(_exists(folder, name) for name in transaction.list_staged())
        or not all(_exists(folder, step.path) or _exists(folder, step.spare) for step in moved)
    )


def _has_any_name(folder: Path, transaction: Transaction) -> bool:
    names = [step.path for step in transaction.placed] + [path for path, _ in transaction.made_folders]
    return any(_exists(folder, name) for name in names)


def _is_damaged(folder: Path, step: Placed) -> bool:
    if _exists(folder, step.spare):  # its new name was lost
        return True
    status = status_of(file := locate(folder, step.path))
    if step.checksum is None or status is None or status.st_mtime_ns != step.modified_ns:
        return False
    if status.st_size != step.size:
        return status.st_size < step.size
    try:
        with file.open("rb") as content:  # a disk can store the size first, and then reads null bytes
            return checksum_of(content) != step.checksum
    except PermissionError:
        return False


def _exists(folder: Path, path: bytes) -> bool:
    return os.path.lexists(locate(folder, path))
