"""Small histories for tests: logs of the leaders a, b, c…, written as strings with a word for each record."""

from collections.abc import Iterable, Mapping

from meshwit.model.ids import PeerId, peer_id
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import LogId, Versions
from meshwit.peer.protocol.tasks import Span
from meshwit.peer.replication.records import (
    AnswerRecord,
    Body,
    DecisionRecord,
    EndRecord,
    IntentRecord,
    ResultsRecord,
    SleepRecord,
    StartRecord,
    StepEndRecord,
)
from meshwit.peer.replication.valid_records import History

Bodies = Mapping[LogId, list[Body]]


def peer(name: str) -> PeerId:
    """The id of a peer by its name."""
    return peer_id(name.encode().ljust(32))


def log(text: str) -> LogId:
    """`b2` is the log that b writes in epoch 2."""
    return int(text[1:]), peer(text[0])


def began(*basis: str, rank: int = 0) -> StartRecord:
    """`began("a1:4")`: with four records of that log."""
    pairs = [each.split(":") for each in basis]
    return StartRecord([(*log(name), int(count)) for name, count in pairs], rank)


def bodies(records: str) -> list[Body]:
    """One record a word: its kind, and its `since`, as in `A0 R1 C1 I2 S2 D O`."""
    return [body(word[0], int(word[1:] or 0), number) for number, word in enumerate(records.split())]


def body(kind: str, since: int, number: int = 0) -> Body:
    """A record by the letter of its kind: A answer, R results, C end of a step, I intent, S sleep, D decision, O
    end."""
    path = (number,)
    match kind:
        case "A":
            return AnswerRecord(path, since)
        case "R":
            return ResultsRecord(path, since, [])
        case "C":
            return StepEndRecord(path, since)
        case "I":
            return IntentRecord(path, since, Span(0, 1), "somewhere")
        case "S":
            return SleepRecord(path, since, 1.0)
        case "D":
            return DecisionRecord(path, Span(0, 1), True)
    return EndRecord(JobState.COMPLETED, 1.0)


def logs(**records_by_log: tuple[StartRecord, str]) -> Bodies:
    """`logs(a1=(began(), "A0 A1"))`."""
    return {log(name): [begin, *bodies(records)] for name, (begin, records) in records_by_log.items()}


def history(of: Bodies, upto: Versions | None = None) -> History:
    """History of all records, or of the first `upto` of each log."""
    made = History()
    for name, recorded in of.items():
        for number, record in enumerate(recorded[: len(recorded) if upto is None else upto.get(name, 0)]):
            made.add(name, number, record)
    return made


def named(pairs: Iterable[tuple[LogId, int]]) -> list[str]:
    """Logs with their counts as text: `["a1:4"]`."""
    names = {peer(letter): letter for letter in "abcdefgh"}
    return [f"{names[leader]}{epoch}:{number}" for (epoch, leader), number in pairs]
