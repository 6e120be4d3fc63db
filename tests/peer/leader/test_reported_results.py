"""Reports of results: what a worker sends is read, and items of an unreadable report count as failed."""

import array

import pytest

from meshwit.codec import Codec
from meshwit.outcome import TaskFault
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.leader.value_effects import read_results
from meshwit.peer.protocol.tasks import TaskResults, span

CODEC = Codec([])


def report(values: list[object], **more: object) -> TaskResults:
    """A report of items 5, 6, ..., each of which took a second."""
    numbers = range(5, 5 + len(values))
    seconds = array.array("f", [1.0] * len(values)).tobytes()
    fields = {"items": span(numbers), "header": bytes(CODEC.encode(values)[0]), "seconds": seconds, "worker": 3}
    return TaskResults(1, **(fields | more))  # type: ignore[arg-type]


def test_values_and_durations_keep_item_order():
    read = read_results(report(["a", "b"]), [], CODEC, {})
    assert (list(read.numbers), list(read.values), list(read.seconds)) == ([5, 6], ["a", "b"], [1.0, 1.0])
    assert not read.faults and not read.unfit


@pytest.mark.parametrize(("kind", "message"), [("ValueError", "no"), ("KeyError", "KeyError: no")])
def test_failure_includes_informative_exception(kind, message):
    failures = {6: TaskFailure("raised", kind, "no")}
    read = read_results(report(["a", None], failures=failures, outputs={6: "printed"}), [], CODEC, {})
    assert {item: (fault.message, fault.output, fault.worker) for item, fault in read.faults.items()} == {
        6: (message, "printed", 3)
    }


@pytest.mark.parametrize("wrong", [{"header": b"\xc1"}, {"seconds": b"123"}, {"items": span(range(9))}])
def test_attack_unreadable_report_fails_its_items(wrong):
    read = read_results(report(["a", "b"], **wrong), [], CODEC, {})
    assert read.unfit and set(read.faults) == set(read.numbers)
    assert len(read.values) == len(read.seconds) == len(read.numbers)


def test_results_whose_files_are_missing_have_failed():
    fault = TaskFault("unencodable", "its files are gone")
    read = read_results(report(["a", "b"]), [], CODEC, {5: fault, 6: fault})
    assert read.unfit and read.faults == {5: fault, 6: fault}
