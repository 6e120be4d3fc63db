"""A worker that loses its leader keeps working, retains its results, and hands them to the next leader."""

from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from meshwit.model.ids import PeerId
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import (
    BatchesBegun,
    HandoverDone,
    HeldBatches,
    KeptResults,
    OpenStep,
    ResultsDurable,
    TaskResults,
    span,
)
from meshwit.peer.worker import leader_terms
from meshwit.peer.worker import orphaned_steps as limits
from meshwit.peer.worker.effects import PreparePoolStep
from meshwit.peer.worker.hosted_step import JOB_CHARS_MAX, PATH_LENGTH_MAX
from tests.peer.worker.host_harness import ADA, BLOB, BOB, ME, HostHarness

PATH = (4, 2)
CEM = PeerId("cem")


class Kept(HostHarness):
    """A worker with replicated steps; Ada leads by term 1, Bob by term 2, Cem by term 3.

    Attributes:
        prepared: numbers of the steps that the pool got.
    """

    terms = {ADA: (1, 0), BOB: (2, 1), CEM: (3, 2), ME: (2, 0)}

    def __init__(self, slots: int = 4) -> None:
        super().__init__(slots)
        self.prepared: list[int] = []

    def apply(self, effects) -> None:
        effects = list(effects)
        self.prepared += [each.number for each in effects if isinstance(each, PreparePoolStep)]
        super().apply(effects)

    def lead(self, leader: PeerId, step: int = 1, adopted=(), path=PATH, header: bytes = b"call", **more: Any) -> None:
        epoch, rank = self.terms[leader]
        opened = OpenStep(step, "job", header, path=path, epoch=epoch, rank=rank, adopted=list(adopted), **more)
        self.apply(self.host.open(leader, opened, [], self.now))

    def takes_over(self, leader: PeerId, job: str = "job") -> None:
        self.apply(self.host.on_takeover(job, Term(*self.terms[leader], leader), self.now))

    def resend(self, leader: PeerId) -> None:
        self.apply(self.host.resend("job", leader, self.terms[leader][0], self.now))

    def is_durable(self, leader: PeerId, upto: int, step: int = 1) -> None:
        self.apply(self.host.results_durable(leader, ResultsDurable(step, upto)))

    def ends(self, *items: int, over: bool = True, failed: bool = False) -> None:
        """End items of one batch; by default that ends the batch."""
        number = next(key for key, each in self.pool.items() if set(items) <= set(each.batch.items.numbers))
        failures = {items[0]: TaskFailure("raised", "ValueError", "no")} if failed else {}
        done = TaskResults(0, span(items), f"values {items}".encode(), b"", failures=failures)
        self.apply(self.host.batches.done(number, done, [b"beside"]))
        if over:
            self.finish(*items)

    def begins(self) -> None:
        """Begin all batches in the pool."""
        for number in list(self.pool):
            self.apply(self.host.batches.begun(number))

    def list_reports(self) -> list[tuple[PeerId, int, list[int], bool]]:
        """Batches in `HeldBatches` messages: leader, number, items, `begun`."""
        return [
            (leader, batch.batch, list(batch.items.numbers), batch.begun)
            for leader, message in self.heard(HeldBatches)
            for batch in message.batches
        ]

    def redone(self) -> list[tuple[PeerId, list[int]]]:
        return [(leader, list(message.items.numbers)) for leader, message in self.heard(KeptResults)]

    def done(self) -> list[tuple[PeerId, int, list[int], int]]:
        """Results that were sent: leader, step, items, number."""
        return [(to, said.step, list(said.items.numbers), said.number) for to, said in self.heard(TaskResults)]


def busy_worker(**more: Any) -> Kept:
    """A worker with items 1 to 4 of Ada: one batch runs, one is in the pool, two wait."""
    at = Kept(**more)
    at.lead(ADA)
    at.assign(ADA, 1, [0, 1], [2], [3], [4, 5])
    at.feed(1)
    at.begins()
    at.feed(1)
    at.sent.clear()
    return at


# --- results -------------------------------------------------------------------------------------------------------


