"""Shows how a map scales with its number of small files: `python -m benchmarks.speedup.many_files`, on Linux as root.

Each call reads one file of 20 kB and writes another, on the second host. Every measurement has new peers, so that
their memory holds nothing of a larger job. Memory is the peak proportional set size of all processes of a host.
"""

import argparse
import statistics

from benchmarks.speedup.datasets import Dataset
from benchmarks.speedup.hosts import open_hosts
from benchmarks.speedup.wide import sample_memory
from benchmarks.speedup.workloads import WIDE_WORKLOADS

WORKLOAD = WIDE_WORKLOADS["small-calls"]


def measure(scale: int) -> tuple[float, float, float]:
    """Return the milliseconds per file, and the megabytes of the caller's host and of the worker's."""
    with open_hosts(1000, 0) as hosts, hosts.second_host():
        Dataset(hosts, WORKLOAD, 1).measure(WORKLOAD.meshwit)
        data = Dataset(hosts, WORKLOAD, scale)
        data.measure(WORKLOAD.usual)
        data.reset()
        with sample_memory(int(hosts.cores[0])) as of_caller, sample_memory(int(hosts.cores[1])) as of_worker:
            seconds = data.run(WORKLOAD.meshwit, hosts.cores[:1], jobs=1)
        data.check(WORKLOAD.meshwit)
    return 1000 * seconds / (WORKLOAD.count * scale), max(of_caller) / 1e6, max(of_worker) / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("thousands", nargs="*", type=int, default=[10, 100], help="of files")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print("| files | ms per file | MB: caller | MB: worker |\n| --- | --- | --- | --- |")
    for scale in options.thousands:
        rounds = [measure(scale) for _ in range(options.rounds)]
        file_ms, caller_mb, worker_mb = map(statistics.median, zip(*rounds, strict=True))
        print(f"| {WORKLOAD.count * scale:,} | {file_ms:.2f} | {caller_mb:.0f} | {worker_mb:.0f} |", flush=True)


if __name__ == "__main__":
    main()
