"""The Collections controller: filters, sorts, groups and aggregates items.

Most activities have two forms: one for the items themselves, and one with `=>` for a value computed from each.
"""

import datetime
import decimal
import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import compress, islice, repeat
from typing import TYPE_CHECKING, Any

from meshwit.lang import control
from meshwit.lang.columns.column_cells import ColumnCells
from meshwit.lang.columns.column_rows import ColumnRows
from meshwit.lang.control import Control
from meshwit.lang.exception_messages import NullValueError
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.offer import Gives
from meshwit.lang.types import COLLECTION_ITEMS_MAX, describe
from meshwit.lazy import lazy_module
from meshwit.model.lazy_values import LazyValue
from meshwit.plugins.annotations import Array, Arrow, Bool, Double, Each, Int, Object, Test
from meshwit.plugins.collections.lookalike_keys import WARNING_CODE, describe_lookalikes, describe_missed_lookalike
from meshwit.plugins.collections.sort_keys import (
    are_equal,
    describe_mixed_types,
    extreme,
    has_nan,
    identities,
    sort_by_keys,
)
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity, composite

if TYPE_CHECKING:
    import statistics
else:
    statistics = lazy_module("statistics")


_HINTS = Hints(
    synonyms={
        "Transform.Sort": "sorted orderby sortby order",
        "Transform.Filter": "where findall grep",
        "Transform.Distinct": "unique uniq set toset",
        "Transform.Average": "mean avg",
        "Transform.Deviation": "sd std stdev stddev standarddeviation",
        "Transform.Flatten": "flat flatmap selectmany",
        "Transform.Reverse": "reversed",
        "Transform.Take": "limit slice",
        "Transform.Skip": "drop",
        "Transform.With": "set put update replace setitem splice",
        "Transform.IndexOf": "index find findindex",
        "Transform.Contains": "includes has in",
    },
    rewrites={
        ("Array", "{0} + [value]"): "append push add insert extend concat addrange",
        ("Array", "(Transform.Filter(x in {0}) => …).Count"): "countif countifs",
        ("Array", "{0}[0]"): "first head",
        ("Array", "{0}[{0}.Count - 1]"): "last",
    },
)


