"""What a job prints at its end: one line after a success, and each cause once after a failure."""

import pytest

from meshwit.client.each.printing import CAUSES_SHOWN_MAX, RunFailures
from meshwit.client.each.runner import EndedRun
from meshwit.client.render.render_report import report_failure
from meshwit.model.time_account import DeviceTime, TimeAccount
from meshwit.programs.messages import RunReply
from meshwit.programs.templates import Inputs
from meshwit.reporting.closing_line import JobTime, format_closing

BOTH = DeviceTime("laptop", work_s=8), DeviceTime("den", work_s=5, startup_s=3)


@pytest.mark.parametrize(
    ("account", "gain"),
    [
        (TimeAccount(9, "laptop", 90, devices=BOTH), "; about 1 min 30 s on laptop alone"),
        (TimeAccount(9, "a; b", 16, devices=BOTH), "; about 16 s on a; b alone"),
        (
            TimeAccount(9, "laptop", 10.5, devices=BOTH),
            "; about 10 s on laptop alone, so the mesh did not help (see `meshwit explain`)",
        ),
        (TimeAccount(9, "laptop", why_no_estimate="the job was resumed", devices=BOTH), ""),
        (TimeAccount(9, "laptop", 8, devices=BOTH[:1]), ""),
        (TimeAccount(1, "laptop", 2, devices=BOTH), ""),
        (None, ""),
    ],
)
def test_the_line_has_the_time_once_and_the_gain_if_it_is_known(account, gain):
    assert format_closing("completed", JobTime.from_account(10, account)) == f"completed in 10 s{gain}"


def test_counts_devices_and_remarks_share_the_line():
    counts, devices = {"failed": 1, "skipped": 0}, {"laptop": 1, "den": 3}
    line = format_closing("4 runs", JobTime(2), "", "stopped", counts=counts, devices=devices)
    assert line == "4 runs in 2.0 s, 1 failed: 3 on den, 1 on laptop; stopped"


def report(*replies):
    """Return the lines that are printed while the runs end, and those that follow."""
    failures = RunFailures()
    runs = (EndedRun(0, Inputs([f"{number}.wav"], number), "", reply) for number, reply in enumerate(replies, 1))
    return list(filter(None, map(failures.add, runs))), list(failures.summarize())


def test_runs_with_one_exit_code_share_a_line():
    here, there = RunReply(exit_code=1, device="laptop"), RunReply(exit_code=1, device="den")
    assert report(here, RunReply(), there, RunReply(exit_code=2, device="den")) == (
        [],
        ["runs 1 (1.wav), 3 (3.wav) on den, laptop: exit code 1", "run 4 (4.wav) on den: exit code 2"],
    )
    assert report(*[here] * 100)[1][0].endswith("5 (5.wav) and 95 more on laptop: exit code 1")


@pytest.mark.parametrize("reply", [RunReply().failed("timed out after 2 s"), RunReply(signal=9)])
def test_a_cause_that_the_program_cannot_state_is_printed_at_once_and_not_again(reply):
    first = f"run 1 (1.wav): {reply.failure}"
    assert report(reply) == ([first], [])
    assert report(reply, reply, reply) == ([first], ["runs 2 (2.wav), 3 (3.wav): failed like run 1"])


def test_further_causes_are_counted():
    _, lines = report(*(RunReply(exit_code=code) for code in range(1, CAUSES_SHOWN_MAX + 4)))
    assert lines[CAUSES_SHOWN_MAX:] == ["3 runs failed for other reasons"]


def test_frames_with_one_error_state_it_once(capsys):
    failed = {4: "no camera", 2: "no camera", 3: "no memory"}
    for number in failed:
        report_failure(number, failed)
    lines = capsys.readouterr().err.splitlines()
    assert lines == ["frame 4 failed: no camera", "frame 2 failed like frame 4", "frame 3 failed: no memory"]
