"""Which calls of `Program.Run` a lender may get."""

import pytest

from meshwit.lang.check.checker import compile_script
from meshwit.lang.runtime.job_tasks import grid_tasks
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.peer.leader.steps.eligibility import why_not_borrowed
from meshwit.peer.leader.steps.step_settings import StepSettings, grid_settings
from meshwit.plugins.discovery import installed
from meshwit.plugins.variables.options import ProcessingOptions


@pytest.mark.parametrize(
    ("more", "is_lent"), [("", True), (", timeout: 5", True), (', local: ["/data"]', False), (", cache: true", False)]
)
def test_a_run_that_needs_a_member_stays_in_the_mesh(more, is_lent):
    text = f'Job:Main() {{ Grid.ForEach(n in [1, 2]) => Program.Run("echo {{}}", n{more}); }}'
    [(task, *_)] = grid_tasks(compile_script(text, installed().offer), "Main")
    calls = list(activities_in(task))
    settings = grid_settings(calls, ProcessingOptions(), StepSettings())
    settings = StepSettings(sends_files=True, needs_member=settings.needs_member)
    reason = why_not_borrowed([call.activity for call in calls], settings, ["programs", "activities"])
    assert (not reason) == is_lent, reason
