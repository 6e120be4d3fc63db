"""Batches of records in messages between peers: many small records in one, with their buffers beside it. Core."""

from collections.abc import Iterator, Sequence

import msgspec

from meshwit.codec import Buffer
from meshwit.peer.protocol.replication import RECORDS_MAX, AppendRecords, Electorate, LogId
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    ElectorateRecord,
    EndRecord,
    LogRecord,
    PauseRecord,
    ResultsRecord,
    decode_body,
    encode_body,
)
from meshwit.peer.replication.settings import APPEND_BYTES_MAX

_decoder = msgspec.msgpack.Decoder(list[memoryview])


def append_messages(
    job: str, log: LogId, first: int, records: Sequence[LogRecord]
) -> Iterator[tuple[AppendRecords, list[Buffer]]]:
    """Messages with the records of one log, numbered from `first` on; and the buffers of each message."""
    bodies: list[bytes] = []
    buffers: list[Buffer] = []
    blobs: dict[tuple[str, int], None] = {}
    size = 0
    for number, record in enumerate(records, start=first):
        body = encode_body(record.body)
        more = len(body) + sum(memoryview(each).nbytes for each in record.buffers)
        if bodies and (size + more > APPEND_BYTES_MAX or len(bodies) >= RECORDS_MAX):
            yield AppendRecords(job, *log, number - len(bodies), msgspec.msgpack.encode(bodies), list(blobs)), buffers
            bodies, buffers, blobs, size = [], [], {}, 0
        bodies.append(body)
        buffers += record.buffers
        blobs.update(dict.fromkeys(record.blobs))
        size += more
    if bodies:
        yield (
            AppendRecords(job, *log, first + len(records) - len(bodies), msgspec.msgpack.encode(bodies), list(blobs)),
            buffers,
        )


def records_of(message: AppendRecords, buffers: Sequence[Buffer]) -> list[LogRecord]:
    """Records in a message. Raises ValueError if they cannot be decoded or do not fit the buffers."""
    try:
        bodies = [decode_body(each) for each in _decoder.decode(message.header)]
    except msgspec.DecodeError as error:
        raise ValueError(f"no list of records: {error}") from None
    found: list[LogRecord] = []
    place = 0
    for body in bodies:
        sizes = sizes_of(body)
        own = buffers[place : place + len(sizes)]
        if [memoryview(each).nbytes for each in own] != sizes:
            raise ValueError("the buffers do not have the lengths that their record names")
        found.append(LogRecord(body, own))
        place += len(sizes)
    if place != len(buffers):
        raise ValueError("there are more buffers than the records name")
    return found


def sizes_of(body: Body) -> list[int]:
    """Lengths of the buffers of a record."""
    match body:
        case AnswerRecord(content=content) if content is not None:
            return content.sizes
        case ResultsRecord(parts=parts):
            return [size for part in parts for size in part.content.sizes]
    return []


def last_electorate(records: Sequence[LogRecord]) -> Electorate | None:
    """The last electorate in these records, if any."""
    return next((each.body.electorate for each in reversed(records) if isinstance(each.body, ElectorateRecord)), None)


def ends_paused(records: Sequence[LogRecord]) -> bool:
    """True if the job was paused in these records, and neither resumed nor ended."""
    last = next((each.body for each in reversed(records) if isinstance(each.body, PauseRecord | EndRecord)), None)
    return last == PauseRecord(True)
