"""Futures as the arguments of later calls."""

import operator
from concurrent.futures import Future, wait

import pytest

import meshwit

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def executor():
    with meshwit.Executor(here=True) as executor:
        yield executor


def test_futures_are_resolved_and_other_arguments_copied(executor):
    gate, offsets = Future(), [10]
    parts = [executor.submit(pow, gate, exp=power) for power in (1, 2)]
    total = executor.submit(lambda a, b, c: sum(a) + sum(b) + c["k"], parts, offsets, c={"k": parts[0]})
    offsets.append(1000)
    gate.set_result(3)
    assert total.result(60) == 3 + 9 + 10 + 3


def test_a_failure_reaches_the_end_of_a_long_chain(executor):
    gate = Future()
    last = executor.submit(operator.truediv, 1, gate)
    for _ in range(1200):
        last = executor.submit(max, last, Future())
    gate.set_result(0)
    assert isinstance(last.exception(60), ZeroDivisionError)


def test_cancellation_reaches_only_later_calls(executor):
    first = executor.submit(abs, gate := Future())
    second = executor.submit(abs, first)
    assert first.cancel()
    assert wait([second], 60).done and second.cancelled() and not gate.done()


def test_waiting_calls_run_after_shutdown():
    executor = meshwit.Executor(here=True)
    last = executor.submit(str, executor.submit(abs, gate := Future()))
    executor.shutdown(wait=False)
    with pytest.raises(RuntimeError, match="shutdown"):
        executor.submit(abs, 1)
    gate.set_result(-1)
    executor.shutdown()
    assert last.result(0) == "1"


def test_shutdown_can_cancel_waiting_calls():
    executor = meshwit.Executor(here=True)
    waiting = executor.submit(abs, Future())
    executor.shutdown(cancel_futures=True)
    assert waiting.cancelled()


def test_map_takes_futures_among_plain_values(executor):
    gate = Future()
    results = executor.map(pow, [gate, 3, executor.submit(abs, -4)], [2, gate, 1])
    gate.set_result(5)
    assert list(results) == [25, 243, 4]


def test_map_takes_a_future_after_many_short_calls(executor):
    rows = [[number] for number in range(3000)] + [[1, executor.submit(abs, -2)]]
    assert list(executor.map(sum, iter(rows))) == [*range(3000), 3]


def test_map_raises_the_error_of_a_future_in_its_place(executor):
    results = executor.map(str, [executor.submit(operator.truediv, 1, divisor) for divisor in (2, 0)])
    assert next(results) == "0.5"
    with pytest.raises(ZeroDivisionError):
        next(results)
