"""Run Python functions and activities on the mesh through the `concurrent.futures` interface.

    with meshwit.Executor() as executor:
        futures = [executor.submit(lambda row: sum(row), row) for row in rows]

The local peer distributes calls over its mesh. Without a running peer, or with `here`, an in-process peer runs them.
Any function works, and sees the caller's current modules, folder and environment. Other users' devices run functions
only from packages their owners allow, and accept pickles only if allowed.
"""

from __future__ import annotations  # `inspect.signature(map)` must not fail on a name that is imported late

import atexit
import copy
import math
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from concurrent.futures import Future, ProcessPoolExecutor
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, overload

import msgspec

from meshwit.bench.memory import usable_memory_bytes
from meshwit.client.executor.call_groups import CallGroup
from meshwit.client.executor.call_streams import NO_FUNCTION as NO_FUNCTION
from meshwit.client.executor.call_streams import NO_PICKLE as NO_PICKLE
from meshwit.client.executor.call_streams import Call, CallSeries, CallStreams
from meshwit.client.executor.dependent_calls import DependentCalls, has_futures
from meshwit.client.executor.map_read_ahead import AHEAD_MAX, MapRun
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.client.interruptions import leave_block
from meshwit.client.jobs.option_keywords import BORROWING, read_job_options
from meshwit.lazy import lazy_module
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs
from meshwit.pycall.routing import import_name as import_name
from meshwit.pycall.worker.grouped_calls import FlatCalls
from meshwit.requirements.resources import NamedResources, parse_resources
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.availability import resolve_local_paths
from meshwit.workspace.live_paths import check_live_paths, resolve_live_paths

if TYPE_CHECKING:
    from datetime import datetime

    from meshwit.client.executor import map_submission, named_maps
    from meshwit.client.executor.named_maps import MapJob
else:
    map_submission = lazy_module("meshwit.client.executor.map_submission")
    named_maps = lazy_module("meshwit.client.executor.named_maps")

Function = str | Callable[..., Any]
AHEAD_SHARE_MAX: Final = 1 / 16
"""Fraction of memory for arguments that `map` reads ahead from a generator."""
PRELOAD_AFTER_S: Final = 0.3
"""Without a call by then, devices import all packages of the program. A call would show which of them it needs."""
_SUBMITTED_PER_SLOT: Final = 8
"""If this is lower, the job always seems about to end, and slow devices idle. If higher, Dask keeps more results."""


