"""Warns of functions whose random numbers are others in worker processes than in one loop."""

from __future__ import annotations

import contextlib
import dis
import logging
import sys
import weakref
from collections.abc import Iterator
from itertools import pairwise
from types import CodeType, FunctionType, ModuleType
from typing import Final

from meshwit.plugins.used_names import names_in, nested_code

_GENERATORS: Final = frozenset({"Random", "RandomState", "Generator"})
_OWN_SEEDS: Final = _GENERATORS | {"seed", "default_rng", "SystemRandom", "setstate", "set_state"}
"""Names by which a function gets numbers that depend on no seed of the program."""
_ADVICE: Final = "make a generator for each item, as `numpy.random.default_rng([seed, item])`"
_log = logging.getLogger("meshwit")
_seen: weakref.WeakSet[CodeType] = weakref.WeakSet()


def tell_of_randomness(function: object) -> None:
    """Warn once for each function that uses a generator of the program, or the one that the program seeds."""
    if type(function) is not FunctionType or function.__code__ in _seen:
        return
    _seen.add(function.__code__)
    uses = list(_outer_uses(function))
    if shared := next((name for name, value, _ in uses if _is_generator(value)), ""):
        _log.warning("%s draws the same numbers from `%s` in each process: %s", function.__name__, shared, _ADVICE)
        return
    paths = (f"{value.__name__}.{member}." for _, value, member in uses if type(value) is ModuleType)
    draws = any(path.startswith(("random.", "numpy.random.")) for path in paths)
    if draws and _OWN_SEEDS.isdisjoint(names_in(function.__code__)) and _is_seeded():
        _log.warning("a seed of the program does not reach %s: %s", function.__name__, _ADVICE)


def _outer_uses(function: FunctionType) -> Iterator[tuple[str, object, object]]:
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


def _is_generator(value: object) -> bool:
    kind = type(value)
    return kind.__name__ in _GENERATORS and kind.__module__.startswith(("random", "numpy.random"))


def _is_seeded() -> bool:
    """True if the code of the program that has led here names a `seed`."""
    frame = sys._getframe()
    while frame.f_back is not None:
        frame = frame.f_back
        if frame.f_globals.get("__name__") == "__main__" and "seed" in frame.f_code.co_names:
            return True
    return False
