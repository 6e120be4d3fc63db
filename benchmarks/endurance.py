"""An hour of mixed jobs on five peers, to find leaks: `python -m benchmarks.endurance`, on Linux or macOS.

Each peer has its own home, cache and temporary folder. This process submits all jobs through the first, and is measured
too. A sample is taken at rest after each round of jobs. Growth is the minimum of the last third of the samples minus
that of the middle third: a leak raises it, and idle processes that come and go do not. The first third loads modules
and fills caches. Disk usage is compared with the default limits, which an hour does not reach.
"""

import argparse
import contextlib
import os
import socket
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil

import meshwit
from benchmarks.endurance_jobs import JOBS
from benchmarks.failover.crew import CONTROLLER, end_all, started_with, until
from benchmarks.loopback import Peers
from benchmarks.options import end_on_signals
from benchmarks.ratio import Verdict, at_most, tell
from meshwit.cli.hosting import json_log
from meshwit.files import cache_budget, log_file
from meshwit.peer.replication.store import history_store, job_store
from meshwit.workspace.commits import undo

PEERS = 5
REST_S = 5.0
ROUNDS_MIN = 3
GROWTH_MAX = {"MB": 3, "descriptors": 2, "threads": 2, "processes": 1, "temporary files": 2}
"""Allowed growth. A third of an hour has at least three rounds, so one leaked object per round exceeds each count."""
DISK_BYTES_MAX = {
    "home/peers/*/jobs.sqlite*": job_store.BYTES_MAX,
    "home/peers/*/past_jobs.sqlite*": history_store.BYTES_MAX,
    "home/peers/*/peer.log*": 2 * log_file.LOG_BYTES_MAX,
    "home/peers/*/events*": 2 * json_log.BYTES_MAX,
    "home/undo/**/*": undo.KEPT_BYTES_MAX,
    "cache/blo*/**/*": cache_budget.DEFAULT_BYTES,  # blobs and blocks
}
OTHER_FILES = "other files"
OTHER_BYTES_MAX = 50 * 10**6
"""For the files of a device that are limited only by age."""

Sample = dict[str, Counter[str]]
"""Usage by owner, then by the keys of GROWTH_MAX."""


class Device:
    """A peer's folders and processes."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.peers = Peers(folder, "Outlive", CONTROLLER)
        (folder / "tmp").mkdir()
        self.peers.environment |= {"MESHWIT_CACHE": str(folder / "cache")}
        self.peers.environment |= dict.fromkeys(("TMPDIR", "MESHWIT_SCRATCH"), str(folder / "tmp"))

    def start(self, *options: str) -> None:
        self.process = psutil.Process(self.peers.up(self.folder.name, *options)["pid"])

    def children(self) -> set[psutil.Process]:
        """The peer's descendants, and orphans that have its home."""
        found = {*self.process.children(recursive=True), *started_with(self.peers.home)}
        return found - {self.process, psutil.Process()}

    def sample(self) -> Sample:
        own = usage([self.process])
        own["temporary files"] = sum(len(folders + files) for _, folders, files in os.walk(self.folder / "tmp"))
        return {self.folder.name: own, f"{self.folder.name} children": usage(list(self.children()))}

    def disk_bytes(self) -> Counter[str]:
        patterns = {path: pattern for pattern in DISK_BYTES_MAX for path in self.folder.glob(pattern)}
        sizes: Counter[str] = Counter()
        for folder, _, names in os.walk(self.folder):
            for path in (Path(folder, name) for name in names):
                with contextlib.suppress(OSError):
                    sizes[patterns.get(path, OTHER_FILES)] += path.lstat().st_size
        return sizes


def usage(processes: Sequence[psutil.Process]) -> Counter[str]:
    total: Counter[str] = Counter()
    for process in processes:
        with contextlib.suppress(psutil.Error):
            total.update(
                MB=round(process.memory_info().rss / 10**6),
                descriptors=process.num_fds(),
                threads=process.num_threads(),
                processes=1,
            )
    return total


def cpu_seconds(devices: Sequence[Device]) -> float:
    """CPU time of all processes so far, with their ended children."""
    total = 0.0
    for process in {psutil.Process()}.union(*({device.process} | device.children() for device in devices)):
        with contextlib.suppress(psutil.Error):
            total += sum(process.cpu_times()[:4])
    return total


