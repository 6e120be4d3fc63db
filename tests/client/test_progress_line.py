"""The line of a `map` counts what has ended, in a real terminal, and leaves what tasks print readable."""

import os
import subprocess
import sys

import pytest

from meshwit.client.executor import task_output
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.model.durations import format_duration
from tests.portability import IS_WINE

pytestmark = pytest.mark.processes

PROGRAM = """
import meshwit

def say(x):
    if x == 3:
        print("three")
    return x

if __name__ == "__main__":
    with meshwit.Executor(here=True) as executor:
        assert list(executor.map(say, range(12), progress=True)) == list(range(12))
"""


@pytest.mark.parametrize(
    ("total", "count", "elapsed_s", "text"),
    [
        (10, 0, 1, f"[{'.' * 30}] 0 of 10"),
        (10, 5, 60, f"[{'#' * 15}{'.' * 15}] 5 of 10, 1 min left"),
        (2000, 2000, 90, f"[{'#' * 30}] 2,000 of 2,000 in 1 min 30 s"),
        (None, 1234, 5, "1,234 ended in 5.0 s"),
        (0, 0, 0, f"[{'.' * 30}] 0 of 0 in 0.0 s"),
    ],
)
def test_line_shows_progress(total, count, elapsed_s, text):
    line = ProgressLine(total)
    for _ in range(count):
        line.ended()
    assert line.text(elapsed_s) == text
    line.close()


def test_terminal_shows_line_below_output(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    ours, theirs = os.openpty()
    with subprocess.Popen([sys.executable, "program.py"], cwd=tmp_path, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        seen = b""
        while True:
            try:
                seen += os.read(ours, 4096)
            except OSError:  # the program has ended
                break
    os.close(ours)
    assert process.returncode == 0, seen
    *_, last, rest = (line.rpartition("\r")[2] for line in seen.decode().replace("\r\n", "\n").split("\n"))
    assert last.startswith(f"[{'#' * 30}] 12 of 12 in ") and not rest
    assert "[3] three" in [line.rpartition("\r")[2] for line in seen.decode().replace("\r\n", "\n").split("\n")]


def test_a_log_gets_no_line(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    done = subprocess.run([sys.executable, "program.py"], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("[3] three\n", "")


@pytest.mark.skipif(IS_WINE, reason="importing jupyter_client has stalled under Wine")
def test_notebook_shows_line(tmp_path, monkeypatch):
    nbclient, nbformat = map(pytest.importorskip, ("nbclient", "nbformat"))
    monkeypatch.chdir(tmp_path)
    notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(PROGRAM)])
    nbclient.NotebookClient(notebook, timeout=60, kernel_name="python3").execute()
    shown = "".join(each.text for each in notebook.cells[0].outputs if each.name == "stderr")
    assert f"\r[{'#' * 30}] 12 of 12 in " in shown


def test_earlier_results_do_not_shorten_the_time_left():
    line = ProgressLine(100, earlier=80)
    line.advance_to(90)
    line.close()
    assert line.text(30.0).endswith(f"90 of 100, {format_duration(30.0)} left")


@pytest.mark.parametrize(
    ("printed", "shown"),
    [("\r 0%\r50%\r100%\n", ["100%"]), ("a\r\n\r\nb\r\n", ["a", "", "b"]), ("start\n1\r2\r", ["start", "2"])],
)
def test_a_bar_in_a_call_keeps_to_one_line(capsys, printed, shown):
    task_output.show(printed, 3, "")
    assert capsys.readouterr().out.splitlines() == [f"[3] {line}" for line in shown]
