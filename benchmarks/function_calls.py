"""One warm call of a Python function and its answer: `python -m benchmarks.function_calls`. Needs Linux and root.

The calls go to a worker process of the program, through the running peer of the device, and over TLS to another device,
which is a network namespace. The other tools run on the first device.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import meshwit
from benchmarks import contestants, work
from benchmarks.ratio import Verdict, at_most, main, measure_latencies, report, row_of
from tests.mesh.devices import Device, open_mesh
from tests.netlab import Netlab

CALLS = 500
SLOW_CALLS = 50
WORKERS = 2
HERE, PEER, TLS, POOL, RAY = "without a peer", "through the peer", "over TLS", "ProcessPoolExecutor", "Ray"


def function_calls(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, Netlab(2) as lab:
        made = [Device(lab.host(index), Path(name) / f"d{index}", f"d{index}") for index in range(2)]
        try:
            open_mesh(made, "--allow-pickle")
            command = [sys.executable, "-m", "benchmarks.function_calls", "--inside", str(options.rounds)]
            inside = made[0].host.popen(command, env=made[0].environment, stdout=subprocess.PIPE)
            said, _ = inside.communicate()
        finally:
            for device in made:
                device.stop()
    rows = json.loads(said)
    report("one call of a function and its answer", rows)
    seconds = {name: row["median_s"] for name in (HERE, PEER, TLS, POOL, RAY) if (row := row_of(rows, name))}
    targets = [(HERE, POOL, 1.5), (PEER, POOL, 2.0), (TLS, RAY, 1.0)]
    return [
        at_most(f"a call {mine}, over {other}", most, seconds[mine] / seconds[other], "x")
        for mine, other, most in targets
        if other in seconds
    ]


def _inside(rounds: int) -> None:
    """Measure on the first device, and print the rows."""

    def timed(call: Callable[[], object], count: int = CALLS) -> Callable[[], list[float]]:
        def times() -> Iterator[float]:
            for _ in range(count):
                began = time.perf_counter()
                assert call() == 7
                yield time.perf_counter() - began

        return lambda: list(times())

    with ExitStack() as stack:
        enter = stack.enter_context
        mine = {
            HERE: enter(meshwit.Executor(here=True)),
            PEER: enter(meshwit.Executor(requires='peer == "d0"')),
            TLS: enter(meshwit.Executor(requires='peer == "d1"')),
            POOL: enter(contestants.executor(WORKERS)),
        }
        calls = {name: timed(lambda pool=pool: pool.submit(work.echo, 7).result()) for name, pool in mine.items()}
        if (ray := enter(contestants.ray_cluster(WORKERS))) is not None:
            echo = ray.remote(work.echo)
            calls[RAY] = timed(lambda: ray.get(echo.remote(7)))
        if (dask := enter(contestants.dask_client(WORKERS))) is not None:
            calls["Dask"] = timed(lambda: dask.submit(work.echo, 7, pure=False).result(), SLOW_CALLS)
        if (parallel := enter(contestants.joblib_parallel(WORKERS))) is not None:
            calls["joblib"] = timed(lambda: parallel([(work.echo, (7,), {})])[0], SLOW_CALLS)
        print(json.dumps(measure_latencies(calls, rounds=rounds)))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"]:
        _inside(int(sys.argv[2]))
    else:
        main([function_calls], __doc__)
