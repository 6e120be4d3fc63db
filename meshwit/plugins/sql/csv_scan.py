"""Let DuckDB scan a large CSV file, where that gives the values of `Table.Read`.

DuckDB only splits the cells. A column is converted if every cell has one plain form, and the first rows must equal
those that our own reader finds.
"""

import csv
import io
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import duckdb

from meshwit.files.text_encodings import decode_text
from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.sql.database import QueryDatabase, is_literal_path, sql_name, sql_string
from meshwit.plugins.tables.cells import spelling_of
from meshwit.plugins.tables.column import NOTHING
from meshwit.plugins.tables.csv_parsing import SEPARATORS, read_text

_SAMPLE_BYTES: Final = 128 * 1024
_MISSING: Final = r"(?i:-{1,4}|n/a|na|nan|null|none)"
_INTEGER: Final = r"-?(?:0|[1-9]\d{0,14})"
_SPACE: Final = r"[\s\pZ\v\x1c-\x1f\x85]"
"""What `str.strip` removes."""


class IrregularCsvError(Exception):
    """The file needs our own reader; the message says why."""


def scan_csv(database: QueryDatabase, file: Path, what: str, options: Mapping[str, Any]) -> str:
    """A query for the file, with these options of `Table.Read`. Raises IrregularCsvError."""
    if not is_literal_path(file):
        raise IrregularCsvError("its path contains one of * ? [ \\")
    if other := options.keys() - {"decimal", "dates", "texts"}:
        raise IrregularCsvError(f"it is read with the option `{min(other)}`")
    sample, separator = _sample(file, what, options)
    names = list(sample[0])
    columns = ", ".join(f"c{at}: 'VARCHAR'" for at in range(len(names)))
    source = (
        f"FROM read_csv({database.allow(file, what)}, auto_detect = false, header = true, columns = {{{columns}}}, "
        f"""sep = '{separator}', quote = '"', escape = '"', compression = 'none', hive_partitioning = false)"""
    )
    forms = [_forms(f"c{at}", name, sample, separator, options) for at, name in enumerate(names)]
    is_blank = " AND ".join(f"coalesce(trim(c{at}), '') = ''" for at in range(len(names)))
    try:
        _drop_misfits(database, f"FROM ({source} LIMIT {len(sample)})", names, forms, is_blank)  # spares full scans
        has_blanks = _drop_misfits(database, source, names, forms, is_blank)
    except duckdb.InvalidInputException as reason:
        raise IrregularCsvError(" ".join(str(reason).partition("Possible")[0].split())[:400]) from None
    values = [f"{each[0][1]} AS {sql_name(name)}" for name, each in zip(names, forms, strict=True)]
    query = f"SELECT {', '.join(values)} {source}" + (f" WHERE NOT ({is_blank})" if has_blanks else "")
    if database.rows(f"{query} LIMIT {len(sample)}") != sample:
        raise IrregularCsvError("its first rows have units, padding or formatted values")
    return query


def _drop_misfits(
    database: QueryDatabase, source: str, names: list[str], forms: list[list[tuple[str, str]]], is_blank: str
) -> bool:
    """Remove forms until the first of each column fits all its cells. Returns True if there are blank rows."""
    pending = list(range(len(names)))
    while pending:
        checks = "".join(f", any_value(CASE WHEN {forms[at][0][0]} THEN c{at} END)" for at in pending)
        count = f"count(CASE WHEN {is_blank} THEN 1 END)"
        [(blanks, *cells)] = database.connection.execute(f"SELECT {count}{checks} {source}").fetchall()
        misfits = {at: cell for at, cell in zip(pending, cells, strict=True) if cell is not None}
        for at, cell in misfits.items():
            del forms[at][0]
            if not forms[at]:
                raise IrregularCsvError(
                    f'the column "{names[at]}" has cells such as "{cell[:50]}" that need conversion; '
                    f'`read: Map(texts: ["{names[at]}"])` keeps them as text'
                )
        pending = list(misfits)
    return bool(blanks)


def _sample(file: Path, what: str, options: Mapping[str, Any]) -> tuple[list[dict[str, Any]], str]:
    """The first rows, and the separator."""
    with file.open("rb") as stream:
        lines = stream.read(_SAMPLE_BYTES).splitlines(keepends=True)[:-1]
    quotes = sum(line.count(b'"') for line in lines)
    while quotes % 2:
        quotes -= lines.pop().count(b'"')
    try:
        text = decode_text(b"".join(lines), "utf-8", what)  # DuckDB reads nothing else
    except ValueError:
        raise IrregularCsvError("it is not UTF-8") from None
    try:
        with collect_warnings():
            spelling = spelling_of(options.get("decimal", ""), options.get("dates", ""), options.get("texts", ()))
            rows = read_text(text, what, spelling).rows()
    except ValueError as reason:
        raise IrregularCsvError(str(reason)) from None
    for separator in SEPARATORS if rows else ():
        header = next(csv.reader(io.StringIO(text, newline=""), delimiter=separator))
        if len(header) == len(rows[0]) and all(map(str.startswith, rows[0], map(str.strip, header))):
            return rows, separator
    raise IrregularCsvError("its first line does not hold the column names")


def _forms(
    cell: str, name: str, sample: list[dict[str, Any]], separator: str, options: Mapping[str, Any]
) -> list[tuple[str, str]]:
    """The possible forms of a column, as SQL: the condition for a cell that does not fit, and the cell's value."""

    def form(pattern: str, value: str, missing: str = _MISSING) -> tuple[str, str]:
        fits = f"regexp_full_match({cell}, '{pattern}') AND {value} IS NOT NULL"
        return f"CASE WHEN {fits} THEN false ELSE NOT regexp_full_match({cell}, '{missing}') END", value

    kinds = {type(row[name]) for row in sample if not NOTHING.fullmatch(str(row[name]))}
    if str in kinds or name in options.get("texts", ()):
        trimmed = rf"regexp_replace({cell}, '^{_SPACE}+|{_SPACE}+$', '', 'g')"
        unescaped = rf"nullif(regexp_replace({trimmed}, '^''(''*[=+@\t\r-])', '\1'), '')"
        is_plain = f"regexp_full_match({cell}, '(?s)[(-~].*[!-~]')"
        repeats_header = "false" if name in options.get("texts", ()) else f"{cell} = {sql_string(name)}"
        return [(repeats_header, f"CASE WHEN {is_plain} THEN {cell} ELSE {unescaped} END")]
    if bool in kinds:
        return [form("(?i:true|false)", f"try_cast({cell} AS BOOLEAN)", "")]
    if kinds - {int, float}:
        order = "%m/%d/%Y" if options.get("dates") == "m/d/y" else "%d/%m/%Y"
        return [
            form(r"\d\d?[./]\d\d?[./]\d{4}", f"try_strptime(replace({cell}, '.', '/'), '{order}')"),
            form(r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d{1,6})?)?)?", f"try_cast({cell} AS TIMESTAMP)"),
        ]
    points = options.get("decimal") or ("." if separator in ",\t" else ".," if float in kinds else "")
    double = f"nullif(try_cast(replace({cell}, ',', '.') AS DOUBLE), 'NaN')"
    fractions = [form(rf"{_INTEGER}(?:[{point}]\d+(?:[eE][+-]?\d\d?)?|[eE][+-]\d\d?)?", double) for point in points]
    return fractions if float in kinds else [form(_INTEGER, f"try_cast({cell} AS BIGINT)"), *fractions]
