"""The access that an activity has to the device it runs on, besides its arguments."""

import errno
import os
import shutil
import stat
import tempfile
import warnings
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from meshwit.blob import Blob, BlobSource
from meshwit.files.access_log import FileAccess
from meshwit.files.file_authors import Author
from meshwit.files.overwrite_protection import RunStart
from meshwit.files.received_files import (
    STAND_IN_ROOT,
    SentFile,
    UnsentPathError,
    name_sent_file,
    place_copy,
    sent_content,
)
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn

if TYPE_CHECKING:
    from meshwit.plugins.programs import one_run
    from meshwit.workspace.ahead import stand_in as stand_ins
    from meshwit.workspace.commits import undoable_files
else:
    one_run = lazy_module("meshwit.plugins.programs.one_run")
    stand_ins = lazy_module("meshwit.workspace.ahead.stand_in")
    undoable_files = lazy_module("meshwit.workspace.commits.undoable_files")


class Context:
    """Passed to an activity parameter annotated `Context`, which is hidden from scripts.

    Attributes:
        blobs: stores bytes and returns handles.
        roots: local folders that the owner lets activities read and write.
        scratch: an initially empty temporary folder, private to this call.
        cache: a folder shared by all tasks, for reusable files.
        functions: packages whose functions may be called by name; None for every importable package.
        pickles: true if pickles may be loaded, which can run arbitrary code.
        own: true if the job belongs to this device's owner, whose code is unrestricted.
        led_on: true if the job was resumed, so its latest calls may be running a second time.
        for_program: true for a Python caller, which receives the original exceptions.
        cores: cores that the task may use; 0 if unspecified.
        memory_bytes, memory_max_bytes: what the task has declared, and its limit; 0 if unspecified.
        start: identifies this run of the job, if this device leads it and can distinguish runs.
        sent_files: the current task's files by path, if the job's folder is on another device.
        may_run_programs: programs are allowed although pickles are not.
        plain_results: the caller loads no pickles from this device.
        takes_columns: the result goes straight to a leader that decodes a `ColumnTable` as a MapCollection.
        device: the name of this device; `is_remote` if another one leads the job.
        job, title: the job's id, and its title or name, on the device that leads it.
        is_effect: the current activity is declared as an `effect`; `reads_one_file` if it declares `reads`.
        variables: the environment that the caller of `meshwit each` shares with this device.
        view_access: the fields of the step's `ViewAccess`, if its programs can have a file view.
        run_request, run_reply: of the current task's program, if the leader prepares and finishes the run.
        stand_in: describes the first root, if that replaces the folder of a submitter that is away.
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
        ledger: Callable[[str], None] = lambda entry: None,
    ) -> None:
        self.blobs = blobs
        self.roots = tuple(root.resolve() for root in roots)
        self.functions = None if functions is None else tuple(functions)
        self.pickles = pickles
        self.own = own
        self.led_on = led_on
        self.for_program = for_program
        self.cores = cores
        self.memory_bytes = self.memory_max_bytes = 0
        self.start = start
        self.sent_files: dict[str, SentFile] | None = None
        self.takes_columns = self.plain_results = self.is_remote = self.may_run_programs = False
        self.device = self.job = self.title = ""
        self.is_effect = self.reads_one_file = False
        self.variables: dict[str, str] = {}
        self.view_access: Any = None
        self.run_request: object = None
        self.run_reply: object = None
        self._progress = progress
        self._ledger = ledger
        self._warned = False
        self._cache = scratch
        self._first = os.path.join(self.roots[0], "") if self.roots else ""
        self.stand_in = stand_ins.find_stand_in(self.roots[0]) if STAND_IN_ROOT in self._first else None

    def progress(self, fraction: float) -> None:
        """Report the task's progress, from 0 to 1; takes a microsecond."""
        if not 0 <= fraction <= 1:  # no reason to lose the work of the task
            if not self._warned:
                self._warned = True
                warnings.warn(f"progress takes the fraction that is done, from 0 to 1, not {fraction}", stacklevel=2)
            fraction = min(max(0.0, fraction), 1.0)  # in this order NaN becomes 0
        self._progress(fraction)

    def warn(self, code: str, message: str, location: str = "") -> None:
        """Report that data was dropped, changed or overwritten.

        Args:
            code: the kind of warning, such as `rows-skipped`. Reports group warnings by it.
            message: what happened.
            location: where in the data, such as `sales.csv, line 3`.
        """
        warn(code, message, location)

    @property
    def scratch(self) -> Path:
        return _scratch_in(self.cache)

    @property
    def cache(self) -> Path:
        self._cache.mkdir(parents=True, exist_ok=True)
        return self._cache

    def run(self, command: Sequence[str | Path | Blob], given: str | bytes = b"") -> str:
        """Run a local program and return its output: `context.run(["ffmpeg", "-i", video, "out.png"])`.

        It runs in `scratch`, with `given` as standard input. If it fails, the error includes its error output. A
        Blob is passed as a file, which the program must not modify.
        """
        return one_run.run_program([w.path if isinstance(w, Blob) else w for w in command], self.scratch, given)

    def record(self, access: FileAccess, file: Path | str) -> None:
        """Add a resolved path to the job's file access log, which `resume` and the job's report query."""
        self._ledger(access + str(file).removeprefix(self._first).replace(os.sep, "/"))

    def require_sent(self, file: Path | str, *, with_contents: bool = False) -> None:
        """Raise UnsentPathError if only the job's submitter, which is away, has an absolute path."""
        if self.stand_in is not None:
            if not Path(file).is_relative_to(self.roots[0]):
                raise UnsentPathError(str(file))
            path = self.stand_in.shorten(os.fsencode(file))
            if unsent := self.stand_in.find_unsent(path, with_contents=with_contents):
                raise UnsentPathError(unsent.decode(errors="replace"))

    def inside_roots(self, path: str) -> Path:
        """`resolve` a path, and record it as written if the activity is an `effect`, otherwise as read.

        For an activity that declares `reads`, the result has the name that the script gave, on every device.
        """
        if self.sent_files is not None:
            file = copy_sent_file(self, path)
            if file.name != name_sent_file(path):
                self.warn("file-renamed", f'this device cannot store its name, so the activity got "{file.name}"', path)
            return file
        file = self.resolve(path)
        self.record(FileAccess.OPEN, file)
        if self.is_effect:
            find_job_files(self).note_unrecorded(file)
        elif self.reads_one_file and os.path.islink(link := os.path.join(self.roots[0], path)):
            return Path(_real_path(os.path.dirname(link)), os.path.basename(link))
        return file

    def plain_file(self, path: str) -> tuple[str, int] | None:
        """The full name and size of a regular file that a relative path reaches without links; otherwise None.

        This is the usual case of `resolve`, at a fifth of its cost.
        """
        parts = path.split("/")
        if not self._first or "\\" in path or ":" in path or any(not part.strip(". ") for part in parts):
            return None
        if self.stand_in and not self.stand_in.reads_paths_alike:
            return None
        name = self._first[:-1]
        try:
            for part in parts:
                found = os.lstat(name := name + os.sep + part)
                if stat.S_ISLNK(found.st_mode) or getattr(found, "st_reparse_tag", False):
                    return None
        except OSError, ValueError:
            return None
        may_be_unsent = self.stand_in is not None and not found.st_size
        is_recent = self.start is not None and 1000 * max(found.st_mtime, found.st_ctime) >= self.start.at_ms
        if is_recent and self.find_own_version(Path(name)):
            return None
        return (name, found.st_size) if stat.S_ISREG(found.st_mode) and not may_be_unsent else None

    @property
    def separator(self) -> str:
        """What separates the parts of a script's paths, besides `/`."""
        system = self.stand_in and self.stand_in.traits.system
        return os.sep if not system else "\\" if system == "windows" else "/"

    @property
    def author(self) -> Author | None:
        """This run of the job as a writer of files; None unless this device leads it."""
        return Author(self.job, self.start.at_ms) if self.start else None

    def find_own_version(self, file: Path) -> Path | None:
        """The job's version of a file that it could not replace. For the rest of the job, the path means that one."""
        if not (self.job and (author := self.author)) or file in self.roots:
            return None
        other = author.name_conflict(file)
        return other if os.path.isfile(other) and not os.path.islink(other) else None

    def resolve(self, path: str) -> Path:
        """The absolute path, if it is inside an allowed root after resolving links. Otherwise raises
        PermissionError.

        Relative paths start at the first root. Symlink loops raise OSError.
        """
        if not self.roots:
            raise PermissionError(
                "this device allows no folder: its owner names them with `--root FOLDER`, or on the page"
            )
        real = _real_path(os.path.join(self.roots[0], self.stand_in.translate(path) if self.stand_in else path))
        full = Path(real)
        self.require_sent(full, with_contents=True)
        if real.startswith(self._first) or any(full.is_relative_to(root) for root in self.roots):
            return self.find_own_version(full) or full
        allowed = ", ".join(str(root) for root in self.roots)
        reason = f"{full} is outside the folders that this device allows: {allowed}"
        raise PermissionError(f"{reason}; `--root FOLDER` allows another")


class InlineContext(Context):
    """The context of an inline or light activity, which can only warn."""

    def __init__(self) -> None:
        pass

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError("an inline or light activity can use only `warn` of its Context")


def copy_sent_file(context: Context, path: str) -> Path:
    """Record that a file which was sent with the task is read, and return a copy of it."""
    context.record(FileAccess.READ, path)
    return place_copy(sent_content(context.sent_files or {}, path), path, context.scratch)


def find_job_files(context: Context) -> undoable_files.UndoableFiles:
    """Return the means to change a job's files. Changes to a stand-in enter the journal when they are delivered."""
    return _open_job_files(context.roots[0], "" if context.stand_in else context.job, context.title)


@lru_cache(16)
def _open_job_files(folder: Path, job: str, title: str) -> undoable_files.UndoableFiles:
    """The steps of a job have contexts of their own, but share their syncs through this object."""
    return undoable_files.UndoableFiles(folder, job, title)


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
    # After a symlink loop, Python leaves further links unresolved, and these could escape the roots.
    real = os.path.realpath(path)
    if os.path.realpath(real) != real:
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
    return real
