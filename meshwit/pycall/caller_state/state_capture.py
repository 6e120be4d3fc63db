"""Describe the Python caller so worker processes can reproduce its state.

Its own modules are those outside Python and its installed packages; workers import them from the same files.
Reloading one (`importlib.reload`) makes the caller a new tenant, whose functions run in new processes, never with
old code. So does editing their files, though tasks run the loaded code until a reload.
"""

import contextlib
import multiprocessing
import os
import sys
import threading
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Final

import msgspec

from meshwit.pycall.assignments.capture import ASSIGNMENTS
from meshwit.pycall.caller_context import CallerContext
from meshwit.pycall.caller_state.import_capture import describe_imports
from meshwit.pycall.caller_state.main_file import MainFile
from meshwit.pycall.caller_state.main_imports import MAIN_IMPORTS
from meshwit.pycall.caller_state.module_edits import AUTORELOAD, GONE, ModuleEdits, file_state, warn_stale_imports
from meshwit.pycall.caller_state.module_settings import SETTINGS
from meshwit.pycall.caller_state.process_settings import PROCESS_SETTINGS
from meshwit.pycall.caller_state.watched_names import WatchedNames
from meshwit.pycall.caller_system import describe_system
from meshwit.pycall.function_calls import pack_initializer
from meshwit.pycall.own_code import is_own_file
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.system import SYSTEM

SOURCE_BYTES_MAX: Final = 1024 * 1024
"""Above this size, streams carry only edited modules; a process started after a later edit reads the file."""
_RUN: Final = uuid.uuid4().hex
_NEVER_OWN: Final = (*MAIN_MODULES, "meshwit")


class _LoadedCode:
    """The caller's modules, each with its import spec."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._modules: dict[str, ModuleType] = {}
        self._names = WatchedNames()
        self._files: dict[str, tuple[int, int]] = {}
        self._count = 0
        self._version = 0

    def version(self) -> int:
        """A number that changes whenever a module is reloaded."""
        with self._lock:
            known = sys.modules
            is_new = not self._names.are_unchanged()
            if AUTORELOAD in known:  # it changes modules in place as soon as their files change
                files = {name: file_state(str(module.__file__)) for name, module in self._modules.items()}
                is_new |= any(self._files.get(name, at) != at for name, at in files.items())
                self._files = files
            if is_new:
                self._version += 1
            if is_new or len(known) != self._count:
                self._count = len(known)
                own = _loaded_user_modules()
                if is_new or own != self._modules:
                    self._note(own)
                if is_new and AUTORELOAD not in known:
                    warn_stale_imports(own)
            return self._version

    def modules(self) -> Mapping[str, ModuleType]:
        """The caller's own modules that are loaded: the same mapping until they change."""
        self.version()
        return self._modules

    def _note(self, modules: dict[str, ModuleType]) -> None:
        self._modules, self._names = modules, WatchedNames()
        for name, module in modules.items():
            if name not in self._files:  # a notebook may enable autoreload later
                self._files[name] = file_state(str(module.__file__))
            self._names.add(sys.modules, name, module)
            self._names.add(vars(module), "__spec__", vars(module).get("__spec__"))


_code = _LoadedCode()
_edits = ModuleEdits()


class _Environment:
    """The caller's environment variables, working directory, module search path and file mode mask."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known: object = None
        self._version = 0
        self._folder = ""

    def version(self) -> int:
        """A number that changes whenever one of them has."""
        variables = dict(getattr(os.environ, "_data", os.environ))  # those of `os.environ` are decoded one by one
        with contextlib.suppress(OSError):  # it was removed
            self._folder = os.getcwd()
        now = variables, self._folder, sys.path[:], SYSTEM.poll_umask()
        with self._lock:
            if now != self._known:
                self._known = now
                self._version += 1
            return self._version


_environment = _Environment()


def environment_version() -> int:
    """A number that changes with an environment variable, the folder, `sys.path` or the umask. Takes microseconds."""
    return _environment.version()


def code_version() -> int:
    """A number that changes whenever the caller reloads one of its modules. Takes microseconds."""
    return _code.version()


def settings_version() -> int:
    """A number that changes with any setting of the process or of the caller's modules."""
    version = SETTINGS.current(_code.modules()).version + PROCESS_SETTINGS.current().version + MAIN_IMPORTS.version()
    return version + ASSIGNMENTS.update(SETTINGS.follows)


