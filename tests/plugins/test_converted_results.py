"""Results of activities arrive as script values, whatever library made them."""

import collections
import ctypes
import datetime
import enum
import io
import types
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

import msgspec
import numpy as np
import pandas as pd
import pytest

from meshwit.plugins import (
    Blob,
    Bool,
    Controller,
    DateTime,
    Double,
    DoubleCollection,
    Int,
    IntCollection,
    Map,
    MapCollection,
    Script,
    ScriptRecord,
    ScriptType,
    WireType,
    activity,
)
from meshwit.plugins.controller import Declared
from meshwit.plugins.matrices import Matrix, MatrixSparse, SparseMatrix
from meshwit.testing import scripts_with

pytestmark = pytest.mark.processes

DAY, NOON = datetime.datetime(2024, 2, 29), datetime.datetime(2024, 2, 29, 12)


class Fit(ScriptRecord):
    mean: Double
    count: Int = 0
    is_good: Bool = True
    day: DateTime | None = None
    errors: DoubleCollection = []
    rows: MapCollection = []
    seed: int = 0


class Report(ScriptRecord):
    fits: list[Fit]
    labels: Map


class Model(ScriptRecord):
    weights: Matrix
    links: MatrixSparse
    log: Blob


class Percent(ScriptRecord):
    share: Double
    raw: bytes = b""

    def __post_init__(self):
        msgspec.structs.force_setattr(self, "share", self.share * 100)


class Level(enum.IntEnum):
    HIGH = 3


class Colour(enum.StrEnum):
    RED = "red"


class Names(list):
    pass


class Range(NamedTuple):
    low: Any
    high: Any


class Point(NamedTuple):
    x: float
    y: float


class PointType(ScriptType):
    name = "Point"
    wire = WireType("Point", Point, list, lambda data: Point(*data))

    def holds(self, value):
        return isinstance(value, Point)


def sales():
    return pd.DataFrame({"day": pd.to_datetime(["2024-02-29", None]), "shop": ["a", None], "sold": [3, 4]})


def contain_itself():
    values = []
    values.append(values)
    return values


