"""The pool's decisions, as dialogues: what happens, and what is then to be done."""

import random

import pytest

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.exec.pool_core import (
    KILL_AFTER_S,
    QUEUE_MAX_PER_SLOT,
    START_TIMEOUT_S,
    WARM_UP_S_MAX,
    PoolCore,
    PoolFullError,
)
from meshwit.peer.exec.pool_crashes import BARREN_DEATHS_FREE, START_FAILURES_MAX, Death
from meshwit.peer.exec.pool_dispatch import PASSED_MAX, SPARE_S
from meshwit.peer.exec.pool_effects import (
    BatchFinished,
    BatchStarted,
    DeliverFailure,
    DeliverResults,
    Kill,
    SendFlush,
    SendPrepare,
    SendRecall,
    SendRelease,
    SendRun,
    Spawn,
    StopWorker,
    TakenBack,
)


class Dialogue:
    """Talks to a core and looks at its invariants after every word. That batches start, it hears and notes apart."""

    def __init__(self, size=1, steps=(1,), **options):
        self.core = PoolCore(size, **options)
        self.now = 0.0
        self.started = []
        for step in steps:
            self.core.prepare(step, timeout_s=2.0, memory_max_bytes=1 << 20)

    def __getattr__(self, name):
        def say(*args, **kwargs):
            if name not in ("take_back", "release", "drop", "warm_up"):
                kwargs["now"] = self.now
            return self.heard(getattr(self.core, name)(*args, **kwargs))

        return say

    def exited(self, slot, cause, **death):
        return self.heard(self.core.exited(slot, Death(cause, **death), self.now))

    def submit(self, batch, size, step=1):
        return self.heard(self.core.submit(step, batch, range(size), self.now))

    def heard(self, effects):
        self.core.check()
        self.started += [effect.batch_id for effect in effects if isinstance(effect, BatchStarted)]
        return [effect for effect in effects if not isinstance(effect, BatchStarted)]

    def running(self, size=10, slots=1):
        """Bring it to where every slot runs a batch named for it: serials 1, 2, ..."""
        for slot in range(slots):
            assert self.submit(slot, size) == [Spawn(slot)]
        for slot in range(slots):
            self.ready(slot)
        return self


def test_workers_start_on_demand_and_prepare_once():
    pool = Dialogue(2)
    assert pool.submit(1, 10) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 1, 1, 1, range(10))]
    assert pool.submit(2, 10) == [Spawn(1)]
    assert pool.ready(1) == [SendPrepare(1, 1), SendRun(1, 2, 2, 1, range(10))]
    assert pool.submit(3, 10) == [SendRun(0, 3, 3, 1, range(10))]
    assert pool.submit(4, 10) == [SendRun(1, 4, 4, 1, range(10))]
    assert pool.submit(5, 10) == []
    assert pool.results(0, 1, 0, 10, True) == [DeliverResults(1, range(10), 0, True), SendRun(0, 5, 5, 1, range(10))]


def test_results_come_in_parts():
    pool = Dialogue().running()
    assert pool.results(0, 1, 0, 4, False) == [DeliverResults(0, range(4), 0, False)]
    assert pool.results(0, 1, 4, 6, True) == [DeliverResults(0, range(4, 10), 0, True)]


def test_out_of_order_and_stale_results_are_ignored():
    pool = Dialogue().running()
    assert pool.results(0, 1, 3, 2, False) == []
    assert pool.results(0, 7, 0, 2, False) == []
    assert pool.results(0, 1, 0, 11, True) == []


def test_demand():
    pool = Dialogue(2)
    assert pool.core.wants_more() == 4
    pool.running(slots=2)
    assert pool.core.wants_more() == 2
    pool.submit(10, 1)
    pool.submit(11, 1)
    assert pool.core.wants_more() == 0


def test_queue_is_bounded():
    pool = Dialogue(1).running()
    pool.submit(9, 1)  # prefetched
    for batch in range(10, 10 + QUEUE_MAX_PER_SLOT):
        pool.submit(batch, 1)
    with pytest.raises(PoolFullError):
        pool.submit(20, 1)


def test_invalid_calls():
    pool = Dialogue().running()
    with pytest.raises(ValueError, match="already open"):
        pool.submit(0, 1)
    with pytest.raises(ValueError, match="not prepared"):
        pool.submit(1, 1, step=5)
    with pytest.raises(ValueError, match="empty"):
        pool.submit(1, 0)
    with pytest.raises(ValueError, match="open batches"):
        pool.release(1)
    with pytest.raises(ValueError, match="already prepared"):
        pool.core.prepare(1)
    with pytest.raises(ValueError, match="at least one"):
        PoolCore(0)