class Collections(Controller):
    """Operations on collections. A NaN among numbers makes their sum, mean, median, deviation and extremes NaN.

    A string never equals a number, a date or a Bool. `GroupBy`, `Distinct`, `Contains` and `IndexOf` warn if that keeps
    values such as 94103 and "94103" apart, as in tables from several files.
    """

    prefix = "Transform"
    script_hints = _HINTS

    # --- some of the items ---------------------------------------------------------------------------------------

    @composite(gives=Gives.COLLECTION, takes_lazy=True)
    def Filter(self, each: Each, test: Test) -> Control:
        """The items for which the expression after `=>` is true, in order."""
        values = yield control.ApplyEach(test, each, takes_cells=True)
        if isinstance(values, ColumnCells):
            if isinstance(each, ColumnRows) and (positions := values.true_positions()) is not None:
                return each.select(positions)
            values = values.to_list()
        _refuse_null("Filter", values)
        if isinstance(each, LazyValue):
            return each.select(list(compress(range(len(each)), values)))
        return list(compress(each, values))

    @activity(inline=True, gives=Gives.COLLECTION)
    def Take(self, items: Array, count: Int) -> Array:
        """The first `count` items, or all if there are fewer."""
        return items[: _count("Take", count)]

    @activity(inline=True, gives=Gives.COLLECTION)
    def Skip(self, items: Array, count: Int) -> Array:
        """The items after the first `count`."""
        return items[_count("Skip", count) :]

    @activity(inline=True, gives=Gives.COLLECTION)
    def With(self, items: Array, place: Int, value: Object) -> Array:
        """The items with the value at one index replaced, counting from 0."""
        if not 0 <= place < len(items):
            raise ValueError(f"there is no item {place}: the collection has {len(items)}")
        changed = list(items)
        changed[place] = value
        return changed

    @activity(inline=True, gives=Gives.COLLECTION)
    def Distinct(self, context: Context, items: Array) -> Array:
        """The items without duplicates, keeping the first of each."""
        kept, note = _first_of_each(items, items)
        if note:
            context.warn(WARNING_CODE, note)
        return kept

    @composite(name="Transform.Distinct", gives=Gives.COLLECTION)
    def distinct_by(self, each: Each, arrow: Arrow) -> Control:
        """The first item for each distinct value after `=>`."""
        kept, note = _first_of_each(each, (yield control.ApplyEach(arrow, each)))
        yield from _warn_lookalikes(note)
        return kept

    # --- in another order ----------------------------------------------------------------------------------------

    @activity(inline=True, gives=Gives.COLLECTION)
    def Sort(self, items: Array, descending: Bool = False) -> Array:
        """The sorted items: numbers, dates or strings.

        Numbers in strings compare by value: `s2` comes before `s10`, `<0.5` before `0.5`. NULL comes last. Next to
        words, each digit group is compared separately, as in versions: `J 8.92` comes before `J 8.912`.
        """
        return sort_by_keys(items, items, descending=descending)

    @composite(name="Transform.Sort", gives=Gives.COLLECTION, takes_lazy=True)
    def sort_by(self, each: Each, arrow: Arrow, descending: Bool = False) -> Control:
        """The items sorted by the value after `=>`; ties keep their order."""
        keys = yield control.ApplyEach(arrow, each)
        if isinstance(each, LazyValue):
            return each.select(sort_by_keys(range(len(each)), keys, descending=descending))
        return sort_by_keys(each, keys, descending=descending)

    @activity(inline=True, gives=Gives.COLLECTION)
    def Reverse(self, items: Array) -> Array:
        """The items in reverse order."""
        return list(reversed(items))

    # --- other collections ---------------------------------------------------------------------------------------

    @composite(gives="TupleCollection", takes_lazy=True)
    def GroupBy(self, each: Each, arrow: Arrow) -> Control:
        """Tuples (value, items) for each value after `=>`, in order of first appearance."""
        values = yield control.ApplyEach(arrow, each, takes_cells=True)
        if isinstance(values, ColumnCells):
            if isinstance(each, ColumnRows) and (lazy := each.group(values, identities(values.values.tolist()))):
                found = [group.key for group in lazy.lazy_items()]
                yield from _warn_lookalikes(describe_lookalikes(identities(found), found))
                return lazy
            values = values.to_list()
        keys = identities(values)
        groups: defaultdict[object, list[Any]] = defaultdict(list)
        for key, item in zip(keys, each, strict=True):
            groups[key].append(item)
        found = list(groups) if keys is values else _first_values(groups, keys, values)
        yield from _warn_lookalikes(describe_lookalikes(groups, found))
        return list(zip(found, groups.values(), strict=True))

    @activity(inline=True, gives=Gives.ITEM)
    def Flatten(self, items: Array) -> Array:
        """Concatenates a collection of collections."""
        return _flatten(items)

    @composite(name="Transform.Flatten", gives=Gives.ITEM, takes_lazy=True)
    def flatten_each(self, each: Each, arrow: Arrow) -> Control:
        """Concatenates the collections that the expression after `=>` returns."""
        return _flatten((yield control.ApplyEach(arrow, each)))

    # --- one value -----------------------------------------------------------------------------------------------

    @activity(inline=True, gives=Gives.ITEM)
    def Sum(self, items: Array) -> Object:
        """The sum of numbers or time spans, ignoring NULL; 0 if empty."""
        return _sum(items)

    @composite(name="Transform.Sum", gives=Gives.ITEM, takes_lazy=True)
    def sum_of(self, each: Each, arrow: Arrow) -> Control:
        """The sum of the values after `=>`."""
        values = yield control.ApplyEach(arrow, each, takes_cells=True)
        if not isinstance(values, ColumnCells):
            return _sum(values)
        if (numbers := values.typed()) is None or numbers.dtype == bool:
            return _sum(values.to_list())
        return math.fsum(numbers.data) if numbers.dtype == float else sum(numbers.data)

    @activity(inline=True, gives=Gives.ITEM)
    def Min(self, items: Array) -> Object:
        """The smallest item, ignoring NULL. Fails if empty."""
        return extreme(items, min, "Min")

    @composite(name="Transform.Min", gives=Gives.ITEM, takes_lazy=True)
    def min_of(self, each: Each, arrow: Arrow) -> Control:
        """The smallest of the values after `=>`."""
        return extreme((yield control.ApplyEach(arrow, each)), min, "Min")

    @activity(inline=True, gives=Gives.ITEM)
    def Max(self, items: Array) -> Object:
        """The largest item, ignoring NULL. Fails if empty."""
        return extreme(items, max, "Max")

    @composite(name="Transform.Max", gives=Gives.ITEM, takes_lazy=True)
    def max_of(self, each: Each, arrow: Arrow) -> Control:
        """The largest of the values after `=>`."""
        return extreme((yield control.ApplyEach(arrow, each)), max, "Max")

    @activity(inline=True)
    def Average(self, items: Array) -> Double:
        """The mean of numbers, ignoring NULL. Fails if empty."""
        return _average(items)

    @composite(name="Transform.Average", gives="Double", takes_lazy=True)
    def average_of(self, each: Each, arrow: Arrow) -> Control:
        """The mean of the values after `=>`."""
        return _average((yield control.ApplyEach(arrow, each)))

    @activity(inline=True)
    def Median(self, items: Array) -> Double:
        """The middle of the sorted numbers, or the mean of the middle two, ignoring NULL. Fails if empty."""
        return _median(items)

    @composite(name="Transform.Median", gives="Double", takes_lazy=True)
    def median_of(self, each: Each, arrow: Arrow) -> Control:
        """The median of the values after `=>`."""
        return _median((yield control.ApplyEach(arrow, each)))

    @activity(inline=True)
    def Deviation(self, items: Array) -> Double:
        """The sample standard deviation, ignoring NULL. Fails for fewer than two numbers."""
        return _deviation(items)

    @composite(name="Transform.Deviation", gives="Double", takes_lazy=True)
    def deviation_of(self, each: Each, arrow: Arrow) -> Control:
        """The standard deviation of the values after `=>`."""
        return _deviation((yield control.ApplyEach(arrow, each)))

    @composite(gives="Bool", takes_lazy=True)
    def Any(self, each: Each, test: Test) -> Control:
        """True if the expression after `=>` is true for any item."""
        return any((yield from _apply_test("Any", each, test)))

    @composite(gives="Bool", takes_lazy=True)
    def All(self, each: Each, test: Test) -> Control:
        """True if the expression after `=>` is true for every item."""
        return all((yield from _apply_test("All", each, test)))

    @activity(inline=True)
    def IndexOf(self, context: Context, items: Array, value: Object) -> Int:
        """The index of the first item equal to a value, from 0; -1 if there is none."""
        return _find(context, items, value)

    @activity(inline=True)
    def Contains(self, context: Context, items: Array, value: Object) -> Bool:
        """True if an item equals a value."""
        return _find(context, items, value) >= 0


