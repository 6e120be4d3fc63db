"""Many real peers on one machine: `python -m benchmarks.large_mesh [NAME]`, on Linux as root, with 20 GB of memory.

Each peer has a network namespace and one slot, and tasks only sleep. `--workers` sets the number of peers.
Multicast is blocked, as in most clusters: otherwise this machine would process every mDNS answer once per peer.
The peers use file views, unless `MESHWIT_FILE_VIEW` is `off`.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import psutil

from benchmarks.ratio import Verdict, at_most, main, measure, report
from meshwit.workspace.file_view.availability import is_wanted
from tests.accounts import COPIES, PATH
from tests.mesh.devices import Device, devices, wait_for
from tests.programs.hosts import Shell

PEERS, IDLE_PEERS = 100, 48
TASKS_PER_PEER, TASK_S = 6, 5
BUSY_LOOPS = 8
SETTLE_S, IDLE_S = 45, 20
COMMAND = "sleep {seconds}; echo {{}} $(hostname -I)"
FUNCTION = """import os, time
def work(number):
    time.sleep({seconds})
    return f"{{number}} {{os.getpid()}}"
"""
SCRIPT = """Job:Sleep() {{
    MapCollection:runs = Grid.ForEach(n in Int.Range(0, {count})) => Program.Run("{command}", n);
}}"""
MAP = "import meshwit, sleeping; print(*meshwit.map(sleeping.work, range({count})), sep='\\n')"
DASK = """import distributed, sleeping
with distributed.Client('{address}') as client:
    print(*client.gather(client.map(sleeping.work, range({count}), pure=False)), sep='\\n')"""


@contextlib.contextmanager
def start_mesh(count: int, *options: str) -> Iterator[list[Device]]:
    """Devices that join by a token with these options. Only the first sees the folder of `Workloads`."""
    with tempfile.TemporaryDirectory(dir="/srv") as base, devices(count, Path(base)) as (lab, made):
        (work := Path(base, "work")).mkdir()
        for device in made:
            device.variables |= {"PATH": PATH} | ({} if is_wanted(os.environ) else COPIES)
            lab.block_multicast(device.host.index)
        made[0].up("--new", "--slots", "1")
        made[0].wait_until_up()
        token = made[0].run_ok("invite", "--token", *options).strip()
        for number, device in enumerate(made[1:]):
            device.hidden = work
            device.up("--invite", token, *options, "--slots", "1")
            wait_for(lambda earlier=made[number]: " alive" in earlier.read_log(), "a start", patience_s=300)
        wait_for(
            lambda: sum(peer["own"] or not options for peer in made[0].get("peers")) == count, "all", patience_s=300
        )
        yield made


class Workloads:
    """The same tasks for each tool. A task returns its number, and its address or process id."""

    def __init__(self, made: list[Device], tasks_per_peer: int = TASKS_PER_PEER, seconds: float = TASK_S) -> None:
        self.shell, self.count = Shell(made[0].folder.parent / "work", made[0]), tasks_per_peer * len(made)
        self.command = COMMAND.format(seconds=seconds)
        self.hosts_used: dict[str, list[int]] = {}
        (self.shell.folder / "sleeping.py").write_text(FUNCTION.format(seconds=seconds))
        (self.shell.folder / "sleep.wit").write_text(SCRIPT.format(count=self.count, command=self.command))
        self.lines = {
            "script": "meshwit run sleep.wit --json",
            "each": f"seq 0 {self.count - 1} | each '{self.command}'",
            "map": f'PYTHONSAFEPATH= python -c "{MAP.format(count=self.count)}"',
        }

    def run(self, name: str) -> None:
        self.check(name, self.shell(self.lines[name]).stdout)

    def check(self, name: str, output: str) -> None:
        if name == "script":
            output = "\n".join(run["stdout"].strip() for run in json.loads(output)["variables"]["runs"])
        numbers, hosts = zip(*(line.split(maxsplit=1) for line in output.splitlines()), strict=True)
        assert sorted(map(int, numbers)) == list(range(self.count)), f"{name} has a wrong result"
        self.hosts_used.setdefault(name, []).append(len(set(hosts)))

    def compare(self, rounds: int) -> list[Verdict]:
        contestants = {name: partial(self.run, name) for name in self.lines}
        report(f"{self.count} tasks", rows := measure(contestants, rounds=rounds, work=self.count, unit="tasks/s"))
        print(f"hosts used, from the warm-up on: {self.hosts_used}", flush=True)
        return [at_most(row["name"], 1.15, row["median_s"] / (TASKS_PER_PEER * TASK_S), "x ideal") for row in rows]


@contextlib.contextmanager
def busy_loops(count: int = BUSY_LOOPS) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            loop = subprocess.Popen([sys.executable, "-c", "while True: pass"])
            stack.callback(stack.enter_context(loop).kill)
        yield


def kill_leader_and_others(made: list[Device], work: Workloads) -> None:
    """Kill the submitter of a detached job and a fifth of the peers, but not the standbys, which store it."""
    job = work.shell(f"seq 0 {work.count - 1} | each --detach '{work.command}'").stdout.strip()
    wait_for(lambda: made[0].job(job).get("done", 0) >= len(made), "the first results", patience_s=300)
    standbys = made[0].job(job)["standbys"]
    others = [device for device in made if device.name not in standbys]
    for device in others[: 1 + len(made) // 5]:
        device.kill()
    work.check("killed", others[-1].run_ok("result", "--quiet", "--wait", job, patience_s=600))


def jobs(options: argparse.Namespace) -> list[Verdict]:
    """Undisturbed, beside busy loops, and with killed peers. A wrong result raises."""
    with start_mesh(options.workers or PEERS, "--mine") as made:
        time.sleep(SETTLE_S)
        verdicts = (work := Workloads(made)).compare(options.rounds)
        with busy_loops():
            for name in work.lines:
                began = time.monotonic()
                work.run(name)
                print(
                    f"{name} beside {BUSY_LOOPS} busy loops: right after {time.monotonic() - began:.0f} s", flush=True
                )
        began = time.monotonic()
        kill_leader_and_others(made, work)
        print(f"with the leader and {len(made) // 5} others killed: right after {time.monotonic() - began:.0f} s")
    return verdicts


def cold(options: argparse.Namespace) -> list[Verdict]:
    """The first `each` and the first map of a new mesh, and the median of later ones."""
    verdicts = []
    with start_mesh(options.workers or PEERS, "--mine") as made:
        time.sleep(SETTLE_S)
        work = Workloads(made)
        for name in ("each", "map"):
            ratios = []
            for _ in range(1 + options.rounds):
                began = time.monotonic()
                work.run(name)
                ratios.append((time.monotonic() - began) / (TASKS_PER_PEER * TASK_S))
                print(f"{name}: {ratios[-1]:.2f} times the ideal, on {work.hosts_used[name][-1]} hosts", flush=True)
            verdicts.append(at_most(f"first {name}", 1.5, ratios[0], "x ideal"))
            verdicts.append(at_most(name, 1.15, statistics.median(ratios[1:]), "x ideal"))
    return verdicts


def dask(options: argparse.Namespace) -> list[Verdict]:
    """The same tasks and hosts. It runs apart from `jobs`, so that neither tool pays for the other's idle workers."""
    with tempfile.TemporaryDirectory(dir="/srv") as base, devices(options.workers or PEERS, Path(base)) as (_, made):
        work, address = Workloads(made), f"{made[0].host.address}:8786"
        quiet = {"env": os.environ | {"PYTHONPATH": str(work.shell.folder)}, "stderr": subprocess.DEVNULL}
        made[0].popen([sys.executable, "-m", "dask", "scheduler", "--no-dashboard"], **quiet)
        worker = [sys.executable, "-m", "dask", "worker", address, "--nthreads", "1", "--no-nanny", "--no-dashboard"]
        for device in made:
            device.popen(worker, **quiet)
        connect = f"import distributed; distributed.Client('{address}', timeout=500).wait_for_workers({len(made)})"
        work.shell(f'python -c "{connect}"')
        work.lines = {"Dask": f'python -c "{DASK.format(address=address, count=work.count)}"'}
        work.compare(options.rounds)
    return []


def measure_idle_share(made: list[Device]) -> float:
    """The share of a core that one peer uses, with its child processes."""
    peers = [psutil.Process(device.peer.pid) for device in made]
    processes = [process for peer in peers for process in (peer, *peer.children(recursive=True))]
    before = sum(sum(process.cpu_times()[:2]) for process in processes)
    time.sleep(IDLE_S)
    return (sum(sum(process.cpu_times()[:2]) for process in processes) - before) / IDLE_S / len(made)


def idle(options: argparse.Namespace) -> list[Verdict]:
    count = options.workers or IDLE_PEERS
    with start_mesh(count) as made:
        time.sleep(SETTLE_S)
        share = statistics.median(measure_idle_share(made) for _ in range(options.rounds))
    print(f"an idle peer among {count}: {share:.2%} of a core")
    return []


if __name__ == "__main__":
    every = {benchmark.__name__: benchmark for benchmark in (jobs, cold, dask, idle)}
    main([every[sys.argv.pop(1)]] if set(sys.argv[1:2]) & set(every) else list(every.values()), __doc__)
