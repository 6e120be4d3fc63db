"""Identify the unpicklable variable or argument of a call; Python's error names only its type."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from types import FunctionType
from typing import Any

from meshwit.pycall.pickling.by_value import dumps_by_value


def annotate_pickling_error(
    reason: Exception,
    function: Callable[..., Any],
    arguments: tuple[Any, ...] = (),
    named: Mapping[str, Any] | None = None,
) -> Exception:
    """The pickling error, with a note naming the unpicklable object."""
    culprit = next(_culprits(function, arguments, named or {}), "")
    if any(isinstance(value, Future) for value in (*arguments, *(named or {}).values())):
        reason.add_note("a future cannot be an argument here: pass its `result()`")
    elif culprit:
        reason.add_note(f"{culprit} cannot leave this process: create it inside the function")
    return reason


def _culprits(function: Callable[..., Any], arguments: tuple[Any, ...], named: Mapping[str, Any]) -> Iterator[str]:
    for place, value in enumerate(arguments, start=1):
        if not _is_serializable(value):
            yield f"argument {place}, of type `{type(value).__name__}`,"
    for name, value in named.items():
        if not _is_serializable(value):
            yield f"the argument `{name}`, of type `{type(value).__name__}`,"
    yield from _variables_of(function, set())


def _variables_of(function: object, seen: set[int]) -> Iterator[str]:
    """The variables that a function uses and that cannot be pickled; those of functions that it calls, too."""
    if not isinstance(function, FunctionType) or id(function) in seen:
        return
    seen.add(id(function))
    try:
        used = inspect.getclosurevars(function)
    except ValueError:  # a variable that has no value yet
        return
    for name, value in {**used.globals, **used.nonlocals}.items():
        if not _is_serializable(value):
            inner = next(_variables_of(value, seen), "")
            yield inner or f"the variable `{name}` of `{function.__name__}`, of type `{type(value).__name__}`,"


def _is_serializable(value: object) -> bool:
    try:
        dumps_by_value(value)
    except Exception:  # pickle can raise anything
        return False
    return True
