"""A table in columns gives the same values, warnings, errors and steps as its rows."""

import datetime
import math
import random
from array import array
from collections.abc import Iterable
from typing import Any

import pytest

from meshwit.codec import Codec, ColumnTable, ColumnValues
from meshwit.lang.check.checker import compile_script
from meshwit.lang.columns.column_rows import ColumnRows, lazy_rows
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.interpreter import Interpreter
from meshwit.lang.value_text import short_text
from meshwit.model.lazy_values import materialize
from meshwit.plugins.discovery import installed

CODEC = Codec()
ROWS = 300
NUMBERS = ["r.Amount", "r.Units", 'r["Id"]', "r.unit_price", "r.Gaps", "r.Huge", "r.Date.Year", "r.City.Length"]
CONSTANTS = ["2", "0", "2.5", "limit", "share", "3000000000", "1e308", "Float(0.1)", "Decimal(2)"]
OTHERS = ["r.City", "r.Date", "r.Paid", "r.Mixed", "r.Note", "r.Odd", "r.Missing", 'r["city"]', "r"]
OTHERS += [
    'r.City + "-" + r.Units',
    "Tuple(r.City, r.Paid)",
    "[r.City]",
    "Text.Upper(r.City)",
    "r.Units + Random.Integer(0, 3)",
]
TESTS = ['r.City == "Graz"', 'r.Date >= "2025-01-01"', "r.Paid", "r.Gaps != NULL", "r.Gaps == NULL", 'r.Units == "2"']
TESTS += ["r.Mixed == 1", "r.Mixed", 'r.Note != "a"', "r.Odd == r.Odd", "(r.Gaps != NULL && r.Gaps > 0)"]


def generate_table(rng: random.Random) -> ColumnTable:
    def coded(*values: Any) -> ColumnValues:
        return ColumnValues(list(values), array("H", rng.choices(range(len(values)), k=ROWS)))

    return ColumnTable(
        {
            "City": coded("Graz", "Linz", "Graz", "s10", "s2"),
            "Date": coded(*(datetime.datetime(2023 + day, 1, day) for day in range(1, 5))),
            "Units": coded(*rng.sample(range(-2, 30), 6)),
            "Paid": coded(True, False),
            "Mixed": coded(*rng.sample([1, 1.0, True, "1", None, 0.0, -0.0], 3)),
            "Note": coded("a", "b" * rng.choice([1, 1, 1, 8200])),
            "Odd": coded(1.5, rng.choice([math.nan, math.inf, 1e308])),
            "Amount": ColumnValues(array("d", (rng.randint(-9999, 9999) / 100 for _ in range(ROWS)))),
            "Unit Price": ColumnValues(array("d", rng.choices([0.0, -0.0, 0.1, 2.0, 2.5, 1e16], k=ROWS))),
            "Id": ColumnValues(array("q", rng.sample(range(rng.choice([500, 2**31, 2**40])), ROWS))),
            "Huge": ColumnValues(array("q", rng.choices([10**16 + 1, 2**62, 3], k=ROWS))),
            "Gaps": ColumnValues([rng.choice([None, rng.uniform(-1, 1)]) for _ in range(ROWS)]),
        }
    )


def generate_script(rng: random.Random) -> str:
    def number() -> str:
        if rng.random() < 0.55:
            return rng.choice(NUMBERS)
        if rng.random() < 0.25:
            return f"{rng.choice(['-', 'Double', 'Long', 'Math.Abs'])}({number()})"
        return "(" + f" {rng.choice('+-*/%')} ".join(sides()) + ")"

    def sides() -> list[str]:
        return rng.sample([rng.choice(NUMBERS), number() if rng.random() < 0.4 else rng.choice(CONSTANTS)], 2)

    def test() -> str:
        if rng.random() < 0.25:
            return f"{rng.choice(['', '!'])}({test()} {rng.choice(['&&', '||'])} {test()})"
        comparison = rng.choice([" < ", " <= ", " > ", " >= ", " == ", " != "])
        return rng.choice(TESTS) if rng.random() < 0.4 else comparison.join(sides())

    def value() -> str:
        return rng.choice(OTHERS) if rng.random() < 0.4 else rng.choice([number, number, test])()

    def statement() -> str:
        rows = rng.choice(["t", "t", "part"])
        total = "Transform." + rng.choice(["Sum", "Sum", "Sum", "Min", "Max", "Average", "Median"])
        return rng.choice(
            [
                f"part = Transform.Filter(r in {rows}) => {test()}; Trace(part.Count);",
                f"part = Transform.Sort(r in {rows}, descending: true) => {value()};",
                f"groups = Transform.GroupBy(r in {rows}) => {value()}; Trace(groups.Count);",
                f"Trace({total}(r in {rows}) => {value()});",
                f"Trace(ForEach(r in {rows}) => {value()});",
                f"Trace(Transform.Any(r in {rows}) => {test()});",
                f"Trace(ForEach(g in groups) => Map(K: g.Item1, V: {total}(r in g.Item2) => {number()}));",
                rng.choice(
                    [
                        "ForEach(g in groups) { kept = g; part = g.Item2; Trace(g.Count + g.Item2.Count); }",
                        "groups = Transform.Filter(g in groups) => g.Item2.Count > 60;",
                        "groups = Transform.Sort(g in groups) => g.Item2.Count;",
                        "kept = Transform.GroupBy(g in groups) => g.Item1;",
                        "kept = Transform.Filter(x in kept) => x != NULL;",
                        "kept = ForEach(g in groups) => g.Item2;",
                        "kept = [part, groups[0].Item2[1], part == t];",
                        "part = part + [t[0]];",
                        "kept = part; Trace(kept.City);",
                        "kept = t; IntCollection:wrong = kept;",
                        "part = Same(part);",
                        "Parallel.ForEach(g in groups) { kept = g.Item2; part = t; }",
                        'Table.Write("out.csv", part);',
                        "Grid.ForEach(r in part) => Text.WordCount(r.City + t.Count);",
                    ]
                ),
            ]
        )

    return "\n".join(f"Try {{ {statement()} }} Catch(String:error) {{ Trace(error); }}" for _ in range(10))


