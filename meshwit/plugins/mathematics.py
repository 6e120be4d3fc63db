"""The Math and Random controllers: common numeric functions, and random numbers that are reproducible across runs."""

import decimal
import math
import random
import secrets
from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final

from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.offer import Gives
from meshwit.lang.types import COLLECTION_ITEMS_MAX, describe
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Array, Decimal, Double, DoubleCollection, Int, Object, Script
from meshwit.plugins.controller import Controller, Declared, activity

statistics = lazy_module("statistics")

_DRAWN_PER_TURN = 2_500

_64_BITS: Final = 2**64 - 1
_EXACT: Final = decimal.Context(prec=400)
"""Enough for all digits of the largest Double."""


_HINTS = Hints(
    synonyms={"Math.Ceiling": "ceil", "Math.Pow": "power", "Math.Round": "rint toint", "Math.Percentile": "quantile"},
    rewrites={("Double", "Math.Log({0}, 10)"): "log10", ("Double", "Math.Log({0}, 2)"): "log2"},
    templates={"Math.Max": "write `Transform.Max([{all}])`", "Math.Min": "write `Transform.Min([{all}])`"},
)


class Math(Controller):
    """Functions of numbers. Angles are in radians."""

    script_hints = _HINTS

    def declared(self) -> Iterator[tuple[Callable[..., Any], Declared]]:
        yield from super().declared()
        for kind in ("Int", "Long", "Double", "Decimal", "Object"):
            known = (lambda compute: compute) if kind != "Object" else _wrap_untyped
            for name, doc, compute in (
                ("Min", "The smaller of two numbers.", min),
                ("Max", "The larger of two numbers.", max),
            ):
                yield _wrap_binary(kind, doc, known(compute)), Declared(f"Math.{name}", (), {"inline": True})
            yield (
                _wrap_unary(kind, "The number without its sign.", known(abs)),
                Declared("Math.Abs", (), {"inline": True}),
            )

    @activity(inline=True)
    def Pi(self) -> Double:
        """The circumference of a circle of diameter 1."""
        return math.pi

    @activity(inline=True)
    def Sqrt(self, x: Double) -> Double:
        """The square root."""
        return _call_in_domain("Sqrt", math.sqrt, x)

    @activity(inline=True)
    def Pow(self, x: Double, exponent: Double) -> Double:
        """`x` to the power of `exponent`."""
        return _call_in_domain("Pow", math.pow, x, exponent)

    @activity(inline=True)
    def Exp(self, x: Double) -> Double:
        """e to the power of `x`."""
        return _call_in_domain("Exp", math.exp, x)

    @activity(inline=True)
    def Log(self, x: Double, base: Double = math.e) -> Double:
        """The logarithm, to the base e unless another one is given."""
        if base <= 0 or base == 1:
            raise ValueError(f"Math.Log: there is no logarithm to the base {base}")
        exact = {2.0: math.log2, 10.0: math.log10}.get(base)
        return _call_in_domain("Log", exact or (lambda value: math.log(value) / math.log(base)), x)

    @activity(inline=True)
    def Sin(self, x: Double) -> Double:
        """The sine."""
        return math.sin(x)

    @activity(inline=True)
    def Cos(self, x: Double) -> Double:
        """The cosine."""
        return math.cos(x)

    @activity(inline=True)
    def Tan(self, x: Double) -> Double:
        """The tangent."""
        return math.tan(x)

    @activity(inline=True)
    def Asin(self, x: Double) -> Double:
        """The angle whose sine is `x`."""
        return _call_in_domain("Asin", math.asin, x)

    @activity(inline=True)
    def Acos(self, x: Double) -> Double:
        """The angle whose cosine is `x`."""
        return _call_in_domain("Acos", math.acos, x)

    @activity(inline=True)
    def Atan(self, y: Double, x: Double = 1.0) -> Double:
        """The angle whose tangent is `y / x`, in the quadrant of the point (x, y)."""
        return math.atan2(y, x)

    @activity(inline=True)
    def Floor(self, x: Double) -> Double:
        """The largest integer not greater than `x`."""
        return float(math.floor(x))

    @activity(inline=True)
    def Ceiling(self, x: Double) -> Double:
        """The smallest integer not less than `x`."""
        return float(math.ceil(x))

    @activity(inline=True)
    def Round(self, x: Double, digits: Int = 0) -> Double:
        """Rounds to `digits` decimal places; halves round away from zero, so 2.5 becomes 3."""
        return float(_round(x, digits))

    @activity(inline=True, name="Math.Round")
    def round_decimal(self, x: Decimal, digits: Int = 0) -> Decimal:
        """The same for a Decimal."""
        return _round(x, digits)

    @activity(inline=True, name="Math.Round")
    def round_any(self, x: Object, digits: Int = 0) -> Object:
        """The same for a value whose type is known only at run time."""
        rounded = _round(_number(x), digits)
        return rounded if isinstance(x, decimal.Decimal) else float(rounded)

    @activity(light=True)
    def Percentile(self, items: Array, percent: Double) -> Double:
        """The value below which `percent` (0 to 100) of the numbers lie. NULL is ignored.

        Interpolates linearly, like NumPy, R and `PERCENTILE.INC`. A collection of percents gives one value for each.
        """
        return self.percentiles(items, [percent])[0]

    @activity(light=True, name="Math.Percentile")
    def percentiles(self, items: Array, percents: DoubleCollection) -> DoubleCollection:
        """The same for several percents."""
        numbers = sorted(float(_number(each)) for each in items if each is not None)
        if not numbers or not all(map(math.isfinite, numbers)):
            problem = "NaN or an infinite number" if numbers else "no numbers"
            raise ValueError(f"Math.Percentile is undefined: the collection has {problem}")
        return [_percentile(numbers, percent) for percent in percents]


