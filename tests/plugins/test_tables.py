"""The controller Table: tables as people and spreadsheets save them come out the same, or say what is unclear."""

import datetime
import decimal
import random
import re
import tracemalloc
import zipfile
from pathlib import Path

import pytest
import python_calamine
import xlsxwriter
from activity_runner import ActivityRunner

from meshwit.plugins.tables import Tables
from meshwit.plugins.tables.column import ValueFormat
from meshwit.plugins.tables.csv_parsing import read_text
from meshwit.plugins.tables.writing import format_cell, format_table

pytestmark = pytest.mark.also_in("lowest")

ANN = {"Name": "Ann", "Age": 36, "Born": datetime.datetime(1990, 1, 31), "Share": 0.5}
BOB = {"Name": "Bob", "Age": None, "Born": datetime.datetime(1985, 12, 24), "Share": 1200.25}
CLEAN = "Name,Age,Born,Share\nAnn,36,1990-01-31,0.5\nBob,,1985-12-24,1200.25\n"


@pytest.fixture
def runner(tmp_path: Path) -> ActivityRunner:
    return ActivityRunner(tmp_path, Tables())


@pytest.mark.parametrize(
    "text",
    [
        CLEAN,
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", "\r"),
        CLEAN.replace(",", "\t"),
        CLEAN.replace(",", " | "),
        "sep=,\n" + CLEAN,
        "\ufeff" + CLEAN,
        CLEAN.replace(",", " , ").replace("\n", "\n\n"),
        "Members 2026,,,\n\n" + CLEAN + ",,,\n",
        "Members, all of them\n\n" + CLEAN,
        "Club:,North\nMonth:,November\n\n" + CLEAN,
        "Logger,TX-1,a,b\nSerial,0042,c,d\n\n" + CLEAN,
        "Club:,North,,\nYear:,2026,,\n" + CLEAN,
        CLEAN.replace("Share\n", "Share\n,[years],,[%]\n"),
        "Name  Age  Born        Share\nAnn    36  1990-01-31  0.5\nBob     -  1985-12-24  1200.25\n",
        "Name;Age;Born;Share\nAnn;36;31.01.1990;0,5\nBob;;24.12.1985;1.200,25\n",
        'Name;Age;Born;Share\n"Ann";"36";"31/01/1990";"0,5"\n"Bob";"";"24/12/1985";"1 200,25"\n',
        'Name,Age,Born,Share\nAnn,36,01/31/1990,$0.50\nBob,n/a,12/24/1985,"$1,200.25"\n',
        "Name,Age,Born,Share\nAnn,36,31 Jan 1990,0.5\nBob,-,24-December-1985,1200.25\n",
    ],
)
def test_csv_dialects(runner: ActivityRunner, text: str) -> None:
    assert runner("Table.Parse", text) == [ANN, BOB]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "windows-1252"])
def test_files_in_encodings_of_several_systems(runner: ActivityRunner, encoding: str) -> None:
    (runner.root / "Städte.csv").write_bytes("Stadt;Größe\nKöln;1,5\n".encode(encoding))
    assert runner("Table.Read", "Städte.csv") == [{"Stadt": "Köln", "Größe": 1.5}]


