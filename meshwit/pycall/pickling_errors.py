"""Identify the unpicklable variable or argument of a call; Python's error names only its type."""

import contextlib
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from functools import partial
from types import FunctionType, MethodType
from typing import Any, Final

from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.inherited_objects import explain_inheritance
from meshwit.pycall.pickling.used_names import list_global_names

_REMEDY: Final = (
    "let each worker process create its own, either in an `initializer`, or at the top level of the main file "
    "by passing `import_main=True` to `Pool` or `Executor`"
)


def annotate_pickling_error(
    reason: Exception,
    function: Callable[..., Any],
    arguments: tuple[Any, ...] = (),
    named: Mapping[str, Any] | None = None,
    *,
    main_names: frozenset[str] = frozenset(),
) -> Exception:
    """The pickling error, with a note naming the unpicklable object. See `dumps_by_value` for `main_names`."""
    if any(isinstance(value, Future) for value in (*arguments, *(named or {}).values())):
        reason.add_note("a future cannot be an argument here: pass its `result()`")
    elif culprit := next(_CulpritSearch(main_names).search_call(function, arguments, named or {}), ""):
        reason.add_note(f"{culprit} cannot leave this process: {explain_inheritance(reason) or _REMEDY}")
    return reason


class _CulpritSearch:
    """Its methods yield descriptions of what cannot be pickled, the innermost first."""

    def __init__(self, main_names: frozenset[str]) -> None:
        self._main_names = main_names
        self._seen: set[int] = set()

    def search_call(self, function: object, arguments: tuple[Any, ...], named: Mapping[str, Any]) -> Iterator[str]:
        for place, value in enumerate(arguments, start=1):
            yield from self._search_value(f"argument {place}", value)
        for name, value in named.items():
            yield from self._search_value(f"the argument `{name}`", value)
        yield from self._search_code(function)

    def _search_value(self, description: str, value: object) -> Iterator[str]:
        if not self._is_serializable(value):
            yield from self._search_code(value)
            yield f"{description}, of type `{type(value).__name__}`,"

    def _search_code(self, value: Any) -> Iterator[str]:
        """Search the variables of a function, or of the methods of a class or an object."""
        if id(value) in self._seen or self._is_serializable(value):
            return
        self._seen.add(id(value))
        if isinstance(value, partial):
            yield from self.search_call(value.func, value.args, value.keywords)
        elif isinstance(value, MethodType):
            yield from self._search_code(value.__self__)
        elif isinstance(value, FunctionType):
            yield from self._search_function(value)
        elif isinstance(value, type):
            for part in (*value.__bases__, *vars(value).values()):
                yield from self._search_code(part)
        else:
            yield from self._search_code(getattr(value, "__wrapped__", type(value)))

    def _search_function(self, function: FunctionType) -> Iterator[str]:
        code, used = function.__code__, {}
        for name in list_global_names(code):
            # A global may be replaced, as a lock is, so it is tried as the only one of a function.
            probe = FunctionType(eval(f"lambda: {name}").__code__, function.__globals__)
            if name in function.__globals__ and not self._is_serializable(probe):
                used[name] = function.__globals__[name]
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            with contextlib.suppress(ValueError):  # it has no value yet
                used[name] = cell.cell_contents
        for name, value in used.items():
            yield from self._search_value(f"the variable `{name}` of `{function.__name__}`", value)

    def _is_serializable(self, value: object) -> bool:
        try:
            dumps_by_value(value, main_names=self._main_names, replaces_pools=True)
        except Exception:  # pickle can raise anything
            return False
        return True
