"""One worker process from the side of the pool: its start, its messages, its end, and the removal of its files."""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

import msgspec
import psutil

from meshwit.files.live_output import STREAM_NAMES, OutputChunk, OutputCursor, ProgramFiles, read_chunk
from meshwit.files.output_capture import STDERR_SUFFIX
from meshwit.files.program_control import ProgramProgress, exchange_control
from meshwit.peer.exec import process_start, process_trees
from meshwit.peer.exec.frames import FrameError, FrameReader, encode_frame
from meshwit.peer.exec.messages import FromWorker, TaskFailure
from meshwit.peer.exec.pipes import Piece, open_pipes
from meshwit.peer.exec.process_trees import ProcessTrees
from meshwit.peer.exec.progress_page import Progress, ProgressPage, read_note
from meshwit.peer.exec.shared_directory import ProcessDirectory
from meshwit.system import SYSTEM
from meshwit.system.start_watch import START_S_MAX, StartWatch

GRACE_S: Final = 0.3
"""Seconds between asking a worker process to end and killing it."""
_REAP_S: Final = 0.001
DETAIL_BYTES_MAX: Final = 4096
CAPTURE_BYTES_MAX: Final = 16 << 20
_END_S: Final = 10.0  # limit for a process that the system cannot end
_LOOK_S: Final = 0.002
_FAMILY_AFTER_S: Final = 0.1
"""Delay before searching for a task's child processes, which scans every process on the device."""

type OnFrame = Callable[[int, "WorkerProcess", memoryview, memoryview], None]
type OnExit = Callable[[int, "WorkerProcess", Progress], None]


