"""Name and write file results.

A blob becomes `<name><suffix>`; several in one value become `<name>/0000<suffix>`, numbered by position. User files
are preserved, since the script may read them: results then go to `<name>-result<suffix>` or `<name>-results/`. A
version that the job has not seen stays too, with the job's beside it (`files.file_authors`). Each file is written
atomically, and one failed write does not stop the others.
"""

import contextlib
import os
import re
import shutil
import time
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from meshwit.blob import Blob
from meshwit.files.file_authors import Author, FileAuthors
from meshwit.files.overwrite_protection import FileStore, has_content, name_aside
from meshwit.lang.value_files import count_digits, file_stem, find_blobs
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.workspace.commits import undoable_files
else:
    undoable_files = lazy_module("meshwit.workspace.commits.undoable_files")

FILES_MAX = 1_000_000
"""Maximum number of files in one result."""
_BATCH_FILES = 256
"""These are written in one transaction, and share its syncs."""


class ResultOwner:
    """The job under which `meshwit undo` lists result files. Without an id, they are not recorded.

    Args:
        began: in seconds since 1970. Versions from after this time are not replaced; by default there are none.
    """

    def __init__(self, job: str = "", title: str = "", began: float | None = None) -> None:
        self.author, self._title = Author.since(job, time.time() if began is None else began), title
        self._files: undoable_files.UndoableFiles | None = None

    def open_files(self, out: Path) -> undoable_files.UndoableFiles:
        """Return the means to write below a folder, which need not exist yet. All results share one journal."""
        if self._files is None:
            real = Path(os.path.realpath(out))
            existing = next(filter(os.path.isdir, (real, *real.parents)), real)
            self._files = undoable_files.UndoableFiles(existing, self.author.job, self._title)
        return self._files


class Written(NamedTuple):
    """The files of one result; `folder` is None for a single file.

    Attributes:
        files: blob -> written file.
        written: file count; a blob that occurs twice is two files.
        errors: one line each.
        older: number of files in the folder from earlier runs.
        moved: conflicting user files, with their new names.
        kept: the user file with the result's name, left untouched.
        diverted: files and folders that the job may not replace, with the places of its own versions.
        paths: all written files.
    """

    files: dict[Blob, Path]
    folder: Path | None
    written: int
    errors: list[str]
    older: int
    moved: dict[Path, Path] = {}
    kept: Path | None = None
    diverted: dict[Path, Path] = {}
    paths: tuple[Path, ...] = ()


def write_result(name: str, value: Any, out: Path, owner: ResultOwner | None = None) -> Written | None:
    """Write the blobs of a value below the folder `out`; None if the value holds none."""
    found = list(islice(find_blobs(value), FILES_MAX + 1))
    if not found:
        return None
    if len(found) > FILES_MAX:
        return Written({}, out / name, 0, [f"`{name}` holds more than {FILES_MAX:,} files: none was written"], 0)
    owner = owner or ResultOwner()
    writer = _ResultWriter(owner.open_files(out), owner.author)
    if isinstance(value, Blob):
        path = out / f"{name}{value.suffix}"
        store = FileStore()
        if store.is_user_file(path, value):
            return writer.write(None, {out / f"{name}-result{value.suffix}": value})._replace(kept=path)
        return writer.write(None, {path: value})
    digits = count_digits(found)
    files = {f"{file_stem(place.at, digits)}{place.blob.suffix}": place.blob for place in found}
    folder = out / name
    if _is_user_folder(folder):
        folder = out / f"{name}-results"
    place = choose_folder(folder, files, owner.author)
    written = writer.write(place, {place / file: blob for file, blob in files.items()})
    return written if place == folder else written._replace(diverted={folder: place} | written.diverted)


def choose_folder(folder: Path, files: Mapping[str, Blob], author: Author) -> Path:
    """Return another folder if this one has a different result of a newer job, since a mixture would be neither's."""
    authors = FileAuthors()
    newer = (path for path in _files_in(folder) if authors.is_newer(path, author))
    if all(path.name in files and has_content(path, files[path.name]) for path in newer):
        return folder
    return folder.with_name(f"{folder.name}.{author.conflict_label}")


def list_result_files(out: Path, name: str, job: str) -> Iterator[Path]:
    """Yield the files of a result that are in a folder as a job has written them, whatever its outcome was."""
    store, authors = FileStore(), FileAuthors()
    for entry in sorted(_files_in(out)):
        if re.fullmatch(rf"{re.escape(name)}(-results?)?(\..*)?", entry.name):
            files = store.list_exported([entry, *sorted(_files_in(entry))])
            yield from (file for file in files if authors.is_by(file, job))