def capture_context(
    initializer: object = None,
    owner: str = "",
    modules: Sequence[tuple[str, int]] = (),
    packages: Mapping[str, str] | None = None,
    tasks_max: int = 0,
    *,
    reuses_processes: bool = False,
    main: MainFile | None = None,
) -> CallerContext:
    """Snapshot the caller.

    Args:
        modules: its module archive; see `module_archive`.
        packages: versions of its loaded packages.
        initializer: a function and its arguments, called once per worker process.
        owner: the executor's id. It gets its own processes unless it `reuses_processes`.
        tasks_max: see `CallerContext`.
        main: the main file, if worker processes import it.
    """
    prepared = pack_initializer(initializer, main)
    version = code_version() + _edits.version(_code.modules())
    tenant = "-".join(filter(None, (_RUN, str(version), "" if reuses_processes else owner)))
    path = _list_path(folder := os.getcwd())
    _, settings, values = SETTINGS.current(_code.modules())
    _, calls, resets = PROCESS_SETTINGS.current()
    loaded = _code.modules()
    ASSIGNMENTS.update(SETTINGS.follows)
    ASSIGNMENTS.warn(imports_main=main is not None)
    calls, private_assignments = ASSIGNMENTS.pack(calls, loaded)
    same, edited = _edits.code(loaded)
    files = {each.name: str(loaded[each.name].__file__) for each in edited}
    removed = {name: file for name, file in files.items() if file_state(file) == GONE}
    is_small = sum(len(each.code) for each in same) <= SOURCE_BYTES_MAX
    sources = {each.name: each.code for each in [*(same if is_small else ()), *edited]}
    return CallerContext(
        tenant=tenant,
        folder=folder,
        path=path,
        environment=dict(os.environ),
        initializer=prepared,
        modules=list(modules),
        packages=dict(packages or {}),
        settings=settings,
        calls=calls,
        name=_name(),
        values=values,
        executor=owner,
        resets=resets,
        tasks_max=tasks_max,
        sources=sources,
        removed=removed,
        separate_stderr=True,
        serves_folder=True,
        authkey=bytes(multiprocessing.current_process().authkey),
        imports=MAIN_IMPORTS.current(),
        umask=SYSTEM.poll_umask(),
        system=describe_system(folder),
        private_assignments=private_assignments,
        shown_folder=folder,
        home=os.path.expanduser("~"),
        module_files=_list_files({"__main__": sys.modules["__main__"], **loaded}),
    )


def _list_files(modules: Mapping[str, ModuleType]) -> dict[str, str]:
    files = {name: getattr(module, "__file__", None) for name, module in modules.items()}
    return {name: str(file) for name, file in files.items() if isinstance(file, str) and file.isprintable()}


def capture_ahead(owner: str) -> CallerContext:
    """Describe only what templates need. Nothing is pickled, so any thread may call this while the program runs."""
    folder = os.getcwd()
    context = CallerContext(f"{_RUN}-ahead-{owner}", folder, _list_path(folder), dict(os.environ), is_ahead=True)
    return msgspec.structs.replace(context, program_imports=capture_imports(context, imports_main=False))


def _list_path(folder: str) -> list[str]:
    path = [str(os.path.join(folder, each)) for each in sys.path]  # messages take no subclasses of str
    return path + sorted(
        {_folder_of(module) for name, module in _code.modules().items() if "." not in name} - set(path)
    )


def capture_imports(context: CallerContext, *, imports_main: bool) -> bytes:
    """Return the `program_imports` for a snapshot that was just taken."""
    if SYSTEM.name != "linux":
        return b""
    sources = {each.name: each.code for part in _edits.code(_code.modules()) for each in part}
    own_path = [folder for folder in context.path if is_own_file(os.path.join(folder, ""))]
    return describe_imports(sources, own_path, context.initializer, imports_main=imports_main).pack()


def _folder_of(module: ModuleType) -> str:
    """The folder in which a module was found; the caller may have left it since."""
    file = Path(str(module.__file__)).absolute()
    return str(file.parents[1] if file.stem == "__init__" else file.parent)


def _name() -> str:
    """The name of the caller's file."""
    name = os.path.basename(sys.argv[0] if sys.argv else "")
    return "notebook" if "ipykernel" in name else name if name not in ("", "-c") else "python"


def context_for(activity: str) -> CallerContext | None:
    """Snapshot the caller if the activity calls functions; other activities do not depend on it."""
    return capture_context() if activity.casefold().startswith("python.") else None


def edited_modules() -> dict[str, bytes]:
    """The code that the caller has loaded from files which were edited or removed since, by the name of the module."""
    return {each.name: each.code for each in _edits.code(_code.modules())[1]}


def own_modules() -> dict[str, Path]:
    """The files of the caller's own modules that are loaded, by name."""
    return {name: Path(str(module.__file__)) for name, module in _loaded_user_modules().items()}


def own_module_names() -> list[str]:
    """The keys of `own_modules`, without a scan of all modules."""
    return list(_code.modules())


def _loaded_user_modules() -> dict[str, ModuleType]:
    # Other threads import. `list(items())` is not atomic: its tuples start the garbage collector, which lets them run.
    return {name: module for name, module in sys.modules.copy().items() if _is_own(name, module)}


def _is_own(name: str, module: ModuleType) -> bool:
    file = getattr(module, "__file__", None)
    return name.partition(".")[0] not in _NEVER_OWN and isinstance(file, str) and is_own_file(file)