@pytest.mark.parametrize(
    ("text", "options", "values"),
    [
        ("a;b\n1.234;x\n", {"decimal": ","}, [1234]),
        ("a;b\n1.234;x\n", {"decimal": "."}, [1.234]),
        ("a,b\n1.234,5.678\n", {}, [1.234]),
        ("a;b\n1.234;0,5\n", {}, [1234]),
        ("a\n01/02/2024\n", {"dates": "d/m/y"}, [datetime.datetime(2024, 2, 1)]),
        ("a\n01/02/2024 3:04 pm\n", {"dates": "m/d/y"}, [datetime.datetime(2024, 1, 2, 15, 4)]),
        ("a\n01/02/2024\n13/02/2024\n", {}, [datetime.datetime(2024, 2, 1), datetime.datetime(2024, 2, 13)]),
        ("a\n007\n12\n", {}, ["007", "12"]),
        ("a\n12345678901234567890\n1\n", {}, ["12345678901234567890", "1"]),
        ("a\n(3.5)\n2.25-\n\u22121\n", {}, [-3.5, -2.25, -1]),
        ("a\nTRUE\nfalse\n", {}, [True, False]),
        ("a\n10\n15.5\n", {}, [10.0, 15.5]),
        ("a\n24.12.25\n", {}, [datetime.datetime(2025, 12, 24)]),
        ("a\n2024-01-02T03:04:05Z\n", {}, [datetime.datetime(2024, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)]),
        ("a\n1,5\n2,7\n", {}, [1.5, 2.7]),
        ("a\n1,234\n", {"decimal": ","}, [1.234]),
        (" a b\n 1 2.5\n10 3\n", {}, [1, 10]),
        ("a b\nc d\n", {}, None),
        ("a\n1\n2\n3\nabout 4\n", {}, ["1", "2", "3", "about 4"]),
        ("a\nn/a\nfig\n", {}, ["n/a", "fig"]),
        ("a;b\n1,5;1\n#NV;2\n#¡DIV/0!;3\n#N/D;4\n", {}, [1.5, None, None, None]),
    ],
)
def test_a_column_has_one_meaning(runner: ActivityRunner, text: str, options: dict, values: list) -> None:
    rows = runner("Table.Parse", text, True, options.get("decimal", ""), options.get("dates", ""))
    assert [row.get("a") for row in rows] == (values or [None])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a;b\nx;1.234\n", 'line 2, column "b": "1.234" may be 1.234 or 1234: .*decimal'),
        ("a\n\n01/02/2024\n", 'line 3, column "a": "01/02/2024" may begin with the day .*dates'),
        ("1,2\n3,4\n", "line 1: column names are needed.*header: false"),
        ('a,b\n"x,1\n2,3\n', "line 2: a quotation mark is not closed"),
        ("a,b\n1,2\n1,2,3\n", "line 3: 3 values for 2 columns"),
    ],
)
def test_ambiguity_reports_line(runner: ActivityRunner, text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        runner("Table.Parse", text)


def test_inferred_thousands_separator_warns(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    assert runner("Table.Parse", "bar;T\n1.013;20,5\n") == [{"bar": 1013, "T": 20.5}]
    assert 'column "bar": "1.013" is read as 1013' in capsys.readouterr().out
    runner("Table.Parse", "bar;T\n1.013;20,5\n", True, ",")
    assert not capsys.readouterr().out


def test_stray_string_among_numbers_warns(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    runner("Table.Parse", "a\n1\n2\n3\nabout 4\n")
    assert 'line 5, column "a": "about 4" is not a number like the others' in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "header", "values"),
    [
        ("1,5;2,5\r\n2,5;3,5\r\n", False, [[1.5, 2.5], [2.5, 3.5]]),
        ("x;y\n1,5;2,5;\n2,5;3,5;\n", True, [[1.5, 2.5], [2.5, 3.5]]),
        ("x;y\n1,5;2\n2,5", True, [[1.5, 2], [2.5, None]]),
        ("1,2,3\n4,5,6\n", False, [[1, 2, 3], [4, 5, 6]]),
        ("x,y\n1,a;b\n2,c;d\n", True, [[1, "a;b"], [2, "c;d"]]),
    ],
)
def test_comma_within_numbers_is_not_delimiter(runner: ActivityRunner, text: str, header: bool, values: list) -> None:
    assert [list(row.values()) for row in runner("Table.Parse", text, header)] == values


def test_missing_or_duplicate_headers(runner: ActivityRunner) -> None:
    assert runner("Table.Parse", "a,a,,b\n1,2,3,4\n") == [{"a": 1, "a 2": 2, "Column3": 3, "b": 4}]
    assert runner("Table.Parse", "1,x\n2,y\n", False) == [
        {"Column1": 1, "Column2": "x"},
        {"Column1": 2, "Column2": "y"},
    ]
    assert runner("Table.Parse", "") == []


MIXED = [
    {"Text": "=1+1", "Number": -2, "Day": datetime.datetime(2026, 12, 24), "Yes": True},
    {"Text": "+49 30", "Number": 0.5, "Day": datetime.datetime(2026, 1, 2, 3, 4, 5), "Yes": False},
    {"Text": '"quoted", and\na line', "Number": None, "Day": None, "Yes": None},
]


@pytest.mark.parametrize("name", ["out/t.csv", "t.tsv", "t.xlsx"])
def test_round_trip(runner: ActivityRunner, name: str) -> None:
    """Texts stay texts, also those that spreadsheets would compute."""
    assert runner("Table.Write", name, MIXED) == name
    assert runner("Table.Read", name) == MIXED
    if name.endswith("csv"):
        assert b"\r\n'=1+1," in (runner.root / name).read_bytes()


@pytest.mark.parametrize("name", ["t.json", "t.jsonl"])
def test_json_keeps_names_and_values(runner: ActivityRunner, name: str) -> None:
    rows = [{"name": "Köln", "parts": [1, {"a": None}]}, {"name": "x"}]
    runner("Table.Write", name, rows)
    assert runner("Table.Read", name) == [rows[0], rows[1] | {"parts": None}]


def test_non_tabular_sheet(runner: ActivityRunner) -> None:
    runner("Table.Write", "t.xlsx", MIXED)
    with pytest.raises(ValueError, match=r't.xlsx has no sheet "Other": it has Sheet1'):
        runner("Table.Read", "t.xlsx", "Other")
    (runner.root / "broken.xlsx").write_bytes(b"no spreadsheet")
    with pytest.raises(ValueError, match=r"broken.xlsx cannot be read as a spreadsheet"):
        runner("Table.Read", "broken.xlsx")
    (runner.root / "broken.jsonl").write_text("{a}\n")
    with pytest.raises(ValueError, match=r"line 1 is not valid JSON"):
        runner("Table.Read", "broken.jsonl")
    with pytest.raises(ValueError, match=r"a table is written as"):
        runner("Table.Write", "t.pdf", MIXED)


def test_columns_are_chosen_and_tables_joined(runner: ActivityRunner) -> None:
    people = [{"Id": 1, "Name": "Ann"}, {"Id": 2, "Name": "Bob"}, {"Id": 3, "Name": "Cleo"}]
    orders = [{"Id": 1, "Sum": 5}, {"Id": 1, "Sum": 7}, {"Id": 2, "Sum": 1}]
    joined = [
        {"Id": 1, "Name": "Ann", "Sum": 5},
        {"Id": 1, "Name": "Ann", "Sum": 7},
        {"Id": 2, "Name": "Bob", "Sum": 1},
    ]
    assert runner("Table.Join", people, orders, "Id", False) == joined
    assert runner("Table.Join", people, orders, "Id", True) == [*joined, {"Id": 3, "Sum": None, "Name": "Cleo"}]
    zips = [{"Zip": "0101", "City": "A"}, {"Zip": "8010", "City": "B"}]
    assert runner("Table.Join", zips, [{"Zip": 8010, "Sum": 2}], "Zip", False) == [
        {"Zip": "8010", "City": "B", "Sum": 2}
    ]
    assert runner("Table.Select", joined[:1], ["Sum", "Id"]) == [{"Sum": 5, "Id": 1}]
    with pytest.raises(ValueError, match='no column "Total": it has Id, Name, Sum'):
        runner("Table.Select", joined, ["Total"])
    with pytest.raises(ValueError, match='the right table has no column "Name"'):
        runner("Table.Join", people, orders, "Name", False)


def test_columns_stay_as_they_are_written(runner: ActivityRunner) -> None:
    (runner.root / "v.csv").write_text("Version,N\n1.10,1\n1.9,2\n")
    rows = runner("Table.Read", "v.csv", texts=["Version"])
    assert rows == [{"Version": "1.10", "N": 1}, {"Version": "1.9", "N": 2}]


def test_a_table_for_spreadsheets_with_a_decimal_comma(runner: ActivityRunner) -> None:
    runner("Table.Write", "t.csv", [{"a": 2.5, "b": -1}], ";", ",")
    assert (runner.root / "t.csv").read_text("utf-8-sig").split() == ["a;b", "2,5;-1"]
    with pytest.raises(ValueError, match="separator"):
        runner("Table.Write", "t.csv", [{"a": 2.5}], "", ",")


PIECES = [
    "a",
    "Ä",
    " ",
    ",",
    ";",
    "\t",
    "|",
    '"',
    "'",
    "=",
    "-",
    "1",
    "0",
    ".",
    "/",
    "\n",
    "%",
    "e",
    "true",
    "n/a",
    ":",
]


def random_cell(rng: random.Random) -> object:
    kind = rng.randrange(5)
    if kind == 0:
        return None
    if kind == 1:
        return rng.choice([0, -7, 12345678, 10**15])
    if kind == 2:
        return rng.choice([0.5, -2.25, 1e-7, 1.5e300])
    return "".join(rng.choices(PIECES, k=rng.randint(1, 8))).strip() or "x"


@pytest.mark.slow
@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_any_string_round_trips(separator: str) -> None:
    """Each column has texts that no rule could take for numbers, so every cell must come back with its own text."""
    for seed in range(300):
        rng = random.Random(seed)
        names = [f"c{number}" for number in range(rng.randint(2, 5))]
        rows = [[random_cell(rng) for _ in names] for _ in range(rng.randint(1, 6))] + [["word"] * len(names)]
        text = format_table(names, rows, separator, ".")
        read = read_text(text, "t", ValueFormat()).rows()
        wanted = [
            [None if cell is None else format_cell(cell) for cell in row] for row in rows if any(map(is_present, row))
        ]
        assert [list(row.values()) for row in read] == wanted, f"seed {seed}\n{text}"


def is_present(cell: object) -> bool:
    return cell is not None


def test_title_with_comma_is_not_header(runner: ActivityRunner) -> None:
    rows = [{"plot": "north", "yield": 3}, {"plot": "south", "yield": 4}]
    table = "plot,yield\nnorth,3\nsouth,4\n"
    assert runner("Table.Parse", f"Experiment 7, north field\n\n{table}") == rows
    assert runner("Table.Parse", table.replace("yield\n", "yield\n\n")) == rows, "an empty row below the names"
    assert runner("Table.Parse", table.replace("\n", "\n\n")) == rows, "an empty row behind each"
    assert runner("Table.Parse", "plot,yield\n\nnorth,n/a\nsouth,4\n")[0] == {"plot": "north", "yield": None}


def test_unit_row_is_skipped_with_warning(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    assert runner("Table.Parse", "t;T\n[s];[°C]\n1;20,5\n(2);21\n") == [{"t": 1, "T": 20.5}, {"t": -2, "T": 21.0}]
    assert "line 2: [s], [°C] are units of the columns, not values: they are left out" in capsys.readouterr().out
    assert runner("Table.Parse", "t;T\ns;°C\n1;20,5\n2;21\n")[0] == {"t": "s", "T": "°C"}
    assert (
        'line 2, column "t": "s" is not a number like the others, so the whole column counts as text'
        in capsys.readouterr().out
    )


@pytest.mark.parametrize(
    ("dates", "why"),
    [
        (["31.01.2025", "01.02.2025", "31.04.2025"], '"31.04.2025" is not a date'),
        (["1.2.2025", "2025-01-31", "2025-02-28"], 'the date "1.2.2025" is written differently from "2025-01-31"'),
        (["1.2.2025", "2.2.2025", "3.2.2025", "soon"], '"soon" is not a date'),
        (["2026-03-01T08:00Z", "2026-03-01 23:00"], 'has an offset from UTC, "2026-03-01 23:00" has none'),
        (["soon", "later", "1.2.2025"], ""),
    ],
)
def test_date_forcing_string_column_is_named(runner, capsys, dates, why):
    """Texts are sorted and compared by their letters."""
    assert [
        row["day"] for row in runner("Table.Parse", "\n".join(["name;day", *(f"a;{day}" for day in dates)]))
    ] == dates
    output = capsys.readouterr().out
    assert f"{why}, so the whole column counts as text" in output if why else not output


@pytest.mark.parametrize(
    ("text", "first"),
    [
        ("Name;\nAnna;5\nBert;6\n", {"Name": "Anna", "Column2": 5}),
        ("a;b;\n1;2;remark\n", {"a": 1, "b": 2, "Column3": "remark"}),
        ("Sales;;\nRegion;2023;2024\nNorth;5;6\n", {"Region": "North", "2023": 5, "2024": 6}),
    ],
)
def test_columns_without_a_name_lose_no_row(runner, text, first):
    assert runner("Table.Parse", text)[0] == first


def test_plain_export_for_other_programs(runner):
    rows = [{"tel": "+49 171", "note": "-", "=x": "@home"}]
    runner("Table.Write", "guarded.csv", rows)
    runner("Table.Write", "plain.csv", rows, plain=True)
    assert (runner.root / "guarded.csv").read_text("utf-8-sig").splitlines() == ["tel,note,'=x", "'+49 171,-,'@home"]
    assert (runner.root / "plain.csv").read_bytes().splitlines() == [b"tel,note,=x", b"+49 171,-,@home"]
    assert runner("Table.Read", "guarded.csv") == runner("Table.Read", "plain.csv")


def test_amounts_of_two_currencies_are_not_summed(runner, capsys):
    assert [row["a"] for row in runner("Table.Parse", "a\n$5\n€7.50\n$9\n")] == ["$5", "€7.50", "$9"]
    assert "are of two currencies, so the whole column counts as text" in capsys.readouterr().out
    assert [row["a"] for row in runner("Table.Parse", "a\n$5\n7.50\n-$9\n($2)\n")] == [5.0, 7.5, -9.0, -2.0]


def test_explicit_date_order_wins(runner):
    text = "a\n04/03/2026\n03/13/2026\n"
    with pytest.raises(ValueError, match='line 3, column "a": "03/13/2026" is not a date in the order "d/m/y"'):
        runner("Table.Parse", text, dates="d/m/y")
    assert runner("Table.Parse", text, dates="d/m/y", texts=["a"])[1] == {"a": "03/13/2026"}


def test_mixed_date_orders_stay_strings_and_warn(runner, capsys):
    """No option could settle it, so none is asked for."""
    for dates in ("", "m/d/y"):
        rows = runner("Table.Parse", "a\n13/02/2025\n02/13/2025\n03/04/2025\n", dates=dates)
        assert rows[1] == {"a": "02/13/2025"}
        assert '"02/13/2025" has the month first, "13/02/2025" the day, so' in capsys.readouterr().out


def test_mixed_encodings_keep_all_characters(runner, capsys):
    """A colleague's rows were added to it by another program."""
    one, other = "Stadt;N\nKöln;1\nFürth;2\n", "Gößweinstein;3\n"
    (runner.root / "t.csv").write_bytes(one.encode() + other.encode("windows-1252"))
    assert [row["Stadt"] for row in runner("Table.Read", "t.csv")] == ["Köln", "Fürth", "Gößweinstein"]
    assert "t.csv, line 4" in capsys.readouterr().out
    (runner.root / "t.csv").write_bytes("Stadt;N\nCAFÉ®;1\nKöln;2\nFürth;3\n".encode("windows-1252"))
    assert runner("Table.Read", "t.csv")[0] == {"Stadt": "CAFÉ®", "N": 1}, "two letters that look like one of UTF-8"


@pytest.mark.parametrize("name", ["t.csv", "t.xlsx"])
def test_midnight_keeps_time_among_timestamps(runner, name):
    night, noon = datetime.datetime(2026, 1, 2), datetime.datetime(2026, 1, 2, 12)
    rows = [{"day": night, "at": night}, {"day": night, "at": noon}]
    runner("Table.Write", name, rows)
    assert runner("Table.Read", name) == rows
    if name == "t.csv":
        assert (runner.root / name).read_text("utf-8-sig").splitlines()[1] == "2026-01-02,2026-01-02 00:00:00"


def test_joined_rows_have_their_columns_in_one_order(runner):
    left, right = [{"k": 1, "a": 1}, {"k": 2, "a": 2}], [{"k": 2, "b": 3}]
    assert [list(row) for row in runner("Table.Join", left, right, "k", True)] == [["k", "a", "b"]] * 2


def test_join_normalizes_unicode_keys(runner):
    left, right = [{"n": "Mu\u0308ller", "a": 1}], [{"n": "M\u00fcller", "b": 2}]
    assert runner("Table.Join", left, right, "n", False) == [left[0] | {"b": 2}]


def test_a_date_before_1900_is_reported(runner, capsys):
    with xlsxwriter.Workbook(runner.root / "old.xlsx") as book:
        sheet, day = book.add_worksheet(), book.add_format({"num_format": "yyyy-mm-dd"})
        sheet.write(0, 0, "Founded")
        sheet.write_column(1, 0, [17593, -243], day)
    runner("Table.Read", "old.xlsx")
    assert 'line 3, column "Founded": a date before 1900' in capsys.readouterr().out


def test_uncomputed_formulas_warn(runner, capsys):
    book = xlsxwriter.Workbook(runner.root / "made.xlsx")
    sheet = book.add_worksheet()
    sheet.write_row(0, 0, ["a", "b"])
    sheet.write_number(1, 0, 4)
    sheet.write_formula(1, 1, "=A2*2")
    book.close()
    with zipfile.ZipFile(runner.root / "made.xlsx") as made, zipfile.ZipFile(runner.root / "t.xlsx", "w") as given:
        for name in made.namelist():
            given.writestr(
                name, made.read(name).replace(b"<v>0</v></c></row></sheetData>", b"<v></v></c></row></sheetData>")
            )
    assert runner("Table.Read", "made.xlsx") == [{"a": 4, "b": 0}]
    assert "made.xlsx: the formula in B2 is not computed yet and counts as 0" in capsys.readouterr().out
    assert runner("Table.Read", "t.xlsx") == [{"a": 4, "b": None}]
    assert "t.xlsx: the formula in B2 has no stored result" in capsys.readouterr().out


def test_cells_differing_from_display_warn(runner, capsys):
    with xlsxwriter.Workbook(runner.root / "t.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write_row(0, 0, ["city", "code", "share"])
        sheet.merge_range(1, 0, 2, 0, "Graz")
        sheet.write_column(1, 1, ["1.1", "1.10"])
        sheet.write_formula(1, 2, "=1/0", None, "#DIV/0!")
    runner("Table.Read", "t.xlsx", texts=["cod"])
    assert capsys.readouterr().out.splitlines() == [
        "t.xlsx: #DIV/0! in C2 counts as empty",
        "t.xlsx, line 2, column 1: a merged cell counts for its first row only",
        't.xlsx has no column "cod" to keep as texts: it has city, code, share',
        't.xlsx, line 3, column "code": "1.10" is read as 1.1: `texts: ["code"]` keeps it',
    ]


def test_comma_in_header_is_not_delimiter(runner):
    rows = runner("Table.Parse", "Item;Amount, EUR\ntea;12,50\njam;13,75\n")
    assert rows == [{"Item": "tea", "Amount, EUR": 12.5}, {"Item": "jam", "Amount, EUR": 13.75}]


@pytest.mark.parametrize(
    ("cells", "values"),
    [("+9.000E-01 +1.200E+01", [0.9, 12.0]), ("+9 -3 0", [9, -3, 0]), ("+4930123 +43", ["+4930123", "+43"])],
)
def test_a_plus_is_a_sign_among_measured_values(runner, cells, values):
    text = "t,U\n" + "".join(f"1,{cell}\n" for cell in cells.split())
    assert [row["U"] for row in runner("Table.Parse", text)] == values


def test_short_header_keeps_rows(runner):
    rows = runner("Table.Parse", "Item,Amount,\ntea,3,\njam,none left,ask\nrum,4,5\n")
    assert [row["Item"] for row in rows] == ["tea", "jam", "rum"]


def test_ambiguous_title_warns(runner, capsys):
    assert runner("Table.Parse", "place\nGraz, Austria\nBern\n") == [{"place": "Graz, Austria"}, {"place": "Bern"}]
    assert "each line counts as one text" in capsys.readouterr().out
    runner("Table.Parse", "place\nGraz,Austria\nBern,Switzerland\n")
    assert '"place" is treated as a title' in capsys.readouterr().out


def test_bad_line_does_not_silently_merge_columns(runner, capsys):
    with pytest.raises(ValueError, match="line 3: a quotation mark is not closed"):
        runner("Table.Parse", 't,note\n1,ok\n2,"loose cable\n3,ok\n')
    runner("Table.Parse", "t   a   b\n1   2   3\n2345678   4\n")
    assert "line 3: 2 values where others have 3" in capsys.readouterr().out


def test_differently_spelled_columns_are_merged(runner: ActivityRunner) -> None:
    rows = [{"SKU": 1, "qty": 3}, {"Sku": 2, "Qty": 10}]
    assert runner("Table.Select", rows, ["Qty"]) == [{"Qty": 3}, {"Qty": 10}]
    assert [row["P"] for row in runner("Table.Join", rows, [{"Sku": 1, "P": 5}, {"Sku": 2, "P": 6}], "Sku")] == [5, 6]
    runner("Table.Write", "all.csv", rows)
    assert runner("Table.Read", "all.csv") == [{"SKU": 1, "qty": 3}, {"SKU": 2, "qty": 10}]
    rows = [{"t": 1, "T": 2, "N": 3}, {"t": 4, "T": 5, "n": 6}]
    assert runner("Table.Select", rows, ["T", "t", "n"]) == [{"T": 2, "t": 1, "n": 3}, {"T": 5, "t": 4, "n": 6}]


def test_other_sheets_of_a_workbook_are_not_lost(runner: ActivityRunner) -> None:
    with xlsxwriter.Workbook(runner.root / "book.xlsx") as book:
        for name in ("Data", "Notes"):
            book.add_worksheet(name).write_column(0, 0, ["a", name])
    with pytest.raises(ValueError, match="Data, Notes, which would be lost"):
        runner("Table.Write", "book.xlsx", [ANN])
    assert runner("Table.Read", "book.xlsx", "Notes") == [{"a": "Notes"}]
    for row in (BOB, ANN):
        runner("Table.Write", "own.xlsx", [row])
    assert runner("Table.Read", "own.xlsx") == [ANN]


def test_strings_in_typed_sheet_columns_warn(runner: ActivityRunner, capsys) -> None:
    day = datetime.datetime(2026, 11, 2)
    runner("Table.Write", "a.xlsx", [{"Day": day, "n": 1.5, "Sku": 7}, {"Day": "31.10.2026", "n": "2.5", "Sku": "A-7"}])
    assert runner("Table.Read", "a.xlsx") == [
        {"Day": day, "n": 1.5, "Sku": 7},
        {"Day": datetime.datetime(2026, 10, 31), "n": 2.5, "Sku": "A-7"},
    ]
    assert '"31.10.2026" is read as 2026-10-31' in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "dates", "values", "note"),
    [
        ("a;b\n5%;1\n9,5 %;2\n-;3\n", "", [0.05, 0.095, None], ""),
        ("a\n15-Nov-26\n", "", [datetime.datetime(2026, 11, 15)], ""),
        ("a\n26/11/01\n26/11/15\n", "y/m/d", [datetime.datetime(2026, 11, day) for day in (1, 15)], ""),
        ("a\n31/12/24\n31/12/25\n", "", None, ""),
        ("a\n31/12/9999\n", "", [datetime.datetime(9999, 12, 31)], ""),
        ("a\n15.12.24\n15.12.25\n", "", None, ""),
        ("a\n12.25.2024\n01.02.2024\n", "m/d/y", [datetime.datetime(2024, 12, 25), datetime.datetime(2024, 1, 2)], ""),
        ("a\n20-45-67\n40-47-84\n", "m/d/y", ["20-45-67", "40-47-84"], "counts as text"),
        ("Name,2024,2025\n\nAnn,free,free\nBob,10,20\nCy,1,2\n", "", None, "line 1 is treated as a title"),
        ("a,Phone\nAnn,ask Bob\nBob,none\n", "", ["Ann", "Bob"], ""),
        ("a\nJo\nNA\nNone\n", "", ["Jo", "NA", "None"], ""),
        ("a\n03.04.2026\n", "m/d/y", [datetime.datetime(2026, 4, 3)], 'read as d/m/y, although `dates` is "m/d/y"'),
        ("a\tb\n1.250\tx\n980\ty\n", "", [1.25, 980], '`decimal: ","` reads it as a thousands separator'),
        ("a\tb\n1.250\tx\n980.000\ty\n", "", [1.25, 980], ""),
        ("a\n4000.1\n4000.10\n", "", [4000.1, 4000.1], '"4000.10" is read as 4000.1'),
        ("a\n7e1\n7e2\n", "", [70, 700], '"7e1" is read as 70'),
        ("a,b\n1.5,x\n--,x\n---,x\n\u2014,x\n2,x\n", "", [1.5, None, None, None, 2], ""),
        ("a\n1001\n12E3\n", "", [1001, 12000], '"12E3" is read as 12000'),
        ("a\n1\n10\n0.0\n0.00\n2.50\n", "", [1, 10, 0, 0, 2.5], ""),
        ("a;b\n12,13;x\n7;y\n101,110;z\n", "", [12.13, 7, 101.11], '"101,110" is read as 101.11'),
        ("a\n1.3\n1.10\n1.2\n", "", [1.3, 1.1, 1.2], '"1.10" is read as 1.1'),
        ("a\n1.30\n1.10\n0.125\n7\n", "", [1.3, 1.1, 0.125, 7], ""),
        ("a;b\n2,-;x\n13,50;y\n1.200,\u2013 €;z\n-4,-- €;z\n", "", [2, 13.5, 1200, -4], "amounts in €"),
        ("a,b\nx,1\ny,2\nTotal Nord,3\nz,5\n", "", None, 'line 4: the row "Total Nord" is read as data'),
        ("a,b\nx,0.1\ny,0.2\n,0.3\n", "", None, "line 4 has the sum of the rows above"),
        ("a,b\nx,1\ny,2\nTotal Wine,4\n", "", None, ""),
        ("a,b\nx,1\ny,2\nz,3\n", "", None, ""),
        ("a,36,38\nB,1,20\nC,2,3\n", "", None, ""),
        ("a\tb\n1.234\tx\n987\ty\n", "", [1.234, 987], '`decimal: ","` reads it as a thousands separator'),
        ("a\tb\n4.500 €\tx\n", "", [4.5], '`decimal: ","` reads it as a thousands separator'),
        ("a\tb\n1.234\tx\n0\ty\n", "", [1.234, 0], ""),
        ("a\n12E345\n1234E5\n", "", ["12E345", "1234E5"], ""),
        ("a\n31.10.2026 24:00\n", "", [datetime.datetime(2026, 11, 1)], ""),
        (
            "a\n2026-10-31T24:00:00\n2026-10-31 12:24:00\n",
            "",
            [datetime.datetime(2026, 11, 1), datetime.datetime(2026, 10, 31, 12, 24)],
            "",
        ),
        ("a\n9999-12-31 24:00\n", "", ["9999-12-31 24:00"], ""),
        ("a,b,c,d,e\n1,x,y,z,1\n,,,Total,1\n", "", None, 'the row "Total" is read as data'),
        ("a,b\nx,1\ny,2\nTotal N,3\nTotal Wine,50\n", "", None, 'the row "Total N" is read as data'),
        ("a,id,v\nx,1,10\ny,2,70\n,3,5\n", "", None, ""),
        ("a;b\n-60,-;x\n1,50;y\n", "", [-60, 1.5], ""),
        ("a,b\nx,1\nTotal,1\n", "", ["x", "Total"], 'the row "Total" is read as data'),
        ("a\n1E5\n2E3\n", "", [1e5, 2e3], '"1E5" is read as 100000'),
        ('a\tb\tc\n1\t"Mill\t2\n3\tBarn\t4\n5\tReel 7"\t6\n', "", [1], ""),
        ('a,b\n1,"Mill Lane\nYork"\n', "", [1], ""),
        ("Sales export\na,b,c\n", "", [], "is treated as a title"),
    ],
)
def test_exports_of_other_systems(
    runner: ActivityRunner, capsys, text: str, dates: str, values: list | None, note: str
) -> None:
    rows = runner("Table.Parse", text, True, "", dates)
    output = capsys.readouterr().out
    assert values is None or [row["a"] for row in rows] == values
    assert note in output if note else not output


def test_join_on_mixed_type_keys(runner):
    sales = [{"SKU": 1200}, {"SKU": "1200"}, {"SKU": "A-7"}, {"SKU": 5.0}, {"SKU": "01200"}]
    products = [{"SKU": "1200", "Name": "cup"}, {"SKU": "A-7", "Name": "pot"}, {"SKU": 5, "Name": "lid"}]
    joined = runner("Table.Join", sales, products, "SKU", all=True)
    assert [row["Name"] for row in joined] == ["cup", "cup", "pot", "lid", None]


def test_missing_delimiter_and_empty_file_warn(runner, capsys):
    runner("Table.Parse", "Shop,Note,Amount\nA,new,10\nB,20\nC,,30\nD,old,")
    assert "line 3: 2 values for 3 columns" in capsys.readouterr().out
    runner("Table.Write", "none.csv", [])
    assert '"none.csv" is empty' in capsys.readouterr().out


def test_a_zero_among_percentages_needs_no_sign(runner):
    assert [row["Off"] for row in runner("Table.Parse", "SKU;Off\nA;5%\nB;0\n")] == [0.05, 0]


def test_decimal_key_joins_equal_number(runner):
    exact = [{"K": decimal.Decimal(each)} for each in ("1.10", "2.5", "3")]
    assert [
        row["P"] for row in runner("Table.Join", exact, runner("Table.Parse", "K,P\n1.1,1\n2.5,2\n3,3\n"), "K")
    ] == [
        1,
        2,
        3,
    ]


def test_json_lines_end_at_line_breaks_only(runner):
    rows = [{"a": "x\u2028y\x85z"}, {"a": "b"}]
    assert runner("Table.Read", runner("Table.Write", "u.jsonl", rows)) == rows


@pytest.mark.parametrize(
    ("cells", "values"),
    [("+05.2 -02.5 00.0", [5.2, -2.5, 0]), ("-.7 -1.5 .3", [-0.7, -1.5, 0.3]), ("01.1 02.5", ["01.1", "02.5"])],
)
def test_numbers_as_instruments_write_them(runner, cells, values):
    rows = runner("Table.Parse", "Day,Temp\n" + "".join(f"1,{each}\n" for each in cells.split()))
    assert [row["Temp"] for row in rows] == values


def test_two_missing_value_markers_warn(runner, capsys):
    runner("Table.Parse", "Day,Temp\n1,-1.5\n2,---\n3,9.5\n4,M\n5,10.5\n")
    assert "is not a number like the others" in capsys.readouterr().out


def test_a_workbook_of_another_program_is_kept(runner: ActivityRunner) -> None:
    with xlsxwriter.Workbook(runner.root / "book.xlsx") as book:
        book.add_worksheet().write_column(0, 0, ["a", 1, "=A2*2"])
    before = (runner.root / "book.xlsx").read_bytes()
    for row in (ANN, BOB):
        runner("Table.Write", "book.xlsx", [row])
    assert [each.read_bytes() for each in runner.root.glob("book.own*")] == [before]


def test_columns_of_a_workbook_are_as_wide_as_their_values(runner: ActivityRunner) -> None:
    runner("Table.Write", "wide.xlsx", [{"At": datetime.datetime(2026, 1, 31, 12, 30), "EAN": 4006381333931}])
    with zipfile.ZipFile(runner.root / "wide.xlsx") as parts:
        sheet, styles = parts.read("xl/worksheets/sheet1.xml").decode(), parts.read("xl/styles.xml").decode()
    assert re.findall(r'width="(\d+)', sheet) == ["21", "15"]
    assert '<c r="B2" s=' in sheet and 'numFmtId="1"' in styles


def test_workbook_lock_file_is_named(runner: ActivityRunner) -> None:
    (runner.root / "~$book.xlsx").write_bytes(b"\x03Ann".ljust(165))
    with pytest.raises(ValueError, match="is the lock file of an open workbook"):
        runner("Table.Read", "~$book.xlsx")


def test_truncated_row_warns(runner: ActivityRunner, capsys: pytest.CaptureFixture[str]) -> None:
    runner("Table.Parse", "Shop,Item,Amount\nA,Cup,3\nB,Pot,4\nC,Te")
    assert "line 4: 2 values for 3 columns, so the last are empty" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "rows", "expected"),
    [
        ("A17,2025-01-01,1\nA17,2025-01-02,2\n", 1, ""),
        ("A17,1.5\nB2,2.5\n", 1, ""),
        ("month,kwh\n2025.01,1\n2025.10,2\n", 2, ""),
        ("meter,kwh\nA,1\n\0\0\0A,2\n", [{"meter": "A", "kwh": 1}, {"meter": "A", "kwh": 2}], "line 3: NUL"),
        (
            "# station 12, north\n# made 2025\nday,kwh\n1,2\n",
            [{"day": 1, "kwh": 2}],
            "above line 3 are treated as comments",
        ),
        ("# name,born\nAnn,1990\nBob,1985\n", 2, ""),
        ("v\n20\n21\0\0\00022\n", [{"v": 20}, {"v": 22}], "line 3: NUL"),
        ("Name,Ward\nAnn,A\nName,Ward\nBob,B\n", 2, "line 3 repeats the column names"),
        ("Ward: ICU,,March,\nName,1,2,3\nAnn,F,S,F\n", 2, "counts as text"),
        ("Name,Rate\nAnn,1\nBo,#DIV/0!\n", 2, '"#DIV/0!" is read as an empty cell'),
        ("Name,Took\nAnn,45:10\nBo,1:02:03\n", 2, ""),
        ("Name,Mark\nAnn,45\nBo,(38)\n", 2, ""),
        ('Name,Choice\nAnn,"1,3"\nBo,2\n', 2, ""),
        ("Id,Sum\n1,100\n2,£200\n3,50\n", 3, "amounts in £"),
        ("Id\n12345678901234567\n1.0\n", [{"Id": 12345678901234567}, {"Id": 1.0}], ""),
        ("In,Out\n13/04/2025,05-06-2025\n", 1, ""),
        ("IMG_1.JPG,large\nIMG_22.JPG,small\n", 1, ""),
        ("At;Price\n9.10;4,50\n", 1, ""),
        ("Film          N\nRocky 2\nUp            3\n", [{"Film": "Rocky 2", "N": None}, {"Film": "Up", "N": 3}], ""),
        ("Key Sum\n1   10\n2\n", [{"Key": 1, "Sum": 10}, {"Key": 2, "Sum": None}], ""),
        ("Film   N\n-----  --\nUp      3\n", [{"Film": "Up", "N": 3}], ""),
        (
            "Name    Zip code\nAnn         1010\nBo\n",
            [{"Name": "Ann", "Zip code": 1010}, {"Name": "Bo", "Zip code": None}],
            "",
        ),
        ("In,Out\n13/04/2025,01/05/2025\n", 1, ""),
        ("Name,Born\nAnn,23.04.65\n", 1, ""),
        ("Tariff,,\n,2,5\nDE,3.5,4.5\n", [{"Column1": "DE", "2": 3.5, "5": 4.5}], ""),
        ("HS,N\n8471.30,1\n8471.3000,2\n", 2, "is read as 8471.3"),
        ("Name,Age\nAnn\0\0,7\n", [{"Name": "Ann", "Age": 7}], ""),
        ("Name,Sum\n(anonymous),\nAnn,1\nBo,2\n", 3, ""),
        ("Name,Sum\nAnn,10\n\nCy,pledged\nDi,40\nEd,50\n", 2, "1 with values among them"),
        ("Inv,N\n1987.10,1\n2001.5,2\n", 2, '"1987.10" is read as 1987.1'),
        ("Inv,N\n1987.3.12,1\n", 1, ""),
        ("ISBN,N\n9.78316E+12,1\n9783161484100,2\n", 2, ""),
        ("Shelf,N\n823.910,1\n500,2\n", 2, "is read with a decimal point"),
        ("Title,By\n[Untitled],[Anonymous]\nEmma,Austen\n", 2, ""),
        ("# day,kwh\n1,2\n", [{"day": 1, "kwh": 2}], ""),
        (
            "id   low  high\nA         2.5\nB    1.5\n",
            [{"id": "A", "low": None, "high": 2.5}, {"id": "B", "low": 1.5, "high": None}],
            "",
        ),
    ],
    ids=[
        "repeated name",
        "fraction as name",
        "months",
        "power cut",
        "comments",
        "texts below #",
        "cut value",
        "pasted",
        "title",
        "error",
        "minutes",
        "brackets",
        "choices",
        "one currency",
        "long key",
        "order of others",
        "list of files",
        "two points",
        "words that line up",
        "narrow columns",
        "rule",
        "name of two words",
        "order of the like",
        "born",
        "grid",
        "codes",
        "padding",
        "no units",
        "rows as a title",
        "inventory",
        "lots",
        "cut digits",
        "shelves",
        "brackets above texts",
        "names behind #",
        "aligned with gaps",
    ],
)
def test_logs_of_instruments(runner: ActivityRunner, capsys: pytest.CaptureFixture[str], text, rows, expected) -> None:
    read = runner("Table.Parse", text)
    assert (len(read) if isinstance(rows, int) else read) == rows
    said = capsys.readouterr().out
    assert expected in said if expected else not said


