"""Finds opaque code: native code that may read files, variables or servers without an audit event."""

import inspect
import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from typing import Final

from meshwit.system import known_tools

_PACKAGES: Final = frozenset(map(os.fsdecode, known_tools.OBSERVABLE_PACKAGES.entries))
_OBSERVABLE: Final = sys.stdlib_module_names | _PACKAGES
_OPAQUE_PARTS: Final = frozenset(map(os.fsdecode, known_tools.OPAQUE_MODULES.entries))


class ExtensionScan:
    """Examines each module of this process once."""

    def __init__(self) -> None:
        self._seen: set[str] = set()

    def find_new(self) -> set[str]:
        """The packages of the opaque extension modules that were loaded since the last call."""
        if len(sys.modules) == len(self._seen):
            return set()
        modules = sys.modules.copy()
        new, self._seen = [modules[name] for name in modules.keys() - self._seen], set(modules)
        # An ordinary attribute lookup would load a lazy module. Extensions may be listed under other names too.
        specs = [inspect.getattr_static(module, "__spec__", None) for module in new]
        native = {spec.name for spec in specs if str(getattr(spec, "origin", "")).endswith(tuple(EXTENSION_SUFFIXES))}
        return ({name.partition(".")[0] for name in native} - _OBSERVABLE) | (_OPAQUE_PARTS & self._seen)


def is_opaque_library(path: str, function: str = "") -> bool:
    """Whether a library that `ctypes` loads, or one of its functions, is opaque. The process itself has no `path`."""
    name = os.fsencode(os.path.basename(path).lower())
    if not name or known_tools.SYSTEM_LIBRARIES.matches(name):
        return bool(function) and not known_tools.PROCESS_FUNCTIONS.matches(os.fsencode(function))
    if known_tools.COMPUTING_LIBRARIES.matches(name):
        return False
    folders = (folder for package in _PACKAGES for folder in getattr(sys.modules.get(package), "__path__", ()))
    return not path.startswith(tuple(os.path.join(folder, "") for folder in folders))
