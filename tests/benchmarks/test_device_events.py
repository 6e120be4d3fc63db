"""The benchmark of device events: its figures, and one event with real peers."""

import pytest

from benchmarks.device_events import play, table
from benchmarks.failover.notes import Run
from benchmarks.household import Absence, ideal_end, idle_until
from tests.netlab import require_netlab


@pytest.mark.parametrize(
    ("absences", "expected"),
    [
        ([], 10.0),
        ([Absence("a", 4.0, 4.0)], 10.0),  # something happened, but it worked on
        ([Absence("a", 4.5, 9.0)], 12.5),  # half a task is lost besides
        ([Absence("a", 2.0, 5.0), Absence("b", 2.0, 5.0)], 13.0),
        ([Absence("a", 0.0, 99.0)], 20.0),
    ],
)
def test_ideal_counts_only_present_devices(absences: list[Absence], expected: float):
    assert ideal_end(0.0, 20, 1.0, ["a", "b"], absences) == pytest.approx(expected, abs=0.51)


def test_device_resumes_after_pauses():
    others = [Run(number, "b", float(number), number + 1.0) for number in range(10)]
    at_once = [Run(number, "a", float(number), number + 1.0) for number in range(10)]
    assert idle_until([*others, *at_once], "a", 3.0) == 0
    assert idle_until([*others, *at_once[:3], *at_once[6:]], "a", 3.0) == 3.0
    assert idle_until([*others, *at_once[:3]], "a", 3.0) == 6.0, "never, while others worked"


@pytest.mark.long
def test_leader_survives_address_change():
    require_netlab()
    story = play("new-address", "leader", job_s=6.0, item_s=0.1)
    assert story.fault == "", story
    assert "new-address" in table([story])
    assert any("address 10.77.9." in line for line in story.told["doctor on d0"]), story
    assert not any("fail" in line for line in story.told["doctor on d0"]), story
