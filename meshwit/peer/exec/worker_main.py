"""The main module of a worker process: ``python -m meshwit.peer.exec.worker_main LIFELINE``, started only for a pool.
Its first frame is the configuration.

The main thread runs tasks. A second thread reads the pipe, so that runs can be recalled and results flushed while a
task is busy. It also ends the process, with its process group, as soon as the pool is gone. On Linux the kernel does
that too, by a signal from a second pipe, in case a task never lets the second thread run.

An error in a task fails only that task: exceptions, ``sys.exit``, values that cannot be encoded. If a task kills the
process, the pool finds it by the progress page.
"""

import array
import atexit
import builtins
import contextlib
import faulthandler
import importlib
import os
import platform
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import wraps
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.attempts.claims import ClaimAnswer, ConnectionClaim
from meshwit.attempts.running_task import RunningTask
from meshwit.codec import Codec, CodecError
from meshwit.files.access_log import TASK_ENTRIES, drop_reads, pack_uses
from meshwit.files.output_capture import Capture
from meshwit.lang.gc_pause import pause_collection, startup_imports
from meshwit.model.activity_warnings import ActivityWarning, collect_warnings
from meshwit.peer.exec import progress_page
from meshwit.peer.exec.frames import PREFIX, FrameReader, encode_frame, split_inline
from meshwit.peer.exec.messages import (
    ClaimDecided,
    ClaimMade,
    Encoded,
    Flush,
    FromWorker,
    PrepareTask,
    Recalled,
    RecallItems,
    Release,
    RunItems,
    RunResults,
    SegmentsFreed,
    Stop,
    TaskFailure,
    UnfitWorkerError,
    WorkerReady,
    read_to_worker,
    write_message,
)
from meshwit.peer.exec.process_start import FORK_SERVER, USUAL_LOADER, USUAL_MODULES
from meshwit.peer.exec.shared_memory import Segments
from meshwit.peer.exec.task_failures import failure_of, mark_connected
from meshwit.pycall.pickling.call_loading import CallLoading, CallWithdrawn
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.batches.slot_batch import HOLD_S, SlotBatch
from meshwit.workspace.file_view.call_protocol import TEMPLATE

FLUSH_NS: Final = 5_000_000
"""Results are held back for at most about this long, provided that tasks end. See also `SlotBatch.held`."""
RECORDED_BYTES_MAX: Final = 64 * 1024
"""A result up to this size also travels with the commit of its call's files, so it is sent twice."""
_HOLD_NS: Final = int(HOLD_S * 1e9)
_POOL: Final = "pool"


class WorkerConfig(msgspec.Struct, frozen=True):
    """The configuration, in JSON.

    Attributes:
        loader: ``module:function``; called with the setup of a step, returns the function that is called with each
            item.
        codec: ``module:function`` that creates the `Codec`; empty for native types only.
        codec_setup: argument of that function; None for no argument.
        path: ``sys.path`` of the pool's process.
        python_path: ``PYTHONPATH`` of the pool's process, restored for processes that tasks start.
        lifeline: descriptor of the lifeline, from a peer that passes the configuration as argument.
        segments: directory of the segments. The names of this process begin with ``segments_name``; the next fields are
            its limits.
    """

    loader: str
    codec: str
    path: list[str]
    python_path: str | None
    page: str
    capture: str
    segments: str
    segments_name: str
    segments_bytes_max: int
    segments_count_max: int
    lifeline: int = -1
    codec_setup: dict[str, Any] | None = None