def test_crash_retries_culprit_in_isolation():
    pool = Dialogue().running()
    pool.results(0, 1, 0, 3, False)
    assert pool.exited(0, "killed by SIGSEGV", serial=1, position=5) == [Spawn(0)]
    assert pool.ready(0) == [
        SendPrepare(0, 1),
        SendRun(0, 3, 0, 1, (5,)),
        SendRun(0, 2, 0, 1, [3, 4, 6, 7, 8, 9]),
    ]
    effects = pool.exited(0, "killed by SIGSEGV", serial=3, position=0, detail="last words")
    failure = TaskFailure("killed", "", "its worker process ended 2 times: killed by SIGSEGV", "last words")
    assert effects == [DeliverFailure(0, (5,), failure, 0, False), Spawn(0)]
    pool.ready(0)
    assert pool.results(0, 4, 0, 6, True) == [DeliverResults(0, [3, 4, 6, 7, 8, 9], 0, True)]


def test_task_may_succeed_after_one_crash():
    pool = Dialogue().running(2)
    pool.exited(0, "killed", serial=1, position=0)
    pool.ready(0)
    assert pool.results(0, 3, 0, 1, True) == [DeliverResults(0, (0,), 0, False)]
    assert pool.results(0, 2, 0, 1, True) == [DeliverResults(0, [1], 0, True)]


def test_prefetched_run_of_a_dead_worker_is_not_charged():
    pool = Dialogue().running()
    pool.submit(1, 5)
    pool.exited(0, "killed", serial=1, position=9)
    alone, rest = pool.ready(0)[1:]
    assert alone == SendRun(0, alone.serial, 0, 1, (9,))
    assert rest == SendRun(0, rest.serial, 0, 1, list(range(9)))
    prefetched = pool.results(0, alone.serial, 0, 1, True)[-1]
    assert prefetched == SendRun(0, prefetched.serial, 1, 1, range(5))


def test_crash_before_run_blames_no_task():
    pool = Dialogue().running()
    for _ in range(BARREN_DEATHS_FREE):
        assert pool.exited(0, "killed", serial=0) == [Spawn(0)]
        pool.ready(0)
    assert pool.exited(0, "killed", serial=0) == []  # too often: from now on with delay, and charged
    assert pool.core.next_deadline() > pool.now
    pool.now = pool.core.next_deadline()
    assert pool.tick() == [Spawn(0)]


def test_crash_after_result_blames_next_task():
    pool = Dialogue().running(3)
    pool.results(0, 1, 0, 1, False)
    pool.exited(0, "killed", serial=1, position=0)
    assert SendRun(0, 3, 0, 1, (1,)) in pool.ready(0)


def test_crash_while_loading_fails_step():
    pool = Dialogue().running(3)
    pool.submit(1, 3)
    pool.exited(0, "exit code 9", loading_step=1)
    pool.ready(0)
    effects = pool.exited(0, "exit code 9", loading_step=1)
    failed = {effect.batch_id: effect for effect in effects if isinstance(effect, DeliverFailure)}
    assert set(failed) == {0, 1}
    assert failed[0].finished
    assert failed[0].failure.kind == "unloadable"
    assert "exit code 9" in failed[0].failure.message


def test_time_limit_is_final():
    pool = Dialogue().running(3)
    assert pool.observed(0, 1, 1, 1.9, 0) == [SendFlush(0)]
    assert pool.observed(0, 1, 1, 1.95, 0) == []
    assert pool.results(0, 1, 0, 1, False) == [DeliverResults(0, range(1), 0, False)]
    assert pool.observed(0, 1, 1, 2.1, 0) == [Kill(0)]
    assert pool.observed(0, 1, 1, 2.2, 0) == []
    effects = pool.exited(0, "killed by SIGTERM", serial=1, position=1)
    assert effects == [DeliverFailure(0, (1,), TaskFailure("timeout", "", "ran longer than 2.0 s"), 0, False), Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 2, 0, 1, [2])]


def test_memory_limit_is_final():
    pool = Dialogue().running(1)
    assert pool.observed(0, 1, 0, 0.0, 2 << 20) == [Kill(0)]
    failure = TaskFailure("memory", "", "used more than 1 MiB of memory")
    assert pool.exited(0, "killed by SIGTERM", serial=1) == [DeliverFailure(0, (0,), failure, 0, True)]


