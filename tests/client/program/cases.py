"""Calls functions of all kinds and prints what comes back, one line each: `cases.py plain` without any executor,
`cases.py meshwit [REQUIREMENT]` with `meshwit.Executor`. Both must print the same."""

from __future__ import annotations

import datetime
import decimal
import fractions
import functools
import importlib
import math
import sys
from collections import Counter, namedtuple
from pathlib import Path

import beside
import numpy

import meshwit

FACTOR = 3
Pair = namedtuple("Pair", "left right")


class Shape:
    """A class of the program itself."""

    def __init__(self, size):
        self.size = size

    def area(self):
        return self.size**2

    @staticmethod
    def unit():
        return Shape(1)

    def __repr__(self):
        return f"Shape({self.size})"


class WrongShape(Exception):
    """An exception of the program itself."""


def times(x):
    return x * FACTOR


def factorial(n):
    return 1 if n < 2 else n * factorial(n - 1)


def logged(fn):
    @functools.wraps(fn)
    def called(*arguments):
        return fn.__name__, fn(*arguments)

    return called


@logged
def decorated(x):
    return x + 1


@functools.lru_cache
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


def refuse(shape):
    raise WrongShape(f"{shape} is wrong")


def summed(*numbers, start=0):
    return sum(numbers, start)


def changed_result(submit):
    result = submit(numpy.arange, 5)
    result += 1
    return result


def large_result(submit):
    result = submit(numpy.arange, 200_000)
    result += 1
    return result.sum()


def reloaded(submit):
    file = Path(beside.__file__)
    file.write_text(file.read_text().replace("VERSION = 1", "VERSION = 22"))
    importlib.reload(beside)
    return [submit(beside.version, x) for x in range(4)]


def error_of(submit, *call):
    try:
        submit(*call)
    except Exception as error:
        return type(error).__name__, type(error) is WrongShape, str(error)


def cases(submit):
    offset = 10
    big = numpy.ones(300_000)
    yield "lambda", lambda: submit(lambda x: x * 2, 4)
    yield "closure", lambda: submit(lambda x: x + offset, 4)
    yield "large closure", lambda: [submit(lambda x: big.sum() + x, x) for x in range(3)]
    yield "of the program", lambda: submit(times, 4)
    yield "recursive", lambda: submit(factorial, 20)
    yield "cached", lambda: submit(fibonacci, 60)
    yield "uses a cached one", lambda: submit(lambda x: fibonacci(x) + 1, 50)
    yield "decorated", lambda: submit(decorated, 4)
    yield "partial", lambda: submit(functools.partial(pow, 2), 5)
    yield "method", lambda: submit(Shape(4).area)
    yield "static method", lambda: submit(Shape.unit)
    yield "own class", lambda: isinstance(submit(beside.same, Shape(2)), Shape)
    yield "own exception", lambda: error_of(submit, refuse, Shape(2))
    yield "keywords", lambda: submit(functools.partial(summed, start=5), 1, 2)
    yield "module beside", lambda: submit(beside.Place(3, 4).far)
    yield "object of a module beside", lambda: submit(beside.same, beside.Place(3, 4))
    yield "relative file", lambda: submit(beside.text_of, "note.txt")
    yield "variable", lambda: submit(beside.variable, "CASES_VARIABLE")
    yield "array to change", lambda: submit(beside.doubled, numpy.arange(5.0))
    yield "large array to change", lambda: submit(beside.doubled, numpy.ones(300_000)).sum()
    yield "result to change", lambda: changed_result(submit)
    yield "large result to change", lambda: large_result(submit)
    yield "numpy scalar", lambda: submit(numpy.float32, 1.5)
    yield "ufunc", lambda: submit(numpy.hypot, 3, 4)
    yield "built-in", lambda: submit(math.floor, fractions.Fraction(7, 3))
    yield "method of a built-in", lambda: submit("a b".split)
    values = [
        (1, [2, (3,)], {4: 5}),
        {6, 7},
        frozenset([8]),
        datetime.date(2020, 1, 31),
        datetime.timedelta(1),
        2**100,
        decimal.Decimal("1.50"),
        1 + 2j,
        b"x",
        bytearray(b"y"),
        range(3),
        Pair(1, 2),
        Counter("aab"),
        None,
        numpy.int16(3),
        numpy.array(["a", "bc"]),
        Path("a") / "b",
    ]
    for value in values:
        yield f"type {type(value).__name__}", lambda value=value: submit(beside.same, value)
    yield "module loaded again", lambda: reloaded(submit)


def main():
    if sys.argv[1] == "plain":
        called = lambda fn, *arguments: fn(*arguments)  # noqa: E731
        for name, case in cases(called):
            print(f"{name}: {case()!r}")
        return
    with meshwit.Executor(requires=" ".join(sys.argv[2:])) as executor:
        print("without a peer" if executor.here else "with a peer", file=sys.stderr)
        for name, case in cases(lambda *call: executor.submit(*call).result(60)):
            print(f"{name}: {case()!r}", flush=True)


if __name__ == "__main__":
    main()
