"""Write job database rows with checksums, and verify them on read. Adapter.

A row's checksum covers its data and key. For a record it also covers the checksum of the buffers, which are stored
in chunks because SQLite limits values to a gigabyte. A job's specification, with its arguments as buffers, is the
only record of the `SUBMITTED` log. Functions raise sqlite3.Error; `job_database.is_corruption` reports whether the
file is corrupt.
"""

import contextlib
import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from meshwit.codec import COPIED_BYTES_MAX, Buffer, ViewedBytes
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import LogId, Versions
from meshwit.peer.replication.records import EndRecord, LogRecord, decode_body, decode_spec
from meshwit.peer.replication.store.job_database import Database, InvalidDatabaseError
from meshwit.peer.replication.valid_records import History

SUBMITTED: Final[LogId] = (-1, PeerId(""))
"""Log that holds a job's specification."""
NUMBER_MAX: Final = 2**63 - 1
_PIECE_BYTES: Final = 32 * 1024
"""SQLite reads a whole row to compare its key, so larger pieces slow every later write. Smaller ones add rows."""
_CHECK_BYTES: Final = 16
_OF_LOG: Final = "job = ? AND epoch = ? AND leader = ?"
_STAGED: Final = "CREATE TEMP TABLE IF NOT EXISTS staged (entry BLOB)"

Found = tuple[Buffer, tuple[Buffer, ...]]
"""Body of a record, and its buffers."""


class RecordRow(msgspec.Struct, frozen=True, array_like=True):
    """A record as stored in a row: its body, the lengths of its buffers, and one checksum of all buffers."""

    body: ViewedBytes
    sizes: list[int]
    check: bytes


class JobEndRow(msgspec.Struct, frozen=True, array_like=True):
    """Body of a job's `EndRecord`, and the log that has it."""

    epoch: int
    leader: PeerId
    body: bytes

    @property
    def log(self) -> LogId:
        """Log of the `EndRecord`."""
        return self.epoch, self.leader


class JobRow(msgspec.Struct, frozen=True):
    """A job's own row."""

    id: str
    roots: tuple[str, ...]
    end: EndRecord | None
    bytes: int


_encode: Final = msgspec.msgpack.encode
_entry_decoder: Final = msgspec.msgpack.Decoder(RecordRow)
_end_decoder: Final = msgspec.msgpack.Decoder(JobEndRow)
_roots_decoder: Final = msgspec.msgpack.Decoder(tuple[str, ...])


# --- jobs ------------------------------------------------------------------------------------------------------------


def has_job(db: Database, job: str) -> bool:
    """True if the job has a row."""
    return db.execute("SELECT 1 FROM jobs WHERE id = ?", (job.encode(),)).fetchone() is not None


def insert_job(db: Database, job: str, roots: Sequence[str]) -> None:
    """Insert the row of a job."""
    sealed = _add_checksum(_encode(list(roots)), job, "roots")
    db.execute("INSERT INTO jobs VALUES (?, ?, NULL, 0)", (job.encode(), sealed))


def job_ids(db: Database) -> Iterator[str]:
    """Ids of all jobs that have a row; unreadable ids are left out."""
    for (job,) in db.execute("SELECT id FROM jobs"):
        name = _text(job)
        if name is not None:
            yield name


def job_row(db: Database, job: str) -> JobRow | None:
    """A job's own row; None if it is missing or damaged. A damaged end reads as None: the log has it too."""
    row = db.execute("SELECT roots, bytes FROM jobs WHERE id = ?", (job.encode(),)).fetchone()
    data = _verify_checksum(row[0], job, "roots") if row is not None else None
    if data is None:
        return None
    size = row[1] if isinstance(row[1], int) else 0
    end_row = job_end(db, job)
    end = None if end_row is None else decode_body(end_row.body)
    return JobRow(job, _roots_decoder.decode(data), end if isinstance(end, EndRecord) else None, size)


