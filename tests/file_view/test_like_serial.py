"""In views, generated jobs give the result of running their tasks one at a time, even if those share files."""

import json
import sys

import pytest

from tests.accounts import NO_RECALL, pin_default_folders
from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.processes

long = pytest.mark.long


def compare(desk, seeds, *, here):
    shell = desk.shell("cases")
    shell.variables |= pin_default_folders(desk.home)
    line = f"{sys.executable} -m tests.file_view.serial_comparison $PWD {seeds.start} {seeds.stop} {'here' * here}"
    process = shell.start(line)
    out, errors = process.communicate()
    assert process.returncode == 0, errors
    report = json.loads(out)
    print(json.dumps(report["counts"], indent=1))
    assert not report["faults"], "\n".join(report["faults"])
    return report["counts"]


@pytest.mark.parametrize(
    "seeds", [range(8), pytest.param(range(1000), marks=pytest.mark.very_long)], ids=["few", "all"]
)
def test_one_device_equals_a_serial_run(seeds):
    with desk_of(1, has_peers=False) as desk:
        counts = compare(desk, seeds, here=True)
    assert counts["dependent repeats"]
    assert len(seeds) < 1000 or counts.get("independent repeats", 0) < 0.02 * counts["independent runs"]


@long
@pytest.mark.parametrize(
    "seeds", [range(1000, 1040), pytest.param(range(1000), marks=pytest.mark.very_long)], ids=["few", "all"]
)
def test_two_hosts_equal_a_serial_run(seeds):
    with desk_of(2, "--slots", "1", variables={} if len(seeds) == 1000 else NO_RECALL) as desk:
        counts = compare(desk, seeds, here=False)
    assert counts["independent runs on d1"] > counts["independent runs"] / 10
    assert counts["calls in view"] and counts["dependent repeats"]
    assert len(seeds) < 1000 or counts.get("independent repeats", 0) < 0.02 * counts["independent runs"]
