"""`meshwit top`: the lines about jobs, and the keys on a real terminal."""

import os
import subprocess
import sys
import time

import pytest
from cli_process import environment

from meshwit.cli.commands.top import FROZEN, KEYS, job_view
from meshwit.peer.control.api import JobView
from tests.fake_jobs import FakeJobs, ServedJobs

pytestmark = pytest.mark.processes


def test_unfinished_jobs_have_a_bar():
    jobs = [
        JobView(id="a1", name="Film", done=10, total=20, remaining_s=65, leader="den"),
        JobView(id="a2", name="Old", state="completed"),
    ]
    _, header, line = [each.text for each in job_view(jobs)]

    assert header.split() == ["job", "state", "done", "left", "time", "leader"]
    assert "##########.........." in line and "10/20" in line and "1 min 5 s" in line
    assert [each.text for each in job_view(jobs[1:])] == ["", "no jobs running"]


def test_freeze_and_quit_keys(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")):
        keyboard, terminal = os.openpty()
        command = [sys.executable, "-m", "meshwit", "top", "--home", str(tmp_path)]
        process = subprocess.Popen(command, env=environment(), stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)
        shown = ""

        def read_until(text: str) -> None:
            nonlocal shown
            limit = time.monotonic() + 60
            while text not in shown:
                assert time.monotonic() < limit, shown
                shown += os.read(keyboard, 65536).decode()
            shown = ""

        read_until(KEYS)
        os.write(keyboard, b" ")
        read_until(FROZEN)
        os.write(keyboard, b" ")
        read_until(KEYS)
        os.write(keyboard, b"q")
        assert process.wait(30) == 0
        os.close(keyboard)
