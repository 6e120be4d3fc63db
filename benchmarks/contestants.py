"""Other tools for the comparisons, each with warm processes; tools that are not installed are left out.

They have their default settings: joblib with loky and automatic batches inside `with Parallel()`, so that it keeps the
batch size that it found; dask.distributed with one thread per process; the standard library's executor.
"""

import concurrent.futures
import contextlib
import importlib
import importlib.util
import logging
import multiprocessing
from collections.abc import Iterator
from typing import Any

from benchmarks.work import echo


@contextlib.contextmanager
def executor(workers: int) -> Iterator[concurrent.futures.ProcessPoolExecutor]:
    """Executor of the standard library, with spawned processes like meshwit's."""
    spawn = multiprocessing.get_context("spawn")
    with concurrent.futures.ProcessPoolExecutor(workers, mp_context=spawn) as pool:
        list(pool.map(echo, range(workers * 50)))
        yield pool


@contextlib.contextmanager
def joblib_parallel(workers: int) -> Iterator[Any]:
    """A `joblib.Parallel`; None if joblib is not installed."""
    if importlib.util.find_spec("joblib") is None:
        yield None
        return
    joblib = importlib.import_module("joblib")
    with joblib.Parallel(n_jobs=workers, backend="loky", batch_size="auto") as parallel:
        parallel(joblib.delayed(echo)(number) for number in range(10_000))
        yield parallel


@contextlib.contextmanager
def dask_client(workers: int) -> Iterator[Any]:
    """A `distributed.Client`; None if dask.distributed is not installed."""
    if importlib.util.find_spec("distributed") is None:
        yield None
        return
    distributed = importlib.import_module("distributed")
    with distributed.Client(
        n_workers=workers, threads_per_worker=1, dashboard_address=None, silence_logs=logging.ERROR
    ) as client:
        client.gather(client.map(echo, range(100), pure=False))
        yield client


@contextlib.contextmanager
def ray_cluster(workers: int) -> Iterator[Any]:
    """The module `ray`, with a cluster of this device; None if it is not installed."""
    if importlib.util.find_spec("ray") is None:
        yield None
        return
    ray: Any = importlib.import_module("ray")
    ray.init(num_cpus=workers, include_dashboard=False, logging_level="ERROR")
    try:
        yield ray
    finally:
        ray.shutdown()
