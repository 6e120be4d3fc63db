"""The activities that run SQL. They have their own controller, so that devices without DuckDB are left out."""

from typing import TYPE_CHECKING

from meshwit.bench.cores import ALL_CORES
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Int, Map, MapCollection, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity

if TYPE_CHECKING:
    from meshwit.plugins.sql import queries
else:
    queries = lazy_module("meshwit.plugins.sql.queries")


class Sql(Controller):
    """SQL queries over table files and script values, in the dialect of DuckDB."""

    prefix = "Table"
    modules = ("duckdb", "pyarrow")
    extra = "data"
    script_hints = Hints(synonyms={"Table.Query": "sql duckdb readsql"})

    @activity(local=True, volatile=True, cores=ALL_CORES)
    def Query(self, context: Context, sql: String, values: Map | None = None, read: Map | None = None) -> MapCollection:
        """The rows of one SELECT statement, computed on all cores of the device that has the job's files.

        `FROM 'sales/*.parquet'` reads a file or pattern in any format of `Table.Read`. `FROM "shop.db".orders` reads
        one table of a database, or one sheet. Each entry of `values` can be a parameter (`$name`) or a table
        (`FROM name`): rows, a Blob, a path, a pattern or a collection of paths. `read` holds options of `Table.Read`,
        such as `Map(dates: "d/m/y")`.
        """
        return queries.run_query(context, sql, values or {}, read or {})

    @activity(local=True, volatile=True, reads="path", computes=True)
    def QueryFile(
        self, context: Context, path: String, sql: String, values: Map | None = None, read: Map | None = None
    ) -> MapCollection:
        """Like `Table.Query` over one file, which is the table `part`. In a Grid step it runs on any device."""
        return queries.run_query(context, sql, values or {}, read or {}, part=path)

    @activity(local=True, effect=True, cores=ALL_CORES)
    def Split(
        self, context: Context, pattern: String, folder: String, rows: Int = 1_000_000, read: Map | None = None
    ) -> StringCollection:
        """Copies the table in a file or pattern into Parquet files of at most `rows` rows, and returns their paths.

        The files are `part-00000.parquet` and so on, in `folder`. All have the same column types.
        """
        return queries.split_table(context, pattern, folder, rows, read or {})
