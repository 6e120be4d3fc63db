"""What peers hold already when a leader takes a job over is booked as theirs: it is not given twice, nor forgotten."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.model.ids import PeerId
from meshwit.peer.sched.grid import STRATEGIES
from tests.peer.sched.grid_builder import GridHarness

A, B = PeerId("a"), PeerId("b")


def adopt(grid: GridHarness, name: str, items, begun: bool = True) -> int | None:
    batch = grid.scheduler.adopt(PeerId(name), items, begun, grid.now)
    grid.scheduler.check()
    return batch


def test_adopted_items_are_not_reassigned():
    grid = GridHarness(6).join(a=1.0, b=1.0)
    batch = adopt(grid, "a", [0, 1, 4])
    assert batch is not None
    assert list(grid.scheduler.assignments.batches[batch].items) == [0, 1, 4]
    grid.start()
    assert grid.effects
    given = grid.items("a") + grid.items("b")
    assert not {0, 1, 4} & set(given)
    assert len(given) == len(set(given))


def test_adopted_items_complete_step():
    grid = GridHarness(2).join(a=1.0)
    adopt(grid, "a", [0, 1])
    grid.start()
    assert not grid.done
    grid.at(1.0).perform(grid.scheduler.finished(A, [0, 1], [0.5, 0.5], 1.0))
    assert grid.done
    assert grid.scheduler.strays == 0


def test_adopted_batch_keeps_its_state():
    grid = GridHarness(4).join(a=1.0)
    runs, waits = adopt(grid, "a", [0], begun=True), adopt(grid, "a", [1], begun=False)
    holder = grid.scheduler._holders[A]
    assert (list(holder.running), list(holder.queue)) == ([runs], [waits])
    grid.start()
    grid.perform(grid.scheduler.batch_started(A, waits, 0.5))
    assert set(holder.running) == {runs, waits}


def test_only_pending_items_are_adopted():
    grid = GridHarness(6, known=[0]).join(a=1.0, b=1.0)
    adopt(grid, "b", [1])
    batch = adopt(grid, "a", [0, 1, 2, 2, -1, 6, 2**63, 3])
    assert batch is not None
    assert list(grid.scheduler.assignments.batches[batch].items) == [2, 3]


@pytest.mark.parametrize(("name", "items"), [("nobody", [1]), ("a", []), ("a", [0]), ("a", [-3, 99])])
def test_no_adoption_from_strangers_or_without_pending(name, items):
    grid = GridHarness(4, known=[0]).join(a=1.0)
    assert adopt(grid, name, items) is None
    assert grid.scheduler.pending_count == 3


def test_no_adoption_after_end():
    grid = GridHarness(1, known=[0]).join(a=1.0).start()
    assert grid.done
    assert adopt(grid, "a", [0]) is None


def test_adoption_is_explained():
    grid = GridHarness(3).join(a=1.0)
    adopt(grid, "a", [1])
    assert grid.scheduler.explain(1) == ["given to a in batch 0: it already had the item when this leader took over"]


def test_adopted_items_of_lost_peer_move():
    grid = GridHarness(3).join(a=1.0, b=1.0)
    adopt(grid, "a", [0, 1, 2])
    grid.start()
    assert grid.items("b") == []
    grid.perform(grid.scheduler.peer_left(A, 1.0))
    assert set(grid.items("b")) <= {0, 1, 2}
    assert grid.items("b")


def test_returned_items_are_reassigned():
    grid = GridHarness(2).join(a=1.0, b=1.0)
    adopt(grid, "a", [0, 1])
    grid.start()
    grid.perform(grid.scheduler.on_taken_back(A, [1], 0.5))
    assert [*grid.items("a"), *grid.items("b")] == [1]


def test_balanced_subtracts_held_items():
    grid = GridHarness(100, strategy="Balanced").join(a=1.0, b=1.0)
    adopt(grid, "a", range(40))
    grid.start()
    assert (len(grid.items("a")), len(grid.items("b"))) == (10, 50)


def test_balanced_skips_peer_above_share():
    grid = GridHarness(100, strategy="Balanced").join(a=1.0, b=1.0)
    adopt(grid, "a", range(60))
    grid.start()
    assert (len(grid.items("a")), len(grid.items("b"))) == (0, 40)


def test_balanced_uses_work_estimates():
    grid = GridHarness(40, strategy="Balanced", works=[4.0] * 10 + [1.0] * 30).join(a=1.0, b=1.0)
    adopt(grid, "a", range(10))
    grid.start()
    assert not grid.items("a")
    assert len(grid.items("b")) == 30


def test_large_shares_count_held_items():
    """Of so many they are not dealt out one by one."""
    count = 400_000
    grid = GridHarness(count, strategy="Balanced").join(a=1.0, b=3.0)
    adopt(grid, "a", range(50_000))
    assert [share.items for share in grid.scheduler.plan()] == [50_000, 300_000]


def test_no_timer_before_start():
    grid = GridHarness(2).join(a=1.0)
    adopt(grid, "a", [0])
    assert grid.scheduler.next_deadline() is None
    assert grid.tick().effects == []


def test_adopted_once_items_run_once():
    grid = GridHarness(2, once=True).join(a=1.0, b=1.0)
    adopt(grid, "a", [0])
    grid.start()
    assert 0 not in grid.items("a") + grid.items("b")
    grid.perform(grid.scheduler.peer_left(A, 1.0))
    assert 0 not in grid.items("b")


@pytest.mark.slow
@settings(max_examples=80, deadline=None)
@given(
    strategy=st.sampled_from(STRATEGIES),
    held=st.lists(
        st.tuples(st.sampled_from(["a", "b", "c"]), st.lists(st.integers(-1, 21), max_size=8), st.booleans()),
        max_size=6,
    ),
    estimated=st.booleans(),
)
def test_each_item_ends_once_after_any_adoption(strategy, held, estimated):
    works = [1.0 + item % 3 for item in range(20)] if estimated else None
    grid = GridHarness(20, strategy=strategy, works=works).join(a=2.0, b=1.0)
    for name, items, begun in held:
        adopt(grid, name, items, begun)
    grid.start()
    for turn in range(1, 200):
        if grid.done:
            break
        grid.at(float(turn))
        for name in ("a", "b"):
            holder = grid.scheduler._holders[PeerId(name)]
            if not holder.running and holder.queue:
                batch = next(iter(holder.queue))
                grid.perform(grid.scheduler.batch_started(PeerId(name), batch, grid.now))
            if holder.running and not grid.done:
                batch = next(iter(holder.running.values()))
                items = grid.scheduler.assignments.unsettled_items(batch)
                grid.perform(grid.scheduler.finished(PeerId(name), items, [1.0] * len(items), grid.now))
    assert grid.done
    assert grid.scheduler.assignments.finished == 20


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_full_adoption_assigns_nothing(strategy):
    grid = GridHarness(3, strategy=strategy).join(a=1.0, b=1.0)
    adopt(grid, "a", [0, 1])
    adopt(grid, "b", [2])
    grid.start()
    assert not grid.items("a") and not grid.items("b")
