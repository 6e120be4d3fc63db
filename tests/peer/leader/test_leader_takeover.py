"""Takeover of a job by another leader: nothing recorded is computed again, and the outcome is the same."""

import random

import pytest
from leader_harness import OFFER as LAB
from leader_harness import LeaderHarness, grid, peer
from takeover_harness import DEN, LeaderTerm, assert_nothing_repeated, compile_job, run_with_takeovers

from meshwit import events
from meshwit.lang.control import Failure
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import RecordAnswer, RecordConclusion, RecordResults, RecordSleep, SendToWorker
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.protocol.tasks import CloseStep, HeldBatch, Span
from tests.lang.machine import OFFER as WORK
from tests.lang.machine import Machine, compiled
from tests.lang.random_scripts import random_script


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("first", range(0, 40, 10))
def test_random_jobs_have_the_same_outcome_under_any_leaders(first):
    """Loops, parallel blocks, Grid steps over calls of jobs, failures caught and not: three takeovers at any point."""
    for seed in range(first, first + 10):
        text = random_script(seed)
        arguments = random.Random(seed).choices(range(97), k=2)
        program = compiled(text)
        expected = tuple(Machine(program, *arguments).run())
        for order in range(2):
            term = run_with_takeovers(program, arguments, WORK, random.Random(order), 4)
            assert term.ending() == expected, f"seed {seed}, order {order}\n{text}"
            assert_nothing_repeated(term)


CHANCE = """
    Guid:g = NewGuid(); String:when = "" + DateTime.Now(); Int:n = 0;
    Timer(100, 400) { n = n + Lab.Double(1); }
    Array:ys = Grid.ForEach(x in Int.Range(0, 5)) => Inner(x);
    Try { n = n + Lab.Double(21); Trace("no", true); } Catch(String:e) { n = n + 1; }
    IntCollection:zs = Grid.ForEach(x in Int.Range(0, 40)) => Lab.Double(x + n);
    Parallel.ForEach(k in Int.Range(0, 3)) { Pause(50); Trace(NewGuid()); }
"""
INNER = """
Job:Inner(Int:a)
{
    IntCollection:inner = Grid.ForEach(x in Int.Range(0, a)) => Lab.Double(x + a);
    Return(inner, NewGuid());
}
"""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_random_values_times_and_nested_jobs_survive_takeovers(seed):
    program = compile_job(CHANCE.replace('String:when = "" + DateTime.Now(); ', ""), INNER)
    expected = LeaderTerm(program).starts().ends().ending()
    assert expected[0] == "completed"
    term = run_with_takeovers(program, [], LAB, random.Random(seed), 4)
    assert term.ending() == expected
    assert_nothing_repeated(term)


def test_clock_reading_is_replayed():
    program = compile_job('String:when = "" + DateTime.Now(); Int:n = Lab.Double(1);')
    first = LeaderTerm(program).starts()
    after = first.fail_over("den").starts()
    assert after.asked_inline == []
    assert after.ends().ending()[1] == first.ends().ending()[1]


# --- what is kept ------------------------------------------------------------------------------------------------


def test_a_job_that_is_not_replicated_records_nothing():
    job = LeaderHarness("Int:n = Lab.Double(1); Pause(5); " + grid(3))
    job.works().run_timers().works()
    assert (job.state, job.leader.journal_effects.answers) == ("completed", 0)


def test_results_are_recorded_before_the_end_of_their_step():
    term = LeaderTerm(compile_job("Int:n = Lab.Double(1);" + grid(3) + "Int:m = Lab.Double(2);")).starts().ends()
    kinds = [type(each).__name__ for each in term.kept]
    assert kinds == ["RecordAnswer", *["RecordResults"] * 3, "RecordConclusion", "RecordAnswer"]
    assert [each.since for each in term.kept] == [0, 1, 1, 1, 1, 2]
    assert {each.peer for each in term.kept if isinstance(each, RecordResults)} <= {"here", "den"}


