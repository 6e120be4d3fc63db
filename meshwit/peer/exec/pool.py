"""A pool of worker processes on an asyncio loop: carries out the decisions of `PoolCore`, and moves the values.

All calls must be made on the loop that entered the pool, and all callbacks come there; nothing blocks and no thread is
involved. The caller keeps the pool busy: while ``wants_more()``, it submits a batch; ``on_results`` delivers the
outcomes in chunks.
"""

import asyncio
import contextlib
import os
import sys
import weakref
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Final, assert_never

import msgspec

from meshwit.attempts.causes import OVERTAKEN
from meshwit.attempts.claims import GRANTED, ClaimAnswer, ClaimKind, ConnectionClaim
from meshwit.bench.cores import usable_cores
from meshwit.bench.memory import usable_memory_bytes
from meshwit.cancel_shield import run_shielded
from meshwit.codec import Buffer, Codec, CodecError
from meshwit.events import Lane
from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.peer.exec import pool_effects as do
from meshwit.peer.exec.batches import OnDeath, OnResults, OnStarted, TaskBatch
from meshwit.peer.exec.frames import FrameError
from meshwit.peer.exec.messages import (
    BlobChunk,
    ClaimDecided,
    ClaimMade,
    Flush,
    Recalled,
    RecallItems,
    Release,
    RunResults,
    SegmentsFreed,
    Stop,
    TaskFailure,
    WorkerReady,
    read_from_worker,
)
from meshwit.peer.exec.open_batches import OpenBatch, OpenBatches
from meshwit.peer.exec.outbox import WorkerOutbox
from meshwit.peer.exec.pool_core import POLL_S, PoolCore
from meshwit.peer.exec.pool_crashes import KILLS_MAX, Death
from meshwit.peer.exec.pool_state import RunRecord, Verdict
from meshwit.peer.exec.process_start import Fork, exit_cause
from meshwit.peer.exec.progress_page import Progress
from meshwit.peer.exec.shared_directory import ProcessDirectory, memory_root
from meshwit.peer.exec.shared_memory import SegmentError, Segments, segments_max
from meshwit.peer.exec.worker_numbers import WorkerNumbers
from meshwit.peer.exec.worker_process import GRACE_S, BusyWorker, WorkerProcess, WorkerSupervisor
from meshwit.system import SYSTEM

MEMORY_SHARE_MAX: Final = 0.9
"""Share of the usable memory for a task without a limit of its own: the task should fail before the system kills
processes at random."""
CALM_POLL_S: Final = 0.5
"""Replaces `POLL_S` while nothing happens, and every task is more than `CALM_ROOM_BYTES` below its memory limit."""
CALM_ROOM_BYTES: Final = 2 << 30
SEGMENT_SHARE: Final = 0.25
"""Share of the usable memory for the segments of the pool, and again for those of its worker processes. Beyond it,
buffers go through the pipes."""
PROCESS_BYTES: Final = 100 * 2**20
PROCESS_DESCRIPTORS: Final = 16
"""What to allow for each worker process that runs programs: memory, and descriptors in the process of its pool."""