def job_end(db: Database, job: str) -> JobEndRow | None:
    """End of a job as its row has it; None if there is none, or it is damaged."""
    row = db.execute("SELECT ended FROM jobs WHERE id = ?", (job.encode(),)).fetchone()
    data = _verify_checksum(row[0], job, "ended") if row is not None else None
    return None if data is None else _end_decoder.decode(data)


def set_job_end(db: Database, job: str, log: LogId, body: bytes) -> None:
    """Store the end of a job, unless its row has one from a higher log."""
    stored = job_end(db, job)
    if stored is None or stored.log <= log:
        sealed = _add_checksum(_encode(JobEndRow(*log, body)), job, "ended")
        db.execute("UPDATE jobs SET ended = ? WHERE id = ?", (sealed, job.encode()))


def add_size(db: Database, job: str, size: int) -> None:
    """Add `size` to the bytes that a job takes."""
    db.execute("UPDATE jobs SET bytes = max(0, bytes + ?) WHERE id = ?", (size, job.encode()))


def delete(db: Database, job: str) -> None:
    """Delete all rows of a job."""
    for table, column in (("pieces", "job"), ("entries", "job"), ("jobs", "id")):
        db.execute(f"DELETE FROM {table} WHERE {column} = ?", (job.encode(),))


# --- records ---------------------------------------------------------------------------------------------------------


def insert(db: Database, job: str, log: LogId, number: int, body: bytes, buffers: Sequence[Buffer]) -> int:
    """Write a record; returns the bytes that it takes."""
    key = (*_key(job, log), number)
    db.execute(f"DELETE FROM pieces WHERE {_OF_LOG} AND number = ?", key)  # left by a record that was lost
    digest = hashlib.blake2b(digest_size=_CHECK_BYTES)
    for place, piece in enumerate(_pieces(buffers)):
        digest.update(piece)
        db.execute("INSERT INTO pieces VALUES (?, ?, ?, ?, ?, ?)", (*key, place, piece))
    sizes = [memoryview(buffer).nbytes for buffer in buffers]
    sealed = _add_checksum(_encode(RecordRow(body, sizes, digest.digest())), *key)
    if len(sealed) <= COPIED_BYTES_MAX:
        db.execute("INSERT INTO entries VALUES (?, ?, ?, ?, ?)", (*key, sealed))
    else:
        _insert_large(db, key, sealed)
    return len(sealed) + sum(sizes)


def _insert_large(db: Database, key: tuple[bytes, int, bytes, int], entry: bytes) -> None:
    """Insert a large entry as a blob: Python holds the GIL to bind a parameter, but not to write a blob. Blobs need
    row ids, so the entry goes through an in-memory table."""
    db.execute(_STAGED)
    db.execute("REPLACE INTO staged (rowid, entry) VALUES (1, zeroblob(?))", (len(entry),))
    with db.blobopen("staged", "entry", 1, name="temp") as blob:
        blob.write(entry)
    db.execute("INSERT INTO entries SELECT ?, ?, ?, ?, entry FROM staged", key)
    db.execute("DELETE FROM staged")


def _read_large(db: Database, key: tuple[bytes, int, bytes, int]) -> bytes | None:
    """The inverse of `_insert_large`; None if the entry is corrupt."""
    db.execute(_STAGED)
    found = f"SELECT 1, entry FROM entries WHERE {_OF_LOG} AND number = ? AND typeof(entry) = 'blob'"
    if not db.execute(f"REPLACE INTO staged (rowid, entry) {found}", key).rowcount:
        return None
    with db.blobopen("staged", "entry", 1, name="temp") as blob:
        entry = blob.read()
    db.execute("DELETE FROM staged")
    return entry


