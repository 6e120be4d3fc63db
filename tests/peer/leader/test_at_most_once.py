"""Items that must not run twice: they are sent only after that is recorded, and a person decides about those that may
have run."""

from typing import Any

import pytest
from leader_harness import grid
from takeover_harness import DEN, LeaderTerm, compile_job, journal_of

from meshwit import events
from meshwit.peer.leader.effects import RecordAnswer, RecordResults

SENDS = grid(3, "Lab.Send(x)")


def test_items_are_sent_only_after_their_intent_is_recorded():
    term = LeaderTerm(compile_job(SENDS)).starts()
    assert term.sent == []
    assert {(each.peer, tuple(each.numbers)) for each in term.intents} == {
        (effect.peer, tuple(effect.numbers)) for effect in term.kept
    }
    term.durable()
    assert sorted(number for each in term.sent for number in each.numbers) == [0, 1, 2]
    assert term.ends().ending()[1] == {"ys": [0, 1, 2]}


def test_items_held_back_for_a_lost_peer_go_elsewhere():
    term = LeaderTerm(compile_job(SENDS)).starts()
    gone = {number for each in term.intents if each.peer == DEN for number in each.numbers}
    assert gone
    term.loses("den")
    term.durable()
    assert {each.peer for each in term.sent} == {"here"}
    assert term.ends().ending()[:2] == ("completed", {"ys": [0, 1, 2]})


def test_held_items_skip_ended_step_and_paused_peer():
    term = LeaderTerm(compile_job(SENDS)).starts()
    intents = list(term.intents)
    term.apply(term.leader.pause(0.0))
    term.durable()
    assert term.sent == []
    term.apply(term.leader.resume(0.0))
    term.durable()
    assert sorted(number for each in term.sent for number in each.numbers) == [0, 1, 2]
    term.apply(term.leader.cancel(0.0))
    for intent in intents:
        assert term.leader.intended(intent.step, intent.peer, intent.numbers, 0.0) == []


def test_slow_disk_is_not_peer_timeout():
    term = LeaderTerm(compile_job(SENDS)).starts()
    for _ in range(100):
        term.now += 0.1
        term.apply(term.leader.tick(term.now))
    term.durable()
    assert term.ends().ending()[0] == "completed"


def held_job(body: str = SENDS, **more: Any) -> tuple[LeaderTerm, LeaderTerm]:
    """Let a leader die together with `den`, which had begun an item, and let another take over."""
    first = LeaderTerm(compile_job(body), others=["den", "attic"]).starts()
    first.durable()
    return first, first.fail_over("attic", **more).starts()


def test_uncertain_items_need_decision():
    first, after = held_job("Int:n = Lab.Double(1);" + SENDS, id="cafe")
    assert after.leader.state.value == "running", "the script has not come so far"
    first.finishes(*first.unfinished()[0])
    first.durable()
    after = first.fail_over("attic", id="cafe").starts()
    assert after.over
    assert after.ending()[0] == "held"
    message = after.leader.failure.message
    assert "`Lab.Send`" in message and "`meshwit resume cafe --again`" in message and "--skip`" in message
    asked = {(number, who) for _, numbers, who in after.leader.questions for number in numbers}
    assert asked == {(number, each.peer) for each in first.sent[1:] for number in each.numbers}
    assert isinstance(after.events[-1], events.JobHeld)
    assert (after.sent, after.kept) == ([], [])
    assert sorted(after.leader.questions) == sorted(journal_of(after.view).undecided())


@pytest.mark.parametrize("again", [True, False])
@pytest.mark.parametrize("skips", [True, False])
def test_decision_is_applied(again, skips):
    body = grid(3, "Lab.Send(x)", **({"OnError": '"Skip"'} if skips else {}))
    _, after = held_job(body)
    journal = journal_of(after.view)
    for path, numbers, _ in after.leader.questions:
        journal.decide(path, numbers, again=again)
    third = LeaderTerm(compile_job(body), home="attic", others=[], journal=journal).starts().ends()
    state, variables, _, message = third.ending()
    if again:
        assert (state, variables) == ("completed", {"ys": [0, 1, 2]})
    elif skips:
        assert (state, variables, third.sent) == ("completed", {"ys": [None] * 3}, [])
        assert len(third.events_of(events.ItemFailed)) == 3
    else:
        assert state == "failed" and "decided not to run it again" in message and third.sent == []


