"""meshwit as a contestant: four peers of one slot on this device, and the Python API.

The slowest peer starts first and so leads: a fault hits a worker, not the scheduler, as with the other systems.
Tasks with work are the Grid step of a script, which has strategies. Single tasks and arrays are calls of an executor.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, ClassVar

import meshwit
from benchmarks.loopback import Peers
from benchmarks.versus import machines
from benchmarks.versus.cases import SPEEDS
from benchmarks.versus.system import System
from meshwit.peer.transport.shared_memory.memory_transfer import VARIABLE
from meshwit.system import SYSTEM

CONTROLLER = '''"""The work of a comparison."""

from benchmarks.versus import machines
from meshwit.plugins import Controller, Double, activity


class Versus(Controller):
    """The work of a comparison."""

    @activity
    def Compute(self, work: Double) -> Double:
        """Sleeps as long as this machine would compute."""
        return machines.compute(work)
'''
SCRIPT = """Job:Main(DoubleCollection:works)
{{
    DoubleCollection:done = Grid.ForEach(work in works{options}) => Versus.Compute(work);
}}
"""


def copy_scores(cache: Path) -> None:
    """Give a cache this device's scores, so that no probe runs during a case, but no durations from earlier cases."""
    scores = SYSTEM.cache_folder() / "bench" / "scores.json"
    if not scores.exists():
        subprocess.run([sys.executable, "-m", "meshwit", "bench"], check=True)
    (cache / "bench").mkdir(parents=True)
    shutil.copy(scores, cache / "bench")


class Mesh(System):
    """meshwit, with its strategies as variants."""

    more: ClassVar[dict[str, str]] = {}
    """Further environment variables of its peers."""

    loses_machines = True

    def start(self, stack: ExitStack) -> None:
        folder = Path(os.environ[machines.FOLDER])
        peers = Peers(folder, "Versus", CONTROLLER)
        peers.environment |= self.more | {"MESHWIT_CACHE": str(folder / "cache")}
        stack.callback(peers.command, "down", "--all")
        copy_scores(folder / "cache")
        for index in reversed(range(len(SPEEDS))):
            machines.claim(index, peers.up(f"m{index}", **{machines.INDEX: str(index)})["pid"])
        os.environ.update(peers.environment)
        sys.path[:0] = peers.environment["PYTHONPATH"].split(os.pathsep)
        self.executor = stack.enter_context(meshwit.Executor())

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        if len(works) == 1:
            return [self.executor.submit(machines.compute, works[0]).result()]
        outcome = meshwit.run(SCRIPT.format(options=f', "{variant}"' if variant else ""), list(works))
        if outcome.error is not None:
            raise RuntimeError(str(outcome.error))
        return list(outcome.variables["done"])

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        return list(self.executor.map(machines.double, arrays))


class MeshByLinks(Mesh):
    """meshwit as between devices: all data between its peers goes over TLS."""

    only: ClassVar[tuple[str, ...]] = ("arrays",)
    more: ClassVar[dict[str, str]] = {VARIABLE: "off"}
