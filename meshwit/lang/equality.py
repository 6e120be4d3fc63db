"""Equality of values, however deeply they are nested.

An array can effectively contain itself (`a = [a, a]`, sixty times): small in memory, endless to walk through. So pairs
that were found equal are not compared again.
"""

from typing import Any

from meshwit.lang.value_text import NESTING_MAX

_NESTED = frozenset((list, tuple))


def values_equal(left: Any, right: Any) -> bool:
    """True if two values are equal. Raises ValueError if they are nested deeper than `NESTING_MAX`."""
    return _values_equal(left, right, 0, set())


def _values_equal(left: Any, right: Any, depth: int, equal_pairs: set[tuple[int, int]]) -> bool:
    if left is right:
        return True
    if type(left) is not type(right) or type(left) not in _NESTED:
        return bool(left == right)
    if len(left) != len(right):
        return False
    if _NESTED.isdisjoint(map(type, left)):
        return bool(left == right)
    if depth >= NESTING_MAX:
        raise ValueError(f"these values are nested too deeply to compare: at most {NESTING_MAX} levels are allowed")
    pair = (id(left), id(right))
    if pair not in equal_pairs:
        if not all(_values_equal(one, other, depth + 1, equal_pairs) for one, other in zip(left, right, strict=True)):
            return False
        equal_pairs.add(pair)
    return True