@pytest.mark.parametrize("again", [True, False])
def test_uncertain_call_needs_decision(again):
    body = 'String:s = ""; Int:n = 0; Try { n = Lab.Send(5); } Catch(String:e) { s = e; }'
    _, after = held_job(body)
    assert (after.ending()[0], after.leader.failure.item) == ("held", None)
    ((path, numbers, who),) = after.leader.questions
    assert (numbers, who) == ([0], "here")
    journal = journal_of(after.view)
    journal.decide(path, [0], again=again)
    third = LeaderTerm(compile_job(body), home="attic", others=[], journal=journal).starts().ends()
    assert third.ending()[1]["n"] == (5 if again else 0)
    assert ("decided" in third.ending()[1]["s"]) is not again


def test_second_loss_needs_new_decision():
    _, after = held_job()
    journal = journal_of(after.view)
    for path, numbers, _ in after.leader.questions:
        journal.decide(path, numbers, again=True)
    third = LeaderTerm(compile_job(SENDS), home="attic", others=[], journal=journal).starts()
    assert third.kept
    for effect in third.kept:
        journal.intend(effect.path, effect.numbers, effect.peer)
    assert LeaderTerm(compile_job(SENDS), journal=journal).starts().ending()[0] == "held"


def test_finished_and_running_items_need_no_decision():
    first = LeaderTerm(compile_job(SENDS), others=["den", "attic"]).starts()
    first.durable()
    for who, step, batch, number in first.unfinished():
        if who != "den":
            first.finishes(who, step, batch, number)
    held = {number for who, _, _, number in first.unfinished() if who == "den"}
    assert held
    after = first.fail_over("attic", cut=3)
    for effect in first.kept[3:]:
        if isinstance(effect, RecordResults):
            after.apply(after.leader.learned(effect.path, effect.numbers, effect.values, 0.0))
    first.hand_over(after)
    after.starts()
    assert (after.ending()[0], after.leader.questions) == ("running", [])
    assert not held & {number for each in after.sent for number in each.numbers}
    assert after.ends().ending()[:2] == ("completed", {"ys": [0, 1, 2]})


def test_pending_decision_cancels_other_work():
    body = "Parallel.Invoke { Trace(Lab.Double(1)); Do(); }"
    jobs = "Job:Do() { Int:k = Lab.Double(9); Int:m = Lab.Send(k); }"
    first = LeaderTerm(compile_job(body, jobs), home="here", others=["den"]).starts()
    while not first.intents:
        first.finishes(*next(each for each in reversed(first.unfinished())))
    first.durable()
    kept = [each for each in first.kept if not isinstance(each, RecordAnswer)]
    after = LeaderTerm(compile_job(body, jobs), home="den", others=[], view=kept).starts()
    while not after.over:
        after.finishes(*after.unfinished()[-1])
    assert after.ending()[0] == "held"
    assert [each.cancel for each in after.ended][-1]
    assert after.work == {}


def test_job_waits_for_device_with_its_files():
    body = "Int:a = Lab.Double(4); Int:t = Lab.Read(a);"
    first = LeaderTerm(compile_job(body)).starts()
    first.finishes(*first.unfinished()[0])
    away = LeaderTerm(compile_job(body), journal=journal_of(first.kept), id="a1b2", files_at="rig").starts()
    assert away.leader.state.value == "held"
    assert away.leader.questions == []
    assert away.leader.failure is not None
    assert away.leader.failure.message == (
        "`Lab.Read` works on files on rig, where the job was submitted: it continues there when that device "
        "is back, or with `meshwit resume a1b2` there"
    )


def test_a_retained_result_answers_its_call():
    """This holds for calls that must not run twice, and also if the result arrives before the script reaches the
    call."""
    body = "Int:a = Lab.Send(7);"
    first = LeaderTerm(compile_job(body)).starts()
    first.durable()
    [intent] = [each for each in first.kept if type(each).__name__ == "RecordIntent"]
    later = LeaderTerm(compile_job(body), journal=journal_of(first.kept))
    later.apply(later.leader.learned(intent.path, [0], [7], 0.0))
    assert later.starts().ending()[:2] == ("completed", {"a": 7})
