"""A pool of one worker process in a sandbox. Nothing that the process sends or writes is trusted.

The two share no memory: a truncated mapping would crash the peer. Values use the pipe. Progress and output are read
through descriptors opened before the start, since a path could become a link to any file. Time limits use the peer's
own clock and records.
"""

import array
import contextlib
import math
import os
import stat
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import IO, Any, Final

from meshwit.files.live_output import STREAM_NAMES, OutputCursor, ProgramFiles
from meshwit.files.output_capture import STDERR_SUFFIX
from meshwit.model.sizes import rough_size
from meshwit.peer.exec.batches import EncodedItems, OnResults, OnStarted, TaskBatch
from meshwit.peer.exec.dedicated.sandbox import Sandbox, start_sandboxed
from meshwit.peer.exec.dedicated.sandbox_blobs import BlobGate
from meshwit.peer.exec.messages import BlobChunk, FromWorker, RunResults, TaskFailure
from meshwit.peer.exec.pool import WorkerPool
from meshwit.peer.exec.pool_state import RunRecord
from meshwit.peer.exec.process_start import StartedProcess
from meshwit.peer.exec.progress_page import PAGE_BYTES, Progress, read_cells, read_note
from meshwit.peer.exec.shared_directory import ProcessDirectory
from meshwit.peer.exec.worker_process import CAPTURE_BYTES_MAX, DETAIL_BYTES_MAX, WorkerProcess
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.sandbox.policy import Exceeded, is_within

IDLE_S: Final = 10.0
"""A sandbox without a task ends after this time, with any process that a task left behind."""
SANDBOXES_FOLDER: Final = "sandboxes"
"""In the blob store, so that inputs can be hard links."""


