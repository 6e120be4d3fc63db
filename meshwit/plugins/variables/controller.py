"""The controller of the primitive types: constructors, ranges, clocks and identifiers."""

import datetime
import uuid
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Annotated, Any

from meshwit.lang.hints.controller_hints import Advice, Given, Hints
from meshwit.lang.time_parsing import parse_span
from meshwit.lang.types import COLLECTION_ITEMS_MAX, ScriptType, describe
from meshwit.plugins.annotations import (
    Array,
    Blob,
    Bool,
    DateTime,
    DateTimeOffset,
    Guid,
    Int,
    Object,
    Script,
    String,
    TimeSpan,
    Tuple,
    TupleCollection,
)
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, Declared, activity
from meshwit.plugins.variables.date_patterns import format_with_pattern, parse_with_pattern
from meshwit.plugins.variables.numbers import (
    NUMBERS,
    DecimalType,
    FloatingType,
    IntegerType,
    number_functions,
    numeric_operators,
    range_parts,
)
from meshwit.plugins.variables.options import ProcessingOptions, ProcessingOptionsType, make_options
from meshwit.plugins.variables.simple import SIMPLE, Color, ColorType, GuidType, simple_operators, text_argument
from meshwit.plugins.variables.times import (
    DATE_TIME,
    DATE_TIME_OFFSET,
    TIME_SPAN,
    months_later,
    parse_date,
    time_operators,
)

ColorValue = Annotated[Color, Script("Color")]
Options = Annotated[ProcessingOptions, Script("ProcessingOptions")]


def _fix_color(given: Sequence[Given]) -> Advice | None:
    shares = [each.literal for each in given if isinstance(each.literal, int | float) and 0 <= each.literal <= 1]
    if not len(shares) == len(given) >= 3:
        return None
    parts = ", ".join(str(round(255 * each)) for each in shares)
    return Advice(f"write `Color({parts})`", "the components of a colour range from 0 to 255")


def _fix_range(given: Sequence[Given]) -> Advice | None:
    return Advice(f"write `Int.Range(0, {given[0].text})`") if len(given) == 1 else None


def _check_date_pattern(literals: Sequence[object]) -> None:
    match literals:
        case [_, str(pattern)]:
            format_with_pattern(datetime.datetime(2000, 1, 1), pattern)


_HINTS = Hints(
    synonyms={
        "Int.Range": "range xrange arange sequence seq",
        "DateTime.AddMonths": "plusmonths addyears plusyears edate",
        "DateTime.Now": "now today date time getdate",
        "Int": "parseint toint integer atoi",
        "Double": "parsefloat tofloat todouble number",
        "String": "str tostring",
    },
    rewrites={
        ("DateTime", "{0} + TimeSpan(1, 0, 0, 0)"): "adddays plusdays",
        ("DateTime", "{0} + TimeSpan(1, 0, 0)"): "addhours plushours",
        ("DateTime", 'DateTime.Format({0}, "dddd")'): "dayofweek weekday dayname",
        ("DateTime", "({0} - DateTime({0}.Year, 1, 1)).TotalDays + 1"): "dayofyear",
        ("Double", "Double.Compare({0}, 0)"): "sign sgn signum",
        ("Array", "Zip(Int.Range(0, {0}.Count), {0})"): "enumerate withindex",
    },
    fixes={"Color": _fix_color, "Int.Range": _fix_range},
    checks={"DateTime.Format": _check_date_pattern, "DateTime.Parse": _check_date_pattern},
)


