"""Warns of functions whose random numbers are others in worker processes than in one loop."""

from __future__ import annotations

import contextlib
import dis
import logging
import pickle
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import islice
from types import CodeType, FunctionType, ModuleType
from typing import Final

from meshwit.pycall.outer_variables import is_named_by_program, outer_uses, reached_from
from meshwit.pycall.pickling.process_generators import name_of_generator
from meshwit.pycall.pickling.used_names import names_in, nested_code

_GENERATORS: Final = frozenset({"Random", "RandomState", "Generator"})
_IN_PICKLES: Final = (b"numpy.random._pickle", b"\x06random\x94\x8c\x06Random")
_OWN_SEEDS: Final = _GENERATORS | {"seed", "default_rng", "SystemRandom", "setstate", "set_state", "random_state"}
"""Names by which a function gets numbers that depend on no seed of the program."""
_DRAWING: Final = frozenset({"sample", "rvs"})
"""With these methods, pandas and scipy draw from the generator that `numpy.random.seed` sets."""
_LOOKING: Final = contextlib.suppress(Exception)
"""Objects such as proxies raise all kinds of errors when they are looked at."""
_EXAMINED_MAX: Final = 200
_ADVICE: Final = "make a generator for each item, as `numpy.random.default_rng([seed, item])`"
_log = logging.getLogger("meshwit")


def holds_generator(data: bytes) -> bool:
    """True for a pickle with a random generator."""
    return b"andom" in data and any(mark in data for mark in _IN_PICKLES)


def tell_of_randomness(function: FunctionType, bound: partial[object], own: object) -> None:
    """Warn of a function that uses a generator of the program, or the one that the program seeds."""
    given = {f"args[{at}]": each for at, each in enumerate(bound.args)} | bound.keywords
    reached = reached_from(function)
    names = {name for each in reached for name in (*names_in(each.__code__), *_keywords(each.__code__))}
    uses = [use for each in reached for use in outer_uses(each)]
    given |= {f"self.{name}": value for name, value in getattr(own, "__dict__", {}).items() if name in names}
    given |= {name: value for name, value, _ in uses}
    if shared := next((name for name, value in given.items() if _generator_in(value) is not None), ""):
        _log.warning("%s draws the same numbers from `%s` in each process: %s", function.__name__, shared, _ADVICE)
        return
    paths = (f"{value.__name__}.{member}." for _, value, member in uses if type(value) is ModuleType)
    draws = any(path.startswith(("random.", "numpy.random.")) for path in paths) or any(map(_calls_drawing, reached))
    draws = draws or any(name_of_generator(getattr(value, "__self__", None)) for _, value, _ in uses if callable(value))
    if draws and _OWN_SEEDS.isdisjoint(names) and is_named_by_program("seed"):
        _log.warning("a seed of the program does not reach %s: %s", function.__name__, _ADVICE)


class CopiedGenerators:
    """Warns once if two calls in a row get the same generator in the same state.

    Generators within other objects do not count: many libraries keep one that the task never uses.
    """

    def __init__(self) -> None:
        self._last: tuple[int, bytes] | None = None
        self._is_told = False

    def packed(self, call: object) -> None:
        """Note a call whose pickle `holds_generator`."""
        with _LOOKING:
            if not self._is_told and (found := _generator_in(call, in_objects=False)) is not None:
                self._compare(found)

    def _compare(self, generator: object) -> None:
        before, self._last = self._last, (id(generator), pickle.dumps(generator))
        if before == self._last:
            self._is_told = True
            _log.warning("calls get copies of one random generator, and draw the same numbers from them: %s", _ADVICE)


def _generator_in(whole: object, *, in_objects: bool = True) -> object:
    """A generator that is a value, or among its first parts; None without one. A list of several has one for each
    item, and the models of scikit-learn have drawn what they need."""
    waiting = deque([whole])
    for _ in range(_EXAMINED_MAX):
        if not waiting:
            break
        if _is_generator(value := waiting.popleft()):
            return value
        if isinstance(value, tuple | list | dict):
            parts = [*islice(value.values() if isinstance(value, dict) else value, _EXAMINED_MAX)]
            waiting += parts if len(parts) < 2 or not all(map(_is_generator, parts)) else ()
        elif (
            in_objects
            and not isinstance(value, type | ModuleType)
            and not str(type(value).__module__).startswith("sklearn")
        ):
            waiting += islice(getattr(value, "__dict__", {}).values(), _EXAMINED_MAX)
    return None


def _calls_drawing(function: FunctionType) -> bool:
    steps = (step for code in nested_code(function.__code__) for step in dis.get_instructions(code))
    methods = (step for step in steps if step.opname == "LOAD_METHOD" or "NULL|self" in step.argrepr)
    return any(step.argval in _DRAWING for step in methods)


def _keywords(code: CodeType) -> Iterator[object]:
    """The names of arguments in its calls."""
    return (name for each in nested_code(code) for names in each.co_consts if type(names) is tuple for name in names)


def _is_generator(value: object) -> bool:
    kind = type(value)
    is_one = kind.__name__ in _GENERATORS and kind.__module__.startswith(("random", "numpy.random"))
    return is_one and not name_of_generator(value)