def test_task_finishing_during_kill_succeeds():
    pool = Dialogue().running(2)
    assert pool.observed(0, 1, 0, 3.0, 0) == [Kill(0)]
    assert pool.results(0, 1, 0, 1, False) == [DeliverResults(0, range(1), 0, False)]
    assert pool.exited(0, "killed by SIGTERM", serial=1, position=1) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 2, 0, 1, range(1, 2))]


def test_take_back_of_waiting_prefetched_and_running():
    pool = Dialogue().running(10)
    pool.submit(1, 5)
    pool.submit(2, 5)
    assert pool.take_back(2) == [TakenBack(2, [0, 1, 2, 3, 4], True, True)]
    assert pool.take_back(1) == [SendRecall(0, 2)]
    assert pool.recalled(0, 2, 0) == [TakenBack(1, [0, 1, 2, 3, 4], True, True)]
    assert pool.take_back(0) == [SendRecall(0, 1)]
    assert pool.recalled(0, 1, 4) == [TakenBack(0, [4, 5, 6, 7, 8, 9], True, False)]
    assert pool.results(0, 1, 0, 4, True) == [DeliverResults(0, range(4), 0, True)]
    assert pool.take_back(0) == [TakenBack(0, (), True, True)]


def test_take_back_of_a_run_at_its_last_task_settles():
    pool = Dialogue().running(2)
    pool.take_back(0)
    assert pool.recalled(0, 1, 2) == [TakenBack(0, [], True, False)]


def test_take_back_races_with_last_results():
    pool = Dialogue().running(2)
    pool.take_back(0)
    assert pool.results(0, 1, 0, 2, True) == [DeliverResults(0, range(2), 0, True)]
    assert pool.recalled(0, 1, 1) == []


def test_position_skipped_by_a_recall_is_given_back():
    pool = Dialogue().running(4)
    pool.take_back(0)
    assert pool.recalled(0, 1, 3) == [TakenBack(0, [3], True, False)]
    assert pool.results(0, 1, 0, 2, True) == [DeliverResults(0, range(2), 0, False), SendRun(0, 2, 0, 1, range(2, 3))]


def test_crashing_task_is_not_taken_back():
    pool = Dialogue().running(3)
    pool.exited(0, "killed", serial=1, position=1)
    assert pool.take_back(0) == [TakenBack(0, [0, 2], True, False)]


def test_partial_take_back_runs_remainder():
    pool = Dialogue().running(10)
    pool.submit(1, 5)
    pool.submit(2, 5)
    assert pool.take_back(2, {1, 3, 7}) == [TakenBack(2, [1, 3], True, False)]
    assert pool.take_back(1, {4}) == [SendRecall(0, 2)]
    assert pool.recalled(0, 2, 0) == [TakenBack(1, [4], True, False)]
    assert pool.take_back(0, {2, 8}) == [SendRecall(0, 1)]
    assert pool.recalled(0, 1, 4) == [TakenBack(0, [8], True, False)]
    assert pool.take_back(0, {1}) == [TakenBack(0, [], True, False)]
    assert pool.results(0, 1, 0, 4, True)[0] == DeliverResults(0, range(4), 0, False)
    assert pool.results(0, 2, 0, 0, True)[-1] == SendRun(0, 5, 1, 1, [0, 1, 2, 3])
    pool.results(0, 6, 0, 5, True)
    pool.results(0, 5, 0, 4, True)
    assert pool.core.wants_more() == 1
    assert pool.started == [0, 1, 2]


def test_partial_take_back_skips_crashing_tasks():
    pool = Dialogue().running(3)
    pool.exited(0, "killed", serial=1, position=1)
    assert pool.take_back(0, {1, 2}) == [TakenBack(0, [2], True, False)]


def test_batch_start_is_reported_once():
    pool = Dialogue().running(3)
    assert pool.started == [0]
    pool.submit(1, 3)
    assert pool.started == [0]
    effects = pool.core.results(0, 1, 0, 3, True, pool.now)
    assert effects == [DeliverResults(0, range(3), 0, True), BatchStarted(1)]
    pool.exited(0, "killed", serial=2, position=1)
    pool.ready(0)
    assert pool.started == [0]  # `core` was asked itself, and it is said once


def test_recall_defers_batch_start():
    for answered in (True, False):
        pool = Dialogue().running(1)
        pool.submit(1, 3)
        pool.take_back(1)
        pool.results(0, 1, 0, 1, True)
        assert pool.started == [0]
        if answered:
            pool.recalled(0, 2, 1)
        else:
            pool.results(0, 2, 0, 1, False)
        assert pool.started == [0, 1]


