"""Gathers what a run in a copy has written, for the next runs that take its lock."""

import contextlib
import io
from collections.abc import Callable
from functools import partial
from typing import BinaryIO

from meshwit.attempts.claims import PASSED_BYTES_MAX, PATHS_MAX, ClaimKind, ConnectionClaim
from meshwit.blob import BlobSource
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import Entries, EntryKind, open_content


class FilesToPass:
    """Create it when the run has ended, and before its changes are taken out of the copy."""

    def __init__(self, workspace: Workspace) -> None:
        self._files: dict[bytes, bytes] = {}
        self._room, self._laid_out = PASSED_BYTES_MAX, workspace.entries()
        for path in workspace.inspect().updated:  # its changes have only the end of a file that has grown
            if not self._laid_out[path].is_partial:
                self._add(path, partial(io.FileIO, workspace.locate(path)))

    def complete(self, changes: Entries, store: BlobSource) -> ConnectionClaim:
        """Return the claim that passes them on."""
        for path, change in changes.items():
            is_whole = change.kind is EntryKind.FILE or (
                change.kind is EntryKind.APPENDED and path not in self._laid_out
            )
            if is_whole and change.content and path not in self._files:
                self._add(path, partial(open_content, change.content, store))
        return ConnectionClaim(ClaimKind.PASSING, files=self._files)

    def _add(self, path: bytes, open_file: Callable[[], BinaryIO]) -> None:
        with contextlib.suppress(OSError), open_file() as file:
            if len(self._files) < PATHS_MAX and len(content := file.read(self._room + 1)) <= self._room:
                self._files[path] = content
                self._room -= len(content)
