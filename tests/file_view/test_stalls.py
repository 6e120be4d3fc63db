"""When a task that waits for files is reported to the leader."""

import pytest

from meshwit.workspace.file_view.stalls import StallMeter, TaskWaits


@pytest.mark.parametrize(
    ("process", "waited_s", "task_s", "is_reported"),
    [(7, 0.1, 0.1, False), (7, 1, 1.5, True), (7, 1, 10, False), (7, 60, 61, True), (0, 1, 1, False)],
)
def test_a_task_that_mostly_waits_is_reported_if_it_could_start_again(process, waited_s, task_s, is_reported):
    waits = TaskWaits(process)
    waits.stalled_s = waited_s
    assert waits.take_report(task_s) == is_reported


def test_reports_become_rarer_as_a_wait_goes_on():
    waits, reported = TaskWaits(7), []
    for step in range(1, 60_000):
        waits.stalled_s = step / 100
        if waits.take_report(waits.stalled_s):
            reported.append(waits.stalled_s)
    assert reported[0] < 0.3 and reported[-1] > 570 and len(reported) < 200


@pytest.mark.parametrize("was_queued", [False, True])
def test_on_a_fast_link_a_slow_lookup_counts_only_behind_blocks(was_queued):
    meter = StallMeter()
    meter.counts(0.001, is_lookup=True, was_queued=False)
    assert meter.counts(1, is_lookup=True, was_queued=was_queued) == was_queued
    assert meter.counts(1, is_lookup=False, was_queued=False)