def test_fully_recalled_batch_does_not_start():
    pool = Dialogue().running(1)
    pool.submit(1, 3)
    pool.take_back(1)
    pool.recalled(0, 2, 0)
    pool.results(0, 1, 0, 1, True)
    pool.results(0, 2, 0, 0, True)
    assert pool.started == [0]


def test_dropped_waiting_items_are_removed():
    pool = Dialogue().running(1)
    pool.submit(1, 1)
    pool.submit(2, 4)
    assert pool.drop(2, {1, 2, 9}) == []
    assert pool.results(0, 1, 0, 1, True)[-1] == SendRun(0, 4, 2, 1, [0, 3])
    pool.submit(3, 2)
    assert pool.drop(3, {0, 1}) == [BatchFinished(3)]
    assert pool.drop(3, {0, 1}) == []


def test_dropped_items_of_run_are_skipped():
    pool = Dialogue().running(6)
    assert pool.drop(0, {3, 5}) == [SendRecall(0, 1)]
    assert pool.recalled(0, 1, 2) == [SendRun(0, 2, 0, 1, [2, 4])]
    assert pool.results(0, 1, 0, 2, True) == [DeliverResults(0, range(2), 0, False)]
    assert pool.results(0, 2, 0, 2, True) == [DeliverResults(0, [2, 4], 0, True)]


def test_dropped_item_that_ends_soon_is_delivered():
    pool = Dialogue().running(2)
    assert pool.drop(0, {0, 1}) == [SendRecall(0, 1)]
    assert pool.recalled(0, 1, 1) == []
    assert pool.observed(0, 1, 0, KILL_AFTER_S, 0) == []
    assert pool.results(0, 1, 0, 1, True) == [DeliverResults(0, range(1), 0, True)]


def test_slow_dropped_item_is_killed_silently():
    pool = Dialogue().running(4)
    pool.drop(0, {1, 3})
    pool.recalled(0, 1, 2)
    assert pool.observed(0, 1, 1, 1.5, 0) == [SendFlush(0)]  # what ended before it must not run again
    assert pool.results(0, 1, 0, 1, False) == [DeliverResults(0, range(1), 0, False)]
    assert pool.observed(0, 1, 1, 1.6, 0) == [Kill(0)]
    assert pool.exited(0, "killed by SIGTERM", serial=1, position=1) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 3, 0, 1, [2])]
    assert pool.results(0, 3, 0, 1, True) == [DeliverResults(0, [2], 0, True)]


def test_batch_ends_with_the_kill_of_its_last_dropped_item():
    pool = Dialogue().running(2)
    pool.drop(0, {0, 1})
    pool.recalled(0, 1, 1)
    assert pool.observed(0, 1, 0, 1.1, 0) == [Kill(0)]
    assert pool.exited(0, "killed by SIGTERM", serial=1, position=0) == [BatchFinished(0)]


def test_dropped_crashing_item_is_not_retried():
    pool = Dialogue().running(2)
    pool.drop(0, {1})
    pool.results(0, 1, 0, 1, False)
    assert pool.exited(0, "killed by SIGSEGV", serial=1, position=1) == [BatchFinished(0)]


def test_limits_do_not_fail_dropped_items():
    pool = Dialogue().running(2)
    assert pool.observed(0, 1, 0, 0.0, 2 << 20) == [Kill(0)]
    assert pool.drop(0, {0}) == []
    assert pool.exited(0, "killed by SIGTERM", serial=1) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 2, 0, 1, [1])]


def test_suspect_item_can_be_dropped():
    pool = Dialogue().running(2)
    pool.exited(0, "killed", serial=1, position=1)
    assert pool.drop(0, {1}) == []
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 2, 0, 1, [0])]


def test_drop_and_take_back_finish_batch():
    pool = Dialogue().running(1)
    pool.submit(1, 4)
    pool.take_back(1)
    assert pool.drop(1, {2}) == []
    assert pool.recalled(0, 2, 0) == [TakenBack(1, [0, 1, 3], True, False), BatchFinished(1)]


def test_idle_slot_takes_the_prefetched_run_of_another():
    pool = Dialogue(2).running(slots=2)
    pool.submit(2, 4)
    assert pool.results(1, 2, 0, 10, True) == [DeliverResults(1, range(10), 1, True), SendRecall(0, 3)]
    assert pool.recalled(0, 3, 0) == [SendRun(1, 4, 2, 1, range(4))]
    assert pool.results(0, 1, 0, 10, True) == [DeliverResults(0, range(10), 0, True)]
    assert pool.results(0, 3, 0, 0, True) == []


