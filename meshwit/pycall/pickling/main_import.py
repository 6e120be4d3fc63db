"""Imports the caller's main file in a worker process, under the name that `multiprocessing` gives it."""

import importlib
import importlib.util
import linecache
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

IMPORTED_MAIN: Final = "__mp_main__"
MAIN_MODULES: Final = "__main__", IMPORTED_MAIN


class _MainLoader:
    """Loads the file by a real import, which the watches in `sys.meta_path` see."""

    def __init__(self, source: bytes, file: str | None, package: str | None) -> None:
        self._source, self._file, self._package = source, file, package

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name == IMPORTED_MAIN else None  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        # Relative imports warn if the spec names another package.
        module.__spec__ = ModuleSpec(f"{self._package}.{IMPORTED_MAIN}", None) if self._package else None
        module.__package__ = self._package
        if self._file:
            module.__file__ = self._file
            lines = importlib.util.decode_source(self._source).splitlines(keepends=True)
            linecache.cache[self._file] = len(self._source), None, lines, self._file  # this device may lack the file
        exec(compile(self._source, self._file or "<string>", "exec", dont_inherit=True), vars(module))


def import_main(source: bytes, file: str | None, package: str | None) -> None:
    """Run the main file, and offer its names in `__main__` too. Raises RuntimeError if the file fails or exits."""
    process = importlib.import_module("multiprocessing").current_process()  # this import defines `IMPORTED_MAIN`
    sys.modules.pop(IMPORTED_MAIN, None)
    sys.meta_path.append(loader := _MainLoader(source, file, package))
    process._inheriting = IMPORTED_MAIN  # `multiprocessing` then refuses to start processes, as under `spawn`
    try:
        names = vars(importlib.import_module(IMPORTED_MAIN))
    except (Exception, SystemExit) as reason:
        message = f"importing the main file failed: {type(reason).__name__}: {reason}"
        raise RuntimeError(message).with_traceback(reason.__traceback__) from None
    finally:
        del process._inheriting
        sys.meta_path.remove(loader)
    vars(sys.modules["__main__"]).update({name: value for name, value in names.items() if not name.startswith("__")})