@pytest.mark.parametrize("name", ["n.jsonl", "n.json", "n.xlsx", "n.csv"])
def test_nan_is_an_empty_cell(runner: ActivityRunner, name: str) -> None:
    (runner.root / "python.jsonl").write_text('{"k": 1, "v": NaN}\n')
    runner("Table.Write", name, [{"k": 1, "v": float("nan")}])
    assert runner("Table.Read", name) == runner("Table.Read", "python.jsonl") == [{"k": 1, "v": None}]
    assert name == "n.xlsx" or b"nan" not in (runner.root / name).read_bytes().lower()


def test_overflowing_and_negative_times_are_time_spans(runner: ActivityRunner, capsys) -> None:
    with xlsxwriter.Workbook(runner.root / "shifts.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write(0, 0, "End")
        sheet.write_column(1, 0, [0.5, 1.0, 1.25], book.add_format({"num_format": "hh:mm"}))
    assert [row["End"] / datetime.timedelta(hours=1) for row in runner("Table.Read", "shifts.xlsx")] == [12, 24, 30]
    rows = [{"Balance": datetime.timedelta(hours=hours)} for hours in (6, -2.5)]
    runner("Table.Write", "balance.xlsx", rows)
    assert "no negative time spans" in capsys.readouterr().out
    assert runner("Table.Read", "balance.xlsx") == rows


def test_negative_number_string_is_not_formula(runner):
    runner("Table.Write", "a.csv", [{"t": "-5.5"}, {"t": "-5+5"}])
    assert (runner.root / "a.csv").read_text("utf-8-sig").split() == ["t", "-5.5", "'-5+5"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Depot,N\nNorth,10\nSouth,20\nAll depots,30", 'the row "All depots"'),
        ("Depot,N\nNorth,10\nSouth,20\nAll Saints,31", ""),
        ("Depot,N,Kg\nNorth,100,7\nSouth,201,99\nCompany,301,106", "line 4 has the sum of the rows above"),
        ("Depot,N\nNorth,100\nSouth,200\nWest,300", ""),
    ],
)
def test_totals_under_other_names_are_reported(runner, capsys, text, expected):
    runner("Table.Parse", text)
    printed = capsys.readouterr().out
    assert expected in printed if expected else not printed


