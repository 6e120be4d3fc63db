"""The progress page: 4 KiB shared by a worker process and its pool, written without a message or a system call.

The worker process notes its present task; the pool reads it to enforce time limits and, after a sudden death, to find
the task at fault. Writing takes about 50 ns. The clock is `time.perf_counter_ns`, which all processes of a device
share.
"""

import mmap
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.live_output import ANNOUNCERS

SERIAL: Final = 0
"""Cell: serial of the present run; 0 for none."""
POSITION: Final = 1
"""Cell: position in the run of the present or last task."""
STARTED_NS: Final = 2
"""Cell: start time of that task. Written before POSITION, so that a torn read makes a task seem younger, never
older."""
LOADING: Final = 3
"""Cell: 1 while the setup of a step is being loaded."""
LOADING_STEP: Final = 4
"""Cell: the step whose setup was loaded last."""
IMPORTING_NS: Final = 5
"""Cell: start of the import that the present task waits for; 0 for none. At its end STARTED_NS moves on by as much."""
FRACTION: Final = 6
"""Cell: task progress in the low `FRACTION_BITS`, with its position plus 1 above. 0 if unreported."""
FRACTION_BITS: Final = 32
FRACTION_PARTS: Final = 1_000_000
IMPORT_MAX_NS: Final = 60_000_000_000
"""An import that takes longer counts as the task's own time from then on: it may never end."""

PAGE_BYTES: Final = 4096
_CELLS: Final = 8
_NOTE_BYTES: Final = 7
"""Cell: size of the encoded `ProgramFiles` that follow the cells; 0 while no program runs."""


_own: Final[list[ProgressPage]] = []
"""The page of this process, if it is a worker process."""


class Progress(NamedTuple):
    """Content of a page; ``serial`` 0 means no run."""

    serial: int
    position: int
    started_ns: int
    loading_step: int | None
    importing_ns: int = 0
    fraction: float | None = None

    def ran_s(self, now_ns: int) -> float:
        """Seconds for which the present task has run, without its imports."""
        importing_ns = min(now_ns - self.importing_ns, IMPORT_MAX_NS) if self.importing_ns else 0
        return max(0, now_ns - self.started_ns - importing_ns) * 1e-9


class ProgressPage:
    """The mapped page. The pool creates and removes the file; ``cells`` are unsigned 64-bit integers."""

    def __init__(self, path: Path, *, create: bool = False) -> None:
        with path.open("x+b" if create else "r+b") as file:
            if create:
                file.write(bytes(PAGE_BYTES))
                file.flush()
            self._map = mmap.mmap(file.fileno(), PAGE_BYTES)
        self._bytes = memoryview(self._map)
        self.cells = self._bytes[: _CELLS * 8].cast("Q")
        if not create:
            _own.append(self)
            ANNOUNCERS.append(self._announce)

    def _announce(self, note: bytes) -> None:
        if not self._map.closed and len(note) <= PAGE_BYTES - _CELLS * 8:
            self._bytes[_CELLS * 8 : _CELLS * 8 + len(note)] = note
            self.cells[_NOTE_BYTES] = len(note)

    def copy(self) -> bytes:
        """The whole page."""
        return bytes(self._bytes)

    def read(self) -> Progress:
        """Return the present task."""
        return read_cells(self.cells)

    def close(self) -> None:
        """Unmap the page. May be called twice."""
        self.cells.release()
        self._bytes.release()
        self._map.close()


def read_cells(cells: memoryview) -> Progress:
    """Interpret the cells of a page."""
    importing_ns = cells[IMPORTING_NS]  # before STARTED_NS, which is written before it at the end of an import
    serial, position, started_ns = cells[SERIAL], cells[POSITION], cells[STARTED_NS]
    of, parts = divmod(cells[FRACTION], 1 << FRACTION_BITS)
    fraction = parts / FRACTION_PARTS if of == position + 1 else None
    loading = cells[LOADING_STEP] if cells[LOADING] else None
    return Progress(serial, position, started_ns, loading, importing_ns, fraction)


def read_note(page: bytes) -> bytes:
    """The encoded `ProgramFiles` on a page; empty if there are none."""
    return page[_CELLS * 8 :][: memoryview(page).cast("Q")[_NOTE_BYTES]]


def report_progress(fraction: float) -> None:
    """Record the current task's progress, 0 to 1; a no-op outside a worker process."""
    for page in _own:
        parts = round(min(max(fraction, 0.0), 1.0) * FRACTION_PARTS)
        page.cells[FRACTION] = (page.cells[POSITION] + 1) << FRACTION_BITS | parts
