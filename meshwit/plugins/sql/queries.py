"""Run a script's SQL so that it reaches only the job's files.

Two independent barriers do that. The statement must be one SELECT without table functions that open files; each table
in its syntax tree becomes a view that we define. Then DuckDB itself is locked to the files of these views.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import resolve_inside, save
from meshwit.plugins.sql.binary_tables import pa, parquet_bytes
from meshwit.plugins.sql.database import QueryDatabase, open_database, sql_name
from meshwit.plugins.sql.sources import TableSources

PARTS_MAX: Final = 100_000
_TABLE_FUNCTIONS: Final = ("range", "generate_series", "unnest", "json_each", "json_tree")


def run_query(
    context: Context,
    sql: str,
    values: Mapping[str, Any],
    options: Mapping[str, Any],
    part: str | None = None,
) -> list[dict[str, Any]]:
    """The rows of a query. If `part` is given, it is the only file. Raises ValueError and OSError."""
    named: dict[str, Any] = {name.lower(): value for name, value in values.items()} | (
        {} if part is None else {"part": [part]}
    )
    if len(named) != len(values) + (part is not None):
        raise ValueError(f"the names of the values must differ in more than case{', and from `part`' if part else ''}")
    with ExitStack() as stack, open_database(context) as database:
        nodes, sources = _parse(database, sql), TableSources(database, stack, options)
        parameters = {each["identifier"].lower() for each in nodes if each.get("class") == "PARAMETER"}
        for name in sorted(parameters - named.keys()):
            raise ValueError(f"the parameter ${name} has no value: write `$name`, and pass `Map(name: …)`")
        empty = []
        for schema, table in _tables(nodes):
            if schema and not part and context.plain_file(f"{schema}.{table}") and schema.lower() not in named:
                raise ValueError(f"a file name needs quotes: write `FROM '{schema}.{table}'`")
            name = schema or table
            if name.lower() not in named and not re.search(r"[./\\*]", name):
                continue  # defined by WITH, or unknown
            may_open = part is None or name.lower() == "part"
            query = sources.query_for(name, named.get(name.lower(), name), schema and table, may_open=may_open)
            if schema:
                database.connection.execute(f"CREATE SCHEMA IF NOT EXISTS {sql_name(schema)}")
            view = f"{sql_name(schema or 'main')}.{sql_name(table)}"
            if name.lower() in named:  # the query may spell it in several ways
                view = f"IF NOT EXISTS {view}"
            if query:
                database.connection.execute(f"CREATE VIEW {view} AS {query}")
            else:
                empty.append((view, table))
        for view, table in empty:
            database.connection.execute(f"CREATE VIEW {view} AS {_empty_table(database, nodes, table)}")
        database.lock()
        bound = {name: named[name].read() if isinstance(named[name], Blob) else named[name] for name in parameters}
        return database.rows(sql, bound)


def split_table(context: Context, pattern: str, folder: str, rows: int, options: Mapping[str, Any]) -> list[str]:
    """Write a table's parts, one at a time. They are files because a job's standbys would copy all returned blobs."""
    if rows < 1:
        raise ValueError(f"a part has at least 1 row, not {rows}")
    target, paths = resolve_inside(context, folder), list[str]()
    earlier = sorted(target.glob("part-*.parquet"))
    with ExitStack() as stack, open_database(context) as database:
        sources = TableSources(database, stack, options)
        query = sources.query_for(pattern, pattern)
        if not sources.opened.isdisjoint(earlier):
            raise ValueError(f'"{pattern}" includes the parts in "{folder}", which would be overwritten')
        for batch in database.connection.sql(query).to_arrow_reader(rows) if query else ():
            if len(paths) == PARTS_MAX:
                raise ValueError(f'"{pattern}" has more than {PARTS_MAX:,} parts of {rows:,} rows: raise `rows`')
            paths.append(save(context, f"{folder}/part-{len(paths):05}.parquet", parquet_bytes(pa.table(batch))))
    if others := {each.name for each in earlier} - {each.rpartition("/")[2] for each in paths}:
        context.warn("files-remain", f"the folder also holds older parts, starting with {min(others)}", folder)
    return paths


def _parse(database: QueryDatabase, sql: str) -> list[dict[str, Any]]:
    """All nodes of the statement's syntax tree. Nothing is run. Raises ValueError."""
    if "\0" in sql:
        raise ValueError("the query has a NUL character")
    [(text,)] = database.connection.execute("SELECT json_serialize_sql(?::VARCHAR)", [sql]).fetchall()
    nodes: list[dict[str, Any]] = []

    def collect(node: dict[str, Any]) -> dict[str, Any]:
        nodes.append(node)
        return node

    tree = json.loads(text, object_hook=collect)
    if tree.get("error_type") == "parser":
        where = f" at character {int(tree['position']) + 1}" if "position" in tree else ""
        raise ValueError(f"the query is invalid{where}: {tree['error_message']}")
    changes = any(re.match(r"(COPY|INSERT|UPDATE|DELETE|MERGE)\w*_NODE", str(each.get("type"))) for each in nodes)
    if tree["error"] or len(tree["statements"]) != 1 or changes:
        advice = "PIVOT needs `IN (…)`" if "pivot" in sql.lower() else "`Table.Write` saves its result"
        raise ValueError(f"a query must be one SELECT statement; {advice}")
    for node in nodes:
        if str(node.get("function_name")).lower() == "current_setting":  # settings hold paths of this device
            raise ValueError("the function `current_setting` is not available")
        if (
            node.get("type") == "TABLE_FUNCTION"
            and (name := node["function"]["function_name"]).lower() not in _TABLE_FUNCTIONS
        ):
            raise ValueError(
                f"the table function `{name}` is not available, only {', '.join(_TABLE_FUNCTIONS)}; "
                "`FROM 'data/*.csv'` reads files of any format"
            )
    return nodes


def _tables(nodes: list[dict[str, Any]]) -> Iterator[tuple[str, str]]:
    yield from dict.fromkeys(
        (node["schema_name"], node["table_name"]) for node in nodes if node.get("type") == "BASE_TABLE"
    )


def _empty_table(database: QueryDatabase, nodes: list[dict[str, Any]], table: str) -> str:
    """Rows carry their column names, so a table without rows gets those that the query can expect of it."""
    listing = "SELECT lower(column_name) AS name FROM duckdb_columns() WHERE NOT internal"
    taken = {row["name"] for row in database.rows(listing)}
    aliases = {(each["alias"] or table).lower() for each in nodes if each.get("table_name") == table}
    names = [name for each in nodes for name in each.get("using_columns", ())]
    for *owner, name in (each["column_names"] for each in nodes if each.get("class") == "COLUMN_REF"):
        if owner[-1].lower() in aliases if owner else name.lower() not in taken:
            names.append(name)
    unique = {name.lower(): name for name in names or ["empty"]}
    return f"SELECT {', '.join(f'NULL AS {sql_name(name)}' for name in unique.values())} WHERE false"
