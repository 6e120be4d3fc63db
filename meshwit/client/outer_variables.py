"""The global and enclosed variables that a function uses, of which each worker process has a copy."""

from __future__ import annotations

import contextlib
import dis
import logging
import sys
from collections import deque
from collections.abc import Iterator
from functools import cache
from itertools import islice, pairwise
from types import FunctionType, ModuleType
from typing import Final

from meshwit.plugins.used_names import nested_code

_EXAMINED_MAX: Final = 200
_CACHED: Final = type(cache(int))
_ADDING: Final = ("append", "extend", "add", "update")
_log = logging.getLogger("meshwit")


def tell_of_lost_additions(function: FunctionType) -> None:
    """Warn of a collection that a function of the program fills and never reads: it is meant for the program."""
    uses = [use for each in reached_from(function) for use in outer_uses(each)]
    read = {name for name, value, member in uses if member not in _ADDING or value is sys.path}
    filled = {name for name, value, _ in uses if isinstance(value, list | set | dict | deque)} - read
    if filled:
        _log.warning("%s adds to a copy of `%s` in each process: return the values", function.__name__, min(filled))


def tell_of_kept_caches(function: FunctionType) -> None:
    """Warn of a function with a cache in a program that clears one: the caches of worker processes stay."""
    for each in reached_from(function) if is_named_by_program("cache_clear") else ():
        for _, value, member in outer_uses(each):
            used = vars(value).get(str(member)) if type(value) is ModuleType else value
            if type(used) is _CACHED:
                _log.warning("`cache_clear()` does not reach the tasks of %s: use a new Executor", function.__name__)
                return


def reached_from(function: FunctionType) -> list[FunctionType]:
    """The function, and those of its module that it calls, also by way of others."""
    found = [function]
    for each in islice(found, _EXAMINED_MAX):
        for _, value, _ in outer_uses(each):
            if type(value) is FunctionType and value.__globals__ is function.__globals__ and value not in found:
                found.append(value)
    return found


def outer_uses(function: FunctionType) -> Iterator[tuple[str, object, object]]:
    """Each reading of a global or enclosed variable: its name, its value, and the name that follows it."""
    enclosed = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # it has no value yet
            enclosed[name] = cell.cell_contents
    scopes = {"LOAD_GLOBAL": function.__globals__, "LOAD_DEREF": enclosed}
    for code in nested_code(function.__code__):
        for step, following in pairwise(dis.get_instructions(code)):
            if step.opname in scopes:
                yield step.argval, scopes[step.opname].get(step.argval), following.argval


def is_named_by_program(name: str) -> bool:
    """True if the code of the program that has led here has this name."""
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
        if frame.f_globals.get("__name__") == "__main__" and name in frame.f_code.co_names:
            return True
    return False