def truncate_log(db: Database, job: str, log: LogId, number: int) -> None:
    """Delete the records of a log from `number` on, and the end in the job's row if it came from this log."""
    key = (*_key(job, log), number)
    size = 0
    for table, column in (("entries", "entry"), ("pieces", "data")):
        of = f"FROM {table} WHERE {_OF_LOG} AND number >= ?"
        size += int(db.execute(f"SELECT total(length({column})) {of}", key).fetchone()[0])
        db.execute(f"DELETE {of}", key)
    if count(db, job, log) > number:
        raise InvalidDatabaseError("rows are in a wrong order")
    add_size(db, job, -size)
    stored = job_end(db, job)
    if stored is not None and stored.log == log:
        db.execute("UPDATE jobs SET ended = NULL WHERE id = ?", (job.encode(),))


def count(db: Database, job: str, log: LogId) -> int:
    """Count of records of a log, damaged ones included."""
    (last,) = db.execute(f"SELECT max(number) FROM entries WHERE {_OF_LOG}", _key(job, log)).fetchone()
    return last + 1 if isinstance(last, int) else 0


def next_number(db: Database, job: str, log: LogId, first: int, stop: int) -> int:
    """First number from `first` to `stop` that has no record. Raises ValueError if the log ends before `first`."""
    stored = count(db, job, log)
    if first != stored:
        # A damaged index can have the highest number and lack others: the rows must be there one by one too.
        begin = first if first < stored else 0
        readable = [number for number, entry in _entries(db, job, log, begin, stop) if entry is not None]
        if len(readable) != min(stored, stop) - begin:
            raise InvalidDatabaseError("rows are in a wrong order")
    if first > stored:
        raise ValueError(f"record {first} does not continue a log of {stored}")
    return min(stored, stop)


def logs(db: Database, job: str) -> Iterator[LogId]:
    """Logs of a job, in their order. Each has a query of its own that skips the records of the log before."""
    sql = "SELECT epoch, leader FROM entries WHERE job = ? AND (epoch, leader) > (?, ?) ORDER BY epoch, leader LIMIT 1"
    epoch, leader = SUBMITTED[0], SUBMITTED[1].encode()
    while (row := db.execute(sql, (job.encode(), epoch, leader)).fetchone()) is not None:
        name = _text(row[1])
        if not isinstance(row[0], int) or name is None or row <= (epoch, leader):
            return
        epoch, leader = row
        yield epoch, PeerId(name)


def versions(db: Database, job: str) -> Versions:
    """Count of records of each log, damaged ones included."""
    return {log: count(db, job, log) for log in logs(db, job)}


def history(db: Database, job: str) -> tuple[History, list[tuple[LogId, int]]]:
    """History of a job, and the number of the first damaged record of each log that has one. Buffers are not read."""
    found = History()
    damaged = []
    for log in logs(db, job):
        for number, entry in _entries(db, job, log, 0, NUMBER_MAX):
            try:
                found.add(log, number, decode_body(b"" if entry is None else entry.body))
            except ValueError:
                damaged.append((log, number))
                break
    return found, damaged


def blobs(db: Database, job: str) -> set[str]:
    """Hashes of the blobs that a job's records refer to."""
    found: set[str] = set()
    for log in logs(db, job):
        for _, entry in _entries(db, job, log, 0, NUMBER_MAX):
            with contextlib.suppress(ValueError):
                found.update(name for name, _ in LogRecord(decode_body(b"" if entry is None else entry.body)).blobs)
    return found


def read(
    db: Database, job: str, log: LogId, first: int, stop: int, bytes_max: int, is_whole: Callable[[Buffer], object]
) -> tuple[list[Found], int | None]:
    """Records from `first` to before `stop`, up to `bytes_max` but at least one; and the number of the next one if it
    is damaged. `is_whole` raises ValueError for a body that cannot be decoded."""
    found: list[Found] = []
    size = 0
    for number, entry in _entries(db, job, log, first, stop):
        if entry is None:
            return found, number
        size += len(entry.body) + sum(entry.sizes)
        if found and size > bytes_max:
            break
        buffers = _buffers(db, (*_key(job, log), number), entry)
        try:
            is_whole(entry.body)
        except ValueError:
            buffers = None
        if buffers is None:
            return found, number
        found.append((entry.body, buffers))
    return found, None


