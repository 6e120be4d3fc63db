"""Tables as other programs write and compress them, and files that are not tables."""

import bz2
import gzip
import io
import lzma
import math
import random
import zipfile
from compression import zstd
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import xlsxwriter
from activity_runner import ActivityRunner

from meshwit.blob import Blob
from meshwit.codec import Codec, CodecError, ColumnTable, ColumnValues
from meshwit.lang.value_files import find_blobs
from meshwit.lang.value_sizes import size_of
from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.tables import Tables
from meshwit.plugins.tables.column import ValueFormat
from meshwit.plugins.tables.csv_parsing import read_text
from meshwit.plugins.tables.format_detection import open_table
from meshwit.plugins.tables.spreadsheets import read_sheet
from meshwit.plugins.text import Text

CSV, ROWS = b"a,b\n1,2\n", [{"a": 1, "b": 2}]


@pytest.fixture
def runner(tmp_path: Path) -> ActivityRunner:
    return ActivityRunner(tmp_path, Tables())


def zipped(data: bytes, *names: str) -> bytes:
    with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        for name in names or ("../table", "__MACOSX/._table"):
            archive.writestr(name, data)
    return file.getvalue()


def two_frames(data: bytes) -> bytes:
    return zstd.compress(data[:3]) + zstd.compress(data[3:])


@pytest.mark.parametrize("pack", [gzip.compress, two_frames, bz2.compress, lzma.compress, zipped])
@pytest.mark.parametrize("name", ["t.csv", "t.jsonl", "t.json", "t.xlsx"])
def test_compressed_tables(runner: ActivityRunner, name: str, pack) -> None:
    runner("Table.Write", name, ROWS)
    file, data = runner.root / f"{name}.gz", pack((runner.root / name).read_bytes())
    file.write_bytes(data)
    assert runner("Table.Read", file.name) == ROWS
    with pytest.raises(ValueError, match="more than the limit"), open_table(file, "t", limit=5):
        pass
    file.write_bytes(data[:-5])
    with pytest.raises(ValueError, match="damaged or incomplete"):
        runner("Table.Read", file.name)


