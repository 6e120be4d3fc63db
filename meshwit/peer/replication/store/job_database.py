"""SQLite file of the stored jobs: opens, checks and shrinks it. Adapter.

`SCHEMA` is the version of its format, which the file has as `user_version`. A file of a newer format is refused and
left as it is.
"""

import os
import sqlite3
from pathlib import Path
from typing import Final

from meshwit.system.disks.descriptors import open_descriptor

SCHEMA: Final = 1
_SCHEMA_MAX: Final = 1000
_WAL_BYTES: Final = 64 * 1024 * 1024
_BUSY_S: Final = 0.2
_SHRINK_PAGES: Final = 16384
_APPLICATION: Final = 0x6D776974
_HEADER: Final = b"SQLite format 3\0"
_TABLES: Final = (
    "CREATE TABLE jobs (id BLOB PRIMARY KEY, roots BLOB, ended BLOB, bytes INTEGER) WITHOUT ROWID",
    "CREATE TABLE entries (job BLOB, epoch INTEGER, leader BLOB, number INTEGER, entry BLOB,"
    " PRIMARY KEY (job, epoch, leader, number)) WITHOUT ROWID",
    "CREATE TABLE pieces (job BLOB, epoch INTEGER, leader BLOB, number INTEGER, place INTEGER, data BLOB,"
    " PRIMARY KEY (job, epoch, leader, number, place)) WITHOUT ROWID",
)
_DAMAGED: Final = frozenset(
    {
        sqlite3.SQLITE_CORRUPT,
        sqlite3.SQLITE_NOTADB,
        sqlite3.SQLITE_ERROR,
        sqlite3.SQLITE_CONSTRAINT,
        sqlite3.SQLITE_MISMATCH,
        sqlite3.SQLITE_INTERNAL,
    }
)
"""Error codes that mean a damaged file, since the statements themselves are correct."""

Database = sqlite3.Connection


class InvalidDatabaseError(sqlite3.DatabaseError):
    """The file is not a database of jobs, or its rows are not as meshwit wrote them."""

    sqlite_errorcode = sqlite3.SQLITE_NOTADB


class NewerFormatError(Exception):
    """The file has the format of a newer meshwit."""


def open_database(path: Path, pages_max: int | None = None) -> Database:
    """Open the file, and create it if it is missing. Raises sqlite3.Error, OSError, NewerFormatError."""
    os.close(open_descriptor(path, os.O_RDWR | os.O_CREAT))  # SQLite would let other users read it
    with path.open("rb") as file:
        header = file.read(20)
    # SQLite opens a file with an unknown version in its header read-only, and never writes to it again.
    if header and (header[:16] != _HEADER or not {*header[18:]} <= {1, 2}):
        raise InvalidDatabaseError("file is not a database")
    db = connect(path)
    try:
        _prepare(db)
        if pages_max is not None:
            db.execute(f"PRAGMA max_page_count = {pages_max}")
    except BaseException:
        db.close()
        raise
    return db


def connect(path: Path) -> Database:
    """Open the file without checking or changing its format."""
    db = sqlite3.connect(path, timeout=_BUSY_S, isolation_level=None, check_same_thread=False)
    db.text_factory = bytes  # the tables have no text, and damaged data that looks like text may not decode
    try:
        # No other process opens the file. So SQLite needs no shared memory, which some file systems do not support.
        db.execute("PRAGMA locking_mode = EXCLUSIVE")
        db.execute("PRAGMA cell_size_check = ON")
    except BaseException:
        db.close()
        raise
    return db


def _prepare(db: Database) -> None:
    tables = [sql for (sql,) in db.execute("SELECT sql FROM sqlite_master WHERE type = 'table' ORDER BY rowid")]
    (version,) = db.execute("PRAGMA user_version").fetchone()
    (application,) = db.execute("PRAGMA application_id").fetchone()
    fresh = not tables and not version
    if application == _APPLICATION and SCHEMA < version <= _SCHEMA_MAX:
        raise NewerFormatError(f"format {version}")
    ours = application == _APPLICATION and version == SCHEMA and tables == [each.encode() for each in _TABLES]
    if not (fresh or ours):
        raise InvalidDatabaseError("file is not a job journal")
    db.execute("PRAGMA auto_vacuum = INCREMENTAL")
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA synchronous = NORMAL")
    db.execute("PRAGMA temp_store = MEMORY")
    db.execute("PRAGMA temp.auto_vacuum = FULL")  # so that it gives the memory back
    db.execute(f"PRAGMA journal_size_limit = {_WAL_BYTES}")
    if fresh:
        db.execute("BEGIN IMMEDIATE")
        for table in _TABLES:
            db.execute(table)
        db.execute(f"PRAGMA application_id = {_APPLICATION}")
        db.execute(f"PRAGMA user_version = {SCHEMA}")
        db.execute("COMMIT")


def shrink(db: Database) -> None:
    """Return free pages to the disk, at most `_SHRINK_PAGES` at a time, so that it is quick."""
    db.executescript(f"PRAGMA incremental_vacuum({_SHRINK_PAGES})")  # `execute` would free one page only


def is_corruption(error: sqlite3.Error) -> bool:
    """True if the error means a damaged file, not a full or failing disk."""
    code: int | None = getattr(error, "sqlite_errorcode", None)
    if code is None:  # raised by Python's own module, on values that it could not convert
        return not isinstance(error, sqlite3.ProgrammingError | sqlite3.InterfaceError)
    return code & 0xFF in _DAMAGED