class Variables(Controller):
    """Primitive types."""

    prefix = ""
    types = (*NUMBERS, *SIMPLE, DATE_TIME, DATE_TIME_OFFSET, TIME_SPAN, ProcessingOptionsType())
    operators = (*numeric_operators(), *simple_operators(), *time_operators())
    script_hints = _HINTS

    def declared(self) -> Iterator[tuple[Callable[..., Any], Declared]]:
        yield from super().declared()
        for kind in NUMBERS:
            yield _constructor(kind), Declared(kind.name, properties={"inline": True})
            yield _range(kind), Declared(f"{kind.name}.Range", (f"{kind.name}Range",), {"inline": True})
            for name, returns, doc, compute in number_functions(kind):
                yield _function(kind, returns, doc, compute), Declared(f"{kind.name}.{name}", (), {"inline": True})

    @activity(inline=True, name="Bool")
    def truth(self, value: Object) -> Bool:
        """A boolean, from a Bool or the strings "true" and "false"."""
        if isinstance(value, str) and value.lower() in ("true", "false"):
            return value.lower() == "true"
        if isinstance(value, bool):
            return value
        raise ValueError('Bool can be made from a Bool, "true" or "false"')

    @activity(inline=True, name="Boolean")
    def boolean(self, value: Object) -> Bool:
        """The same as Bool."""
        return self.truth(value)

    @activity(inline=True, name="String")
    def text(self, value: Object) -> String:
        """Any value as a string."""
        return text_argument(value)

    @activity(inline=True, name="Object")
    def anything(self, value: Object) -> Object:
        """Any value; its type is checked only while the job runs."""
        return value

    @activity(inline=True, name="Tuple")
    def tuple_of(self, *values: Object) -> Tuple:
        """A tuple of the given values, available as `t.Item1`, `t.Item2` and so on."""
        return values

    @activity(inline=True, name="Array")
    def array_of(self, values: Array) -> Array:
        """An array, from an array or any collection."""
        return values

    @activity(inline=True, name="Array")
    def array_of_numbers(self, values: Object) -> Array:
        """An array of the numbers in a Vector, or of the rows of a Matrix."""
        if isinstance(values, list | tuple):
            return list(values)
        if getattr(values, "ndim", 0):
            return list(values.tolist())
        raise ValueError(f"{describe(values)} has no items for an Array")

    @activity(local=True, sees_own_files=True, name="Blob")
    def text_blob(self, context: Context, text: String, mediaType: String = "text/plain") -> Blob:
        """A blob containing a string as UTF-8."""
        return context.blobs.put(text.encode(), mediaType)

    @activity(inline=True, name="Guid")
    def guid(self, text: String) -> Guid:
        """An identifier parsed from a string, with or without braces."""
        return GuidType().literal(text)  # type: ignore[return-value]

    @activity(inline=True, volatile=True)
    def NewGuid(self) -> Guid:
        """A new random identifier."""
        return uuid.uuid4()

    @activity(inline=True, name="Color")
    def color(self, red: Int, green: Int, blue: Int, alpha: Int = 255) -> ColorValue:
        """A colour from red, green, blue and alpha, 0 to 255 each."""
        for name, part in (("red", red), ("green", green), ("blue", blue), ("alpha", alpha)):
            if not 0 <= part <= 255:
                raise ValueError(f"{name} is {part}, a colour component must be 0 to 255")
        return Color(red, green, blue, alpha)

    @activity(inline=True, name="Color")
    def color_from_text(self, text: String) -> ColorValue:
        """A colour from `"#RRGGBB"` or `"#AARRGGBB"`."""
        return ColorType().literal(text)  # type: ignore[return-value]

    @activity(inline=True, name="DateTime")
    def date(self, year: Int, month: Int, day: Int) -> DateTime:
        """A date, without an offset from UTC."""
        return datetime.datetime(year, month, day)

    @activity(inline=True, name="DateTime")
    def date_and_time(self, year: Int, month: Int, day: Int, hour: Int, minute: Int, second: Int) -> DateTime:
        """A date with its time of day."""
        return datetime.datetime(year, month, day, hour, minute, second)

    @activity(inline=True, name="DateTime")
    def date_from_text(self, text: String) -> DateTime:
        """A date parsed from a string."""
        return parse_date(text, offset=False)

    @activity(inline=True, name="DateTimeOffset")
    def date_offset(self, year: Int, month: Int, day: Int) -> DateTimeOffset:
        """A date in UTC."""
        return datetime.datetime(year, month, day, tzinfo=datetime.UTC)

    @activity(inline=True, name="DateTimeOffset")
    def date_offset_and_time(
        self,
        year: Int,
        month: Int,
        day: Int,
        hour: Int,
        minute: Int,
        second: Int,
        offset: TimeSpan = datetime.timedelta(),
    ) -> DateTimeOffset:
        """A date and time with its offset from UTC."""
        if abs(offset) >= datetime.timedelta(days=1):
            raise ValueError("an offset from UTC must be shorter than a day")
        return datetime.datetime(year, month, day, hour, minute, second, tzinfo=datetime.timezone(offset))

    @activity(inline=True, name="DateTimeOffset")
    def date_offset_from_text(self, text: String) -> DateTimeOffset:
        """A date with its UTC offset, parsed from a string."""
        return parse_date(text, offset=True)

    @activity(inline=True, volatile=True, name="DateTime.Now", aliases=("DateTimeNow",))
    def now(self) -> DateTime:
        """The leader's local time."""
        return datetime.datetime.now()

    @activity(inline=True, volatile=True, name="DateTimeOffset.Now", aliases=("DateTimeOffsetNow",))
    def now_offset(self) -> DateTimeOffset:
        """The leader's time, with its offset from UTC."""
        return datetime.datetime.now().astimezone()

    @activity(inline=True, name="DateTime.Week")
    def week_of_date(self, moment: DateTime) -> String:
        """The calendar week by ISO 8601, with its year: `2026-W01` for 2025-12-29."""
        year, week, _ = moment.isocalendar()
        return f"{year:04}-W{week:02}"

    @activity(inline=True, name="DateTime.Format")
    def formatted_date(self, moment: DateTime, pattern: String) -> String:
        """Formats a date with a pattern such as `"dd.MM.yyyy HH:mm"`.

        `yyyy` and `yy` are the year, `MMMM` January, `MMM` Jan, `MM` 01, `M` 1, `dddd` Monday, `ddd` Mon, `dd` and
        `d` the day, `HH` and `H` the hour up to 23, `hh` and `h` up to 12 with `tt` for AM or PM, `mm` the minute,
        `ss` the second, `fff` the millisecond. Quote other letters with `'…'`.
        """
        return format_with_pattern(moment, pattern)

    @activity(inline=True, name="DateTime.Parse")
    def parsed_date(self, text: Object, pattern: String) -> DateTime:
        """Parses a date with a pattern; the year defaults to 2000.

        A date with a month name that `Table.Read` has already parsed is returned unchanged.
        """
        if isinstance(text, datetime.datetime) and text.tzinfo is None and "MMM" in pattern:
            return text
        if not isinstance(text, str):
            raise ValueError(f"{describe(text)} is not a String: `texts` of `Table.Read` keeps a column as written")
        return parse_with_pattern(text, pattern)

    @activity(inline=True, name="DateTime.AddMonths")
    def months_later(self, moment: DateTime, months: Int) -> DateTime:
        """The same day some months later, or earlier if negative; the last day if that month is too short."""
        return months_later(moment, months)

    @activity(inline=True, name="TimeSpan")
    def span(self, hours: Int, minutes: Int, seconds: Int) -> TimeSpan:
        """A duration; no part may be negative."""
        return _span(hours=hours, minutes=minutes, seconds=seconds)

    @activity(inline=True, name="TimeSpan")
    def span_days(self, days: Int, hours: Int, minutes: Int, seconds: Int) -> TimeSpan:
        """A duration with days."""
        return _span(days=days, hours=hours, minutes=minutes, seconds=seconds)

    @activity(inline=True, name="TimeSpan")
    def span_millis(self, days: Int, hours: Int, minutes: Int, seconds: Int, milliseconds: Int) -> TimeSpan:
        """A duration with days and milliseconds."""
        return _span(days=days, hours=hours, minutes=minutes, seconds=seconds, milliseconds=milliseconds)

    @activity(inline=True, name="TimeSpan")
    def span_from_text(self, text: String) -> TimeSpan:
        """A duration parsed from a string."""
        return parse_span(text)

    @activity(inline=True, name="ProcessingOptions", aliases=("ProcessingOptions.Create",))
    def options(
        self,
        Strategy: String | None = None,
        MaxClients: Int | None = None,
        CanRunInParallelOnClient: Bool | None = None,
        Retries: Int | None = None,
        Requires: String | None = None,
        OnError: String | None = None,
        Priority: Int | None = None,
        TimeLimit: Object = None,
        MemoryLimit: Object = None,
        Cores: Int | None = None,
        Memory: Object = None,
        Gpus: Int | None = None,
        GpuMemory: Object = None,
        Resources: String | None = None,
    ) -> Options:
        """Options for the distribution of a Grid step."""
        return make_options(
            Strategy=Strategy,
            MaxClients=MaxClients,
            CanRunInParallelOnClient=CanRunInParallelOnClient,
            Retries=Retries,
            Requires=Requires,
            OnError=OnError,
            Priority=Priority,
            TimeLimit=TimeLimit,
            MemoryLimit=MemoryLimit,
            Cores=Cores,
            Memory=Memory,
            Gpus=Gpus,
            GpuMemory=GpuMemory,
            Resources=Resources,
        )

    @activity(inline=True)
    def Zip(self, first: Array, second: Array, *more: Array) -> TupleCollection:
        """Tuples of the first items, the second items and so on, as many as the shortest collection has."""
        return list(zip(first, second, *more, strict=False))