@contextlib.contextmanager
def mesh(folder: Path) -> Iterator[list[Device]]:
    """Start the devices, and make this process a client of the first."""
    first, *others = devices = [Device(folder / f"peer{number}") for number in range(PEERS)]
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with contextlib.ExitStack() as stack:
        for device in devices:
            stack.callback(end_all, device.peers.home)
        first.start("--new", "--port", str(port))
        token = first.peers.command("invite", "--token", "--mine").strip()
        for device in others:
            device.start("--invite", token, "--mine", "--peer", f"127.0.0.1:{port}")
        os.environ.update(first.peers.environment)
        tempfile.tempdir = None
        sys.path.append(str(first.folder / "plugin"))
        (folder / "work").mkdir()
        stack.enter_context(contextlib.chdir(folder / "work"))
        until(lambda: len(meshwit.peers()) == PEERS, "all peers have joined")
        yield devices


def run_round(submitter: Device) -> int:
    """Run every kind of job once; returns how many went wrong."""
    wrong = 0
    for job in JOBS:
        try:
            job(submitter.peers)
        except Exception as error:
            wrong += 1
            print(f"WRONG {job.__name__}: {error!r}", flush=True)
    return wrong


def growth_verdicts(samples: Sequence[Sample]) -> list[Verdict]:
    """For each quantity, the verdict on the owner with the most growth."""
    third = len(samples) // 3

    def growth(owner: str, quantity: str) -> float:
        values = [sample[owner][quantity] for sample in samples]
        return min(values[-third:]) - min(values[-2 * third : -third])

    verdicts = []
    for quantity, limit in GROWTH_MAX.items():
        amount, owner = max((growth(owner, quantity), owner) for owner in samples[0])
        verdicts.append(at_most(f"growth in {quantity} ({owner})", limit, amount, ""))
    return verdicts


def endure(devices: Sequence[Device], *, seconds: float, load: float) -> list[Verdict]:
    samples: list[Sample] = []
    disk_peaks: Counter[str] = Counter()
    wrong, started, cpu_before_s = 0, time.monotonic(), cpu_seconds(devices)
    print(f"Samples: {'/'.join(GROWTH_MAX)}")
    while time.monotonic() - started < seconds or len(samples) < ROUNDS_MIN:
        wrong += run_round(devices[0])
        time.sleep(max(REST_S, started + (cpu_seconds(devices) - cpu_before_s) / load - time.monotonic()))
        sample = {"caller": usage([psutil.Process()])}
        for device in devices:
            sample |= device.sample()
            disk_peaks |= device.disk_bytes()
        samples.append(sample)
        cpu_s, elapsed_s = cpu_seconds(devices) - cpu_before_s, time.monotonic() - started
        print(
            f"{elapsed_s / 60:.1f} min, {len(samples) * len(JOBS)} jobs, {cpu_s:.0f} s of CPU",
            f"disk {disk_peaks.total() / 10**6:.1f} MB",
            *(f"{owner} {'/'.join(map(str, counts.values()))}" for owner, counts in sample.items()),
            sep=", ",
            flush=True,
        )
    jobs = len(samples) * len(JOBS)
    limits = DISK_BYTES_MAX | {OTHER_FILES: OTHER_BYTES_MAX}
    return [
        Verdict(
            what="jobs with the right result", target=str(jobs), measured=str(jobs - wrong), ratio=1 - wrong / jobs
        ),
        *growth_verdicts(samples),
        *(at_most(name, limit / 10**6, disk_peaks[name] / 10**6, "MB") for name, limit in limits.items()),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--load", type=float, default=0.15, help="average share of one core; pauses fill the rest")
    options = parser.parse_args()
    end_on_signals()
    with tempfile.TemporaryDirectory(prefix="endurance-") as folder, mesh(Path(folder)) as devices:
        verdicts = endure(devices, seconds=60 * options.minutes, load=options.load)
    tell(verdicts)
    sys.exit(any(verdict["ratio"] < 1 for verdict in verdicts))


if __name__ == "__main__":
    main()