@pytest.mark.parametrize("cause", ["idle for long", "cancelled"])
def test_a_slot_whose_process_has_ended_takes_the_prefetched_run_of_another(cause):
    pool = Dialogue(2, steps=(1, 2))
    pool.submit(0, 1)
    pool.submit(1, 1, step=2)
    pool.ready(0)
    pool.ready(1)
    if cause == "cancelled":
        assert pool.cancel(2) == [Kill(1)]
    else:
        pool.results(1, 2, 0, 1, True)
        pool.now = pool.core.next_deadline()
        assert pool.tick() == [StopWorker(1)]
    assert pool.submit(2, 1) == [SendRun(0, 3, 2, 1, range(1))]
    assert pool.exited(1, "ended") == [SendRecall(0, 3)]
    assert pool.recalled(0, 3, 0) == [Spawn(1)]
    assert pool.ready(1) == [SendPrepare(1, 1), SendRun(1, 4, 2, 1, range(1))]


def test_cancel_kills_running_and_recalls_prefetched():
    pool = Dialogue(2, steps=(1, 2))
    pool.submit(1, 3, step=1)
    pool.submit(2, 3, step=2)
    pool.ready(0)
    pool.ready(1)
    pool.submit(3, 3, step=2)  # behind step 1
    pool.submit(4, 3, step=1)  # behind step 2
    pool.submit(5, 3, step=1)
    assert pool.cancel(1) == [Kill(0), SendRecall(1, 4), SendRelease(1, 1)]
    assert pool.recalled(1, 4, 0) == []
    assert pool.exited(0, "killed by SIGTERM", serial=1) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 2), SendRun(0, 6, 3, 2, range(3))]


def test_cancel_kills_run_started_before_recall():
    pool = Dialogue(1, steps=(1, 2))
    pool.submit(1, 3, step=1)
    pool.ready(0)
    pool.submit(2, 3, step=2)
    assert pool.cancel(2) == [SendRecall(0, 2), SendRelease(0, 2)]
    assert pool.results(0, 1, 0, 3, True) == [DeliverResults(1, range(3), 0, True)]
    assert pool.recalled(0, 2, 1) == [Kill(0)]


def test_cancel_before_start_keeps_process():
    pool = Dialogue(1, steps=(1, 2))
    pool.submit(1, 3, step=1)
    pool.ready(0)
    pool.submit(2, 3, step=2)
    pool.cancel(2)
    pool.results(0, 1, 0, 3, True)
    assert pool.recalled(0, 2, 0) == []
    assert pool.results(0, 2, 0, 0, True) == []
    assert pool.submit(3, 3, step=1) == [SendRun(0, 3, 3, 1, range(3))]


def test_cancel_spares_worker_before_its_run():
    pool = Dialogue(1, steps=(1, 2))
    pool.submit(1, 3, step=1)
    pool.ready(0)
    assert pool.cancel(1, unbegun=[0]) == [SendRecall(0, 1), SendRelease(0, 1)]
    assert pool.submit(2, 3, step=2) == [SendPrepare(0, 2), SendRun(0, 2, 2, 2, range(3))]
    assert pool.recalled(0, 1, 0) == []
    assert pool.results(0, 1, 0, 0, True) == []
    assert pool.results(0, 2, 0, 3, True) == [DeliverResults(2, range(3), 0, True)]


def test_cancel_kills_worker_that_reaches_its_run():
    pool = Dialogue().running(3)
    assert pool.cancel(1, unbegun=[0]) == [SendRecall(0, 1), SendRelease(0, 1)]
    assert pool.recalled(0, 1, 1) == [Kill(0)]
    assert pool.exited(0, "killed by SIGKILL", serial=1) == []


def test_spared_worker_is_killed_if_stuck():
    pool = Dialogue().running(3)
    pool.now = 5.0
    pool.cancel(1, unbegun=[0])
    pool.recalled(0, 1, 0)
    pool.now = pool.core.next_deadline()
    assert pool.now == 5.0 + START_TIMEOUT_S
    assert pool.tick() == [Kill(0)]


