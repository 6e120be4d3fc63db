"""Finds native code that may read files or servers without an audit event, which rules out reusing its results."""

from __future__ import annotations

import inspect
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from types import FrameType
from typing import Final

_LIBRARIES: Final = """
    PIL bottleneck charset_normalizer contourpy joblib kiwisolver llvmlite markupsafe matplotlib meshwit
    msgspec numba numexpr numpy orjson pandas psutil pyarrow pydantic_core regex scipy skimage sklearn statsmodels
    threadpoolctl torch yaml
"""
OBSERVABLE: Final = sys.stdlib_module_names | set(_LIBRARIES.split())
"""Packages whose native code only computes, or reads through Python or through `native_files.OPENERS`."""
_OPAQUE_PARTS: Final = frozenset({"_dbm", "_gdbm", "_tkinter", "pyarrow._fs", "pyarrow._flight"})
"""The exceptions within those packages."""
_HOOKS: Final = "meshwit.pycall.worker"
_LOADERS: Final = ("ctypes", "numpy.ctypeslib", "torch._ops", _HOOKS)
"""Modules that load a library for their caller, and the audit hook."""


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
        return ({name.partition(".")[0] for name in native} - OBSERVABLE) | (_OPAQUE_PARTS & self._seen)


def is_opaque_ctypes_use() -> bool:
    """Whether the `ctypes` call that is being audited comes from a package that is not observable."""
    return _find_caller(_LOADERS).partition(".")[0] not in OBSERVABLE


def is_device_probe() -> bool:
    """Whether the program that is being audited is one by which the standard library examines the device."""
    return _find_caller(("subprocess", _HOOKS)) in ("platform", "ctypes.util")


def is_skipped_variable(name: str) -> bool:
    """Whether a library merely passes over the variable that is being read, while it looks for its own."""
    return _find_caller(("collections.abc", _HOOKS)) == "numba.core.config" and not name.startswith("NUMBA_")


def _find_caller(passed: tuple[str, ...]) -> str:
    """Return the innermost running module whose name has none of these beginnings; empty if there is none."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if not (module := str(frame.f_globals.get("__name__"))).startswith(passed):
            return module
        frame = frame.f_back
    return ""
