"""A temporary DuckDB database, and its results as script values."""

import datetime
import decimal
import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from meshwit.bench.cores import usable_cores
from meshwit.bench.memory import usable_memory_bytes
from meshwit.blob import BlobSource
from meshwit.lazy import lazy_module
from meshwit.model.sizes import rough_size
from meshwit.plugins.context import Context

if TYPE_CHECKING:
    import duckdb
else:
    duckdb = lazy_module("duckdb")

CELLS_MAX: Final = 50_000_000
"""As script values, these take several gigabytes."""
_FETCHED_ROWS: Final = 10_000
_UNCHANGED_TYPES: Final = {"BOOLEAN", "TINYINT", "SMALLINT", "INTEGER", "BIGINT", "VARCHAR", "TIMESTAMP"}
MEMORY_SHARE: Final = 0.7
PROCESS_BYTES: Final = 128 << 20
"""DuckDB's limit covers only its buffers; the rest is for its other allocations, and for the worker process."""
MEMORY_MIN_BYTES: Final = 64 << 20
_DISABLED: Final = (
    "autoinstall_known_extensions",
    "autoload_known_extensions",
    "allow_community_extensions",
    "allow_persistent_secrets",
    "python_enable_replacements",
)


def sql_name(name: str) -> str:
    """Quote an identifier."""
    return '"' + name.replace('"', '""') + '"'


def sql_string(text: str) -> str:
    """Quote a string, for views and settings, which take no parameters."""
    return "'" + text.replace("'", "''") + "'"


def is_literal_path(file: Path) -> bool:
    """False if DuckDB would take the path for a pattern, and so might open other files."""
    return not re.search(r"[*?\[\\]", file.as_posix())


class QueryDatabase:
    """A connection, and the files that it may still read after `lock`.

    Attributes:
        files: the script's name for each file, by its absolute path.
    """

    def __init__(self, connection: duckdb.DuckDBPyConnection, context: Context) -> None:
        self.connection, self.context = connection, context
        self.files: dict[str, str] = {}
        self._registered = 0

    def allow(self, file: Path, name: str) -> str:
        """Allow a file, and return its path as SQL."""
        self.files[file.as_posix()] = name
        return sql_string(file.as_posix())

    def register(self, table: object) -> str:
        """A query for an Arrow table or dataset."""
        self._registered += 1
        self.connection.register(name := f"meshwit_input_{self._registered}", table)
        return f"FROM {name}"

    def lock(self) -> None:
        """Forbid all other files, the network, and changes of settings."""
        self.connection.execute(
            f"SET allowed_paths = [{', '.join(map(sql_string, self.files))}];"
            "SET enable_external_access = false; SET lock_configuration = true"
        )

    def rows(self, sql: str, parameters: dict[str, Any] | None = None) -> list[dict[str, Any]]:
        """Run a query. Raises ValueError if the result is too large."""
        return fetch_rows(self.connection.execute(sql, parameters), self.context.blobs)


def _memory_limit(context: Context) -> int:
    """Bytes for DuckDB. A task that declares no memory has the same share of it as of the cores."""
    share = usable_memory_bytes() * min(1.0, max(1, context.cores) / usable_cores())
    allowed = min(context.memory_bytes or share, context.memory_max_bytes or math.inf)
    return max(MEMORY_MIN_BYTES, int(MEMORY_SHARE * (allowed - PROCESS_BYTES)))


@contextmanager
def open_database(context: Context) -> Iterator[QueryDatabase]:
    """A database that uses the task's cores and memory, and spills to its scratch folder. Errors become ValueError."""
    config: dict[str, Any] = dict.fromkeys(_DISABLED, False)
    config |= {"threads": max(1, context.cores), "temp_directory": str(context.scratch / "spill")}
    config["memory_limit"] = f"{(limit := _memory_limit(context))}B"
    with duckdb.connect(config=config) as connection:
        database = QueryDatabase(connection, context)
        try:
            connection.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")  # the same on every device
            yield database
        except duckdb.OutOfMemoryException:
            advice = "`Memory` and `MemoryLimit` in its ProcessingOptions set its share"
            raise ValueError(f"the query needs more than its {rough_size(limit)} of memory: {advice}") from None
        except duckdb.Error as reason:
            message = re.sub(r"\s*\nLINE \d+: .*", "", str(reason), flags=re.DOTALL)
            for path, name in database.files.items():
                message = message.replace(path, name)
            raise ValueError(" ".join(message.split("\n"))) from None


def fetch_rows(cursor: Any, blobs: BlobSource) -> list[dict[str, Any]]:
    """The rows of a DB-API cursor. A second column `id` becomes `id 2`. Raises ValueError if there are too many."""
    types: dict[str, str] = {}
    for name, kind, *_ in cursor.description:
        unique, number = name, 1
        while unique in types:
            unique = f"{name} {(number := number + 1)}"
        types[unique] = str(kind)
    rows: list[dict[str, Any]] = []
    while batch := cursor.fetchmany(_FETCHED_ROWS):
        rows += [dict(zip(types, row, strict=True)) for row in batch]
        if len(rows) * len(types) > CELLS_MAX:
            raise ValueError(f"the table has more than {CELLS_MAX:,} cells: filter or aggregate it in `Table.Query`")
    for name, kind in types.items():
        for row in () if kind in _UNCHANGED_TYPES else rows:
            row[name] = _script_value(row[name], blobs)
    return rows


def _script_value(value: Any, blobs: BlobSource) -> Any:
    match value:
        case float():
            return None if math.isnan(value) else value
        case int() if not -(2**63) <= value < 2**64:
            return decimal.Decimal(value)
        case datetime.datetime():
            return value.astimezone(datetime.UTC) if value.tzinfo else value
        case datetime.date():
            return datetime.datetime(value.year, value.month, value.day)
        case datetime.time():
            start = datetime.datetime.min
            return value.isoformat() if value.tzinfo else datetime.datetime.combine(start, value) - start
        case bytes():
            return blobs.put(value)
        case list() | tuple():
            return [_script_value(each, blobs) for each in value]
        case dict():
            return {str(name): _script_value(each, blobs) for name, each in value.items()}
    return value
