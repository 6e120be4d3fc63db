"""What a file view costs: `python -m benchmarks.file_view [NAME]`, on Linux as root.

Peers and commands run as ordinary users, and the second host has no programs. Needs ffmpeg, parallel and vde2.
"""

import argparse
import contextlib
import shutil
import statistics
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from benchmarks.ratio import Verdict, at_least, at_most, main, measure, measure_latencies, report, row_of
from tests.file_view.user_hosts import Desk, desk_of
from tests.mesh.devices import Device, wait_for
from tests.natlab import Natlab
from tests.programs.hosts import adopt

MBIT, ROUND_TRIP_MS = 100, 20
ENCODE = "ffmpeg -nostdin -v error -y -i {} -threads 1 -preset slow {}.mp4"
ANALYSE = "import pandas, sys; print(sum(pandas.read_csv(sys.argv[1]).describe().size for _ in range(COUNT)))"


def ratio_of(rows, name, other):
    return row_of(rows, name)["median_s"] / row_of(rows, other)["median_s"]


def scale_to(seconds, run):
    """The size with which `run` takes about this long."""
    size = 1
    while (took := measure({"trial": partial(run, size)}, rounds=1, work=1, unit="")[0]["median_s"]) < seconds / 3:
        size *= 3
    return max(1, round(size * seconds / took))


def make_clip(shell, name, frames):
    shell(f"ffmpeg -y -f lavfi -i testsrc2=s=640x360 -frames {frames} -c:v libx264 -preset ultrafast -crf 35 {name}")


def size_clip(shell, seconds):
    """The number of frames that take about this long to encode."""
    make_clip(shell, "trial.mov", 1500)
    return 5 * scale_to(
        seconds, lambda size: shell(ENCODE.replace("-threads", f"-frames {5 * size} -threads").format("trial.mov", "x"))
    )


def warm_tasks(options: argparse.Namespace) -> list[Verdict]:
    """One job of four tasks, one at a time, against a loop. The job's start counts."""
    verdicts = []
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("work")
        make_clip(shell, "clip.mov", size_clip(shell, 5))
        shell("seq 100000 > table.csv")
        count = 20 * scale_to(
            5, lambda size: shell(f"python -c '{ANALYSE.replace('COUNT', str(20 * size))}' table.csv")
        )
        shell(f"echo '{ANALYSE.replace('COUNT', str(count))}' > analyse.py")
        for name, task in {
            "ffmpeg": ENCODE.format("clip.mov", "{}"),
            "pandas": "python analyse.py table.csv > {}",
        }.items():
            contestants = {"loop": partial(shell, f"for n in 1 2 3 4; do {task.replace('{}', '$n')}; done")}
            for place, requires in {"this device": "home", "another device": "not home"}.items():
                contestants[place] = partial(shell, f"each --requires '{requires}' '{task}' ::: 1 2 3 4")
            rows = measure(contestants, rounds=options.rounds, work=4, unit="tasks/s")
            report(f"four {name} tasks", rows)
            verdicts += [
                at_most(f"{name} on {place}", 1.1, ratio_of(rows, place, "loop"), "x")
                for place in list(contestants)[1:]
            ]
    return verdicts


def large_folder(options: argparse.Namespace) -> list[Verdict]:
    verdicts = []
    with desk_of(2) as desk:
        shells = {count: desk.shell(str(count)) for count in (50, 50_000)}
        for count, shell in shells.items():
            shell(f"seq {count} | xargs touch")
        for requires in ("home", "not home"):
            line = f"each --requires '{requires}' 'wc -c {{}} > {{}}.out' ::: $(seq 50)"
            contestants = {f"{count:,} files": partial(shell, line) for count, shell in shells.items()}
            rows = measure(contestants, rounds=options.rounds, work=50, unit="runs/s")
            report(f"50 runs, {requires}", rows)
            verdicts.append(at_most(f"large folder, {requires}", 2, ratio_of(rows, "50,000 files", "50 files"), "x"))
    return verdicts


