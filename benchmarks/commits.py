"""What surviving a power cut costs short runs: `python -m benchmarks.commits`, on Linux as root.

One device runs the same job with this code, with release 0.1.2, which did not sync new contents, and with GNU parallel.
"""

import argparse
import compileall
import itertools
import time
from functools import partial

from benchmarks.ratio import Verdict, at_most, main, measure_latencies, seconds_text
from tests.file_view.user_hosts import desk_of
from tests.released.releases import FOLDER, TODAY, Release

RUNS = 2000


def _compare(title: str, prepare: str, rounds: int) -> float:
    """Return this code's time over that of the release."""
    with desk_of(1, has_peers=False) as desk:
        released, numbers = Release(FOLDER / "2013aef").unpack(desk.base / "release"), itertools.count()
        for code in (released, TODAY / "meshwit"):
            compileall.compile_dir(code, quiet=2)

        def time_job(tool: str) -> list[float]:
            shell = desk.shell(f"work{next(numbers)}")
            shell(f"{prepare}; sync")
            started = time.perf_counter()
            shell(f"seq {RUNS} | {tool} 'echo {{}} > {{}}.out'")
            seconds = time.perf_counter() - started
            assert shell.files() == {f"{number}.out": b"%d\n" % number for number in range(1, RUNS + 1)}
            return [seconds]

        tools = {"meshwit": "meshwit each", "0.1.2": f"PYTHONPATH={released} meshwit each", "parallel": "parallel"}
        rows = measure_latencies({name: partial(time_job, tool) for name, tool in tools.items()}, rounds=rounds)
    seconds = {row["name"]: 1 / row["rate"] for row in rows}
    print(f"{title}: " + ", ".join(f"{name} {seconds_text(seconds[name])}" for name in tools))
    return seconds["meshwit"] / seconds["0.1.2"]


def new_files(options: argparse.Namespace) -> list[Verdict]:
    ratio = _compare(f"{RUNS:,} runs that create a file", "true", options.rounds)
    return [at_most("time over that of 0.1.2", 1.1, ratio, "x")]


def replaced_files(options: argparse.Namespace) -> list[Verdict]:
    _compare(
        f"{RUNS:,} runs that replace a file", f"for n in $(seq {RUNS}); do echo old > $n.out; done", options.rounds
    )
    return []


if __name__ == "__main__":
    main([new_files, replaced_files], __doc__)