def test_results_are_numbered_and_retained_until_durable():
    at = busy_worker()
    at.ends(0, over=False)
    at.ends(1)
    at.ends(2)
    assert at.done() == [(ADA, 1, [0], 1), (ADA, 1, [1], 2), (ADA, 1, [2], 3)]
    at.is_durable(ADA, 2)
    assert [list(each.done.items.numbers) for each in at.host.retained.of("job")] == [[2]]


def test_unreplicated_results_are_not_retained():
    at = Kept()
    at.open(ADA)
    at.assign(ADA, 1, [0])
    at.feed(1)
    at.ends(0)
    assert at.done() == [(ADA, 1, [0], 0)]
    assert at.host.retained.serial == 0


def test_failures_are_neither_numbered_nor_retained():
    at = busy_worker()
    at.ends(0, failed=True, over=False)
    at.ends(1)
    assert at.done() == [(ADA, 1, [0], 0), (ADA, 1, [1], 1)]


def test_retained_results_outlive_closed_step():
    at = busy_worker()
    at.ends(0, 1)
    at.ends(2)
    at.close(ADA)
    assert len(at.host.retained.of("job")) == 2
    at.is_durable(ADA, 1)
    assert len(at.host.retained.of("job")) == 1
    at.is_durable(ADA, 2)
    assert at.host.retained.of("job") == []


def test_finished_job_leaves_nothing():
    at = busy_worker()
    at.ends(0, 1)
    at.leaves(ADA)
    at.apply(at.host.on_job_end("job", at.now))
    assert at.host.retained.of("job") == []
    assert at.host.jobs() == set()
    assert at.pool == {}
    at.takes_over(BOB)
    assert at.heard(HeldBatches) == []


def test_job_end_stops_tasks_despite_live_leader():
    at = busy_worker()
    at.open(ADA, 2)
    at.apply(at.host.on_job_end("job", at.now))
    assert at.ended == [(at.steps[ADA, 1], True)], "the other job of the same name is kept by nobody"
    at.close(ADA)
    assert at.pool == {}


# --- without a leader ----------------------------------------------------------------------------------------------


def test_orphan_continues_silently():
    at = busy_worker()
    at.leaves(ADA)
    at.ends(0, 1)
    at.feed(9)
    at.begins()
    at.ends(3)
    at.advance(1)
    assert at.sent == []
    assert at.ended == []
    assert at.host.jobs() == {(ADA, "job")}
    assert at.host.free_slots == 2
    assert at.host.unserved, "time must pass"
    assert at.host.leaders() == []
    assert [list(each.done.items.numbers) for each in at.host.retained.of("job")] == [[0, 1], [3]]


def test_an_orphan_has_its_share_of_slots_while_it_works():
    at = busy_worker(slots=4)
    at.leaves(ADA)
    at.open(BOB, 9)
    at.assign(BOB, 9, [20])
    assert at.granted() == {(BOB, 9): 2}
    at.advance(limits.ORPHAN_S)
    assert at.granted() == {(BOB, 9): 4}


def test_an_orphan_ends_if_no_leader_comes_in_time():
    at = busy_worker()
    at.leaves(ADA)
    at.advance(limits.ORPHAN_S - 1)
    assert at.ended == []
    at.advance(1)
    assert at.ended == [(at.steps[ADA, 1], True)]
    assert at.host.jobs() == set()
    assert not at.host.unserved
    assert at.feed(9) == []


def test_an_orphan_ends_with_its_last_batch():
    at = Kept()
    at.lead(ADA)
    at.assign(ADA, 1, [0])
    at.feed(1)
    at.leaves(ADA)
    at.ends(0)
    at.advance(0.25)
    assert at.ended == [(at.steps[ADA, 1], False)]
    assert not at.host.unserved


def test_idle_and_unreplicated_steps_end_with_leader():
    at = Kept()
    at.lead(ADA, 1)
    at.open(ADA, 2)
    at.assign(ADA, 2, [0])
    at.feed(1)
    at.leaves(ADA)
    assert len(at.ended) == 2
    assert at.host.jobs() == set()