def make_warming_pool():
    """Return a pool whose only process loads a call of tenant "a" that it has given back, at time 5."""
    pool = Dialogue(steps=())
    for step, tenant in enumerate("aab", 1):
        pool.core.prepare(step, tenant=tenant, warms_up=True)
    pool.running(1).take_back(0)
    pool.now = 5.0
    assert pool.recalled(0, 1, 0) == [TakenBack(0, [0], True, True)]
    return pool


def test_starting_worker_loads_a_run_that_leaves():
    pool = Dialogue(steps=())
    pool.core.prepare(1, tenant="a", warms_up=True)
    pool.submit(1, 3)
    assert pool.warm_up({1}) == [SendPrepare(0, 1), SendRun(0, 2, 1, 1, range(3), loads_only=True)]
    assert pool.warm_up({1}) == []
    assert pool.take_back(1) == [TakenBack(1, [0, 1, 2], True, True)]
    assert pool.cancel(1, unbegun=[0]) == [SendRelease(0, 1)]
    assert pool.ready(0) == [] and pool.core.is_loading(1)
    assert pool.results(0, 2, 0, 0, True) == [] and pool.core.is_idle(0)


def test_later_steps_do_not_extend_a_warm_up():
    pool = make_warming_pool()
    pool.now = 100.0
    pool.cancel(1, unbegun=[0])
    assert pool.submit(1, 1, step=2) == [SendPrepare(0, 2), SendRun(0, 2, 1, 2, range(1))]
    assert pool.tick() == []
    pool.now = pool.core.next_deadline()
    assert (pool.now, pool.tick()) == (5.0 + WARM_UP_S_MAX, [Kill(0)])
    assert pool.exited(0, "killed by SIGKILL", serial=1) == [Spawn(0)]


def test_warm_up_gives_way_to_another_tenant():
    pool = make_warming_pool()
    assert pool.core.wants_more() == 2
    assert pool.submit(1, 1, step=3) == [Kill(0)] and pool.core.is_dismissed(0)


@pytest.mark.parametrize("warms_up", [False, True])
def test_importing_task_outlasts_only_a_step_that_warms_up(warms_up):
    pool = Dialogue(steps=())
    pool.core.prepare(1, tenant="a", warms_up=warms_up)
    assert (Kill(0) in pool.running(3).cancel(1, importing=[0])) is not warms_up
    if warms_up:
        assert pool.recalled(0, 1, 1) == pool.observed(0, 1, 0, 5.0, 0) == []
        assert pool.observed(0, 1, 0, START_TIMEOUT_S + 1, 0) == [Kill(0)]


def test_workers_that_cannot_start():
    pool = Dialogue()
    pool.submit(1, 2)
    for _ in range(START_FAILURES_MAX - 1):
        assert pool.exited(0, "exit code 1") == []
        pool.now = pool.core.next_deadline()
        assert pool.tick() == [Spawn(0)]
    effects = pool.exited(0, "exit code 1", detail="ImportError")
    failure = TaskFailure("unstartable", "", "worker processes do not start: exit code 1", "ImportError")
    assert effects == [DeliverFailure(1, range(2), failure, 0, True)]
    assert pool.submit(2, 2) == []
    pool.now = pool.core.next_deadline()
    assert pool.tick() == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 2, 2, 1, range(2))]


def test_slow_start_is_killed():
    pool = Dialogue()
    pool.submit(1, 2)
    assert pool.core.next_deadline() == START_TIMEOUT_S
    pool.now = START_TIMEOUT_S
    assert pool.tick() == [Kill(0)]


def test_idle_workers_are_stopped():
    pool = Dialogue(idle_s=60.0).running(1)
    pool.now = 7.0
    pool.results(0, 1, 0, 1, True)
    assert pool.core.next_deadline() == 67.0
    pool.now = 67.0
    assert pool.tick() == [StopWorker(0)]
    assert pool.submit(1, 1) == []
    assert pool.exited(0, "exit code 0") == [Spawn(0)]


def test_warm_starts_all():
    pool = Dialogue(3)
    assert pool.warm() == [Spawn(0), Spawn(1), Spawn(2)]
    assert pool.warm() == []


def test_unsendable_run_fails_and_frees_slot():
    pool = Dialogue().running(2)
    failure = TaskFailure("unencodable", "FrameError", "too large")
    pool.submit(1, 2)
    assert pool.fail_unsendable(0, 1, failure) == [DeliverFailure(0, range(2), failure, 0, True)]
    assert pool.results(0, 2, 0, 2, True) == [DeliverResults(1, range(2), 0, True)]
    assert pool.fail_unsendable(0, 9, failure) == []


