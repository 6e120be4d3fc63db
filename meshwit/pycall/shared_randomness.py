"""Warn when tasks receive copies of one random generator, since copies produce the same numbers."""

import contextlib
import logging
import pickle
from collections.abc import Iterable
from functools import partial
from itertools import islice
from types import FunctionType, MethodType
from typing import Final

from meshwit.pycall.pickling.process_generators import name_of_generator
from meshwit.pycall.pickling.used_names import names_in

_GENERATORS: Final = frozenset({"Random", "RandomState", "Generator"})
_IN_PICKLES: Final = (b"numpy.random._pickle", b"\x06random\x94\x8c\x06Random")
_EXAMINED_MAX: Final = 200
_ADVICE: Final = "create one generator per item, as in `numpy.random.default_rng([seed, item])`"
_log = logging.getLogger("meshwit")


def contains_generator(data: bytes) -> bool:
    """True for a pickle with a random generator."""
    return b"andom" in data and any(mark in data for mark in _IN_PICKLES)


class CopiedGenerators:
    """Checks functions and calls whose pickle `contains_generator`, and logs each warning once.

    Generators inside other objects do not count: many libraries keep one that tasks never use.
    """

    def __init__(self) -> None:
        self._last: tuple[int, bytes] | None = None
        self._logged: set[str] = set()

    def check_function(self, function: object) -> None:
        """Warn if a function captures a generator."""
        if _find_generator(function) is not None:
            name = getattr(function.func if type(function) is partial else function, "__name__", "a function")
            self._warn(f"{name} is sent with a copy of a random generator")

    def check_call(self, arguments: object) -> None:
        """Warn if two calls in a row get the same generator in the same state."""
        if (generator := _find_generator(arguments)) is not None:
            before, self._last = self._last, (id(generator), pickle.dumps(generator))
            if before == self._last:
                self._warn("calls get copies of one random generator")

    def _warn(self, fact: str) -> None:
        if fact not in self._logged:
            self._logged.add(fact)
            _log.warning("%s: copies produce the same numbers; %s", fact, _ADVICE)


def _find_generator(whole: object) -> object:
    """The first generator among a value's first parts, or None. A collection of several has one per item."""
    values = [whole]
    for value in islice(values, _EXAMINED_MAX):
        with contextlib.suppress(Exception):  # proxies can raise anything when inspected
            if _is_generator(value):
                return value
            parts = list(islice(_parts(value), _EXAMINED_MAX))
            values += parts if len(parts) < 2 or not all(map(_is_generator, parts)) else ()
    return None


def _parts(value: object) -> Iterable[object]:
    match value:
        case tuple() | list():
            return value
        case dict():
            return value.values()
        case partial():
            return value.func, value.args, value.keywords
        case MethodType():
            return value.__func__, *map(vars(value.__self__).get, names_in(value.__code__))
        case FunctionType():
            enclosed = (cell.cell_contents for cell in value.__closure__ or ())
            return value.__defaults__, *enclosed, *map(value.__globals__.get, names_in(value.__code__))
    return ()


def _is_generator(value: object) -> bool:
    kind = type(value)
    is_one = kind.__name__ in _GENERATORS and kind.__module__.startswith(("random", "numpy.random"))
    return is_one and not name_of_generator(value)
