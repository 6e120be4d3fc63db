"""Runs the requests of a command that has no peer and no requirements directly on worker processes.

Such a job needs no leader, scheduler or controller, and importing them would take longer than a short job.
"""

import asyncio
import contextlib
import itertools
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import CancelledError, Future
from pathlib import Path
from typing import Any, Final

from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim, SharedFiles
from meshwit.bench.cores import usable_cores
from meshwit.client.streams import Stream
from meshwit.client.task_errors import StreamEndedError
from meshwit.codec import Codec
from meshwit.files.blob_store import BlobStore
from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.lang.exception_messages import exception_message
from meshwit.outcome import TaskFault
from meshwit.peer.cache.auto_pruning import keep_pruned
from meshwit.peer.exec.batches import BatchResults, TaskBatch
from meshwit.peer.exec.pool import WorkerPool, count_processes_max
from meshwit.peer.exec.shared_directory import ProcessDirectory, scratch_root
from meshwit.peer.forking.availability import open_sources
from meshwit.peer.monitors.keep_awake import stay_awake_while
from meshwit.peer.protocol.items import RunningQuery

PREFETCH_S_MAX: Final = 0.02
"""After a shorter run, each process gets its next one ahead. If higher, runs start visibly out of order; if lower,
processes idle between short runs."""
FORKED_SLOTS_MIN: Final = 3
"""The first process has started early, on its own. With only one more, there would be nothing to share."""


class RunPool:
    """A worker pool on a thread of its own, for one stream at a time. Close it after use. Raises OSError."""

    def __init__(self, store: BlobStore, jobs: int = 0) -> None:
        self._store = store
        self._ids = itertools.count(1)
        self._stopping = asyncio.Event()
        size = max(usable_cores(), min(jobs, count_processes_max()))
        modules = f"{__package__}.run_worker", "meshwit.programs.view_runs", "threadpoolctl"
        self._sources = open_sources(*modules) if size >= FORKED_SLOTS_MIN else None
        self._pool = WorkerPool(
            size,
            loader=f"{__package__}.run_worker:load",
            codec=Codec([store.wire_type()]),
            codec_factory=f"{__package__}.run_worker:make_codec",
            codec_setup={"blobs": str(store.folder)},
            fork=self._sources.start_worker if self._sources else None,
        )
        self._opened: Future[tuple[asyncio.AbstractEventLoop, Path]] = Future()
        self._thread = threading.Thread(target=asyncio.run, args=(self._serve(),), name="meshwit", daemon=True)
        self._thread.start()
        self._loop, self._scratch = self._opened.result()

    def open_stream(self, variables: Mapping[str, str]) -> PoolStream:
        """A stream of requests, whose programs get these variables."""
        program = {"blobs": str(self._store.folder), "scratch": str(self._scratch), "variables": dict(variables)}

        async def prepare() -> PoolStream:
            return PoolStream(self._pool, self._ids, program)

        return asyncio.run_coroutine_threadsafe(prepare(), self._loop).result()

    def close(self) -> None:
        """End the worker processes and their programs, and remove their files."""
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()

    async def _serve(self) -> None:
        async with contextlib.AsyncExitStack() as stack:
            try:
                scratch = stack.enter_context(ProcessDirectory(scratch_root()))
                if self._sources is not None:
                    stack.push_async_callback(self._sources.close)
                await stack.enter_async_context(self._pool)
                await stack.enter_async_context(stay_awake_while(lambda: self._pool.running_count > 0))
            except Exception as reason:
                self._opened.set_exception(reason)
                return
            self._opened.set_result((asyncio.get_running_loop(), scratch))
            async with keep_pruned(self._store, has_jobs=lambda: True):
                await self._stopping.wait()


class PoolStream(Stream):
    """One step of a pool, with a batch for each item. Create it on the pool's loop."""

    def __init__(self, pool: WorkerPool, ids: Iterator[int], program: object) -> None:
        super().__init__(pool.size)
        self._pool, self._step, self._loop = pool, next(ids), asyncio.get_running_loop()
        self._ids = ids  # unique in the pool, where a cancelled run may outlast its stream
        self._run_numbers: dict[int, int] = {}
        self._per_slot = 1
        self._shared_files, self._has_result = SharedFiles(), asyncio.Event()
        pool.prepare(self._step, program)

    def report_contested(self, path: bytes) -> None:
        """See `Stream`."""
        self._shared_files.note_conflict(path)

    async def _decide_claim(self, item: int | None, claim: ConnectionClaim) -> ClaimAnswer:
        while (answer := self._shared_files.admit(item, claim.key, claim, has_home=True)) is None:
            self._has_result.clear()
            await self._has_result.wait()
        return answer

    def read_running(self, query: RunningQuery) -> dict[int, OutputChunk]:
        """Further output of the running runs, by number. Call it from another thread than the pool's."""
        reading = self._read_running(query)
        try:
            return asyncio.run_coroutine_threadsafe(reading, self._loop).result()
        except RuntimeError, CancelledError:  # the loop has ended
            reading.close()
            return {}

    async def _read_running(self, query: RunningQuery) -> dict[int, OutputChunk]:
        chunks = {
            number: self._pool.read_output([self._step], item, query.cursors.get(number, OutputCursor()))
            for item, number in self._run_numbers.items()
            if query.only in (None, number)
        }
        return {number: chunk for number, chunk in chunks.items() if chunk}

    def _wake(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(self._send)

    def _send(self) -> None:
        if self._over is not None:
            return
        if self._cancelled:
            self._pool.cancel(self._step)
            self._end(StreamEndedError("the job was cancelled"))
            return
        entries = self._take_unsent(self._per_slot * self.slots - len(self._flying))
        for item, entry in enumerate(entries, self._launch(entries)):
            if entry.label:
                self._run_numbers[item] = entry.label.number
            batch = TaskBatch(
                self._step, batch_id=next(self._ids), items=[entry.item], numbers=[item], on_claim=self._decide_claim
            )
            self._pool.submit(batch, self._receive)
        if self._all_sent() and not self._flying:
            self._end(None)

    def _receive(self, results: BatchResults) -> None:
        outcomes: dict[int, Any] = dict(zip(results.numbers, results.values, strict=True))
        for item, failure in results.failures.items():
            outcomes[item] = TaskFault(failure.kind, exception_message(failure.type, failure.message))
        for item in outcomes:
            self._run_numbers.pop(item, None)
            if self._shared_files.end(item):
                self._has_result.set()
        self._per_slot = 2 if sum(results.seconds) < PREFETCH_S_MAX else 1
        self._deliver_outcomes(outcomes.items())
        self._request_send()
