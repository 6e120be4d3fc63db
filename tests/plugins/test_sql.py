"""SQL over files and values: formats, agreement with `Table.Read`, and confinement to the job's files."""

import gzip
import select
import socket
import sqlite3
import zipfile
from compression import zstd
from contextlib import closing
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.context import Context
from meshwit.plugins.sql import sources
from meshwit.plugins.sql.controller import Sql
from meshwit.plugins.sql.csv_scan import IrregularCsvError, scan_csv
from meshwit.plugins.sql.database import open_database
from meshwit.plugins.tables import Tables
from tests.plugins.activity_runner import ActivityRunner

pytestmark = pytest.mark.also_in("lowest")

ROWS = [{"City": "Köln", "Amount": 1234.5}, {"City": "Graz", "Amount": None}, {"City": "Köln", "Amount": 0.25}]
CSV = "City,Amount\nKöln,1234.5\nGraz,\nKöln,0.25\n"


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Tables(), Sql())


def write(file, kind):
    table = pa.Table.from_pylist(ROWS)
    if kind == "parquet":
        pq.write_table(table, file)
    elif kind == "csv":
        file.write_bytes(CSV.encode())
    elif kind == "sqlite":
        with closing(sqlite3.connect(file)) as database, database:
            database.execute("CREATE TABLE sales (City, Amount)")
            database.executemany("INSERT INTO sales VALUES (:City, :Amount)", ROWS)
    else:
        with file.open("wb") as out, getattr(pa.ipc, f"new_{kind}")(out, table.schema) as writer:
            writer.write(table)
    return file.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["parquet", "file", "stream", "sqlite", "csv"])
