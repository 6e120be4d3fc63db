"""Three people on one mesh: `python -m benchmarks.shared_mesh`.

Each has a real peer with two slots, on loopback. Tasks sleep and log their own start and end, so the shares do not come
from meshwit's accounting. Exits with 1 if a target is missed.
"""

import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks.loopback import Peers
from meshwit.client.connection.control_client import ControlClient, find_all
from meshwit.model.times import DAYS
from meshwit.peer.control.views import DeviceLimits, PersonChange

CONTROLLER = '''
import os, time
from meshwit.plugins import Controller, Double, Int, String, activity

class Timed(Controller):
    @activity
    def Nap(self, log: String, seconds: Double) -> Int:
        """Sleep."""
        with open(log, "a", buffering=1) as file:
            now = time.time()
            file.write(f"{now} {now + seconds} {os.getpid()}\\n")
        time.sleep(seconds)
        return 0
'''
SCRIPT = """
Job:Naps(String:log, Int:count, Double:seconds, Int:priority)
{
    IntCollection:naps = Grid.ForEach(each in Int.Range(0, count), ProcessingOptions(Priority: priority))
        => Timed.Nap(log, seconds);
}
"""
NAMES = ("one", "two", "three")
SLOTS = 2
TASK_S = 1.0


class _Task(NamedTuple):
    start: float
    end: float
    pid: float


def _tasks(log: Path) -> list[_Task]:
    return [_Task(*map(float, line.split())) for line in log.read_text().splitlines()] if log.exists() else []


def _start(client: ControlClient, log: Path, count: int, seconds: float = TASK_S, priority: int = 0) -> str:
    values = {"log": log, "count": count, "seconds": seconds, "priority": priority}
    body: dict[str, Any] = {"text": SCRIPT, "parameters": {name: str(value) for name, value in values.items()}}
    return client._post("start", body | {"queue": {"priority": priority}}, str, 60)


def _until(condition: Callable[[], object], since: float = 0.0) -> float:
    """Wait for a condition; return the seconds from `since`."""
    deadline = time.time() + 120
    while not condition():
        if time.time() > deadline:
            raise TimeoutError("the mesh did not get there")
        time.sleep(0.02)
    return time.time() - since


def _join(stack: contextlib.ExitStack, folder: Path) -> list[ControlClient]:
    clients: list[ControlClient] = []
    for name in NAMES:
        peers = Peers(folder / "homes" / name, "Timed", CONTROLLER)
        stack.callback(peers.command, "down")
        entry = ("--invite", clients[0].invite("token", role="member").text) if clients else ("--new",)
        peers.command("up", "--background", "--name", name, "--person", name, "--slots", str(SLOTS), *entry)
        clients.append(find_all(peers.home)[0][0].client)
    for client in clients:  # starts the worker and script processes
        _start(client, folder / "warm", 12)
    _until(lambda: not clients[0].queue().jobs)
    return clients


def measure(folder: Path, clients: list[ControlClient]) -> list[tuple[str, float, float, float]]:
    """Each figure with its lowest and highest allowed value."""
    one, two, three = clients
    began = time.time()
    jobs = [_start(two, folder / "two", 1000, priority=1_000_000) for _ in range(3)] + [
        _start(one, folder / "one", 1000)
    ]
    time.sleep(max(0.0, began + 15 - time.time()))
    figures = []
    for since, until in ((4, 5), (5, 15)):
        for name, what in (("one", "one job"), ("two", "three urgent jobs")):
            used = sum(
                max(0, min(task.end, began + until) - max(task.start, began + since)) for task in _tasks(folder / name)
            )
            share = 100 * used / (until - since) / SLOTS / len(NAMES)
            figures.append((f"slots of the person with {what}, from {since} to {until} s (%)", share, 45.0, 55.0))

    _start(three, folder / "three", 1, 0.01)
    began = time.time()
    _until(lambda: _tasks(folder / "three"))
    figures.append(
        ("start of a third person's job, with tasks of 1 s (s)", _tasks(folder / "three")[0].start - began, -1, 1.25)
    )

    began = time.time()
    one.change_person(PersonChange("three", "viewer"))
    seconds = _until(lambda: all("viewer" in {person.role for person in each.people()} for each in clients), began)
    figures.append(("role change in force on all peers (s)", seconds, 0, 5))

    for job in jobs:
        one.cancel_job(job)
    _start(two, folder / "long", 6, 600)
    _until(lambda: len(_tasks(folder / "long")) >= 6)
    pids = {each.pid for each in psutil.Process(one.runtime.pid).children(recursive=True)} & {
        int(task.pid) for task in _tasks(folder / "long")
    }
    assert len(pids) == SLOTS
    began = time.time()
    one.limit_device("", DeviceLimits(hours=DAYS[time.localtime().tm_wday - 3]))
    figures.append(
        (
            "other people's tasks gone from a device (s)",
            _until(lambda: not any(map(psutil.pid_exists, pids)), began),
            0,
            1,
        )
    )
    return figures


def main() -> int:
    """Measure and print."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        figures = measure(Path(folder), _join(stack, Path(folder)))
    for name, value, low, high in figures:
        print(f"{value:7.2f}  {name}{'' if low <= value <= high else '  MISSED'}")
    print(f"load average {psutil.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    return int(not all(low <= value <= high for _, value, low, high in figures))


if __name__ == "__main__":
    sys.exit(main())