def with_tenants(size):
    """A pool with the steps 1 without a tenant, 2 of `a`, 3 of `b`."""
    pool = Dialogue(size)
    pool.core.prepare(2, tenant="a")
    pool.core.prepare(3, tenant="b")
    return pool


def test_a_process_serves_one_tenant_only():
    pool = with_tenants(1)
    assert pool.submit(1, 1) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 1, 1, 1, range(1))]
    assert pool.submit(2, 1, step=2) == []
    done = DeliverResults(1, range(1), 0, True)
    assert pool.results(0, 1, 0, 1, True) == [done, SendPrepare(0, 2), SendRun(0, 2, 2, 2, range(1))]  # it had none
    assert pool.submit(3, 1) == []
    assert pool.results(0, 2, 0, 1, True) == [DeliverResults(2, range(1), 0, True), Kill(0)]
    assert pool.exited(0, "killed") == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 1), SendRun(0, 3, 3, 1, range(1))]


def test_process_exits_at_task_limit():
    pool = Dialogue(1)
    pool.core.prepare(2, tenant="a", tasks_max=2)
    assert pool.submit(1, 3, step=2) == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 2), SendRun(0, 2, 1, 2, range(2))]
    assert pool.results(0, 2, 0, 2, True) == [DeliverResults(1, range(2), 0, False), Kill(0)]
    assert pool.exited(0, "killed") == [Spawn(0)]
    assert pool.ready(0) == [SendPrepare(0, 2), SendRun(0, 3, 1, 2, range(2, 3))]
    assert pool.results(0, 3, 0, 1, True) == [DeliverResults(1, range(2, 3), 0, True)]
    assert pool.submit(2, 1, step=2) == [SendRun(0, 4, 2, 2, range(1))]
    assert pool.results(0, 4, 0, 1, True) == [DeliverResults(2, range(1), 0, True), Kill(0)]


def test_an_idle_process_stays_with_its_tenant_for_a_while():
    """The next call of a loop finds it."""
    pool = with_tenants(2)
    assert pool.submit(1, 1, step=2) == [Spawn(0)]
    assert pool.submit(2, 9, step=3) == [Spawn(1)]
    pool.ready(0), pool.ready(1)
    assert pool.results(0, 1, 0, 1, True) == [DeliverResults(1, range(1), 0, True)]
    pool.submit(3, 1, step=3), pool.submit(4, 1, step=3)  # one is sent ahead, one waits
    assert pool.tick() == []
    assert pool.core.next_deadline() == pytest.approx(SPARE_S)
    pool.now += SPARE_S
    assert pool.tick() == [Kill(0)]
    assert pool.exited(0, "killed") == [Spawn(0)]


def test_tenant_is_not_starved():
    pool = with_tenants(1)
    pool.submit(0, 1, step=2), pool.ready(0)
    pool.submit(99, 1, step=3)
    for batch in range(1, PASSED_MAX + 3):
        pool.submit(batch, 1, step=2)
        effects = pool.results(0, pool.core.running(0).serial, 0, 1, True)
        if Kill(0) in effects:
            break
    assert PASSED_MAX // 3 < batch <= PASSED_MAX
    assert pool.exited(0, "killed") == [Spawn(0)]
    assert SendPrepare(0, 3) in pool.ready(0)


@pytest.mark.parametrize(("timeout_s", "interval_s"), [(None, 0.1), (60.0, 0.1), (0.5, 0.05), (0.01, 0.01)])
def test_poll_interval(timeout_s, interval_s):
    pool = Dialogue(steps=())
    assert pool.core.poll_interval_s() is None
    pool.core.prepare(1, timeout_s=timeout_s)
    pool.running()
    assert pool.core.poll_interval_s() == interval_s


