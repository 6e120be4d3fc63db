"""The joblib backend "meshwit": `with joblib.parallel_config("meshwit"): GridSearchCV(..., n_jobs=-1).fit(x, y)`.

joblib passes objects with their methods, so every call is pickled. Your own devices accept pickles; others do only
if their owners allow it (`meshwit up --allow-pickle`). Importing this module registers the backend. joblib is not a
dependency of meshwit.
"""

import operator
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple

from joblib import register_parallel_backend
from joblib._parallel_backends import FallbackToBackend
from joblib.parallel import AutoBatchingMixin, ParallelBackendBase, SequentialBackend

from meshwit.client import session
from meshwit.client.executor.executor import Executor
from meshwit.client.local_fallback_notice import is_in_task
from meshwit.pycall.function_calls import dumps_with_files
from meshwit.pycall.pickling.call_pickles import pickled
from meshwit.pycall.pickling_errors import annotate_pickling_error
from meshwit.requirements.resources import NamedResources


class _ProcessOptions(NamedTuple):
    """The keywords of `Parallel` and `parallel_config` that joblib's process backends give to their pools."""

    initializer: Callable[..., object] | None = None
    initargs: Iterable[Any] = ()
    maxtasksperchild: int | None = None


def call(batch: Callable[[], Any]) -> Any:
    """Run a batch. This makes the worker import this module, registering the backend in case the batch names it."""
    return batch()


class MeshwitBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """Runs the calls of joblib on the mesh.

    Args:
        here: use a peer in this process even if one runs on this device.
        requires, cores, memory, gpus, gpu_memory, resources: of each call, see `Executor.options`.
            `cores` defaults to `inner_max_num_threads`.
        nesting_level: depth of this backend inside others, as joblib counts it.
        more: options of joblib, including `initializer`, `initargs` and `maxtasksperchild`.
    """

    supports_retrieve_callback = True
    supports_inner_max_num_threads = True
    uses_threads = False
    supports_sharedmem = False
    default_n_jobs = -1
    """All slots. `parallel_config("meshwit", n_jobs=1)` gives the default of other backends."""

    def __init__(
        self,
        *,
        here: bool = False,
        requires: str = "",
        cores: int = 0,
        memory: int | str = 0,
        gpus: int = 0,
        gpu_memory: int | str = 0,
        resources: NamedResources = (),
        nesting_level: int | None = None,
        **more: Any,
    ) -> None:
        self._given = {name: more.pop(name) for name in _ProcessOptions._fields if name in more}
        super().__init__(nesting_level=nesting_level, **more)
        self._open = partial(
            Executor, here=here, requires=requires, memory=memory, gpus=gpus, gpu_memory=gpu_memory, resources=resources
        )
        self._cores = cores
        self._needs_peer = bool(requires or gpus or gpu_memory or resources)
        self._tasks_max: int | None = None
        self._options = _ProcessOptions(**self._given)
        self._workers: Executor | None = None
        """Named as in joblib's own backends, where its tests look for it."""
        self._initialized: Executor | None = None
        """The latest executor whose processes have run the present initializer."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Calls carry their backend for nested parallelism; nested calls run one after another on their peer."""
        return SequentialBackend, ()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """As `_concurrency`; with a requirement at least 2, since joblib makes the calls itself otherwise."""
        return max(self._concurrency(n_jobs), 2 if self._needs_peer else 1)

    def _concurrency(self, n_jobs: int | None) -> int:
        """Number of concurrent calls: as requested, all peers' slots for -1, or one fewer for -2."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        return 1 if n_jobs is None else max(1, self._ensure_executor().slots + 1 + n_jobs)

    def configure(self, n_jobs: int = 1, parallel: Any = None, **keywords: Any) -> int:
        """Prepare for one `Parallel`, whose keywords override those of the backend."""
        if is_in_task():
            raise FallbackToBackend(self.get_nested_backend()[0])
        if n_jobs == 1 and not self._needs_peer:  # this must cost nothing, and leave the state of other loops alone
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        self.parallel = parallel
        given = self._given | {name: keywords[name] for name in _ProcessOptions._fields if name in keywords}
        if not all(map(operator.is_, options := _ProcessOptions(**given), self._options)):
            self._release()
            self._options, self._initialized = options, None
        tasks_max = None if n_jobs == -1 else self._concurrency(n_jobs)
        if tasks_max != self._tasks_max:
            self._release()
            self._tasks_max = tasks_max
        self._ensure_executor()
        return self.effective_n_jobs(n_jobs)

    def start_call(self) -> None:
        """Begin a call with empty caches; a `with Parallel()` block makes several."""
        if self._workers is not None and self._workers._streams.is_used:
            self._release()
        self._ensure_executor()

    def submit(self, func: Callable[[], Any], callback: Callable[[Any], Any] | None = None) -> Future[Any]:
        """Run a batch; `callback` gets the future when the batch has ended."""
        try:
            head, buffers = pickled((call, (func,), {}), dumps_with_files)
        except Exception as reason:  # pickle can raise anything
            for first in getattr(func, "items", [])[:1]:
                annotate_pickling_error(reason, *first)
            raise
        future = self._ensure_executor().submit_pickled(head, buffers)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    apply_async = submit  # its name before joblib 1.5

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        """The result of a batch. Raises the exception of the batch."""
        return session.waited(out)

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """End all running calls."""
        if self._workers is not None:
            self._workers.cancel()
            self._workers = self._initialized = None
        if ensure_ready:
            self._ensure_executor()

    def terminate(self) -> None:
        """End the executor: the `Parallel` is over, and the calls of the next one may take much longer."""
        self._release()
        self.reset_batch_stats()

    def get_nested_backend(self) -> tuple[Any, int]:
        """Parallel calls inside a call run one after another, since all slots are busy with calls already."""
        return SequentialBackend(nesting_level=(self.nesting_level or 0) + 1), 1

    def _ensure_executor(self) -> Executor:
        if self._workers is None:
            initializer, initargs, per_process = self._options
            cores = self._cores or self.inner_max_num_threads or 0
            made = self._open(
                self._tasks_max, None, initializer, tuple(initargs), max_tasks_per_child=per_process, cores=cores
            )
            if initializer is None and per_process is None:
                self._workers = made._reuse_processes()
            else:  # the effects of an initializer must not reach other loops
                self._workers = self._initialized = made._continue_from(self._initialized or made)
        return self._workers

    def _release(self) -> None:
        if self._workers is not None:
            self._workers.shutdown(wait=False)
            self._workers = None


register_parallel_backend("meshwit", MeshwitBackend)
