"""Watches the file accesses of a remote call: fetches the caller's files, or aborts it to rerun on the caller's device.

On devices with the same owner, the caller's paths lead to stand-ins, which `file_accesses` fills; see `redirection` for
absolute ones. Any other access would silently give wrong results. So the whole call is aborted, even if it catches the
exception. The process is then replaced, since the call may have left a figure half drawn or a lock held.

The call's threads and `multiprocessing` children are watched too. Raising there would leave the call waiting, so
they write the reason to a file and stop, and a worker thread abandons the call.

Installed packages and network drives (the same everywhere) stay accessible, and `outside_paths` decides on hidden and
temporary files. Libraries that bypass Python are detected if listed in `native_files`.
"""

import os
import re
import site
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import lru_cache
from itertools import dropwhile
from pathlib import Path
from types import BuiltinFunctionType, CodeType
from typing import TYPE_CHECKING, Any, Final

import msgspec

import meshwit
from meshwit.attempts.causes import Discard, DiscardError, DiscardReason
from meshwit.attempts.running_task import RunningTask
from meshwit.blob import Blob, BlobSource
from meshwit.files.output_capture import rewrite_output
from meshwit.files.unpacked_modules import ABOVE
from meshwit.lazy import lazy_module
from meshwit.named_paths.running_strings import is_hidden
from meshwit.outcome import PickledError
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.pickling.by_value import CALL_BEGINS
from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE
from meshwit.pycall.worker import native_files
from meshwit.pycall.worker.audit_events import (
    BY_DESCRIPTOR,
    COORDINATING_EVENTS,
    LISTING_EVENTS,
    MODE_COPYING_EVENTS,
    PATH_COUNTS,
    PROGRAM_EVENTS,
    READING_EVENTS,
    UNTRANSLATED_EVENTS,
    WRITE_FLAGS,
    is_exclusive_lock,
)
from meshwit.pycall.worker.letter_case import OtherCaseError
from meshwit.pycall.worker.outside_paths import WITH_DATA, OutsidePaths, PathUse
from meshwit.pycall.worker.package_watch import PACKAGE_WATCH
from meshwit.pycall.worker.redirection.databases import DATABASE, find_database_file
from meshwit.pycall.worker.redirection.module_files import ModuleFiles
from meshwit.pycall.worker.redirection.stand_in_paths import StandInPaths
from meshwit.pycall.worker.redirection.unredirected_use import UnredirectedUse
from meshwit.system.network_mounts import list_network_mounts
from meshwit.workspace.paths import display_path

if TYPE_CHECKING:
    from meshwit.pycall.worker.file_accesses import FileAccesses
    from meshwit.pycall.worker.folder_mirror import FolderAccess

psutil = lazy_module("psutil")

SHARES: Final = Discard(DiscardReason.SPECIAL, "uses shared state of `multiprocessing`")
SHARED_STATE: Final = frozenset(
    {
        ("multiprocessing.managers", "RebuildProxy"),
        ("meshwit.pycall.pickling.inherited_objects", "fetch"),
    }
)
"""Names in the pickles of objects that only work on the device that made them."""
_BACK: Final = re.compile(r"(?<![^/\\])(?!\.\.?[/\\]|\w:)([^/\\]+)[/\\](?:\.?[/\\])*\.\.(?:[/\\]+|$)")
"""A name, and the `..` that leaves it."""
_POLL_S: Final = 0.2
"""Between two checks for a refusal in another thread or process."""
_OF_PEOPLE: Final = ("/run/media/", "/var/log/", "/var/www/", "/var/mnt/")
"""User data folders that no package uses internally."""
_SYSTEM: Final = (
    "/usr",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/bin",
    "/sbin",
    "/proc",
    "/sys",
    "/dev",
    *WITH_DATA,
    "/System",
    "/Library",
    "/Applications",
    "/private/etc",
    "/private/var/db",
)
_INNER: Final = frozenset({"os", "posixpath", "ntpath", "genericpath", "pathlib", "glob", "subprocess", "io", "shutil"})
"""Modules and packages through which functions ask for files."""
_WRAPPING: Final = (
    __name__,
    f"{__package__}.input_watch",
    f"{__package__}.conventions.",
    f"{__package__}.journalling.first_change",
    f"{__package__}.redirection.",
)
"""Our modules that wrap Python's file functions."""
_OF_PYTHON: Final = frozenset(
    {
        "linecache",
        "tokenize",
        "inspect",
        "traceback",
        "warnings",
        "ctypes.util",
        "platform",
        "sysconfig",
        "pkgutil",
        "zipimport",
        "site",
        "threadpoolctl",
        "importlib._bootstrap",
        "importlib._bootstrap_external",
        "importlib.metadata",
        "_frozen_importlib",
        "_frozen_importlib_external",
        "meshwit.plugins.wheels",
        "matplotlib",
        "matplotlib.font_manager",
        "meshwit.updates.staging",
        "meshwit.updates.own_wheel",
        "importlib_metadata",
    }
)
"""Modules that access files for their own purposes."""


