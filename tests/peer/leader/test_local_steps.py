"""Calls that work on files of the leader's device: one step for all items, like other calls."""

import pytest

from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import InvokeControl
from meshwit.peer.leader.script.journal import Answer, Journal
from tests.peer.leader.leader_harness import OFFER, LeaderHarness, grid


def test_local_calls_of_a_grid_step_are_one_step():
    job = LeaderHarness(grid(500, "Lab.Read(x)"), workers={"here": 1, "den": 8})
    assert job.openings == [("here", 1)]
    assert job.works().variables == {"ys": list(range(1, 501))}
    assert job.openings == [("here", 1)]


@pytest.mark.parametrize("call", ["Lab.Double(Lab.Read(x))", "Lab.Read(Lab.Double(x))"])
def test_portable_call_is_not_pinned_to_leader(call):
    job = LeaderHarness(grid(2, call), workers={"here": 1})
    assert len(job.openings) == 2, "each call is placed on its own"
    assert job.works().state == "completed"


def test_local_call_results_of_older_release_replay():
    """There each item was a call of its own, under the path of the step, the item and the call."""
    text = f"Job:Main() {{ {grid(4, 'Lab.Read(x)')} }}"
    statement = compile_script(text, OFFER, "t.wit").jobs["Main"].body.statements[0]
    spread = statement.value
    while not isinstance(spread, InvokeControl):
        spread = spread.operand
    journal = Journal()
    for item, value in ((0, 100), (2, 300)):
        journal.record((spread.site, 1, item, spread.arrow.call.site), Answer(value))
    job = LeaderHarness(grid(4, "Lab.Read(x)"), journal=journal)
    assert job.works().variables == {"ys": [100, 2, 300, 4]}
