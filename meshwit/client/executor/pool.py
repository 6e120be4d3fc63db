"""Offers the interface of `multiprocessing.Pool` on top of an `Executor`."""

import contextlib
import itertools
import math
import multiprocessing.pool
import queue
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import CancelledError, Future
from functools import cached_property, partial
from multiprocessing.pool import RemoteTraceback  # type: ignore[attr-defined]
from typing import Any, Final, Self

from meshwit.bench.memory import usable_memory_bytes
from meshwit.client.executor.call_groups import CallGroup
from meshwit.client.executor.call_streams import CallSeries
from meshwit.client.executor.executor import AHEAD_SHARE_MAX, Executor
from meshwit.client.executor.map_read_ahead import AHEAD_MIN, estimate_bytes
from meshwit.client.executor.pool_results import AsyncResult, Callback, ChunkOutcome, IMapIterator, PoolResult
from meshwit.client.session import WAIT_SLICE_S
from meshwit.client.task_errors import TRACEBACK_NOTE
from meshwit.pycall.worker.chunked_calls import bind_chunks
from meshwit.pycall.worker.grouped_calls import FlatCalls

type Function = Callable[..., Any]
type Chunk = list[tuple[Any, ...]]
TASKS_MAX: Final = 2048
"""A map is divided into at most this many tasks, unless it has a `chunksize` or goes in groups. `imap` has at most this
many under way. More would slow down short calls; fewer would leave a large mesh unevenly loaded."""


