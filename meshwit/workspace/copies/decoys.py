"""Stand-ins for systems that have neither leases nor links with access times, such as Windows and macOS.

A **decoy** is a sparse file with the size, mode and time of the original, whose access time shows a read. Its content
is false, so a run that reads it is stopped and discarded.

A **hollow folder** is empty, and its times show whether a run listed it or wrote into it. Nothing shows that a run has
looked for a name inside, so such a device first asks for the names in all folders; see `Completeness`.
"""

import contextlib
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from meshwit.system.disks.file_times import read_times
from meshwit.system.file_copies import extend_sparsely
from meshwit.workspace.copies.placeholders import OLD_ACCESS_NS, OLD_CHANGE_NS, UNREAD_NS

_POLL_S: Final = 0.1
_POLL_S_PER_FILE: Final = 0.001
"""Far above the time of one check, also on Windows, so that watching takes little from the run."""


def make_decoy(file: Path, size: int = 1, modified_ns: int = OLD_CHANGE_NS) -> None:
    """Create a decoy. Raises OSError."""
    with file.open("xb") as decoy:
        extend_sparsely(decoy, size)
    os.utime(file, ns=(OLD_ACCESS_NS, modified_ns))


def make_hollow_folder(folder: Path) -> None:
    """Create a hollow folder. Raises OSError."""
    folder.mkdir()
    os.utime(folder, ns=(OLD_ACCESS_NS, OLD_CHANGE_NS))


def was_used(path: Path, *, is_folder: bool = False) -> bool:
    """Whether a decoy was read, or a hollow folder was listed or written into; False if it is gone."""
    try:
        times = read_times(path)
    except OSError:
        return False
    return times.accessed_ns > UNREAD_NS or (is_folder and times.modified_ns > UNREAD_NS)


@contextlib.contextmanager
def stopping_readers(decoys: Sequence[Path]) -> Iterator[Callable[[Callable[[], None]], None]]:
    """Stop a run soon after it has read a decoy. Yields a function that takes the way to stop the run."""
    has_ended = threading.Event()

    def watch(stop_run: Callable[[], None]) -> None:
        while not has_ended.wait(_POLL_S + len(decoys) * _POLL_S_PER_FILE):
            if any(map(was_used, decoys)):
                return stop_run()
        return None

    with contextlib.ExitStack() as stack:

        def start(stop_run: Callable[[], None]) -> None:
            if decoys:
                (thread := threading.Thread(target=watch, args=(stop_run,), name="meshwit decoys")).start()
                stack.callback(thread.join)
                stack.callback(has_ended.set)

        yield start