class _RunState(SlotBatch):
    """A run in progress. The main thread appends results, `WorkerRuntime.flush` takes them from the front."""

    __slots__ = (
        "failures",
        "files",
        "flushed_ns",
        "inline",
        "is_loading",
        "outputs",
        "run",
        "seconds",
        "sent",
        "stop",
        "timer",
        "values",
        "warnings",
    )

    def __init__(self, run: RunItems, inline: memoryview) -> None:
        super().__init__()
        self.run = run
        self.inline = inline
        self.stop = 0 if run.loads_only else run.count  # lowered by a recall
        self.flushed_ns = 0
        self.timer: threading.Timer | None = None
        self.is_loading = False  # its first task has not begun, although `position` is 0
        self.sent = 0
        self.values: list[Any] = []
        self.seconds = array.array("f")
        self.failures: dict[int, TaskFailure] = {}
        self.outputs: dict[int, str] = {}
        self.warnings: dict[int, list[ActivityWarning]] = {}
        self.files: list[str] = []

    def is_flush_due(self, now_ns: int) -> bool:
        """Whether the results must not wait for the next task. The last one goes with the end of the run."""
        is_held = self.held == self.position and now_ns - self.flushed_ns < _HOLD_NS
        return not is_held and self.position + 1 < self.stop


