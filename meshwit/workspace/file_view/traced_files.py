"""Lists the paths that a job's first runs use, as they use them, so that those can be sent ahead too."""

import contextlib
import sys
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.workspace.ahead.run_traces import LOOKED_UP, READ
from meshwit.workspace.file_view.caller_files import CallerFiles
from meshwit.workspace.file_view.queries import FolderNames
from meshwit.workspace.observations import FileStatus

_ENTRIES_MAX: Final = 200_000


class TracedFiles(CallerFiles):
    """Reads the caller's files, and lists each path in a trace.

    It needs a new view, since the kernel does not ask for what it has cached.

    Attributes:
        trace: the file, which several processes may extend.
    """

    def __init__(self, trace: bytes) -> None:
        super().__init__()
        self.trace, self.is_tracing = trace, True
        self._noted: set[bytes] = set()

    def status(self, path: bytes, *, is_fresh: bool = False) -> FileStatus | None:
        """See `FileSource`."""
        self._note(LOOKED_UP + path)
        return super().status(path)

    def names(self, path: bytes, *, is_fresh: bool = False) -> FolderNames:
        """See `FileSource`."""
        self._note(READ + path)
        return super().names(path)

    def read(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        """See `FileSource`."""
        self._note(READ + path)
        return super().read(path, status, offset, size)

    def _note(self, entry: bytes) -> None:
        if self.is_tracing and entry not in self._noted and len(self._noted) < _ENTRIES_MAX:
            self._noted.add(entry)
            with contextlib.suppress(OSError), open(self.trace, "ab", 0) as file:
                file.write(entry + b"\0")
