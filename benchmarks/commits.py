"""What surviving a power cut costs short runs: `python -m benchmarks.commits`, on Linux as root.

One device runs the same job with meshwit, and with GNU parallel, which syncs nothing.
"""

import argparse
import compileall
import itertools
import time
from functools import partial

from benchmarks.ratio import Verdict, main, measure_latencies, seconds_text
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import ROOT

RUNS = 2000


def _compare(title: str, prepare: str, rounds: int) -> None:
    compileall.compile_dir(ROOT / "meshwit", quiet=2)
    numbers = itertools.count()
    with desk_of(1, has_peers=False) as desk:

        def time_job(tool: str) -> list[float]:
            shell = desk.shell(f"work{next(numbers)}")
            shell(f"{prepare}; sync")
            started = time.perf_counter()
            shell(f"seq {RUNS} | {tool} 'echo {{}} > {{}}.out'")
            seconds = time.perf_counter() - started
            assert shell.files() == {f"{number}.out": b"%d\n" % number for number in range(1, RUNS + 1)}
            return [seconds]

        tools = {"meshwit": "meshwit each", "parallel": "parallel"}
        rows = measure_latencies({name: partial(time_job, tool) for name, tool in tools.items()}, rounds=rounds)
    seconds = {row["name"]: 1 / row["rate"] for row in rows}
    print(f"{title}: " + ", ".join(f"{name} {seconds_text(seconds[name])}" for name in tools))


def new_files(options: argparse.Namespace) -> list[Verdict]:
    _compare(f"{RUNS:,} runs that create a file", "true", options.rounds)
    return []


def replaced_files(options: argparse.Namespace) -> list[Verdict]:
    _compare(
        f"{RUNS:,} runs that replace a file", f"for n in $(seq {RUNS}); do echo old > $n.out; done", options.rounds
    )
    return []


if __name__ == "__main__":
    main([new_files, replaced_files], __doc__)