class WorkerProcess:
    """Callbacks come on the loop: ``on_frame`` for every frame, then ``on_exit`` once."""

    def __init__(
        self,
        config: dict[str, Any],
        directory: Path,
        name: str,
        on_frame: Callable[[WorkerProcess, memoryview, memoryview], None],
        on_exit: Callable[[WorkerProcess], None],
        *,
        pipe_threads: bool | None = None,
        fork: process_start.Fork | None = None,
        takes_early: bool = False,
    ) -> None:
        """Start the process, which blocks for about a millisecond. Raises OSError."""
        self.name, self._fork, self._takes_early = name, fork, takes_early
        self._loop = asyncio.get_running_loop()
        self._on_frame = on_frame
        self._on_exit = on_exit
        self._reader = FrameReader()
        self._ended = False
        self._family: list[psutil.Process] = []
        self._timers: list[asyncio.TimerHandle] = []
        self._lifeline = -1
        config = dict(config)
        started = self._start(config, directory)
        self._popen, self._lifeline = started.child, started.lifeline
        self._start_watch: StartWatch | None = None
        self._requested_at = time.monotonic()
        threads = {} if pipe_threads is None else {"threads": pipe_threads}
        self._pipes = open_pipes(
            self._loop, started.to_worker, started.from_worker, self._on_data, self._end_seen, **threads
        )
        self._pipes.send(encode_frame(msgspec.json.encode(config)))

    def _start(self, config: dict[str, Any], directory: Path) -> process_start.StartedProcess:
        """Create the files of the process, add them to its configuration, and start it."""
        self._page_path = directory / f"{self.name}.page"
        capture_path = directory / f"{self.name}.out"
        self._output_paths = capture_path, capture_path.with_suffix(STDERR_SUFFIX)
        config.update(page=str(self._page_path), capture=str(capture_path))
        with contextlib.ExitStack() as ours:
            self.page = ProgressPage(self._page_path, create=True)
            ours.callback(self._clean)
            with capture_path.open("xb") as capture:
                venv, fork = config.pop("venv", None), self._fork and partial(self._fork, directory)
                early = process_start.take_early() if self._takes_early else None
                started = early or process_start.start(capture, venv=venv, fork=fork)
            ours.pop_all()
        return started

    def admits(self, message: FromWorker) -> bool:
        """True if the pool should handle a message of this process."""
        return True

    def verdict(self) -> TaskFailure | None:
        """The failure of its task, if it was ended for a limit that the pool does not enforce itself."""
        return None

    @property
    def pid(self) -> int:
        """The process id; 0 while the process waits to be forked."""
        return self._popen.pid

    def has_progressed(self) -> bool:
        """Whether a slow start is worth waiting for. A template may wait for files without using the CPU."""
        if not self.pid:
            return time.monotonic() - self._requested_at < START_S_MAX
        self._start_watch = self._start_watch or StartWatch(self.pid, self._requested_at)
        return self._start_watch.has_progressed()

    @property
    def returncode(self) -> int:
        """As for `subprocess.Popen`; valid from ``on_exit`` on."""
        return self._popen.returncode if self._popen.returncode is not None else 0

    def send(self, pieces: Sequence[Piece]) -> None:
        """Write without waiting."""
        self._pipes.send(pieces)

    def progress(self) -> Progress:
        """The present task."""
        return self.page.read()

    def printed(self) -> str:
        """The end of its output that was not taken yet: after a crash, its last messages."""
        data = b""
        for path in reversed(self._output_paths):  # the stack of a crash is at the end of the first file
            with contextlib.suppress(OSError), path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - DETAIL_BYTES_MAX))
                data += file.read()
        return data.decode("utf-8", "replace").strip()

    def printed_part(self, start: int, size: int, stderr: bool) -> bytes:
        """Bytes of its output that was not taken yet."""
        with contextlib.suppress(OSError), self._output_paths[stderr].open("rb", buffering=0) as file:
            file.seek(start)
            return file.read(size)
        return b""

    def read_output(self, cursor: OutputCursor | None) -> OutputChunk | None:
        """Further output of its task; None if that has ended meanwhile."""
        task, note = self.progress()[:2], self._read_note()
        with contextlib.suppress(OSError, ValueError, msgspec.MsgspecError), contextlib.ExitStack() as stack:
            program = msgspec.msgpack.decode(note, type=ProgramFiles) if note else None
            attempt = program.attempt if program else f"{self.pid}-{task[0]}-{task[1]}"
            chunk = read_chunk(self._open_outputs(program, stack), attempt, cursor, program)
            if program and cursor:
                chunk = msgspec.structs.replace(chunk, progress=self._pass_control(program, cursor))
            return chunk if (task, note) == (self.progress()[:2], self._read_note()) else None
        return None

    def _pass_control(self, program: ProgramFiles, cursor: OutputCursor) -> ProgramProgress | None:
        if cursor.control is None:
            return None
        folder = Path(os.fsdecode(program.folder))
        return exchange_control(folder, cursor.control, is_for_attempt=cursor.attempt == program.attempt)

    def _read_note(self) -> bytes:
        return read_note(self.page.copy())

    def _open_outputs(self, program: ProgramFiles | None, stack: contextlib.ExitStack) -> Sequence[IO[bytes]]:
        paths = [Path(os.fsdecode(program.folder), name) for name in STREAM_NAMES] if program else self._output_paths
        return [stack.enter_context(path.open("rb", buffering=0)) for path in paths if program or path.exists()]

    def kill(self, grace_s: float = GRACE_S) -> None:
        """End it and all processes that it started; ``on_exit`` follows."""
        if self._ended:
            return
        if not self.pid:
            self._kill_hard()
            return
        self._family = SYSTEM.descendants(self.pid)
        if grace_s > 0:
            SYSTEM.end_group(self.pid, force=False)
            self._call_later(grace_s, self._kill_hard)
        else:
            self._kill_hard()

    def kill_later(self, delay_s: float) -> None:
        """Kill it if it has not ended by then."""
        if delay_s > 0:
            self._call_later(delay_s, self._kill_hard)
        else:
            self.kill(0.0)

    def look(self) -> None:
        """Detect an exit the pipe did not show, and truncate runaway output. Call regularly."""
        if not self._ended and self._popen.poll() is not None:
            self._kill_hard()
            self._pipes.read_rest()
            self._end_seen()
        elif not self._ended:
            with contextlib.suppress(OSError):
                self._trim_output()

    def _trim_output(self) -> None:
        for path in self._output_paths:
            if path.stat().st_size > CAPTURE_BYTES_MAX:
                os.truncate(path, CAPTURE_BYTES_MAX // 16)

    def _on_data(self, data: bytes) -> None:
        try:
            frames = self._reader.feed(data)
        except FrameError:
            self._kill_hard()
            return
        for message, inline in frames:
            self._on_frame(self, message, inline)

    def _kill_hard(self) -> None:
        if self._ended:
            return
        if not self.pid:
            self._popen.poll()  # its pid may have arrived
        if self.pid:
            process_trees.kill(self.pid, self._family)
        else:
            self._popen.kill()
            self._call_later(0.0, self._reap)  # a server may still have its pipes

    def _end_seen(self) -> None:
        """Its pipe is closed, so it is ending. Until it is reaped, its pid and group cannot belong to another
        process."""
        if self._popen.returncode is None:
            self._kill_hard()
        self._reap()

    def _reap(self) -> None:
        if self._ended:
            return
        if self._popen.poll() is None:
            self._call_later(_REAP_S, self._reap)
            return
        self._ended = True
        for timer in self._timers:
            timer.cancel()
        self._pipes.close()
        self._on_exit(self)
        self._clean()

    def _call_later(self, delay_s: float, call: Callable[[], None]) -> None:
        self._timers = [timer for timer in self._timers if timer.when() > self._loop.time()]
        self._timers.append(self._loop.call_later(delay_s, call))

    def _clean(self) -> None:
        self.page.close()
        if self._lifeline >= 0:
            os.close(self._lifeline)
        for path in (self._page_path, *self._output_paths):
            with contextlib.suppress(OSError):
                path.unlink()


class BusyWorker(NamedTuple):
    """The task of a busy worker process when it was observed.

    Attributes:
        slot: its slot.
        serial: the run that it works on.
        position: position of the task in that run.
        ran_s: seconds for which the task has run, without its imports.
        memory_bytes: memory of the process and of all that it started.
    """

    slot: int
    serial: int
    position: int
    ran_s: float
    memory_bytes: int


class WorkerSupervisor:
    """The worker processes of a pool. Callbacks come on the loop, with the slot as first argument.

    The pool exchanges messages with them; the core decides when one starts or ends.

    Attributes:
        workers: the process in each slot, None for an empty one.
    """

    def __init__(self, size: int, on_frame: OnFrame, on_exit: OnExit, *, pipe_threads: bool | None) -> None:
        """`on_exit` is called when a process has left its slot, with its last progress."""
        self.workers: list[WorkerProcess | None] = [None] * size
        self._on_frame = on_frame
        self._on_exit = on_exit
        self._pipe_threads = pipe_threads
        self.make_process: Callable[..., WorkerProcess] = WorkerProcess
        self._names = itertools.count(1)
        self._trees = ProcessTrees()

    def open(self, directory: ProcessDirectory, config: dict[str, Any]) -> None:
        """Set the folder for files of worker processes, and their configuration."""
        self._directory = directory
        self._config = config

    def spawn(self, slot: int, fork: process_start.Fork | None, *, takes_early: bool) -> None:
        """Start a process in an empty slot, unless it `takes_early` one that is waiting. Raises OSError."""
        self._directory.restore()
        name = f"w{next(self._names)}"
        self.workers[slot] = self.make_process(
            {**self._config, "segments_name": name},
            self._directory.path,
            name,
            partial(self._on_frame, slot),
            partial(self._handle_exit, slot),
            pipe_threads=self._pipe_threads,
            fork=fork,
            takes_early=takes_early,
        )

    def look(self, memory_max_bytes: Callable[[int], int | None]) -> list[BusyWorker]:
        """Observe the busy worker processes, given the limit of each slot. One that has ended leaves its slot."""
        busy: list[tuple[int, int, Progress]] = []
        for slot, worker in enumerate(self.workers):
            if worker is not None:
                worker.look()
                at = worker.progress() if self.workers[slot] is worker else None
                if at is not None and at.serial:
                    busy.append((slot, worker.pid, at))
        now_ns = time.perf_counter_ns()
        lasts = any(at.ran_s(now_ns) > _FAMILY_AFTER_S for _, _, at in busy)
        memory = self._trees.memory_bytes((pid for _, pid, _ in busy), search=lasts)
        memory = {pid: self._trees.verify(pid, memory.get(pid, 0), memory_max_bytes(slot)) for slot, pid, _ in busy}
        return [BusyWorker(slot, at.serial, at.position, at.ran_s(now_ns), memory[pid]) for slot, pid, at in busy]

    async def wait_for_exits(self) -> None:
        """Wait, for a limited time, until every slot is empty."""
        loop = asyncio.get_running_loop()
        give_up = loop.time() + _END_S
        while any(worker is not None for worker in self.workers) and loop.time() < give_up:
            await asyncio.sleep(_LOOK_S)
            for worker in filter(None, self.workers):
                worker.look()

    def _handle_exit(self, slot: int, worker: WorkerProcess) -> None:
        at = worker.progress()
        self.workers[slot] = None
        self._on_exit(slot, worker, at)