def _percentile(ordered: list[float], percent: float) -> float:
    if not 0 <= _number(percent) <= 100:
        raise ValueError(f"a percentile is between 0 and 100, not {percent:g}")
    place = (len(ordered) - 1) * percent / 100
    low, high = ordered[math.floor(place)], ordered[math.ceil(place)]
    return low + (high - low) * (place % 1)


def _normal(mean: float, deviation: float) -> Callable[[float], float]:
    """Maps a uniform number to a normal one. Unlike `random.gauss`, this cannot change between Python versions."""
    if not deviation >= 0:
        raise ValueError(f"a standard deviation is 0 or more, not {deviation:g}")
    quantile: Callable[[float], float] = statistics.NormalDist().inv_cdf
    return lambda uniform: mean + deviation * quantile(uniform or 2**-54)


def _draw_normal_chunks(
    count: int, mean: float = 0.0, deviation: float = 1.0, seed: int | None = None
) -> Iterator[list[float]]:
    convert = _normal(mean, deviation)
    return (list(map(convert, part)) for part in _draw_chunks(count, seed, "Normals"))


def _draw_chunks(count: int, seed: int | None = None, name: str = "Numbers") -> Iterator[list[float]]:
    if not 0 <= count <= COLLECTION_ITEMS_MAX:
        raise ValueError(f"Random.{name} gives 0 to {COLLECTION_ITEMS_MAX:,} numbers, not {count:,}")
    draw = random.Random(seed).random
    return ([draw() for _ in range(min(_DRAWN_PER_TURN, count - at))] for at in range(0, count, _DRAWN_PER_TURN))


_HINTS = Hints(
    synonyms={
        "Random.Integer": "randint randrange rand nextint",
        "Random.Number": "random rand uniform nextdouble",
        "Random.Normal": "gauss randn rnorm",
    }
)


