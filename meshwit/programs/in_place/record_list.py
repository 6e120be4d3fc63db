"""Reports to a supervisor which files another process writes for its job, such as the log of a detached `each`."""

import os
from collections.abc import Iterable
from pathlib import Path


class RecordList:
    """A list of files in the folder with a job's state. One process adds to it, and another one reads it."""

    def __init__(self, state_folder: Path) -> None:
        self._file, self._offset = state_folder / "record-paths", 0
        self._added: set[Path] = set()

    def add(self, files: Iterable[Path]) -> None:
        """Note files before they are written. Raises OSError."""
        if new := set(files) - self._added:
            with self._file.open("ab") as listed:
                # The first null byte ends what a killed process may have left.
                listed.write(b"\0" + b"".join(os.fsencode(file.absolute()) + b"\0" for file in new))
            self._added |= new

    def take(self) -> list[Path]:
        """Return the files that were added since the last call."""
        try:
            with self._file.open("rb") as listed:
                listed.seek(self._offset)
                complete = listed.read().rpartition(b"\0")[0]
        except OSError:
            return []
        self._offset += len(complete)
        return [Path(os.fsdecode(path)) for path in complete.split(b"\0") if path]
