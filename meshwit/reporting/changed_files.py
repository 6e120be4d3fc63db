"""Compare a finished job's access log with the disk: results of earlier runs, and inputs that were edited since."""

import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from meshwit.events import FilesRead
from meshwit.files.overwrite_protection import FileStore
from meshwit.lazy import lazy_module
from meshwit.model.display_text import count_text, one_line
from meshwit.reporting.incidents import SHOWN_MAX
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import glob
else:
    glob = lazy_module("glob")


class JobFolder(NamedTuple):
    """The folder of a job on this device. `began` is given for a job that is read later: runs since may have added
    files."""

    root: Path
    began: float = math.inf


def older_files(folder: JobFolder, filled: Mapping[str, int]) -> list[str]:
    """Files that scripts saved under a pattern, except the newest, which are this job's. A drive's clock may differ."""
    root, began = folder
    store = FileStore()
    found: set[str] = set()
    for pattern, written in filled.items():
        with suppress(OSError, ValueError):
            matches = glob.glob("*".join(map(glob.escape, pattern.split("*"))), root_dir=root)
            there = [path for path in matches if store.was_saved(Path(os.path.realpath(root / path)))]
            if len(there) > written:
                made = {
                    path: SYSTEM.changed_at_ns((root / path).lstat()) for path in there if not (root / path).is_dir()
                }
                surplus = sorted(made, key=made.__getitem__, reverse=True)[written:]
                found.update(path for path in surplus if made[path] < began * 1e9)
    return sorted(Path(path).as_posix() for path in found)


def older_lines(paths: Sequence[str], more: str = ": --json lists them") -> Iterator[str]:
    """Format the stale files for display."""
    if paths:
        yield f"the output folder also holds {count_text(len(paths), 'file')} that this run has not written:"
        yield from path_lines(paths, more)


def path_lines(paths: Sequence[str], more: str) -> Iterator[str]:
    """The first paths; `more` follows a cut list."""
    yield from (f"  {one_line(path, 200)}" for path in paths[:SHOWN_MAX])
    if len(paths) > SHOWN_MAX:
        yield f"  and {len(paths) - SHOWN_MAX:,} more{more}"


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
