"""Stops a call before it uses a package that is missing here, or differs from its caller's.

A call is stopped as soon as anything looks for such a package, so no fallback for an optional import can give another
result. A package that nothing looks for cannot matter, so it never excludes a device or starts a build.
"""

import contextlib
import itertools
import re
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from functools import partial
from importlib import metadata
from importlib.machinery import ModuleSpec
from types import CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.environments.caller import package_folders
from meshwit.environments.descriptions import PackagePin
from meshwit.lazy import is_installed, lazy_module
from meshwit.outcome import PickledError
from meshwit.pycall.pickling.package_versions import difference, loaded_packages, version_of
from meshwit.pycall.pickling.used_names import imported_packages
from meshwit.pycall.worker.import_watch import ImportWatch

if TYPE_CHECKING:
    from meshwit.environments import inventory
else:
    inventory = lazy_module("meshwit.environments.inventory")

_OF_WORKER: Final = frozenset({"cloudpickle", "packaging", "pathspec", "platformdirs", "psutil", "threadpoolctl"})
"""What a worker process may import later for its own use."""
_CAUSES_MAX: Final = 16


class MissingPackageError(Exception):
    """The caller has a module that this device lacks. It is no `ImportError` here, so fallbacks do not catch it."""

    def __init__(self, name: str) -> None:
        super().__init__(f"No module named {name!r}")
        self.name = name

    def __reduce__(self) -> tuple[Any, ...]:
        return partial(ModuleNotFoundError, name=self.name), self.args