def test_concurrent_commands_share_basis():
    body = "Parallel.Invoke { Trace(Lab.Double(1)); Trace(Lab.Double(2)); } Int:n = Lab.Double(3);"
    term = LeaderTerm(compile_job(body)).starts().ends()
    assert [each.since for each in term.kept] == [0, 0, 2]


def test_step_failure_is_recorded_and_replayed():
    program = compile_job(f"Try {{ {grid(3, 'Lab.Double(x / 0)')} }} Catch(String:e) {{ Int:n = Lab.Double(1); }}")
    first = LeaderTerm(program).starts()
    while not first.kept:
        first.finishes(*first.unfinished()[0])
    concluded = first.kept[-1]
    assert isinstance(concluded, RecordConclusion) and concluded.failure is not None
    after = first.fail_over("den").starts()
    assert [each.path for each in after.openings] != [concluded.path]
    assert after.ends().ending()[0] == "completed"


def test_unrunnable_step_failure_is_recorded():
    first = LeaderTerm(compile_job("Int:n = Lab.Read(1);"), others=[], home="here")
    first.leader._dispatcher.workers.clear()
    first.starts()
    (kept,) = first.kept
    assert isinstance(kept, RecordAnswer) and "no peer" in kept.answer.failure.message


def test_items_skipped_stay_skipped():
    body = grid(3, "Lab.Double(6 / x)", OnError='"Skip"')
    first = LeaderTerm(compile_job(body)).starts()
    while found := [each for each in first.unfinished() if each[3] == 0]:
        first.finishes(*found[0])
    after = first.fail_over("den").starts().ends()
    assert after.ending()[1] == {"ys": [None, 12, 6]}
    assert 0 not in {number for _, number in after.ran}


# --- time --------------------------------------------------------------------------------------------------------


def test_wait_keeps_its_deadline():
    first = LeaderTerm(compile_job("Pause(10000);"), now=5.0).starts()
    assert first.kept == [RecordSleep(first.kept[0].path, 0, 10.0)]
    after = first.fail_over("den", now=100.0).starts(4.0)
    assert after.leader.next_deadline() == 106.0
    assert after.kept == []
    after.advance(6.0)
    assert after.over
    assert [event.at for event in after.events_of(events.Completed)] == [10.0]


def test_overdue_wait_ends_immediately():
    after = LeaderTerm(compile_job("Pause(1000);")).starts().fail_over("den", now=50.0).starts(3.0)
    assert after.leader.next_deadline() <= 50.0
    after.advance(0.0)
    assert after.over


@pytest.mark.parametrize("until", [1e300, float("inf"), float("nan"), -1e300])
def test_record_cannot_extend_wait(until):
    first = LeaderTerm(compile_job("Pause(1000);")).starts()
    (slept,) = first.kept
    journal = Journal()
    journal.sleep(slept.path, until)
    after = LeaderTerm(compile_job("Pause(1000);"), journal=journal).starts()
    assert after.leader.next_deadline() <= 1.0


def test_a_timer_keeps_its_rhythm():
    """The leader dies while the block runs; the next round counts from the round before, not from the takeover."""
    first = LeaderTerm(compile_job("Int:n = 0; Timer(1000, 3000) { n = n + Lab.Double(1); }")).starts()
    first.advance(1.0)
    assert first.unfinished()
    after = first.fail_over("den").starts(1.6)
    after.finishes(*after.unfinished()[0])
    assert after.leader.next_deadline() == pytest.approx(0.4)  # at 2.0 s of the job
    after.advance(0.4)
    after.finishes(*after.unfinished()[0])
    third = after.fail_over("attic", now=10.0, journal=None).starts(2.5)
    assert third.leader.next_deadline() == pytest.approx(10.5)


def test_job_clock_continues():
    after = LeaderTerm(compile_job('Trace("x");')).starts().fail_over("den", now=7.0).starts(30.0)
    assert {event.at for event in after.events} == {30.0}


# --- what comes from elsewhere -----------------------------------------------------------------------------------