def test_warnings_cover_only_selected_sheet(runner, capsys):
    with xlsxwriter.Workbook(runner.root / "two.xlsx") as book:
        for name in ("Clean", "Broken"):
            book.add_worksheet(name).write_column(0, 0, ["N", 1, None, 2])
        book.get_worksheet_by_name("Broken").write_formula(2, 0, "=1/0", None, "#DIV/0!")
    for name in ("Clean", "Broken"):
        runner("Table.Read", "two.xlsx", name)
        assert ("#DIV/0! in A3" in capsys.readouterr().out) is (name == "Broken")


@pytest.mark.parametrize("result", [0, 135])
def test_a_formula_whose_result_is_a_placeholder_is_reported(runner, capsys, result):
    with xlsxwriter.Workbook(runner.root / "due.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write(0, 0, "Due")
        sheet.write_formula(1, 0, "=45*3", None, result)
    runner("Table.Read", "due.xlsx")
    assert ("A2 is not computed yet and counts as 0" in capsys.readouterr().out) is (result == 0)


def test_a_sheet_that_is_written_again_keeps_its_name(runner, capsys):
    runner("Table.Write", "a.xlsx", [{"N": 1}], "", ".", False, "Sales 2026")
    runner("Table.Write", "a.xlsx", [{"N": 2}])
    assert runner("Table.Read", "a.xlsx", "Sales 2026") == [{"N": 2}]
    runner("Table.Write", "a.xlsx", [{"N": 3}], "", ".", False, "Costs")
    assert 'had the sheet "Sales 2026", which "Costs" replaces' in capsys.readouterr().out
    with pytest.raises(ValueError, match='"1/2" cannot name a sheet'):
        runner("Table.Write", "a.xlsx", [{"N": 3}], "", ".", False, "1/2")


def test_string_among_workbook_numbers_warns(runner, capsys):
    runner("Table.Write", "a.xlsx", [{"Ref": "A", "Rent": rent} for rent in (1, 2, "Arrears", 30)])
    runner("Table.Read", "a.xlsx")
    assert '"Arrears" stays a string' in capsys.readouterr().out


def test_time_spans_are_written_in_hours(runner):
    spans = [datetime.timedelta(hours=hours) for hours in (37.5, 8, -25, 1 / 7200)]
    runner("Table.Write", "hours.csv", [{"H": each} for each in spans], "", ".", True)
    assert (runner.root / "hours.csv").read_text().split() == ["H", "37:30:00", "08:00:00", "-25:00:00", "00:00:00.5"]


def test_string_column_option_ignores_case(runner, capsys):
    assert runner("Table.Parse", "SKU,N\n1.10,2", True, "", "", ["sku"]) == [{"SKU": "1.10", "N": 2}]
    assert not capsys.readouterr().out


def test_inferred_decimal_separator_warns(runner, capsys):
    assert runner("Table.Parse", "Km;Net\n1.250;12.50\n980;13.20")[0] == {"Km": 1.25, "Net": 12.5}
    assert '"1.250" is read as 1.25: other columns have "." as point' in capsys.readouterr().out


def test_merged_columns_and_empty_file_warn(runner, capsys):
    runner("Table.Write", "both.csv", [{"No": 17}, {"NO": 0.3}])
    assert 'the column "NO" is written as part of "No"' in capsys.readouterr().out
    (runner.root / "day.csv").touch()
    assert runner("Table.Read", "day.csv") == [] and "day.csv is empty" in capsys.readouterr().out


def test_detection_limit_is_not_header(runner, capsys):
    assert len(runner("Table.Parse", "Station,Lead\nA,1.5\nB,<0.5\nC,2.5\nD,3.5\nE,4.5")) == 5
    assert "column names" not in capsys.readouterr().out


def test_workbook_shows_fractional_seconds(runner):
    for seconds in (10, 10.61):
        runner("Table.Write", "race.xlsx", [{"Time": datetime.timedelta(seconds=seconds)}])
        with zipfile.ZipFile(runner.root / "race.xlsx") as parts:
            assert (b"ss.000" in parts.read("xl/styles.xml")) is (seconds != 10)


def test_hidden_rows_and_numeric_strings(runner):
    with xlsxwriter.Workbook(runner.root / "stock.xlsx") as book:
        sheet = book.add_worksheet()
        for line, row in enumerate([("Article", "Count"), ("1001", 1), ("1002", 2), ("1003", 3)]):
            sheet.write_row(line, 0, row)
        for line in (4, 9):
            sheet.write_blank(line, 0, None, book.add_format({"border": 1}))
        sheet.write_number(4, 1, 4)
        for line in (2, 4, 8, 9):  # the last two are empty
            sheet.set_row(line, None, None, {"hidden": True})
    assert [row["Article"] for row in runner("Table.Read", "stock.xlsx")] == [1001, 1002, 1003, None]


def test_a_join_keeps_the_keys_of_the_left_table(runner):
    left, right = [{"Id": "1001"}, {"Id": "0042"}], [{"Id": 1001, "Price": 2}]
    assert runner("Table.Join", left, right, "Id", True) == [{"Id": "1001", "Price": 2}, {"Id": "0042", "Price": None}]


def test_overlong_row_does_not_demote_header(runner, capsys):
    with pytest.raises(ValueError, match="line 2: 4 values for 2 columns"):
        runner("Table.Parse", "a,b\nx,1,2,3\ny,2\nz,3\n")
    assert "title" not in capsys.readouterr().out


@pytest.mark.parametrize(
    "text",
    [
        " Meter | Use \n-------+-----\n A     |  10\n B     |  20\n(2 rows)\n\n",
        "Meter  Use\n------ -----\nA      10\nB      20\n\n(2 rows affected)\n",
        "| Meter | Use |\r\n|:---|---:|\r\n| A | 10 |\r\n| B | 20 |\r\n",
        "+-----+---+\n|Meter|Use|\n+-----+---+\n|A    | 10|\n|B    | 20|\n+-----+---+\n2 rows in set (0.00 sec)\n",
        "List 31.01.2026\n-----------\n|Meter|Use|\n|---------|\n|A    | 10|\n|B    | 20|\n-----------\n",
    ],
)
def test_database_console_tables(runner, text):
    assert runner("Table.Parse", text) == [{"Meter": "A", "Use": 10}, {"Meter": "B", "Use": 20}]


@pytest.mark.parametrize(
    ("text", "last", "note"),
    [
        ("Meter,Use,Note\nA,5,\nB,1,200,\nC,7,\n", ["C", 7, None], ""),
        ("Water sold,in m3,\nDistrict,2024,2025\nNorth,5,6\n", ["North", 5, 6], "above line 2 are treated as a title"),
        ("Host;Load\n192.168.100.101;0,5\n", [192168100101, 0.5], ""),
        ("Use;Latitude\n980;48.2211\n12.345;48.13712\n", [12.345, 48.13712], '"12.345" is read as 12.345'),
        ("Flat;Price\n1.1;450.000\n", [1.1, 450.0], '"450.000" is read as 450.0'),
        ("Flat,Price\nA,450.000\n", ["A", 450.0], '"450.000" is read with a decimal point'),
        ("a|b|c\n---|---|---\n|2|\n", [None, 2, None], ""),
        ("| name |\n|---|\n| Graz, AT |\n| Ulm, DE |\n", ["Ulm, DE"], ""),
        ("n,p,w\nb,2.25,2\na,1.5,1.125\n", ["a", 1.5, 1.125], ""),
        ("n,v\na,5\nb,7\nc,\u2212\n", ["c", "\u2212"], "line 4"),
        ("n,v\na,<0.5\nb,12.5\nc,>1000\n", ["c", ">1000"], ""),
        ("Name,Balance\nA,$4.50\nB, $-   \n", ["B", 0], "amounts in $"),
        ('Price,Lines\n1.5,14\n2.5,"14,27"\n', [2.5, 14.27], ""),
        ('Guest,Rooms\nA,101\nB,"101,102,105"\n', ["B", 101102105], ""),
        ('Town,People\nA,101\nB,"1,102,105"\n', ["B", 1102105], ""),
        ("Id,Books\n1,2\n2,None\n", [2, None], ""),
        ("Account,N\n5300.15,2\n5200.10,1\n", [5200.1, 1], ""),
        ("Amount,N\n5300.15,2\n5200.10,1\n", [5200.1, 1], ""),
        ("Id,Cancelled\n1,-\n2,-\n", [2, "-"], ""),
        ("Id,Reason\n1,moved\n2,NULL\n", [2, "NULL"], ""),
        ("Item       Debit\nRoof      300.00\nLift    1,200.00\n", ["Lift", 1200], ""),
        ("Item    Debit\r\nRoof     3,00\r\nLift    12,50\r\n", ["Lift", 12.5], ""),
        ("Rents, May\n\nItem       Debit\nRoof    2,300.00\nLift    1,200.00\n", ["Lift", 1200], ""),
        ("Place        N\nGraz, AT     1\nBonn, DE     2\n", ["Bonn, DE", 2], ""),
        ("Item,N\nred  cup,1\nold  pot,2\n", ["old  pot", 2], ""),
        ("x y\n\n1  2\n3  4\n5  6\n", [5, 6], ""),
        ("Sales  May\n\nItem,N\nred  cup,1\nold  pot,2\n", ["old  pot", 2], ""),
        ("Item    Debit, EUR\nRoof    2,300.00\nLift    1,200.00\n", ["Lift", 1200], ""),
        ("Lot,Kg\r\n1,20\r\n2,30\r\n\x1a", [2, 30], ""),
        ("Member,Kg\n1001,2\n1002,3\n0981,4\n", ["0981", 4], "counts as text"),
        ("Name,From,To\nA,2024,2025\nB,2021,2022\n", ["B", 2021, 2022], ""),
    ],
)
def test_ambiguous_rows(runner, capsys, text, last, note):
    assert list(runner("Table.Parse", text)[-1].values()) == last
    said = capsys.readouterr().out
    assert note in said if note else not said


def test_a_list_without_rows_is_reported(runner, capsys):
    assert runner("Table.Parse", "Name,Class\n") == []
    assert "but no rows" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["a.csv", "a.xlsx"])
