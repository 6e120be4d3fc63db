"""Find the files that a typed parameter names, for the command line and the dashboard alike."""

import os
from pathlib import Path
from typing import NamedTuple

from meshwit.lang.parameter_parsing import existing_file
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.patterns import matching_files


class LocalFiles(NamedTuple):
    """The files of this device; a `FileFinder`. Relative names start at `folder`, and are refused without one."""

    folder: Path | None

    def exists(self, text: str) -> bool:
        """See `FileFinder`."""
        return (self.folder is not None or os.path.isabs(text)) and os.path.exists((self.folder or Path()) / text)

    def find(self, text: str) -> list[Path]:
        """See `FileFinder`."""
        if self.folder is None and not os.path.isabs(text):
            raise ValueError(f'"{text}" is not an absolute path, and the job has no working folder')
        path = (self.folder or Path()) / text
        if os.path.exists(path) or not {*text} & {*"*?[{"}:
            return [existing_file(path)]
        start = self.folder or Path(path.anchor)
        if not (found := _match(text, start, Path(path.absolute().anchor))):
            raise ValueError(f"there is no file {path}")
        return found


class UploadedFiles(NamedTuple):
    """The files of an upload, if there is one; a `FileFinder`. Its errors reveal nothing about this device."""

    folder: Path | None

    def exists(self, text: str) -> bool:
        """See `FileFinder`."""
        if self.folder is None:
            return False
        try:
            return _context_in(self.folder).resolve(text).exists()
        except OSError, ValueError:
            return False

    def find(self, text: str) -> list[Path]:
        """See `FileFinder`."""
        if self.folder is None:
            raise ValueError("this link gives no access to the files of this device: upload them")
        if self.exists(text) and (self.folder / text).is_file():
            return [self.folder / text]
        try:
            found = _match(text, self.folder)
        except ValueError:
            found = []
        if not found:
            raise ValueError(f'"{text}" matches none of the uploaded files')
        return found


def _context_in(*roots: Path) -> Context:
    """A search neither stores blobs nor needs a scratch folder."""
    return Context(None, roots, Path())  # type: ignore[arg-type]


def _match(pattern: str, folder: Path, *others: Path) -> list[Path]:
    try:
        return [folder / name for name in matching_files(_context_in(folder, *others), pattern)]
    except OSError as reason:
        raise ValueError(str(reason)) from None
