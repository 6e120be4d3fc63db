"""Chooses the global variables that are pickled with a function, beyond those that cloudpickle finds.

Under the `spawn` start method a child runs the main file again. Worker processes do not, since a notebook has no such
file and a script may lack the `__main__` guard. This module closes the usual gaps between the two.
"""

import contextlib
import inspect
import pkgutil
import re
import sys
import threading
import types
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from functools import cache, partial
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.used_names import computes_names, names_in, names_in_class_bodies, names_in_queries

_LOCKS: Final[dict[type, Callable[[], object]]] = {type(make()): make for make in (threading.Lock, threading.RLock)}
_DEFINITIONS: Final = (FunctionType, BuiltinFunctionType, type, ModuleType, partial, type(cache(int)))
_LAZY_IMPORT: Final[Any] = getattr(types, "LazyImportType", None)
_SCALARS: Final = (int, float, complex, str, bytes, bool, type(None))
_CONTAINERS: Final = (tuple, list, dict, set, frozenset)
_PARTS_MAX: Final = 2**20


class DeferredCall(NamedTuple):
    """Is unpickled as the result of a call."""

    function: Callable[..., object]
    arguments: tuple[object, ...] = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return self.function, self.arguments


def complete_globals(function: FunctionType, sent: dict[str, Any], is_copyable: Callable[[object], bool]) -> None:
    """Amend the globals that are sent with a function, in place.

    Args:
        is_copyable: True for a value that can be pickled and holds no open file.
    """
    code, present = function.__code__, function.__globals__
    sent |= {name: present[name] for name in (*names_in_queries(code), *names_in_class_bodies(code)) if name in present}
    if "get_type_hints" in names_in(code):
        hinted = (name for name in _names_in_annotations(present) if name in present and name not in sent)
        sent |= {name: present[name] for name in hinted if is_copyable(present[name])}
    if "__subclasses__" in names_in(code):
        named = dict(sent)
        sent.clear()  # these go first, since they are listed in the order of their creation
        sent |= {"__meshwit_subclasses__": list(filter(is_copyable, main_subclasses()))} | named
    for name, value in sent.items():
        if type(value) is _LAZY_IMPORT:
            value = sent[name] = value.resolve()
        if type(value) in _LOCKS:
            sent[name] = renew_lock(value)


def main_subclasses() -> list[type]:
    """The classes of the main module that derive from others, in the order of their definition."""
    values = list(vars(sys.modules["__main__"]).values())
    classes = (value for value in values if issubclass(type(value), type) and value.__module__ == "__main__")
    return [kind for kind in dict.fromkeys(classes) if kind.__bases__ != (object,)]


def optional_globals(function: FunctionType) -> dict[str, Any]:
    """The definitions and plain data that a function may look up by computed names."""
    if not computes_names(function.__code__):
        return {}
    return {
        name: value
        for name, value in function.__globals__.copy().items()
        if not name.startswith("__") and _is_plain(value)
    }


def renew_lock(value: object) -> object:
    """What to pickle for a value: a new lock in place of one that guards the threads of this process."""
    return DeferredCall(_LOCKS[type(value)]) if type(value) in _LOCKS else value


def reduce_context_variable(variable: ContextVar[Any]) -> tuple[Any, ...]:
    """By name if a module holds it, and otherwise as a new variable; in both cases with its present value."""
    made: tuple[Any, ...] = ContextVar, (variable.name,)
    with contextlib.suppress(LookupError):
        made = partial(ContextVar, default=Context().run(variable.get)), (variable.name,)
    for owner, module in sys.modules.copy().items():
        if issubclass(type(module), ModuleType) and owner not in MAIN_MODULES:
            names = object.__getattribute__(module, "__dict__").copy()
            if name := next((name for name, value in names.items() if value is variable), ""):
                made = pkgutil.resolve_name, (f"{owner}:{name}",)
                break
    return (*made, [variable.get()], None, None, set_context_variable) if variable in copy_context() else made


def set_context_variable(variable: ContextVar[Any], state: list[object]) -> None:
    """Restore what `reduce_context_variable` has sent."""
    variable.set(*state)


def _names_in_annotations(namespace: dict[str, Any]) -> list[str]:
    """Return the names in the annotations of the functions, classes and methods that a module defines."""
    kinds = FunctionType | type
    values = (value for value in list(namespace.values()) if issubclass(type(value), kinds))
    owners = [value for value in values if value.__module__ == namespace.get("__name__")]
    owners += [method for owner in owners for method in vars(owner).values() if type(method) is FunctionType]
    names: set[str] = set()
    for owner in owners:
        with contextlib.suppress(NameError):
            names.update(re.findall(r"\w+", repr(list(inspect.get_annotations(owner).values()))))
    return sorted(names)


def _is_plain(value: object) -> bool:
    """True for definitions, scalars, and containers of these. Other objects may fail to load, even if unused."""
    parts: list[Any] = [value]
    for part in parts:
        if type(part) in _CONTAINERS and len(parts) + len(part) <= _PARTS_MAX:
            parts += [*part, *part.values()] if type(part) is dict else part
        elif type(part) not in _SCALARS and not issubclass(type(part), _DEFINITIONS):
            return False
    return True
