"""The scheduler of a Grid step, by stories and at random: nothing is lost, nothing runs without need."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.model.ids import PeerId
from meshwit.peer.sched.config import LOST_S, SchedulerConfig
from meshwit.peer.sched.effects import Assign, Drop, Lost, StepDone, TakeBack
from meshwit.peer.sched.grid import STRATEGIES, GridScheduler
from meshwit.peer.sched.rate_model import RatePrior
from tests.peer.sched.grid_builder import GridHarness

A, B = PeerId("a"), PeerId("b")


def test_a_peer_gets_a_waiting_batch_once_it_has_a_result():
    grid = GridHarness(100).join(a=1.0, b=1.0).start()
    assert (grid.items("a"), grid.items("b")) == ([0], [1])
    grid.begins("a").at(0.1).ends("a", 0.1)
    assert grid.items("a") == [0, 2, 3]


def test_nothing_is_given_before_the_start():
    assert GridHarness(10).join(a=1.0).effects == []


def test_balanced_gives_the_shares_by_rate_at_once():
    grid = GridHarness(100, strategy="Balanced").join(a=3.0, b=1.0).start()
    assert (len(grid.items("a")), len(grid.items("b"))) == (75, 25)


def test_plan_for_office_mesh():
    grid = GridHarness(1000).join(workstation=850, tower=620, laptop=340, mini=200)
    assert [share.items for share in grid.scheduler.plan()] == [423, 309, 169, 99]
    assert sum(share.share for share in grid.scheduler.plan()) == pytest.approx(1)


def test_longest_estimated_items_go_first():
    grid = GridHarness(4, works=[1.0, 5.0, 2.0, 4.0]).join(a=1.0).start()
    assert grid.items("a") == [1, 3]


def test_slow_peer_gets_no_item_that_delays_end():
    grid = GridHarness(4).join(fast=100.0, slow=1.0).start()
    assert grid.items("slow") == []
    assert grid.items("fast") == [0]


def test_small_tasks_come_in_batches():
    grid = GridHarness(100_000).join(a=1.0).start().begins("a")
    for turn in range(1, 8):
        grid.at(turn / 100).ends("a", 0.0001)
    assert len(grid.gives["a"][-1].numbers) == pytest.approx(500, abs=1)  # 50 ms


def test_the_step_is_done_once_and_then_quiet():
    grid = GridHarness(2).join(a=1.0).start().begins("a").at(1.0).ends("a", 1.0).at(2.0).ends("a", 1.0)
    assert grid.done
    assert grid.at(100.0).tick().effects == []
    assert grid.scheduler.next_deadline() is None


def test_a_step_without_items_is_done_at_its_start():
    assert GridHarness(0).start().done


def test_only_unfinished_items_of_lost_peer_move():
    grid = GridHarness(4).join(a=1.0, b=1.0).start().begins("a").begins("b").at(1.0).ends("a", 1.0)
    first = grid.items("a")[0]
    grid.perform(grid.scheduler.peer_left(A, 1.1))
    for turn in range(2, 6):
        if not grid.done:
            grid.at(float(turn)).ends("b", 1.0)
    assert grid.done
    assert first not in grid.items("b")
    assert set(grid.items("a")) | set(grid.items("b")) == {0, 1, 2, 3}


def test_idle_peer_steals_work():
    grid = GridHarness(10, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    for turn in range(1, 6):
        grid.at(turn * 0.1).ends("a", 0.1)
    assert grid.asked["b"]
    back = [item for item in grid.asked["b"] if item != grid.items("b")[0]]
    grid.perform(grid.scheduler.on_taken_back(B, back, 0.51))
    assert set(back) & set(grid.items("a"))


def test_started_items_are_not_stolen():
    grid = GridHarness(10, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    for turn in range(1, 6):
        grid.at(turn * 0.1).ends("a", 0.1)
    grid.perform(grid.scheduler.on_taken_back(B, [], 0.51))
    assert grid.scheduler.assignments.unsettled == 5


def straggling() -> GridHarness:
    """Two peers end 60 items of 0.1 s; then `b` sits on its last one."""
    grid = GridHarness(61).join(a=1.0, b=1.0).start().begins("a").begins("b")
    turn = 1
    while grid.scheduler.assignments.unsettled > 1:
        grid.at(turn * 0.1)
        for name in ("a", "b"):
            if grid.scheduler._holders[PeerId(name)].running and grid.scheduler.assignments.unsettled > 1:
                grid.ends(name, 0.1)
        turn += 1
    return grid


def test_straggler_is_duplicated_and_loser_dropped():
    grid = straggling()
    owner = next(name for name in ("a", "b") if grid.scheduler._holders[PeerId(name)].running)
    other = "b" if owner == "a" else "a"
    grid.at(grid.now + 0.25).tick()
    assert isinstance(grid.effects[0], Assign) and grid.effects[0].duplicate and grid.effects[0].peer == other
    item = grid.effects[0].numbers[0]
    grid.begins(other).at(grid.now + 0.1).ends(other, 0.1)
    assert grid.done
    assert grid.effects == [Drop(PeerId(owner), [item]), StepDone()]
    assert 0 < grid.scheduler.waste <= 0.05
    assert "second run" in grid.scheduler.explain(item)[-1]


def test_late_duplicate_result_is_ignored():
    grid = straggling()
    owner = next(name for name in ("a", "b") if grid.scheduler._holders[PeerId(name)].running)
    other = "b" if owner == "a" else "a"
    grid.at(grid.now + 0.25).tick()
    item = grid.effects[0].numbers[0]
    grid.begins(other).at(grid.now + 0.1).ends(other, 0.1)
    assert grid.perform(grid.scheduler.finished(PeerId(owner), [item], [0.4], grid.now)).effects == []
    assert grid.scheduler.strays == 1


def test_frozen_peer_loses_its_items():
    grid = GridHarness(40, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    grid.at(0.1).ends("a", 0.1).ends("b", 0.1)
    for turn in range(2, 9):
        grid.at(turn * 0.1).ends("a", 0.1)
    held = set(grid.items("b")[1:])
    grid.at(2.0)
    grid.perform(grid.scheduler.finished(A, [grid.items("a")[8]], [0.1], grid.now)).tick()
    assert grid.scheduler._holders[B].frozen
    assert {item for item in held if item in grid.scheduler._pending} | (held & set(grid.items("a"))) == held
    assert set(grid.asked["b"]) < held


def test_result_of_woken_peer_is_accepted():
    grid = GridHarness(40, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    grid.at(0.1).ends("a", 0.1).ends("b", 0.1)
    ran = grid.items("b")[1]
    grid.at(0.6).ends("a", 0.1).at(50.0).tick()
    assert grid.scheduler._holders[B].frozen
    grid.perform(grid.scheduler.finished(B, [ran], [0.1], 50.1))
    assert not grid.scheduler._holders[B].frozen
    assert grid.scheduler.assignments.finished == 4
    assert grid.scheduler.strays == 0


def test_failed_items_are_tried_again_or_set_aside():
    grid = GridHarness(2).join(a=1.0).start().begins("a")
    grid.perform(grid.scheduler.failed(A, [0], True, 0.1))
    assert grid.items("a") == [0, 1, 0]
    grid.begins("a")
    grid.perform(grid.scheduler.failed(A, [1], False, 0.2)).begins("a").at(0.3).ends("a", 0.1)
    assert grid.done
    assert grid.scheduler.explain(1)[-1].startswith("set aside")
    assert len(grid.scheduler.explain(0)) == 2


def test_items_appended_keep_the_step_open():
    grid = GridHarness(1, complete=False).join(a=1.0).start().begins("a").at(1.0).ends("a", 1.0)
    assert not grid.done
    grid.perform(grid.scheduler.append(1, None, 1.0)).begins("a").at(2.0).ends("a", 1.0)
    assert not grid.done
    assert grid.perform(grid.scheduler.close(2.0)).done


def test_appended_items_with_estimates_are_placed_by_length():
    grid = GridHarness(2, works=[1.0, 1.0], complete=False).start()
    grid.perform(grid.scheduler.append(2, [9.0, 0.5], 0.0)).join(a=1.0)
    assert grid.items("a")[0] == 2


def test_peer_without_slots_returns_queue():
    grid = GridHarness(100).join(a=1.0).start().begins("a")
    grid.perform(grid.scheduler.slots_changed(A, 0, 0.1))
    assert grid.effects == [TakeBack(A, grid.items("a")[1:])]


def test_invalid_input_raises_only_at_start():
    with pytest.raises(ValueError, match="no strategy"):
        GridScheduler("Random", 1)
    for works in ([1.0], [1.0, -1.0], [1.0, float("nan")]):
        with pytest.raises(ValueError, match="estimates"):
            GridScheduler("Queued", 2, works)
    scheduler = GridScheduler("Queued", 2)
    scheduler.peer_joined(A, 1, RatePrior(1.0), 0.0)
    scheduler.start(0.0)
    assert scheduler.finished(B, [0], [1.0], 1.0) == []
    scheduler.finished(A, [7, -3], [1.0, 1.0], 1.0)
    scheduler.on_taken_back(A, [9], 1.0)
    scheduler.batch_started(A, 77, 1.0)
    scheduler.check()
    assert scheduler.strays == 4
    assert scheduler.explain(9) == ["there is no item 9"]


# --- what was known, what runs once, who is alive ----------------------------------------------------------------


def test_known_items_are_finished_and_never_given():
    grid = GridHarness(6, known=[0, 2, 3]).join(a=1.0).start()
    assert grid.scheduler.assignments.finished == 3
    assert (grid.scheduler.unsettled, grid.scheduler.pending_count) == (3, 1)
    grid.begins("a")
    for turn in range(1, 4):
        grid.at(float(turn)).ends("a", 1.0)
    assert grid.done
    assert grid.items("a") == [1, 4, 5]
    assert grid.scheduler.explain(0) == ["its result was known before"]


def test_known_items_keep_longest_first_order():
    assert GridHarness(4, works=[1.0, 9.0, 2.0, 4.0], known={1}).join(a=1.0).start().items("a") == [3, 2]


def test_fully_known_step_ends_at_start():
    assert GridHarness(3, known=range(3)).join(a=1.0).start().done
    with pytest.raises(ValueError, match="item 3"):
        GridScheduler("Queued", 3, known=[3])


def test_resume_with_million_known_items():
    scheduler = GridScheduler("Adaptive", 1_000_000, known=range(0, 1_000_000, 2))
    assert scheduler.unsettled == scheduler.pending_count == 500_000


def test_lost_items_are_reported_and_requeued():
    grid = GridHarness(10, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    ran = grid.items("a")[0]
    grid.perform(grid.scheduler.peer_left(A, 0.1))
    assert grid.effects[0] == Lost(A, [ran], final=False)
    assert ran in grid.scheduler._pending or ran in grid.items("b")


def test_unstarted_items_are_not_reported_lost():
    grid = GridHarness(10).join(a=1.0, b=1.0).start()
    assert not any(isinstance(each, Lost) for each in grid.perform(grid.scheduler.peer_left(A, 0.1)).effects)


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_once_items_go_singly_and_are_set_aside_on_loss(strategy):
    grid = GridHarness(5, strategy=strategy, once=True).join(a=1.0, b=1.0).start().begins("a").begins("b")
    assert (len(grid.items("a")), len(grid.items("b"))) == (1, 1)
    ran = grid.items("a")
    grid.perform(grid.scheduler.peer_left(A, 0.1))
    assert grid.effects[0] == Lost(A, ran, final=True)
    for turn in range(1, 5):
        grid.at(float(turn)).ends("b", 1.0)
    assert grid.done
    assert not set(ran) & set(grid.items("b"))
    assert grid.scheduler.assignments.finished == 4


def test_possibly_started_once_item_is_not_reassigned():
    """Its peer left before it could say that it began."""
    grid = GridHarness(3, once=True).join(a=1.0).start()
    assert grid.perform(grid.scheduler.peer_left(A, 0.1)).effects == [Lost(A, [0], final=True)]


def test_once_items_of_frozen_peer_stay_set_aside():
    beats = SchedulerConfig(beats=True, silence_min_s=1.0)
    grid = GridHarness(3, once=True, config=beats).join(a=1.0, b=1.0).start().begins("a").begins("b")
    ran = grid.items("b")
    grid.at(0.9).perform(grid.scheduler.heard(A, 0.9)).at(1.0).tick()
    assert not grid.effects, "it may only be late"
    grid.at(LOST_S).perform(grid.scheduler.heard(A, LOST_S)).tick()
    assert Lost(B, ran, final=True) in grid.effects
    assert grid.dropped["b"] == ran
    grid.perform(grid.scheduler.finished(B, ran, [1.0], LOST_S + 0.1))
    assert grid.scheduler.assignments.finished == 0
    assert grid.scheduler.strays == 1
    grid.at(LOST_S + 1).ends("a", 2.0)


def test_once_items_are_never_duplicated():
    beats = SchedulerConfig(beats=True)
    grid = GridHarness(21, once=True, config=beats).join(a=1.0, b=1.0).start().begins("a").begins("b")
    while grid.scheduler.assignments.unsettled > 1:
        grid.at(grid.now + 0.1).ends("a", 0.1)
    for _ in range(100):
        grid.at(grid.now + 0.1).perform(grid.scheduler.heard(B, grid.now)).tick()
    assert not any(give.duplicate for give in grid.gives["a"])
    assert grid.dropped == {} and grid.asked == {}


def beating() -> GridHarness:
    """Two peers with batches, of which nothing is measured yet."""
    beats = SchedulerConfig(beats=True, silence_min_s=1.0)
    return GridHarness(10, config=beats).join(a=1.0, b=1.0).start().begins("a").begins("b")


def test_heartbeats_keep_slow_peer_alive():
    grid = beating()
    for quarter in range(1, 400):
        grid.at(quarter / 4)
        grid.perform(grid.scheduler.heard(A, grid.now)).perform(grid.scheduler.heard(B, grid.now)).tick()
    assert not grid.scheduler._holders[A].frozen and not grid.scheduler._holders[B].frozen


def test_silent_peer_loses_items_but_is_not_lost():
    grid = beating()
    ran, held = grid.items("b")[0], set(grid.items("b"))
    grid.at(0.9).perform(grid.scheduler.heard(A, 0.9)).tick()
    assert not grid.scheduler._holders[B].frozen
    grid.at(1.0).tick()
    assert grid.scheduler._holders[B].frozen
    assert not any(isinstance(effect, Lost) for effect in grid.effects)
    assert held == {item for item in held if item in grid.scheduler._pending}
    assert Lost(B, [ran], final=False) in grid.scheduler.peer_left(B, 3.0)


def test_late_peer_extends_timeout():
    grid = beating().at(1.0).tick()
    grid.at(2.0).perform(grid.scheduler.heard(B, 2.0))
    assert not grid.at(5.9).tick().scheduler._holders[B].frozen
    assert grid.at(6.0).tick().scheduler._holders[B].frozen


def test_recovered_peer_gets_items():
    grid = beating().at(0.9)
    grid.perform(grid.scheduler.heard(A, 0.9)).at(1.0).tick()
    before = len(grid.gives["b"])
    grid.perform(grid.scheduler.heard(B, 1.5))
    assert not grid.scheduler._holders[B].frozen
    assert len(grid.gives["b"]) > before


def test_an_idle_peer_may_be_silent():
    grid = GridHarness(1, config=SchedulerConfig(beats=True)).join(a=9.0, b=1.0).start().begins("a")
    grid.at(60.0).perform(grid.scheduler.heard(A, 60.0)).tick()
    assert not grid.scheduler._holders[B].frozen


def test_a_peer_that_cannot_split_what_runs_is_asked_once():
    grid = GridHarness(400, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    while grid.scheduler._holders[A].queue or grid.scheduler._holders[A].running:
        grid.at(grid.now + 0.01).ends("a", 0.001)
    for _ in range(2 * len(grid.scheduler._holders[B].queue) + 4):
        if "b" not in grid.asked:
            break
        asked = grid.asked.pop("b")
        grid.perform(grid.scheduler.on_taken_back(B, [], grid.now))
    assert asked
    assert "b" not in grid.asked


# --- giving up, telling, ending ----------------------------------------------------------------------------------


def test_set_aside_items_are_dropped_and_end_step():
    grid = GridHarness(4).join(a=1.0).start().begins("a")
    grid.perform(grid.scheduler.set_aside([0, 3, 3, 99], 0.1))
    assert grid.effects[0] == Drop(A, [0])
    assert grid.scheduler.pending_count + len(grid.waiting("a")) == 2
    grid.begins("a").at(1.0).ends("a", 1.0).at(2.0).ends("a", 1.0)
    assert grid.done
    assert grid.scheduler.assignments.finished == 2
    assert grid.scheduler.explain(3) == ["set aside: it is not run again"]
    assert GridHarness(2).start().perform([]).scheduler.set_aside([0, 1], 0.0) == [StepDone()]


def test_an_item_that_runs_twice_is_set_aside_on_both():
    grid = straggling()
    grid.at(grid.now + 0.25).tick()
    item = grid.effects[0].numbers[0]
    grid.perform(grid.scheduler.set_aside([item], grid.now))
    assert {each.peer for each in grid.effects if isinstance(each, Drop)} == {A, B}
    assert grid.done


def test_no_effects_after_end():
    grid = GridHarness(2).join(a=1.0).start().begins("a").at(1.0).ends("a", 1.0).at(2.0).ends("a", 1.0)
    scheduler, now = grid.scheduler, 3.0
    assert grid.done
    for effects in (
        scheduler.finished(A, [0], [1.0], now),
        scheduler.failed(A, [1], True, now),
        scheduler.heard(A, now),
        scheduler.failed(A, [1], False, now),
        scheduler.on_taken_back(A, [1], now),
        scheduler.batch_started(A, 0, now),
        scheduler.set_aside([0], now),
        scheduler.peer_joined(B, 2, RatePrior(1.0), now),
        scheduler.slots_changed(A, 3, now),
        scheduler.tick(now),
        scheduler.close(now),
        scheduler.peer_left(A, now),
    ):
        assert effects == []
    assert scheduler.assignments.finished == 2


def test_only_observed_rates_are_reported():
    grid = GridHarness(100).join(a=2.0, b=1.0).start().begins("a")
    assert grid.scheduler.rates() == grid.scheduler.seen() == {}
    for turn in range(1, 21):
        grid.at(turn * 0.5).ends("a", 0.5)
    assert grid.scheduler.rates() == {A: pytest.approx(2.0, rel=0.02)}
    ((peer, seen),) = grid.scheduler.seen().items()
    assert peer == A
    assert seen.per_s == pytest.approx(2.0)
    assert seen.precision > 20 / 0.25  # twenty items, all of one length


def test_few_uneven_items_are_weak_evidence():
    grid = GridHarness(100, singly=True).join(a=1.0, b=1.0).start().begins("a").begins("b")
    for turn in range(1, 4):
        grid.at(turn * 10.0).ends("a", 0.001 * 10**turn).ends("b", 0.1 * 10**turn)
    seen = grid.scheduler.seen()
    assert seen[A].per_s / seen[B].per_s > 10
    assert seen[A].precision < 3


def test_all_report_shapes_are_booked_alike():
    grid = GridHarness(10_000, strategy="Balanced").join(a=1.0, b=1.0).start().begins("a").begins("b")
    scheduler = grid.scheduler
    mine, more = (list(give.numbers) for give in grid.gives["a"][:2])
    grid.at(1.0).perform(scheduler.finished(A, mine, [0.1] * len(mine), 1.0))
    grid.perform(scheduler.finished(A, more[:1], [0.1], 1.1))
    grid.perform(scheduler.finished(A, [*more[1:], *grid.items("b")[:2]], [0.1] * (len(more) + 1), 1.2))
    assert scheduler.assignments.finished == len(mine) + len(more)
    assert scheduler.strays == 2
    grid.perform(scheduler.finished(A, mine, [0.1] * len(mine), 1.3))
    assert scheduler.assignments.finished == len(mine) + len(more)
    row = list(grid.gives["a"][0].numbers)[:3]
    assert grid.perform(scheduler.finished(B, row, [0.1] * len(row), 1.4)).scheduler.strays == 2 + len(mine) + len(row)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.data(), st.sampled_from(STRATEGIES), st.integers(0, 30), st.booleans())
def test_each_item_ends_exactly_once(data, strategy, count, estimated):
    """Peers come, go, freeze, fail, answer late; at last a faithful peer ends what is left."""
    works = [1.0 + number % 7 for number in range(count)] if estimated else None
    scheduler = GridScheduler(strategy, count, works)
    held: dict[str, list[tuple[int, list[int]]]] = {}
    ended: list[int] = []
    done: list[bool] = []
    now = 0.0

    def perform(effects):
        for effect in effects:
            match effect:
                case Assign():
                    held.setdefault(effect.peer, []).append((effect.batch, list(effect.numbers)))
                case Drop():
                    for _, items in held.get(effect.peer, ()):
                        items[:] = [item for item in items if item not in effect.items]
                case TakeBack():
                    pending_answers.append(effect)
                case StepDone():
                    done.append(True)
        scheduler.check()

    def finish(peer):
        batch, items = held[peer].pop(0)
        perform(scheduler.batch_started(peer, batch, now))
        before = scheduler.assignments.finished
        perform(scheduler.finished(peer, items, [0.1 * (1 + batch % 5)] * len(items), now))
        ended.extend([0] * (scheduler.assignments.finished - before))

    def answer(effect):
        back = []
        for _, items in held.get(effect.peer, [])[1:]:
            back += [item for item in items if item in effect.items]
            items[:] = [item for item in items if item not in effect.items]
        perform(scheduler.on_taken_back(effect.peer, back, now))

    pending_answers: list[TakeBack] = []
    names = [PeerId(each) for each in "abcd"]
    perform(scheduler.peer_joined(PeerId("z"), 1, RatePrior(1.0), now))
    perform(scheduler.start(now))
    for _ in range(data.draw(st.integers(0, 40))):
        now += data.draw(st.sampled_from((0.001, 0.1, 0.7, 30.0)))
        peer = data.draw(st.sampled_from(names))
        match data.draw(st.integers(0, 6)):
            case 0:
                held.pop(peer, None)
                perform(scheduler.peer_joined(peer, data.draw(st.integers(0, 3)), RatePrior(1.0 + now % 3), now))
            case 1:
                held.pop(peer, None)
                perform(scheduler.peer_left(peer, now))
            case 2 | 3 if held.get(peer):
                finish(peer)
            case 4 if held.get(peer) and held[peer][0][1]:
                perform(scheduler.failed(peer, held[peer][0][1][:1], True, now))
                del held[peer][0][1][:1]
            case 5 if pending_answers:
                answer(pending_answers.pop(0))
            case _:
                perform(scheduler.tick(now))
    for peer in names:
        held.pop(peer, None)
        perform(scheduler.peer_left(peer, now))
    pending_answers[:] = [each for each in pending_answers if each.peer == "z"]
    for _ in range(10 * count + 10):
        now += 0.1
        while pending_answers:
            answer(pending_answers.pop(0))
        if held.get(PeerId("z")):
            finish(PeerId("z"))
        else:
            perform(scheduler.tick(now))
    assert len(ended) == count == scheduler.assignments.finished
    assert done == [True]
