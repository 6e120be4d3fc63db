"""One step: how it takes outcomes, and that each item has exactly one."""

from meshwit.bench.cores import ALL_CORES
from meshwit.files.blob_store import BlobStore
from meshwit.lang import compiled_script as ir
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.steps.retries import LOSSES_MAX
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.sched.effects import Lost
from meshwit.peer.sched.rate_model import RatePrior
from meshwit.requirements.resources import Resources

FAULT = TaskFault("raised", "no")
A, B = PeerId("a"), PeerId("b")


def step(count=10, *, known=None, single=False, **settings) -> StepRun:
    """A step that doubles 0, 1, ..., shared in advance by two peers."""
    one = StepRun(
        1,
        (1, 1),
        ir.Constant(None, "Object"),
        [],
        list(range(count)),
        StepSettings(**{"strategy": "Balanced", **settings}),
        activity="Double",
        span=(0, 1),
        single=single,
        results=known,
    )
    for peer in (A, B):
        one.workers[peer] = 1
        one.scheduler.peer_joined(peer, 1, RatePrior(1.0), 0.0)
    one.scheduler.start(0.0)
    return one


def returned(one: StepRun, numbers, failing=(), peer=A):
    """Report outcomes from a peer; return the new items, those tried again and those that failed for good."""
    values = [None if number in failing else number * 2 for number in numbers]
    result = one.record(peer, numbers, values, [0.01] * len(numbers), dict.fromkeys(failing, FAULT), 1.0)
    one.check()
    return list(result.fresh), result.retried, result.final


def test_a_step_ends_with_its_last_item():
    one = step(4)
    returned(one, [2, 3], peer=B)
    assert not one.ended
    returned(one, range(2))
    assert one.ended
    assert one.values == [0, 2, 4, 6]
    assert one.done_by == {A: 2, B: 2}


def test_all_core_tasks_run_one_per_peer():
    assert step(resources=Resources(ALL_CORES)).slots_of(8) == 1
    assert step(resources=Resources(2)).slots_of(8) == 8


def test_a_step_that_is_released_holds_no_value():
    one = step(4)
    one.captured = ["large"]
    returned(one, range(4))
    one.release()
    assert (one.items, one.values, one.captured, one._took) == ([], [], [], [])
    assert (one.total, one.done) == (4, 4)
    assert one.scheduler.explain(1)


def test_the_first_outcome_of_an_item_counts():
    one = step(4)
    assert returned(one, [2, 3], peer=B) == ([2, 3], [], [])
    assert returned(one, range(4)) == ([0, 1], [], [])
    assert returned(one, [3], failing=[3], peer=B) == ([], [], [])
    assert one.done_by == {A: 2, B: 2}
    assert (one.ended, one.failed) == (True, 0)


def test_unknown_and_duplicate_items_are_ignored():
    one = step(4)
    assert returned(one, [-1, 0, 0, 4, 900]) == ([0], [], [])
    assert returned(one, range(3, 9)) == ([3], [], [])
    assert returned(one, [1, 1], failing=[1]) == ([], [1], [])
    assert returned(one, [1, 1], failing=[1], peer=B) == ([], [], [1])
    assert (one.done, one.failed) == (3, 1)


def test_items_known_before_are_done():
    one = step(5, known={0: 0, 3: 6})
    assert one.done == 2
    assert one.values == [0, None, None, 6]
    assert returned(one, range(5)) == ([1, 2, 4], [], [])


def test_a_step_whose_items_are_all_known_has_ended():
    one = step(2, known={0: 0, 1: 2})
    assert one.ended


def test_final_item_failure_ends_step():
    one = step(4)
    assert returned(one, [0, 1], failing=[1]) == ([0], [1], []), "another peer may be able to"
    assert not one.ended
    assert returned(one, [1], failing=[1], peer=B) == ([], [], [1])
    assert one.ended
    assert one.fault == (1, FAULT)


def test_first_failure_is_reported():
    one = step(4)
    for peer in (B, A):
        returned(one, [2], failing=[2], peer=peer)
    for peer in (A, B):
        returned(one, [0], failing=[0], peer=peer)
    assert one.fault[0] == 2