class WorkerRuntime:
    """The work of the process, without its start and end."""

    flush_ns = FLUSH_NS

    def __init__(self, config: WorkerConfig, capture: Capture, fd_in: int, fd_out: int) -> None:
        self._config = config
        self._capture = capture
        self._fd_in = fd_in
        self._fd_out = fd_out
        self._page = progress_page.ProgressPage(Path(config.page))
        self._segments = Segments(
            Path(config.segments), config.segments_name, config.segments_bytes_max, config.segments_count_max
        )
        self._codec: Codec | None = None
        self._load: Callable[[Any], Callable[[Any], Any]] | None = None
        self._steps: dict[int, Callable[[Any], Any] | TaskFailure] = {}
        self._runs: dict[int, _RunState] = {}  # by serial; those not finished
        self._queue: queue.SimpleQueue[_RunState | tuple[PrepareTask, memoryview] | Release | Stop] = (
            queue.SimpleQueue()
        )
        self._current: _RunState | None = None
        self._prepared = False
        self._withdrawable: set[int] = set()  # steps; see `CallLoading.may_withdraw`
        self._is_cold = True  # no call of such a step has been loaded yet
        self._taking = threading.Lock()  # one flush at a time
        self._writing = threading.Lock()
        self._beginning = threading.Lock()  # a call that is being loaded either begins or is withdrawn
        self._claiming = threading.Lock()  # answers come without the number of their claim
        self._decisions: queue.SimpleQueue[ClaimAnswer] = queue.SimpleQueue()

    def serve(self) -> None:
        """Run until the pool sends `Stop`; ends the process if the pool is gone."""
        RunningTask.abandon, RunningTask.claim = self._abandon, self._claim
        RunningTask.encode_result = self._encode_result
        CallLoading.end = self._end_loading
        ImportClock(self._page.cells).install()
        threading.Thread(target=self._read, name="meshwit-pipe", daemon=True).start()
        versions = {"python": platform.python_version(), "msgspec": msgspec.__version__}
        self._send(WorkerReady(os.getpid(), versions))
        with contextlib.suppress(Exception):  # the first step will report the error
            self._import_loader()
        while True:
            work = self._queue.get()
            if isinstance(work, _RunState):
                self._run(work)
            elif isinstance(work, tuple):
                self._prepare(*work)
            elif isinstance(work, Release):
                self._steps.pop(work.step, None)
                self._withdrawable.discard(work.step)
                self._segments.trim()
            else:
                return
            del work  # its items hold segments

    # The second thread

    def _read(self) -> None:
        reader = FrameReader()
        while True:
            try:
                data = os.read(self._fd_in, 1 << 18)
            except OSError:
                data = b""
            if not data:
                end_process_group()
            for message, inline in reader.feed(data):
                self._receive(message, inline)

    def _receive(self, message: memoryview, inline: memoryview) -> None:
        match read_to_worker(message):
            case RunItems() as run:
                state = self._runs[run.serial] = _RunState(run, inline)
                self._queue.put(state)
            case PrepareTask() as prepare:
                self._prepared = True
                self._queue.put((prepare, inline))
            case RecallItems(serial):
                self._recall(serial)
            case Flush():
                state_now = self._current
                if state_now is not None:
                    self._flush_when_due(state_now)
            case ClaimDecided(answer):
                self._decisions.put(answer)
            case SegmentsFreed(names):
                self._segments.freed(names, _POOL)
            case Stop() if not self._prepared:
                os._exit(0)  # it may still import the loader, and has nothing to clean up
            case (Release() | Stop()) as work:
                self._queue.put(work)

    def _flush_when_due(self, state: _RunState) -> None:
        """Flush during a task. Held results get a timer, whose thread can also wait for their commit."""
        if state.held < state.sent:
            self._flush(state)
            return
        if state.timer is not None:
            state.timer.cancel()
        due_s = (state.flushed_ns + _HOLD_NS - time.perf_counter_ns()) / 1e9
        state.timer = timer = threading.Timer(due_s, self._flush, [state])
        timer.name, timer.daemon = "meshwit-flush", True
        timer.start()

    def _recall(self, serial: int) -> None:
        state = self._runs.get(serial)
        if state is None:
            return  # already finished, and its last results are on their way
        # The task loop writes `position`, then reads `stop`; here `stop` is written, then `position` read: in any
        # order of the two, no position from `stop` on is started. (One below may be skipped; the last results show it.)
        with self._beginning:
            if state.is_loading or not state.stop:
                state.stop = 0
            else:
                while True:
                    state.stop = min(state.run.count, state.position + 1)
                    if state.position < state.stop:
                        break
        self._send(Recalled(serial, state.stop))

    def _abandon(self, error: BaseException) -> None:
        """See `RunningTask.abandon`. The pool takes back the rest of the run."""
        state = self._current
        assert state is not None
        with self._beginning:
            state.is_loading = False
        failure = failure_of("raised", error)
        state.failures[state.position] = mark_connected(failure) if RunningTask.has_connected else failure
        if state.stop:
            state.values.append(None)
            state.seconds.append(0.0)
        self._page.cells[progress_page.SERIAL] = 0
        self._flush(state, finished=True)
        end_process_group()

    # Any thread

    def _claim(self, claim: ConnectionClaim) -> ClaimAnswer:
        """See `RunningTask.claim`."""
        with self._claiming:
            self._send(ClaimMade(claim))
            return self._decisions.get()

    def _encode_result(self, value: Any) -> bytes:
        """See `RunningTask.encode_result`."""
        try:
            header, buffers, blobs = (self._codec or Codec()).encode_with_blobs([value])
        except Exception:  # the flush reports it
            return b""
        size = len(header) + sum(memoryview(buffer).nbytes for buffer in buffers)
        return b"" if blobs or size > RECORDED_BYTES_MAX else msgspec.msgpack.encode([header, *map(bytes, buffers)])

    # The main thread

    def _end_loading(self) -> None:
        """See `CallLoading.end`. Only a run's first task can be withdrawn, so the others cost no lock."""
        state = self._current
        if state is not None and state.is_loading:
            self._is_cold = False
            if self._is_withdrawn(state):
                raise CallWithdrawn

    def _prepare(self, prepare: PrepareTask, inline: memoryview) -> None:
        cells = self._page.cells
        cells[progress_page.LOADING_STEP] = prepare.step
        cells[progress_page.LOADING] = 1
        RunningTask.process_number = prepare.number
        try:
            load = self._load or self._import_loader()
            self._steps[prepare.step] = load(self._decode(prepare.setup, inline))
            if CallLoading.may_withdraw:
                self._withdrawable.add(prepare.step)
        except UnfitWorkerError as error:
            self._steps[prepare.step] = TaskFailure("unstartable", "", str(error))
        except BaseException as error:
            self._steps[prepare.step] = failure_of("unloadable", error)
        cells[progress_page.LOADING] = 0

    def _import_loader(self) -> Callable[[Any], Callable[[Any], Any]]:
        """Import what every step needs, before the first step arrives and would have to wait."""
        SYSTEM.unbuffer_c_stdout()
        load: Callable[[Any], Callable[[Any], Any]] = _import_object(self._config.loader)
        self._codec = self._make_codec()
        self._load = load
        return load

    def _make_codec(self) -> Codec:
        config = self._config
        if not config.codec:
            return Codec()
        made: Codec = _import_object(config.codec)(*(() if config.codec_setup is None else (config.codec_setup,)))
        return made

    def _run(self, state: _RunState) -> None:
        self._current = state
        cells = self._page.cells
        cells[progress_page.POSITION] = cells[progress_page.FRACTION] = 0
        cells[progress_page.STARTED_NS] = time.perf_counter_ns()
        cells[progress_page.SERIAL] = state.run.serial
        function = self._steps.get(state.run.step)
        items: Any = None
        if callable(function):
            try:
                items = self._decode(state.run.items, state.inline)
                if type(items) is not list or len(items) != state.run.count:
                    raise CodecError(f"the items are not a list of {state.run.count}")
            except BaseException as error:
                function = failure_of("unencodable", error)
        elif function is None:
            function = TaskFailure("unloadable", "", f"step {state.run.step} was never prepared")
        if callable(function):
            SlotBatch.current, state.items = state, items
            with collect_warnings() as warnings:
                self._run_tasks(state, function, items, warnings)
            RunningTask.has_connected = False  # a call may have connected while it was loaded, and then been recalled
            SlotBatch.current, state.items = None, []
        else:
            for position in range(state.run.count):
                state.failures[position] = function
            state.values.extend([None] * state.stop)
            state.seconds.extend([0.0] * state.stop)
        self._runs.pop(state.run.serial, None)
        state.inline = memoryview(b"")
        del items
        self._flush(state, finished=True)
        if state.timer is not None:
            state.timer.cancel()
        self._current = None
        cells[progress_page.SERIAL] = 0

    def _run_tasks(
        self, state: _RunState, function: Callable[[Any], Any], items: list[Any], warnings: list[ActivityWarning]
    ) -> None:
        cells, capture_fd, stderr_fd = self._page.cells, self._capture.fd, self._capture.stderr_fd
        lseek, clock = os.lseek, time.perf_counter_ns
        add_value, add_seconds = state.values.append, state.seconds.append
        files, flush_ns, task = TASK_ENTRIES, self.flush_ns, RunningTask
        flushed = now = state.flushed_ns = clock()
        state.is_loading = state.run.step in self._withdrawable
        # A call that was recalled before it got here is loaded all the same, so that later ones can begin at once.
        stop_min = int(state.is_loading and self._is_cold)
        for position in range(state.run.count):
            cells[2] = now  # STARTED_NS; literal indices, since this loop is the cost of a no-op task
            cells[1] = state.position = position  # POSITION
            if position >= state.stop and position >= stop_min:
                break
            try:
                value = function(items[position])
            except BaseException as error:
                if self._is_withdrawn(state):  # wrappers may have replaced `CallWithdrawn`
                    break
                state.failures[position] = failure_of("raised", error)
                value = None
            if state.is_loading and self._is_withdrawn(state):  # the task has made no call
                break
            items[position] = None
            if has_connected := task.has_connected:
                task.has_connected = False
                if position in state.failures:
                    state.failures[position] = mark_connected(state.failures[position])
            if lseek(capture_fd, 0, 1) or (stderr_fd and lseek(stderr_fd, 0, 1)):
                state.outputs[position] = self._capture.take()
            if warnings:
                state.warnings[position] = warnings.copy()
                warnings.clear()
            if files:
                state.files += drop_reads(files) if position in state.failures else files
                files.clear()
            add_value(value)
            value = None
            started, now = now, clock()
            add_seconds((now - started) * 1e-9)
            # If a later task ended this process, the result of one that has connected could not be computed again.
            if (now - flushed >= flush_ns and state.is_flush_due(now)) or (has_connected and position + 1 < state.stop):
                self._flush(state)
                flushed = now = clock()

    def _is_withdrawn(self, state: _RunState) -> bool:
        """Return whether a run was recalled whole. If not, its first task counts as begun from now on."""
        with self._beginning:  # during a recall, `stop` can be 0 for a moment
            state.is_loading = False
            return not state.stop

    def _flush(self, state: _RunState, finished: bool = False) -> None:
        """Send the results finished since the last flush. Called from both threads."""
        with self._taking:
            count = len(state.seconds)  # appended last: values, failures and outputs are complete
            if not count and not finished:
                return
            if state.commit is not None:
                state.failures |= {place: failure_of("raised", error) for place, error in state.commit().items()}
            first, state.flushed_ns = state.sent, time.perf_counter_ns()
            state.sent = end = first + count
            values, seconds = state.values[:count], state.seconds[:count]
            del state.values[:count], state.seconds[:count]
            failures = {p: state.failures[p] for p in list(state.failures) if first <= p < end}
            for position in failures:  # a call may have returned, and then failed to commit
                values[position - first] = None
            outputs = {p: state.outputs.pop(p) for p in list(state.outputs) if p < end}
            warnings = {p: state.warnings.pop(p) for p in list(state.warnings) if p < end}
            files = state.files[:]
            del state.files[: len(files)]
            encoded, inline, blobs = self._encode(values, first, failures)
            del values
            self._send(
                RunResults(
                    serial=state.run.serial,
                    first=first,
                    count=count,
                    values=encoded,
                    seconds=seconds.tobytes(),
                    failures=failures,
                    outputs=outputs,
                    finished=finished,
                    blobs=blobs,
                    warnings=warnings,
                    files=pack_uses(files),
                ),
                inline,
            )

    def _encode(
        self, values: list[Any], first: int, failures: dict[int, TaskFailure]
    ) -> tuple[Encoded, list[memoryview], list[tuple[str, int]]]:
        codec = self._codec or Codec()
        try:
            header, buffers, blobs = codec.encode_with_blobs(values)
        except Exception:
            for index, value in enumerate(values):
                try:
                    codec.encode(value)
                except Exception as error:
                    values[index] = None
                    failures[first + index] = failure_of("unencodable", error)
            header, buffers, blobs = codec.encode_with_blobs(values)
        places, inline = self._segments.place_all(buffers, _POOL)
        return Encoded(memoryview(header), places), inline, blobs

    def _decode(self, encoded: Encoded, inline: memoryview) -> Any:
        here = split_inline(encoded.places, inline)
        buffers = [next(here) if isinstance(p, int) else self._segments.view(p, _POOL) for p in encoded.places]
        with pause_collection():
            return (self._codec or Codec()).decode(*encoded.parts([*buffers]))

    def _send(self, message: FromWorker, inline: list[memoryview] | None = None) -> None:
        pieces = encode_frame(write_message(message), inline or ())
        names = self._segments.take_dropped(_POOL)
        if names:
            pieces[:0] = encode_frame(write_message(SegmentsFreed(names)))
        with self._writing:
            try:
                for piece in pieces:
                    write_all(self._fd_out, piece)
            except OSError:
                end_process_group()