def test_early_results_are_used_when_step_starts():
    program = compile_job("Int:n = Lab.Double(1);" + grid(4))
    path = next(each.path for each in LeaderTerm(program).starts().ends().kept if isinstance(each, RecordResults))
    term = LeaderTerm(program)
    term.apply(term.leader.learned(path, [1, 3, 99, -1], [20, 60, 0, 0], 0.0))
    assert (term.kept, term.openings) == ([], [])
    term.starts().ends()
    first = next(each for each in term.kept if isinstance(each, RecordResults))
    assert (list(first.numbers), list(first.values), first.peer, first.since) == ([1, 3], [20, 60], "", 1)
    assert term.ending()[1] == {"n": 2, "ys": [0, 20, 4, 60]}
    assert {number for at, number in term.ran if at == path} == {0, 2}


def test_learned_results_cancel_running_items():
    term = LeaderTerm(compile_job(grid(4))).starts()
    (who, step, batch, number), *_ = term.unfinished()
    path = term.prepared[step].path
    term.apply(term.leader.begun(step, PeerId(who), [batch], 0.0))
    term.apply(term.leader.learned(path, [number, 77], [5, 0], 0.0))
    assert term.dropped[0] == (who, [number])
    assert (list(term.kept[0].numbers), term.kept[0].peer) == ([number], "")
    term.apply(
        term.leader.results(
            number=step,
            peer=PeerId(who),
            numbers=[number],
            values=[99],
            seconds=[0.1],
            faults={},
            outputs={},
            worker=0,
            now=0.0,
        )
    )
    assert term.ends().ending()[1]["ys"][number] == 5
    assert term.leader.explanations[1].failed == 0


def test_learned_results_complete_step():
    term = LeaderTerm(compile_job(grid(3))).starts()
    path = term.openings[0].path
    term.apply(term.leader.learned(path, range(3), [1, 2, 3], 0.0))
    assert term.over
    assert term.ending()[1] == {"ys": [1, 2, 3]}
    assert term.kept[-1] == RecordConclusion(path, 0)
    assert term.leader.learned(path, [0], [9], 0.0) == []


def test_results_learned_after_the_step_are_ignored():
    term = LeaderTerm(compile_job(grid(2) + "Int:n = Lab.Double(1);")).starts()
    path = term.openings[0].path
    while term.openings[-1].path == path:
        term.finishes(*term.unfinished()[0])
    before = len(term.kept)
    term.apply(term.leader.learned(path, [0], [9], 0.0))
    assert len(term.kept) == before
    assert term.leader.variables()["ys"] == [0, 2]


def test_learned_result_ends_running_call():
    term = LeaderTerm(compile_job("Int:n = Lab.Double(1);")).starts()
    path = term.openings[0].path
    term.apply(term.leader.answer_learned(path, Answer(7), 0.0))
    assert [each.cancel for each in term.ended] == [True]
    assert term.kept == [RecordAnswer(path, 0, Answer(7))]
    assert term.ending()[1] == {"n": 7}


def test_early_results_complete_calls_and_waits():
    program = compile_job("Int:n = Lab.Double(1); Pause(60000); Int:m = Lab.Double(n);")
    paths = [each.path for each in LeaderTerm(program).starts().ends().kept if isinstance(each, RecordAnswer)]
    term = LeaderTerm(program)
    for path, known in zip(paths, (Answer(3), Answer(), Answer(failure=Failure("no"))), strict=True):
        term.apply(term.leader.answer_learned(path, known, 0.0))
    term.starts()
    assert term.ending()[3] == "no"
    assert (term.ran, [each.since for each in term.kept]) == ([], [0, 1, 2])


# --- what peers hold ---------------------------------------------------------------------------------------------


def take_over_held_batches(body: str, begun: bool = True) -> tuple[LeaderTerm, LeaderTerm]:
    first = LeaderTerm(compile_job(body), home="here", others=["den", "attic"]).starts()
    if begun:
        for who, step, batch, _ in first.unfinished():
            if (who, step, batch) not in first.begun:
                first.begun.add((who, step, batch))
                first.apply(first.leader.begun(step, PeerId(who), [batch], 0.0))
    return first, first.fail_over("attic")


