"""Turn the files and values that a query names into tables. Every path is resolved by the task's `Context`."""

import re
import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from meshwit.blob import Blob, size_text
from meshwit.codec import ColumnTable
from meshwit.lang.types import describe
from meshwit.lazy import lazy_module
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import existing_file
from meshwit.plugins.file_access.patterns import glob_files
from meshwit.plugins.sql.binary_tables import arrow_columns, arrow_table, load_sqlite, pa, scan_arrow, scan_parquet
from meshwit.plugins.sql.database import QueryDatabase
from meshwit.plugins.tables.controller import Tables
from meshwit.plugins.tables.format_detection import TableFormat, open_table
from meshwit.plugins.tables.writing import unify_column_names
from meshwit.plugins.text import TEXT_BYTES_MAX

if TYPE_CHECKING:
    from meshwit.plugins.sql import csv_scan
else:
    csv_scan = lazy_module("meshwit.plugins.sql.csv_scan")

SCANNED_BYTES_MIN: Final = 2_000_000
"""The database scans CSV files from this size on. Reading a smaller one costs about as much as checking a sample."""
_OPTIONS: Final = {
    "sheet": str,
    "header": bool,
    "decimal": str,
    "dates": str,
    "encoding": str,
    "texts": list,
    "skip": int,
    "missing": list,
    "quotes": str,
}


class TableSources:
    """Opens the tables of one query. Unpacked files last until `stack` closes.

    Attributes:
        opened: the resolved paths of all files so far.
    """

    def __init__(self, database: QueryDatabase, stack: ExitStack, options: Mapping[str, Any]) -> None:
        self.opened: set[Path] = set()
        self._database, self._stack = database, stack
        self._options = {name.lower(): value for name, value in options.items()}
        for name, value in self._options.items():
            if name not in _OPTIONS:
                raise ValueError(f"`read` has no option `{name}`: choose from {', '.join(_OPTIONS)}")
            if type(value) is not _OPTIONS[name]:
                raise ValueError(f"the option `{name}` cannot be {describe(value)}: see `Table.Read`")

    def query_for(self, name: str, value: Any, member: str = "", *, may_open: bool = True) -> str:
        """A query for a path, a pattern, or a collection of paths, blobs, rows or tables. Raises ValueError, OSError.

        The query is empty for a table without rows whose columns are unknown.

        Args:
            member: a table of a database, or a sheet.
            may_open: False refuses paths.
        """
        items, context = list(_flatten(value)), self._database.context
        kinds = set(map(type, items))
        if kinds <= {dict}:
            return self._union([], [arrow_table(unify_column_names(items), name)])
        if kinds == {Blob}:
            context = Context(context.blobs, (), context.cache)
            names = [f"{name} {at} ({blob.hash[:10]}){blob.suffix}" for at, blob in enumerate(items, 1)]
            context.sent_files = dict(zip(names, items, strict=True))
            return self._files(context, names, member)
        if kinds != {str}:
            raise ValueError(f"`{name}` is not a table: it must be rows, paths or blobs, not {describe(value)}")
        if not may_open:
            raise ValueError(f'"{items[0]}": this query reads only the file `part`; pass other tables as rows or blobs')
        if url := next((each for each in items if re.match(r"\w\w+://", each)), None):
            raise ValueError(f'"{url}" is a URL: SQL reads only the job\'s files')
        if not isinstance(value, str) or not re.search(r"[*?\[{]", value) or context.plain_file(value):
            return self._files(context, items, member)
        if not (paths := glob_files(context, value)):
            raise FileNotFoundError(f'no file matches "{value}"')
        return self._files(context, paths, member, partitioned=all(re.search("=.*/", each) for each in paths))

    def _files(self, context: Context, paths: list[str], member: str, *, partitioned: bool = False) -> str:
        options = self._options | ({"sheet": member} if member else {})
        queries, tables, parquet = [], [], dict[Path, str]()
        for path in paths:
            room = shutil.disk_usage(context.scratch).free // 2
            self.opened.add(file := existing_file(context, path))
            opened = open_table(file, path, options.get("encoding", "auto"), room)
            file, kind = self._stack.enter_context(opened)
            if kind is TableFormat.PARQUET:
                parquet[file] = path
            elif kind is TableFormat.ARROW:
                queries.append(scan_arrow(self._database, file, path))
            elif kind is TableFormat.SQLITE:
                tables.append(load_sqlite(file, path, options.get("sheet", "")))
            elif kind is TableFormat.TEXT and (query := self._scan_text(file, path)):
                queries.append(query)
            else:
                tables.append(_read_table(context, path, options))
        if query := scan_parquet(self._database, parquet, partitioned=partitioned):
            queries.append(query)
        return self._union(queries, tables)

    def _scan_text(self, file: Path, path: str) -> str | None:
        size = file.stat().st_size
        try:
            return csv_scan.scan_csv(self._database, file, path, self._options) if size >= SCANNED_BYTES_MIN else None
        except csv_scan.IrregularCsvError as reason:
            if size <= TEXT_BYTES_MAX:
                return None
            raise ValueError(f"{path}: a file above {size_text(TEXT_BYTES_MAX)} must be plain CSV: {reason}") from None

    def _union(self, queries: list[str], tables: list[Any]) -> str:
        by_schema = defaultdict(list)
        for table in tables:
            if table.num_columns:
                by_schema[table.schema].append(table)
        queries = [*queries, *(self._database.register(pa.concat_tables(each)) for each in by_schema.values())]
        return _union_all(queries) if queries else ""


def _read_table(context: Context, path: str, options: dict[str, Any]) -> Any:
    """The result of `Table.Read` as an Arrow table."""
    context = copy(context)
    context.takes_columns = True
    try:
        table: Any = Tables().Read(context, path, **options)
    except ValueError as reason:
        if option := re.search(rf"`((?:{'|'.join(_OPTIONS)}): [^`]+)`", str(reason)):
            raise ValueError(f"{reason}; a query takes options as `read: Map({option[1]})`") from None
        raise
    if isinstance(table, ColumnTable):
        return arrow_columns({name: column.cells() for name, column in table.columns.items()}, path)
    return arrow_table(table, path)


def _union_all(queries: list[str]) -> str:
    """A balanced tree, since the parser limits the depth."""
    half = len(queries) // 2
    return f"({_union_all(queries[:half])}) UNION ALL BY NAME ({_union_all(queries[half:])})" if half else queries[0]


def _flatten(value: Any) -> Iterator[Any]:
    """NULL is left out: it is the result of a skipped item."""
    if isinstance(value, list):
        for part in value:
            yield from _flatten(part)
    elif value is not None:
        yield value