SALES = [{"day": DAY, "shop": "a", "sold": 3}, {"day": None, "shop": None, "sold": 4}]
CASES = {
    "MeanInRecord": ("Fit", lambda: Fit(np.mean([1, 2])), Fit(1.5)),
    "FullRecord": (
        "Fit",
        lambda: Fit(np.float32(0.5), np.int8(2), np.False_, DAY.date(), np.arange(2), sales(), 2**40),
        Fit(0.5, 2, False, DAY, [0.0, 1.0], SALES, 2**40),
    ),
    "NestedRecords": (
        "Report",
        lambda: Report((Fit(np.int64(n)) for n in (1, 2)), collections.Counter("aab")),
        Report([Fit(1.0), Fit(2.0)], {"a": 2, "b": 1}),
    ),
    "RecordInMap": ("Map", lambda: {"best": [Fit(np.mean([1, 2]))]}, {"best": [Fit(1.5)]}),
    "Rows": ("MapCollection", lambda: sales().drop(columns="shop").to_dict("records")[1:], [{"day": None, "sold": 4}]),
    "Timestamps": ("MapCollection", lambda: sales().dropna().to_dict("records"), SALES[:1]),
    "Frame": ("MapCollection", sales, SALES),
    "FrameAsArray": ("Array", sales, SALES),
    "FrameInMap": ("Map", lambda: {"sales": sales()}, {"sales": SALES}),
    "Grouped": ("Object", lambda: sales().groupby("shop")[["sold"]].sum(), [{"shop": "a", "sold": 3}]),
    "Column": ("IntCollection", lambda: sales().sold, [3, 4]),
    "Gaps": ("IntCollection", lambda: pd.Series([1, None], dtype="Int64"), [1, None]),
    "MissingStrings": ("StringCollection", lambda: sales().shop, ["a", None]),
    "Days": ("DateTimeCollection", lambda: sales().day.to_numpy("M8[ns]"), [DAY, None]),
    "Counts": ("Map", lambda: pd.Series(list("aab")).value_counts(), {"a": 2, "b": 1}),
    "SeriesInTuple": (
        "Tuple",
        lambda: (sales().sold, pd.Series({"a": 1}), pd.Series([5], pd.Index([2024], name="year"))),
        ([3, 4], {"a": 1}, [{"year": 2024, "value": 5}]),
    ),
    "Date": ("DateTime", DAY.date, DAY),
    "DateInMap": ("Map", lambda: {"a": {"b": (DAY.date(),)}}, {"a": {"b": (DAY,)}}),
    "NumpyDate": ("Object", lambda: np.datetime64("2024-02-29T12", "ns"), NOON),
    "Zoned": ("DateTimeOffset", lambda: pd.Timestamp(NOON, tz="UTC"), NOON.replace(tzinfo=datetime.UTC)),
    "Spans": ("TimeSpanCollection", lambda: [pd.Timedelta("-12h"), np.timedelta64(12, "h")], [DAY - NOON, NOON - DAY]),
    "Money": ("Decimal", lambda: np.int64(3), Decimal(3)),
    "Counter": ("Map", lambda: collections.Counter(np.array(["a", "a"])), {"a": 2}),
    "NestedCounter": ("Object", lambda: {"words": collections.Counter("aa")}, {"words": {"a": 2}}),
    "Defaults": ("Object", lambda: collections.defaultdict(list, a=Names("b")), {"a": ["b"]}),
    "Proxy": ("MapCollection", lambda: [types.MappingProxyType({"a": Level.HIGH})], [{"a": 3}]),
    "NamedTuple": ("Array", lambda: [Range(np.int16(1), [np.float32(2)])], [(1, [2.0])]),
    "Iterables": (
        "Map",
        lambda: {"set": set("cab"), "queue": collections.deque([1]), "range": range(2), "keys": {"k": 1}.keys()},
        {"set": ["a", "b", "c"], "queue": [1], "range": [0, 1], "keys": ["k"]},
    ),
    "Enum": ("String", lambda: Colour.RED, "red"),
    "Masked": ("Object", lambda: [np.ma.array([1, 2], mask=[0, 1]), np.array(5)], [[1, None], 5]),
    "Objects": ("Object", lambda: np.array([DAY.date(), "a"], object), [DAY, "a"]),
    "Structured": ("MapCollection", lambda: np.array([(1, 2.5)], [("n", "i4"), ("x", "f4")]), [{"n": 1, "x": 2.5}]),
    "OwnType": ("Map", lambda: {"at": Point(1.0, 2.0)}, {"at": Point(1.0, 2.0)}),
}
"""The declared type, a function that makes the result, and what must arrive."""
REFUSED = {
    "WrongField": ("Fit", lambda: Fit("high"), 'field `mean`: the string "high" is not a Double'),
    "NumberedNames": ("Map", lambda: collections.Counter([1]), "the names in a Map are strings, 1 is not"),
    "RepeatedNames": ("Map", lambda: pd.Series([1, 2], ["a", "a"]), "no name twice"),
    "FrameAsNumbers": ("IntCollection", sales, "item 0: a Map is not an Int"),
    "Endless": ("Object", contain_itself, "nested deeper than 100"),
    "Eons": ("Object", lambda: np.datetime64("30000"), "beyond the range"),
}


class Results(Controller):
    types = (PointType(),)
    buffer, large = np.zeros(2), np.zeros(200_000)

    def declared(self):
        yield from super().declared()
        for name, (type, make, _) in (CASES | REFUSED).items():
            for suffix, properties in (("", {}), ("Inline", {"inline": True})):
                yield declare(make, type), Declared(f"Results.{name}{suffix}", properties=properties)

    @activity
    def Train(self, report: Report | None = None) -> Model:
        import scipy.sparse  # noqa: PLC0415 - only workers need it

        return Model(pd.DataFrame({"a": [1, 2]}), scipy.sparse.eye(2), b"done")

    @activity
    def Histogram(self) -> Map:
        return {"counts": np.bincount([0, 1, 1])}

    @activity
    def Total(self, counts: IntCollection) -> Int:
        return sum(counts)

    @activity
    def Fill(self, item: Int) -> Map:
        self.buffer[:] = item
        return {"filled": self.buffer}

    @activity
    def FillLarge(self, item: Int) -> Map:
        self.large[:] = item
        return {"plain": self.large, "wrapped": Point(self.large, 0.0)}

    @activity
    def Head(self, filled: Map) -> DoubleCollection:
        return filled["plain"][0], filled["wrapped"].x[0]

    @activity
    def Load(self, item: Int) -> Map:
        return {"frame": sales(), "file": io.StringIO("text"), "deep": {"n": np.int64(item)}, "c": ctypes.py_object(1)}

    @activity
    def Use(self, loaded: Map) -> Int:
        loaded["frame"].loc[:, "sold"] *= 2
        return loaded["frame"].sold.sum() + len(loaded["file"].getvalue())

    @activity(inline=True)
    def Share(self) -> Percent:
        return Percent(np.float64(0.5), b"abc")

    @activity
    def Years(self) -> Map:
        return {"sold": pd.Series({2020: 1, 2021: 2})}

    @activity
    def Precise(self) -> DateTime:
        return pd.Timestamp(NOON) + pd.Timedelta(1, "ns")

    @activity(inline=True)
    def PreciseInline(self) -> DateTime:
        return self.Precise()


