"""Items run where their data is stored, unless moving it costs less than waiting."""

import random

import numpy as np
import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.sched.data_locality import DataLocality, GroupedPending
from meshwit.peer.sched.grid import STRATEGIES
from simulations.scenarios.scheduling import play_case, uneven
from simulations.scenarios.step_cases import OFFICE, Case
from tests.peer.sched.grid_builder import GridHarness

A, B = PeerId("a"), PeerId("b")


def near(move_s: float = 1.0, **homes: range) -> DataLocality:
    """Who has the data of which items."""
    peers = {item: frozenset((PeerId(name),)) for name, items in homes.items() for item in items}
    return DataLocality(peers, dict.fromkeys(peers, move_s))


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_local_items_go_first(strategy):
    grid = GridHarness(20, strategy=strategy, near=near(a=range(10, 20), b=range(10))).join(a=1.0, b=1.0).start()
    assert min(grid.items("a")) >= 10
    assert max(grid.items("b")) < 10
    assert grid.items("a") and grid.items("b")


def test_unlocated_items_go_next():
    """Before anything that lies with others, though moving it would be quick."""
    known = near(0.001, a=range(2), b=range(4, 20))
    grid = GridHarness(20, near=known).join(a=1.0, b=1.0).start().begins("a")
    for turn in range(1, 5):
        grid.at(float(turn)).ends("a", 1.0)
    assert set(grid.items("a")[:4]) == {0, 1, 2, 3}


def measured(move_s: float, waiting: int) -> GridHarness:
    """Tasks take a second each; `b` has the data of all that waits, `a` of nothing more."""
    known = near(move_s, a=range(1), b=range(1, 1 + waiting))
    grid = GridHarness(1 + waiting, near=known).join(a=1.0, b=1.0).start().begins("a").begins("b")
    return grid.at(1.0).ends("b", 1.0).ends("a", 1.0)


def test_data_moves_if_waiting_is_slower():
    grid = measured(move_s=2.0, waiting=20)
    assert grid.items("a")[1:], "it helps"
    assert grid.items("a")[1] == 20, "with what the holder would come to last"


def test_data_stays_if_moving_is_slower():
    grid = measured(move_s=60.0, waiting=20)
    for turn in range(2, 20):
        grid.at(float(turn)).ends("b", 1.0).tick()
    assert grid.items("a") == [0]


def test_elapsed_wait_is_used_before_first_result():
    grid = GridHarness(20, near=near(5.0, b=range(20))).join(a=1.0, b=1.0).start().begins("b")
    assert grid.items("a") == []
    assert grid.at(4.9).tick().items("a") == []
    assert len(grid.at(5.0).tick().items("a")) == 1


def test_data_of_departed_peer_is_unlocated():
    grid = GridHarness(20, near=near(1000.0, b=range(20))).join(a=1.0, b=1.0).start().begins("b")
    grid.perform(grid.scheduler.peer_left(B, 0.1))
    assert grid.items("a")


def test_peer_without_data_does_not_block_holders():
    """Many fast ones that have nothing, and a slow one that has all."""
    names = {f"fast{number}": 100.0 for number in range(8)}
    grid = GridHarness(20, near=near(1000.0, slow=range(20))).join(**names, slow=1.0).start()
    assert grid.items("slow")


def test_mutual_deferral_does_not_deadlock():
    """A holder that is slower by less than a message takes, whose items are moved in no time."""
    for slower in (1.0005, 1.002, 1.01, 1.1):
        grid = GridHarness(3, near=near(0.001, b=range(1, 3))).join(a=1.0, b=1 / slower).start().begins("a").begins("b")
        grid.at(1.0).ends("a", 1.0)
        grid.at(slower).ends("b", slower)
        for turn in range(2, 5):
            for name in ("a", "b"):
                if not grid.done and grid.scheduler.assignments.batches:
                    grid.at(turn + slower).tick()
                    if grid.scheduler._holders[PeerId(name)].running:
                        grid.ends(name, 1.0)
        assert grid.done or grid.scheduler.assignments.batches


def test_batch_estimate_includes_transfer():
    grid = measured(move_s=2.0, waiting=20)
    give = grid.gives["a"][1]
    assert grid.scheduler.assignments.batches[give.batch].ready_at == pytest.approx(3.0)
    assert "moving" in grid.scheduler.explain(give.numbers[0])[0]


def test_no_transfer_without_location_data():
    grid = GridHarness(20).join(a=1.0, b=1.0).start()
    assert all(batch.ready_at < 0 for batch in grid.scheduler.assignments.batches.values())


@pytest.mark.parametrize("estimated", [False, True])
def test_groups_match_pending_items(estimated):
    """Taken, put back and removed at random."""
    rng = random.Random(5)
    known = near(a=range(0, 60, 2), b=range(1, 60, 3))
    works = np.array([rng.uniform(1, 5) for _ in range(80)]) if estimated else None
    pending = GroupedPending(known, works, 80)
    out: list[int] = []
    for _ in range(400):
        chance = rng.random()
        groups = [each for each in pending.groups.values() if each.positions]
        if chance < 0.4 and groups:
            out += pending.take_positions(rng.choice(groups).positions[:3])[0]
        elif chance < 0.5 and pending.count:
            item = rng.choice(list(pending))
            pending.remove(item)
            out.append(item)
        elif out:
            back = rng.sample(out, min(2, len(out)))
            out = [each for each in out if each not in back]
            pending.put(back)
        members = sorted(pending.item_at(at) for each in pending.groups.values() for at in each.positions)
        assert members == sorted(pending)
        assert sum(each.work for each in pending.groups.values()) == pytest.approx(pending.work)
        for group in pending.groups.values():
            assert group.positions == sorted(group.positions)


@pytest.mark.slow
@pytest.mark.parametrize("what", ["kill", "freeze"])
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_completes_after_holder_leaves(strategy, what):
    for seed in range(3):
        rng = random.Random(seed)
        case = Case(np.full(80, 100.0), OFFICE, 4.0, list(OFFICE), happenings=[(0.5, rng.randrange(4), what, 0.0)])
        case.near, case.beats = uneven(rng, 80, 0.3), True
        step, _ = play_case(case, strategy, seed, check_each=1)
        assert step.makespan_s < 60
        assert step.given_again == 0


@pytest.mark.slow
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_locality_improves_makespan(strategy):
    """Moving takes twice as long as a task."""
    ends = []
    for locality_known in (True, False):
        case = Case(np.full(120, 100.0), OFFICE, 6.0, list(OFFICE))
        case.near, case.locality_known = uneven(random.Random(1), 120, 0.4), locality_known
        ends.append(play_case(case, strategy, 1, check_each=1)[0].makespan_s)
    assert ends[0] < 0.9 * ends[1]