class PackageWatch(ImportWatch):
    """Watches the imports of this process, which works for one caller."""

    def __init__(self) -> None:
        self._watched: set[str] = set()
        super().__init__(self._watched, self._load)
        self._versions: dict[str, str] = {}
        self._loaded: Set[str] = frozenset()
        """By the caller. It has the other watched modules too."""
        self._other_contents: dict[str, str] = {}
        self._different: dict[str, str] = {}
        """What this process has looked for and does not match, with the reason."""
        self._preloaded: Set[str] | None = None
        self._python: Mapping[str, Any] | None = None
        self._is_local = self._is_calling = False
        self._depth = 0
        self._expected: CodeType | None = None

    def adopt(self, calling: Mapping[str, Any], controllers: Set[str]) -> None:
        """Compare with this caller from now on, except for the packages of `controllers`."""
        self._python, self._is_local = calling.get("python"), bool(calling["folder"])
        if self._is_local:
            return
        loaded, python = loaded_packages(), self._python or {}
        if self._preloaded is None:
            self._preloaded = loaded.keys() | _OF_WORKER
            sys.meta_path.insert(0, self)
            self._watch_plugins()
        # Without a list of its imports, only the worker's plumbing is known not to matter.
        plumbing = self._preloaded - {"numpy", *python["imported"]} if python else _OF_WORKER | {"msgspec"}
        ignored = {*plumbing, *controllers, *sys.stdlib_module_names}
        self._versions = {name: version for name, version in calling["packages"].items() if name not in ignored}
        self._loaded = {*self._versions, *python.get("loaded", ())} - ignored
        self._watched.clear()
        self._watched.update({*self._loaded, *python.get("available", ())} - ignored)
        self._other_contents = _compare_contents(calling.get("source_packages", {}))
        self._different = {name: reason for name, reason in self._different.items() if name in self._watched}
        for name in self._watched & sys.modules.keys():
            self._compare(name, loaded.get(name, ""))

    @property
    def has_stopped(self) -> bool:
        """True if a call has used a package that does not match the caller's."""
        return bool(self._different)

    def checked(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap a function to fail as soon as it needs another package, and even if it catches that error."""

        def call(item: Any) -> Any:
            self._check()
            self._is_calling = True
            try:
                return function(item)
            except PickledError as error:
                self._forget_missing(error.reason)
                raise
            finally:
                self._is_calling = False
                self._check()

        return call

    def expect(self, function: object) -> None:
        """Stop a call before it begins if its function imports one of the caller's loaded packages that is unfit."""
        if isinstance(function, FunctionType) and function.__code__ is not self._expected:
            may_extend_path = {"sys", "path"} <= set(function.__code__.co_names)  # then only its import can show it
            for name in sorted(imported_packages(function.__code__) & self._loaded):
                if not (may_extend_path or is_installed(name)):
                    raise MissingPackageError(name)
            self._check()
            self._expected = function.__code__

    def culprits(self, error: BaseException | None) -> tuple[str, ...]:
        """The top-level modules with which an environment might prevent this error."""
        if self._python is None:
            return ()
        available = set(() if self._is_local else self._python["available"])
        found = self._different.keys() & available
        for _ in range(_CAUSES_MAX):
            if isinstance(error, ImportError | MissingPackageError) and error.name:
                name = str(error.name).partition(".")[0].replace("-", "_")
                if name in available or self._python["declared"]["requirements"]:
                    found.add(name)
            elif isinstance(error, ImportError):  # libraries name optional dependencies in messages of their own
                words = available.intersection(re.findall(r"\w+", str(error.msg)))
                found |= words - sys.modules.keys() - {"pip", "conda", "uv"}
            error = None if error is None else error.__cause__ or error.__context__
        return tuple(sorted(found))

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """See `ImportWatch`. Raises MissingPackageError, and ValueError for other contents."""
        if name not in self._watched:
            return None
        spec = super().find_spec(name, path, target)
        if spec is None:
            self._note_missing(name)
        elif name in self._other_contents:
            self._compare(name, "")
            if self._is_calling:
                self._check()
        return spec

    def find_distributions(self, context: metadata.DistributionFinder.Context | None = None) -> list[Any]:
        """Find nothing, but notice code that asks for a package by its metadata."""
        name = (getattr(context, "name", None) or "").replace("-", "_")
        if name in self._watched and _importing_file() and not is_installed(name):
            self._note_missing(name)
        return []

    def _watch_plugins(self) -> None:
        """Notice code that asks for entry points which the caller's loaded packages provide."""
        original = metadata.EntryPoints.select

        def select(entries: Any, **wanted: Any) -> Any:
            for name in (self._python or {}).get("plugins", {}).get(wanted.get("group"), ()):
                if name in self._watched and name not in sys.modules and not is_installed(name):
                    self._note_missing(name)
            return original(entries, **wanted)

        metadata.EntryPoints.select = select  # type: ignore[method-assign, assignment]

    def _note_missing(self, name: str) -> None:
        """Packages look for many others, so only those count that the caller has loaded."""
        if (file := _importing_file()) and (name in self._loaded or "-packages" not in file):
            self._different[name] = f"no {name}, unlike the caller"
            if not self._depth:  # an import continues, so that one build gets all that it looks for
                raise MissingPackageError(name)

    def _forget_missing(self, error: BaseException) -> None:
        """An error that nothing has caught leaves no fallback in this process."""
        if isinstance(error, ImportError | MissingPackageError) and error.name not in sys.modules:
            self._different.pop(str(error.name), None)

    @contextlib.contextmanager
    def _load(self, module: ModuleType) -> Iterator[None]:
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1
        if module.__name__ in self._versions:
            self._compare(module.__name__, version_of(module.__name__, module))
        if self._is_calling and not self._depth:
            self._check()

    def _compare(self, name: str, version: str) -> None:
        if reason := self._other_contents.get(name) or (version and difference({name: version}, self._versions)):
            self._different[name] = reason

    def _check(self) -> None:
        if self._different:
            raise ValueError(f"has {min(self._different.values())}")


def _compare_contents(wanted: Mapping[str, Sequence[object]]) -> dict[str, str]:
    """The modules that this device has with other contents than the caller's packages from source, with reasons."""
    found = {}
    for module, fields in wanted.items():
        for pin in msgspec.convert(fields, list[PackagePin]):
            here = inventory.inventory_of(package_folders()).packages.get(pin.name)
            if here is None or not here.pin.has_contents_of(pin):
                found[module] = f"other contents in {pin.name} than the caller's {pin.version}"
    return found


def _importing_file() -> str:
    """The file of the code that looks for a module; empty if meshwit does."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    for frame in itertools.dropwhile(lambda frame: frame.f_globals is globals(), frames):
        module = str(frame.f_globals.get("__name__"))
        package = module.partition(".")[0]
        is_finder = frame.f_code.co_name in ("find_spec", "found_after") or module == ImportWatch.__module__
        if not (is_finder or package in sys.stdlib_module_names):
            return "" if package == "meshwit" else frame.f_code.co_filename
    return ""


PACKAGE_WATCH: Final = PackageWatch()
"""This process's watch."""