class SandboxedProcess(WorkerProcess):
    """A worker process below its warden; `running` returns the run that the pool has given it."""

    def __init__(
        self, sandbox: Sandbox, running: Callable[[], RunRecord | None], *arguments: Any, **options: Any
    ) -> None:
        self._sandbox = sandbox
        self._running = running
        self._task = (0, 0)
        self._task_started_ns = 0
        self._violation = ""
        super().__init__(*arguments, **options)

    def _start(self, config: dict[str, Any], directory: Path) -> StartedProcess:
        store = Path(config["codec_setup"]["blobs"])
        (store / SANDBOXES_FOLDER).mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as stack:
            policy = self._sandbox.policy_for(stack.enter_context(ProcessDirectory(store / SANDBOXES_FOLDER)))
            scratch, inputs = policy.scratch, str(policy.inputs)
            page, capture = scratch / "page", scratch / "printed"
            self._scratch = scratch
            page.write_bytes(bytes(PAGE_BYTES))
            self._page_file, *self._outputs = (
                stack.enter_context(path.open("a+b", buffering=0))
                for path in (page, capture, capture.with_suffix(STDERR_SUFFIX))
            )
            folders = {"blobs": str(scratch / "blobs"), "scratch": str(scratch / "work"), "inputs": inputs, "roots": []}
            config.update(
                path=[inputs, *(each for each in config["path"] if is_within(each, policy.readable))],
                python_path=inputs,
                page=str(page),
                capture=str(capture),
                segments=str(scratch),
                codec_setup=config["codec_setup"] | folders,
            )
            self.gate = BlobGate(store, policy.inputs)
            with capture.open("ab") as errors:
                command = [sys.executable, "-P", "-m", f"{__package__}.sandbox_main", "-1"]
                started = start_sandboxed(policy, command, errors)
            self._files = stack.pop_all()
        return started

    def admits(self, message: FromWorker) -> bool:
        """Check a message, and store the blob that it carries. A violation ends the sandbox."""
        if self._lifeline < 0:
            return False
        if isinstance(message, BlobChunk):
            self._violation = self._take_chunk(message)
        elif isinstance(message, RunResults):
            if not self._is_valid(message):
                self._violation = "sent an invalid result from its sandbox"
            elif message.count:
                self.gate.received_bytes = 0
        if self._violation:
            self.kill()
        return not self._violation

    def _take_chunk(self, chunk: BlobChunk) -> str:
        disk_bytes = self._sandbox.limits.disk_bytes
        if self.gate.received_bytes + len(chunk.data) > disk_bytes:
            return f"returned more than the {rough_size(disk_bytes)} of disk that the sandbox allows"
        try:
            self.gate.receive(chunk)
        except OSError as error:
            return f"its result cannot be stored: {error.strerror}"
        return ""

    def _is_valid(self, results: RunResults) -> bool:
        run, positions = self._running(), range(results.first, results.first + results.count)
        return (
            run is not None
            and (results.serial, results.first) == (run.serial, run.done)
            and positions.stop <= run.stop
            and len(results.seconds) == 4 * results.count
            and all(0 <= each < math.inf for each in array.array("f", results.seconds))
            and all(each in positions for each in (*results.failures, *results.outputs, *results.warnings))
            and all(isinstance(place, int) for place in results.values.places)
            and self.gate.known.issuperset(results.blobs)
        )

    def verdict(self) -> TaskFailure | None:
        """The limit or rule for which the sandbox was ended."""
        limits = self._sandbox.limits
        excess: dict[int, str] = {
            Exceeded.MEMORY: f"{rough_size(limits.memory_bytes)} of memory that the sandbox allows",
            Exceeded.PROCESSES: f"{limits.processes} processes and threads that the sandbox allows",
            Exceeded.DISK: f"{rough_size(limits.disk_bytes)} of disk that the sandbox allows, or than is free",
        }
        if (code := self.returncode) in excess:
            return TaskFailure(
                "memory" if code == Exceeded.MEMORY else "killed", "", f"used more than the {excess[code]}"
            )
        return TaskFailure("killed", "", self._violation) if self._violation else None

    def progress(self) -> Progress:
        """The first task without a result. Only its fraction comes from the process."""
        run = self._running()
        task = (0, 0) if run is None else (run.serial, run.done)
        if task != self._task:
            self._task, self._task_started_ns = task, time.perf_counter_ns()
        page = _read(self._page_file, 0, PAGE_BYTES).ljust(PAGE_BYTES, b"\0")
        fraction = read_cells(memoryview(page).cast("Q")).fraction
        return Progress(*task, self._task_started_ns, None, fraction=fraction and min(fraction, 1.0))

    def printed(self) -> str:
        """As for any worker process."""
        starts = {file: max(0, file.seek(0, os.SEEK_END) - DETAIL_BYTES_MAX) for file in reversed(self._outputs)}
        return b"".join(_read(*each, DETAIL_BYTES_MAX) for each in starts.items()).decode(errors="replace").strip()

    def printed_part(self, start: int, size: int, stderr: bool) -> bytes:
        """As for any worker process."""
        return _read(self._outputs[stderr], start, size)

    def _pass_control(self, program: ProgramFiles, cursor: OutputCursor) -> None:
        """The sandbox names the folder, so the peer must not write there."""

    def _read_note(self) -> bytes:
        return read_note(_read(self._page_file, 0, PAGE_BYTES).ljust(PAGE_BYTES, b"\0"))

    def _open_outputs(self, program: ProgramFiles | None, stack: contextlib.ExitStack) -> Sequence[IO[bytes]]:
        if program is None:
            return self._outputs
        if program.roots and len(program.roots[0]) < len(os.fsencode(self._scratch)):
            raise ValueError("the copy is not in the sandbox")
        folder = Path(os.fsdecode(program.folder))
        return [stack.enter_context(open_beneath(self._scratch, folder / name)) for name in STREAM_NAMES]

    def kill(self, grace_s: float = 0.0) -> None:
        """Have the warden end the sandbox at once."""
        self._kill_hard()

    def _kill_hard(self) -> None:
        lifeline, self._lifeline = self._lifeline, -1
        if lifeline >= 0:
            os.close(lifeline)

    def _trim_output(self) -> None:
        for file in self._outputs:
            if file.seek(0, os.SEEK_END) > CAPTURE_BYTES_MAX:
                file.truncate(CAPTURE_BYTES_MAX // 16)

    def _clean(self) -> None:
        self._kill_hard()
        self._files.close()


def _read(file: IO[bytes], start: int, size: int) -> bytes:
    file.seek(start)
    return file.read(max(0, size))


class SandboxPool(WorkerPool):
    """Runs one batch at a time of one step, whose setup refers to `blobs`. `options` are those of `WorkerPool`."""

    def __init__(
        self,
        sandbox: Sandbox,
        blobs: Sequence[tuple[str, int]],
        on_stored: Callable[[str, int], None] = lambda *_: None,
        **options: Any,
    ) -> None:
        options.update(idle_s=IDLE_S, segments_bytes_max=1, fork=None)
        super().__init__(1, **options)
        self._sandbox = sandbox
        self._step_blobs = blobs
        self._on_stored = on_stored
        self._batch_blobs: Sequence[tuple[str, int]] = ()
        self._crew.make_process = self._make_process

    def submit(self, batch: TaskBatch, on_results: OnResults, on_started: OnStarted | None = None) -> None:
        """Give the sandbox the batch's blobs, and run it."""
        earlier, self._batch_blobs = self._batch_blobs, batch.blobs
        if isinstance(worker := self._crew.workers[0], SandboxedProcess):
            worker.gate.withdraw(set(earlier).difference(batch.blobs, self._step_blobs))
            worker.gate.provide(batch.blobs)
        if isinstance(batch.items, EncodedItems):
            batch = replace(batch, items=replace(batch.items, is_untrusted=True))
        super().submit(batch, on_results, on_started)

    def _make_process(self, *arguments: Any, **options: Any) -> WorkerProcess:
        process = SandboxedProcess(self._sandbox, lambda: self._core.running(0), *arguments, **options)
        process.gate.provide([*self._step_blobs, *self._batch_blobs])
        process.gate.on_stored = self._on_stored
        return process


def open_beneath(root: Path, file: Path) -> IO[bytes]:
    """Open a regular file that a sandbox names, without leaving its folder. Raises OSError and ValueError."""
    parts = file.relative_to(root).parts
    if ".." in parts:
        raise ValueError(f"{file} is not in {root}")
    flags = os.O_RDONLY | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)
    descriptor = open_descriptor(root, flags)
    try:
        for part in parts:
            parent, descriptor = descriptor, open_descriptor(part, flags, dir_fd=descriptor)
            os.close(parent)
        status = os.fstat(descriptor)
        if not stat.S_ISREG(status.st_mode) or status.st_nlink != 1:
            raise ValueError(f"{file} is not a file of the sandbox")
        return os.fdopen(os.dup(descriptor), "rb", buffering=0)
    finally:
        os.close(descriptor)