def _apply_test(name: str, items: Sequence[Any], test: control.Arrow) -> Control:
    values = yield control.ApplyEach(test, items)
    _refuse_null(name, values)
    return values


def _refuse_null(name: str, values: list[Any]) -> None:
    if None in values:
        at = values.index(None)
        raise NullValueError(f"Transform.{name} needs true or false after `=>`, for item {at} it was NULL")


def _first_of_each(items: Sequence[Any], values: Sequence[Any]) -> tuple[list[Any], str]:
    """The first item for each value, and the warning of `describe_lookalikes`."""
    keys = identities(values)
    first: dict[object, Any] = {}
    for item, key in zip(items, keys, strict=True):
        first.setdefault(key, item)
    found = first if keys is values else _first_values(first, keys, values)
    return list(first.values()), describe_lookalikes(first, found)


def _first_values(wanted: Iterable[object], keys: Sequence[object], values: Sequence[Any]) -> list[Any]:
    """The first value with each wanted key."""
    first = dict(zip(reversed(keys), reversed(values), strict=True))
    return [first[key] for key in wanted]


def _warn_lookalikes(note: str) -> Control:
    if note:
        yield control.Warn(WARNING_CODE, note)


def _find(context: Context, items: Sequence[Any], value: Any) -> int:
    index = next((at for at, item in enumerate(items) if are_equal(item, value)), -1)
    if index < 0 and (note := describe_missed_lookalike(items, value)):
        context.warn(WARNING_CODE, note)
    return index


def _count(name: str, count: int) -> int:
    if count < 0:
        raise ValueError(f"Transform.{name} of {count} items: a count must not be negative")
    return count


def _flatten(parts: Sequence[Any]) -> list[Any]:
    wrong = next((part for part in parts if not isinstance(part, list | tuple | None)), None)
    if wrong is not None:
        raise ValueError(f"Transform.Flatten takes collections of collections, {describe(wrong)} is not a collection")
    if sum(len(part) for part in parts if part) > COLLECTION_ITEMS_MAX:
        raise ValueError(f"a collection holds at most {COLLECTION_ITEMS_MAX:,} items")
    return [item for part in parts if part for item in part]


def _numbers(values: Sequence[Any], name: str) -> Sequence[Any]:
    kinds = set(map(type, values))
    given = [value for value in values if value is not None] if type(None) in kinds else values
    if kinds <= {int, float, type(None)}:
        return given
    numbers = (int, float, decimal.Decimal, datetime.timedelta)
    wrong = next((each for each in given if isinstance(each, bool) or not isinstance(each, numbers)), None)
    if wrong is not None:
        raise ValueError(f"Transform.{name} takes numbers, not {describe(wrong)}")
    return given


def _sum(values: Sequence[Any]) -> Any:
    given = _numbers(values, "Sum")
    try:
        if any(map(isinstance, given, repeat(float))):
            return math.fsum(given)
        return sum(islice(given, 1, None), start=given[0]) if given else 0
    except TypeError:
        message = "Transform.Sum takes values of one kind: a Decimal or TimeSpan can only be added to the same type"
        raise ValueError(message + describe_mixed_types(given)) from None


def _average(values: Sequence[Any]) -> float:
    given = _plain_numbers(values, "Average")
    return float(_sum(given) / len(given))


def _median(values: Sequence[Any]) -> float:
    given = _plain_numbers(values, "Median")
    if has_nan(given):
        return math.nan
    return float(statistics.median(given))


def _deviation(values: Sequence[Any]) -> float:
    given = _plain_numbers(values, "Deviation")
    if len(given) < 2:
        raise ValueError("Deviation of one value: a sample has two or more")
    return float(statistics.stdev(given)) if all(math.isfinite(each) for each in given) else math.nan


def _plain_numbers(values: Sequence[Any], name: str) -> Sequence[Any]:
    """At least one number, and no time spans."""
    given = _numbers(values, name)
    if not given:
        raise ValueError(f"{name} is undefined: the collection has no values")
    if any(map(isinstance, given, repeat(datetime.timedelta))):
        raise ValueError(f"Transform.{name} takes numbers, not time spans")
    return given