class Random(Controller):
    """Random numbers that are the same on every run of a job, whichever device leads it.

    Each call returns different numbers. With a `seed` they depend only on it; `seed: Random.Seed()` varies them per
    run.
    """

    script_hints = _HINTS

    @activity(inline=True, volatile=True)
    def Seed(self) -> Int:
        """A new seed for each call and each run of a job, as needed for a prize draw."""
        return secrets.randbits(31)

    @activity(inline=True, seeded=True)
    def Number(self, seed: Int | None = None) -> Double:
        """A number from 0 up to but excluding 1; the same on every run unless you pass `seed: Random.Seed()`."""
        return _draw(seed)

    @activity(inline=True, seeded=True)
    def Numbers(self, count: Int, seed: Int | None = None) -> DoubleCollection:
        """`count` numbers from 0 up to but excluding 1; the same on every run unless you pass `seed: Random.Seed()`."""
        return [number for part in _draw_chunks(count, seed) for number in part]

    Numbers.in_chunks = _draw_chunks  # type: ignore[attr-defined]  # for the leader, see `statement_compiler`

    @activity(inline=True, seeded=True)
    def Normal(self, mean: Double = 0.0, deviation: Double = 1.0, seed: Int | None = None) -> Double:
        """A normally distributed number; the same on every run unless you pass `seed: Random.Seed()`."""
        return _normal(mean, deviation)(_draw(seed))

    @activity(inline=True, seeded=True)
    def Normals(
        self, count: Int, mean: Double = 0.0, deviation: Double = 1.0, seed: Int | None = None
    ) -> DoubleCollection:
        """`count` normally distributed numbers; the same on every run unless you pass `seed: Random.Seed()`."""
        return [number for part in _draw_normal_chunks(count, mean, deviation, seed) for number in part]

    Normals.in_chunks = _draw_normal_chunks  # type: ignore[attr-defined]

    @activity(inline=True, seeded=True)
    def Integer(self, start: Int, stop: Int, seed: Int | None = None) -> Int:
        """An integer from `start` up to but excluding `stop`; the same on every run unless you pass a new `seed`."""
        if start >= stop:
            raise ValueError(f"there is no number from {start} up to but excluding {stop}")
        return start + int(_draw(seed) * (stop - start))

    @activity(inline=True, seeded=True, gives=Gives.ITEM)
    def Choice(self, items: Array, seed: Int | None = None) -> Object:
        """A random item; the same on every run unless you pass `seed: Random.Seed()`."""
        if not items:
            raise ValueError("Random.Choice is undefined: the collection has no items")
        return items[int(_draw(seed) * len(items))]

    @activity(inline=True, seeded=True, gives=Gives.COLLECTION)
    def Shuffle(self, items: Array, seed: Int | None = None) -> Array:
        """The items in random order; the same on every run unless you pass `seed: Random.Seed()`."""
        draw = random.Random(seed).random
        keys = [draw() for _ in items]
        return [items[at] for at in sorted(range(len(items)), key=keys.__getitem__)]


def _draw(seed: int | None) -> float:
    """Map a seed to a number from 0 to 1 with SplitMix64 (Steele, Lea and Flood 2014), ten times faster than seeding
    Python's generator."""
    mixed = ((seed or 0) * 0x9E3779B97F4A7C15 + 0x9E3779B97F4A7C15) & _64_BITS
    mixed = (mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9 & _64_BITS
    mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EB & _64_BITS
    return ((mixed ^ mixed >> 31) >> 11) / 2**53


def _call_in_domain(name: str, compute: Callable[..., float], *values: float) -> float:
    given = ", ".join(map(str, values))
    try:
        return compute(*values)
    except OverflowError:
        raise ValueError(f"Math.{name}({given}) is too large for a Double") from None
    except ValueError, ZeroDivisionError:
        raise ValueError(f"Math.{name}({given}) is not defined") from None


def _round(value: float | decimal.Decimal, digits: int) -> decimal.Decimal:
    """Round the decimal representation, so 2.675 becomes 2.68; values just below a half count as a half."""
    if not 0 <= digits <= 15:
        raise ValueError(f"a number is rounded to 0 to 15 digits after the point, not to {digits}")
    written = value if isinstance(value, decimal.Decimal) else decimal.Decimal(repr(value))
    if isinstance(value, float):
        _, shown, exponent = decimal.Decimal(f"{value:.15g}").as_tuple()
        if exponent == -digits - 1 and len(shown) <= 12:  # 33.5 * 1.19 is just below 39.865
            written = decimal.Decimal(f"{value:.15g}")
    rounded = written.quantize(decimal.Decimal(1).scaleb(-digits), decimal.ROUND_HALF_UP, _EXACT)
    return rounded or abs(rounded)  # no -0.00


def _number(value: Any) -> Any:
    if isinstance(value, bool) or not isinstance(value, int | float | decimal.Decimal):
        raise ValueError(f"{describe(value)} is not a number")
    return value


def _wrap_untyped(compute: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function for values whose types are known only at run time."""
    return lambda *values: compute(*map(_number, values))


def _wrap_unary(kind: str, doc: str, compute: Callable[[Any], Any]) -> Callable[..., Any]:
    def function(x: Any) -> Any:
        return compute(x)

    return _make_activity(function, kind, doc)


def _wrap_binary(kind: str, doc: str, compute: Callable[[Any, Any], Any]) -> Callable[..., Any]:
    def function(a: Any, b: Any) -> Any:
        return compute(a, b)

    return _make_activity(function, kind, doc)


def _make_activity(function: Callable[..., Any], kind: str, doc: str) -> Callable[..., Any]:
    """The function as an activity for numbers of one type."""
    number = Annotated[Any, Script(kind)]
    function.__doc__ = doc
    function.__annotations__ = dict.fromkeys(function.__annotations__, number)
    return function