def write_all(fd: int, data: bytes | memoryview) -> None:
    """Write all data to a blocking descriptor. Raises OSError."""
    written = os.write(fd, data)
    if written < len(data):
        rest = memoryview(data)
        while written < len(rest):
            written += os.write(fd, rest[written : written + (1 << 24)])


def end_process_group() -> None:
    """End this process at once and, if it leads a process group, all processes that its tasks started."""
    SYSTEM.kill_own_group()
    os._exit(1)


def _import_object(path: str) -> Any:
    module, _, name = path.partition(":")
    return getattr(importlib.import_module(module), name)


def _read_config(descriptor: int) -> WorkerConfig | None:
    """Wait for the first frame; None if the process that started this one ended without a need for it."""
    parts: list[bytes] = []
    for size in (PREFIX.size, None):
        wanted = PREFIX.unpack(parts[0])[0] if size is None else size
        data = b""
        while len(data) < wanted:
            more = os.read(descriptor, wanted - len(data))
            if not more:
                return None
            data += more
        parts.append(data)
    return msgspec.json.decode(parts[1], type=WorkerConfig)


def main(runtime: type[WorkerRuntime] = WorkerRuntime, *, preloaded: str = USUAL_LOADER) -> None:
    """Start as a worker process: move the pipes out of reach of user code, then serve."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    role = sys.argv[1]
    if role == FORK_SERVER:
        _import_ahead(*sys.argv[2:])
        sys.argv[1:] = [str(_import_object("meshwit.peer.forking.device_server:serve_device")())]
    elif role == TEMPLATE:
        _import_ahead(*USUAL_MODULES)
        sys.argv[1:] = [str(_import_object("meshwit.peer.forking.template_main:serve_template")(int(sys.argv[2])))]
    SYSTEM.die_when_closed(int(sys.argv[1]))
    SYSTEM.contain_descendants()
    SYSTEM.decline_throttling()
    fd_in, fd_out = os.dup(0), os.dup(1)
    SYSTEM.set_binary(fd_in)
    SYSTEM.set_binary(fd_out)
    sys.argv[1:] = []
    if role not in (FORK_SERVER, TEMPLATE):
        _import_ahead(preloaded)  # while the configuration is on its way
    config = _read_config(fd_in)
    if config is None:
        return
    sys.path[:] = config.path or sys.path
    if config.python_path is None:
        os.environ.pop("PYTHONPATH", None)
    else:
        os.environ["PYTHONPATH"] = config.python_path
    capture = Capture(Path(config.capture))
    faulthandler.enable(capture.fd, all_threads=False)
    runtime(config, capture, fd_in, fd_out).serve()
    if role == TEMPLATE:  # freeing its modules would first copy all the pages that it shares
        atexit._run_exitfuncs()
        os._exit(0)


def _import_ahead(*modules: str) -> None:
    with startup_imports():
        for module in modules:
            with contextlib.suppress(Exception):  # the first step that needs it will report the error
                importlib.import_module(module)


class ImportClock:
    """Notes on a progress page how long tasks import.

    The first call of an activity often imports a large library, which takes longer than many limits allow, and the next
    worker process would import it again. Only imports of the main thread count: tasks run there.
    """

    def __init__(self, cells: memoryview) -> None:
        self._cells = cells
        self._main = threading.main_thread().ident

    def install(self) -> None:
        """Observe all imports of this process from now on."""
        plain = builtins.__import__
        observed, modules = self.observed(plain), sys.modules

        def statement(
            name: str, globals: Any = None, locals: Any = None, fromlist: Sequence[str] | None = (), level: int = 0
        ) -> Any:
            load = plain if not fromlist and not level and name in modules else observed
            return load(name, globals, locals, fromlist, level)

        builtins.__import__ = statement
        importlib.import_module = self.observed(importlib.import_module)

    def observed(self, load: Callable[..., Any]) -> Callable[..., Any]:
        """The function, with the clock of the present task stopped while it runs."""

        @wraps(load)
        def loads(*arguments: Any, **named: Any) -> Any:
            cells = self._cells
            if cells[progress_page.IMPORTING_NS] or threading.get_ident() != self._main:
                return load(*arguments, **named)
            began = cells[progress_page.IMPORTING_NS] = time.perf_counter_ns()
            try:
                return load(*arguments, **named)
            finally:  # in this order, so a concurrent reader can only underestimate the task's age
                cells[progress_page.STARTED_NS] += time.perf_counter_ns() - began
                cells[progress_page.IMPORTING_NS] = 0

        return loads


if __name__ == "__main__":
    main()
