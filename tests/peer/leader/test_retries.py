"""Retries: failed items are tried again as often as the step says, and given up if another attempt is of no use."""

import pytest

from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.steps.retries import FINAL_KINDS, LOSSES_MAX, Retries
from meshwit.peer.leader.steps.step_settings import StepSettings

RAISED = TaskFault("raised", "no")
DEN = PeerId("den")


def test_each_item_has_its_own_retries():
    retries = Retries(StepSettings(retries=2))
    assert [retries.again(0, RAISED) for _ in range(3)] == [True, True, False]
    assert retries.again(1, RAISED)


@pytest.mark.parametrize("kind", sorted(FINAL_KINDS))
def test_deterministic_error_is_final(kind):
    assert not Retries(StepSettings(retries=5)).again(0, TaskFault(kind, "no"))


def test_at_most_once_item_has_no_retries():
    retries = Retries(StepSettings(retries=5, once=True))
    assert not retries.again(0, RAISED)
    fault = retries.lost(1, DEN, "den", final=True)
    assert fault is not None and "must not run twice" in fault.message


def test_item_is_abandoned_after_several_lost_peers():
    retries = Retries(StepSettings())
    assert [retries.lost(0, DEN, "den", final=False) for _ in range(LOSSES_MAX)] == [None] * LOSSES_MAX, "one peer"
    others = [retries.lost(0, PeerId(f"p{number}"), f"p{number}", final=False) for number in range(LOSSES_MAX - 1)]
    assert others[:-1] == [None] * (LOSSES_MAX - 2)
    assert others[-1] is not None and others[-1].kind == "killed"


def test_settling_resets_count():
    retries = Retries(StepSettings(retries=1))
    assert retries.again(0, RAISED)
    retries.forget(0)
    assert retries.again(0, RAISED)
