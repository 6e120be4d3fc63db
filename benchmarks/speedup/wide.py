"""Measures what a workstation wastes: a caller on one core feeds many slots on the other.

The usual tool runs as many jobs on the worker's core. Each core's busy time comes from `/proc/stat`, so it includes the
kernel's work, and the machine must be quiet. Memory is the proportional set size of all processes on the worker's core,
the peer included.
"""

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.speedup.datasets import Dataset
from benchmarks.speedup.hosts import Hosts
from benchmarks.speedup.workloads import Workload

SLOTS = 16
SAMPLE_S = 0.5
COLUMNS = "usual tool", "worker, first", "worker, warm", "caller, warm", "MB: usual tool", "MB: worker"


class Usage(NamedTuple):
    """The CPU seconds of each host while a line ran, and the worker's peak memory."""

    caller_s: float
    worker_s: float
    worker_mb: float


def measure_wide(hosts: Hosts, workload: Workload, scale: int) -> dict[str, float]:
    """Return the figures by column. The warm job has new data, so only software is known to the worker."""
    first, second = Dataset(hosts, workload, scale), Dataset(hosts, workload, scale)
    caller_core, worker_core = hosts.cores
    _measure(hosts, first, workload.usual, worker_core)
    usual = _measure(hosts, second, workload.usual, worker_core)
    with hosts.second_host("--slots", str(SLOTS)):
        cold = _measure(hosts, first, workload.meshwit, caller_core)
        warm = _measure(hosts, second, workload.meshwit, caller_core)
    for data in (first, second):
        shutil.rmtree(data.shell.folder)
    figures = usual.worker_s, cold.worker_s, warm.worker_s, warm.caller_s, usual.worker_mb, warm.worker_mb
    return dict(zip(COLUMNS, figures, strict=True))


def summarize_wide(row: dict[str, float]) -> str:
    """Describe a row by its distance from the usual tool."""
    extra_mb = (row["MB: worker"] - row["MB: usual tool"]) / SLOTS
    return f"{row['worker, warm'] / row['usual tool']:.2f} times the CPU time, and {extra_mb:+.0f} MB per slot"


def _measure(hosts: Hosts, data: Dataset, line: str, core: str) -> Usage:
    data.reset()
    os.sched_setaffinity(0, {int(hosts.cores[0])})  # the sampling must not count as the worker's
    before, own_s = _read_busy_seconds(), time.process_time()
    with sample_memory(int(hosts.cores[1])) as samples:
        data.run(line, [core], jobs=SLOTS)
    after, own_s = _read_busy_seconds(), time.process_time() - own_s
    os.sched_setaffinity(0, set(map(int, hosts.cores)))
    data.check(line)
    caller_s, worker_s = (after[name] - before[name] for name in hosts.cores)
    return Usage(caller_s - own_s, worker_s, max(samples) / 1e6)


def _read_busy_seconds() -> dict[str, float]:
    busy = {}
    for name, *ticks in map(str.split, Path("/proc/stat").read_text().splitlines()):
        if name.startswith("cpu"):
            user, nice, system, _idle, _waiting, interrupts, soft_interrupts = map(int, ticks[:7])
            total = user + nice + system + interrupts + soft_interrupts
            busy[name.removeprefix("cpu")] = total / os.sysconf("SC_CLK_TCK")
    return busy


@contextlib.contextmanager
def sample_memory(core: int) -> Iterator[list[int]]:
    samples, has_ended = [0], threading.Event()

    def sample() -> None:
        while not has_ended.wait(min(SAMPLE_S, 0.05 * len(samples))):
            samples.append(sum(_measure_process(pid, core) for pid in psutil.pids()))

    (sampler := threading.Thread(target=sample)).start()
    try:
        yield samples
    finally:
        has_ended.set()
        sampler.join()


def _measure_process(pid: int, core: int) -> int:
    with contextlib.suppress(OSError, psutil.Error):
        if os.sched_getaffinity(pid) == {core}:
            return psutil.Process(pid).memory_full_info().pss
    return 0