def short_runs(options: argparse.Namespace) -> list[Verdict]:
    with desk_of(1) as desk:
        shell, tools = desk.shell("work"), ("parallel", "meshwit each", "meshwit each --here")
        assert shell("each stat -f -c %T ::: .").stdout == "fuseblk\n"
        contestants = {tool: partial(shell, f"seq 2000 | {tool} true") for tool in tools}
        rows = measure(contestants, rounds=options.rounds, work=2000, unit="runs/s")
    report("2,000 runs of true", rows)
    return [verdict for tool in tools[1:] for verdict in at_least(f"{tool}: true", 1, rows, tool, ["parallel"])]


@contextlib.contextmanager
def distant_desk():
    """Two hosts whose link is slow in both directions."""
    with tempfile.TemporaryDirectory(dir="/srv") as base, Natlab(near="public", far="public") as lab:
        Path(base).chmod(0o755)
        made = [Device(host, Path(base, f"d{index}"), f"d{index}") for index, host in enumerate(lab.hosts.values())]
        desk = Desk(Path(base), made)
        with contextlib.ExitStack() as stack:
            for device, site in zip(made, ("near", "far"), strict=True):
                lab.limit(site, MBIT, queue_ms=50)
                desk.configure(device)
                stack.callback(device.stop)
            lab.delay("far", ROUND_TRIP_MS // 2)
            made[0].up("--new", "--slots", "1")
            made[0].wait_until_up()
            token = next(word for word in made[0].run_ok("invite", "--token").split() if len(word) > 40)
            made[1].up("--invite", token, "--slots", "1")
            wait_for(lambda: len(made[0].alive()) == len(made[1].alive()) == 2, "they meet", *made)
            adopt(*made)
            yield lab, desk


def slow_link(options: argparse.Namespace) -> list[Verdict]:
    with distant_desk() as (lab, desk):
        shell, worker = desk.shell("work"), desk.devices[1]

        def make_bare():
            worker.stop()
            shutil.rmtree(worker.cache / "blocks", ignore_errors=True)
            wait_for(lambda: "d1" not in desk.caller.alive(), "it leaves")
            worker.up("--slots", "1")
            wait_for(lambda: desk.caller.peers()["d1"]["route"] and "d0" in worker.alive(), "it is back", *desk.devices)

        def run_cold(line):
            make_bare()
            before, began = lab.received_bytes("far"), time.perf_counter()
            shell(line)
            return time.perf_counter() - began, lab.received_bytes("far") - before

        make_clip(shell, "short.mov", 10)
        firsts = [run_cold(f"each --requires 'not home' {ENCODE} ::: short.mov") for _ in range(options.rounds)]
        for seconds, size in firsts:
            print(f"first run: {seconds:.1f} s, {size / 1e6:.0f} MB, which take {size * 8 / MBIT / 1e6:.1f} s")
        excess = statistics.median(seconds - size * 8 / MBIT / 1e6 for seconds, size in firsts)
        make_clip(shell, "0.mov", size_clip(shell, 1))
        shell("for n in 1 2 3 4; do cp 0.mov $n.mov; done")
        jobs = {"without it": "--requires home", "with the bare device": ""}
        contestants = {
            name: lambda flag=flag: [run_cold(f"each {flag} {ENCODE} ::: ?.mov")[0]] for name, flag in jobs.items()
        }
        rows = measure_latencies(contestants, rounds=options.rounds)
    report("five clips of a second each", rows)
    return [
        at_most("first run beyond its transfer", 5, excess, " s"),
        at_most("short job with the device", 1.1, ratio_of(rows, "with the bare device", "without it"), "x"),
    ]


if __name__ == "__main__":
    every = {one.__name__: one for one in (warm_tasks, large_folder, short_runs, slow_link)}
    main([every[sys.argv.pop(1)]] if set(sys.argv[1:2]) & set(every) else list(every.values()), __doc__)