@pytest.mark.parametrize("strategy", ["Adaptive", "Queued", "Balanced"])
def test_workers_keep_the_batches_that_they_hold(strategy):
    first, after = take_over_held_batches(grid(30, strategy=strategy))
    held = {number for who, _, _, number in first.unfinished() if who == "den"}
    assert held
    first.hand_over(after)
    after.starts()
    opening = next(each for each in after.openings if each.peer == DEN)
    assert opening.adopted
    assert held <= {number for who, _, _, number in after.unfinished() if who == "den"}
    given = [number for each in after.sent for number in each.numbers]
    assert not held & set(given)
    assert after.ends().ending()[1] == {"ys": [2 * number for number in range(30)]}


def test_a_call_stays_with_the_worker_that_holds_it():
    first, after = take_over_held_batches("Int:n = Lab.Double(4);")
    path = first.openings[0].path
    after.held["den", path, 9] = {0: None}
    after.apply(after.leader.held(DEN, path, [HeldBatch(9, Span(0, 1), True)], 0.0))
    after.starts()
    assert [(each.peer, [old for old, _ in each.adopted]) for each in after.openings] == [("den", [9])]
    assert after.sent == []
    after.loses("den")
    assert [each.peer for each in after.sent] == ["attic"]
    assert after.ends().ending()[1] == {"n": 8}


def test_duplicate_item_stays_where_started():
    program = compile_job(grid(6))
    path = LeaderTerm(program).starts().openings[0].path
    term = LeaderTerm(program, others=["den", "attic"])
    for who, begun in (("attic", False), ("den", True)):
        term.held[who, path, 5] = {0: 0, 1: 1}
        term.apply(term.leader.held(PeerId(who), path, [HeldBatch(5, Span(0, 2), begun)], 0.0))
    term.starts()
    assert sum(number == 0 for *_, number in term.unfinished()) == 1
    assert {each.peer for each in term.openings} >= {"den", "attic"}, "batches not adopted are dropped by an opening"
    assert term.ends().ending()[1] == {"ys": [0, 2, 4, 6, 8, 10]}


def test_held_items_with_known_results_are_dropped():
    program = compile_job(grid(6))
    path = LeaderTerm(program).starts().openings[0].path
    term = LeaderTerm(program)
    term.held["den", path, 5] = {0: 0, 1: 1}
    term.apply(term.leader.held(DEN, path, [HeldBatch(5, Span(0, 2), False)], 0.0))
    term.apply(term.leader.learned(path, [0], [0], 0.0))
    term.starts()
    assert term.dropped == [("den", [0])]
    assert term.ends().ending()[1] == {"ys": [0, 2, 4, 6, 8, 10]}


def test_pending_items_that_a_late_worker_holds_stay_there():
    """A late peer keeps what it holds; a peer that was assigned items already is ignored."""
    term = LeaderTerm(compile_job(grid(50, strategy="Queued")), others=[]).starts()
    path = term.openings[0].path
    term.apply(term.leader.held(DEN, path, [HeldBatch(3, Span(40, 5), True)], 0.0))
    term.held["den", path, 3] = {number: number for number in range(40, 45)}
    term.apply(term.leader.worker_joined(peer("den", 2), 0.0))
    assert [[old for old, _ in each.adopted] for each in term.openings] == [[], [3]]
    before = len(term.openings)
    term.apply(term.leader.held(DEN, path, [HeldBatch(4, Span(46, 1), True)], 0.0))
    assert len(term.openings) == before
    assert term.ends().ending()[1] == {"ys": [2 * number for number in range(50)]}


def paused(*, begun: bool) -> LeaderTerm:
    """Take over a job that was paused while a peer held two of its items."""
    program = compile_job(grid(6))
    path = LeaderTerm(program).starts().openings[0].path
    term = LeaderTerm(program)
    term.held["den", path, 5] = {0: 0, 1: 1}
    term.apply(term.leader.held(DEN, path, [HeldBatch(5, Span(0, 2), begun)], 0.0))
    term.leader.begin_paused(0.0)
    term.starts()
    term.apply(term.leader.pause(0.0))
    return term