class Pool(multiprocessing.pool.Pool):
    """A replacement for `multiprocessing.Pool` whose calls run on the mesh. Thread-safe.

    Libraries recognize a pool by its class, so this derives from that one, and replaces all of its methods.

    Args:
        processes: concurrent tasks; by default as many as the devices have slots. More than that share the slots,
            unless they reserve resources.
        initializer: called with `initargs` once per process, before its first task.
        maxtasksperchild: tasks after which a process is replaced.
        context: accepted for compatibility and ignored.
        options: further keywords of `Executor`, such as `import_main`, `requires` and `live`.

    Raises:
        TypeError, ValueError: an argument is invalid.
    """

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        maxtasksperchild: int | None = None,
        context: object = None,
        **options: Any,
    ) -> None:
        if processes is not None and processes < 1:
            raise ValueError(f"a pool needs at least 1 process, not {processes}")
        if maxtasksperchild is not None and not (isinstance(maxtasksperchild, int) and maxtasksperchild > 0):
            raise ValueError(f"maxtasksperchild is a positive integer or None, not {maxtasksperchild!r}")
        self._executor = Executor(
            processes, context, initializer, tuple(initargs), max_tasks_per_child=maxtasksperchild, **options
        )
        self._executor.on_demand = True  # as with multiprocessing, a program that exits abandons its calls
        self._collector = _ResultCollector(self._executor)
        self._lock = threading.RLock()
        self._is_running, self._owes_initializer = True, initializer is not None
        weakref.finalize(self, self._collector.terminate).atexit = False

    def __enter__(self) -> Self:
        self._check_running()
        return self

    def __exit__(self, *_: object) -> None:
        self.terminate()

    def __del__(self) -> None:
        """Do nothing: a finalizer ends the calls, and the base class would look for its own processes."""

    def __repr__(self) -> str:
        return f"<meshwit.Pool, {'running' if self._is_running else 'closed'}>"

    @cached_property
    def size(self) -> int:
        """How many calls run at a time: `processes`, or what the devices offer when this is first read.

        Samplers divide their work by it. It can be assigned, which changes only what they read.
        """
        streams = self._executor._streams
        return streams.count_processes(self._executor._needs) if self._is_running else streams.tasks_max or 1

    @property
    def _processes(self) -> int:
        """Where libraries look for the size of the standard pool."""
        return self.size

    @property
    def _pool(self) -> range:
        """Others, such as Dask, count the standard pool's processes. Ours are not children of this one."""
        return range(self.size)

    def apply(self, func: Function, args: Iterable[Any] = (), kwds: Mapping[str, Any] | None = None) -> Any:
        """Run one call, and return its value."""
        return self.apply_async(func, args, kwds).get()

    def apply_async(  # type: ignore[override]
        self,
        func: Function,
        args: Iterable[Any] = (),
        kwds: Mapping[str, Any] | None = None,
        callback: Callback = None,
        error_callback: Callback = None,
    ) -> AsyncResult:
        """Start one call. The callbacks get its value or its exception, one at a time, on a thread of the pool."""
        result = AsyncResult(self, callback, error_callback, is_list=False)
        with self._submitting(result):
            self._collector.follow(result, 0, self._executor.submit(func, *args, **(kwds or {})), is_chunk=False)
        return result

    def map(self, func: Function, iterable: Iterable[Any], chunksize: int | None = None) -> list[Any]:
        """Return the values for all items. If a call raises, so does this, once the other tasks have ended.

        Without a `chunksize`, the calls go in groups if those of the function's earlier maps were short.
        """
        return self.starmap(func, zip(iterable), chunksize)

    def map_async(  # type: ignore[override]
        self,
        func: Function,
        iterable: Iterable[Any],
        chunksize: int | None = None,
        callback: Callback = None,
        error_callback: Callback = None,
    ) -> AsyncResult:
        """Start a `map`."""
        return self.starmap_async(func, zip(iterable), chunksize, callback, error_callback)

    def starmap(self, func: Function, iterable: Iterable[Iterable[Any]], chunksize: int | None = None) -> list[Any]:
        """Run a `map` whose items are the arguments of the calls."""
        values: list[Any] = self.starmap_async(func, iterable, chunksize).get()
        return values

    def starmap_async(  # type: ignore[override]
        self,
        func: Function,
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Callback = None,
        error_callback: Callback = None,
    ) -> AsyncResult:
        """Start a `starmap`."""
        self._check_running()
        calls = [tuple(arguments) for arguments in iterable]
        result = AsyncResult(self, callback, error_callback, is_list=True)
        with self._submitting(result):
            series = self._begin_series(func, 1)
            first = self._submit_groups(result, series, calls) if chunksize is None else 0
            size = max(1, math.ceil((len(calls) - first) / TASKS_MAX) if chunksize is None else chunksize)
            chunks = [calls[start : start + size] for start in range(first, len(calls), size)]
            self._submit(result, series if size == 1 else self._begin_series(func, size), first, chunks, size)
        return result

    def imap(  # type: ignore[override]
        self, func: Function, iterable: Iterable[Any], chunksize: int = 1
    ) -> IMapIterator:
        """Yield the values in order. A thread reads the items, whether or not the values are consumed."""
        return self._start_iterator(IMapIterator(self, is_ordered=True), func, iterable, chunksize)

    def imap_unordered(  # type: ignore[override]
        self, func: Function, iterable: Iterable[Any], chunksize: int = 1
    ) -> IMapIterator:
        """Run an `imap` whose values come in the order in which their tasks end."""
        return self._start_iterator(IMapIterator(self, is_ordered=False), func, iterable, chunksize)

    def close(self) -> None:
        """Accept no further work, and end the worker processes once all calls have ended."""
        with self._lock:
            if self._is_running and self._owes_initializer:
                self.apply_async(int)  # processes start only for calls, but a program may count on its initializer
            self._is_running = False
        self._collector.close()

    def terminate(self) -> None:
        """Stop all calls. Their results raise `concurrent.futures.CancelledError`."""
        with self._lock:
            self._is_running = False
        self._collector.terminate()
        self._collector.join()

    def join(self) -> None:
        """Wait for the end of all calls and callbacks. Raises ValueError before `close` or `terminate`."""
        if self._is_running:
            raise ValueError("the pool is still running: call `close` or `terminate` first")
        self._collector.join()

    def _check_running(self) -> None:
        if not self._is_running:
            raise ValueError("Pool not running")

    def _open(self, result: PoolResult) -> None:
        with self._lock:
            self._check_running()
            self._owes_initializer = False
            self._collector.open(result)

    @contextlib.contextmanager
    def _submitting(self, result: AsyncResult) -> Iterator[None]:
        """Let the block submit all tasks of a result, which gets any error of the block."""
        self._open(result)
        try:
            yield
        except BaseException as error:
            self._collector.fail(result, -1, error)
            if not isinstance(error, Exception):  # such as Ctrl-C
                raise
        finally:
            self._collector.seal(result)

    def _begin_series(self, function: Function, size: int) -> CallSeries:
        duration, called = (
            self._executor._streams.find_duration(function),
            bind_chunks(function) if size > 1 else function,
        )
        return CallSeries(called, self._executor._needs, duration=duration, calls_per_task=size)

    def _submit_groups(self, result: AsyncResult, series: CallSeries, calls: Chunk) -> int:
        """Submit calls in groups for as long as that is possible, and return how many those are."""
        streams = self._executor._streams
        size = streams.plan_groups(series, len(calls))
        for first in range(0, len(calls), size) if size else ():
            some = calls[first : first + size]
            flat = FlatCalls(list(itertools.chain.from_iterable(some)), len(some[0]))
            is_regular = flat.arity and len(set(map(len, some))) == 1
            if not is_regular or (group := streams.call_group(series, flat, first)) is None:
                return first
            self._collector.follow_group(result, first, group)
        return len(calls) if size else 0

    def _submit(
        self, result: PoolResult, series: CallSeries, first: int, chunks: list[Chunk], size: int
    ) -> list[Future[Any]]:
        """`Executor.map` would cancel the remaining calls after a failure, and hide the order in which they end."""
        calls = [((chunk,) if size > 1 else chunk[0], dict[str, Any]()) for chunk in chunks]
        futures = self._executor._submit(series, calls, range(first, first + len(calls))) if calls else []
        for number, future in enumerate(futures, first):
            self._collector.follow(result, number, future, is_chunk=size > 1)
        return futures

    def _start_iterator(
        self, result: IMapIterator, function: Function, items: Iterable[Any], size: int
    ) -> IMapIterator:
        if size < 1:
            raise ValueError(f"chunksize is at least 1, not {size}")
        series = self._begin_series(function, size)
        series.copies = True  # a generator may change an array after yielding it
        self._open(result)
        threading.Thread(
            target=self._feed, args=(result, series, items, size), name="meshwit-imap", daemon=True
        ).start()
        return result

    def _feed(self, result: IMapIterator, series: CallSeries, items: Iterable[Any], size: int) -> None:
        room, number = _ReadAheadLimit(), 0
        try:
            calls = zip(items)
            while chunk := list(itertools.islice(calls, size)):
                [future] = self._submit(result, series, number, [chunk], size)
                room.add(future, sum(map(estimate_bytes, chunk)))
                number += 1
        except BaseException as error:  # raised by the caller's iterable, or because the pool was terminated
            self._collector.fail(result, number, error)
        finally:
            self._collector.seal(result)