def test_lines_above_header_are_skipped(runner, name):
    runner("Table.Write", name, [{"Town": "Name", "Graz": "Class"}, {"Town": "A", "Graz": "b"}])
    assert runner("Table.Read", name, "", True, "", "", "utf-8", None, 1) == [{"Name": "A", "Class": "b"}]


@pytest.mark.parametrize(
    ("text", "hour"),
    [
        ("Dec 31, 2025", 0),
        ("December 31st 2025", 0),
        ("Wed, 31 Dec 2025 13:00:00", 13),
        ("31-DEC-25 1:00 pm", 13),
        ("Wednesday, December 31, 2025 at 1:00\u202fPM", 13),
        ("Decal 31 2025", None),
        ("Dec 31 25", None),
        ("1st Marathon 2024", None),
        ("1 Marker 20", None),
    ],
)
def test_dates_with_the_name_of_their_month(runner, text, hour):
    wanted = text if hour is None else datetime.datetime(2025, 12, 31, hour)
    assert runner("Table.Parse", f"Day;Sum\n{text};1\n{text};2")[0]["Day"] == wanted


@pytest.mark.parametrize("value", [5, datetime.datetime(2026, 1, 2)])
def test_null_words_are_empty_in_workbook(runner, value):
    runner("Table.Write", "a.xlsx", [{"Order": at, "Refund": each} for at, each in enumerate([value, "n/a", "-"])])
    assert [row["Refund"] for row in runner("Table.Read", "a.xlsx")] == [value, None, None]


