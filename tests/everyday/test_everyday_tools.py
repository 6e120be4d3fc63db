"""Everyday tools give their local results on a second device that has only meshwit, and are restored by content."""

import pytest

from tests.everyday.projects import Project
from tests.everyday.tools import TOOLS

pytestmark = pytest.mark.long
NEW_TERMINAL = "export TMUX_PANE=%7 TERM=screen WINDOWID=5 SSH_TTY=/dev/pts/9 SHLVL=4; cd in; cd .."


@pytest.mark.main_path(name="pytest")
@pytest.mark.parametrize("name", TOOLS)
def test_runs_on_another_device_equal_local_ones_and_are_not_repeated(desk, name):
    project = Project(desk, f"away-{name}", TOOLS[name], 3)
    with project.other_programs():
        found, expected = project.run("--requires 'not home'"), project.run_locally()
    assert expected.output or expected.files
    assert (found.output, found.files) == (expected.output, expected.files)
    assert list(found.devices) == ["d1"] and not found.repeats, found.messages


@pytest.mark.main_path(name="pandoc")
@pytest.mark.parametrize("name", TOOLS)
def test_only_a_real_change_is_a_miss(desk, name):
    project = Project(desk, f"cached-{name}", tool := TOOLS[name], 1)

    def run(before=":"):
        return project.run("--cache-by content", before)

    with project.other_programs():
        first = run()
        again = run(f"{NEW_TERMINAL}; git checkout -q other; git checkout -q main")
        assert list(again.devices) == ["cache"], f"{first.messages}\n{again.messages}"
        assert (again.output, again.files) == (first.output, first.files)
        assert "cache" not in run("export COLOUR=red").devices
        for edit in (tool.item, tool.script):
            project.commit(f"n=1; v=3\n{edit}")
            assert set((last := run()).devices) - {"cache"}
        expected = project.run_locally()
    assert (last.output, last.files) == (expected.output, expected.files)