def test_unavailable_blob_fails_only_its_orphan_batch():
    at = Kept()
    at.lead(ADA)
    at.assign(ADA, 1, [0])
    at.assign(ADA, 1, [1], blobs=[BLOB])
    at.leaves(ADA)
    at.fetched(why="nobody has it")
    assert at.feed(9) == [(ADA, (0,))]
    assert at.sent[1:] == []
    at.takes_over(BOB)
    assert [items for _, _, items, _ in at.list_reports()] == [[0]]


# --- a new leader --------------------------------------------------------------------------------------------------


def test_handover_lists_batches_and_results_then_ends():
    at = busy_worker()
    at.ends(0, over=False)
    at.leaves(ADA)
    at.sent.clear()
    at.takes_over(BOB)
    kinds = [type(message) for _, message in at.sent]
    assert kinds == [HeldBatches, KeptResults, HandoverDone]
    assert at.list_reports() == [
        (BOB, 1, [1], True),
        (BOB, 2, [2], False),
        (BOB, 3, [3], False),
        (BOB, 4, [4, 5], False),
    ]
    [(_, redone)] = at.heard(KeptResults)
    assert (redone.job, redone.path, redone.header) == ("job", PATH, b"values (0,)")
    assert at.heard(HandoverDone) == [(BOB, HandoverDone("job", 2))]


def test_handover_includes_term_and_basis():
    at = Kept()
    at.lead(ADA, since=7)
    at.assign(ADA, 1, [0, 1])
    at.feed(1)
    at.ends(0, over=False)
    at.leaves(ADA)
    at.takes_over(CEM)
    messages = [message for _, message in (*at.heard(HeldBatches), *at.heard(KeptResults))]
    assert [(each.epoch, each.leader, each.since) for each in messages] == [(1, ADA, 7)] * 2


def test_handover_of_unknown_job_is_empty():
    at = Kept()
    at.takes_over(BOB, "another job")
    assert at.sent == [(BOB, HandoverDone("another job", 2))]


def test_adopted_step_continues_with_new_numbers():
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.sent.clear()
    at.lead(BOB, 7, adopted=[(1, 100), (2, 101), (4, 102)])
    assert len(at.prepared) == 1, "the pool knows it"
    assert at.granted() == {(BOB, 7): 4}
    assert at.heard(BatchesBegun) == [(BOB, BatchesBegun(7, [100]))]
    assert at.given_back() == at.done() == []
    at.feed(9)
    at.begins()
    assert [number for _, said in at.heard(BatchesBegun) for number in said.batches if number > 100] == [101, 102]
    assert [tuple(each.batch.items.numbers) for each in at.pool.values()] == [(0, 1), (2,), (4, 5)], "3 was dropped"
    at.ends(0, 1)
    at.ends(4, 5)
    assert at.done() == [(BOB, 7, [0, 1], 1), (BOB, 7, [4, 5], 2)]
    at.assign(BOB, 7, [9])
    assert at.feed(1)
    assert at.host.leaders() == [BOB]
    at.close(BOB, 7)
    assert at.ended == [(at.prepared[0], True)]


def test_running_batches_that_are_not_adopted_are_dropped():
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.sent.clear()
    at.lead(BOB, 7, adopted=[(2, 50)])
    assert [each.items for each in at.forgotten] == [[0, 1]]
    at.begins()
    assert at.heard(BatchesBegun) == [(BOB, BatchesBegun(7, [50]))]
    at.ends(0, 1)
    assert at.done() == []
    assert at.host.retained.serial == 0


def test_no_adoption_restarts_step():
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.lead(BOB)
    assert at.ended == [(at.prepared[0], True)]
    assert len(at.prepared) == 2
    assert at.feed(9) == []


def test_results_after_handover_wait_for_opening():
    """The leader adopted batches by what it was told, and waits for their results."""
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.ends(0, over=False)
    at.ends(1, failed=True)
    at.ends(2)
    at.sent.clear()
    at.lead(BOB, 7, adopted=[(1, 100), (2, 101), (3, 102)])
    assert at.done() == [(BOB, 7, [0], 1), (BOB, 7, [2], 2)]
    assert at.given_back() == [(BOB, [1])], "it failed, and what it failed of was for another leader"
    at.is_durable(BOB, 2, step=7)
    assert at.host.retained.of("job") == []