_GO_ON: Final = frozenset({"_rmtree_safe_fd", "_rmtree_safe_fd_step", "_rmtree_unsafe", "_fwalk"})
"""Standard library functions that use paths relative to an open folder, which was already checked."""


class ForeignFiles:
    """Monitors file access by functions in this worker process.

    Args:
        folder: the working directory, below `ABOVE`.
        own: folders the process itself needs.
        modules: prefix of the folders with the caller's modules, which have other siblings on its device.
        files: fills the working directory.

    Attributes:
        outside: decides on hidden and temporary paths.
        paths: None if this device does not know where the caller's folder is.
        installed: the folders of Python and its packages.
    """

    current: ForeignFiles | None = None
    """Set in a process working for a remote caller."""
    call_failed = False
    """Set by a group of calls whose last one raised, and will be repeated."""

    def __init__(self, folder: Path, own: list[Path], modules: Path, files: FileAccesses | None = None) -> None:
        ForeignFiles.current = self
        self._arguments = folder, own, modules
        self._modules = os.path.realpath(modules)
        self._home = _as_folder(Path.home())
        self._folder = _as_folder(folder)
        self._here = os.path.dirname(self._folder).removesuffix(f"{os.sep}{ABOVE}")
        packages = [sys.prefix, sys.base_prefix, sys.exec_prefix, *site.getsitepackages()]
        packages += [each for each in sys.path if each.endswith("-packages")]  # the layers of a built environment
        self.installed = (*map(_as_folder, packages), *(os.path.join(each, "") for each in packages))
        others = [sys.pycache_prefix or sys.prefix, os.environ.get("SYSTEMROOT", sys.prefix)]
        self._needed = tuple(_as_folder(each) for each in (*map(str, own), *packages, *others, *meshwit.__path__))
        temporary = _as_folder(tempfile.gettempdir()), os.path.join(tempfile.gettempdir(), "")
        self._free = (*self._needed, *temporary, *map(_as_folder, _SYSTEM), "/bin/", "/sbin/")
        self._with_data = (*map(_as_folder, WITH_DATA), *(os.path.join(root, "") for root in WITH_DATA))
        self.outside = OutsidePaths(self.installed)
        self._deciding: set[int] = set()
        """Threads within `outside`, whose own file accesses do not count."""
        self._made_now: list[str] = []
        self._has_native_stand_in = False
        """A library has got a stand-in, and may put that path into a table."""
        self.paths: StandInPaths | None = None
        self.unredirected = UnredirectedUse()
        self._module_files = ModuleFiles(self._modules)
        self._local: tuple[str, ...] = ()
        self._refused: Discard | None = None
        self._to_device: Callable[[str], str] = str
        _network_folders()  # loads a library, which must not happen within a call
        self._calls = self._is_initializing = False
        self._task_thread: tuple[int, int] | None = os.getpid(), threading.get_ident()
        self._refusal_file = Path(f"{self._here}.refused")
        self._returning = threading.Lock()
        self._lstat = os.lstat
        self._files = files
        native_files.install()
        sys.addaudithook(self._audit)
        for name in ("stat", "lstat", "access", "readlink"):
            event = "os.readlink" if name == "readlink" else ""
            setattr(os, name, self._wrap(getattr(os, name), event, is_test=name == "access"))
        for name in ("exists", "lexists", "isfile", "isdir", "islink"):
            if isinstance(call := getattr(os.path, name), BuiltinFunctionType):  # on Windows they bypass `os.stat`
                setattr(os.path, name, self._wrap(call, is_test=True))

    def __reduce__(self) -> tuple[Any, ...]:
        """Unpickling it in a child of the worker process watches that child for its whole life."""
        shared = {name: vars(self)[name] for name in ("outside", "paths", "_folder", "_local", "_needed")}
        return ForeignFiles, self._arguments, {"_calls": True, "_task_thread": None, **shared}

    @property
    def is_busy(self) -> bool:
        """True while this thread uses files on behalf of the guard."""
        return bool(self._files and self._files.is_busy) or threading.get_ident() in self._deciding

    def allow(self, local_paths: Iterable[bytes]) -> None:
        """Let calls use these paths of this device."""
        self._local = tuple({*self._local, *(os.path.join(os.fsdecode(path), "") for path in local_paths)})
        self._needed = tuple({*self._needed, *self._local})

    def stand_in(self, calling: Mapping[str, Any]) -> None:
        """Let calls use the absolute paths of a caller, given the fields of its `CallerContext`. Raises OSError."""
        if self._files is None or not (calling.get("shown_folder") and calling.get("system")):
            return
        system = CallerSystem(*calling["system"][: len(CallerSystem._fields)])
        self.paths = self._files.stand_in(system, calling["shown_folder"], calling["home"])
        self._folder = _as_folder(os.getcwd())
        if self.paths is not None:
            self._module_files.adopt(self.paths, calling["module_files"])

    def shown_paths(self) -> StandInPaths | None:
        """The caller's paths, if the running code is to see those rather than this device's."""
        is_for_call = self._calls and not self.is_busy and self.paths and not asks_for_itself(is_whole_path=True)
        return self.paths if is_for_call else None

    def restore_paths(self, text: bytes) -> bytes:
        """Put the caller's paths in place of their stand-ins."""
        if self.paths is None or os.fsencode(os.path.basename(self._here)) not in text:
            return text
        return self.paths.restore(text)

    def follow(self, system: CallerSystem, to_device: Callable[[str], str]) -> None:
        """Read paths as the caller's system does. `to_device` converts their separators."""
        self._to_device = to_device
        if self._files:
            self._files.system = system

    def redirect(self, path: str, event: str = "") -> str:
        """The stand-in for an absolute path of the caller, or for one with `..`. Raises DiscardError."""
        if self.paths is None or not (self.paths.is_absolute(path) or os.pardir in path):
            return path
        if (paths := self.shown_paths()) is None:
            return self._module_files.find_archived(path)
        if not paths.is_absolute(path):
            return self._skip_parents(path) if self._relative(path) else path
        if not self._means_caller(paths.normalize(path), event):
            return path
        return paths.to_device(self._skip_parents(path))

    def _skip_parents(self, path: str) -> str:
        """Remove each `name/..`, whose folder may not have been fetched. Only Windows does so without looking."""
        assert self.paths is not None
        while found := _BACK.search(path):
            if not self.paths.system.is_windows:
                folder = path[: found.end(1)]
                if os.path.islink(folder) or not os.path.isdir(folder):
                    self._refuse(describe_file_use(f"{path}: it passes through a link, or a missing folder"))
            path = path[: found.start()] + path[found.end() :] or os.curdir
        return path

    def _means_caller(self, path: str, event: str = "") -> bool:
        """Whether a normalized absolute path means a file of the caller. The innermost known folder decides."""
        paths = self.paths
        assert paths is not None
        inside = os.path.join(path, "")
        if inside.startswith((*self._local, self._here, self._modules)):
            return False
        if paths.system.is_windows != (os.sep == "\\"):
            return not path.startswith(("\\proc\\", "\\sys\\")) or is_asked_by_program(self.installed)
        if paths.find_below(paths.folder, path) is None and inside.startswith(_network_folders()):
            return False
        has_other_home = os.path.join(paths.home, "") != self._home
        of_caller = paths.folder, self.outside.temporary_top(paths.folder), paths.home if has_other_home else ""
        depth = max((len(each) for each in of_caller if each and paths.find_below(each, path) is not None), default=-1)
        of_device = (*self._free, *self.outside.user_folders, self._home)
        innermost = max(filter(inside.startswith, of_device), key=len, default="")
        if depth > len(innermost) - 1:
            return True
        if innermost == self._home and has_other_home:  # a package may have derived it from this device's home
            return False
        # A named path that both devices lack may be an output. Only in a temporary folder is it taken for scratch.
        return self._is_foreign(path, event or ("" if self.outside.temporary_root(path) else "os.mkdir"), ())

    def spell_listed(self, path: str) -> str:
        """As `spell`, for a folder that the call lists."""
        return self.spell(path, "os.listdir")

    def spell(self, path: str, event: str = "") -> str:
        """The path on this device of the file that a call means. Raises DiscardError."""
        if self.is_busy:
            return path
        path = self.redirect(given := self._to_device(path), event)
        if not (found := self._find_callers(path)):
            return path
        if self.paths is not None and self.paths.is_absolute(given):
            self.unredirected.note_examined(self.paths.to_caller(os.path.normpath(path)))
        files, relative = found
        try:
            spelled = files.spell(relative)
        except (OSError, ValueError) as reason:
            self._refuse(describe_file_use(f"{self._display(relative)}: {reason}"))
        is_whole = os.path.isabs(path) or spelled.startswith("/")
        return path if spelled == relative else files.find_copy(spelled) if is_whole else spelled

    def spell_target(self, source: str, target: str) -> str:
        """As `spell`, for the new name of a file, which keeps the letter case in which the call writes it."""
        folder, name = os.path.split(spelled := self.spell(target))
        written = os.path.basename(self._to_device(target))
        if written not in (name, "") and self._relative(spelled) != self._relative(self.spell(source)):
            self._refuse(describe_file_use(f"{target}: it replaces a file whose name has another letter case"))
        return os.path.join(folder, written) if written else spelled

    def is_callers(self, path: str) -> bool:
        """Whether the running call means one of its caller's paths."""
        return not self.is_busy and self._find_callers(self.redirect(self._to_device(path))) is not None

    def sort_listing(self, path: str, names: Sequence[str]) -> list[str]:
        """The names in a folder, in the order of the caller's disk if it is the caller's."""
        found = self._find_callers(path)
        return found[0].sort_listing(found[1], names) if found else list(names)

    def _find_callers(self, path: str) -> tuple[FileAccesses, str] | None:
        """The caller's folder and the path within it, if the running call means one of its files."""
        files = self._active_mirror() if self._calls and not _is_no_file(path) else None
        relative = self._relative(path) if files else ""
        return (files, relative) if files and relative and not asks_for_itself(is_whole_path=True) else None

    def await_refusals(self) -> None:
        """Abandon the running call once another thread or a child is refused. Blocks for ever."""
        while True:
            time.sleep(_POLL_S)
            with self._returning:
                if self._calls and not self._is_initializing and (reason := self._refusal_elsewhere()):
                    self._calls = False
                    RunningTask.abandon(DiscardError(reason))

    def _refusal_elsewhere(self) -> Discard | None:
        if not self._exists(str(self._refusal_file)):
            return None
        with suppress(msgspec.DecodeError):  # it is still being written
            return msgspec.msgpack.decode(self._refusal_file.read_bytes(), type=Discard)
        return None

    def checked(self, function: Callable[[Any], Any], access: FolderAccess | None = None) -> Callable[[Any], Any]:
        """Wrap a function to use the caller's files through `access`, and to fail where it cannot."""

        def call(item: Any) -> Any:
            if self._files and self._files.left_open:  # what this call wrote there would be lost
                self._refused = describe_file_use(self._files.left_open)
            if self._refused:
                RunningTask.has_connected = False  # its process may have a connection, but it has not begun
                raise DiscardError(self._refused)
            if self._files:
                self._files.access = access
            self._calls, self._made_now, ForeignFiles.call_failed = True, [], False
            self.outside.begin(item)
            self.unredirected.begin()
            self._has_native_stand_in = False
            value, has_returned, has_raised = None, False, False
            try:
                value, has_returned = function(item), True
            except PickledError as error:
                has_raised = not (PACKAGE_WATCH.has_stopped or PACKAGE_WATCH.culprits(error.reason))
                raise
            finally:
                with self._returning:
                    self._calls = False
                self._refused = self._refused or self._refusal_elsewhere()
                returned = self._local_path_in(value) or self.outside.leftover() or self._find_doubt()
                if self.paths is not None:
                    rewrite_output(self.restore_paths)
                reason = self._refused or (describe_file_use(returned) if returned else None)
                is_valid = not (returned or ForeignFiles.call_failed)
                # The failure of a call that has connected counts, and so do its files.
                is_final = RunningTask.has_connected or (has_returned and is_valid)
                self._finish(value, commit=is_final, has_raised=has_raised and is_valid)
                if reason := reason or self._refused:
                    raise DiscardError(reason)
            return value

        return call

    @contextmanager
    def initializing(self, access: FolderAccess | None) -> Iterator[None]:
        """Watch an initializer, whose changes count for the first call. It may use this device's ordinary files."""
        if self._files:
            self._files.access = access
        self._calls = self._is_initializing = True
        try:
            yield
        finally:
            self._calls = self._is_initializing = False
            self._refused = self._refused or self._refusal_elsewhere()
            if self._refused:
                raise DiscardError(self._refused)

    @contextmanager
    def suspended(self) -> Iterator[tuple[FolderAccess, BlobSource, Path]]:
        """Let a call of ours manage the caller's files itself, with a store and a scratch folder. Raises OSError."""
        if not (self._files and self._files.access):
            raise PermissionError("the caller's folder is not available to this device")
        self._calls = False
        try:
            yield self._files.access, self._files.store, Path(self._here).parent
        finally:
            self._calls = True

    def find_exclusive_name(self) -> str:
        """Return a file of the caller's that the call has created exclusively and still has, unless it is temporary."""
        temporary = set(map(os.path.basename, self._made_now))
        names = self._files.list_exclusive() if self._files else ()
        return next((display_path(name) for name in names if os.fsdecode(os.path.basename(name)) not in temporary), "")

    def _local_path_in(self, value: object) -> str:
        """A path of this device that a result holds, as from `os.path.abspath`; empty if there is none."""
        made = (path for path in self._made_now if self._exists(path) and _names(value, os.path.basename(path)))
        has_copy = _names(value, os.path.basename(self._here), with_buffers=self._has_native_stand_in)
        return next(made, "names of its current folder" if has_copy else "")

    def _find_doubt(self) -> str:
        if self._refused or RunningTask.has_connected or self.paths is None or not (files := self._active_mirror()):
            return ""

        def is_callers(path: str) -> bool:
            return not path.startswith(_network_folders()) and self._means_caller(path)

        return self.unredirected.find_doubt(self.paths, is_callers, lambda path: files.locate(path, "", ""))

    def _finish(self, value: Any, *, commit: bool, has_raised: bool) -> None:
        try:
            if self._refused:
                return
            if files := self._active_mirror():
                files.finish(value, commit=commit, has_raised=has_raised)
            elif left := os.listdir(self._folder):
                raise ValueError(min(left))
        except (OSError, ValueError) as reason:
            self._refused = describe_file_use(str(reason))

    def _active_mirror(self) -> FileAccesses | None:
        """The folder, if this process can fetch files for the running call. Its children cannot."""
        is_worker = self._task_thread is not None and self._task_thread[0] == os.getpid()
        return self._files if self._files and self._files.access and is_worker else None

    def _relative(self, path: str) -> str:
        """A path relative to the working directory, or the key of a stand-in outside it; empty for any other."""
        inside = os.path.join(os.path.normpath(os.path.join(self._folder, path)), "")
        if inside.startswith(self._folder):
            return inside.removeprefix(self._folder)[:-1] or "."
        return self.paths.find_key(inside[:-1]) if self.paths else ""

    def _start_program(self, event: str, arguments: tuple[Any, ...]) -> None:
        files, folder = self._active_mirror(), "."
        if event == "subprocess.Popen":
            words, folder = arguments[1], self._relative(os.fsdecode(arguments[2] or "."))
        else:
            words = ["sh", "-c", arguments[0]] if event == "os.system" else arguments[1]
        try:
            words = _split_command_line(words) if isinstance(words, str) else words
            if (
                not (files and folder and not folder.startswith("/") and isinstance(words, list | tuple))
                or event == "os.exec"
            ):
                raise ValueError("it would find the files of another device")
            self._prepare_program(files, [os.fsdecode(each) for each in words], folder, event)
        except (OSError, ValueError) as reason:
            self._refuse(Discard(DiscardReason.PROGRAM, f"starts another program: {reason}"))

    def _prepare_program(self, files: FileAccesses, words: list[str], folder: str, event: str) -> None:
        """Fetch what a program names. The caller's device gets its command without the paths of this device."""
        plain: list[str] = []
        named: list[str] = []
        stand_ins = self.paths.find_stand_ins(words) if self.paths else []
        for word in words:
            value = word.partition("=")[2] if word.startswith("-") else word
            relative = self._relative(value) if value in stand_ins else ""
            if relative.startswith("/"):
                named.append(relative)
                word = "true"
            elif relative:
                word = os.path.join(os.curdir, os.path.relpath(self._folder + relative, self._folder + folder))
            elif os.path.isabs(word):
                self._check(word, event)
            plain.append(word)
        for path in (*stand_ins, *(os.path.join(folder, word) for word in words)):
            self._note_used(path)
        with self.unwatched():
            self.unredirected.note_program()
        files.start(plain, folder, named, stand_ins)

    def _note_used(self, path: str) -> None:
        if self.paths is not None:
            self.unredirected.note_used(self.paths.to_caller(os.path.normpath(os.path.join(self._folder, path))))

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self._files and self._files.is_busy:
            return
        if event in ("tempfile.mkstemp", "tempfile.mkdtemp"):  # not a constant: module globals are gone at exit
            self._made_now.append(os.fsdecode(arguments[0]))
            with self.unwatched():
                self.outside.note_made(self._made_now[-1])
        elif event == "pickle.find_class" and arguments in SHARED_STATE and _is_sent_by_caller():
            self._refuse(SHARES)
        elif event == PROGRAM_FILE:  # like the one above, also in the arguments of an initializer
            self._refuse(describe_file_use(arguments[0]))
        if not self._calls:
            return
        if event == DATABASE:
            self._check(find_database_file(arguments[0]), event, arguments)
        elif event in ("ctypes.dlopen", "ctypes.dlsym"):
            if not (self.is_busy or asks_for_itself()):
                self.unredirected.note_library(*arguments)
        elif event == BY_DESCRIPTOR or (event in LISTING_EVENTS and isinstance(arguments[0], int)):
            if self._files and self._files.has_opened_folder and not asks_for_itself():
                self._refuse(describe_file_use("names in a folder that it has opened as a descriptor"))
        elif event in PATH_COUNTS:
            for path in arguments[: PATH_COUNTS[event]]:
                self._check("." if path is None else path, event, arguments)
        elif event in MODE_COPYING_EVENTS:
            self._check(arguments[0], event, arguments)
        elif event == "pickle.find_class" and arguments[0] in native_files.HOLDERS:
            self._refuse(describe_file_use("of a dataset"))
        elif event in PROGRAM_EVENTS and not self._is_initializing and not asks_for_itself():
            self._start_program(event, arguments)
        elif event == CALL_BEGINS:
            PACKAGE_WATCH.expect(arguments[0])
            if files := self._active_mirror():
                self.unredirected.note_call(*arguments)
                files.prefetch_named(arguments[0], arguments[1], self._to_device)
        elif event in COORDINATING_EVENTS and arguments[0] != -1 and self._files:
            self._coordinate(self._files, event, arguments)

    def _coordinate(self, files: FileAccesses, event: str, arguments: tuple[Any, ...]) -> None:
        if files.has_written and not RunningTask.has_connected:
            self._refuse(describe_file_use("that it locks, or maps for writing"))
        if is_exclusive_lock(event, arguments) and self._active_mirror():
            try:
                files.lock(arguments[0])
            except (OSError, ValueError) as reason:
                self._refuse(describe_file_use(str(reason)))

    def _refuse(self, reason: Discard) -> None:
        self._refused = self._refused or reason
        if (os.getpid(), threading.get_ident()) != self._task_thread:
            self._refusal_file.write_bytes(msgspec.msgpack.encode(reason))
            if self._is_initializing:  # there is no call to abandon, so the initializer must come to its end
                return
            threading.Event().wait()
        raise DiscardError(reason)

    def _wrap(self, call: Callable[..., Any], event: str = "", *, is_test: bool) -> Callable[..., Any]:
        def asked(path: Any, *arguments: Any, **named: Any) -> Any:
            if self._calls and not (self._files and self._files.is_busy) and not self._is_probe_of_import():
                try:
                    self._check(path, event)
                except OtherCaseError:
                    if is_test:
                        return False
                    raise
            return call(path, *arguments, **named)

        asked.__wrapped__ = call  # type: ignore[attr-defined]
        return asked

    def _check(self, given: Any, event: str = "", arguments: tuple[Any, ...] = ()) -> None:
        """Fetch one of the caller's files, or raise DiscardError."""
        if not isinstance(given, str | bytes | os.PathLike):
            return  # a file descriptor
        if _is_no_file(path := self._to_device(os.fsdecode(given))):
            return
        if self._deciding and threading.get_ident() in self._deciding:
            return
        if event == "open" and arguments[2] & WRITE_FLAGS:
            self.unredirected.note_written(path)
        if event in UNTRANSLATED_EVENTS:
            path = self.redirect(path, event)
        elif self.paths and self.paths.is_absolute(path) and self._has_escaped(self.paths.normalize(path)):
            self._refuse(describe_file_use(path))
        if (files := self._active_mirror()) and (relative := self._relative(path)):
            try:
                if not asks_for_itself():
                    files.use(relative, event, arguments)
                    self._has_native_stand_in |= arguments[1:] == (None, 0) and os.path.isabs(path)
                    if event not in READING_EVENTS and event != "os.mkdir":
                        self._note_used(path)
            except OtherCaseError:
                raise
            except (OSError, ValueError) as reason:
                self._refuse(describe_file_use(f"{self._display(relative)}: {reason}"))
        elif not asks_for_itself() and self._is_foreign(path, event, arguments):
            self._refuse(describe_file_use(self._as_written(path)))

    def _display(self, path: str) -> str:
        """An outside path of Windows has a `/` before its drive."""
        return path.removeprefix("/") if self.paths and self.paths.drive else path

    def _has_escaped(self, path: str) -> bool:
        """Whether a path of the caller has reached the system through a function that does not translate it."""
        return not asks_for_itself() and self._means_caller(path)

    def _as_written(self, path: str) -> str:
        """The path without the placeholders for the caller's folders."""
        if self.paths is not None and path.startswith(self.paths.root):
            return self.paths.to_caller(path)
        if not path.startswith((self._modules, self._here)):
            return path
        below = Path(path).parts[len(Path(self._modules).parts) :]
        return os.path.join("…", *dropwhile(ABOVE.name.__eq__, below))

    def _is_foreign(self, path: str, event: str, arguments: tuple[Any, ...]) -> bool:
        lists = event in LISTING_EVENTS
        if path == str(self._refusal_file):
            return False
        if path.startswith(("/proc/", "/sys/")) and not is_asked_by_program(
            self.installed
        ):  # pandas does so on Windows too
            return False
        full = os.path.normpath(path if os.path.isabs(path) else self._folder + path)
        inside = os.path.join(full, "")
        if inside.startswith(self._folder):
            return lists or inside == self._folder or not self._exists(full)  # else the call made or fetched it
        if full.startswith((self._modules, self._here)):
            return lists or not self._exists(full)
        if inside.startswith((*self._needed, *_network_folders())):
            return False
        if not lists and any(each.startswith(inside) for each in (*self._free, self._folder)):
            return False  # a folder above, which a search passes through
        if not (self.outside.temporary_root(full) or inside.startswith(self.outside.user_folders)):
            # A home folder may be inside a system folder, such as `/var/home`.
            if inside.startswith(self._home) or not inside.startswith((*self._free, *self._with_data)):
                if not is_hidden(full):
                    return not (self._is_initializing and self._exists(full))
            elif inside.startswith(_OF_PEOPLE) or not inside.startswith(self._with_data):
                return inside.startswith(_OF_PEOPLE)
        use, files = (
            _path_use(full, event, arguments, is_by_program=is_asked_by_program(self.installed)),
            self._active_mirror(),
        )
        with self.unwatched():
            return self.outside.is_callers(use, files.locate if files else lambda *_: [])

    @contextmanager
    def unwatched(self) -> Iterator[None]:
        """Ignore the file accesses of this thread."""
        self._deciding.add(threading.get_ident())
        try:
            yield
        finally:
            self._deciding.discard(threading.get_ident())

    def _is_probe_of_import(self) -> bool:
        """True if the top level of an installed module asks about a file: SciPy 1.18 does so by a relative path."""
        code = _asking_code()
        return code is not None and code.co_name == "<module>" and code.co_filename.startswith(self.installed)

    def _exists(self, path: str) -> bool:
        try:
            self._lstat(path)
        except OSError:
            return False
        return True


