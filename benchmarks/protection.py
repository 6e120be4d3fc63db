"""What it costs that a plain `meshwit run` outlives its device: `python -m benchmarks.protection`, on Linux as root.

The same script runs on two hosts with and without protection. A second root folder turns that off, and leaves the
standby and everything else as they are.
"""

import argparse
import os
import sys
from functools import partial

from benchmarks.ratio import Verdict, at_most, main, measure, report, row_of
from tests.file_view.user_hosts import desk_of
from tests.jobs.slow_controller import install_slow_controller
from tests.programs.hosts import Shell

SCRIPT = """
Job:Main()
{
    Grid.ForEach(path in Files.Glob("in/*.txt")) => Convert(path);
}
Job:Convert(String:path)
{
    String:text = Slow.Compute(Files.ReadText(path), 1.0);
    Return(Files.WriteText("out/" + path, Text.Upper(text)));
}
"""
FILE_BYTES = 500_000


def minute(options: argparse.Namespace) -> list[Verdict]:
    """A job that is sent ahead while it keeps both hosts busy."""
    return [at_most("a job of a minute", 1.05, compare(120, options.rounds, is_long=True), "x")]


def short(options: argparse.Namespace) -> list[Verdict]:
    """A job that is not sent ahead."""
    return [at_most("a short job", 1.02, compare(12, options.rounds, is_long=False), "x")]


def compare(count: int, rounds: int, *, is_long: bool) -> float:
    """Return the ratio of the times with and without protection."""
    with install_slow_controller() as variables, desk_of(2, "--slots", "1", variables=variables) as desk:
        shell = desk.shell("work")
        (shell.folder / "job.wit").write_text(SCRIPT)
        shell("mkdir in")
        contestants = {
            "unprotected": partial(run, shell, count, "--root . --root in", is_protected=False),
            "default": partial(run, shell, count, "", is_protected=is_long),
        }
        rows = measure(contestants, rounds=rounds, work=count, unit="files/s")
    report(f"{count} files of {FILE_BYTES:,} bytes, with a second of computing each", rows)
    return row_of(rows, "default")["median_s"] / row_of(rows, "unprotected")["median_s"]


def run(shell: Shell, count: int, flags: str, *, is_protected: bool) -> None:
    """Run the script over new contents, since the other host keeps those that it has received."""
    for number in range(count):
        (shell.folder / f"in/{number}.txt").write_text(os.urandom(FILE_BYTES // 2).hex())
    messages = shell(f"meshwit run job.wit {flags} && test $(ls out/in | wc -l) = {count} && rm -r out").stderr
    assert ("may be switched off" in messages) == is_protected, messages


if __name__ == "__main__":
    every = {one.__name__: one for one in (minute, short)}
    main([every[sys.argv.pop(1)]] if set(sys.argv[1:2]) & set(every) else list(every.values()), __doc__)
