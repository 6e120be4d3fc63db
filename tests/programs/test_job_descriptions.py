"""What meshwit says about a job of programs: its command, and the devices that it does not use."""

from __future__ import annotations

import pytest


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "line",
    [
        "meshwit each --requires 'not home' echo ::: 1",
        "meshwit exec --requires home echo 1",
        "meshwit run --requires 'not home' job.wit",
        "meshwit run --requires 'peer == \"d1\"' job.wit",
    ],
)
def test_a_device_that_the_user_excludes_causes_no_warning(elsewhere, line):
    step = 'Grid.ForEach(n in [1, 2]) => Program.Run("echo {}", n)'
    (elsewhere.folder / "job.wit").write_text(f"Job:Main() {{ MapCollection:runs = {step}; }}")
    assert "left out" not in elsewhere(line).stderr
