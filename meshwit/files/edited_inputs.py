"""Notes on files that were edited after a job had read them, such as a table that is saved during a long run."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from meshwit.events import FilesRead
from meshwit.files.reports import JobFolder, path_lines
from meshwit.model.display_text import count_text


def edited_inputs(folder: JobFolder, read: FilesRead | None) -> list[str]:
    """The files modified between the job's read and now."""
    if read is None:
        return []
    now = time.time()
    found = []
    for path, at in read.files.items():
        with suppress(OSError, ValueError):
            if read.began + at < (folder.root / path).stat().st_mtime <= now:
                found.append(path)
    return found


def edited_lines(paths: Sequence[str], more: str = ": --json lists them") -> Iterator[str]:
    """Format the edited files for display."""
    if paths:
        yield f"the job read {count_text(len(paths), 'file')} that changed afterwards; its results may be out of date:"
        yield from path_lines(paths, more)
