"""Remembers what the unfinished runs of a job have created, so that resuming the job can first set it aside.

Otherwise a repeated run would find half an output, and refuse to overwrite it or take it for a whole one. The files are
deleted through the journal of the resuming job, so `meshwit undo` restores them.
"""

import contextlib
import os
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.files.atomic_write import write_private
from meshwit.files.eviction import DAY_S
from meshwit.files.kept_folders import SAVED_COMMANDS
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.journal_folders import folder_key, undo_folder
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, Entries, EntryKind, PathEntry, describe_status
from meshwit.workspace.paths import display_path, locate, parents, status_of

_FOLDER: Final = "unfinished"


class _LeftPath(msgspec.Struct, frozen=True, array_like=True):
    """A path as a run has left it.

    Attributes:
        failed_run: identifies that run if it has ended as a failure, which not every resuming job repeats. It is empty
            if the run was interrupted.
    """

    path: bytes
    version: tuple[int, int, int, int]
    failed_run: bytes


class _LeftByJob(msgspec.Struct, frozen=True):
    job: str
    records: list[bytes]
    paths: list[_LeftPath]


class UnfinishedFiles:
    """The files of one job in a folder. Methods raise OSError and ValueError.

    Args:
        records: its job log and other records of ended runs. Jobs that share one continue each other.
    """

    def __init__(self, folder: Path, job: str, records: Iterable[bytes]) -> None:
        self._folder = folder
        self._file = undo_folder() / _FOLDER / f"{folder_key(folder)}.{job}"
        self._left = _LeftByJob(job, [os.path.realpath(path) for path in records], [])
        self._earlier_runs: set[bytes] = set()
        self._lock = threading.Lock()

    def add(self, created: Iterable[tuple[bytes, PathEntry]], failed_run: bytes) -> None:
        """Note files and folders of a run that was interrupted, or else has failed by a timeout or a signal."""
        if found := [_LeftPath(path, entry.version, failed_run) for path, entry in created]:
            with self._lock:
                self._left.paths.extend(found)
                self._store()

    def forget_earlier(self) -> None:
        """Let a job that starts afresh take over the records. Its runs may build on what they find."""
        for file, _ in self._list_earlier():
            file.unlink(missing_ok=True)

    def continue_earlier(self) -> None:
        """Let a resuming job take over what earlier jobs have noted."""
        earlier = dict(self._list_earlier())
        self._left.paths.extend(left for job in earlier.values() for left in job.paths)
        self._earlier_runs = {left.failed_run for left in self._left.paths}
        self._store()
        for file in earlier.keys() - {self._file}:
            file.unlink(missing_ok=True)

    def set_aside(self, destination: Destination, failed_run: bytes = b"") -> list[str]:
        """Delete what a failed run has left, or else the interrupted ones, unless it has changed since.

        Returns:
            The names of the files.
        """
        if failed_run not in self._earlier_runs:
            return []
        self._earlier_runs.remove(failed_run)
        with self._lock:
            due = {left.path: left.version for left in self._left.paths if left.failed_run == failed_run}
        seen: Entries = {}
        for path in sorted(due, reverse=True):  # a folder comes after its contents
            entry = describe_status(status_of(file := locate(self._folder, path)))
            if entry.kind is EntryKind.ABSENT or entry.version != due[path]:
                continue
            names = os.listdir(os.fsencode(file)) if entry.kind is EntryKind.FOLDER else []
            if all(path + b"/" + name in seen for name in names):
                seen[path] = entry
        if seen:
            self._delete(seen, destination)
        with self._lock:
            self._left.paths[:] = [left for left in self._left.paths if left.failed_run != failed_run]
            self._store()
        return [display_path(path) for path in sorted(seen) if seen[path].kind is not EntryKind.FOLDER]

    def _delete(self, entries: Entries, destination: Destination) -> None:
        above = {parent for path in entries for parent in parents(path)}
        seen = {path: describe_status(status_of(locate(self._folder, path))) for path in above} | entries
        outcome = destination.apply(Attempt(dict.fromkeys(entries, ABSENT_ENTRY), seen, is_home=True), "resumed")
        if isinstance(outcome, Discard):
            raise ValueError(f"the files of unfinished runs cannot be set aside: the job {outcome.detail}")

    def _list_earlier(self) -> Iterator[tuple[Path, _LeftByJob]]:
        for file in list(self._file.parent.glob(f"{folder_key(self._folder)}.*")):
            with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
                left = msgspec.msgpack.decode(file.read_bytes(), type=_LeftByJob)
                if left.job == self._left.job or set(left.records) & set(self._left.records):
                    yield file, left

    def _store(self) -> None:
        if not self._left.paths:
            self._file.unlink(missing_ok=True)
            return
        if not self._file.exists():
            self._file.parent.mkdir(0o700, parents=True, exist_ok=True)
            for other in self._file.parent.iterdir():  # most jobs are never resumed
                if (status := status_of(other)) and time.time() - status.st_mtime > SAVED_COMMANDS.days * DAY_S:
                    other.unlink(missing_ok=True)
        write_private(self._file, msgspec.msgpack.encode(self._left), durable=True)
