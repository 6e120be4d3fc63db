"""Finds out which packages a call needs that are missing here, or differ from its caller's.

Only actual imports count, so packages that the caller merely has loaded never exclude a device or start a build.
"""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Set
from types import ModuleType
from typing import Any, Final

from meshwit.pycall.pickling.package_versions import difference, loaded_packages, version_of
from meshwit.pycall.worker.import_watch import ImportWatch

_OF_WORKER: Final = frozenset({"cloudpickle", "packaging", "pathspec", "platformdirs", "psutil", "threadpoolctl"})
"""What a worker process may import later for its own use."""
_CAUSES_MAX: Final = 16


class PackageWatch:
    """Watches the imports of this process, which works for one caller."""

    def __init__(self) -> None:
        self._versions: dict[str, str] = {}
        self._different: dict[str, str] = {}
        self._preloaded: Set[str] | None = None
        self._python: Mapping[str, Any] | None = None
        self._is_local = self._is_calling = False

    def adopt(self, calling: Mapping[str, Any], controllers: Set[str]) -> None:
        """Compare with this caller from now on, except for the packages of `controllers`."""
        self._python, self._is_local = calling.get("python"), bool(calling["folder"])
        if self._is_local:
            return
        loaded = loaded_packages()
        if self._preloaded is None:
            self._preloaded = loaded.keys() | _OF_WORKER
            sys.meta_path.insert(0, ImportWatch(self._versions, self._loading))
        # Without a list of its imports, only the worker's plumbing is known not to matter.
        ignored = self._preloaded - {"numpy", *self._python["imported"]} if self._python else _OF_WORKER | {"msgspec"}
        self._versions.clear()
        self._versions.update(calling["packages"])
        for name in (*ignored, *controllers):
            self._versions.pop(name, None)
        self._different = {name: reason for name, reason in self._different.items() if name in self._versions}
        for name, version in loaded.items():
            self._compare(name, version)

    @property
    def has_stopped(self) -> bool:
        """True if a call has used a package that does not match the caller's."""
        return bool(self._different)

    def checked(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap a function to fail as soon as it imports another version, and even if it catches that error."""

        def call(item: Any) -> Any:
            self._check()
            self._is_calling = True
            try:
                return function(item)
            finally:
                self._is_calling = False
                self._check()

        return call

    def culprits(self, error: BaseException | None) -> tuple[str, ...]:
        """The top-level modules with which an environment might prevent this error."""
        if self._python is None:
            return ()
        available = set(() if self._is_local else self._python["available"])
        found = self._different.keys() & available
        for _ in range(_CAUSES_MAX):
            if isinstance(error, ImportError) and error.name:
                name = str(error.name).partition(".")[0].replace("-", "_")
                if name in available or self._python["declared"]["requirements"]:
                    found.add(name)
            elif isinstance(error, ImportError):  # libraries name optional dependencies in messages of their own
                words = available.intersection(re.findall(r"\w+", str(error.msg)))
                found |= words - sys.modules.keys() - {"pip", "conda", "uv"}
            error = None if error is None else error.__cause__ or error.__context__
        return tuple(sorted(found))

    @contextlib.contextmanager
    def _loading(self, module: ModuleType) -> Iterator[None]:
        yield
        self._compare(module.__name__, version_of(module.__name__, module))
        if self._is_calling:
            self._check()

    def _compare(self, name: str, version: str) -> None:
        if version and (reason := difference({name: version}, self._versions)):
            self._different[name] = reason

    def _check(self) -> None:
        if self._different:
            raise ValueError(f"has {min(self._different.values())}")


PACKAGE_WATCH: Final = PackageWatch()
"""This process's watch."""
