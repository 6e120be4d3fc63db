"""What the sandbox costs, and how soon `meshwit rest` ends it: `python -m benchmarks.sandbox`. Needs Linux and root.

One device calls functions on three others: one for each Linux tier, and one with `--allow-pickle`.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import psutil

import meshwit
from benchmarks.ratio import Verdict, at_most, main, measure_latencies, report
from tests.mesh.devices import Device, devices, wait_for, wait_until_all_know

TIERS = ("bubblewrap", "landlock")
UNCONFINED = "unconfined"
SLEEPS = (
    "import ctypes, meshwit; meshwit.Executor(requires={!r}).submit(lambda: ctypes.CDLL(None).system(b'sleep 600'))"
)


def sandbox(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as folder, devices(4, Path(folder)) as (_, made):
        caller, *workers = made
        caller.up("--open", "--allow-pickle")
        caller.wait_until_up()
        for device, name in zip(workers, (*TIERS, UNCONFINED), strict=True):
            device.name, device.variables = name, {"MESHWIT_SANDBOX": name}
            device.up("--open", "--slots", "1", "--sandbox" if name in TIERS else "--allow-pickle")
        wait_until_all_know(made)
        for calls, title in ((0, "the first call of an executor"), (200, "a later call")):
            command = [sys.executable, "-m", "benchmarks.sandbox", "--inside", str(options.rounds), str(calls)]
            rows = caller.host.popen(command, env=caller.environment, stdout=subprocess.PIPE).communicate()[0]
            report(title, json.loads(rows))
        return [
            at_most(f"`meshwit rest` ends {worker.name}, at worst", 1.0, _rest_s(caller, worker, options.rounds), "s")
            for worker in workers[: len(TIERS)]
        ]


def _rest_s(caller: Device, worker: Device, rounds: int) -> float:
    """The longest time from starting the command until the task's process is gone."""
    assert worker.peer is not None
    peer, times = psutil.Process(worker.peer.pid), []
    code = SLEEPS.format(f"peer == '{worker.name}'")
    with caller.host.popen([sys.executable, "-c", code], env=caller.environment) as program:
        for _ in range(rounds):
            (task,) = wait_for(lambda: [each for each in peer.children(True) if each.name() == "sleep"], "it runs")
            began = time.perf_counter()
            rest = [sys.executable, "-m", "meshwit", "rest"]
            with worker.host.popen(rest, env=worker.environment, stderr=subprocess.DEVNULL):
                task.wait(60)
                times.append(time.perf_counter() - began)
            worker.run_ok("rest", "--end")
        program.kill()
    return max(times)


def _call_times(name: str, later_calls: int) -> list[float]:
    times = []
    with meshwit.Executor(requires=f"peer == '{name}'") as executor:
        for _ in range(1 + later_calls):
            began = time.perf_counter()
            assert executor.submit(abs, -7).result() == 7
            times.append(time.perf_counter() - began)
    return times[1:] or times


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"]:
        timed = {name: partial(_call_times, name, int(sys.argv[3])) for name in (UNCONFINED, *TIERS)}
        print(json.dumps(measure_latencies(timed, rounds=int(sys.argv[2]))))
    else:
        main([sandbox], __doc__)
