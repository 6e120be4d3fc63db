"""Observes the files and variables that the calls of a named map use in this process; see `call_inputs`.

In a file view, the view reports the files and TCP connections, whichever code has used them. Nothing reports `getenv`,
so a call that loads opaque code or starts a program depends on all variables. Without a view there are only Python's
audit events, so such a call has unknown inputs.
"""

import contextlib
import glob
import os
import re
import sys
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import BuiltinFunctionType
from typing import Any, Final

import msgspec

import meshwit
from meshwit.attempts.causes import DiscardError
from meshwit.environments.caller import package_folders
from meshwit.files.unpacked_modules import ABOVE, MODULES
from meshwit.model.job_variables import describes_session
from meshwit.named_paths.classifier import PATH_CHARS_MAX
from meshwit.named_paths.running_strings import is_hidden
from meshwit.outcome import PickledError
from meshwit.pycall.call_inputs import InputLedger
from meshwit.pycall.pickling.by_value import CALL_BEGINS
from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE
from meshwit.pycall.worker import native_files
from meshwit.pycall.worker.audit_events import PROGRAM_EVENTS
from meshwit.pycall.worker.call_reports import CallReports
from meshwit.pycall.worker.file_guard import ForeignFiles, asks_for_itself, describe_file_use
from meshwit.pycall.worker.opaque_code import ExtensionScan, is_opaque_library
from meshwit.pycall.worker.package_watch import MissingPackageError
from meshwit.pycall.worker.redirection.databases import DATABASE, UNKNOWN_DATABASE, find_database_file
from meshwit.pycall.worker.viewed_calls import ViewedCalls
from meshwit.system import known_tools
from meshwit.workspace.file_view.call_protocol import CallStamps
from meshwit.workspace.path_stamps import ABSENT, CallInput, InputKind, stamp_code, stamp_path

_STATUS_EVENT: Final = "meshwit.status"
_READS: Final = {_STATUS_EVENT: InputKind.STATUS, "os.listdir": InputKind.LISTING, "os.scandir": InputKind.LISTING}
_WRITES: Final = {"os.mkdir": 1, "os.remove": 1, "os.rmdir": 1, "os.truncate": 1, "os.rename": 2}
"""The events that change files, each with the number of leading arguments that are paths."""
_OPAQUE: Final = PROGRAM_EVENTS | {"os.fork", "socket.connect", "socket.sendto", PROGRAM_FILE}
_CTYPES: Final = ("ctypes.dlopen", "ctypes.dlsym")
_WATCHED: Final = frozenset({*_READS, *_WRITES, *_OPAQUE, *_CTYPES, "open", "exec", "sqlite3.connect", CALL_BEGINS})
_SPAWNERS: Final = tuple(f"multiprocessing.popen_{name}" for name in ("spawn_posix", "spawn_win32", "forkserver"))
_SYSTEM: Final = ("/proc/", "/sys/", "/dev/null", "/dev/urandom", "/dev/shm/sem.", "/usr/share/", "/usr/lib")
_UNVIEWED: Final = ("/dev/", *(f"{os.fsdecode(folder)}/" for folder in known_tools.SYSTEM_SOFTWARE.entries))
"""A view does not report what is used in these folders."""