def test_pause_survives_takeover():
    term = paused(begun=True)
    assert term.openings and not term.sent
    assert [[old for old, _ in each.adopted] for each in term.openings if each.peer == "den"] == [[5]]
    term.apply(term.leader.resume(0.0))
    assert term.sent
    assert term.ends().ending()[1] == {"ys": [0, 2, 4, 6, 8, 10]}


def test_waiting_items_of_a_paused_job_are_taken_back():
    term = paused(begun=False)
    assert not any(items for batches in term.work.values() for items in batches.values())
    term.apply(term.leader.resume(0.0))
    assert term.ends().ending()[1] == {"ys": [0, 2, 4, 6, 8, 10]}


def test_impossible_held_batches_change_nothing():
    term = LeaderTerm(compile_job(grid(4)))
    for path in ((), (1, 1), (9, 9, 9)):
        batches = [HeldBatch(1, Span(-4, 3), True), HeldBatch(2, Span(7, 500), True), HeldBatch(3, Span(), False)]
        term.apply(term.leader.held(DEN, path, batches, 0.0))
    assert term.starts().ends().ending()[1] == {"ys": [0, 2, 4, 6]}


# --- stepping down -----------------------------------------------------------------------------------------------


def test_remote_job_end_frees_workers():
    term = LeaderTerm(compile_job(grid(4))).starts()
    effects = term.leader.step_down(1.0, over=True)
    reported = {each.peer: each.message for each in effects if isinstance(each, SendToWorker)}
    assert set(reported) == {each.peer for each in term.openings}
    assert set(reported.values()) == {CloseStep(term.openings[0].step, True)}
    assert term.leader.step_down(2.0, over=True) == []


def test_deposed_leader_sends_nothing():
    term = LeaderTerm(compile_job("Pause(1000);" + grid(4))).starts()
    term.advance(1.0)
    reported, step = len(term.events), term.openings[0].step
    term.leader.step_down(1.0)
    here = PeerId("here")
    effects = term.leader.results(
        number=step, peer=here, numbers=[0], values=[0], seconds=[0.1], faults={}, outputs={}, worker=0, now=1.0
    )
    effects += term.leader.worker_left(DEN, 1.0) + term.leader.worker_joined(peer("barn"), 1.0)
    effects += term.leader.tick(9.0) + term.leader.pause(9.0) + term.leader.resume(9.0) + term.leader.cancel(9.0)
    effects += term.leader.learned(term.openings[0].path, [0], [1], 9.0) + term.leader.refused(step, DEN, "no", 9.0)
    effects += term.leader.granted(step, here, 4, 9.0) + term.leader.heard(here, 9.0) + term.leader.turn(9.0)
    assert (effects, len(term.events), term.leader.state.value) == ([], reported, "running")
    assert (term.leader.next_deadline(), term.leader.wants_turn) == (None, False)
    term.leader.check()


def test_leader_waits_for_start():
    term = LeaderTerm(compile_job("Int:n = Lab.Double(1);"))
    term.apply(term.leader.worker_joined(peer("barn"), 0.0))
    term.apply(term.leader.heard(DEN, 0.0))
    assert (term.openings, term.leader.wants_turn) == ([], False)
    assert term.starts().ends().over


def test_replay_runs_only_recorded_work():
    program = compile_job("Int:n = Lab.Double(1);" + grid(3) + "Int:m = Lab.Double(n);")
    whole = LeaderTerm(program).starts().ends()
    replayed = whole.fail_over("den")
    replayed.leader.replay(0.0)
    assert replayed.ending() == whole.ending()
    part = whole.fail_over("den", cut=2)
    part.leader.replay(0.0)
    assert part.ending()[:2] == ("running", {"n": 2, "ys": None, "m": None})
    assert len(part.leader.partial()["ys"]) == 1