def is_asked_by_program(installed: tuple[str, ...]) -> bool:
    """True if the caller's code, rather than a package in these folders, is accessing a file."""
    code = _asking_code()
    return code is not None and not code.co_filename.startswith(installed)


def _split_command_line(line: str) -> list[str]:
    """The words of a command on Windows, which is one string, as far as they name files. A shell is called `sh`."""
    if shell := re.fullmatch(r'(?i).*\bcmd(?:\.exe)?"? /c (.*)', line, re.DOTALL):
        return ["sh", "-c", shell[1].removeprefix('"').removesuffix('"')]
    return [word.replace('"', "") for word in re.findall(r'(?:"[^"]*"|[^\s"])+', line.replace('\\"', ""))]


def _is_no_file(path: str) -> bool:
    """A SyntaxError opens `<string>`. The null device of Windows looks like a relative path."""
    return path in ("", ":memory:", os.devnull) or (path[0], path[-1]) == ("<", ">")


def _asking_code() -> CodeType | None:
    """The innermost running code outside of this module and Python's file functions."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    return next((each.f_code for each in frames if not _is_inner(str(each.f_globals.get("__name__", "")))), None)


def _is_inner(module: str) -> bool:
    return module.startswith(_WRAPPING) or module.partition(".")[0] in _INNER


def _path_use(path: str, event: str, arguments: tuple[Any, ...], *, is_by_program: bool) -> PathUse:
    """Native code and programs do not say what they do with a path, so that counts as writing."""
    if event != "open":
        return PathUse(path, event not in READING_EVENTS, event == "os.mkdir", is_by_program)
    flags = arguments[2]
    writes = bool(flags & WRITE_FLAGS) or arguments[1:] == (None, 0)
    return PathUse(path, writes, bool(flags & (os.O_TRUNC | os.O_EXCL)), is_by_program)


def _names(outcome: object, name: str, *, with_buffers: bool = False) -> bool:
    """True if the pickled result of a call holds this name. Its buffers may be large, so they are optional."""
    for part in outcome if type(outcome) is tuple else ():
        if type(part) is bytes and os.fsencode(name) in part:
            return True
        for buffer in part if with_buffers and type(part) is list else ():
            if re.search(re.escape(os.fsencode(name)), buffer.read() if isinstance(buffer, Blob) else buffer):
                return True
    return False


def describe_file_use(path: str) -> Discard:
    """Return the reason for stopping a call that uses a file which this device cannot give it."""
    return Discard(DiscardReason.UNSENT, f"uses the file {display_path(os.fsencode(path))}", [os.fsencode(path)])


def _as_folder(path: str | Path) -> str:
    return os.path.join(os.path.realpath(path), "")


def _is_sent_by_caller() -> bool:
    """True if meshwit is loading the current pickle. A task may pass its own shared state to its children."""
    return str(sys._getframe(2).f_globals.get("__name__")).startswith(("meshwit.plugins.", "meshwit.pycall.pickling."))


def asks_for_itself(*, is_whole_path: bool = False) -> bool:
    """True if Python or a package accesses a file for itself, such as for a traceback's source line.

    Args:
        is_whole_path: the path is known not to be relative to an open folder.
    """
    frame = sys._getframe(2)
    while frame is not None:
        name = str(frame.f_globals.get("__name__", ""))
        if name in _OF_PYTHON or (frame.f_code.co_name in _GO_ON and not is_whole_path):
            return True
        if not (_is_inner(name) or name.startswith("importlib.resources")):
            return False
        frame = frame.f_back  # type: ignore[assignment]
    return False


@lru_cache(1)
def _network_folders() -> tuple[str, ...]:
    """Mount points of network drives. Only Windows reaches a server by its name."""
    return (*(["\\\\"] if os.sep == "\\" else []), *list_network_mounts())