def read_job(db: Database, job: str) -> tuple[Found | None, bool]:
    """A job's specification with its arguments; and True if they are damaged."""
    found, damaged = read(db, job, SUBMITTED, 0, 1, 0, decode_spec)
    return (found[0] if found else None), damaged is not None


def read_spec(db: Database, job: str) -> Buffer | None:
    """A job's specification without its arguments; None if it is missing or damaged."""
    for _, entry in _entries(db, job, SUBMITTED, 0, 1):
        return None if entry is None else entry.body
    return None


def _entries(db: Database, job: str, log: LogId, first: int, stop: int) -> Iterator[tuple[int, RecordRow | None]]:
    """Records as their rows have them. The first missing or damaged one is None and ends the iteration."""
    key = _key(job, log)
    rows = db.execute(
        "SELECT number, CASE WHEN length(entry) > ? THEN 0 ELSE entry END FROM entries"
        f" WHERE {_OF_LOG} AND number >= ? AND number < ? ORDER BY number",
        (COPIED_BYTES_MAX, *key, first, stop),
    )
    for expected, (number, short) in enumerate(rows, first):
        sealed = _read_large(db, (*key, expected)) if short == 0 else short
        data = _verify_checksum(sealed, *key, expected) if number == expected else None
        yield expected, None if data is None else _entry_decoder.decode(data)
        if data is None:
            return


def _buffers(db: Database, key: tuple[bytes, int, bytes, int], entry: RecordRow) -> tuple[Buffer, ...] | None:
    """Buffers of a record; None if they are damaged."""
    whole = bytearray()
    digest = hashlib.blake2b(digest_size=_CHECK_BYTES)
    rows = db.execute(f"SELECT data FROM pieces WHERE {_OF_LOG} AND number = ? ORDER BY place", key)
    for (piece,) in rows:
        if not isinstance(piece, bytes):
            return None
        digest.update(piece)
        whole += piece
    if digest.digest() != entry.check or len(whole) != sum(entry.sizes):
        return None
    view = memoryview(whole).toreadonly()
    buffers = []
    for size in entry.sizes:
        buffers.append(view[:size])
        view = view[size:]
    return tuple(buffers)


def _pieces(buffers: Sequence[Buffer]) -> Iterator[Buffer]:
    """Bytes of all buffers in pieces of `_PIECE_BYTES`; the last one may be shorter."""
    pending: list[memoryview] = []
    room = _PIECE_BYTES
    for buffer in buffers:
        view = memoryview(buffer).cast("B")
        while view.nbytes:
            pending.append(view[:room])
            view = view[room:]
            room -= pending[-1].nbytes
            if not room:
                yield _join(pending)
                pending, room = [], _PIECE_BYTES
    if pending:
        yield _join(pending)


def _join(views: list[memoryview]) -> Buffer:
    return views[0] if len(views) == 1 else b"".join(views)


# --- checksums -------------------------------------------------------------------------------------------------------


def _key(job: str, log: LogId) -> tuple[bytes, int, bytes]:
    return job.encode(), log[0], log[1].encode()


def _text(raw: object) -> str | None:
    try:
        return raw.decode() if isinstance(raw, bytes) else None
    except UnicodeDecodeError:
        return None


def _add_checksum(data: bytes, *place: object) -> bytes:
    """Data with a checksum in front, which covers the data and its key."""
    return b"".join([_check([data], place), data])  # `+` would hold the GIL while copying


def _verify_checksum(sealed: object, *place: object) -> memoryview | None:
    """Data of a sealed value; None if the checksum is wrong."""
    if not isinstance(sealed, bytes):
        return None
    data = memoryview(sealed)[_CHECK_BYTES:]
    return data if sealed[:_CHECK_BYTES] == _check([data], place) else None


def _check(pieces: Sequence[Buffer], place: object) -> bytes:
    digest = hashlib.blake2b(_encode(place), digest_size=_CHECK_BYTES)
    for piece in pieces:
        digest.update(piece)
    return digest.digest()