def test_results_outlive_orphan_after_handover():
    at = Kept()
    at.lead(ADA)
    at.assign(ADA, 1, [0], [1])
    at.feed(2)
    at.leaves(ADA)
    at.takes_over(BOB)
    at.ends(0)
    at.ends(1, failed=True)
    at.advance(0.25)
    assert at.host.jobs() == set()
    at.lead(BOB, 7, adopted=[(1, 5), (2, 6)])
    assert at.done() == [(BOB, 7, [0], 1)]
    assert at.given_back() == [(BOB, [1])]


def test_take_back_survives_leader_loss():
    at = busy_worker()
    at.recall(ADA, 1, [1, 3])
    at.leaves(ADA)
    at.takes_over(BOB)
    assert [items for _, _, items, _ in at.list_reports()] == [[0, 1], [2], [4, 5]]
    [recall] = at.recalls
    at.host.batches.on_taken_back(recall.batches[0], [1])
    at.apply(at.host.recalled(recall.step, [3, 1], at.now))
    assert at.given_back() == [], "nobody asked, of those who are here"
    at.lead(BOB, 7, adopted=[(1, 1)])
    assert at.given_back() == [(BOB, [1])]


def test_orphan_waits_for_notified_leader():
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.advance(limits.ORPHAN_S * 3)
    assert at.ended == []
    at.leaves(BOB)
    at.advance(limits.ORPHAN_S - 1)
    assert at.ended == []
    at.takes_over(CEM)
    assert [leader for leader, *_ in at.list_reports()][-4:] == [CEM] * 4
    at.lead(CEM, adopted=[(4, 9)])
    assert at.feed(9) == [(ADA, (4, 5))]


def test_reconnected_leader_recovers_everything():
    at = busy_worker()
    at.ends(2)
    at.sent.clear()
    at.leaves(ADA)
    at.resend(ADA)
    assert [number for _, number, _, _ in at.list_reports()] == [1, 3, 4]
    assert at.redone() == [(ADA, [2])]
    assert at.heard(HandoverDone) == [(ADA, HandoverDone("job", 1))]
    at.lead(ADA, 1, adopted=[(1, 11), (3, 12), (4, 13)])
    at.ends(0, 1)
    assert at.done() == [(ADA, 1, [0, 1], 1)], "numbers begin anew with each opening"
    at.is_durable(ADA, 1)
    assert at.host.retained.of("job") == [], "what was told again before is durable with what came after"


def test_repeated_request_duplicates_no_result():
    at = busy_worker()
    at.ends(2)
    at.sent.clear()
    at.resend(ADA)
    assert at.sent == [(ADA, HandoverDone("job", 1))]
    at.takes_over(BOB)
    assert at.redone() == [(BOB, [2])]
    at.takes_over(BOB)
    assert at.redone() == []
    at.leaves(BOB)
    at.resend(BOB)
    assert at.redone() == [(BOB, [2])]


def test_first_handover_stays_valid_after_second():
    """The second message may arrive after it has decided."""
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.ends(0, 1)
    for _ in range(3):
        at.resend(BOB)
    at.sent.clear()
    at.lead(BOB, 7, adopted=[(1, 1), (2, 2)])
    assert at.refused() == at.given_back() == []
    assert at.done() == [(BOB, 7, [0, 1], 1)]


def test_outranked_leader_gets_nothing():
    at = busy_worker()
    at.takes_over(BOB)
    at.sent.clear()
    at.resend(ADA)
    at.takes_over(ADA)
    assert at.sent == []


def test_live_leader_is_superseded():
    """This happens when two parts of a mesh find each other again."""
    at = busy_worker()
    at.takes_over(BOB)
    assert [leader for leader, *_ in at.list_reports()] == [BOB] * 4
    at.sent.clear()
    at.assign(ADA, 1, [9])
    at.drop(ADA, 1, [0])
    at.is_durable(ADA, 1)
    at.close(ADA, 1, cancel=True)
    at.lead(ADA, 2, path=(5,))
    assert at.refused() == [(ADA, 2, "another peer leads this job now")]
    assert at.sent == at.ended == at.forgotten == []
    at.leaves(ADA)
    at.lead(BOB, 7, adopted=[(1, 1), (2, 2), (3, 3), (4, 4)])
    assert [items for _, items in at.feed(9)] == [(3,), (4, 5)]


