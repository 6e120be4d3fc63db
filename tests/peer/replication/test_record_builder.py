"""Log writer: few records hold many results, messages carry them unchanged, and workers hear which are durable."""

import numpy as np
import pytest

from meshwit.codec import Codec
from meshwit.lang.control import Failure
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import (
    RecordAnswer,
    RecordConclusion,
    RecordIntent,
    RecordResults,
    RecordSleep,
    WorkerReport,
)
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.protocol.tasks import TaskResults, span
from meshwit.peer.replication.record_batches import append_messages, records_of, sizes_of
from meshwit.peer.replication.record_builder import CHUNK_BYTES_MAX, DurableReports, RecordBuilder
from meshwit.peer.replication.records import (
    AnswerRecord,
    IntentRecord,
    LogRecord,
    Part,
    ResultsRecord,
    SleepRecord,
    StartRecord,
    StepEndRecord,
)
from meshwit.peer.replication.settings import APPEND_BYTES_MAX

A = PeerId("a")
LOG = (1, A)


def writer() -> RecordBuilder:
    return RecordBuilder(LOG, Codec())


def report(numbers: list[int], values: list[object], number: int = 0, step: int = 7) -> WorkerReport:
    header, buffers = Codec().encode(values)
    return WorkerReport(A, TaskResults(step, span(numbers), header, b"", number=number), buffers)


def values_of(record: LogRecord) -> list[object]:
    assert isinstance(record.body, ResultsRecord)
    found: list[object] = []
    place = 0
    for part in record.body.parts:
        count = len(part.content.sizes)
        found += Codec().decode(part.content.header, record.buffers[place : place + count])
        place += count
    return found


def test_close_results_share_record():
    log = writer()
    for number in range(100):
        log.record(RecordResults((3,), 0, 7, A, [number], [number * 2]), report([number], [number * 2], number + 1))
    (record,) = log.close()
    assert values_of(record) == [number * 2 for number in range(100)]
    assert log.durable(1) == ([(7, A, number + 1) for number in range(100)], [])


def test_outcome_of_rejected_values_is_recorded():
    """Its disk had no room for their blobs, say: who leads next must not find values that nobody has."""
    log = writer()
    reported = report([0, 1], [5, 6], 1)
    log.record(
        RecordResults((3,), 0, 7, A, [0, 1], [None, None]),
        WorkerReport(reported.peer, reported.done, reported.buffers, unfit=True),
    )
    (record,) = log.close()
    assert values_of(record) == [None, None]
    assert log.durable(1)[0] == [(7, A, 1)], "the peer that made them is told all the same"


def test_fully_accepted_report_is_not_reencoded():
    log = writer()
    array = np.arange(100_000.0)
    reported = report([0], [array])
    log.record(RecordResults((3,), 0, 7, A, [0], [array]), reported)
    (record,) = log.close()
    assert record.buffers[0] is reported.buffers[0]


def test_partial_report_records_accepted_part():
    log = writer()
    log.record(RecordResults((3,), 0, 7, A, [1, 3], ["b", "d"]), report([1, 2, 3], ["b", "c", "d"], 1))
    (record,) = log.close()
    assert values_of(record) == ["b", "d"]
    assert isinstance(record.body, ResultsRecord)
    assert [list(part.items.numbers) for part in record.body.parts] == [[1, 3]]


def test_interleaved_results_are_kept_apart():
    log = writer()
    reported = report([0, 1], ["a", "b"], 1)
    log.record(RecordResults((3,), 0, 7, A, [0, 1], ["a", "b"]), reported)
    log.record(RecordResults((4,), 0, 8, PeerId(""), [5, 6], ["x", "y"]), reported)
    first, second = log.close()
    assert (values_of(first), values_of(second)) == (["a", "b"], ["x", "y"])


def test_large_chunk_closes_and_step_end_follows_results():
    log = writer()
    big = np.zeros(CHUNK_BYTES_MAX, np.uint8)
    for number in range(3):
        log.record(RecordResults((3,), 0, 7, A, [number], [big]), None)
    log.record(RecordConclusion((3,), 0), None)
    log.record(RecordAnswer((4,), 1, Answer("x")), None)
    log.record(RecordAnswer((5,), 2, Answer(failure=Failure("no"))), None)
    log.record(RecordSleep((6,), 3, 12.5), None)
    bodies = [record.body for record in log.close()]
    assert [type(body) for body in bodies] == [
        ResultsRecord,
        ResultsRecord,
        ResultsRecord,
        StepEndRecord,
        AnswerRecord,
        AnswerRecord,
        SleepRecord,
    ]
    assert log.count == 7


def test_intents_are_reported_when_durable():
    log = writer()
    log.add(StartRecord())
    log.close()
    intent = RecordIntent((3,), 0, 7, A, [4])
    log.record(intent)
    (record,) = log.close()
    assert record.body == IntentRecord((3,), 0, span([4]), A)
    assert log.durable(1) == ([], [])
    assert log.durable(2) == ([], [intent])
    assert log.durable(2) == ([], [])


def test_unrecordable_value_becomes_failure():
    log = writer()
    log.record(RecordAnswer((4,), 0, Answer(object())), None)
    (record,) = log.close()
    assert isinstance(record.body, AnswerRecord) and record.body.failure is not None


def test_records_are_split_across_messages():
    log = writer()
    arrays = [np.full(APPEND_BYTES_MAX // 3, number, np.uint8) for number in range(7)]
    for number, array in enumerate(arrays):
        log.record(RecordAnswer((number,), number, Answer([number, array])), None)
    records = log.close()
    messages = list(append_messages("job", LOG, 5, records))
    assert len(messages) == 4
    came: list[LogRecord] = []
    for message, buffers in messages:
        assert message.first == 5 + len(came)
        came += records_of(message, [bytes(each) for each in buffers])
    assert [each.body for each in came] == [each.body for each in records]
    assert [bytes(each.buffers[0]) for each in came] == [array.tobytes() for array in arrays]


@pytest.mark.parametrize("buffers", [[], [b"short"], [b"x" * 80, b"more"]])
def test_mismatched_buffers_are_refused(buffers):
    log = writer()
    log.record(RecordAnswer((0,), 0, Answer(np.zeros(10000))), None)
    ((message, _),) = append_messages("job", LOG, 0, log.close())
    with pytest.raises(ValueError, match="buffers"):
        records_of(message, buffers)


def test_size_includes_all_parts():
    log = writer()
    log.record(RecordResults((3,), 0, 7, A, [0], [np.zeros(20000)]), None)
    log.record(RecordResults((3,), 0, 7, A, [1, 2], [np.zeros(10000), np.zeros(30000)]), None)
    (record,) = log.close()
    assert sizes_of(record.body) == [160000, 80000, 240000]
    assert isinstance(record.body, ResultsRecord) and all(isinstance(part, Part) for part in record.body.parts)


def test_recent_records_are_in_memory():
    log = writer()
    log.add(StartRecord())
    log.close()
    log.record(RecordSleep((6,), 0, 1.0), None)
    log.close()
    assert [record.body for record in log.recent_records(0, 9) or []] == [StartRecord(), SleepRecord((6,), 0, 1.0)]


def test_only_durable_prefix_is_acknowledged():
    reports = DurableReports()
    assert reports.add(7, A, 2) == 0
    assert reports.add(7, A, 3) == 0
    assert reports.add(7, A, 1) == 3
    assert reports.add(7, A, 1) == 0
    assert reports.add(7, A, 4) == 4
    assert reports.add(8, A, 1) == 1