def write_files(named: dict[Path, Blob], out: Path, owner: ResultOwner) -> Written:
    """Write blobs to their own paths below the folder `out`."""
    return _ResultWriter(owner.open_files(out), owner.author).write(None, named)


def contains_results(folder: Path) -> bool:
    """True for a folder with a file that a command has written."""
    return bool(found := _files_in(folder)) and any(FileStore().list_exported(found))


def _files_in(folder: Path) -> list[Path]:
    try:
        return [path.absolute() for path in folder.iterdir()]
    except OSError:
        return []


def _is_user_folder(folder: Path) -> bool:
    """True for a user folder: it has files, none written by a command."""
    return bool(found := _files_in(folder)) and not any(FileStore().list_exported(found))


class _ResultWriter:
    """Writes the files of one result."""

    def __init__(self, files: undoable_files.UndoableFiles, author: Author) -> None:
        self._files, self._author, self._store = files, author, FileStore()
        self._diverted: dict[Path, Path] = {}
        self._copies: dict[Blob, Path] = {}  # excludes user files, which are never hard-linked
        self._moved: dict[Path, Path] = {}
        self._failed: dict[str, list[Path]] = {}

    def write(self, folder: Path | None, named: dict[Path, Blob]) -> Written:
        needed = ((path, blob) for path, blob in named.items() if not self._store.is_user_copy(path, blob))
        while batch := dict(islice(needed, _BATCH_FILES)):
            self._write_possible(batch)
        failed = {path for paths in self._failed.values() for path in paths}
        placed = {self._diverted.get(path, path): blob for path, blob in named.items() if path not in failed}
        return Written(
            files={blob: path for path, blob in reversed(placed.items())},
            folder=folder,
            written=len(placed),
            errors=list(_format_errors(self._failed, len(named))),
            older=_count_older(folder, named | placed),
            moved=self._moved,
            diverted={path: other for path, other in self._diverted.items() if path not in failed},
            paths=tuple(placed),
        )

    def _write_possible(self, batch: dict[Path, Blob]) -> None:
        try:
            with self._files.locked():  # or a newer job could write between the test and the write
                authors = FileAuthors()
                self._write_all(dict(self._choose_targets(batch, authors)), authors)
        except OSError as reason:
            if len(batch) == 1:
                self._failed.setdefault(reason.strerror or str(reason), []).extend(batch)
                return
            for path, blob in batch.items():
                self._write_possible({path: blob})

    def _choose_targets(self, batch: dict[Path, Blob], authors: FileAuthors) -> Iterator[tuple[Path, Blob]]:
        for path, blob in batch.items():
            if not authors.is_unseen(path, self._author):
                yield path, blob
            elif not has_content(path, blob):
                self._diverted[path] = self._author.name_conflict(path)
                yield self._diverted[path], blob

    def _write_all(self, batch: dict[Path, Blob], authors: FileAuthors) -> None:
        for path, blob in batch.items():
            self._files.make_folder(Path(os.path.realpath(path.parent)))
            if self._store.is_user_file(path, blob):
                self._files.move(path.absolute(), (other := name_aside(path)).absolute())
                self._moved[path] = other
        self._files.write({path: partial(self._create, blob) for path, blob in batch.items()})
        for path, blob in batch.items():
            self._store.record_exported(path)
            authors.record(path, self._author)
            self._copies[blob] = path

    def _create(self, blob: Blob, file: Path) -> None:
        if blob in self._copies:
            with contextlib.suppress(OSError):  # duplicates share their space where the disk allows it
                SYSTEM.hard_link(self._copies[blob].resolve(), file)
                return
        with blob.open() as content, file.open("xb") as copy:
            shutil.copyfileobj(content, copy, 1 << 20)
        self._copies[blob] = file


def _format_errors(failed: dict[str, list[Path]], total: int) -> Iterator[str]:
    for reason, paths in failed.items():
        more = f", nor {len(paths) - 1} more of {total} files" if len(paths) > 1 else ""
        yield f"cannot write {paths[0]}{more}: {reason}"


def _count_older(folder: Path | None, named: dict[Path, Blob]) -> int:
    try:
        return 0 if folder is None else sum(one not in named for one in folder.iterdir())
    except OSError:
        return 0