class _ReadAheadLimit:
    """Bounds the unfinished tasks of an `imap`, whose items together may not fit into memory."""

    def __init__(self) -> None:
        self._tasks, self._free_bytes = 0, int(AHEAD_SHARE_MAX * usable_memory_bytes())
        self._released: queue.SimpleQueue[int] = queue.SimpleQueue()

    def add(self, future: Future[Any], size: int) -> None:
        """Count a task with the bytes of its arguments, and wait until there is room for another."""
        self._tasks += 1
        self._free_bytes -= size
        future.add_done_callback(lambda _: self._released.put(size))
        while self._tasks >= (TASKS_MAX if self._free_bytes > 0 else AHEAD_MIN):
            self._free_bytes += self._released.get()
            self._tasks -= 1


class _ResultCollector:
    """Passes outcomes to their results on a thread of its own, so that callbacks may block or submit calls.

    The public methods only queue a step for that thread. It shuts the executor down when the pool ends.
    """

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._steps: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._awaited: dict[PoolResult, int] = {}
        """The unfinished tasks of each result, and one more until it is sealed."""
        self._is_closed = self._is_terminated = False
        self._thread = threading.Thread(target=self._run, name="meshwit-pool", daemon=True)
        self._thread.start()

    def open(self, result: PoolResult) -> None:
        self._steps.put(partial(self._count, result, 1))

    def follow(self, result: PoolResult, number: int, future: Future[Any], *, is_chunk: bool) -> None:
        def deliver(done: Future[Any]) -> None:
            self._steps.put(partial(result.add, number, _read_outcome(done, is_chunk=is_chunk)))
            self._steps.put(partial(self._count, result, -1))

        self._steps.put(partial(self._count, result, 1))
        future.add_done_callback(deliver)

    def follow_group(self, result: PoolResult, first: int, group: CallGroup) -> None:
        def deliver(done: Future[None]) -> None:
            if done.cancelled() or done.exception() is not None:
                self._steps.put(partial(result.add, first, _read_outcome(done, is_chunk=False)))
            else:
                self._steps.put(partial(result.add, first, group.values))
                for number, future in enumerate(group.rest, first + len(group.values)):
                    self.follow(result, number, future, is_chunk=False)
            self._steps.put(partial(self._count, result, -1))

        self._steps.put(partial(self._count, result, 1))
        group.future.add_done_callback(deliver)

    def fail(self, result: PoolResult, number: int, error: BaseException) -> None:
        self._steps.put(partial(result.add, number, error))

    def seal(self, result: PoolResult) -> None:
        self._steps.put(partial(self._count, result, -1))

    def close(self) -> None:
        self._steps.put(partial(setattr, self, "_is_closed", True))

    def terminate(self) -> None:
        self._steps.put(partial(setattr, self, "_is_terminated", True))

    def join(self) -> None:
        while self._thread.is_alive() and self._thread is not threading.current_thread():
            self._thread.join(WAIT_SLICE_S)

    def _count(self, result: PoolResult, change: int) -> None:
        self._awaited[result] = self._awaited.get(result, 0) + change
        if not self._awaited[result]:
            del self._awaited[result]
            result.end()

    def _run(self) -> None:
        while not self._is_terminated and (self._awaited or not self._is_closed):
            self._steps.get()()
        if self._awaited:
            self._executor.cancel()
        while self._awaited:
            self._awaited.popitem()[0].end(CancelledError("the pool was terminated"))
        self._executor.shutdown()


def _read_outcome(future: Future[Any], *, is_chunk: bool) -> ChunkOutcome:
    if future.cancelled():
        return CancelledError("the job of the pool was cancelled")
    if (error := future.exception()) is None:
        return list(future.result()) if is_chunk else [future.result()]
    notes = getattr(error, "__notes__", [])
    if notes and notes[-1].startswith(TRACEBACK_NOTE):  # multiprocessing gives the traceback as the cause
        cause = RemoteTraceback(notes.pop())
        cause.__cause__, error.__cause__ = error.__cause__, cause
    return error