def count_processes_max() -> int:
    """How many worker processes this device can bear, if they outnumber its cores."""
    return min(usable_memory_bytes() // (2 * PROCESS_BYTES), SYSTEM.open_files_max() // PROCESS_DESCRIPTORS)


class WorkerPool:
    """A pool of worker processes. ``async with`` it: the end of the block ends every worker process and all processes
    that they started."""

    def __init__(
        self,
        size: int | None = None,
        *,
        loader: str = "meshwit.peer.exec.task_loader:load",
        codec: Codec | None = None,
        codec_factory: str = "",
        codec_setup: dict[str, Any] | None = None,
        directory: Path | None = None,
        idle_s: float = 60.0,
        memory_max_bytes: int | None = None,
        segments_bytes_max: int | None = None,
        pipe_threads: bool | None = None,
        venv: Path | None = None,
        viewed: Fork | None = None,
        fork: Fork | None = None,
        numbers: WorkerNumbers | None = None,
    ) -> None:
        """Create a pool; no process starts yet.

        Args:
            size: maximum number of worker processes; by default one per usable core.
            loader: ``module:function``, called in a worker process with the setup of each step; returns the function
                that is called for each item.
            codec: encodes values on this side.
            codec_factory: ``module:function`` that creates the same codec in a worker process; empty for native types.
            codec_setup: plain values, passed to that function.
            directory: folder for shared files; by default memory (``/dev/shm``), else the temporary directory.
            idle_s: seconds without work after which a worker process ends.
            memory_max_bytes: limit for a task without one of its own; by default nine tenths of the usable memory.
            segments_bytes_max: memory for large buffers in transit, per direction.
            pipe_threads: use threads for the pipes, as on systems whose loop cannot watch them.
            venv: a built environment for the processes, instead of this one.
            viewed: starts the processes with a caller's Python, instead of this one.
            fork: starts the processes that use this Python, instead of a new interpreter for each.
            numbers: those that it shares with the other pools of its device.
        """
        self.size: Final = usable_cores() if size is None else size
        self._core = PoolCore(self.size, idle_s=idle_s)
        self._codec = codec or Codec()
        usable = usable_memory_bytes()
        self.memory_max_bytes: Final = memory_max_bytes or int(usable * MEMORY_SHARE_MAX)
        self._segments_bytes_max = segments_bytes_max or int(usable * SEGMENT_SHARE)
        self._root = directory or memory_root()
        self._config: dict[str, Any] = {"loader": loader, "codec": codec_factory, "codec_setup": codec_setup}
        self._venv, self._viewed = venv, viewed
        self._fork = None if venv else viewed or fork
        self._templates: dict[int, Fork] = {}
        self._numbers = numbers or WorkerNumbers()
        self._crew = WorkerSupervisor(self.size, self._on_frame, self._on_exit, pipe_threads=pipe_threads)
        self._batches = OpenBatches(self.size)
        self._effects: deque[do.Effect] = deque()
        self._performing = False
        self._poll_timer: asyncio.TimerHandle | None = None
        self._tick_timer: asyncio.TimerHandle | None = None
        self._closing = self._is_poll_deferred = False
        self._on_death: dict[int, OnDeath] = {}
        self._claims: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> WorkerPool:
        self.open()
        return self

    def open(self) -> None:
        """Create the shared directory. Raises OSError."""
        self._loop = asyncio.get_running_loop()
        self._directory = ProcessDirectory(self._root)
        count_max = segments_max()
        self._segments = Segments(self._directory.path, "pool", self._segments_bytes_max, count_max)
        self._outbox = WorkerOutbox(self._crew.workers, self._segments, self._loop.call_soon)
        config = self._config | {
            "path": [path or os.getcwd() for path in sys.path],
            "python_path": os.environ.get("PYTHONPATH"),
            "segments": str(self._directory.path),
            "segments_bytes_max": self._segments_bytes_max // self.size,
            "segments_count_max": max(4, count_max // self.size),
        }
        if self._venv is not None or self._viewed is not None:
            config.update(venv=self._venv, path=[], python_path=None)
        self._crew.open(self._directory, config)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """End all worker processes; open batches are dropped."""
        self._closing = True
        for timer in (self._poll_timer, self._tick_timer):
            if timer is not None:
                timer.cancel()
        for task in self._claims:
            task.cancel()
        for slot, worker in enumerate(self._crew.workers):
            if worker is not None:
                self._numbers.release(worker)
                busy = not self._core.is_idle(slot)
                if not busy:
                    self._outbox.send(slot, Stop())
                worker.kill_later(0.0 if busy else GRACE_S)
        self._outbox.flush()
        await run_shielded(self._wait_for_exits())

    async def _wait_for_exits(self) -> None:
        await self._crew.wait_for_exits()
        self._batches.close()
        self._segments.close()
        self._directory.remove()

    # Public API

    def prepare(
        self,
        step_id: int,
        setup: object,
        *,
        timeout_s: float | None = None,
        memory_max_bytes: int | None = None,
        once: bool = False,
        tenant: str = "",
        tasks_max: int = 0,
        warms_up: bool = False,
        on_death: OnDeath | None = None,
    ) -> None:
        """Announce a step.

        Args:
            step_id: differs from that of every step not yet released.
            setup: argument of the loader. All worker processes share its large buffers, which must not change.
            timeout_s: time limit for one task.
            memory_max_bytes: limit for one task: for its worker process and the processes that it started.
            once: a task whose worker process died may have run, and is not retried.
            tenant, tasks_max: see `pool_dispatch`.
            warms_up: see `PoolStep`.
            on_death: called with slot and cause when a worker process dies while it works on the step.

        Raises:
            CodecError: the setup cannot be encoded.
        """
        header, buffers = self._codec.encode(setup)
        self.prepare_encoded(
            step_id,
            header,
            buffers,
            timeout_s=timeout_s,
            memory_max_bytes=memory_max_bytes,
            once=once,
            tenant=tenant,
            tasks_max=tasks_max,
            warms_up=warms_up,
        )
        if on_death is not None:
            self._on_death[step_id] = on_death

    def prepare_encoded(
        self,
        step_id: int,
        header: bytes,
        buffers: Sequence[Buffer],
        *,
        timeout_s: float | None = None,
        memory_max_bytes: int | None = None,
        once: bool = False,
        tenant: str = "",
        tasks_max: int = 0,
        warms_up: bool = False,
    ) -> None:
        """As `prepare`, with a setup already encoded by the same codec, here or elsewhere."""
        kills_max = 1 if once else KILLS_MAX
        memory_max_bytes = memory_max_bytes or self.memory_max_bytes
        self._core.prepare(step_id, timeout_s, memory_max_bytes, kills_max, tenant, tasks_max, warms_up=warms_up)
        self._outbox.keep(step_id, header, buffers)

    def use_template(self, step_id: int, fork: Fork) -> None:
        """Start further processes for a tenant's step in this way, instead of giving it ones that have no tenant."""
        self._core.use_template(step_id)
        self._templates[step_id] = fork

    def release(self, step_id: int) -> None:
        """Forget a step whose batches are all finished. Raises ValueError if one is not."""
        effects = self._core.release(step_id)
        self._perform(effects)
        self._outbox.forget(step_id)
        self._on_death.pop(step_id, None)
        self._templates.pop(step_id, None)

    def submit(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted | None = None) -> None:
        """Run a batch. ``on_results`` is called on the loop, in order of arrival, until the batch is finished.

        An item that cannot be encoded fails; the others run. ``on_started`` is called once with the id of the batch
        when a worker process begins with it: before the first result, perhaps before this returns, and never if none
        begins.

        Raises:
            PoolFullError: more batches than ``wants_more`` asked for and the queue can hold.
            ValueError: the step is not prepared, or a batch with that id is open.
        """
        if batch.batch_id in self._batches:
            raise ValueError(f"batch {batch.batch_id} is already open")
        record = OpenBatch(batch, on_results, on_started, self._codec)
        effects: list[do.Effect] = []
        if record.positions:
            effects = self._core.submit(batch.step_id, batch.batch_id, record.positions, self._loop.time())
            self._batches.add(record)
        if record.uncrossable or not record.positions:
            failures = record.uncrossable
            self._batches.report(record, record.fail(list(failures), failures.values(), -1, not record.positions))
        self._perform(effects)

    @property
    def is_starting(self) -> bool:
        """See `PoolCore.is_starting`."""
        return self._core.is_starting()

    def is_loading(self, step_id: int) -> bool:
        """See `PoolCore.is_loading`."""
        return self._core.is_loading(step_id)

    def end_warm_ups(self, tenant: str) -> None:
        """See `PoolCore.end_warm_ups`."""
        self._perform(self._core.end_warm_ups(tenant, self._loop.time()))

    def has_batch(self, batch_id: int) -> bool:
        """True if the batch is not finished."""
        return batch_id in self._batches

    def spare_room(self, size: int) -> memoryview | None:
        """Reusable memory from an earlier item, for passing a buffer to a worker without copying."""
        room = self._segments.spare_room(size)
        if room is not None:
            weakref.finalize(room.obj, self._trim_if_idle).atexit = False
        return room

    def _trim_if_idle(self) -> None:
        """Release segments that came free after the last step. The garbage collector calls it too, in any thread."""
        if not self._outbox.setups:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._segments.trim)

    def wants_more(self) -> int:
        """Number of further batches that would run or be prefetched at once."""
        return self._core.wants_more()

    @property
    def running_count(self) -> int:
        """Number of slots that run a task."""
        return self._core.running_count()

    def lanes(self, activity_of: Callable[[int], str]) -> list[Lane]:
        """Return the activity of each worker process; ``activity_of`` returns the activity of a step."""
        lanes = []
        for slot, worker in enumerate(self._crew.workers):
            run = None if worker is None else self._core.running(slot)
            record = None if run is None else self._batches.get(run.batch_id)
            at = None if worker is None else worker.progress()
            activity = "" if run is None else activity_of(run.step_id)
            lanes.append(
                lane(slot, self._batches.worked[slot], run, at, activity, () if record is None else record.numbers)
            )
        return lanes

    def item_of(self, pid: int) -> int | None:
        """The item that a worker process is running; None if it is not one of ours, or its batch was cancelled."""
        pairs = zip(self._crew.workers, self.lanes(str), strict=True)
        return next((each.item for worker, each in pairs if worker is not None and worker.pid == pid), None)

    def list_items(self, pid: int) -> Sequence[int]:
        """The items of the run that a worker process has, by position; empty in the cases of `item_of`."""
        for slot, worker in enumerate(self._crew.workers):
            run = self._core.running(slot) if worker is not None and worker.pid == pid else None
            if run is not None and (record := self._batches.get(run.batch_id)) is not None:
                return [record.numbers[position] for position in run.positions]
        return ()

    def has_process(self, pid: int) -> bool:
        """Whether a worker process is one of this pool's."""
        return any(worker is not None and worker.pid == pid for worker in self._crew.workers)

    async def claim_connection(self, pid: int, claim: ConnectionClaim) -> ClaimAnswer:
        """Ask whether the task of a worker process may connect."""
        slot, worker = next(pair for pair in enumerate(self._crew.workers) if pair[1] and pair[1].pid == pid)
        assert worker is not None
        at = worker.progress()
        run = self._core.find_run(slot, at.serial) if at.serial else self._core.running(slot)
        if run is None:  # a thread of an earlier task, or an initializer that runs ahead of its calls
            return GRANTED
        if (record := self._batches.get(run.batch_id)) is None:
            return ClaimAnswer(OVERTAKEN) if at.serial else GRANTED
        position = run.positions[at.position] if at.serial else None
        item = None if position is None else record.numbers[position]
        answer = await record.batch.on_claim(item, claim) if record.batch.on_claim else GRANTED
        if answer.refusal is None and position is not None and claim.kind is not ClaimKind.PORT:
            self._core.mark_connected(run.batch_id, position)
        return answer

    def printed_by(self, slot: int, start: int, size: int, stderr: bool) -> bytes:
        """A part of what the task in a slot has printed so far."""
        return b"" if (worker := self._crew.workers[slot]) is None else worker.printed_part(start, size, stderr)

    def read_output(self, steps: Container[int], item: int, cursor: OutputCursor | None) -> OutputChunk | None:
        """Further output of an item of one of these steps; None unless it runs here."""

        def find_slots() -> list[int]:
            return [lane.worker for lane in self.lanes(str) if lane.item == item and int(lane.activity) in steps]

        slots = find_slots()
        worker = self._crew.workers[slots[0]] if slots else None
        chunk = worker.read_output(cursor) if worker else None
        return chunk if chunk and find_slots() == slots else None

    def warm(self) -> None:
        """Start all worker processes now."""
        self._perform(self._core.warm(self._loop.time()))

    async def take_back(self, batch_id: int, numbers: Iterable[int] | None = None) -> list[int]:
        """Take back the items that have not started, and return their numbers.

        With ``numbers``, only those items; others that worker processes return with them go to the front of the queue
        and run here. Takes about a millisecond, even while tasks run. Tasks that have killed a worker process stay.
        """
        batch = self._batches.get(batch_id)
        if batch is None:
            return []
        positions = None if numbers is None else batch.positions_of(numbers)
        if positions is None or positions:
            self._warm_up({batch_id})
        return await self._batches.on_taken_back(
            batch, lambda: self._perform(self._core.take_back(batch_id, positions))
        )

    def drop(self, batch_id: int, numbers: Iterable[int]) -> None:
        """Drop items of a batch whose results nobody needs any more; the others continue.

        Items that have not started never run, and nothing is reported for them. A running one is killed with its worker
        process, without a report, once it has run for more than `KILL_AFTER_S`; if it ends before, it is reported as
        usual. If nothing is left, ``on_results`` gets an empty, finished part, perhaps before this returns.
        """
        batch = self._batches.get(batch_id)
        if batch is not None:
            if positions := batch.positions_of(numbers):
                self._warm_up({batch_id})
            self._perform(self._core.drop(batch_id, positions))

    def abort(self, batch_id: int, numbers: Iterable[int]) -> None:
        """`drop` all items of a batch, and kill the running one at once."""
        self.drop(batch_id, numbers)
        self._perform(self._core.kill_running(batch_id, self._loop.time()))

    def cancel(self, step_id: int, *, is_complete: bool = False) -> None:
        """Drop a step and its batches: nothing more is delivered, and running tasks are killed with all processes that
        they started. If the step `is_complete`, those are copies that have lost; see `PoolCore.cancel`."""
        self._warm_up(self._core.list_batches(step_id))
        unbegun = [slot for slot in range(self.size) if not self._has_begun(slot)]
        workers = enumerate(self._crew.workers if is_complete else ())
        importing = [slot for slot, worker in workers if worker is not None and worker.progress().importing_ns]
        self._batches.drop_step(step_id)
        self._perform(self._core.cancel(step_id, self._loop.time(), unbegun, importing))
        self._outbox.forget(step_id)
        self._on_death.pop(step_id, None)
        self._templates.pop(step_id, None)

    def _warm_up(self, batch_ids: Container[int]) -> None:
        if not self._performing:  # the effects would be carried out only after the batches have gone
            self._perform(self._core.warm_up(batch_ids))

    def _has_begun(self, slot: int) -> bool:
        run, worker = self._core.running(slot), self._crew.workers[slot]
        return run is not None and run.stop > 0 and worker is not None and worker.progress().serial == run.serial

    # Messages of worker processes

    def _on_frame(self, slot: int, worker: WorkerProcess, data: memoryview, inline: memoryview) -> None:
        try:
            message = read_from_worker(data)
            if not worker.admits(message) or isinstance(message, BlobChunk):
                return
            buffers = (
                self._outbox.arrived(message.values, inline, worker.name) if isinstance(message, RunResults) else []
            )
        except msgspec.MsgspecError, FrameError, SegmentError, UnicodeDecodeError, RecursionError:
            worker.kill(0.0)  # none of its messages can be trusted
            return
        now = self._loop.time()
        match message:
            case RunResults():
                if message.failures and any(each.discard for each in message.failures.values()):
                    self._core.mark_tainted(slot)
                effects = self._core.results(slot, message.serial, message.first, message.count, message.finished, now)
                self._perform(effects, (message, buffers))
            case Recalled():
                self._perform(self._core.recalled(slot, message.serial, message.first, now))
            case ClaimMade():
                self._claims.add(task := self._loop.create_task(self._answer_claim(slot, worker, message.claim)))
                task.add_done_callback(self._claims.discard)
            case WorkerReady():
                self._perform(self._core.ready(slot, now))
            case SegmentsFreed():
                self._segments.freed(message.names, worker.name)
            case _:
                assert_never(message)

    async def _answer_claim(self, slot: int, worker: WorkerProcess, claim: ConnectionClaim) -> None:
        if self._crew.workers[slot] is not worker:
            return
        answer = await self.claim_connection(worker.pid, claim)
        if self._crew.workers[slot] is worker:
            self._outbox.send(slot, ClaimDecided(answer))
            self._outbox.flush()

    def _on_exit(self, slot: int, worker: WorkerProcess, at: Progress) -> None:
        self._segments.gone(worker.name)
        self._numbers.release(worker)
        if self._closing:
            return
        self._trim_if_idle()
        cause, run = exit_cause(worker.returncode), self._core.running(slot)
        if (failure := worker.verdict()) is not None:
            cause = failure.message
            self._core.condemn(slot, Verdict(at.serial, at.position, failure))
        on_death = None if run is None or self._core.is_dismissed(slot) else self._on_death.get(run.step_id)
        if on_death is not None:
            on_death(slot, cause)
        death = Death(cause, worker.printed(), at.serial, at.position, at.loading_step)
        effects = self._core.exited(slot, death, self._loop.time())
        self._perform(effects)

    # Effects

    def _perform(self, effects: list[do.Effect], arrived: tuple[RunResults, list[Buffer]] | None = None) -> None:
        """Carry out effects in order. Effects of a callback that submits are appended, so that the order holds."""
        self._effects.extend(effects)
        if self._performing or self._closing:  # nobody would end a process that starts now
            return
        self._performing = True
        try:
            while self._effects:
                self._perform_one(self._effects.popleft(), arrived)
        finally:
            self._performing = False
            self._outbox.flush()
        self._arm()

    def _perform_one(self, effect: do.Effect, arrived: tuple[RunResults, list[Buffer]] | None) -> None:
        match effect:
            case do.SendRun():
                self._send_run(effect)
            case do.DeliverResults() | do.DeliverFailure() | do.BatchStarted() | do.BatchFinished() | do.TakenBack():
                self._batches.perform(effect, arrived)
            case do.SendPrepare(slot, step_id):
                self._send_prepare(slot, step_id)
            case do.SendRecall(slot, serial):
                self._outbox.send(slot, RecallItems(serial))
            case do.SendFlush(slot):
                self._outbox.send(slot, Flush())
            case do.SendRelease(slot, step_id):
                self._outbox.send(slot, Release(step_id))
            case do.Spawn(slot, step_id):
                self._spawn(slot, None if step_id is None else self._templates.get(step_id))
            case do.Kill(slot):
                worker = self._crew.workers[slot]
                if worker is not None:
                    self._numbers.release(worker)  # its replacement may start before it has ended
                    worker.kill()
            case do.StopWorker(slot):
                self._outbox.send(slot, Stop())
            case _:
                assert_never(effect)

    def _spawn(self, slot: int, template: Fork | None) -> None:
        try:
            self._crew.spawn(slot, template or self._fork, takes_early=not (template or self._venv or self._viewed))
        except OSError as error:
            self._effects.extend(self._core.exited(slot, Death(str(error)), self._loop.time()))

    def _send_prepare(self, slot: int, step_id: int) -> None:
        worker, tenant = self._crew.workers[slot], self._core.tenant(slot)
        try:
            self._outbox.send_program(slot, step_id, self._numbers.assign(worker, tenant) if worker and tenant else 1)
        except FrameError as error:
            # The worker process will fail its runs as "never prepared"; such a setup cannot run anywhere.
            self._loop.call_exception_handler({"message": "a step's program is too large", "exception": error})

    def _send_run(self, effect: do.SendRun) -> None:
        record = self._batches.get(effect.batch_id)
        if record is None:
            return
        try:
            self._outbox.send_run(effect, *record.encoded(effect.positions))
        except (CodecError, FrameError) as error:
            failure = TaskFailure("unencodable", type(error).__qualname__, str(error))
            self._effects.extend(self._core.fail_unsendable(effect.slot, effect.serial, failure, self._loop.time()))

    # Time

    def _arm(self) -> None:
        interval_s = self._core.poll_interval_s() if self._poll_timer is None or self._is_poll_deferred else None
        if interval_s is not None:
            if self._poll_timer is not None:
                self._poll_timer.cancel()
            self._poll_timer, self._is_poll_deferred = self._loop.call_later(interval_s, self._poll), False
        due = self._core.next_deadline()
        if due is not None and (self._tick_timer is None or due < self._tick_timer.when()):
            if self._tick_timer is not None:
                self._tick_timer.cancel()
            self._tick_timer = self._loop.call_at(due, self._tick)

    def _tick(self) -> None:
        self._tick_timer = None
        now = self._loop.time()
        for slot in self._core.overdue_starts(now):
            if (worker := self._crew.workers[slot]) is not None and worker.has_progressed():
                self._core.extend_start(slot, now)
        self._perform(self._core.tick(now))

    def _poll(self) -> None:
        self._poll_timer = None
        effects: list[do.Effect] = []
        for seen in (busy := self._crew.look(self._core.memory_max_bytes)):
            effects += self._core.observed(*seen, self._loop.time())
        if busy and not effects and self._core.poll_interval_s() == POLL_S and all(map(self._is_calm, busy)):
            self._poll_timer, self._is_poll_deferred = self._loop.call_later(CALM_POLL_S, self._poll), True
        else:
            self._perform(effects)

    def _is_calm(self, seen: BusyWorker) -> bool:
        limit = self._core.memory_max_bytes(seen.slot)
        return seen.ran_s > POLL_S and (limit is None or limit - seen.memory_bytes > CALM_ROOM_BYTES)


def lane(
    slot: int,
    worked: tuple[int, float],
    run: RunRecord | None,
    at: Progress | None,
    activity: str,
    numbers: Sequence[int],
) -> Lane:
    """The activity of one slot.

    Args:
        slot: index of the slot.
        worked: number of tasks done so far, and the seconds that they took.
        run: the unfinished run of its worker process, if any.
        at: content of its progress page.
        activity: the activity that the run applies.
        numbers: the item numbers of the run's batch.
    """
    done, busy_s = worked
    if run is None or at is None:
        return Lane(slot, "idle", tasks_done=done, busy_s=busy_s)
    item = None
    if at.serial == run.serial and at.position < len(run.positions) and numbers:
        item = numbers[run.positions[at.position]]
    fraction = None if item is None else at.fraction
    return Lane(slot, "running" if at.serial else "starting", activity, item, done, busy_s, fraction)