def test_higher_term_opening_supersedes_unannounced():
    at = busy_worker()
    at.lead(BOB, 7, path=(9,))
    at.ends(0, 1)
    assert at.done() == []
    at.takes_over(BOB)
    assert [items for _, _, items, _ in at.list_reports()] == [[2], [3], [4, 5]]
    assert at.redone() == [(BOB, [0, 1])]
    at.assign(BOB, 7, [50])
    assert (BOB, (50,)) in at.feed(9), "its own step is as it was"


def test_a_peer_that_leads_and_works_follows_the_same_rules():
    at = Kept()
    at.lead(ME)
    at.assign(ME, 1, [0], [1])
    at.feed(1)
    at.takes_over(CEM)
    assert [(leader, items) for leader, _, items, _ in at.list_reports()] == [(CEM, [0]), (CEM, [1])]
    at.close(ME)
    at.lead(CEM, 3, adopted=[(1, 1), (2, 2)])
    at.ends(0)
    assert at.done() == [(CEM, 3, [0], 1)]


@pytest.mark.parametrize("first", [ME, ADA])
def test_attack_inheriting_rights_of_local_steps(first):
    """A step that another peer takes over is prepared in the pool anew, with that peer's rights."""
    at = Kept()
    at.lead(first, roots=["/home"], any_function=True)
    at.assign(first, 1, [0], [1])
    at.feed(1)
    at.takes_over(CEM)
    at.lead(CEM, 3, adopted=[(1, 1), (2, 2)])
    mine, theirs = at.prepared
    at.feed(9)
    assert {each.step: tuple(each.batch.items.numbers) for each in at.pool.values()} == {mine: (0,), theirs: (1,)}
    at.close(CEM, 3)
    assert at.ended == [(mine, True), (theirs, True)]


def test_blobs_are_fetched_from_new_leader():
    at = Kept()
    at.lead(ADA, blobs=[BLOB])
    at.assign(ADA, 1, [0], blobs=[BLOB])
    at.leaves(ADA)
    at.takes_over(BOB)
    lost = list(at.fetching)
    at.lead(BOB, adopted=[(1, 1)], blobs=[BLOB], holders=["cem"])
    new = at.fetching[len(lost) :]
    assert [each.holders for each in new] == [[CEM, BOB], [CEM, BOB]]
    for results in lost:
        at.fetched(results.key, why="it is gone")
    for results in new:
        at.fetched(results.key)
    assert at.refused() == []
    assert len(at.feed(9)) == 1


def test_different_call_at_same_path_adopts_nothing():
    """The leader before may have gone on from answers that the new one does not have, so its items were others."""
    at = busy_worker()
    at.ends(2)
    at.leaves(ADA)
    at.takes_over(BOB)
    at.ends(0, over=False)
    at.sent.clear()
    at.lead(BOB, 7, adopted=[(1, 1), (3, 3)], header=b"another call")
    assert at.given_back() == [(BOB, [0, 1, 3])]
    assert at.done() == []
    assert at.host.retained.of("job") == []
    assert at.ended == [(at.prepared[0], True)]


def test_large_handover_is_split(monkeypatch):
    monkeypatch.setattr(limits, "HELD_NUMBERS_MAX", 20)
    at = Kept()
    at.lead(ADA)
    at.assign(ADA, 1, *([10 * each, 10 * each + 5] for each in range(5)))
    at.leaves(ADA)
    at.takes_over(BOB)
    held = at.heard(HeldBatches)
    assert [len(message.batches) for _, message in held] == [2, 2, 1]


# --- nonsense ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("adopted", [[(99, 1)], [(1, 1), (-5, 2)], [(2**63, 2**63)]])
def test_attack_adopting_unheld_batches(adopted):
    """They would never have results."""
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.lead(BOB, 7, adopted=adopted)
    assert [(leader, step) for leader, step, _ in at.refused()] == [(BOB, 7)]
    assert at.host.jobs() == set()
    assert at.pool == {}


