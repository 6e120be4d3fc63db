"""A full-text index in a SQLite file, using FTS5."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

from meshwit.files.access_log import FileAccess
from meshwit.lang.exception_messages import NullValueError
from meshwit.plugins.context import Context, find_job_files
from meshwit.plugins.documents.typography import plain_letters
from meshwit.plugins.file_access.paths import make_folder, resolve_inside

_APPLICATION_ID: Final = int.from_bytes(b"WIT1")
_LOCK_TIMEOUT_S: Final = 60
_RESET: Final = (
    f"PRAGMA application_id = {_APPLICATION_ID}",
    "DROP TABLE IF EXISTS names",
    "DROP TABLE IF EXISTS texts",
    "CREATE TABLE names (id INTEGER PRIMARY KEY, name TEXT UNIQUE NOT NULL)",
    "CREATE VIRTUAL TABLE texts USING fts5(text, tokenize = 'unicode61 remove_diacritics 2')",
)
_STORE: Final = "REPLACE INTO texts (rowid, text) SELECT id, ? FROM names WHERE name = ?"
_SEARCH: Final = """
    SELECT name, -rank, snippet(texts, 0, '[', ']', '…', 16) FROM texts JOIN names ON id = texts.rowid
    WHERE texts MATCH ? ORDER BY rank LIMIT ?
"""


def write_index(context: Context, path: str, names: Sequence[str], texts: Sequence[str | None], *, append: bool) -> int:
    """Store documents in one transaction, which can safely run twice. Returns the size of the index."""
    if len(names) != len(texts):
        raise ValueError(f"there are {len(names):,} names for {len(texts):,} texts")
    if len(set(names) - {None}) != len(names):
        raise (NullValueError if None in names else ValueError)(
            "each text needs a name of its own, but a name is repeated or NULL"
        )
    file = resolve_inside(context, path)
    if file.exists() and not file.is_file():
        raise ValueError(f'"{path}" is not a regular file')
    make_folder(context, path, file)
    with _open_index(file, path, "rwc") as index:
        index.execute("BEGIN IMMEDIATE")
        for statement in () if append and _is_index(index) else _RESET:
            index.execute(statement)
        for name, text in zip(names, texts, strict=True):
            if text is not None:
                index.execute("INSERT OR IGNORE INTO names (name) VALUES (?)", [name])
                index.execute(_STORE, [plain_letters(text), name])
        find_job_files(context).note_unrecorded(file)
        index.execute("COMMIT")
        context.record(FileAccess.ADD if append else FileAccess.WRITE, file)
        return int(index.execute("SELECT count(*) FROM names").fetchone()[0])


def search(file: Path, path: str, words: str, limit: int, *, syntax: bool) -> list[dict[str, Any]]:
    """The best matches by BM25. Raises ValueError."""
    if limit < 1:
        raise ValueError(f"`limit` must be at least 1, not {limit}")
    query = plain_letters(words) if syntax else _quote_words(plain_letters(words))
    if not syntax and query and query != _quote_words(words):  # a stored index may hold ligatures
        query = f"({query}) OR ({_quote_words(words)})"
    with _open_index(file, path, "rw") as index:  # may have to roll back an interrupted write
        try:
            found = index.execute(_SEARCH, [query or '""', limit]).fetchall()
        except sqlite3.OperationalError as reason:
            raise ValueError(f"the search for `{words}` failed: {reason}") from None
    return [{"Name": name, "Score": score, "Excerpt": " ".join(text.split())} for name, score, text in found]


def _quote_words(words: str) -> str:
    return " ".join('"' + word.replace('"', '""') + '"' for word in words.split())


def _is_index(index: sqlite3.Connection) -> bool:
    return bool(index.execute("PRAGMA application_id").fetchone()[0] == _APPLICATION_ID)


@contextmanager
def _open_index(file: Path, path: str, mode: str) -> Iterator[sqlite3.Connection]:
    try:
        address = f"{file.as_uri()}?mode={mode}"
        with closing(sqlite3.connect(address, uri=True, timeout=_LOCK_TIMEOUT_S, isolation_level=None)) as index:
            if not _is_index(index) and file.stat().st_size:
                raise sqlite3.DatabaseError("`Document.Index` did not write it")
            yield index
    except sqlite3.Error as reason:
        raise ValueError(f'"{path}" cannot be used as a search index: {reason}') from None
