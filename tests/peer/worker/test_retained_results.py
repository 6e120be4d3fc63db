"""Retained results: kept until they are durable or their job is over, and never beyond the limit."""

import array

from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.protocol.tasks import TaskResults, span
from meshwit.peer.worker.retained_results import RetainedResults, detach_buffer

STEP, OTHER = ("job", (1, 2)), ("job", (3,))


def done(*items: int, header: bytes = b"values", failed: bool = False) -> TaskResults:
    failures = {items[0]: TaskFailure("raised", "ValueError", "no")} if failed else {}
    return TaskResults(0, span(items), header, b"", failures=failures)


def items_of(kept: RetainedResults, job: str = "job") -> list[list[int]]:
    return [list(each.done.items.numbers) for each in kept.of(job)]


def test_results_are_kept_by_step_in_their_order():
    kept = RetainedResults()
    kept.add(STEP, (1, 1), done(0), [])
    kept.add(OTHER, (2, 1), done(7), [])
    kept.add(STEP, (1, 2), done(1, 2), [])
    kept.add(("another", ()), (3, 1), done(9), [])
    assert items_of(kept) == [[0], [1, 2], [7]]
    assert [list(each.done.items.numbers) for each in kept.since(STEP, 1)] == [[1, 2]]
    kept.check()


def test_durable_results_are_dropped_and_later_ones_retained():
    kept = RetainedResults()
    for number in (1, 2, 3):
        kept.add(STEP, (5, number), done(number), [])
    kept.durable(STEP, (5, 2))
    assert items_of(kept) == [[3]]
    kept.durable(STEP, (5, 99))
    assert items_of(kept) == []
    kept.add(STEP, (5, 4), done(4), [])
    assert items_of(kept) == [[4]], "what was durable beyond what had been sent says nothing of what comes"


def test_only_later_opening_settles_earlier():
    kept = RetainedResults()
    kept.add(STEP, (5, 7), done(0), [])
    kept.add(STEP, (8, 1), done(1), [])
    kept.durable(STEP, (4, 2**62))
    assert items_of(kept) == [[0], [1]]
    kept.durable(STEP, (8, 1))
    assert items_of(kept) == []


def test_durable_results_of_unknown_steps_change_nothing():
    kept = RetainedResults()
    kept.add(STEP, (1, 1), done(0), [])
    kept.durable(("job", (9,)), (1, 9))
    kept.durable(("nobody's", ()), (1, 9))
    kept.forget("nobody's")
    kept.forget_step(("nobody's", ()))
    assert items_of(kept) == [[0]]


def test_finished_job_leaves_nothing():
    kept = RetainedResults()
    kept.add(STEP, (1, 1), done(0), [b"x" * 1000])
    kept.add(OTHER, (2, 1), done(1), [])
    kept.forget("job")
    assert items_of(kept) == []
    assert kept.bytes == 0
    kept.check()


def test_a_result_with_failures_is_not_kept():
    kept = RetainedResults()
    kept.add(STEP, (1, 1), done(0, 1, failed=True), [])
    assert items_of(kept) == []


def test_the_oldest_goes_first():
    kept = RetainedResults(bytes_max=100_000)
    for number in range(10):
        kept.add((f"job {number % 2}", (number,)), (number, 1), done(number), [b"x" * 30_000])
        kept.check()
    assert items_of(kept, "job 0") == [[8]]
    assert items_of(kept, "job 1") == [[7], [9]]


def test_a_result_beyond_the_limit_does_not_displace_others():
    kept = RetainedResults(bytes_max=100_000)
    kept.add(STEP, (1, 1), done(0), [])
    kept.add(STEP, (1, 2), done(1, header=b"x" * 200_000), [])
    kept.add(STEP, (1, 3), done(2), [b"x" * 200_000])
    assert items_of(kept) == [[0]]


def test_small_results_and_long_names_count_too():
    """Otherwise a peer could fill the memory with long names without reaching the limit."""
    kept = RetainedResults(bytes_max=100_000)
    for number in range(500):
        kept.add(("j" * 200, tuple(range(500))), (1, number), done(number), [])
    assert 0 < len(kept.of("j" * 200)) < 10


def test_only_borrowed_memory_is_copied():
    """Shared memory is scarce, so a retained result must not occupy it."""
    whole = b"x" * 100
    view = memoryview(whole)[10:20]
    assert detach_buffer(whole) is whole
    assert detach_buffer(view) is view
    shared = array.array("d", [1.0, 2.0])
    copied = detach_buffer(memoryview(shared).cast("B"))
    shared[0] = 5.0
    assert array.array("d", copied).tolist() == [1.0, 2.0]


@settings(max_examples=100, deadline=None)
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("add"), st.integers(0, 3), st.integers(0, 40_000)),
            st.tuples(st.just("durable"), st.integers(0, 3), st.integers(0, 20)),
            st.tuples(st.just("forget"), st.integers(0, 1), st.just(0)),
            st.tuples(st.just("step"), st.integers(0, 3), st.just(0)),
        ),
        max_size=40,
    )
)
def test_the_invariants_hold_under_random_calls(happened):
    kept = RetainedResults(bytes_max=100_000)
    for number, (what, which, much) in enumerate(happened):
        key = (f"job {which % 2}", (which,))
        match what:
            case "add":
                kept.add(key, (1, number), done(number), [bytes(much)])
            case "durable":
                kept.durable(key, (1, much))
                assert all(each.mark > (1, much) for each in kept.since(key, -1))
            case "forget":
                kept.forget(f"job {which}")
                assert kept.of(f"job {which}") == []
            case "step":
                kept.forget_step(key)
        kept.check()
