"""The task host: the order of batches, the slots of each leader, and messages that leaders have no right to send."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from meshwit.bench.cores import ALL_CORES
from meshwit.peer.protocol.tasks import ITEMS_MAX, AssignBatch, BatchesBegun, CancelItems, OpenStep, ReturnItems, Span
from meshwit.peer.worker.slot_grants import IDLE_S, TURN_S
from meshwit.peer.worker.task_host import QUEUE_MAX, STEPS_MAX
from tests.peer.worker.host_harness import ADA, BLOB, BOB, ME, HostHarness

# --- the order -----------------------------------------------------------------------------------------------------


def test_batches_start_in_order_as_pool_frees():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0, 1], [2], [3])
    assert at.feed(2) == [(ADA, (0, 1)), (ADA, (2,))]
    assert at.feed(0) == []
    assert at.feed(9) == [(ADA, (3,))]


def test_higher_priority_goes_first():
    at = HostHarness()
    at.open(ADA, priority=0)
    at.open(ADA, 2, "urgent", priority=3)
    at.assign(ADA, 1, [0], [1])
    at.assign(ADA, 2, [7], [8])
    assert at.feed(3) == [(ADA, (7,)), (ADA, (8,)), (ADA, (0,))]


def test_least_served_step_wins_ties():
    at = HostHarness(slots=4)
    at.open(ADA)
    at.open(BOB)
    at.assign(ADA, 1, *([each] for each in range(9)))
    at.assign(BOB, 1, *([each] for each in range(10, 19)))
    owners = [leader for leader, _ in at.feed(4)]
    assert owners.count(ADA) == owners.count(BOB) == 2
    at.finish(0, 1)
    assert [leader for leader, _ in at.feed(2)] == [ADA, ADA]


def test_exclusive_activities_block_only_each_other():
    at = HostHarness()
    at.open(ADA, 1, exclusive=["Lab.Gpu"])
    at.open(ADA, 2)
    at.open(BOB, 1, exclusive=["Lab.Gpu", "Lab.Disk"])
    at.open(BOB, 2, exclusive=["Lab.Net"])
    for leader, step, item in ((ADA, 1, 0), (ADA, 2, 1), (BOB, 1, 10), (BOB, 2, 11)):
        at.assign(leader, step, [item])
    assert set(at.feed(9)) == {(ADA, (0,)), (ADA, (1,)), (BOB, (11,))}
    at.finish(0)
    assert at.feed(9) == [(BOB, (10,))]


def test_one_at_a_time_is_serial():
    at = HostHarness()
    at.open(ADA, one_at_a_time=True)
    assert at.granted() == {(ADA, 1): 1}
    at.assign(ADA, 1, [0], [1])
    assert at.feed(9) == [(ADA, (0,))]
    at.finish(0)
    assert at.feed(9) == [(ADA, (1,))]


def test_tasks_begin_only_where_their_cores_are_free():
    at = HostHarness(5)
    at.open(ADA, 1, cores=2)
    at.assign(ADA, 1, [1], [2], [3])
    assert at.granted() == {(ADA, 1): 2}
    assert at.feed(10) == [(ADA, (1,)), (ADA, (2,))]
    at.finish(1)
    assert at.feed(10) == [(ADA, (3,))]


def test_a_task_that_takes_all_cores_runs_alone():
    at = HostHarness(5)
    at.open(ADA, 1, cores=ALL_CORES)
    at.assign(ADA, 1, [1], [2])
    assert at.granted() == {(ADA, 1): 1}
    assert at.feed(10) == [(ADA, (1,))]
    at.finish(1)
    assert at.feed(10) == [(ADA, (2,))]


def test_small_tasks_do_not_starve_large_ones():
    at = HostHarness(4)
    at.open(ADA, 1, cores=4)
    at.open(BOB, 1)
    at.assign(ADA, 1, [1], [2])
    at.assign(BOB, 1, *([item] for item in range(10, 40)))
    ran = set()
    for _ in range(12):
        running = at.feed(10)
        assert len({leader for leader, _ in running}) <= 1
        ran |= {items for leader, items in running if leader == ADA}
        at.finish(*(item for _, items in running for item in items))
        at.advance(1.0)
    assert ran == {(1,), (2,)}


def test_a_batch_waits_for_its_blobs_and_lets_others_pass():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0], blobs=[BLOB])
    at.assign(ADA, 1, [1])
    assert at.feed(9) == [(ADA, (1,))]
    assert [(each.blobs, each.holders) for each in at.fetching] == [([BLOB], [ADA])]
    at.fetched()
    assert at.feed(9) == [(ADA, (0,))]


def test_step_waits_for_captured_blobs():
    at = HostHarness()
    at.open(ADA, blobs=[BLOB], holders=["bob"])
    at.assign(ADA, 1, [0])
    assert at.feed(9) == []
    assert at.fetching[0].holders == [BOB, ADA]
    at.fetched()
    assert at.feed(9) == [(ADA, (0,))]


def test_step_waits_for_shared_values():
    at = HostHarness()
    at.open(ADA, shared={1: BLOB}, holders=["bob"])
    at.assign(ADA, 1, [0])
    assert [(each.blobs, each.holders) for each in at.fetching] == [([BLOB], [BOB, ADA])]
    assert at.feed(1) == []
    at.fetched()
    assert at.feed(1) == [(ADA, (0,))]


def test_unavailable_blobs_refuse_step():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0], blobs=[BLOB])
    at.fetched(why="nobody has it")
    assert at.refused() == [(ADA, 1, "cannot get what the calls need: nobody has it")]
    assert at.feed(9) == []
    assert [cancel for _, cancel in at.ended] == [True]


def test_blobs_for_closed_step_are_ignored():
    at = HostHarness()
    at.open(ADA, blobs=[BLOB])
    at.close(ADA)
    at.fetched(why="too late")
    assert at.refused() == []


def test_starts_are_reported_to_leader():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0])
    at.feed(1)
    [(number, submitted)] = at.pool.items()
    at.apply(at.host.batches.begun(number))
    assert at.heard(BatchesBegun) == [(ADA, BatchesBegun(1, [submitted.batch.batch]))]


# --- taking back ---------------------------------------------------------------------------------------------------


def test_take_back_covers_queue_and_pool():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0], [1], [2, 3])
    at.feed(1)
    at.recall(ADA, 1, [0, 2, 3])
    [recall] = at.recalls
    assert (recall.items, recall.queued, recall.batches) == ([0], [2, 3], list(at.pool))
    at.apply(at.host.recalled(recall.step, recall.queued, at.now))
    assert at.given_back() == [(ADA, [2, 3])]
    assert at.feed(9) == [(ADA, (1,))]


def test_every_request_to_return_items_is_answered():
    """The leader waits for the answer."""
    at = HostHarness()
    at.recall(ADA, 5, [1, 2])
    assert at.given_back() == [(ADA, [])]


def test_cancelled_items_are_dropped_whether_they_wait_or_run():
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0, 1], [2], [3, 4])
    at.feed(1)
    at.drop(ADA, 1, [1, 2, 3])
    assert [each.items for each in at.forgotten] == [[1, 2, 3]]
    assert at.feed(9) == [(ADA, (3, 4))], "one item of it is still wanted"


# --- the end -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("running", "asked", "cancelled"), [(0, False, False), (0, True, True), (1, False, True)])
def test_closing_a_step_cancels_what_runs(running, asked, cancelled):
    at = HostHarness()
    at.open(ADA)
    at.assign(ADA, 1, [0], [1])
    at.feed(running)
    at.close(ADA, cancel=asked)
    assert at.ended == [(at.steps[ADA, 1], cancelled)]
    assert at.feed(9) == []
    assert at.host.free_slots == at.host.slot_grants.slots


def test_the_slots_of_a_lost_leader_go_to_others():
    at = HostHarness()
    at.open(ADA, 1)
    at.open(ADA, 2)
    at.open(BOB)
    at.assign(ADA, 1, [0])
    at.assign(BOB, 1, [1])
    at.feed(9)
    at.granted()
    at.leaves(ADA)
    assert at.ended == [(at.steps[ADA, 1], True), (at.steps[ADA, 2], True)]
    assert at.granted() == {(BOB, 1): 4}
    assert at.host.leaders() == [BOB]
    assert at.host.jobs() == {(BOB, "job")}


# --- slots ---------------------------------------------------------------------------------------------------------


def test_leaders_share_the_slots_and_hear_of_every_change():
    at = HostHarness(slots=4)
    at.open(ADA)
    assert at.granted() == {(ADA, 1): 4}
    at.open(BOB)
    assert at.granted() == {(ADA, 1): 2, (BOB, 1): 2}
    at.close(BOB)
    assert at.granted() == {(ADA, 1): 4}


def test_steps_of_one_job_split_its_share():
    at = HostHarness(slots=4)
    at.open(ADA, 1, "twins")
    at.open(ADA, 2, "twins")
    at.open(BOB)
    assert at.granted() == {(ADA, 1): 1, (ADA, 2): 1, (BOB, 1): 2}


def test_idle_step_lends_its_slots():
    at = HostHarness(slots=4)
    at.open(ADA)
    at.open(BOB)
    at.assign(ADA, 1, [0], [1], [2], [3])
    at.granted()
    at.advance(IDLE_S * 2)
    assert at.granted() == {(ADA, 1): 4}
    at.assign(BOB, 1, [1], [2])
    assert at.granted()[ADA, 1] == 2


def test_steps_take_turns_if_there_are_too_few_slots():
    at = HostHarness(slots=1)
    leaders = [ADA, BOB, ME]
    for leader in leaders:
        at.open(leader)
        at.assign(leader, 1, [0], [1])
    served = set()
    slots = at.granted()
    for _ in leaders:
        served |= {leader for (leader, _), count in slots.items() if count}
        assert sum(slots.values()) == 1
        at.advance(TURN_S)
        slots |= at.granted()
    assert served == set(leaders)


def test_step_without_slots_gets_freed_ones():
    """Its leader assigns nothing while it has no slots, so it must not count as idle."""
    at = HostHarness(slots=1)
    at.open(ADA)
    at.assign(ADA, 1, [0])
    at.open(BOB)
    at.granted()
    assert at.host.unserved
    at.advance(IDLE_S * 2)
    at.granted()
    at.close(ADA)
    assert at.host._steps[BOB, 1].granted == 1
    assert not at.host.unserved

    at.open(ADA, 2)
    slots = at.granted()
    for _ in range(3):
        at.advance(TURN_S)
        slots |= at.granted()
    assert slots[ADA, 2] == 1


def test_unused_turn_passes_slot_on():
    at = HostHarness(slots=1)
    at.open(ADA)
    at.open(BOB)
    at.assign(BOB, 1, [0])
    at.advance(IDLE_S * 2)
    at.advance(TURN_S)
    at.advance(IDLE_S * 2)
    at.granted()
    at.advance(IDLE_S * 2)
    assert at.host._steps[BOB, 1].granted == 1


# --- the owner -----------------------------------------------------------------------------------------------------


def test_a_resting_device_works_for_its_own_jobs_alone():
    at = HostHarness(slots=4)
    at.open(ADA)
    at.open(ME)
    at.assign(ADA, 1, [0])
    at.assign(ME, 1, [10])
    at.granted()
    at.apply(at.host.rest(True, at.now))
    assert at.granted() == {(ADA, 1): 0, (ME, 1): 4}
    assert at.feed(9) == [(ME, (10,))]
    at.apply(at.host.rest(False, at.now))
    assert at.granted() == {(ADA, 1): 2, (ME, 1): 2}
    assert at.feed(9) == [(ADA, (0,))]


def test_owner_task_limit_is_enforced():
    at = HostHarness(slots=4)
    at.open(ADA)
    for number in range(4):
        at.assign(ADA, 1, [number])
    at.apply(at.host.limit(2, at.now))
    assert at.granted() == {(ADA, 1): 2}
    assert at.feed(9) == [(ADA, (0,)), (ADA, (1,))]
    at.apply(at.host.limit(99, at.now))
    assert at.granted() == {(ADA, 1): 4}
    assert at.feed(9) == [(ADA, (2,)), (ADA, (3,))]


def test_slots_return_after_long_rest():
    at = HostHarness(slots=4)
    at.open(ADA)
    at.apply(at.host.rest(True, at.now))
    at.advance(IDLE_S * 9)
    at.granted()
    at.apply(at.host.rest(False, at.now))
    assert at.granted() == {(ADA, 1): 4}


def test_attack_work_sent_to_resting_device():
    at = HostHarness()
    at.apply(at.host.rest(True, at.now))
    at.open(ADA)
    assert at.granted() == {(ADA, 1): 0}
    at.assign(ADA, 1, [0])
    assert at.feed(9) == []
    at.recall(ADA, 1, [0])
    assert at.recalls[0].queued == [0]


# --- what leaders have no right to ---------------------------------------------------------------------------------


def test_attack_steps_of_another_leader():
    at = HostHarness()
    at.open(ADA, 1)
    at.assign(ADA, 1, [0], [1])
    at.feed(1)
    at.assign(BOB, 1, [5])
    at.drop(BOB, 1, [0, 1])
    at.recall(BOB, 1, [0, 1])
    at.close(BOB, 1, cancel=True)
    at.leaves(BOB)
    assert (at.recalls, at.forgotten, at.ended) == ([], [], [])
    assert at.feed(9) == [(ADA, (1,))]


@pytest.mark.parametrize("items", [Span(0, ITEMS_MAX + 1), Span(0, -4), Span(listed=[2, -7])])
def test_attack_invalid_numbers(items):
    at = HostHarness()
    at.open(ADA)
    at.apply(at.host.assign(ADA, AssignBatch(1, 1, items, b""), [], at.now))
    at.apply(at.host.cancel_items(ADA, CancelItems(1, items)))
    at.apply(at.host.return_items(ADA, ReturnItems(1, items)))
    assert at.feed(9) == []
    assert at.recalls == at.forgotten == []
    assert at.given_back() == [(ADA, [])]


def test_attack_duplicate_open():
    at = HostHarness()
    at.open(ADA, job="first")
    number = at.steps[ADA, 1]
    at.open(ADA, job="second")
    assert at.steps[ADA, 1] == number
    assert at.host.jobs() == {(ADA, "first")}


@pytest.mark.slow
def test_attack_too_many_steps():
    at = HostHarness()
    for step in range(STEPS_MAX):
        at.host.open(ADA, OpenStep(step, "job", b""), [], at.now)
    at.open(ADA, STEPS_MAX)
    assert [(leader, step) for leader, step, _ in at.refused()] == [(ADA, STEPS_MAX)]
    at.open(BOB)
    assert at.refused() == []


def test_attack_a_step_with_too_many_batches_is_refused():
    at = HostHarness()
    at.open(ADA)
    batch = AssignBatch(1, 1, Span(0, 1), b"")
    for _ in range(QUEUE_MAX):
        at.host.assign(ADA, batch, [], at.now)
    assert at.refused() == []
    at.assign(ADA, 1, [0])
    assert [(leader, step) for leader, step, _ in at.refused()] == [(ADA, 1)]
    assert at.feed(9) == []


# --- whatever happens ----------------------------------------------------------------------------------------------


class RandomLeaders(RuleBasedStateMachine):
    """Leaders send anything in any order, and the pool ends what it has."""

    leaders = st.sampled_from([ADA, BOB, ME])
    steps = st.integers(0, 2)
    items = st.lists(st.integers(0, 6), max_size=3)

    def __init__(self) -> None:
        super().__init__()
        self.at = HostHarness(slots=3)
        self.slots: dict = {}

    @rule(leader=leaders, step=steps, priority=st.integers(0, 1), one=st.booleans(), wide=st.booleans())
    def open(self, leader, step, priority, one, wide):
        exclusive = ["Lab.Gpu"] if wide else []
        self.at.open(leader, step, f"job {step % 2}", priority=priority, one_at_a_time=one, exclusive=exclusive)

    @rule(leader=leaders, step=steps, items=items, blob=st.booleans())
    def assign(self, leader, step, items, blob):
        self.at.assign(leader, step, items, blobs=[BLOB] if blob else [])

    @rule(leader=leaders, step=steps, items=items)
    def recall(self, leader, step, items):
        self.at.recall(leader, step, items)

    @rule(leader=leaders, step=steps, items=items)
    def drop(self, leader, step, items):
        self.at.drop(leader, step, items)

    @rule(leader=leaders, step=steps, cancel=st.booleans())
    def close(self, leader, step, cancel):
        self.at.close(leader, step, cancel=cancel)

    @rule(leader=leaders)
    def leave(self, leader):
        self.at.leaves(leader)

    @rule(room=st.integers(0, 4))
    def feed(self, room):
        resting = self.at.host.slot_grants.resting
        fed = self.at.feed(room)
        assert len(fed) <= room
        assert not resting or {leader for leader, _ in fed} <= {ME}

    @rule(items=items)
    def finish(self, items):
        self.at.finish(*items)

    @rule(why=st.sampled_from(["", "", "gone"]))
    def fetched(self, why):
        if self.at.fetching:
            self.at.fetched(why=why)

    @rule(seconds=st.sampled_from([0.1, 0.3, 1.5]))
    def time(self, seconds):
        self.at.advance(seconds)

    @rule(resting=st.booleans())
    def rest(self, resting):
        self.at.apply(self.at.host.rest(resting, self.at.now))

    @invariant()
    def exclusive_steps_never_meet(self):
        exclusive = [each for each in self.at.host._steps.values() if each.exclusive and each.running]
        assert len(exclusive) <= 1

    @invariant()
    def the_pool_has_what_it_is_believed_to_have(self):
        running = {number for each in self.at.host._steps.values() for number in each.running}
        assert running == set(self.at.pool)

    @invariant()
    def nobody_waits_while_slots_are_free(self):
        """Steps have no slots only if other steps use all of them."""
        host = self.at.host
        served = [each for each in host._steps.values() if each.granted > 0]
        if host.unserved and any(not host.slot_grants.rests_for(each) for each in host._steps.values()):
            assert served or host.slot_grants.slots == 0

    def teardown(self):
        for leader in (ADA, BOB, ME):
            self.at.leaves(leader)
        assert self.at.host.jobs() == set()
        assert self.at.pool == {}
        assert self.at.feed(9) == []


TestWhatever = RandomLeaders.TestCase
TestWhatever.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)