REFUSED = {
    "t.yaml": (b"- a: 1\n  b: 2", "a YAML file: tables are read from CSV"),
    "t.xml": (b"<rows><row a='1'/></rows>", "an XML file"),
    "t.xls": (b"<table><tr><td>1</td></tr></table>", "an HTML page"),
    "pdf.csv": (b"%PDF-1.7\n", "a PDF document"),
    "noise.csv": (random.Random(1).randbytes(999), "a binary file"),
    "two.zip": (zipped(CSV, "a.csv", "b.csv"), r"2 files \(a.csv, b.csv\)"),
    "t.docx": (zipped(b"", "word/document.xml"), "a Word document"),
    "t.gz": (gzip.compress(gzip.compress(gzip.compress(CSV))), "more than 2 times"),
    "empty.json": (b"", "it is empty"),
    "comma.json": (b'[{"a":1},]', "a comma after the last item"),
    "comment.json": (b'// rows\n[{"a":1}]', "comments are not allowed, line 1"),
    "deep.json": (b"[" * 500_000, "nested too deeply"),
    "numbers.csv": (b"0,1\n0.1,0.2\n", "header: true"),
    "quotes.tsv": (b'id\ttext\n1\t"Big" box', 'quotes: "none"'),
    "comma.csv": (b"a,b\nx,1,5\ny,2,5\n", "3 values for 2 columns"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_refusals_name_the_cause(runner: ActivityRunner, name: str) -> None:
    (runner.root / name).write_bytes(REFUSED[name][0])
    with pytest.raises(ValueError, match=REFUSED[name][1]):
        runner("Table.Read", name)


@pytest.mark.parametrize(
    ("name", "text", "options", "columns"),
    [
        ("t.xls", "a\tb\n1\t2", {}, {"a": [1], "b": [2]}),
        ("t.csv", "x,y\n1.,2.5\n2.,3.", {}, {"x": [1.0, 2.0], "y": [2.5, 3.0]}),
        ("t.csv", "x,y\n1.0D+03,1D3\n-2.5d-01,2D4", {}, {"x": [1000.0, -0.25], "y": ["1D3", "2D4"]}),
        ("t.csv", "x;y\n1.;0,5\n2.;-Inf", {}, {"x": ["1.", "2."], "y": [0.5, -math.inf]}),
        ("t.csv", "a,x\nINF,0.5\nINF,inf", {}, {"a": ["INF", "INF"], "x": [0.5, math.inf]}),
        ("t.csv", "b\n2.5\n?\n..\n\\N\n-9", {"missing": ["?", "..", "\\N", "-9"]}, {"b": [2.5, *[None] * 4]}),
        ("t.tsv", "x\ty\ng1\t5.1\t3.5", {}, {"Column1": ["g1"], "x": [5.1], "y": [3.5]}),
        (
            "t.txt",
            '"x" "y"\n"1" 5.125 "a, b"\n"2" NA "c"\n',
            {},
            {"Column1": [1, 2], "x": [5.125, None], "y": ["a, b", "c"]},
        ),
        ("t.csv", '"","x"\n"1",TRUE\n"2",NA\n"3",FALSE\n', {}, {"Column1": [1, 2, 3], "x": [True, None, False]}),
        ("t.tsv", 'id\tt\n1\t"Big" box', {"quotes": "none"}, {"id": [1], "t": ['"Big" box']}),
        ("t.csv", 'id,t\n1,"say \\"hi\\""', {"quotes": "backslash"}, {"id": [1], "t": ['say "hi"']}),
        ("t.csv", "0,1\n0.1,0.2", {"header": True}, {"0": [0.1], "1": [0.2]}),
        ("t.jsonl", '{"a":1,"b":2}\n{"a":3}', {}, {"a": [1, 3], "b": [2, None]}),
    ],
)
def test_exports(runner: ActivityRunner, name: str, text: str, options: dict, columns: dict) -> None:
    (runner.root / name).write_text(text)
    rows = runner("Table.Read", name, **options)
    assert repr({each: [row[each] for row in rows] for each in rows[0]}) == repr(columns)


def test_a_missing_key_does_not_hide_another_spelling(runner: ActivityRunner) -> None:
    (runner.root / "t.jsonl").write_text('{"SKU":1}\n{"Sku":2}')
    assert runner("Table.Read", "t.jsonl") == [{"SKU": 1}, {"Sku": 2}]


@pytest.mark.parametrize("separator", " ,\t;")
@pytest.mark.parametrize("last", [0.5, math.inf, math.nan])
def test_numpy_savetxt(runner: ActivityRunner, separator: str, last: float) -> None:
    np.savetxt(runner.root / "t.txt", [[1, -2.5], [3, last]], delimiter=separator, header=separator.join("xy"))
    assert runner("Table.Read", "t.txt") == [{"x": 1, "y": -2.5}, {"x": 3, "y": None if math.isnan(last) else last}]


def test_pandas_writers(runner: ActivityRunner) -> None:
    rows = [{"a": "x, y", "b": 0.5, "c": True}, {"a": "z", "b": None, "c": False}]
    frame = pd.DataFrame(rows)
    for orient in ("columns", "records", "split", "table"):
        frame.to_json(runner.root / "t.json", orient=orient, index=orient == "columns")
        assert runner("Table.Read", "t.json") == rows
    for write, name in ((frame.to_csv, "t.csv.zip"), (frame.to_excel, "t.xlsx")):
        write(runner.root / name)
        assert runner("Table.Read", name) == [{"Column1": at} | row for at, row in enumerate(rows)]


@pytest.mark.slow
def test_a_margin_and_a_stray_cell_in_a_workbook(runner: ActivityRunner) -> None:
    with xlsxwriter.Workbook(runner.root / "t.xlsx") as book:
        for name, far in (("formatted", None), ("stray", "x")):
            sheet = book.add_worksheet(name)
            sheet.write_row("B2", "ab")
            sheet.write_row("B3", [1, 2])
            sheet.write("Z1048576", far, book.add_format({"bold": True}))
    assert runner("Table.Read", "t.xlsx") == ROWS
    with pytest.raises(ValueError, match="as far out as Z1048576"):
        runner("Table.Read", "t.xlsx", sheet="stray")


@pytest.mark.parametrize(("middle", "line"), [("", 5002), ('\n"two\nlines",1\n', 5005)])
def test_a_warning_names_the_line_and_the_option(runner: ActivityRunner, middle: str, line: int) -> None:
    with collect_warnings() as warnings:
        runner("Table.Parse", "a,b\n" + "".join(f"x,{at}.5\n" for at in range(5000)) + middle + "x,?\n")
    assert [(each.location, '`missing: ["?"]`' in each.message) for each in warnings] == [
        (f'the text, line {line}, column "b"', True)
    ]


def test_a_url_is_not_a_missing_file(runner: ActivityRunner) -> None:
    with pytest.raises(FileNotFoundError, match="is a URL"):
        runner("Table.Read", "http://127.0.0.1:9/a.csv")


def test_format_accepts_python_f_specifier() -> None:
    assert Text().Format("{0:.2f}|{0:6.1f}", 2.126) == "2.13|   2.1"


def test_join_on_differently_named_keys(runner: ActivityRunner) -> None:
    orders, people = [{"Id": 7, "Buyer": 1}, {"Id": 8, "Buyer": 2}], [{"Id": 1, "Name": "x"}]
    joined = [{"Id": 7, "Buyer": 1, "Name": "x"}, {"Id": 8, "Buyer": 2, "Name": None}]
    assert runner("Table.Join", orders, people, "Buyer", all=True, to="Id") == joined
    assert Tables().join_by_several(runner.context, orders, people, ["Buyer"], False, ["id"]) == joined[:1]
    with pytest.raises(ValueError, match="as many columns"):
        Tables().join_by_several(runner.context, orders, people, ["Buyer"], False, ["Id", "Name"])


@pytest.mark.parametrize("count", [0, 3, 20_000])
def test_a_table_sent_by_column_decodes_as_rows(count: int) -> None:
    lines = (f"2024-01-0{at % 9 + 1},x{at % 7},{at},{at}.5,{at or ''}\n" for at in range(count))
    table, codec = read_text("a,b,c,d,e\n" + "".join(lines), "t", ValueFormat()), Codec()
    rows = codec.decode(*codec.encode(table))
    assert rows == table.rows()
    assert [(row["c"], row["d"], row["e"]) for row in rows] == [(at, at + 0.5, at or None) for at in range(count)]


@pytest.mark.parametrize("other", [ColumnValues([1, 2]), ColumnValues([1], [5])])
def test_damaged_columns_are_refused(other: ColumnValues) -> None:
    encoded = Codec().encode(ColumnTable({"a": ColumnValues([1]), "b": other}))
    with pytest.raises(CodecError):
        Codec().decode(*encoded)


def test_large_table_is_sized_by_sample_but_fully_searched() -> None:
    rows = ColumnTable({"a": ColumnValues(range(30_000)), "__class__": ColumnValues(["x"], [0] * 30_000)}).rows()
    assert size_of([rows], sampled=True) == size_of([rows]) == (90_000, 0)
    rows[7] = rows[7] | {"a": Blob("0" * 64, 1, "text/plain")}
    assert [place.at for place in find_blobs(rows)] == [(7, "a")]


def test_an_opendocument_spreadsheet(tmp_path: Path) -> None:
    cell = '<table:table-cell office:value-type="string"><text:p>{}</text:p></table:table-cell>'
    rows = "".join(f"<table:table-row>{''.join(map(cell.format, row))}</table:table-row>" for row in ("ab", "xy"))
    with zipfile.ZipFile(file := tmp_path / "t.ods", "w") as archive:
        archive.writestr("mimetype", "application/vnd.oasis.opendocument.spreadsheet")
        archive.writestr("META-INF/manifest.xml", "<manifest:manifest/>")
        archive.writestr("content.xml", f'<table:table table:name="S">{rows}</table:table>')
    assert read_sheet(file, "", file.name, ValueFormat(), header=True).rows() == [{"a": "x", "b": "y"}]
