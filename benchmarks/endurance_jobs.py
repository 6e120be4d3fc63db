"""The mixed jobs of `benchmarks.endurance`. Each runs in the current folder, and raises if its result is wrong."""

import os
import random
import time
from pathlib import Path

import meshwit
from benchmarks.failover.crew import PATIENCE_S, WORK, check
from benchmarks.loopback import Peers
from meshwit.outcome import JobState

ITEMS = 20
FAILING = """Job:Main(Int:count)
{
    IntCollection:results = Grid.ForEach(x in Int.Range(0, count)) => Outlive.Work(x, "", x - 1.0);
}
"""
"""Item 0 sleeps for a negative time, which raises."""


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise RuntimeError(f"expected {str(expected)[:200]}, got {str(actual)[:200]}")


def script(_: Peers) -> None:
    check(meshwit.run(WORK, 5 * ITEMS, "", 0.02), 5 * ITEMS)


def detached_script(_: Peers) -> None:
    job = meshwit.submit(WORK, ITEMS, "", 0.05)
    check(meshwit.attach(job.id).result(PATIENCE_S), ITEMS)


def cancelled_script(_: Peers) -> None:
    job = meshwit.submit(WORK, 1000, "", 0.3)
    time.sleep(1)
    job.cancel()
    expect(job.result(PATIENCE_S).state, JobState.CANCELLED)


def failing_script(_: Peers) -> None:
    expect(meshwit.submit(FAILING, 2).result(PATIENCE_S).state, JobState.FAILED)


def programs(device: Peers, *, detach: bool = False) -> None:
    """New inputs every time, whose outputs replace the previous ones: work for the caches and the undo journal."""
    inputs = {Path(f"{number}.in"): os.urandom(20_000).hex() for number in range(ITEMS // 2)}
    for path, content in inputs.items():
        path.write_text(content)
    command = ("sleep 0.2; tr a-f A-F < {} > {.}.out", ":::", *map(str, inputs))
    if detach:
        device.command("result", "--wait", device.command("each", "--detach", *command).strip())
    else:
        device.command("each", *command)
    for path, content in inputs.items():
        expect(path.with_suffix(".out").read_text(), content.upper())


def detached_programs(device: Peers) -> None:
    programs(device, detach=True)


def failing_programs(_: Peers) -> None:
    expect([row["exit_code"] for row in meshwit.each("sleep 0.1; exit {}", range(5))], list(range(5)))


def function_map(_: Peers) -> None:
    def reverse(data: bytes) -> bytes:
        time.sleep(0.1)
        return data[::-1]

    inputs = [os.urandom(100_000) for _ in range(ITEMS)]
    expect(list(meshwit.map(reverse, inputs)), [data[::-1] for data in inputs])


def detached_map(_: Peers) -> None:
    offset = random.getrandbits(32)
    job = meshwit.map(lambda number: number + offset, range(ITEMS), name="endurance", detach=True)
    expect(job.result(), list(range(offset, offset + ITEMS)))


def cancelled_map(_: Peers) -> None:
    executor = meshwit.Executor()
    try:
        futures = [executor.submit(time.sleep, 0.2) for _ in range(10 * ITEMS)]
        futures[0].result(PATIENCE_S)
    finally:
        executor.shutdown(cancel_futures=True)
    expect(futures[-1].cancelled(), True)


def failing_map(_: Peers) -> None:
    try:
        values = list(meshwit.map(lambda number: 1 / number, range(-ITEMS, ITEMS)))
    except ZeroDivisionError:
        return
    expect(values, ZeroDivisionError)


JOBS = (
    script,
    programs,
    function_map,
    detached_script,
    detached_programs,
    detached_map,
    cancelled_script,
    cancelled_map,
    failing_script,
    failing_programs,
    failing_map,
)
