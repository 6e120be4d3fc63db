"""Parse and validate the task results that a worker reports. Core."""

from __future__ import annotations

import array
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.joined_output import split_streams
from meshwit.lang.fault_messages import exception_message
from meshwit.lang.value_sizes import NO_SIZE, ValueSize, size_of
from meshwit.outcome import TaskFault
from meshwit.peer.protocol.tasks import TaskResults


class ReportedResults(msgspec.Struct, frozen=True):
    """Outcomes of items: a value (None if it failed) and a duration for each number.

    Attributes:
        faults: by item number.
        unfit: the report could not be read, and its items count as failed.
        size: of the values, if they were `measured`.
    """

    numbers: Sequence[int]
    values: Sequence[Any]
    seconds: Sequence[float]
    faults: dict[int, TaskFault]
    unfit: bool
    size: ValueSize = NO_SIZE


def read_results(
    report: TaskResults,
    buffers: Sequence[Buffer],
    codec: Codec,
    faults: Mapping[int, TaskFault],
    *,
    measured: bool = False,
) -> ReportedResults:
    """Parse a report with validated item numbers; `faults` overrides its errors, for results that are unusable here."""
    numbers = report.items.numbers
    seconds = array.array("f")
    try:
        seconds.frombytes(report.seconds)
        values = codec.decode(report.header, buffers) if report.header else [None] * len(numbers)
        if len(values) != len(numbers) or len(seconds) != len(numbers):
            raise CodecError(f"{len(values)} values of {len(numbers)} items")
    except (CodecError, ValueError, TypeError) as reason:
        unreadable = TaskFault("unencodable", str(reason), worker=report.worker)
        none = array.array("f", bytes(4 * len(numbers)))
        return ReportedResults(numbers, [None] * len(numbers), none, dict.fromkeys(numbers, unreadable), True)
    found = dict(faults) or {number: _fault_of(report, number) for number in report.failures}
    return ReportedResults(numbers, values, seconds, found, bool(faults), size_of([values]) if measured else NO_SIZE)


def _fault_of(report: TaskResults, number: int) -> TaskFault:
    failure = report.failures[number]
    message = exception_message(failure.type, failure.message)
    output = "".join(split_streams(report.outputs.get(number, "")))[-2000:]
    return TaskFault(
        failure.kind,
        message,
        failure.traceback,
        output,
        report.worker,
        pickled=failure.pickled,
        span=failure.span,
        called_in=failure.called_in,
    )
