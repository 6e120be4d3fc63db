"""When a task that waits for files is given back to the caller's device."""

from __future__ import annotations

import pytest

from meshwit.workspace.file_view.task_recall import StallMeter


@pytest.mark.parametrize(
    ("waited_s", "task_s", "is_recalled"), [(0.1, 0.1, False), (1, 1.5, True), (1, 10, False), (60, 61, False)]
)
def test_a_young_task_that_mostly_waits_is_recalled(waited_s, task_s, is_recalled):
    assert StallMeter().add_wait(waited_s, task_s, is_lookup=False, was_queued=False) == is_recalled


@pytest.mark.parametrize("was_queued", [False, True])
def test_on_a_fast_link_a_slow_lookup_counts_only_behind_blocks(was_queued):
    meter = StallMeter()
    meter.add_wait(0.001, 1, is_lookup=True, was_queued=False)
    meter.begin_task()
    assert meter.add_wait(1, 1, is_lookup=True, was_queued=was_queued) == was_queued
