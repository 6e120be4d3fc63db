"""What it costs that `each` outlives its submitter: `python -m benchmarks.detached [NAME]`, on Linux as root."""

import argparse
import contextlib
import sys
import time
from functools import partial

import psutil

from benchmarks.ratio import Verdict, at_most, main, measure, report, row_of
from tests.file_view.user_hosts import desk_of


def against_attached(options: argparse.Namespace) -> list[Verdict]:
    """Until the last file is in the folder and the output is printed, on two hosts with two slots each."""
    with desk_of(2, "--slots", "2") as desk:
        shell, runs = desk.shell("work"), "'sleep 0.5; echo {} > {}.out' ::: $(seq 200)"
        lines = {"attached": f"each {runs}", "detached": f"meshwit result --wait $(each --detach {runs})"}
        check = "test $(cat *.out | wc -l) = 200 && rm *.out"
        contestants = {name: partial(shell, f"{line} && {check}") for name, line in lines.items()}
        rows = measure(contestants, rounds=options.rounds, work=200, unit="runs/s")
    report("200 runs of 0.5 s", rows)
    return [at_most("detached", 1.1, row_of(rows, "detached")["median_s"] / row_of(rows, "attached")["median_s"], "x")]


def growth(_: argparse.Namespace) -> list[Verdict]:
    """Time, and the peak memory of both peers with their processes, for ten times the runs."""
    (small_s, small_bytes), (large_s, large_bytes) = map(run_many, (10_000, 100_000))
    return [at_most("time", 10, large_s / small_s, "x"), at_most("memory", 10, large_bytes / small_bytes, "x")]


def run_many(count: int) -> tuple[float, int]:
    with desk_of(2, "--slots", "1") as desk:
        shell, began, peak = desk.shell("work"), time.perf_counter(), 0
        job = f"$(seq {count} | each --detach echo)"
        process = shell.start(f"meshwit result --quiet --wait {job} | sort -n | cmp - <(seq {count})")
        roots = [psutil.Process(started.pid) for started in (process, *(device.peer for device in desk.devices))]
        while process.poll() is None:
            with contextlib.suppress(psutil.Error):
                members = (member for root in roots for member in (root, *root.children(recursive=True)))
                peak = max(peak, sum(member.memory_info().rss for member in members))
            time.sleep(1)
        shell.finish(process)
        seconds = time.perf_counter() - began
    print(f"{count:,} runs: {seconds:.0f} s, {peak / 10**6:.0f} MB", flush=True)
    return seconds, peak


if __name__ == "__main__":
    every = {one.__name__: one for one in (against_attached, growth)}
    main([every[sys.argv.pop(1)]] if set(sys.argv[1:2]) & set(every) else list(every.values()), __doc__)