@pytest.mark.parametrize(
    ("text", "point", "is_reported"),
    [
        ("No,Size\n1,25.012\n2,24.998", ",", True),
        ("No;Size\n1;25,012\n2;24,998", ".", True),
        ("No;Size\n1;25,01\n2;24.998", "", True),
        ("No;Size\n1;950,50\n2;24.998", "", False),
        ("No;Size\n1;25.012\n2;24.998", ",", False),
    ],
)
def test_measurement_read_as_thousands_warns(runner, capsys, text, point, is_reported):
    assert runner("Table.Parse", text, decimal=point)[1]["Size"] == 24998
    assert ("is read as 24998" in capsys.readouterr().out) is is_reported


@pytest.mark.parametrize("first", ["+0.01", "open"])
def test_rule_below_header_is_skipped(runner, first):
    rows = runner("Table.Parse", f"Name   Dev\n----   -----\nA      {first}\nB      -0.05\n")
    assert [row["Name"] for row in rows] == ["A", "B"]


@pytest.mark.parametrize(("name", "month"), [("janv.", 1), ("februari", 2), ("marzo", 3), ("noviembre", 11)])
def test_foreign_months_with_english_prefix(runner, name, month):
    assert runner("Table.Parse", f"Day;Sum\n1 {name} 2025;1")[0]["Day"] == datetime.datetime(2025, month, 1)


