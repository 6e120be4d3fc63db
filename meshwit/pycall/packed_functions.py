"""Cache functions packed by value, since a loop may call one a thousand times.

Packing captures the function's current globals, so it is repacked unless everything it refers to is unchanged and
immutable: numbers, strings, modules, and other such functions. For large mutable data, see `large_functions`.
"""

from collections import OrderedDict
from collections.abc import Callable
from types import FunctionType, ModuleType
from typing import Any, Final

from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.used_names import computes_names, names_in

REMEMBERED_MAX: Final = 64
_ABSENT: Final = object()


class PackedFunctions[P]:
    """Cache of `pack` results for recent functions."""

    def __init__(self, pack: Callable[[Callable[..., Any]], P]) -> None:
        self._pack = pack
        self._known: OrderedDict[int, tuple[list[object], P]] = OrderedDict()

    def packed(self, function: Callable[..., Any]) -> P:
        """The packed function. Raises what `pack` raises."""
        parts = parts_of(function)
        if parts is None:
            return self._pack(function)
        known = self._known.get(id(function))
        if known is not None and len(known[0]) == len(parts) and all(map(_is_same, known[0], parts)):
            return known[1]
        packed = self._pack(function)
        self._known[id(function)] = parts, packed  # the parts are kept, so that no other object gets their ids
        while len(self._known) > REMEMBERED_MAX:
            self._known.popitem(last=False)
        return packed


def _is_same(one: object, other: object) -> bool:
    return one is other


def parts_of(function: object) -> list[object] | None:
    """Everything a packed function captures; None if any of it is mutable."""
    parts: list[object] = []
    seen: set[int] = set()
    pending = [function]
    while pending:
        each = pending.pop()
        if id(each) in seen:
            continue
        seen.add(id(each))
        if type(each) is not FunctionType or each.__closure__ or each.__dict__ or each.__kwdefaults__:
            return None
        if computes_names(each.__code__) or "__subclasses__" in names_in(each.__code__):
            return None
        values = [each.__globals__.get(name, _ABSENT) for name in names_in(each.__code__)]
        values += each.__defaults__ or ()
        parts += [each, each.__code__, *values]
        for value in values:
            if type(value) in FIXED or issubclass(type(value), ModuleType) or value is _ABSENT:
                continue
            if isinstance(value, FunctionType | type) and value.__module__ not in MAIN_MODULES:
                continue  # sent by name
            pending.append(value)
    return parts
