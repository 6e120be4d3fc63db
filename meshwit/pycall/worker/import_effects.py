"""Repeats those imports of the caller's main file that have effects; see `caller_state.main_imports`."""

import contextlib
import importlib
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from types import ModuleType
from typing import Any

from meshwit.lazy import is_installed
from meshwit.pycall.worker.import_watch import ImportWatch


class ImportEffects:
    """The imports of this process's one caller."""

    def __init__(self) -> None:
        self._are_due = False
        self._pending: dict[str, tuple[Sequence[str], bool]] = {}
        self._packages: set[str] = set()
        self._depth = 0
        self._watch = ImportWatch(self._packages, self._loading)

    def take(self, imports: Iterable[Sequence[Any]]) -> None:
        """Note the fields of each `MainImport`."""
        self._pending.clear()
        for module, extends, is_unused in imports:
            self._packages.add(module.partition(".")[0])
            if (extends or is_unused) and module not in sys.modules:
                self._pending[module] = extends, is_unused
        self._are_due = bool(self._pending)
        if self._pending and self._watch not in sys.meta_path:
            sys.meta_path.insert(0, self._watch)

    def before(self, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap a function to import what is due first, as a part of the call, whose use of files is watched."""

        def call(item: Any) -> Any:
            if self._are_due:
                self._run()
            return function(item)

        return call

    def _run(self) -> None:
        """Import what is due, and raise the errors of required modules."""
        self._depth += 1
        try:
            while module := next(filter(self._is_due, self._pending), ""):
                if self._is_required(module):
                    importlib.import_module(module)
                else:
                    _import_optional(module)
                del self._pending[module]
            self._are_due = False
        except BaseException:
            self._are_due = True
            raise
        finally:
            self._depth -= 1

    def _is_due(self, module: str) -> bool:
        extends, is_unused = self._pending[module]
        is_wanted = is_unused or any(name in sys.modules for name in extends)
        return self._is_required(module) or (is_wanted and is_installed(module.partition(".")[0]))

    def _is_required(self, module: str) -> bool:
        """True for a plugin of a loaded package. A module whose name the file uses may be there only for that use."""
        extends, is_unused = self._pending[module]
        return is_unused and any(name in sys.modules for name in extends)

    @contextlib.contextmanager
    def _loading(self, _: ModuleType) -> Iterator[None]:
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1
        if not self._depth:  # a plugin may need the package whose import has loaded this one
            self._run()


def _import_optional(module: str) -> None:
    try:
        importlib.import_module(module)
    except Exception as reason:  # e.g. it needs a screen
        print(f"the program imports {module}, which fails here: {type(reason).__name__}: {reason}", file=sys.stderr)