class Executor(ProcessPoolExecutor):
    """An executor for calls on the mesh. Thread-safe; use it as a context manager or call `shutdown`.

    Each executor has its own worker processes, so tasks never see another executor's state. Libraries recognize a pool
    of processes by its class, so this derives from `ProcessPoolExecutor`, and replaces all of its methods.

    A future can be cancelled until its task is sent to a peer; it is then running. If the function raises, the
    future holds that exception with the end of the traceback as a note, or an equivalent `TaskError` if the
    exception cannot be sent.

    Args:
        max_workers: concurrent tasks; by default as many as the devices have slots. More than that share the slots,
            unless they reserve resources.
        initializer: called with `initargs` once per process, before its first task.
        initargs: arguments for the initializer.
        max_tasks_per_child: calls after which a process is replaced.
        mp_context, thread_name_prefix: accepted for compatibility and ignored.
        here: use an in-process peer even if one runs on this device.
        local: files and folders that are each device's own. Only your devices that have them run calls.
        live: the paths of logs and checkpoints. They arrive while a call runs, and a retry finds them.
        import_main: each process imports the main file before the initializer, as under the `spawn` start method.
            Its functions then use that process's own globals. The file needs a `__main__` guard.
        requires, retries, cores, memory, gpus, gpu_memory, resources: see `options`.

    Raises:
        ValueError: `max_workers` or `max_tasks_per_child` is not positive, `cores` is negative, or `memory` is not
            a size. With `import_main`: there is no main file, or it has no guard.
        TypeError: `initializer` is not callable.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        mp_context: object = None,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        *,
        max_tasks_per_child: int | None = None,
        thread_name_prefix: str = "",
        here: bool = False,
        requires: str = "",
        retries: int = 0,
        cores: int = 0,
        memory: int | str = 0,
        gpus: int = 0,
        gpu_memory: int | str = 0,
        resources: NamedResources = (),
        local: Iterable[str | os.PathLike[str]] = (),
        live: Iterable[str | os.PathLike[str]] = (),
        import_main: bool = False,
    ) -> None:
        if max_workers is not None and max_workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        if max_tasks_per_child is not None and max_tasks_per_child <= 0:
            raise ValueError("max_tasks_per_child must be >= 1")
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be a callable")
        prepare = None if initializer is None else (initializer, tuple(initargs))
        self._streams = CallStreams(
            here=here,
            tasks_max=max_workers,
            initializer=prepare,
            per_process=max_tasks_per_child or 0,
            imports_main=import_main,
        )
        self._streams.local_paths = resolve_local_paths(local)
        self._streams.live_paths = resolve_live_paths(check_live_paths(live), Path())
        self._needs = _normalize_needs(
            StreamNeeds(requires, retries, parse_resources(cores, memory, gpus, gpu_memory, resources))
        )
        self._lock = threading.Lock()
        self._dependent = DependentCalls()
        self._runs: list[MapRun] = []
        """Calls of `map` that have not all been submitted."""
        self.on_demand = False
        """The caller may exit before the calls finish."""
        self._preloading = threading.Timer(PRELOAD_AFTER_S, self._streams.preload, [self._needs])
        self._preloading.name, self._preloading.daemon = "meshwit-preload", True
        if SYSTEM.name == "linux":
            self._preloading.start()

    @property
    def here(self) -> bool:
        """True if a peer in this process runs all calls."""
        return self._streams.here

    @property
    def _broken(self) -> str | bool:  # type: ignore[override]
        """Why no more calls can run, or False, as in the standard library's executors."""
        return self._streams.broken or False

    @property
    def _max_workers(self) -> int:
        """How many calls Dask and other libraries submit at a time."""
        return self._streams.tasks_max or _SUBMITTED_PER_SLOT * max(1, self.slots)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for all calls, also after an exception. Only Ctrl-C cancels them."""
        leave_block(error, finish=self.shutdown, cancel=self.cancel)

    def options(
        self,
        *,
        requires: str | None = None,
        retries: int | None = None,
        cores: int | None = None,
        memory: int | str | None = None,
        gpus: int | None = None,
        gpu_memory: int | str | None = None,
        resources: NamedResources | None = None,
    ) -> Executor:
        """Return this executor with different task options: `executor.options(cores=4).submit(fit, table)`.

        Args:
            requires: a peer requirement: `"gpu.cuda and memory >= 8GiB"`.
            retries: number of retries for a failed task.
            cores: cores per task, one by default. Numerical libraries get as many threads.
            memory: memory per task, as `"2GB"` or in bytes. A device runs no more tasks than fit.
            gpus: whole GPUs per task, which finds them in `CUDA_VISIBLE_DEVICES`.
            gpu_memory: GPU memory per task. Such tasks share a GPU as far as they fit.
            resources: named resources per task, which owners declare for their devices: `{"matlab": 1}`.

        Raises:
            ValueError: an amount or the name of a resource is invalid.
        """
        amounts = {"cores": cores, "memory": memory, "gpus": gpus, "gpu_memory": gpu_memory, "resources": resources}
        taken = self._needs.resources.keywords()
        taken.update({name: amount for name, amount in amounts.items() if amount is not None})
        given = {"requires": requires, "retries": retries, "resources": parse_resources(**taken)}
        view = copy.copy(self)
        changed = {name: value for name, value in given.items() if value is not None}
        view._needs = _normalize_needs(msgspec.structs.replace(self._needs, **changed))
        return view

    def submit(self, fn: Function, /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Run a call and return its future.

        An argument may be a future, or a list, tuple or dict of futures. The call then waits and gets their results.
        It fails or is cancelled with any of them.

        Args:
            fn: any function, or the name of an activity.
            args: positional arguments of the call.
            kwargs: keyword arguments of the call; an activity takes none.

        Raises:
            TypeError: `fn` is not callable.
            ValueError: there is no such activity, or it cannot be called with this number of arguments.
            RuntimeError: after `shutdown`.
            BrokenExecutor: the initializer or the import of the main file has failed.
        """
        self._dependent.check_open()
        series = CallSeries(fn, self._needs)
        if not has_futures((*args, *kwargs.values())):
            return self._submit(series, [(args, kwargs)])[0]
        return self._submit_later(series, (args, kwargs))

    def map(
        self,
        fn: Function,
        /,
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
    ) -> Iterator[Any]:
        """Yield results in order. All calls run, whether or not their results are consumed.

        At most `AHEAD_MAX` run ahead of the consumer; `shutdown` or leaving the block runs the rest. Unsized inputs
        may be infinite, so their remainder is skipped with a warning.

        Args:
            fn: as for `submit`.
            iterables: the arguments, which may be futures. Unsized ones are read by the consuming thread.
            timeout: seconds to wait for any one result.
            chunksize: ignored; batch size adapts to task duration.
            buffersize: a limit below `AHEAD_MAX`, as in the standard library.
            progress: show finished calls and time left, in terminals and notebooks.
        """
        if buffersize is not None and not isinstance(buffersize, int):
            raise TypeError("buffersize must be an integer or None")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or > 0")
        sizes = [len(each) for each in iterables if isinstance(each, Sized)]
        series = CallSeries(fn, self._needs, duration=self._streams.find_duration(fn))

        def submit(calls: FlatCalls, first: int, may_change: bool) -> list[Future[Any]]:
            series.copies = may_change
            if sizes and buffersize is None:  # otherwise the other devices could not go on during a slow one's call
                series.to_come = max(0, min(AHEAD_MAX, min(sizes) - first - len(calls)))
            if not has_futures(calls.arguments):
                return self._submit(series, [(each, {}) for each in calls], range(first, first + len(calls)))
            self._dependent.check_open()
            return [
                self._submit_later(series, (each, {}), [place])
                if has_futures(each)
                else self._submit(series, [(each, {})], [place])[0]
                for place, each in enumerate(calls, first)
            ]

        def submit_group(calls: FlatCalls, first: int) -> CallGroup | None:
            return self._streams.call_group(series, calls, first) if timeout is None else None

        inputs = [tuple(each) if isinstance(each, list | set | dict) else each for each in iterables]  # snapshot
        line = ProgressLine(min(sizes, default=None)) if progress else None
        bytes_max = int(AHEAD_SHARE_MAX * usable_memory_bytes()) if self.on_demand and not sizes else None
        group = self._streams.plan_groups(series, min(sizes, default=None)) if timeout is None else 0
        run = MapRun(inputs, bool(sizes), submit, submit_group, line, bytes_max, buffersize or math.inf, group)
        if run.more:
            with self._lock:
                self._runs.append(run)
        return run.results(timeout)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stop accepting calls; `cancel_futures` cancels unsent ones."""
        self._preloading.cancel()
        for run in self._take_runs():
            if cancel_futures:
                run.cancel()
            else:
                run.finish()
        self._dependent.close(partial(self._streams.close, cancel_waiting=cancel_futures), cancel=cancel_futures)
        if wait:
            self._dependent.wait()
            self._streams.wait()
            _open_executors.discard(self)

    def cancel(self) -> None:
        """Stop accepting calls and cancel all pending and running ones."""
        self._preloading.cancel()
        _open_executors.discard(self)
        for run in self._take_runs():
            run.cancel()
        self._dependent.close(self._streams.cancel, cancel=True)

    def _take_runs(self) -> list[MapRun]:
        with self._lock:
            runs = self._runs[:]
            self._runs.clear()  # in place: the executors of `options` share the list
        return runs

    def terminate_workers(self) -> None:
        """The same as `cancel`, under the name that the standard library has."""
        self.cancel()

    kill_workers = terminate_workers

    @property
    def slots(self) -> int:
        """Number of pickled calls that can run at the same time."""
        return self._streams.slots

    def _reuse_processes(self) -> Executor:
        """Share worker processes between calls of `meshwit.map` and joblib. Each still starts with empty caches."""
        self._streams.reuses_processes = True
        return self

    def _continue_from(self, former: Executor) -> Executor:
        """Use the worker processes of an executor with the same initializer, in the state in which it left them."""
        self._streams.id = former._streams.id
        return self

    def submit_pickled(self, call: bytes, buffers: list[memoryview]) -> Future[Any]:
        """Run a call that is already pickled, see `call_pickles.pickled`: function, arguments, keyword arguments."""
        return self._streams.call_pickled(call, buffers, self._needs)

    # --- inside --------------------------------------------------------------------------------------------------

    def _submit_later(self, series: CallSeries, call: Call, places: Sequence[int] = ()) -> Future[Any]:
        """Run a call once the futures among its arguments have their results."""
        try:
            self._streams.capture(series)
            future = self._dependent.add(
                call, lambda ready: self._submit(series, [ready], places)[0], copies=callable(series.function)
            )
        except Exception as reason:  # pickle can raise anything
            future = Future()
            future.set_exception(reason)
        if not self.on_demand:
            _finish_at_exit(self)
        return future

    def _submit(self, series: CallSeries, calls: list[Call], places: Sequence[int] = ()) -> list[Future[Any]]:
        self._preloading.cancel()  # these calls show what is needed, even if they take long to pickle
        if isinstance(series.function, str):
            futures = self._streams.call_activity(series, calls, places)
        else:
            futures = self._streams.call_function(series, calls, places)
        if not self.on_demand:
            _finish_at_exit(self)
        return futures


def _normalize_needs(needs: StreamNeeds) -> StreamNeeds:
    """Normalize the needs to plain types, also from numpy numbers."""
    return msgspec.structs.replace(needs, requires=str(needs.requires or ""), retries=int(needs.retries))


_open_executors: set[Executor] = set()
"""Executors with calls that the caller may not have waited for."""


def _finish_at_exit(executor: Executor) -> None:
    """Wait for the calls at exit, as `concurrent.futures` does."""
    if executor not in _open_executors:
        _open_executors.add(executor)
        # Re-register each time: the last handler runs first, before the in-process peer stops.
        atexit.unregister(_finish_all)
        atexit.register(_finish_all)


if hasattr(os, "register_at_fork"):  # the calls belong to the parent
    os.register_at_fork(after_in_child=_open_executors.clear)


def _finish_all() -> None:
    for executor in list(_open_executors):
        finish = partial(executor.shutdown, cancel_futures=executor.on_demand)
        error = None if hasattr(sys, "ps1") else getattr(sys, "last_exc", None)  # at a prompt, it may be long past
        leave_block(error, finish=finish, cancel=executor.cancel)


@overload
def map(fn: Function, /, *iterables: Iterable[Any], detach: Literal[True], **options: Any) -> MapJob: ...
@overload
def map(fn: Function, /, *iterables: Iterable[Any], at: str | datetime, **options: Any) -> MapJob: ...
@overload
def map(fn: Function, /, *iterables: Iterable[Any], after: object, **options: Any) -> MapJob: ...
@overload
def map(fn: Function, /, *iterables: Iterable[Any], **options: Any) -> Iterator[Any]: ...
def map(
    fn: Function,
    /,
    *iterables: Iterable[Any],
    timeout: float | None = None,
    here: bool = False,
    name: str = "",
    progress: bool = False,
    initializer: Callable[..., object] | None = None,
    initargs: tuple[Any, ...] = (),
    keep_results: bool = False,
    inputs: Iterable[str | os.PathLike[str]] = (),
    live: Iterable[str | os.PathLike[str]] = (),
    **options: Any,
) -> Iterator[Any] | MapJob:
    """The results of a function or activity over items, in order, computed on the mesh on demand.

    With `name`, `detach`, `at`, `after` or `on_end`, the map is a stored job that outlives this caller. Calling a
    named map again computes only what is missing or has changed.

    Args:
        fn: any function, or the name of an activity.
        iterables: the arguments; may be endless, unless the map is stored.
        timeout: seconds to wait for any one result. In a stored map, the time limit of each call.
        here: use a peer in this process even if one runs on this device.
        name: by which `fetch` and later calls find the map.
        progress: show finished calls and time left, in terminals and notebooks.
        initializer: called with `initargs` once per process, before its first call.
        keep_results: a named map keeps its finished results even if its code or files have changed.
        inputs: files, folders and patterns that a detached or scheduled map takes along, besides those of its items.
        live: the paths of logs and checkpoints, as for `Executor`.
        options: the job options, except `every` and borrowing.

    Returns:
        With `detach`, `at` or `after`, a handle instead of the results.

    Raises:
        TypeError, ValueError: as `Executor.submit`, or an option is invalid.
        PeerError: the map is stored, but no peer runs on this device.
    """
    queue = read_job_options("map", options, without=("every", *BORROWING))
    if initializer is not None and not callable(initializer):
        raise TypeError("initializer must be a callable")
    if keep_results and (not name or queue.is_scheduled):
        raise ValueError("keep_results needs a map that has a name and starts now")
    if name or queue.is_unattended or queue.on_end:
        if here:
            raise ValueError("a stored map needs the peer of this device: leave out `here`")
        prepare = None if initializer is None else (initializer, tuple(initargs))
        live_paths = resolve_live_paths(check_live_paths(live), Path())
        settings = map_submission.MapSettings(prepare, progress, keep_results, inputs, live_paths)
        return named_maps.start_map(
            fn, iterables, name, read_job_options("map", options | {"timeout": timeout}), settings
        )
    executor = Executor(here=here, initializer=initializer, initargs=initargs, live=live)
    if initializer is None:  # its effects must not reach other maps
        executor._reuse_processes()
    executor.on_demand = True  # unconsumed results are not computed
    executor._needs = parse_needs(queue) or StreamNeeds()
    executor._streams.queue = queue if queue.title or queue.priority else None
    return _yield_results(executor, executor.map(fn, *iterables, timeout=timeout, progress=progress))


def _yield_results(executor: Executor, results: Iterator[Any]) -> Iterator[Any]:
    """However the map ends, its running calls finish, since they may be rewriting files. Only Ctrl-C stops them."""
    finish = partial(executor.shutdown, cancel_futures=True)
    _finish_at_exit(executor)
    try:
        yield from results
    except GeneratorExit, TimeoutError:  # the caller wants to go on, so only its exit waits
        raise
    except BaseException as error:
        leave_block(error, finish=finish, cancel=executor.cancel)
        raise
    finally:
        finish(wait=False)
        if executor in _open_executors and not sys.is_finalizing():  # it stays there until its calls have ended
            threading.Thread(target=finish, name="meshwit-map-end", daemon=True).start()
