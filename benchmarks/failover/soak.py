"""Soak test: many small jobs one after another, while worker processes are killed, to find leaks in peers.

Every peer leads some of the jobs, and works and stands by for others. Each is measured by itself, and at rest: while
jobs run, its memory changes by more than the growth. Growth of memory is the slope of a line through all samples (least
squares), not the difference of two.
"""

import argparse
import random
import statistics
import sys
import time
from collections.abc import Sequence
from typing import Any

import psutil

from benchmarks.failover.costs import ODD
from benchmarks.failover.crew import WORK, Crew, Member, check, crew
from benchmarks.failover.figures import Figure, figure

STEPS = """Job:Main(Int:count)
{
    Int:round = 0;
    IntCollection:results = [];
    While(round < 5)
    {
        results = Grid.ForEach(x in Int.Range(0, count)) => Outlive.Odd(x);
        round = round + 1;
    }
}
"""
TEXTS = """Job:Main(Int:count)
{
    StringCollection:texts = Grid.ForEach(x in Int.Range(0, count)) => Outlive.Text(x, 100000);
    IntCollection:results = Grid.ForEach(x in Int.Range(0, count)) => Outlive.Odd(x);
}
"""
SCRIPTS = (WORK, ODD, STEPS, TEXTS)
SAMPLES = 16
REST_S = 20.0
"""Pause before a sample, in which peers release the values of the last jobs from memory."""
WARM = 0.25
"""Share of the whole time at the start that does not count, since modules are loaded and caches filled."""
ENDS = 0.2
"""Share of the samples at each end whose medians are compared for the growth of a count."""
JOBS = 1000
"""Number of jobs to which the growth of memory is scaled."""
MEMORY = {"uss": "memory of its own", "rss": "resident memory"}
COUNTS = ("files", "children", "connections")


def measure(options: argparse.Namespace) -> tuple[list[Figure], list[dict[str, Any]]]:
    """Run jobs for a time, or a number of them, and measure the growth."""
    source = random.Random(options.seed)
    samples: list[dict[str, Any]] = []
    wrong: list[str] = []
    done = killed = 0
    with crew(4, options.keep) as made:
        for member in made.members:
            made.warm_up(member)
        began = time.monotonic()
        limit_s = options.minutes * 60

        def share() -> float:
            return float(done / options.jobs) if options.jobs else float((time.monotonic() - began) / limit_s)

        while share() < 1:
            killed += _one(made, SCRIPTS[done % len(SCRIPTS)], source, options, wrong)
            done += 1
            if share() >= (len(samples) + 1) / SAMPLES:
                time.sleep(REST_S)
                peers = {each.name: _of(each) for each in made.members}
                samples.append({"at": time.monotonic() - began, "share": share(), "jobs": done, "peers": peers})
                print(f"\rsoak: {share():.0%}, {done} jobs, {killed} killed ", end="", file=sys.stderr, flush=True)
        print(file=sys.stderr)
    found = [figure("soak", f"{done} jobs, {killed} worker processes killed: right", f"{done - len(wrong)}", f"{done}")]
    found += [figure("soak", f"  {each[:90]}", "failed") for each in wrong]
    return found + growth([each for each in samples if each["share"] > WARM]), samples


def _one(made: Crew, script: str, source: random.Random, options: argparse.Namespace, wrong: list[str]) -> int:
    """Run one job, and perhaps kill a worker process meanwhile; returns the number of killed ones."""
    leader, follower = source.choice(made.members), source.choice(made.members)
    count = source.randint(20, 60)
    notes = made.new_notes()
    arguments: list[Any] = [count, str(notes), 0.01] if script == WORK else [count]
    job = made.start(leader, follower, script, arguments, keep_s=options.keep_s)
    killed = 0
    if source.random() < options.kills:
        time.sleep(source.uniform(0.0, 0.1))
        workers = list(filter(_runs_tasks, source.choice(made.members).workers()))
        if workers:
            source.choice(workers).kill()
            killed = 1
    try:
        check(job.outcome(options.patience), count)
    except RuntimeError as reason:
        wrong.append(str(reason))
    finally:
        notes.unlink(missing_ok=True)
    return killed


def _runs_tasks(process: psutil.Process) -> bool:
    """Return whether a child of a peer is a worker process, and not one that leads scripts."""
    try:
        return "meshwit.peer.exec.worker_main" in process.cmdline()
    except psutil.Error:
        return False


def _of(member: Member) -> dict[str, float]:
    process = member.process
    memory = process.memory_full_info()
    files = getattr(process, "num_handles" if psutil.WINDOWS else "num_fds")()
    return {
        "uss": memory.uss / 1e6,
        "rss": memory.rss / 1e6,
        "files": files,
        "children": len(member.workers()),
        "connections": len(process.net_connections()),
    }


def growth(samples: Sequence[dict[str, Any]]) -> list[Figure]:
    """Figures of the growth of memory and of each count, with the peer in which it was greatest."""
    if len(samples) < 2 or samples[0]["jobs"] == samples[-1]["jobs"]:
        return [figure("soak", "growth", "too few samples", "5 MB, none leaked")]
    found: list[Figure] = []
    for kind, what in MEMORY.items():
        grown = {name: JOBS * _slope(samples, name, kind) for name in samples[0]["peers"]}
        each = ", ".join(f"{name} {value:+.1f}" for name, value in grown.items())
        most, last = max(grown, key=lambda name: grown[name]), samples[-1]["peers"]
        measured = f"{grown[most]:+.1f} MB ({each}), to {max(last[name][kind] for name in grown):.1f} MB"
        found.append(
            figure("soak", f"growth of {what} in {JOBS:,} jobs", measured, "at most 5 MB", list(grown.values()))
        )
    for kind in COUNTS:
        count = max(1, int(len(samples) * ENDS))
        grown = {}
        for name in samples[0]["peers"]:
            values = [each["peers"][name][kind] for each in samples]
            grown[name] = statistics.median(values[-count:]) - statistics.median(values[:count])
        most = max(grown, key=lambda name: grown[name])
        measured = f"{grown[most]:+.1f}, to {samples[-1]['peers'][most][kind]:.1f}"
        found.append(figure("soak", f"growth of {kind}", measured, "none", list(grown.values())))
    return found


def _slope(samples: Sequence[dict[str, Any]], name: str, kind: str) -> float:
    """Growth of a peer per job."""
    values = [each["peers"][name][kind] for each in samples]
    return statistics.linear_regression([each["jobs"] for each in samples], values).slope