class InputWatch:
    """Create it before the process's `ForeignFiles`, and `start` it afterwards, so that it sees files once fetched.

    Args:
        stores, scratch: folders of this device.
    """

    def __init__(self, stores: Sequence[Path], scratch: Path) -> None:
        own = *stores, scratch, os.path.dirname(os.__file__), *package_folders(), *meshwit.__path__
        self._ignored = tuple(os.path.join(str(folder), "") for folder in own)
        self._modules = str(scratch / MODULES)
        self._folder = self._main_file = ""
        self._ledger, self._view = InputLedger(uuid.uuid4().hex[:16]), ViewedCalls.current
        self._is_active = self._has_called = self._is_served = False
        self._reports: CallReports | None = None
        self._busy: set[int] = set()
        self._sources: Mapping[str, bytes] = {}
        self._executed: set[str] = set()
        self._code_files: set[str] = set()
        self._examined: set[str] = set()
        self._read: dict[tuple[InputKind, str], str] = {}
        self._written: set[str] = set()
        self._appended: set[str] = set()
        self._mentioned: set[str] = set()
        self._contents: dict[str, tuple[str, str]] = {}
        self._extensions = ExtensionScan()
        _audit_status_calls()

    def start(self, calling: Mapping[str, Any]) -> None:
        """Begin in the caller's folder, or its copy. What modules read from now on counts for all calls.

        Args:
            calling: the fields of the `CallerContext`.
        """
        self._sources, self._is_served = calling["sources"], calling["serves_folder"]
        if self._folder:
            if ForeignFiles.current is not None:  # its copy moves if the caller changes its folder
                self._folder = os.path.join(os.getcwd(), "")
            return
        self._main_file = os.fsdecode(calling["main_file"])
        self._code_files.add(self._main_file)
        if calling["folder"] and calling["report"]:
            self._reports = CallReports(calling["report"], lambda: self._is_active)
        self._folder, self._is_active = os.path.join(os.getcwd(), ""), True
        if ForeignFiles.current is None and self._view is None:
            native_files.install()
        sys.addaudithook(self._audit)
        self._watch_variables()

    def _watch_variables(self) -> None:
        environ: Any = os._Environ
        lookup, iterate = environ.__getitem__, environ.__iter__
        # Copying the environment looks up the very strings that listing it has made. The listing covers those, and
        # noting them by name would make the variables of the terminal count.
        listed: dict[str | bytes, str | bytes] = {}

        def read_variable(variables: object, name: str | bytes) -> Any:
            if self._is_active and listed.get(name) is not name and not describes_session(os.fsdecode(name)):
                self._read[InputKind.VARIABLE, os.fsdecode(name)] = ABSENT
            return lookup(variables, name)

        def list_variables(variables: object) -> Any:
            names = list(iterate(variables))
            if self._is_active:
                self._read[InputKind.VARIABLE, ""] = ABSENT
                listed.update((name, name) for name in names)
            return iter(names)

        environ.__getitem__, environ.__iter__ = read_variable, list_variables

    def pause(self) -> None:
        """Observe nothing until the next call."""
        self._is_active = False

    def traced(self, function: Callable[[Any], Any], *, is_caller_absent: bool) -> Callable[[Any], Any]:
        """Wrap a task to add its `CallTrace` to its result.

        Without the caller's device, an exception that may be due to this device is not the call's outcome.
        """

        def call(item: Any) -> Any:
            named = item[-1].split(b"\0") if item[-1] else []
            if is_caller_absent:
                _require_files(named, is_served=self._is_served)
            self._is_active, self._written, self._mentioned = True, set(), set()
            try:
                outcome = function(item)
            except PickledError as error:
                if is_caller_absent and _may_be_local(error.reason):
                    raise error.reason from error.reason.__cause__
                self._record_call(named)
                raise
            finally:
                self.pause()
            outputs = self._record_call(named)
            has_returned = outcome[0]
            return *outcome, [msgspec.msgpack.encode(self._ledger.take_trace(outputs))] if has_returned else []

        return call

    def _record_call(self, named: list[bytes]) -> list[CallInput]:
        """Give the inputs of the call that has just ended to the ledger, and return its outputs."""
        self.pause()
        with self.unobserved():
            for package in self._extensions.find_new():
                self._note_opaque(package)
            if self._view is None:
                self._note_unobservable()
            elif any(map(sys.modules.__contains__, _SPAWNERS)):
                self._note_child()
            inputs, outputs = self._take_audited()
            if self._view is not None and self._view.stamps:
                stamps = msgspec.msgpack.decode(self._view.stamps, type=CallStamps)
                self._view.stamps = b""
                inputs.update(self._select_viewed(stamps))
                outputs += [self._describe(kind, os.fsdecode(path), stamp) for kind, path, stamp in stamps.outputs]
                if stamps.servers:
                    inputs.add(CallInput(InputKind.UNKNOWN, b""))
                if self._reports is not None:
                    self._reports.note_servers(stamps.servers)
            if self._reports is not None:
                self._reports.end_call(inputs)
        self._examined = set()
        self._ledger.add_call(named, inputs)
        return outputs

    def _note_opaque(self, package: str) -> None:
        if self._view is None:
            self._read[InputKind.UNKNOWN, package] = ABSENT
        else:
            self._read[InputKind.VARIABLE, ""] = ABSENT
        if self._reports is not None:
            self._reports.note_opaque(f"native code ({package})")

    def _note_ctypes(self, library: Any, function: object = "") -> None:
        """Note the loading of a library, given its path, or the lookup of a function, given the loaded library."""
        path = getattr(library, "_name", "?") if function else library
        if is_opaque_library(os.fsdecode(path or ""), str(function)):
            self._note_opaque("ctypes")

    def _note_unobservable(self) -> None:
        if any(map(sys.modules.__contains__, _SPAWNERS)):
            self._read[InputKind.UNKNOWN, ""] = ABSENT
        for path in self._mentioned - self._written - self._appended:  # for native code that raises no events
            if os.path.isfile(path):
                self._note_read(InputKind.CONTENT, path)

    def _note_child(self) -> None:
        """Another process may read any variable, and may run the main file as it is on disk."""
        self._read[InputKind.VARIABLE, ""] = ABSENT
        if self._main_file not in self._executed:
            self._code_files.discard(self._main_file)

    def _take_audited(self) -> tuple[set[CallInput], list[CallInput]]:
        written = {path: stamp_path(InputKind.CONTENT, path) for path in self._written}
        inputs = {
            self._describe(InputKind.CONTENT, name, written[name])
            if name in written and kind is not InputKind.LISTING
            else self._describe(kind, name, stamp)
            for (kind, name), stamp in self._read.items()
            if kind is not InputKind.STATUS or name not in self._code_files
        }
        self._read = {}
        outputs = [self._describe(InputKind.CONTENT, path, stamp) for path, stamp in written.items() if stamp]
        extended = {path: stamp_path(InputKind.APPENDED, path) for path in self._appended}
        outputs += [self._describe(InputKind.APPENDED, path, stamp) for path, stamp in extended.items() if stamp]
        return inputs, outputs

    def _select_viewed(self, stamps: CallStamps) -> Iterator[CallInput]:
        """Modules count by their code. Opening a file examines it, so its time counts only if Python asked for it."""
        for kind, name, stamp in stamps.inputs:
            path = os.fsdecode(name)
            if path not in self._code_files and not os.path.join(path, "").startswith(self._ignored):
                yield self._describe(kind, path, stamp)
                if path in self._examined and name in stamps.statuses:
                    yield self._describe(InputKind.STATUS, path, stamps.statuses[name])

    def _describe(self, kind: InputKind, name: str, stamp: str) -> CallInput:
        if name.startswith(self._modules):
            kind, name = InputKind.ARCHIVED, name.partition(f"{ABOVE}{os.sep}")[2]
        elif os.path.join(name, "").startswith(self._folder):
            name = name[len(self._folder) :]
        elif ForeignFiles.current is not None and ForeignFiles.current.paths is not None:
            name = ForeignFiles.current.paths.to_caller(name)
        return CallInput(kind, os.fsencode(name.replace(os.sep, "/")), stamp)

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if not self._is_active or event not in _WATCHED or threading.get_ident() in self._busy:
            return
        if ForeignFiles.current is not None and ForeignFiles.current.is_busy:
            return
        if event == DATABASE:
            arguments = find_database_file(arguments[0]), *arguments[1:]
        if event in _CTYPES:
            self._note_ctypes(*arguments)
        elif event == "exec" or not asks_for_itself():
            with self.unobserved():
                if event == CALL_BEGINS and not self._has_called:
                    self._share_early_reads()
                if self._reports is not None:
                    self._reports.note_event(event, arguments, self._resolve)
                if self._view is None or not self._leave_to_view(event, arguments):
                    self._observe(event, arguments)

    def _share_early_reads(self) -> None:
        self._has_called = True
        paths = [name for _, name in self._read]
        paths += map(os.fsdecode, self._view.list_read()) if self._view else ()
        self._ledger.share(self._describe(InputKind.CONTENT, path, ABSENT).name for path in paths)

    def _leave_to_view(self, event: str, arguments: tuple[Any, ...]) -> bool:
        """Return whether the view reports the files of an event, and if so note what it does not see."""
        if event in PROGRAM_EVENTS:  # another search path may lead to another program
            self._read[InputKind.VARIABLE, "PATH"] = ABSENT
        if event in PROGRAM_EVENTS or event == "os.fork":
            self._note_child()
            return True
        if event == CALL_BEGINS:
            return True
        if event == "exec" or event in _OPAQUE:
            return False
        path = self._resolve(arguments[0])
        if event == _STATUS_EVENT:
            self._examined.add(path)
        if event == "open" and path in self._code_files:  # the call takes a module's file as data
            return False
        return path.startswith(self._folder) or not path.startswith(_UNVIEWED)

    def _observe(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event in _OPAQUE or (event == "sqlite3.connect" and arguments[0] == UNKNOWN_DATABASE):
            self._read[InputKind.UNKNOWN, ""] = ABSENT
        elif event == CALL_BEGINS:
            mentions = _list_mentions(*arguments)
            self._mentioned.update(filter(None, map(self._resolve, mentions)))
        elif event in _WRITES:
            self._written.update(filter(None, map(self._resolve, arguments[: _WRITES[event]])))
        elif event == "exec":
            self._note_code(self._resolve(getattr(arguments[0], "co_filename", "")))
        elif path := self._resolve("." if arguments[0] is None else arguments[0]):
            if event in _READS:
                self._note_read(_READS[event], path)
            elif event == "open" and arguments[1:] != (None, 0):
                self._note_opened(path, arguments[2])
            else:
                self._note_native(path)
                self._note_read(InputKind.CONTENT, "" if event == "open" else f"{path}-wal")

    def _note_code(self, path: str) -> None:
        if not path or path in self._executed or not os.path.isfile(path):
            return
        self._executed.add(path)
        self._code_files |= {path, os.path.realpath(path)}
        names = (name for name in self._sources if getattr(sys.modules.get(name), "__file__", None) == path)
        name = next(names, None)
        self._read[InputKind.CODE, path] = stamp_code(self._sources[name]) if name else stamp_path(InputKind.CODE, path)

    def _note_opened(self, path: str, flags: int) -> None:
        if not flags & (os.O_WRONLY | os.O_TRUNC | os.O_EXCL):
            self._note_read(InputKind.CONTENT, path)
        if flags & (os.O_WRONLY | os.O_RDWR):
            (self._appended if flags & os.O_APPEND else self._written).add(path)

    def _note_native(self, path: str) -> None:
        """Native code may create the path, expand it as a pattern, or read all below it."""
        while glob.has_magic(path) and not os.path.exists(path):
            path = os.path.dirname(path)
        self._note_read(InputKind.CONTENT, path)
        if not os.path.exists(path):
            self._written.add(path)
        for folder, _, names in os.walk(path):
            self._note_read(InputKind.LISTING, folder)
            for name in names:
                self._note_read(InputKind.STATUS, os.path.join(folder, name))

    def _note_read(self, kind: InputKind, path: str) -> None:
        if not path or self._read.get((kind, path)):
            return
        if path.startswith(self._modules) and not (kind is InputKind.CONTENT and os.path.isfile(path)):
            return
        if kind is InputKind.CONTENT:
            status = stamp_path(InputKind.STATUS, path)
            if path not in self._contents or self._contents[path][0] != status:
                self._contents[path] = status, stamp_path(kind, path)
        self._read[kind, path] = self._contents[path][1] if kind is InputKind.CONTENT else stamp_path(kind, path)

    def _resolve(self, given: object) -> str:
        """The absolute path; empty unless it can be one of the caller's."""
        if not isinstance(given, str | bytes | os.PathLike) or (name := os.fsdecode(given))[:1] in ("", "<"):
            return ""
        inside = os.path.join(path := os.path.abspath(name), "")
        is_remote, is_in_folder = ForeignFiles.current is not None, inside.startswith(self._folder)
        paths = ForeignFiles.current.paths if ForeignFiles.current else None
        if is_remote and (is_in_folder or path.startswith(self._modules) or (paths and paths.to_caller(path) != path)):
            return path
        if inside.startswith(self._ignored) or (path.startswith(_SYSTEM) and not is_in_folder):
            return ""
        is_of_device = is_remote and (self._folder.startswith(inside) or (is_hidden(path) and not os.path.isfile(path)))
        return "" if is_of_device else path

    @contextlib.contextmanager
    def unobserved(self) -> Iterator[None]:
        """Keep the file accesses of a block from counting as inputs or outputs."""
        self._busy.add(threading.get_ident())
        try:
            with ForeignFiles.current.unwatched() if ForeignFiles.current else contextlib.nullcontext():
                yield
        finally:
            self._busy.discard(threading.get_ident())


def _require_files(named: list[bytes], *, is_served: bool) -> None:
    """Fetch the files that an item names, or stop its call. Native code might miss them unnoticed."""
    for name in named if is_served else ():
        os.path.exists(os.fsdecode(name))
    if named and not is_served:
        raise DiscardError(describe_file_use(os.fsdecode(named[0])))


def _may_be_local(error: BaseException) -> bool:
    """Native libraries have their own exceptions for a missing file."""
    mentions_file = re.search(r"(?i)\b(file|path|directory|open)", str(error))
    return isinstance(error, OSError | ImportError | MissingPackageError) or bool(mentions_file)


def _list_mentions(function: Any, arguments: tuple[Any, ...]) -> list[object]:
    values = list(arguments)
    if code := getattr(function, "__code__", None):
        values += [*code.co_consts, *map(getattr(function, "__globals__", {}).get, code.co_names)]
    return [value for value in values if isinstance(value, str | Path) and len(str(value)) <= PATH_CHARS_MAX]


def _audit_status_calls() -> None:
    """Python raises no audit event for these."""
    tests = [(os.path, name) for name in ("exists", "lexists", "isfile", "isdir")]
    for module, name in ((os, "stat"), (os, "lstat"), (os, "access"), *tests):
        if isinstance(original := getattr(module, name), BuiltinFunctionType):
            setattr(module, name, _audited(original))


def _audited(original: Callable[..., Any]) -> Callable[..., Any]:
    def call(path: Any, *arguments: Any, **named: Any) -> Any:
        sys.audit(_STATUS_EVENT, path)
        return original(path, *arguments, **named)

    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks, os.supports_effective_ids):
        if original in supported:
            supported.add(call)
    return call
