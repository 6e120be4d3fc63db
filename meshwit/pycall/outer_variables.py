"""The global and enclosed variables that a function uses, of which each worker process has a copy."""

from __future__ import annotations

import contextlib
import dis
import logging
import sys
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import islice, pairwise
from types import FunctionType, MethodType
from typing import Final

from meshwit.pycall.pickling.used_names import nested_code

_EXAMINED_MAX: Final = 200
_ASSIGNING: Final = "__setitem__"
_ARRAYS: Final = ("ndarray", "DataFrame", "Series")
_ADDING: Final = ("append", "extend", "add", "update", _ASSIGNING)
_log = logging.getLogger("meshwit")


def tell_of_lost_additions(function: FunctionType) -> None:
    """Warn of a collection that a function of the program fills and never reads: it is meant for the program."""
    uses = [use for each in reached_from(function) for use in outer_uses(each)]
    read = {name for name, value, member in uses if member not in _ADDING}
    filled = {name for name, value, _ in uses if _is_collection(value)} - read
    if filled:
        _log.warning("%s adds to a copy of `%s` in each process: return the values", function.__name__, min(filled))


def _is_collection(value: object) -> bool:
    """False for the settings of Python and of libraries, which are meant for the process."""
    if value is sys.path or value is sys.modules:
        return False
    is_plain = type(value).__module__ in ("builtins", "collections", "__main__")
    return isinstance(value, list | set | dict | deque) if is_plain else type(value).__name__ in _ARRAYS


def unbound(function: object) -> tuple[object, object]:
    """A callable without the arguments of a `partial`, and also without the object of a method."""
    method = function.func if type(function) is partial else function
    return method, method.__func__ if type(method) is MethodType else method


def reached_from(function: FunctionType) -> list[FunctionType]:
    """The function, and those of its module that it calls, also by way of others."""
    found = [function]
    for each in islice(found, _EXAMINED_MAX):
        for _, value, _ in outer_uses(each):
            if type(value) is FunctionType and value.__globals__ is function.__globals__ and value not in found:
                found.append(value)
    return found


def outer_uses(function: FunctionType) -> Iterator[tuple[str, object, object]]:
    """Each reading of a global or enclosed variable: its name, its value, and the name that follows it, or
    `__setitem__` for a collection that is assigned into."""
    enclosed = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # it has no value yet
            enclosed[name] = cell.cell_contents
    scopes = {"LOAD_GLOBAL": function.__globals__, "LOAD_DEREF": enclosed}
    for code in nested_code(function.__code__):
        steps = list(dis.get_instructions(code))
        targets = {_start_of(step) for step in steps if step.opname in ("STORE_SUBSCR", "STORE_SLICE")} - {None}
        for step, following in pairwise(steps):
            if step.opname in scopes:
                value = scopes[step.opname].get(step.argval)
                is_target = _start_of(step) in targets and _is_collection(value)
                yield step.argval, value, _ASSIGNING if is_target else following.argval


def _start_of(step: dis.Instruction) -> tuple[int | None, int] | None:
    """Line and column at which its expression begins; None if Python keeps no columns."""
    place = step.positions
    return None if place is None or place.col_offset is None else (place.lineno, place.col_offset)


def is_named_by_program(name: str) -> bool:
    """True if the code of the program that has led here has this name."""
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
        if frame.f_globals.get("__name__") == "__main__" and name in frame.f_code.co_names:
            return True
    return False