def run(body: str, table: Any, limits: JobLimits = DEFAULT_LIMITS) -> tuple[Interpreter, list[str]]:
    text = f"""Job:Main() {{
        MapCollection:t = Table.Read("t.csv"); MapCollection:part = t; Object:kept = t;
        Int:limit = 7; Double:share = 0.1;
        TupleCollection:groups = Transform.GroupBy(r in t) => r.Paid;
        {body}
    }}
    Job:Same(MapCollection:rows) {{ Return(rows); }}"""
    script, log = Interpreter(compile_script(text, installed().offer), "Main", [], limits=limits), []
    while script.ready:
        for request in script.advance():
            if isinstance(request, CallCommand):
                log.append(repr((request.path, request.arguments)))
                script.resolve(request.path, table if request.takes_columns else "done")
            elif isinstance(request, StepCommand):
                log.append(repr((request.path, request.items, request.captured)))
                script.resolve(request.path, [0] * len(request.items))
            else:
                log.append(repr(request))
    return script, log


def observe(script: Interpreter, log: list[str]) -> list[object]:
    assert script.failure is None or "more than" in script.failure.message, script.failure
    values = script.variables().values()
    return [*log, script.failure, script._meter.steps, *map(short_text, values), *map(repr, map(materialize, values))]


def both_forms(table: ColumnTable) -> tuple[ColumnRows, list[dict[str, Any]]]:
    encoded = CODEC.encode([table])
    return lazy_rows(CODEC.decode_lone_table(*encoded), rows_min=1), CODEC.decode(*encoded)[0]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [[*range(25), 182, 387], pytest.param(range(25, 1000), marks=pytest.mark.long)])
def test_column_and_row_execution_agree(seeds: Iterable[int]) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        body, forms = generate_script(rng), both_forms(generate_table(rng))
        limits = rng.choice([DEFAULT_LIMITS] * 8 + [JobLimits(steps=rng.randrange(3000)), JobLimits(items_held=3000)])
        by_column, by_row = (observe(*run(body, table, limits)) for table in forms)
        different = [pair for pair in zip(by_column, by_row, strict=False) if pair[0] != pair[1]]
        assert not different, (seed, body)


def test_filter_group_and_sum_build_no_row() -> None:
    lazy, rows = both_forms(generate_table(random.Random(1)))
    script, _ = run(
        """part = Transform.Filter(r in t) => r.Gaps == NULL || (r.Gaps < share && r.Date >= "2025-01-01");
        kept = ForEach(g in Transform.GroupBy(r in part) => Tuple(r.Paid, 1))
            => Transform.Sum(r in g.Item2) => r.Amount;
        ForEach(g in groups) { Trace(g.Item2.Count); }
        Return(kept, Transform.Sum(r in part) => r.Units * r.Amount);""",
        lazy,
    )
    part = [row for row in rows if row["Gaps"] is None or (row["Gaps"] < 0.1 and row["Date"].year >= 2025)]
    keys = dict.fromkeys(row["Paid"] for row in part)
    sums = [math.fsum(row["Amount"] for row in part if row["Paid"] == key) for key in keys]
    assert script.returned == (sums, math.fsum(row["Units"] * row["Amount"] for row in part))
    assert "_built" not in vars(lazy.table)


@pytest.mark.parametrize(("condition", "count"), [("r.Paid", 1), ("!r.Paid", 0)])
def test_groups_in_columns_warn_about_the_lookalike_keys_that_they_have(condition: str, count: int) -> None:
    zips = ColumnValues([94103, "94103", "02134"], array("H", [0, 1, 2] * 100))
    lazy, _ = both_forms(ColumnTable({"Zip": zips, "Paid": ColumnValues([True, True, False, True, False, False] * 50)}))
    _, log = run(f"part = Transform.Filter(r in t) => {condition}; kept = Transform.GroupBy(r in part) => r.Zip;", lazy)
    assert sum("keys-differ" in line for line in log) == count
    assert "_built" not in vars(lazy.table)


@pytest.mark.parametrize(
    "column",
    [ColumnValues([1]), ColumnValues([1], array("H", [0, 1])), ColumnValues([[1], [2]]), ColumnValues([1], ["a", 0])],
)
def test_a_malformed_table_does_not_stay_in_columns(column: ColumnValues) -> None:
    encoded = CODEC.encode([ColumnTable({"a": ColumnValues([1, 2]), "b": column})])
    assert lazy_rows(CODEC.decode_lone_table(*encoded), rows_min=1) is None