def test_formats_are_detected_despite_compression(runner, kind):
    data = write(runner.root / "t.dat", kind)
    (runner.root / "t.gz").write_bytes(gzip.compress(data))
    (runner.root / "t.zst").write_bytes(zstd.compress(data))
    with zipfile.ZipFile(runner.root / "t.zip", "w") as archive:
        archive.writestr("t", data)
    assert runner("Table.Read", "t.gz") == ROWS
    assert runner("Table.Query", "FROM 't.*'") == ROWS * 4
    assert runner("Table.Query", "FROM t", {"t": runner.blobs.put(data)}) == ROWS
    if kind != "csv":
        (runner.root / "cut.dat").write_bytes(data[: len(data) // 2])
        with pytest.raises(ValueError, match=r"cut.dat .*(damaged|malformed)"):
            runner("Table.Query", "FROM 'cut.dat'")


def test_a_database_table_is_chosen_by_name(runner):
    write(runner.root / "a #1.db", "sqlite")
    with closing(sqlite3.connect(runner.root / "a #1.db")) as database:
        database.executescript("CREATE TABLE zip AS SELECT 'Graz' AS City, 8010 AS Code")
    sql = 'SELECT Code FROM "a #1.db".sales JOIN db.zip USING (City)'
    assert runner("Table.Query", sql, {"db": "a #1.db"}) == [{"Code": 8010}]
    assert runner("Table.Read", "a #1.db", sheet="sales") == ROWS
    with pytest.raises(ValueError, match="has the tables sales, zip"):
        runner("Table.Read", "a #1.db")


@pytest.mark.parametrize("folder", ["it's", "[a]"])
def test_parquet_folder_is_merged_by_name_and_recorded(runner, folder):
    first = runner("Table.Write", f"{folder}/year=1/t.parquet", [{"a": 1}])
    second = runner("Table.Write", f"{folder}/year=2/t.parquet", [{"b": "x", "a": 2.5}])
    runner.context = Context(runner.blobs, [runner.root], runner.context.cache, ledger=(ledger := []).append)
    assert runner("Table.Query", "FROM '**/*.parquet' ORDER BY a") == [
        {"a": 1, "b": None, "year": 1},
        {"a": 2.5, "b": "x", "year": 2},
    ]
    assert ledger == ["g**/*.parquet", f"r{first}", f"r{second}"]
    runner("Table.Write", "a/year=1/t.parquet", [{"a": "another file"}])
    assert runner("Table.Query", "FROM t", {"t": first}) == [{"a": 1}]


def test_values_survive_as_parameters_tables_and_parquet(runner):
    row = {"text": "'; DROP TABLE t; --", "n": 2**62 + 1, "exact": Decimal("0.10"), "flag": True, "nothing": None}
    row |= {"day": datetime(2025, 1, 2), "moment": datetime(2025, 1, 2, tzinfo=UTC), "span": timedelta(hours=37)}
    row |= {"list": [1, 2], "map": {"a": "b"}, "blob": runner.blobs.put(b"\0")}
    assert runner("Table.Query", "SELECT " + ", ".join(f'${name} AS "{name}"' for name in row), row) == [row]
    assert runner("Table.Query", "FROM T", {"t": [row]}) == [row]
    assert runner("Table.Read", runner("Table.Write", "t.parquet", [row])) == [row]
    assert runner("Table.Read", *runner("Table.Split", "t.parquet", "parts")) == [row]
    assert runner(
        "Table.Query", "SELECT DATE '2025-01-02' a, TIME '01:00:00' a, 'NaN'::DOUBLE a, 1::HUGEINT << 70 b"
    ) == [{"a": row["day"], "a 2": timedelta(hours=1), "a 3": None, "b": 2**70}]


def test_mixed_and_empty_tables(runner):
    with collect_warnings() as warnings:
        assert runner("Table.Query", "FROM t", {"t": [{"a": 1}, {"a": "x"}]}) == [{"a": "1"}, {"a": "x"}]
    assert [each.code for each in warnings] == ["mixed-column"]
    sql = "SELECT count(*) n, sum(a) s FROM t WHERE upper(b) = 'X' AND c = 'y'"
    assert runner("Table.Query", sql, {"t": [[], None]}) == [{"n": 0, "s": None}]
    sql = "SELECT id, name, t.b FROM u LEFT JOIN t USING (id)"
    assert runner("Table.Query", sql, {"t": [], "u": [{"id": 1, "name": "x"}]}) == [{"id": 1, "name": "x", "b": None}]
    (runner.root / "a.csv").write_text("k,v\n")
    (runner.root / "b.csv").write_text("k,v\nx,\n")
    (runner.root / "c.csv").write_text("k,v\nx,2025-01-02\n")
    assert runner("Table.Query", "SELECT max(v) v FROM '*.csv'") == [{"v": datetime(2025, 1, 2)}]
    assert runner("Table.Read", runner("Table.Write", "empty.parquet", [])) == []


@pytest.mark.parametrize(
    "data",
    [
        ("\ufeff" + CSV.replace("\n", "\r\n")).encode(),
        CSV.replace(",", "\t").encode("utf-16"),
        "Sales report\n\nCity;Amount\nKöln;1.234,50 €\nGraz;n/a\nKöln;0,25 €\n;\n".encode("cp1252"),
        'sep=,\nCity, Amount\nKöln ,"1,234.50"\nGraz,NA\nKöln, .25'.encode(),
    ],
    ids=["bom", "utf-16", "german", "padded"],
)
def test_csv_as_people_save_it(runner, data, monkeypatch):
    (runner.root / "t.csv").write_bytes(data)
    assert runner("Table.Query", "FROM 't.csv'") == ROWS
    monkeypatch.setattr(sources, "SCANNED_BYTES_MIN", 0)
    assert runner("Table.Query", "FROM 't.csv'") == ROWS


@pytest.mark.parametrize(
    ("first", "last", "cause"),
    [
        ("x,1", "y,2.5", ""),
        ("x,1.5", "NA,NaN", ""),
        ("x;1,5", "y;-", ""),
        ("x,true", "y,FALSE", ""),
        ("x,1", ",", ""),
        ("x,007", "\xa0y ,'=1", ""),
        ("x,2025-01-31", '"y\n""z",2025-02-01 10:30', ""),
        ("x;31.01.2025", "y;1.2.2025", ""),
        ("x,", "y,5", ""),
        ("x,1", "y,007", '"007"'),
        ("x,1", 'y,"1,000"', '"1,000"'),
        ("x;1", "y;1.000", '"1.000"'),
        ("x,1", "a,b", '"a"'),
        ("x,1", "y,1,2", "Line: 4"),
        ("x,2025-01-31", "y,2025-02-30", "02-30"),
    ],
)
def test_scan_matches_reader_or_reports_late_differences(runner, first, last, cause):
    (file := runner.root / "t.csv").write_bytes(f"a{first[1]}b\n{first}\n{first}\n{last}\n".encode())
    with open_database(runner.context) as database:
        if cause:
            with pytest.raises(IrregularCsvError, match=cause):
                scan_csv(database, file, "t.csv", {})
        else:
            assert database.rows(scan_csv(database, file, "t.csv", {})) == runner("Table.Read", "t.csv")


def test_ambiguous_dates_need_an_option(runner):
    (runner.root / "t.csv").write_text("a,b\n1,01/02/2025\n")
    with pytest.raises(ValueError, match=r"dates.*read: Map"):
        runner("Table.Query", "FROM 't.csv'")
    assert runner("Table.Query", "SELECT month(b) m FROM 't.csv'", read={"Dates": "d/m/y"}) == [{"m": 2}]


@pytest.mark.parametrize(
    ("sql", "message"),
    [
        ("SELECT 1 +* FROM FROM", "invalid at character"),
        ("", "one SELECT"),
        ("SELECT $x", r"\$x has no value"),
        ("FROM t.csv", "needs quotes"),
        ("FROM 'no/*.csv'", "no file matches"),
        ("FROM 'p.csv'", "p.csv is a PDF"),
        ("SELECT Town FROM 't.csv'", "Town"),
        ("FROM n", "`n` is not a table"),
    ],
)
def test_mistakes_are_explained(runner, sql, message):
    write(runner.root / "t.csv", "csv")
    (runner.root / "p.csv").write_text("%PDF-1.4")
    with pytest.raises((ValueError, OSError), match=message):
        runner("Table.Query", sql, {"n": 1})


ESCAPES = [
    "FROM '../secret.csv'",
    "FROM '{out}/secret.csv'",
    "FROM '{out}/root/../secret.csv'",
    "FROM '{out}/*.csv'",
    "FROM '{out}/root/link.csv'",
    "FROM '{out}/root/up/secret.csv'",
    "FROM 'up/s*.csv'",
    "FROM 'l*.csv'",
    "FROM 'file://{out}/secret.csv'",
    "DESCRIBE '{out}/secret.csv'",
    'FROM "{out}/secret".csv',
    "SELECT (SELECT content FROM read_text('{out}/secret.csv'))",
    "FROM glob('{out}/*')",
    "FROM query_table('{out}/secret.csv')",
    "COPY (SELECT 1) TO '{out}/new.csv'",
    "SELECT 1; COPY (SELECT 1) TO '{out}/new.csv'",
    "ATTACH '{out}/new.db'",
    "EXPORT DATABASE '{out}/new'",
    "SET enable_external_access = true",
    "SET allowed_directories = ['{out}']",
    "INSTALL httpfs FROM '{url}'",
    "LOAD '{out}/x.duckdb_extension'",
    "FROM '{url}/t.csv'",
    "FROM read_parquet('{url}/t')",
    "SELECT getenv('SQL_TEST_VALUE')",
]


@pytest.mark.slow
def test_attack_sql_escapes_job_files(runner, tmp_path, monkeypatch):
    (tmp_path / "secret.csv").write_text("hidden\n1\n")
    (runner.root / "link.csv").symlink_to(tmp_path / "secret.csv")
    (runner.root / "up").symlink_to(tmp_path)
    monkeypatch.chdir(runner.root)
    monkeypatch.setenv("SQL_TEST_VALUE", "hidden")
    refused = "outside|one SELECT|not available|is a URL|no file matches|getenv does not|relative|disabled|locked"
    with socket.create_server(("127.0.0.1", 0)) as server:
        for template in ESCAPES:
            sql = template.format(out=tmp_path.as_posix(), url=f"http://127.0.0.1:{server.getsockname()[1]}")
            with pytest.raises((ValueError, OSError), match=refused):
                runner("Table.Query", sql)
            with pytest.raises(ValueError, match=refused), open_database(runner.context) as database:  # noqa: PT012
                database.lock()
                database.rows(sql)
        assert not select.select([server], [], [], 0)[0]
    assert not list(tmp_path.glob("new*"))


def test_attack_query_writes_input_or_opens_other_file(runner):
    before = write(file := runner.root / "t.parquet", "parquet")
    with pytest.raises(ValueError, match=r"one SELECT|invalid"):
        runner("Table.Query", f"WITH c AS (COPY (SELECT 1) TO '{file}' (USE_TMP_FILE false)) FROM c, 't.parquet'")
    assert file.read_bytes() == before
    with pytest.raises(ValueError, match="only the file `part`"):
        runner("Table.QueryFile", "t.parquet", "FROM 't.parquet'")
    sql = "SELECT current_setting('autoinstall_known_extensions') a, current_setting('autoload_known_extensions') b"
    with open_database(runner.context) as database:
        assert database.rows(sql) == [{"a": False, "b": False}]
    with pytest.raises(ValueError, match="not available"):
        runner("Table.Query", sql)


def test_parts_hold_every_row_once(runner):
    write(runner.root / "t.csv", "csv")
    parts = runner("Table.Split", "t.csv", "parts", 2)
    assert [runner("Table.QueryFile", part, "FROM part") for part in parts] == [ROWS[:2], ROWS[2:]]
    assert runner("Table.Query", "FROM parts", {"parts": parts}) == ROWS
    with pytest.raises(ValueError, match="would be overwritten"):
        runner("Table.Split", "**/*.parquet", "parts")
    with collect_warnings() as warnings:
        assert runner("Table.Split", "t.csv", "parts") == ["parts/part-00000.parquet"]
    assert [each.code for each in warnings] == ["files-remain"]


@pytest.mark.slow
@pytest.mark.parametrize("field", ["memory_bytes", "memory_max_bytes"])
def test_large_sort_spills_to_disk(tmp_path, field):
    context = Context(BlobStore(tmp_path / "blobs"), [tmp_path], tmp_path)
    setattr(context, field, 200 << 20)
    with open_database(context) as database:
        database.connection.execute("CREATE TABLE sorted AS SELECT hash(range) AS h FROM range(12000000) ORDER BY h")
        [used] = database.rows(
            "SELECT sum(memory_usage_bytes) AS held, sum(temporary_storage_bytes) AS spilled FROM duckdb_memory()"
        )
    assert used["held"] < 100 << 20 and used["spilled"] > 0
