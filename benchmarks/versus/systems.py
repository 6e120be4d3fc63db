"""Systems that are compared. Each starts four workers of one slot, one per machine, and runs tasks to the last result.

They have their default settings, with the advice of their manuals for independent tasks. There are no chunks but those
that a system makes by itself, since tasks are long. In dask, Ray and meshwit a machine is one node, which is not
started again after a fault. Pools lose a worker process; HyperQueue and GNU parallel, which start a process for each
task, lose a task.
"""

import concurrent.futures
import importlib
import importlib.util
import multiprocessing
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, ClassVar

from benchmarks.versus import machines
from benchmarks.versus.bare_tls import BareTls
from benchmarks.versus.cases import CASES, LEFT, SPEEDS
from benchmarks.versus.mesh import Mesh, MeshByLinks
from benchmarks.versus.system import System

WORKERS = len(SPEEDS)
ROOT = Path(__file__).parents[2]


def _environment(index: int) -> dict[str, str]:
    return os.environ | {machines.INDEX: str(index), "PYTHONPATH": str(ROOT)}


class Executor(System):
    """concurrent.futures.ProcessPoolExecutor, its default chunks of 1."""

    def start(self, stack: ExitStack) -> None:
        spawn = multiprocessing.get_context("spawn")
        self.pool = stack.enter_context(concurrent.futures.ProcessPoolExecutor(WORKERS, mp_context=spawn))

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        return list(self.pool.map(machines.compute, works))

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        return list(self.pool.map(machines.double, arrays))


class Pool(System):
    """multiprocessing.Pool.map, its default chunks of a sixteenth of the work."""

    def start(self, stack: ExitStack) -> None:
        self.pool = stack.enter_context(multiprocessing.get_context("spawn").Pool(WORKERS))

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        return self.pool.map(machines.compute, works)

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        return self.pool.map(machines.double, arrays, 1)


class Joblib(System):
    """joblib with loky and its automatic batches, inside `with Parallel()`."""

    needs = "joblib"

    def start(self, stack: ExitStack) -> None:
        self.joblib: Any = importlib.import_module("joblib")
        self.parallel = stack.enter_context(self.joblib.Parallel(n_jobs=WORKERS, backend="loky", batch_size="auto"))

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        return self.parallel(self.joblib.delayed(machines.compute)(work) for work in works)

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        doubled: list[Any] = self.parallel(self.joblib.delayed(machines.double)(array) for array in arrays)
        return doubled


class Dask(System):
    """dask.distributed: a scheduler and four `dask worker`, each with one thread and no nanny."""

    needs = "distributed"
    loses_machines = True

    def start(self, stack: ExitStack) -> None:
        distributed: Any = importlib.import_module("distributed")
        cluster = stack.enter_context(
            distributed.LocalCluster(n_workers=0, host="127.0.0.1", dashboard_address=None, protocol="tcp")
        )
        for index in range(WORKERS):
            worker = subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "distributed.cli.dask_worker",
                    cluster.scheduler_address,
                    "--no-nanny",
                    "--nthreads",
                    "1",
                    "--no-dashboard",
                    "--local-directory",
                    os.environ[machines.FOLDER],
                ],
                env=_environment(index),
                stderr=subprocess.DEVNULL,
            )
            machines.claim(index, worker.pid)
        self.client = stack.enter_context(distributed.Client(cluster))
        self.client.wait_for_workers(WORKERS, timeout=60)

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        return self.client.gather(self.client.map(machines.compute, works, pure=False))

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        sent = [self.client.scatter(array, hash=False) for array in arrays]
        doubled: list[Any] = self.client.gather(self.client.map(machines.double, sent, pure=False))
        return doubled


