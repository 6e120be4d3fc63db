"""The inputs of one workload on the caller's host, and the lines that are timed on them."""

import itertools
import re
import sys

from benchmarks.speedup.hosts import Hosts
from benchmarks.speedup.workloads import Workload
from tests.mesh.devices import wait_for

_seeds = itertools.count(1)
_ESTIMATE = re.compile(r"^took .*; about (?:(\d+) h ?)?(?:(\d+) min ?)?(?:([\d.]+) s)?", re.MULTILINE)


class Dataset:
    """New inputs in a folder of their own. All lines that run there must give the same result.

    Attributes:
        cpu_s: the CPU time of the latest line, without that of a peer.
    """

    def __init__(self, hosts: Hosts, workload: Workload, scale: int) -> None:
        self._hosts, self._workload, self._expected = hosts, workload, ""
        self._count, self.cpu_s = workload.count * scale, 0.0
        self.shell = hosts.desk.shell(f"work{(seed := next(_seeds))}")
        self.shell(f"set -e; seed={seed} count={self._count}; mkdir in; {workload.make}")

    def measure(self, line: str, cores: int = 1) -> float:
        """Return the seconds that a line takes on the first cores."""
        self.reset()
        seconds = self.run(line, self._hosts.cores[:cores], jobs=cores)
        self.check(line)
        return seconds

    def read_estimate(self) -> float | None:
        """Return the seconds that the latest job is said to take without meshwit; None if it has no estimate."""
        caller = self._hosts.caller

        def find_ended() -> str | None:
            latest = max(caller.get("jobs"), key=lambda job: job["started"])
            return latest["id"] if latest["state"] == "completed" else None

        wait_for(find_ended, "the job's end", caller)
        print(explained := caller.run_ok("explain", str(find_ended())), end="", file=sys.stderr)
        if found := _ESTIMATE.search(explained):
            return sum(unit * float(part) for unit, part in zip((3600, 60, 1), found.groups("0"), strict=True))
        return None

    def reset(self) -> None:
        """Remove the outputs."""
        # A virtual machine may drop idle pages within seconds, so that only some of the lines would read from disk.
        self.shell("rm -rf out; mkdir out; sync; find in -type f -exec cat {} + > /dev/null")

    def run(self, line: str, cores: list[str], *, jobs: int) -> float:
        """Run a line on these cores, and return its seconds."""
        pin = f"taskset -pc {','.join(cores)} $$ > /dev/null; jobs={jobs} count={self._count}"
        done = self.shell(f"{pin}; began=$EPOCHREALTIME; {{ {line}; }} >&2 && echo $began $EPOCHREALTIME && times")
        print(*done.stderr.splitlines()[-4:], sep="\n", file=sys.stderr)
        began, ended = map(float, done.stdout.split()[:2])
        self.cpu_s = sum(60 * int(part[1]) + float(part[2]) for part in re.finditer(r"(\d+)m([\d.]+)s", done.stdout))
        return ended - began

    def check(self, line: str) -> None:
        """Raise RuntimeError unless the outputs are those of the first line."""
        result = self.shell(self._workload.check).stdout
        self._expected = self._expected or result
        if result != self._expected or not any((self.shell.folder / "out").iterdir()):
            raise RuntimeError(f"`{line}` gave another result")