def test_attack_adopting_another_leaders_handover():
    at = busy_worker()
    at.leaves(ADA)
    at.takes_over(BOB)
    at.lead(CEM, 7, adopted=[(1, 1)])
    assert [(leader, step) for leader, step, _ in at.refused()] == [(CEM, 7)]


def test_attack_duplicate_batch_number():
    at = Kept()
    at.lead(ADA)
    for _ in range(2):
        at.assign(ADA, 1, [0, 1])
    for waiting in at.host._steps[ADA, 1].queue:
        waiting.batch = type(waiting.batch)(1, 5, waiting.batch.items, b"")
    at.feed(1)
    at.leaves(ADA)
    at.takes_over(BOB)
    at.lead(BOB, adopted=[(5, 2**62), (5, 8)])
    at.ends(0, 1)
    assert at.done() == [(BOB, 1, [0, 1], 1)]


@pytest.mark.parametrize(("step", "upto"), [(1, -1), (1, 0), (2, 5), (-1, 1), (2**63, 2**63)])
def test_attack_impossible_durable_counts_change_nothing(step, upto):
    at = busy_worker()
    at.ends(0, 1)
    at.is_durable(ADA, upto, step)
    at.is_durable(BOB, 1)
    assert len(at.host.retained.of("job")) == 1


@pytest.mark.parametrize("epoch", [0, -1])
def test_attack_invalid_term(epoch):
    at = busy_worker()
    at.apply(at.host.on_takeover("job", Term(epoch, 5, BOB), at.now))
    at.apply(at.host.on_takeover("j" * (JOB_CHARS_MAX + 1), Term(5, 5, BOB), at.now))
    assert at.sent == []
    at.ends(0, 1)
    assert at.done() == [(ADA, 1, [0, 1], 1)]


def test_attack_oversized_names():
    at = Kept()
    at.lead(ADA, 1, path=tuple(range(PATH_LENGTH_MAX + 1)))
    at.apply(at.host.open(ADA, OpenStep(2, "j" * (JOB_CHARS_MAX + 1), b"", epoch=3), [], at.now))
    for step in (1, 2):
        at.assign(ADA, step, [step])
    at.feed(9)
    at.leaves(ADA)
    assert at.host.jobs() == set()
    assert at.pool == {}


def test_attack_job_flood_keeps_recent_terms(monkeypatch):
    monkeypatch.setattr(leader_terms, "TERMS_MAX", 3)
    at = Kept()
    for job in range(9):
        at.host.on_takeover(f"job {job}", Term(5, 0, BOB), at.now)
    assert [at.host._terms.term(f"job {job}") is None for job in range(9)] == [True] * 6 + [False] * 3


def test_steps_of_finished_job_are_forgotten():
    at = Kept()
    for step in range(3):
        at.lead(ADA, step, path=(step,))
    at.open(ADA, 7, "other", path=(1,), epoch=1)
    at.open(ADA, 7, "other", path=(2,), epoch=1)
    for step in range(3):
        at.close(ADA, step)
    assert at.host._terms.opening(ADA, 2) is not None
    at.apply(at.host.on_job_end("job", at.now))
    assert [at.host._terms.opening(ADA, step) for step in range(3)] == [None] * 3
    assert at.host._terms.opening(ADA, 7) is not None
    at.apply(at.host.on_job_end("other", at.now))
    assert (at.host._terms._openings, at.host._terms._names) == ({}, {})


def test_attack_step_flood_keeps_recent_steps(monkeypatch):
    monkeypatch.setattr(leader_terms, "OPENINGS_MAX", 3)
    at = Kept()
    for step in range(9):
        at.lead(ADA, step, path=(step,))
        at.close(ADA, step)
    assert [at.host._terms.opening(ADA, step) is None for step in range(9)] == [True] * 6 + [False] * 3
    assert sum(map(len, at.host._terms._names.values())) == 3