def test_leading_below_limit_value_is_not_header(runner, capsys):
    assert len(runner("Table.Parse", "Sample,Toxin\na,<50\nb,300\nc,1250\n")) == 3
    assert "skip" not in capsys.readouterr().out


def test_string_times_in_workbook_warn(runner, capsys):
    runner("Table.Write", "scans.xlsx", runner("Table.Parse", "Ref,At\nA,2026-12-22T09:30:00Z\n"))
    assert "times with an offset" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ('y\n""\n5.2\n\n""\r\n6.1\n', [None, 5.2, None, 6.1]),
        ('x,y\n1,5.2\n""\n2,6.1\n', [5.2, 6.1]),
        ("#   y    z\n1        20\n2   31   40\n3   32   41\n", [None, 31, 32]),
        ("# x y\n1.5e+00 2.0e+00\n3.0e+00 -4.0e-01\n", [2.0, -0.4]),
        ("x,y\na,+12\nb,\u22123\n", [12, -3]),
    ],
    ids=["gaps in one column", "empty row", "column named #", "savetxt", "typographic minus"],
)
def test_tables_of_statistics_programs(text, values):
    assert [row["y"] for row in read_text(text, "y.csv", ValueFormat()).rows()] == values


@pytest.mark.filterwarnings("ignore:The default load_merged_cells")  # older releases lack the argument
def test_numbers_that_excel_would_round_are_written_as_text(runner: ActivityRunner) -> None:
    row = {"short": 999_999_999_999_999, "long": 4_111_111_111_111_111, "mole": 6.022e23}
    runner("Table.Write", "t.xlsx", [row])
    with python_calamine.load_workbook(runner.root / "t.xlsx") as book:
        assert book.get_sheet_by_index(0).to_python()[1] == [999_999_999_999_999, "4111111111111111", 6.022e23]


def test_empty_rows_of_a_sheet_do_not_become_objects(runner: ActivityRunner) -> None:
    with xlsxwriter.Workbook(runner.root / "t.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write_row("B3", ["a", "b"])
        sheet.write_row("B5", [0, False])
        sheet.write("B100000", " ")
    assert runner("Table.Read", "t.xlsx", header=False, skip=4) == [{"Column1": None, "Column2": 0, "Column3": False}]
    tracemalloc.start()
    try:
        assert len(runner("Table.Read", "t.xlsx")) == 1
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1.2.10", datetime.datetime(2010, 2, 1)),
        ("23.04.65", datetime.datetime(2065, 4, 23)),
        ("31.12.99", datetime.datetime(1999, 12, 31)),
        ("(38)", -38),
        ("1987.010", 1987.01),
    ],
)
def test_ambiguous_cells_keep_their_values(runner, text, value):
    assert runner("Table.Parse", f"a,b\n{text},1\n")[0]["a"] == value