class World:
    """Plays workers that answer in any order and die at any moment, and books every outcome."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.size = self.random.randint(1, 4)
        self.core = PoolCore(self.size, idle_s=3.0)
        self.tenants = ["", "a", "b", "c"][: self.random.randint(1, 4)]
        for step, tenant in enumerate(self.tenants):
            self.core.prepare(step, timeout_s=1.0, tenant=tenant)
        self.now = 0.0
        self.served = {}  # slot -> the one tenant that its process may serve
        self.workers = {}  # slot -> "starting", or list of [serial, count, done, stop]
        self.ending = set()
        self.ended = {}  # batch -> positions with an outcome
        self.dropped = {}  # batch -> positions that nobody wants
        self.sizes = {}
        self.started = set()
        self.finished = set()

    def do(self, effects):
        self.core.check()
        for effect in effects:
            match effect:
                case Spawn(slot):
                    assert slot not in self.workers
                    self.workers[slot] = "starting"
                case Kill(slot) | StopWorker(slot):
                    self.ending.add(slot)
                case SendRun(slot, serial, batch, step, positions):
                    assert self.served.get(slot) in (None, "", self.tenants[step])
                    self.served[slot] = self.tenants[step]
                    assert self.dropped[batch].isdisjoint(positions)
                    assert len(self.workers[slot]) < 2
                    self.workers[slot].append([serial, len(positions), 0, len(positions)])
                case SendRecall(slot, serial):
                    for at, run in enumerate(self.workers[slot]):
                        if run[0] == serial:
                            started = run[2] + (at == 0)
                            run[3] = self.random.randint(min(started, run[3]), run[3])
                            if self.random.random() < 0.7:
                                self.do(self.core.recalled(slot, serial, run[3], self.now))
                case BatchStarted(batch):
                    assert batch not in self.started
                    self.started.add(batch)
                case DeliverResults(batch, positions, _, finished):
                    assert batch in self.started
                    self.end(batch, positions, finished)
                case DeliverFailure(batch, positions, _, _, finished):
                    assert self.dropped[batch].isdisjoint(positions)
                    self.end(batch, positions, finished)
                case BatchFinished(batch):
                    self.end(batch, self.dropped[batch] - self.ended[batch], True)
                case TakenBack(batch, positions, _, finished):
                    self.end(batch, positions, finished and batch not in self.finished)

    def end(self, batch, positions, finished):
        assert batch not in self.finished or not positions
        for position in positions:
            assert position not in self.ended[batch]
            self.ended[batch].add(position)
        if finished:
            assert len(self.ended[batch] | self.dropped[batch]) == self.sizes[batch]
            self.finished.add(batch)

    def step(self):
        self.now += self.random.random() * 0.2
        slots = list(self.workers)
        choice = self.random.random()
        if choice < 0.2 and self.core.wants_more():
            batch = len(self.sizes)
            self.sizes[batch] = self.random.randint(1, 6)
            self.ended[batch], self.dropped[batch] = set(), set()
            step = self.random.randrange(len(self.tenants))
            self.do(self.core.submit(step, batch, range(self.sizes[batch]), self.now))
        elif choice < 0.25 and self.sizes:
            batch = self.random.choice(list(self.sizes))
            self.do(self.core.take_back(batch, self.some(batch) if self.random.random() < 0.5 else None))
        elif choice < 0.3 and self.sizes:
            batch = self.random.choice(list(self.sizes))
            positions = self.some(batch)
            self.dropped[batch] |= positions
            self.do(self.core.drop(batch, positions))
        elif choice < 0.35 or not slots:
            self.do(self.core.tick(self.now))
        else:
            self.work(self.random.choice(slots))

    def some(self, batch):
        return {position for position in range(self.sizes[batch]) if self.random.random() < 0.4}

    def work(self, slot, deadly=True):
        state = self.workers[slot]
        if slot in self.ending or (deadly and self.random.random() < 0.08):
            serial, position = self.random.choice(
                [(0, 0), (state[0][0], state[0][2]) if state != "starting" and state else (0, 0)]
            )
            del self.workers[slot]
            self.served.pop(slot, None)
            self.ending.discard(slot)
            self.do(self.core.exited(slot, Death("killed", serial=serial, position=position), self.now))
        elif state == "starting":
            self.workers[slot] = []
            self.do(self.core.ready(slot, self.now))
        elif state:
            run = state[0]
            if deadly and self.random.random() < 0.1:
                self.do(self.core.observed(slot, run[0], run[2], self.random.random() * 1.5, 0, self.now))
                return
            count = self.random.randint(0, max(0, run[3] - run[2]))
            first, run[2] = run[2], run[2] + count
            finished = run[2] >= run[3]
            if finished:
                state.pop(0)
            self.do(self.core.results(slot, run[0], first, count, finished, self.now))


@pytest.mark.parametrize("seed", range(60))
def test_every_position_ends_exactly_once(seed):
    world = World(seed)
    for _ in range(400):
        world.step()
    for _ in range(2000):
        if len(world.finished) == len(world.sizes):
            break
        world.now += 0.1
        world.do(world.core.tick(world.now))
        for slot in list(world.workers):
            world.work(slot, deadly=False)
    assert world.finished == set(world.sizes)
