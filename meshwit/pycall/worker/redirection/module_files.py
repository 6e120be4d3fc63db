"""Gives the caller's modules the `__file__` that they have on its device, so that paths beside them are the caller's.

They are still imported from their unpacked archive. Python itself finds that copy under the caller's path too.
"""

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import contextmanager
from importlib.machinery import FileFinder, ModuleSpec, SourceFileLoader
from types import ModuleType
from typing import Any

from meshwit.pycall.worker.import_watch import ImportWatch, found_after
from meshwit.pycall.worker.redirection.stand_in_paths import StandInPaths


class ModuleFiles:
    """The modules of this process's one caller.

    Args:
        archives: the prefix of the folders with unpacked modules.
    """

    def __init__(self, archives: str) -> None:
        self._archives = archives
        self._paths: StandInPaths | None = None
        self._files: Mapping[str, str] = {}
        self._folders: dict[str, str] = {}
        """The unpacked folder for each of the caller's that a module was imported from."""
        self._libraries = ImportWatch({"ctypes"}, self._importing_ctypes)

    def adopt(self, paths: StandInPaths, files: Mapping[str, str]) -> None:
        """Use these files, by the names of their modules, for further imports."""
        if self._paths is None:
            sys.meta_path[:0] = self, self._libraries
            sys.path_hooks.insert(0, self._make_finder)
            if "ctypes" in sys.modules:
                self._adapt_libraries(sys.modules["ctypes"])
        self._paths, self._files = paths, files

    def find_archived(self, path: str) -> str:
        """Return the unpacked copy of an absolute path of the caller, or the same path if it has none."""
        if self._paths is None or not self._folders or not self._paths.is_absolute(path):
            return path
        normal = self._paths.normalize(path)
        for folder, unpacked in list(self._folders.items()):
            rest = self._paths.find_below(folder, normal)
            if rest is not None and _exists(copy := os.path.join(unpacked, rest)):
                return copy
        return path

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """See `ImportWatch`."""
        spec = found_after(self, name, path, target)  # type: ignore[arg-type]
        if spec is None or type(loader := spec.loader) is not SourceFileLoader:
            return spec
        if str(spec.origin).startswith(self._archives) and (file := self._find_original(name, loader.path)):
            load, read = loader.exec_module, loader.get_data

            def exec_module(module: ModuleType) -> None:
                module.__file__ = file
                load(module)

            vars(loader).update(exec_module=exec_module, get_data=lambda path: read(self.find_archived(path)))
        return spec

    def _find_original(self, name: str, unpacked: str) -> str:
        """A module that the caller has not loaded lies in its package, or else beside the main file."""
        assert self._paths is not None
        separator = "\\" if self._paths.system.is_windows else "/"
        if not (file := self._files.get(name, "")):
            package = name.rpartition(".")[0]
            neighbour = getattr(sys.modules.get(package), "__file__", "") if package else self._files.get("__main__")
            if not neighbour or neighbour.startswith(self._archives):
                return ""
            names = unpacked.split(os.sep)[-2 if unpacked.endswith(f"{os.sep}__init__.py") else -1 :]
            file = separator.join([neighbour.rpartition(separator)[0], *names])
        if not self._paths.is_absolute(file):
            return ""
        self._folders[self._paths.normalize(file.rpartition(separator)[0] + separator)] = os.path.dirname(unpacked)
        return file

    def _make_finder(self, entry: str) -> Any:
        """For a module that adds its own folder to `sys.path`."""
        if (copy := self.find_archived(entry)) == entry:
            raise ImportError(entry)
        finder = next(filter(None, (_try_hook(hook, copy) for hook in sys.path_hooks[::-1])), None)
        return finder or FileFinder(copy)

    @contextmanager
    def _importing_ctypes(self, module: ModuleType) -> Any:
        yield
        self._adapt_libraries(module)

    def _adapt_libraries(self, ctypes: Any) -> None:
        """A package's library may need others beside it, which only the archive is sure to have."""
        initialize = ctypes.CDLL.__init__

        def load(library: Any, name: Any, *arguments: Any, **named: Any) -> None:
            is_path = isinstance(name, str | os.PathLike)
            initialize(library, self.find_archived(os.fsdecode(name)) if is_path else name, *arguments, **named)

        ctypes.CDLL.__init__ = load


def _try_hook(hook: Callable[[str], Any], entry: str) -> Any:
    try:
        return hook(entry)
    except ImportError:
        return None


def _exists(path: str, lstat: Callable[[str], object] = os.lstat) -> bool:
    """It keeps the original `lstat`, which the guard does not see."""
    try:
        lstat(path)
    except OSError, ValueError:
        return False
    return True
