"""Decides which objects a worker process imports by name, instead of getting a copy.

A copy is preferred, since it has the state that the caller has given the object. A name stands for modules, and for
what a module offers but does not survive a round trip through pickle, such as `mpmath.mp` and `loguru.logger`.
"""

import pickle
import sys
from collections.abc import Callable, Container
from functools import lru_cache
from types import FunctionType, MethodType, ModuleType
from typing import Any

from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.main_source import list_imported_names
from meshwit.pycall.pickling.package_versions import is_installed_module

_verdicts: dict[str, tuple[object, bool]] = {}
"""The object that was last tried under each name. A round trip may take as long as sending the object."""


def read_namespace(module: object) -> dict[str, Any]:
    """Return the globals of a module without loading a lazy one; empty for anything else."""
    return object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}


def find_module_name(value: object) -> str:
    """Return the name of an imported module whose class derives from `ModuleType`, which cloudpickle overlooks."""
    if type(value) is ModuleType or not issubclass(type(value), ModuleType):
        return ""
    names = [name for name, module in sys.modules.copy().items() if module is value and name not in MAIN_MODULES]
    own = read_namespace(value).get("__name__")
    return str(own) if own in names else next(iter(names), "")


def find_export(value: object) -> str:
    """Return `loguru:logger` for an object that the installed package of its class or code offers; else empty."""
    module, name = _index_exports(find_home(value)).get(id(value), ("", ""))
    return f"{module}:{name}" if name and read_namespace(sys.modules.get(module)).get(name) is value else ""


def find_import(value: object) -> str:
    """Return `module:name` for an object that the main module has imported with `from`; else empty."""
    if type(value) in FIXED or issubclass(type(value), ModuleType) or find_home(value) in MAIN_MODULES:
        return ""
    for module, imported in list_imported_names():
        names = read_namespace(sys.modules.get(module))
        for name in list(names) if imported == "*" else (imported,):
            if names.get(name) is value:
                return f"{module}:{name}"
    return ""


def is_sent_by_name(name: str, value: object, copy: Callable[[object], object]) -> bool:
    """True if the object with this name fails a round trip.

    Args:
        copy: pickles an object by value, and loads it again.
    """
    known = _verdicts.get(name)
    if known is None or known[0] is not value:
        known = _verdicts[name] = value, not _survives(value, copy)
    return known[1]


def is_main_function(value: object) -> bool:
    """True for a function whose code is in the main module, whatever name `functools.wraps` has given it."""
    return type(value) is FunctionType and value.__globals__ is vars(sys.modules["__main__"])


def find_definition(value: Any, names: Container[str]) -> str:
    """Return the qualified name of a function or class of the main module, if it begins with one of these names."""
    name = (
        getattr(value, "__qualname__", "")
        if names and callable(value) and getattr(value, "__module__", "") == "__main__"
        else ""
    )
    if type(name) is not str or name.partition(".")[0] not in names:
        return ""
    found = sys.modules["__main__"]
    for part in name.split("."):
        found = getattr(found, part, None)  # type: ignore[assignment]
    return name if found is value else ""


def find_home(value: Any) -> str:
    """Return the module that defines a function or class, or the class of any other object."""
    value = value.__self__ if type(value) is MethodType else value
    kind = type(value)  # `isinstance` would evaluate lazy proxies
    home = getattr(value if kind is FunctionType or issubclass(kind, type) else kind, "__module__", "")
    return home if type(home) is str else ""


def _survives(value: object, copy: Callable[[object], object]) -> bool:
    if type(value) is object:  # a sentinel is nothing but its identity
        return False
    try:
        if issubclass(type(value), FunctionType | type) and is_installed_module(sys.modules.get(find_home(value))):
            return bool(pickle.dumps(value))  # a copy would have other globals than the rest of its package
        return type(copy(value)) is type(value)
    except Exception:  # pickle can raise anything
        return False


@lru_cache(4096)
def _index_exports(home: str) -> dict[int, tuple[str, str]]:
    """Index the globals of an installed module and its parents by identity. The outermost name wins.

    Private names are left out: they often hold what a call has created, which an import does not repeat.
    """
    index: dict[int, tuple[str, str]] = {}
    module = home if is_installed_module(sys.modules.get(home)) and home not in MAIN_MODULES else ""
    while module:
        names = read_namespace(sys.modules.get(module)).copy()
        index |= {id(value): (module, name) for name, value in reversed(names.items()) if not name.startswith("_")}
        module = module.rpartition(".")[0]
    return index
