"""Read Parquet, Arrow and SQLite files, and write Parquet."""

import datetime
import decimal
import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from operator import itemgetter
from pathlib import Path
from typing import Any

from meshwit.blob import Blob
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.sql.database import QueryDatabase, fetch_rows, is_literal_path, open_database, sql_name
from meshwit.plugins.tables.format_detection import TableFormat
from meshwit.plugins.tables.writing import columns_of, format_cell

pa, parquet, dataset = lazy_module("pyarrow"), lazy_module("pyarrow.parquet"), lazy_module("pyarrow.dataset")


def read_rows(context: Context, file: Path, kind: TableFormat, what: str, table: str) -> list[dict[str, Any]]:
    """The rows of a file. `table` names one in a SQLite database. Raises ValueError."""
    if kind is TableFormat.SQLITE:
        with _sqlite_cursor(file, what, table) as cursor:
            return fetch_rows(cursor, context.blobs)
    with open_database(context) as database:
        is_arrow = kind is TableFormat.ARROW
        query = scan_arrow(database, file, what) if is_arrow else scan_parquet(database, {file: what})
        return database.rows(query) if query else []


def scan_parquet(database: QueryDatabase, files: Mapping[Path, str], *, partitioned: bool = False) -> str:
    """A query for these files, given with their names; empty if none has columns.

    With `partitioned`, folders such as `year=2025` are columns.
    """
    if not (files := {file: what for file, what in files.items() if _has_columns(file, what)}):
        return ""
    if not all(map(is_literal_path, files)) or _has_durations(database, *next(iter(files.items()))):
        paths, partitioning = list(map(str, files)), "hive" if partitioned else None
        schemas = [dataset.dataset(paths, partitioning=partitioning).schema, *map(parquet.read_schema, paths)]
        schema = pa.unify_schemas(schemas, promote_options="permissive")
        return database.register(dataset.dataset(paths, schema, partitioning=partitioning))
    listed = ", ".join(database.allow(file, what) for file, what in files.items())
    return f"FROM read_parquet([{listed}], union_by_name = {len(files) > 1}, hive_partitioning = {partitioned})"


def _has_columns(file: Path, what: str) -> bool:
    """DuckDB refuses a file without columns, which is how an empty table is written. Raises ValueError."""
    with file.open("rb") as stream, suppress(ValueError, OSError):
        end = stream.seek(-8, 2)
        footer_bytes = int.from_bytes(stream.read(4), "little")
        if stream.read() == b"PAR1":
            return end - footer_bytes > 4 or bool(parquet.read_schema(stream).names)
    raise ValueError(f"{what} is a damaged or incomplete Parquet file")


def _has_durations(database: QueryDatabase, file: Path, what: str) -> bool:
    """Parquet stores Arrow's durations as integers, with a note that DuckDB ignores."""
    note = f"SELECT 1 FROM parquet_kv_metadata({database.allow(file, what)}) WHERE key = 'ARROW:schema'"
    return bool(database.rows(note)) and any("duration[" in str(each) for each in parquet.read_schema(file).types)


def scan_arrow(database: QueryDatabase, file: Path, what: str) -> str:
    """A query for an Arrow file or stream, which is loaded into memory. Raises ValueError."""
    with pa.OSFile(str(file)) as stream:
        opened = pa.ipc.open_file if stream.read(6) == b"ARROW1" else pa.ipc.open_stream
        stream.seek(0)
        try:
            table = opened(stream).read_all()
            table.validate(full=True)  # DuckDB trusts the offsets
        except (pa.ArrowException, OSError) as reason:
            raise ValueError(f"{what} is a damaged or incomplete Arrow file: {reason}") from None
    return database.register(table)


def load_sqlite(file: Path, what: str, table: str) -> Any:
    """A SQLite table as an Arrow table. DuckDB's own reader is an extension that it would have to download."""
    with _sqlite_cursor(file, what, table) as cursor:
        rows, names = cursor.fetchall(), [each[0] for each in cursor.description]
    return arrow_columns({name: map(itemgetter(at), rows) for at, name in enumerate(names)}, what)


@contextmanager
def _sqlite_cursor(file: Path, what: str, table: str) -> Iterator[sqlite3.Cursor]:
    try:
        with closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)) as connection:
            connection.execute("PRAGMA trusted_schema = OFF")
            listing = "SELECT name FROM sqlite_master WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*'"
            names = [name for (name,) in connection.execute(listing)]
            if table and table.lower() not in map(str.lower, names):
                raise ValueError(f'{what} has no table "{table}": it has {", ".join(names) or "none"}')
            if not names:
                raise ValueError(f"{what} is a SQLite database without tables")
            if not table and len(names) > 1:
                raise ValueError(
                    f'{what} has the tables {", ".join(names)}: choose one with `sheet: "{names[0]}"`, '
                    f"or in SQL with `{sql_name(what)}.{names[0]}`"
                )
            yield connection.execute(f"SELECT * FROM {sql_name(table or names[0])}")
    except sqlite3.Error as reason:
        raise ValueError(f"{what} cannot be read as a SQLite database: {reason}") from None


def arrow_table(rows: Sequence[dict[str, Any] | None], what: str) -> Any:
    """Rows as an Arrow table."""
    return arrow_columns({name: [row.get(name) if row else None for row in rows] for name in columns_of(rows)}, what)


def arrow_columns(columns: Mapping[str, Iterable[Any]], what: str) -> Any:
    """Columns as an Arrow table. A column without a common type becomes text, with a warning."""
    return pa.table({name: _arrow_column(list(cells), name, what) for name, cells in columns.items()})


def _arrow_column(cells: list[Any], name: str, what: str) -> Any:
    kinds = set(map(type, cells)) - {type(None)}
    if kinds == {Blob}:
        return pa.array([each and each.read() for each in cells])
    is_numeric = kinds <= {int, float, decimal.Decimal}
    mixes_zones = kinds == {datetime.datetime} and len({each.tzinfo is None for each in cells if each}) > 1
    try:
        if is_numeric and float in kinds:
            return pa.array([None if each is None else float(each) for each in cells])
        if kinds == {int} and any(each and abs(each) >= 2**63 for each in cells):
            return pa.array(cells, pa.decimal128(38))
        if is_numeric or (len(kinds) == 1 and not mixes_zones):
            return pa.array(cells)
    except pa.ArrowException, OverflowError, TypeError:
        pass
    warn("mixed-column", f'the values of the column "{name}" have no common type, and become text', what)
    return pa.array([None if each is None else format_cell(each) for each in cells])


def parquet_bytes(table: Any) -> bytes:
    """An Arrow table as a Parquet file."""
    for at, field in enumerate(table.schema):
        if pa.types.is_interval(field.type):  # from DuckDB, where a month counts as 30 days
            spans = [
                interval and datetime.timedelta(30 * interval[0] + interval[1], 0, interval[2] // 1000)
                for interval in table[at].to_pylist()
            ]
            table = table.set_column(at, field.name, pa.array(spans, pa.duration("us")))
    sink = pa.BufferOutputStream()
    parquet.write_table(table, sink, compression="zstd", row_group_size=128 * 1024)
    return bytes(sink.getvalue())