def test_retries_are_counted_per_item():
    one = step(2, retries=1)
    assert returned(one, [0, 1], failing=[0]) == ([1], [0], [])
    assert (one.done, one.done_by) == (1, {A: 1})
    assert returned(one, [0], failing=[0], peer=B) == ([], [], [0])


def test_at_most_once_items_have_no_retries():
    one = step(2, retries=5, once=True)
    assert returned(one, [0], failing=[0]) == ([], [], [0])


def test_skipped_items_are_done_and_null():
    one = step(3, skip_failed=True)
    returned(one, [0, 1, 2], failing=[0, 2])
    returned(one, [0, 2], failing=[0, 2], peer=B)
    assert one.ended
    assert (one.fault, one.failed, one.values) == (None, 2, [None, 2, None])


def test_one_at_a_time_and_exclusive_use_one_slot_of_a_peer():
    assert step(one_at_a_time=True).slots_of(8) == 1
    assert step(exclusive=frozenset({"Double"})).slots_of(8) == 1
    assert step(one_at_a_time=True).slots_of(0) == 0
    assert step().slots_of(8) == 8


def test_item_is_abandoned_after_enough_lost_peers():
    one = step(4)
    for number in range(LOSSES_MAX - 1):
        peer = PeerId(f"c{number}")
        for _ in range(LOSSES_MAX):  # a peer that freezes again and again counts once
            assert one.lost(Lost(peer, [1], final=False), "den", 1.0) == ({}, [])
    faults, _ = one.lost(Lost(B, [1], final=False), "attic", 1.0)
    assert (faults[1].kind, faults[1].peer) == ("killed", "attic")
    assert one.fault[0] == 1
    one.check()


def test_peer_loss_abandons_only_unfinished_once_items():
    one = step(4, once=True)
    returned(one, [0])
    effects = one.scheduler.peer_left(B, 1.0)
    (lost,) = [each for each in effects if isinstance(each, Lost)]
    faults, more = one.lost(Lost(B, [0, *lost.items], final=True), "den", 1.0)
    assert (list(faults), more) == (list(lost.items), [])
    assert "must not run twice" in faults[lost.items[0]].message
    one.check()


def test_a_failure_names_the_users_file(tmp_path):
    """The worker that failed may know the blob only by its hash."""
    (tmp_path / "menu.txt").write_text("soup")
    menu = BlobStore(tmp_path / "blobs").put_file(tmp_path / "menu.txt", "text/plain", "menu.txt")
    for items, captured in (([menu], []), ([("x", menu)], []), ([("x", [menu])], []), ([1], [menu])):
        one = step(1)
        one.items, one.captured = items, captured
        failure = one.failure(0, TaskFault("raised", f"{menu!r} is cold"), "b")
        assert failure.message == "menu.txt is cold"


def with_a_second_run() -> tuple[StepRun, int]:
    """A step whose last item takes so long on `B` that `A` runs it too, and that item."""
    one = step(60)
    held = {A: [], B: []}
    for batch in [*one.scheduler.assignments.batches.values()]:
        held[batch.owner.peer] += one.scheduler.assignments.unsettled_items(batch)
        one.scheduler.batch_started(batch.owner.peer, batch.number, 0.0)
    item = held[B].pop()
    for peer in (B, A):
        returned(one, held[peer], peer=peer)
    for now in (1.1, 1.2, 1.3, 1.4, 1.5):
        one.scheduler.tick(now)
    assert one.scheduler.runs_elsewhere(item, B)
    return one, item


def test_item_fails_if_both_attempts_fail():
    one, item = with_a_second_run()
    assert returned(one, [item], [item], peer=B) == ([], [item], [])
    assert returned(one, [item], [item], peer=A) == ([], [], [item])


def test_failure_at_caller_counts_despite_duplicate():
    one, item = with_a_second_run()
    one.judge = B
    assert returned(one, [item], [item], peer=B) == ([], [], [item])
