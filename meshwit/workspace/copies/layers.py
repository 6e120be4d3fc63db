"""What the copy of a run is made from.

Whatever many runs share is read once, into a **layer**: a blob that each device fetches once. The small files are one
layer, and so is each named folder and pattern. Single files are read for each run.
"""

import threading
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from meshwit.blob import size_text
from meshwit.workspace.entries import (
    Content,
    Entries,
    EntryKind,
    PathEntry,
    StoredContent,
)

LAYER_FILES_MAX: Final = 20_000
LAYER_BYTES_MAX: Final = 20 * 10**9
SIBLINGS_MAX: Final = 32
"""`beam` also names `beam.inp` and `beam.msh`, unless there are more such files than this."""
FOLDER_LOCK: Final = threading.RLock()
"""Held to put a run's changes in place, and to list or open files, so that nobody sees half of a change. Changes only
replace or extend files, so the bytes that an open file had can be read without it."""
FILE_END: Final = PathEntry(EntryKind.FILE, b"\0\n", 0o644, size=2, is_partial=True)
"""Stands for an unsent file that a run appends to. Its content reveals if it is overwritten instead."""


class NotPortableError(Exception):
    """A run cannot use a copy of the folder. The message completes "it ..."."""


class Layer(NamedTuple):
    """A stored set of entries, without their contents, and the blobs of its large files.

    Attributes:
        passed: the folders that lead to its entries, without being part of it.
        holders: those of them that are outside the job's folder, and have one of its entries.
    """

    parts: list[StoredContent]
    entries: Entries
    contents: list[StoredContent]
    passed: Sequence[str] = ()
    holders: Sequence[str] = ()


class FolderView(NamedTuple):
    """What one run sees. `is_partial` is that of the top folder; see `PathEntry`."""

    layers: list[Layer]
    files: Entries
    is_partial: bool = False

    @property
    def entries(self) -> Mapping[bytes, PathEntry]:
        """All entries by path."""
        return ChainMap(self.files, *(each.entries for each in reversed(self.layers)))

    def contents(self) -> Iterator[Content | None]:
        """Everything that must reach the device."""
        for layer in self.layers:
            yield from layer.parts
            yield from layer.contents
        yield from (each.content for each in self.files.values())


def find_excess(pattern: str, files: int, size: int) -> str:
    """Return why the matches of a pattern are too many for a layer; empty if they are not."""
    if files <= LAYER_FILES_MAX and size <= LAYER_BYTES_MAX:
        return ""
    return f"uses {pattern}, which has more than {LAYER_FILES_MAX:,} files or {size_text(LAYER_BYTES_MAX)}"
