"""Times whole commands with default settings: `python -m benchmarks.speedup [WORKLOAD...]`, on Linux as root.

Needs the extras `test` and `bench`, and parallel, ffmpeg, ImageMagick, sqlite3, gcc, rsync and sshd. Each measurement
on two hosts has data that no device has seen, and each result is compared with that of the usual tool.
"""

import argparse
import shutil
import statistics
from collections.abc import Sequence
from functools import partial

from benchmarks.speedup import wide
from benchmarks.speedup.datasets import Dataset
from benchmarks.speedup.hosts import Hosts, open_hosts
from benchmarks.speedup.workloads import ESTIMATED_WORKLOADS, WIDE_WORKLOADS, WORKLOADS, Workload

COLUMNS = "usual tool", "two cores", "one device", "two hosts, first", "two hosts, warm", "ssh or Dask"
ESTIMATE_COLUMNS = "usual tool", "its CPU time", "two hosts, warm", "estimate", "ratio"
RATIOS = {
    "the estimate over the usual tool's time": ("estimate", "usual tool"),
    "one device, time over the usual tool's": ("one device", "usual tool"),
    "two hosts at first, as a share of the speed of two cores": ("two cores", "two hosts, first"),
    "two warm hosts, as a share of the speed of two cores": ("two cores", "two hosts, warm"),
    "two warm hosts, speed over the usual tool's": ("usual tool", "two hosts, warm"),
    "two warm hosts, speed over that of ssh or Dask": ("ssh or Dask", "two hosts, warm"),
}


def measure_round(hosts: Hosts, workload: Workload, scale: int, *, with_rivals: bool) -> dict[str, float]:
    """Return the seconds by column."""
    first, second = Dataset(hosts, workload, scale), Dataset(hosts, workload, scale)
    seconds = {"usual tool": first.measure(workload.usual), "two cores": second.measure(workload.usual, cores=2)}
    seconds["one device"] = first.measure(workload.meshwit)
    for stored in (hosts.caller.cache / "blobs").glob("??/*"):  # it would spare the transfer of equal outputs
        stored.unlink()
    with hosts.second_host():
        seconds["two hosts, first"] = first.measure(workload.meshwit)
        seconds["two hosts, warm"] = second.measure(workload.meshwit)
    if with_rivals and workload.rival:
        with hosts.start_rivals(workload.rival) as variables:
            for data in (first, second) if "dask" in variables else (second,):  # Dask's workers keep their imports
                data.shell.variables |= variables
                seconds["ssh or Dask"] = data.measure(workload.rival)
    for data in (first, second):
        shutil.rmtree(data.shell.folder)
    return seconds


def measure_cold(hosts: Hosts, workload: Workload, scale: int) -> dict[str, float]:
    """Return only the two columns that show the share of a first job."""
    data = Dataset(hosts, workload, scale)
    seconds = {"two cores": data.measure(workload.usual, cores=2)}
    with hosts.second_host():
        seconds["two hosts, first"] = data.measure(workload.meshwit)
    shutil.rmtree(data.shell.folder)
    return seconds


def measure_alone(hosts: Hosts, workload: Workload, scale: int) -> dict[str, float]:
    """Return only the two columns that show meshwit's cost on one device."""
    data = Dataset(hosts, workload, scale)
    seconds = {"usual tool": data.measure(workload.usual), "one device": data.measure(workload.meshwit)}
    shutil.rmtree(data.shell.folder)
    return seconds


def measure_estimate(hosts: Hosts, workload: Workload, scale: int) -> dict[str, float]:
    """Return the estimate of a warm job on two hosts, and the time of the usual tool on the same inputs."""
    first, second = Dataset(hosts, workload, 1), Dataset(hosts, workload, scale)
    seconds = {"usual tool": second.measure(workload.usual), "its CPU time": second.cpu_s}
    with hosts.second_host():
        first.measure(workload.meshwit)
        seconds["two hosts, warm"] = second.measure(workload.meshwit)
        if (estimate := second.read_estimate()) is not None:
            seconds |= {"estimate": estimate, "ratio": estimate / seconds["usual tool"]}
    for data in (first, second):
        shutil.rmtree(data.shell.folder)
    return seconds


def print_row(cells: Sequence[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "workloads", nargs="*", metavar="WORKLOAD", help=", ".join(ESTIMATED_WORKLOADS | WIDE_WORKLOADS)
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=int, default=1, help="multiplies the number of inputs")
    parser.add_argument("--mbit", type=int, default=1000)
    parser.add_argument("--round-trip-ms", type=int, default=0)
    parser.add_argument("--rivals", action=argparse.BooleanOptionalAction, default=True)
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--cold", action="store_true", help="compare only the first job on two hosts with two cores")
    modes.add_argument("--alone", action="store_true", help="compare only one device with the usual tool")
    modes.add_argument("--estimate", action="store_true", help="compare the closing line with the usual tool")
    modes.add_argument("--wide", action="store_true", help=f"the CPU time and memory of a host with {wide.SLOTS} slots")
    options, rows = parser.parse_args(), {}
    workloads, columns = (WIDE_WORKLOADS, wide.COLUMNS) if options.wide else (WORKLOADS, COLUMNS)
    if options.estimate:
        workloads, columns = ESTIMATED_WORKLOADS, ESTIMATE_COLUMNS
    if unknown := set(options.workloads) - workloads.keys():
        parser.error(f"there is no workload {min(unknown)}")
    measure = measure_cold if options.cold else partial(measure_round, with_rivals=options.rivals)
    measure = wide.measure_wide if options.wide else measure_alone if options.alone else measure
    measure = measure_estimate if options.estimate else measure
    print_row(["CPU seconds" if options.wide else "seconds", *columns])
    print_row(["---"] * (1 + len(columns)))
    with open_hosts(options.mbit, options.round_trip_ms) as hosts:
        for name in options.workloads or workloads:
            rounds = [measure(hosts, workloads[name], options.scale) for _ in range(options.rounds)]
            complete = [column for column in rounds[0] if all(column in one for one in rounds)]
            row = rows[name] = {column: statistics.median(one[column] for one in rounds) for column in complete}
            cells = {column: f"{value:.2f}" if column == "ratio" else f"{value:.1f}" for column, value in row.items()}
            print_row([name, *(cells.get(column, "") for column in columns)])
    for name, row in rows.items() if options.wide else ():
        print(f"{name}: {wide.summarize_wide(row)}")
    for title, (above, below) in RATIOS.items():
        if ratios := [row[above] / row[below] for row in rows.values() if above in row and below in row]:
            print(f"{title}: {statistics.geometric_mean(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")


if __name__ == "__main__":
    main()