def test_attack_orphan_flood_ends_oldest(monkeypatch):
    monkeypatch.setattr(limits, "ORPHANS_MAX", 2)
    at = Kept()
    for step in range(5):
        at.lead(ADA, step, path=(step,))
        at.assign(ADA, step, [step])
    at.feed(9)
    at.leaves(ADA)
    assert len(at.ended) == 3
    at.takes_over(BOB)
    assert [items for _, _, items, _ in at.list_reports()] == [[3], [4]]


def test_attack_duplicate_open_leaves_one_orphan():
    at = Kept()
    for step in (1, 2):
        at.lead(ADA, step)
        at.assign(ADA, step, [step])
    at.feed(9)
    at.leaves(ADA)
    assert len(at.ended) == 1
    at.takes_over(BOB)
    assert len(at.list_reports()) == 1


# --- whatever happens ----------------------------------------------------------------------------------------------


class Succession(RuleBasedStateMachine):
    """Leaders come, go, take over and open steps at random, and the pool ends what it has."""

    leaders = st.sampled_from([ADA, BOB, CEM, ME])
    steps = st.integers(0, 2)
    items = st.lists(st.integers(0, 6), min_size=1, max_size=3, unique=True)

    def __init__(self) -> None:
        super().__init__()
        self.at = Kept(slots=3)
        self.heard_of: dict[PeerId, set[int]] = {}

    @rule(leader=leaders, step=steps, path=st.integers(0, 1), adopts=st.booleans(), call=st.sampled_from([b"a", b"b"]))
    def open(self, leader, step, path, adopts, call):
        held = sorted(self.heard_of.get(leader, ())) if adopts else []
        self.at.lead(leader, step, [(old, old + 1000) for old in held], (path,), call)

    @rule(leader=leaders, step=steps, items=items, blob=st.booleans())
    def assign(self, leader, step, items, blob):
        self.at.assign(leader, step, items, blobs=[BLOB] if blob else [])

    @rule(leader=leaders, step=steps, items=items)
    def drop(self, leader, step, items):
        self.at.drop(leader, step, items)

    @rule(leader=leaders, step=steps)
    def close(self, leader, step):
        self.at.close(leader, step)

    @rule(leader=leaders, resend=st.booleans())
    def take_over(self, leader, resend):
        (self.at.resend if resend else self.at.takes_over)(leader)
        self.heard_of[leader] = {number for to, number, _, _ in self.at.list_reports() if to == leader}

    @rule(leader=leaders)
    def leave(self, leader):
        self.at.leaves(leader)

    @rule(leader=leaders, step=steps, upto=st.integers(-1, 4))
    def durable(self, leader, step, upto):
        self.at.is_durable(leader, upto, step)

    @rule(room=st.integers(0, 3))
    def feed(self, room):
        self.at.apply(self.at.host.next_batches(room))

    @rule(failed=st.booleans(), over=st.booleans())
    def end(self, failed, over):
        for submitted in list(self.at.pool.values())[:1]:
            self.at.ends(*submitted.batch.items.numbers, failed=failed, over=over)

    @rule(why=st.sampled_from(["", "gone"]))
    def fetched(self, why):
        if self.at.fetching:
            self.at.fetched(why=why)

    @rule(seconds=st.sampled_from([0.3, 40.0]))
    def time(self, seconds):
        self.at.advance(seconds)

    @rule()
    def over(self):
        self.at.apply(self.at.host.on_job_end("job", self.at.now))

    @invariant()
    def the_pool_has_what_it_is_believed_to_have(self):
        running = {number for each in self.at.host._all_steps() for number in each.running}
        assert running == set(self.at.pool)

    @invariant()
    def none_but_the_highest_is_obeyed(self):
        known = self.at.host._terms.term("job")
        assert all(each.term == known for each in self.at.host._steps.values())

    def teardown(self):
        self.at.apply(self.at.host.on_job_end("job", self.at.now))
        assert self.at.host.jobs() == set()
        assert self.at.pool == {}
        assert self.at.host.retained.bytes == 0


TestSuccession = Succession.TestCase
TestSuccession.settings = settings(max_examples=80, stateful_step_count=40, deadline=None)
