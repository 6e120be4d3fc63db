"""The access that an activity has to the device it runs on, besides its arguments."""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
import warnings
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from meshwit.blob import Blob, BlobSource
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from meshwit.plugins.programs import one_run
else:
    one_run = lazy_module("meshwit.plugins.programs.one_run")


class RunStart(NamedTuple):
    """Tells runs of one script apart: `script` names file, job and arguments, `at_ms` counts from 1970."""

    script: str
    at_ms: int


class Context:
    """Passed to an activity for a parameter annotated `Context`, which scripts do not see.

    Attributes:
        blobs: stores bytes and returns handles.
        roots: the folders of this device that its owner lets activities read and write.
        scratch: a folder for temporary files, of this call of an activity alone; it begins empty.
        cache: a folder that all tasks share, for files that later ones use again.
        functions: packages whose functions may be called by name; None for every importable package.
        pickles: true if pickles may be read, which can run any code.
        own: true if the job is one of this device's person, whose code may do everything here.
        led_on: true if the job was interrupted: its latest calls may have been made before, and run again.
        for_program: true if a Python program made the call; it gets exceptions as they were.
        cores: that the task may use; 0 if nobody said.
        start: of the job, if this device leads it and can tell its repetitions.
    """

    def __init__(
        self,
        blobs: BlobSource,
        roots: Sequence[Path],
        scratch: Path,
        *,
        functions: Iterable[str] | None = (),
        pickles: bool = False,
        own: bool = False,
        led_on: bool = False,
        for_program: bool = False,
        cores: int = 0,
        start: RunStart | None = None,
        progress: Callable[[float], None] = lambda fraction: None,
    ) -> None:
        self.blobs = blobs
        self.roots = tuple(root.resolve() for root in roots)
        self.functions = None if functions is None else tuple(functions)
        self.pickles = pickles
        self.own = own
        self.led_on = led_on
        self.for_program = for_program
        self.cores = cores
        self.start = start
        self._progress = progress
        self._warned = False
        self._cache = scratch
        self._first = os.path.join(self.roots[0], "") if self.roots else ""

    def progress(self, fraction: float) -> None:
        """Tell whoever watches the job how much of the task is done, from 0 to 1; takes a microsecond."""
        if not 0 <= fraction <= 1:  # no reason to lose the work of the task
            if not self._warned:
                self._warned = True
                warnings.warn(f"progress takes the fraction that is done, from 0 to 1, not {fraction}", stacklevel=2)
            fraction = min(max(0.0, fraction), 1.0)  # in this order NaN becomes 0
        self._progress(fraction)

    @property
    def scratch(self) -> Path:
        return _scratch_in(self.cache)

    @property
    def cache(self) -> Path:
        self._cache.mkdir(parents=True, exist_ok=True)
        return self._cache

    def run(self, command: Sequence[str | Path | Blob], given: str | bytes = b"") -> str:
        """What a program of this device printed: `context.run(["ffmpeg", "-i", film, "out.png"])`.

        It runs in `scratch`, with `given` as its standard input. If it fails, its complaint is in the error.
        A Blob stands for a file with its bytes, which the program must not change.
        """
        return one_run.run_program([w.path if isinstance(w, Blob) else w for w in command], self.scratch, given)

    def inside_roots(self, path: str) -> Path:
        """The absolute path, if it is inside an allowed root after following links. Otherwise raises PermissionError.

        A relative path starts at the first root. Links that lead in a circle raise OSError.
        """
        if not self.roots:
            raise PermissionError(
                "this device allows no folder: its owner names them with `--root FOLDER`, or on the page"
            )
        real = _real_path(os.path.join(self.roots[0], path))
        full = Path(real)
        if real.startswith(self._first) or any(full.is_relative_to(root) for root in self.roots):
            return full
        allowed = ", ".join(str(root) for root in self.roots)
        reason = f"{full} is outside the folders that this device allows: {allowed}"
        raise PermissionError(f"{reason}; `--root FOLDER` allows another")


_scratches: dict[tuple[int, Path], Path] = {}
"""The temporary folders of this process: one task runs in it at a time."""
_left: list[Path] = []


def leave_scratch() -> None:
    """Gives the next call of an activity a new folder. The present one is removed when another is asked for."""
    _left.extend(folder for (process, _), folder in _scratches.items() if process == os.getpid())
    _scratches.clear()


def _scratch_in(folder: Path) -> Path:
    key = os.getpid(), folder
    if key not in _scratches or not _scratches[key].exists():
        while _left:
            shutil.rmtree(_left.pop(), ignore_errors=True)
        _scratches[key] = Path(tempfile.mkdtemp(prefix="scratch-", dir=folder))
    return _scratches[key]


def _real_path(path: str) -> str:
    """The absolute path after following links; parts of it may be missing. Raises OSError."""
    try:
        return os.path.realpath(path, strict=True)
    except OSError as reason:
        if reason.errno == errno.ELOOP:
            raise
    # Behind a circle of links, Python leaves further ones as they are: these would lead out of the roots.
    real = os.path.realpath(path)
    if os.path.realpath(real) != real:
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
    return real
