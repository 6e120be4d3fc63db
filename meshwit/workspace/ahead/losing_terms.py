"""Accounts for the changes that a folder has, but that its job's records lack, because another leader has won.

Such files are named instead of deleted: the user may have seen and used them, and one may be all that is left of an
input that the losing leader has moved.
"""

import os
from collections.abc import Iterable

from meshwit.blob import BlobSource
from meshwit.workspace.ahead.change_log import ChangeLog, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet, FolderState
from meshwit.workspace.entries import EntryKind
from meshwit.workspace.paths import display_path, status_of


def describe_overruled(shown: object, verb: str = "written") -> str:
    """Return the note about a change of a losing term."""
    return f"{shown} was {verb} under a leader that another one has overruled, and stays so"


def carry_over(log: ChangeLog, reader: LogReader, recorded: FolderState, *, is_adopted: bool) -> list[ChangeSet]:
    """Before the submitter leads again: log what its earlier terms have changed beyond the records. Raises OSError.

    Args:
        reader: at the start of the log. Afterwards it finds the sets that the new term must record.
        is_adopted: the job builds on those changes, instead of making them again.

    Returns:
        The runs that the records lack, which the new term must record first.
    """
    with log.locked():
        own = [logged.change_set for logged in reader.read() if not logged.is_foreign]
    lost = [change_set for change_set in own if not recorded.has(change_set)]
    paths = (path for change_set in lost if change_set.run is None for path in change_set.changes)
    log.capture(paths, is_carried=not is_adopted)
    return [change_set for change_set in lost if change_set.run is not None]


def list_overruled(log: ChangeLog, history: Iterable[ChangeSet], store: BlobSource) -> list[str]:
    """Describe the changes in a folder that are not in the job's final history. Raises OSError and ValueError."""
    final = FolderState(store)
    for change_set in history:
        if not change_set.is_carried:
            final.add(change_set)
    versions: dict[bytes, tuple[int, int]] = {}
    overruled: dict[bytes, EntryKind] = {}
    for logged in LogReader(log.file).read():
        if logged.is_rejected or logged.change_set.is_carried:
            continue
        versions |= logged.versions
        # A diverted file is listed under its other name in the versions, and under its own in the changes.
        kinds = dict.fromkeys(logged.versions, EntryKind.FILE)
        for path, change in logged.change_set.changes.items():
            if path in kinds or change.kind in (EntryKind.ABSENT, EntryKind.APPENDED):
                kinds[path] = change.kind
        if not final.has(logged.change_set):
            overruled |= kinds
            continue
        for path, kind in kinds.items():
            if kind is not EntryKind.APPENDED:
                overruled.pop(path, None)
    notes = []
    for path, kind in sorted(overruled.items()):
        if (status := status_of(file := log.folder / os.fsdecode(path))) is None:
            if kind is EntryKind.ABSENT and final.find(path).entry.kind is not EntryKind.ABSENT:
                notes.append(describe_overruled(display_path(path), "deleted"))
        elif kind is EntryKind.APPENDED:
            notes.append(describe_overruled(display_path(path), "extended"))
        elif versions.get(path) == (status.st_size, status.st_mtime_ns) and not file.is_dir():
            notes.append(describe_overruled(display_path(path)))
    return notes
