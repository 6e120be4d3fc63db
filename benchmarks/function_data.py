"""Python functions by `Executor.map`, on small and large data, without a peer: `python -m benchmarks.function_data`.

All contestants have warm worker processes, one for each core. Memory is the most that all processes take beyond what
they had before, with shared pages counted once; it needs Linux.
"""

import argparse
import importlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from itertools import count
from typing import Any

import numpy as np
import psutil
from threadpoolctl import threadpool_limits

import meshwit
from benchmarks import contestants, work
from benchmarks.ratio import Verdict, at_least, at_most, main, measure, report
from meshwit.bench.cores import usable_cores

Map = Callable[[Callable[[Any], Any], Sequence[Any]], list[Any]]


CLOSE = ("meshwit", "joblib")
"""The others get less work where all of it would take minutes."""


@contextmanager
def _maps(*, all_tools: bool = True) -> Iterator[dict[str, Map]]:
    joblib, cores = importlib.import_module("joblib"), usable_cores()
    with ExitStack() as stack:
        executor = stack.enter_context(meshwit.Executor(here=True))
        maps: dict[str, Map] = {
            "meshwit": lambda function, items: list(executor.map(function, items)),
            "joblib": lambda function, items: joblib.Parallel(cores)(map(joblib.delayed(function), items)),
        }
        if all_tools:
            pool = stack.enter_context(contestants.executor(cores))
            maps["ProcessPoolExecutor"] = lambda function, items: list(pool.map(function, items))
            if (dask := stack.enter_context(contestants.dask_client(cores))) is not None:
                scatter = partial(dask.scatter, hash=False)
                maps["Dask"] = lambda function, items: dask.gather(dask.map(function, _put(items, scatter), pure=False))
            if (ray := stack.enter_context(contestants.ray_cluster(cores))) is not None:
                remote = cache(lambda function: ray.remote(lambda item: function(item)))
                maps["Ray"] = lambda function, items: ray.get([*map(remote(function).remote, _put(items, ray.put))])
        yield maps


def _put(items: Sequence[Any], put: Callable[[Any], Any]) -> list[Any]:
    """The items with each array stored once, as the manuals of Dask and Ray advise."""
    arrays = {id(each): each for each in items if isinstance(each, np.ndarray)}
    stored = {key: put(array) for key, array in arrays.items()}
    return [stored.get(id(each), each) for each in items]


def tiny_calls(options: argparse.Namespace) -> list[Verdict]:
    with _maps() as maps:
        counts = {name: 20_000 if name in CLOSE else 1000 for name in maps}
        runs = {name: partial(each, work.echo, range(counts[name])) for name, each in maps.items()}
        rows = measure(runs, rounds=options.rounds, work=20_000, unit="calls/s", works={**counts})
    report("20,000 calls that do nothing", rows)
    return at_least("calls that do nothing, rate against joblib", 2, rows, "meshwit", ["joblib"])


def many_arrays(options: argparse.Namespace) -> list[Verdict]:
    arrays = [np.full(1 << 20, float(number)) for number in range(64)]

    def run(each: Map) -> None:
        for array in arrays:
            array[0] += 1  # new data, of which nobody has a copy
        for array, result in zip(arrays, each(work.double, arrays), strict=True):
            assert (result[::512] == 2 * array[::512]).all()

    with _maps() as maps:
        runs = {name: partial(run, each) for name, each in maps.items()}
        rows = measure(runs, rounds=options.rounds, work=2 * sum(each.nbytes for each in arrays) / 1e9, unit="GB/s")
    report("64 arrays of 8 MiB there and back", rows)
    return [
        *at_least("arrays there and back, rate against joblib", 1.5, rows, "meshwit", ["joblib"]),
        *at_least("arrays there and back, rate against Ray", 1, rows, "meshwit", ["Ray"]),
    ]


def one_array(options: argparse.Namespace) -> list[Verdict]:
    values = count(int(time.time()) % 1_000_000 * 100)

    def run(each: Map, calls: int = 60) -> None:
        array = np.full(12_500_000, float(next(values)))
        assert each(np.sum, [array] * calls) == [array.sum()] * calls

    with _maps() as maps:
        counts = dict.fromkeys(maps, 60) | {"ProcessPoolExecutor": 6}
        runs = {name: partial(run, each, counts[name]) for name, each in maps.items()}
        rows = measure(runs, rounds=options.rounds, work=60, unit="calls/s", works={**counts})
    with _maps(all_tools=False) as maps:
        for function in maps.values():
            run(function)
        megabytes = {name: _most_memory(partial(run, each)) / 1e6 for name, each in maps.items()}
    report("an array of 100 MB to 60 calls", rows)
    return [
        *at_least("one array to 60 calls, rate against joblib", 1, rows, "meshwit", ["joblib"]),
        at_most("its memory, against joblib's", round(megabytes["joblib"]), round(megabytes["meshwit"]), "MB"),
    ]


def _most_memory(run: Callable[[], None]) -> int:
    def used() -> int:
        maps = [mapped for each in processes for mapped in each.memory_maps()]
        files: Counter[str] = Counter()
        for mapping in maps:  # not by PSS, whose shares shift while the processes are read one by one
            files[mapping.path] = max(files[mapping.path], mapping.rss - mapping.anonymous)
        return sum(each.anonymous for each in maps) + files.total()

    processes = [psutil.Process(), *psutil.Process().children(recursive=True)]
    most = before = used()
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run)
        while not running.done():
            most = max(most, used())
        running.result()
    return most - before


def _decomposed(seed: int, threads: int | None = None) -> float:
    with threadpool_limits(threads):
        return float(np.linalg.svd(np.random.default_rng(seed).random((1000, 1000)))[1][0])


def decompositions(options: argparse.Namespace) -> list[Verdict]:
    cores = usable_cores()
    with _maps(all_tools=False) as maps, contestants.executor(cores) as pool:
        by_hand: dict[str, Callable[[], object]] = {
            "processes of one thread": lambda: list(pool.map(partial(_decomposed, threads=1), range(12))),
            "one process with all threads": lambda: [_decomposed(seed, cores) for seed in range(12)],
        }
        runs = {"meshwit": partial(maps["meshwit"], _decomposed, range(12)), **by_hand}
        rows = measure(runs, rounds=options.rounds, work=12, unit="SVD/s")
    report("12 singular value decompositions of 1000 x 1000", rows)
    seconds = {row["name"]: row["median_s"] for row in rows}
    return [at_most("SVDs, over the best setting by hand", 1.05, seconds.pop("meshwit") / min(seconds.values()), "x")]


if __name__ == "__main__":
    main([tiny_calls, many_arrays, one_array, decompositions], __doc__)
