"""A controller whose activities change their arguments, for every kind of type. It imports nothing from the tests."""

import datetime
import heapq
import os
import random
import zlib
from copy import deepcopy
from typing import Annotated, Any

import numpy as np

from meshwit.plugins import (
    Controller,
    Double,
    DoubleCollection,
    Int,
    Map,
    Script,
    ScriptRecord,
    ScriptType,
    String,
    WireType,
    activity,
)
from meshwit.plugins.controller import Declared
from meshwit.plugins.matrices import SparseMatrix, SparseVector


class Sample(ScriptRecord):
    name: String
    values: DoubleCollection
    labels: Map


class Study(ScriptRecord):
    best: Sample
    others: list[Sample]


class Basket:
    """An ordinary mutable object."""

    def __init__(self, fruit, weights):
        self.fruit, self.weights = fruit, weights


class BasketType(ScriptType):
    name = "Basket"
    wire = WireType("Basket", Basket, lambda value: [value.fruit, value.weights], lambda data: Basket(*data))

    def holds(self, value):
        return isinstance(value, Basket)


def numbers(chance, count=4):
    return [float(chance.randrange(1, 100)) for _ in range(count)]


def row(chance):
    return {"name": chance.choice("abc"), "size": chance.randrange(9), "day": datetime.datetime(2020, 1, 1)}


def sample(chance):
    return Sample("s", numbers(chance), {"tags": ["a"], "n": 1})


def matrix(chance, rows, columns):
    return np.random.default_rng(chance.randrange(99)).integers(1, 9, (rows, columns)).astype(float)


KINDS = {
    "Number": ("Int", lambda chance: chance.randrange(99)),
    "Word": ("String", lambda chance: chance.choice(["pear", "plum"])),
    "Ints": ("IntCollection", lambda chance: chance.sample(range(99), 5)),
    "Doubles": ("DoubleCollection", numbers),
    "Words": ("StringCollection", lambda chance: chance.sample("abcdef", 3)),
    "Days": ("DateTimeCollection", lambda chance: [datetime.datetime(2020, 1, chance.randrange(1, 9))] * 2),
    "Nested": ("Array", lambda chance: [numbers(chance), [[1], "a"], 2]),
    "Flat": ("Map", row),
    "Deep": ("Map", lambda chance: {"inner": {"values": numbers(chance)}, "pixels": np.arange(6, dtype="u1")}),
    "Table": ("MapCollection", lambda chance: [row(chance) for _ in range(chance.choice([3, 40]))]),
    "Ragged": ("MapCollection", lambda chance: [row(chance), {"values": numbers(chance)}]),
    "Tagged": ("MapCollection", lambda chance: [row(chance) | {"tags": numbers(chance), "at": {}} for _ in range(40)]),
    "Pair": ("Tuple", lambda chance: (1, numbers(chance))),
    "Pairs": ("TupleCollection", lambda chance: [("a", 1), ("b", numbers(chance))]),
    "Anything": ("Object", lambda chance: [sample(chance), (Basket(["fig"], np.ones(2)),), row(chance)]),
    "Sample": ("Sample", sample),
    "Samples": ("SampleCollection", lambda chance: [sample(chance), sample(chance)]),
    "Study": ("Study", lambda chance: Study(sample(chance), [sample(chance)])),
    "Vector": ("Vector", lambda chance: np.array(numbers(chance))),
    "Vectors": ("VectorCollection", lambda chance: list(matrix(chance, 2, 3))),
    "Matrix": ("Matrix", lambda chance: matrix(chance, 3, 4)),
    "Large": ("Matrix", lambda chance: matrix(chance, 400, 350)),
    "Transposed": ("Matrix", lambda chance: matrix(chance, 400, 350).T),
    "SparseRow": ("VectorSparse", lambda chance: SparseVector.from_dense(np.array(numbers(chance)))),
    "Sparse": ("MatrixSparse", lambda chance: SparseMatrix.from_dense(matrix(chance, 3, 3))),
    "Basket": ("Basket", lambda chance: Basket(["fig", "lime"], np.array(numbers(chance)))),
    "Baskets": ("BasketCollection", lambda chance: [Basket(["fig"], matrix(chance, 400, 350))]),
}
"""The script type of each kind of value, and a function that makes one."""
PLACES = {"Task": {}, "Inline": {"inline": True}, "Light": {"light": True}}


def parts_of(value):
    if isinstance(value, ScriptRecord):
        return [getattr(value, name) for name in value.__struct_fields__]
    if isinstance(value, Basket):
        return [value.fruit, value.weights]
    if isinstance(value, (SparseVector, SparseMatrix)):
        return [value.values if isinstance(value, SparseVector) else value.data]
    return list(value.values()) if isinstance(value, dict) else value if isinstance(value, (list, tuple)) else None


def checksum(value):
    """A whole number that tells 1 from 1.0, so that sums are exact in any order."""
    if isinstance(value, np.ndarray):
        return zlib.crc32(np.ascontiguousarray(value))
    parts = parts_of(value)
    seen = repr(value) if parts is None else repr([*map(checksum, parts), [*value] if isinstance(value, dict) else 0])
    return zlib.crc32(seen.encode())


def change(value, chance):
    """Changes some parts and leaves others, with methods and with functions that are written in C."""
    for part in parts_of(value) or ():
        if chance.random() < 0.8:
            change(part, chance)
    if chance.random() < 0.25:
        return
    if isinstance(value, np.ndarray):
        value[tuple(chance.randrange(size) for size in value.shape)] += 1
    elif isinstance(value, dict):
        value.setdefault("changes", []).append(1)
    elif isinstance(value, Basket):
        value.fruit = [*value.fruit, "date"]
    elif isinstance(value, list) and value:
        if all(type(each) is int for each in value):
            heapq.heapreplace(value, chance.randrange(99))
        elif len(value) > 1 and chance.random() < 0.5:
            value.pop(0)
        else:
            value.append(deepcopy(value[0]))


def make(kind, seed):
    return KINDS[kind][1](random.Random(seed))


def look(item, *values):
    """Depends on what each value is before and after the change."""
    seen = []
    for position, value in enumerate(values):
        seen.append(checksum(value))
        change(value, random.Random(item + position))
        seen.append(checksum(value))
    return float(checksum(seen))


def alter(item, value):
    change(value, random.Random(item))
    return value


def list_forms(kind, annotation):
    def Make(seed: Int) -> annotation:
        return make(kind, seed)

    def Look(item: Int, value: annotation) -> Double:
        return look(item, value)

    def LookAtAll(item: Int, *values: annotation) -> Double:
        return look(item, *values)

    def Alter(item: Int, value: annotation) -> annotation:
        return alter(item, value)

    return Make, Look, LookAtAll, Alter


class Changing(Controller):
    """Has `Changing.LookTableInline` and so on."""

    types = (BasketType(),)

    def declared(self):
        yield from super().declared()
        for kind, (name, _) in KINDS.items():
            for form in list_forms(kind, Annotated[Any, Script(name)]):
                for place, properties in PLACES.items():
                    yield form, Declared(f"Changing.{form.__name__}{kind}{place}", properties=properties)

    @activity
    def Device(self, records: Study | None = None) -> String:
        """Names the device. Its parameter makes the records known."""
        return os.environ.get("SITE_NAME", "")