def declare(make, type):
    def returning() -> Annotated[Any, Script(type)]:
        return make()

    return returning


scripts = scripts_with(Results)


@pytest.mark.parametrize("name", CASES)
def test_a_result_converts(scripts, name):
    expected = repr(CASES[name][2])  # unlike `==`, it tells numpy's classes and subclasses from Python's
    assert [repr(scripts.value(f"Results.{name}{suffix}()")) for suffix in ("", "Inline")] == [expected] * 2


@pytest.mark.parametrize("name", REFUSED)
def test_a_result_that_cannot_convert_says_why(scripts, name):
    outcome = scripts.run(f"Job:Main() {{ Return(Results.{name}()); }}")
    assert REFUSED[name][2] in outcome.error.message


def test_a_record_holds_matrices_and_files(scripts):
    model = scripts.value("Results.Train()")
    assert (model.weights.tolist(), model.weights.dtype) == ([[1], [2]], float)
    assert isinstance(model.links, SparseMatrix) and model.links.toarray().tolist() == [[1, 0], [0, 1]]
    assert model.log.read() == b"done"


def test_scripts_use_an_array_of_integers_in_a_map(scripts):
    counts = "Results.Histogram().Counts"
    assert scripts.value(f"[{counts}[1] + 1, Results.Total({counts})]") == [3, 3]


def test_an_activity_may_fill_the_same_array_again(scripts):
    outcome = scripts.run("Job:Main() { Array:all = Grid.ForEach(i in Int.Range(0, 200)) => Results.Fill(i); }")
    assert [each["filled"][0] for each in outcome.variables["all"]] == list(range(200))


def test_the_next_call_sees_a_large_array_that_was_filled_again(scripts):
    heads = scripts.value("Grid.ForEach(i in Int.Range(0, 5)) => Results.Head(Results.FillLarge(i))")
    assert heads == [[i, i] for i in range(5)]


def test_calls_of_one_task_pass_any_object_to_each_other(scripts):
    outcome = scripts.run("""
        Job:Main() { Array:all = Grid.ForEach(i in [1, 2]) => Twice(i); }
        Job:Twice(Int:i) { Map:m = Results.Load(i); Return(Results.Use(m), Results.Use(m), m.Deep.N + 1, m.Frame); }
    """)
    assert outcome.variables["all"] == [(18, 18, 2, SALES), (18, 18, 3, SALES)]


def test_a_script_sees_converted_values_within_a_task(scripts):
    call = '[String(Results.Iterables().Range), Results.Iterables().Set == ["a", "b", "c"]]'
    assert scripts.value(f"Grid.ForEach(i in [1]) => Tuple({call})") == [(["[0, 1]", True],)]


def test_sums_add_converted_results(scripts):
    assert scripts.value("Grid.Sum(i in Int.Range(0, 200)) => Results.NestedCounter()") == {"words": {"a": 400}}


def test_a_record_is_not_constructed_again(scripts):
    share = scripts.value("Results.Share()")
    assert (type(share.share), share.share, share.raw) == (float, 50, b"abc")


def test_a_frame_without_a_declared_type_is_reported(scripts, caplog):
    scripts.value("Results.Frame()")
    assert not caplog.text
    scripts.value("Results.Grouped()")
    assert "DataFrame that was returned as an Object" in caplog.text


def test_lost_labels_are_reported(scripts, caplog):
    assert scripts.value("Results.Years()") == {"sold": [1, 2]}
    assert "rename_axis" in caplog.text


@pytest.mark.parametrize("name", ["Precise", "PreciseInline"])
def test_lost_nanoseconds_are_reported(scripts, caplog, name):
    assert scripts.value(f"Results.{name}()") == NOON
    assert "nanoseconds" in caplog.text