def _span(**parts: int) -> datetime.timedelta:
    for name, value in parts.items():
        if value < 0:
            raise ValueError(f"{name} is {value}: no part of a TimeSpan may be negative")
    try:
        return datetime.timedelta(**parts)
    except OverflowError:
        raise ValueError("the time span is too long") from None


def _constructor(kind: IntegerType | FloatingType | DecimalType) -> Callable[..., Any]:
    def construct(value: Any) -> Any:
        return kind.explicit(value)

    construct.__doc__ = f"A value of type {kind.name}: {kind.literal_forms}. Converts numbers and strings explicitly."
    construct.__annotations__ = {"value": Object, "return": Annotated[Any, Script(kind.name)]}
    return construct


def _function(kind: ScriptType, returns: str, doc: str, compute: Callable[[Any, Any], Any]) -> Callable[..., Any]:
    def function(a: Any, b: Any) -> Any:
        return compute(a, b)

    value = Annotated[Any, Script(kind.name)]
    function.__doc__ = doc
    function.__annotations__ = {"a": value, "b": value, "return": Annotated[Any, Script(returns)]}
    return function


def _range(kind: IntegerType | FloatingType | DecimalType) -> Callable[..., Any]:
    def parts(start: Any, stop: Any, step: Any = 1) -> Iterator[list[Any]]:
        return range_parts(kind, start, stop, step, COLLECTION_ITEMS_MAX)

    def numbers(start: Any, stop: Any, step: Any = 1) -> Any:
        return list(chain.from_iterable(parts(start, stop, step)))

    numbers.in_chunks = parts  # type: ignore[attr-defined]  # for the leader of a job, see `statement_compiler`
    element = Annotated[Any, Script(kind.name)]
    numbers.__doc__ = "The numbers from `start`, by `step`, up to but excluding `stop`."
    numbers.__annotations__ = {
        "start": element,
        "stop": element,
        # The step of an unsigned range may be negative.
        "step": Annotated[Any, Script("Long")] if isinstance(kind, IntegerType) else element,
        "return": Annotated[list[Any], Script(f"{kind.name}Collection")],
    }
    return numbers