class Ray(System):
    """Ray: a head without processors and four nodes of one, one task per remote call."""

    needs = "ray"
    loses_machines = True

    def start(self, stack: ExitStack) -> None:
        os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
        self.ray: Any = importlib.import_module("ray")
        cluster = importlib.import_module("ray.cluster_utils").Cluster(
            initialize_head=True, head_node_args={"num_cpus": 0, "include_dashboard": False}
        )
        stack.callback(cluster.shutdown)
        indices = {}
        for index in range(WORKERS):
            node = cluster.add_node(num_cpus=1, object_store_memory=10**9)
            indices[node.node_id] = index
            machines.claim(index, node.all_processes["raylet"][0].process.pid)
        self.ray.init(address=cluster.address, log_to_driver=False)
        stack.callback(self.ray.shutdown)
        ray = self.ray

        def compute(work: float) -> float:
            return machines.compute(work, indices[ray.get_runtime_context().get_node_id()] if work else None)

        self.remote = ray.remote(num_cpus=1)(compute)
        self.remote_double = ray.remote(num_cpus=1)(machines.double)

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        return self.ray.get([self.remote.remote(work) for work in works])

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        doubled: list[Any] = self.ray.get([self.remote_double.remote(array) for array in arrays])
        return doubled


class _Commands(System):
    """Systems that run commands: a task is a line with its work and its seconds on each machine, which cannot slow."""

    only: ClassVar[tuple[str, ...]] = tuple(name for name, case in CASES.items() if not LEFT.get(case.harm))
    noops: ClassVar[int] = 300
    latencies: ClassVar[int] = 20

    def lines(self, works: Sequence[float]) -> str:
        return "".join(f"{work!r} " + " ".join(f"{work / speed:.6f}" for speed in SPEEDS) + "\n" for work in works)


class GnuParallel(_Commands):
    """GNU parallel with a slot for each machine; killed tasks are tried again."""

    program = "parallel"

    def start(self, stack: ExitStack) -> None:
        (Path.home() / ".parallel").mkdir(exist_ok=True)

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        folder = os.environ[machines.FOLDER]
        script = f"set -- {{= uq() =}}; echo $$ > {folder}/machine.$(({{%}}-1)); r=$1; shift {{%}}; sleep $1; echo -$r"
        command = ["parallel", "--will-cite", "--keep-order", "--retries", "3", f"-j{WORKERS}", script]
        return list(map(float, subprocess.check_output(command, input=self.lines(works), text=True).split()))


class HyperQueue(_Commands):
    """HyperQueue from PyPI: a server and one worker with four processors in this process, each of which is a machine.

    Its client checks once a second whether a job is done, so the caller polls a file of results instead. Only a task
    can be lost here, not a node, which would need the program `hq` that is not on PyPI.
    """

    needs = "hyperqueue"

    def start(self, stack: ExitStack) -> None:
        hyperqueue: Any = importlib.import_module("hyperqueue")
        clusters: Any = importlib.import_module("hyperqueue.cluster")
        self.folder = Path(os.environ[machines.FOLDER])
        self.job = hyperqueue.Job
        cluster = clusters.LocalCluster(str(self.folder / "hq"), clusters.WorkerConfig(cores=WORKERS))
        self.client = stack.enter_context(cluster).client()

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        results = self.folder / "results"
        results.write_text("")
        script = f"echo $$ > {self.folder}/machine.$HQ_CPUS; r=$1; "
        script += f"shift $((HQ_CPUS+1)); sleep $1; echo $0 -$r >> {results}"
        job = self.job()
        for number, line in enumerate(self.lines(works).splitlines()):
            job.program(["sh", "-c", script, str(number), *line.split()], stdout=None, stderr=None)
        self.client.submit(job)
        while (content := results.read_text()).count("\n") < len(works):
            time.sleep(0.002)
        by_number = dict(map(str.split, content.splitlines()))
        return [float(by_number.get(str(number), "nan")) for number in range(len(works))]


SYSTEMS: dict[str, type[System]] = {
    "meshwit": Mesh,
    "meshwit-by-links": MeshByLinks,
    "bare-tls": BareTls,
    "dask": Dask,
    "ray": Ray,
    "hyperqueue": HyperQueue,
    "joblib": Joblib,
    "executor": Executor,
    "pool": Pool,
    "parallel": GnuParallel,
}


def _program(name: str) -> str:
    """Path of a program, beside this Python or on the search path; empty if it is missing."""
    return shutil.which(name, path=str(Path(sys.executable).parent)) or shutil.which(name) or ""


def missing(name: str) -> str:
    """Missing requirement of a system; empty if it can run."""
    system = SYSTEMS[name]
    if system.needs and importlib.util.find_spec(system.needs) is None:
        return f"the package {system.needs}"
    if system.program and not _program(system.program):
        return f"the program {system.program}"
    return ""
