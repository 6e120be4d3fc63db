"""Starts script processes, decides which one takes new work, and ends those that have grown. Adapter.

Each running job gets its own process, up to `PROCESSES_MAX`; further jobs share them. Starting one takes about half a
second, so a process that stayed small is kept for the next job.
"""

import asyncio
import contextlib
import itertools
import os
import pickle
import queue
import subprocess
import sys
import tempfile
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

import psutil

import meshwit
from meshwit.codec import Codec, CodecError, EncodedValue
from meshwit.lang.garbage_watch import GarbageWatch
from meshwit.lang.value_sizes import is_large
from meshwit.outcome import Outcome
from meshwit.peer.exec import process_start
from meshwit.peer.exec.process_start import exit_cause
from meshwit.peer.leader.process import main
from meshwit.peer.leader.process.runtime import ScriptHost, ScriptRuntime
from meshwit.peer.protocol.large_outcome import LargeOutcome, ScriptProcessError
from meshwit.system import SYSTEM

PROCESSES_MAX: Final = 4
"""Lower: a heavy script delays more other jobs. Higher: many small jobs take about 40 MB each."""
KEPT_BYTES_MAX: Final = 128 * 1024 * 1024
"""A larger process is replaced when its work is done: only exiting returns all memory to the system."""
IDLE_S: Final = 600.0
"""Time after which an unused process ends."""
PackedOutcome = tuple[Outcome, EncodedValue | None]
"""State and error, with the values unless they stay in the script process."""


class ScriptProcess:
    """One child process. A thread serves each pipe, so the event loop never waits for it.

    Attributes:
        users: running jobs and calls; each value is notified if the process dies.
        outcomes: number of `LargeOutcome` objects whose values are here.
        error: why the process is gone.
    """

    def __init__(self, setup: object, on_unused: Callable[[ScriptProcess], None]) -> None:
        self.users: dict[object, Callable[[Exception], object]] = {}
        self.outcomes = 0
        self._abandoned = False
        self.error = ""
        self._on_unused = on_unused
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[Callable[[Any], object]] = deque()
        self._requests: queue.SimpleQueue[object] = queue.SimpleQueue()
        self._requests.put(setup)
        self._threads = [threading.Thread(target=each, daemon=True) for each in (self._write, self._read)]
        try:
            self._stderr = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `_read`
            self._child = process_start.start(self._stderr, main.__name__)
        except OSError as reason:
            self.error, self._threads = f"cannot start a process for the script: {reason}", []
        for thread in self._threads:
            thread.start()

    def request(self, on_reply: Callable[[Any], object], function: Callable[..., Any], *arguments: Any) -> None:
        """Queue a call; `on_reply` gets its result or exception. The arguments must not change afterwards."""
        if self.error:
            self._loop.call_soon(on_reply, ScriptProcessError(self.error))
        else:
            self._waiting.append(on_reply)
            self._requests.put((function, arguments))

    async def call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Make a call and wait for its result. Raises its exception, or ScriptProcessError."""
        future: asyncio.Future[T] = self._loop.create_future()

        def resolve(reply: Any) -> None:
            if not future.done():
                (future.set_exception if isinstance(reply, Exception) else future.set_result)(reply)

        self.users[future] = resolve
        self.request(resolve, function, *arguments)
        try:
            return await future
        finally:
            self.release(future, abandoned=future.cancelled())

    def release(self, user: object, *, abandoned: bool = False) -> None:
        """Remove a user. `abandoned` means that the process may still be busy with its work."""
        self.users.pop(user, None)
        self._abandoned |= abandoned and bool(self._waiting)
        self._loop.call_soon(self._on_unused, self)

    def unpack_outcome(self, key: int, packed: PackedOutcome, codec: Codec) -> Outcome:
        """Reverse `pack_outcome`."""
        outcome, values = packed
        if values is not None:
            variables, returned, trace, unfinished = codec.decode(values.header, values.buffers)
            items = {name: dict(pairs) for name, pairs in unfinished.items()}
            return Outcome(outcome.state, variables, returned, trace, outcome.error, items)
        convert = partial(self.call, _convert, key)
        self.outcomes += 1
        weakref.finalize(convert, self._on_loop, self._drop_outcome, key)
        return LargeOutcome(outcome.state, {}, [], [], outcome.error, convert=convert)

    def drop(self, key: int) -> None:
        """Free an object of the process. May be called on any thread."""
        self._on_loop(self.request, lambda _: None, _drop, key)

    def _drop_outcome(self, key: int) -> None:
        self.outcomes -= 1
        self.drop(key)
        self._on_unused(self)

    @property
    def is_spent(self) -> bool:
        """True if the process is too large to keep, or still busy with abandoned work."""
        if self._abandoned:
            return True
        try:
            return bool(psutil.Process(self._child.popen.pid).memory_info().rss > KEPT_BYTES_MAX)
        except psutil.Error, OSError:
            return True

    def kill(self) -> None:
        """End the process now."""
        if not self.error:
            self.error = "the script's process was stopped"
            self._child.popen.kill()

    def join(self) -> None:
        """Block until a killed process is gone."""
        for thread in self._threads:
            thread.join(5)

    def _write(self) -> None:
        with contextlib.suppress(OSError), open(self._child.to_worker, "wb") as pipe:
            while (request := self._requests.get()) is not None:
                main.send(pipe, request)
                del request

    def _read(self) -> None:
        try:
            with (
                contextlib.suppress(OSError, EOFError, pickle.UnpicklingError),
                open(self._child.from_worker, "rb") as pipe,
            ):
                while True:
                    self._on_loop(self._on_reply, pickle.load(pipe))
        finally:
            self._requests.put(None)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._child.popen.wait(1)
            self._child.popen.kill()
            code = self._child.popen.wait()
            with self._stderr:
                self._stderr.seek(max(0, self._stderr.seek(0, os.SEEK_END) - 1000))
                last_line = self._stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
            self._on_loop(self._on_exit, code, last_line)
            if self._child.lifeline >= 0:
                os.close(self._child.lifeline)

    def _on_loop(self, callback: Callable[..., object], *arguments: Any) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _on_reply(self, reply: object) -> None:
        on_reply = self._waiting.popleft()
        self._abandoned &= bool(self._waiting)
        on_reply(reply)

    def _on_exit(self, code: int, last_line: str) -> None:
        cause = "meshwit was upgraded; restart the peer" if code == main.UPGRADED else exit_cause(code)
        cause = last_line if code == 1 and last_line else cause
        self.error = self.error or f"the script's process ended: {cause}"
        self._waiting.clear()
        for notify in list(self.users.values()):
            notify(ScriptProcessError(self.error))


class ScriptProcesses(ScriptHost):
    """The script processes of a peer. Create it on the running loop.

    Attributes:
        keys: yields numbers for `ScriptRuntime.objects`.
    """

    def __init__(self, runtime: ScriptRuntime, blobs: Path) -> None:
        super().__init__(runtime)
        self.keys: Iterator[int] = itertools.count(1)
        self._setup = meshwit.__version__, list(sys.path), list(runtime.registry.controllers), str(blobs)
        self._processes: list[ScriptProcess] = []
        self._idle_timer: asyncio.TimerHandle | None = None

    async def close(self) -> None:
        """End all processes."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        processes, self._processes = self._processes, []
        for process in processes:
            process.kill()
        await asyncio.gather(*(asyncio.to_thread(each.join) for each in processes))

    def choose(self) -> ScriptProcess:
        """The process for new work; one is started if all are busy."""
        self._processes = [each for each in self._processes if not each.error]
        for process in self._processes:
            if not process.users and not process.is_spent:
                return process
        if len(self._processes) >= PROCESSES_MAX:
            return min(self._processes, key=lambda each: (each.is_spent, len(each.users)))
        self._processes.append(ScriptProcess(self._setup, self._retire))
        return self._processes[-1]

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        with contextlib.suppress(ScriptProcessError):  # once more, in another process
            return await self.choose().call(function, *arguments)
        return await self.choose().call(function, *arguments)

    async def outcome[T](self, function: Callable[..., tuple[T, Outcome]], *arguments: Any) -> tuple[T, Outcome]:
        with contextlib.suppress(ScriptProcessError):
            return await self._outcome(function, arguments)
        return await self._outcome(function, arguments)

    async def _outcome[T](
        self, function: Callable[..., tuple[T, Outcome]], arguments: tuple[Any, ...]
    ) -> tuple[T, Outcome]:
        process, key = self.choose(), next(self.keys)
        try:
            result, packed = await process.call(_compute_outcome, key, function, arguments)
        except asyncio.CancelledError:
            process.drop(key)
            raise
        return result, process.unpack_outcome(key, packed, self.runtime.codec)

    def _retire(self, process: ScriptProcess) -> None:
        unused = self._unused()
        if process not in unused:
            return
        if len(unused) > 1:
            process.kill()
        elif process.is_spent:
            process.kill()
            self.choose()  # warm for the next job
        else:
            process.request(lambda _: None, _collect_garbage)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_S, self._end_unused)

    def _unused(self) -> list[ScriptProcess]:
        return [each for each in self._processes if not (each.users or each.outcomes or each.error)]

    def _end_unused(self) -> None:
        for process in self._unused():
            process.kill()


# --- in the script process ---------------------------------------------------------------------------------------

_garbage: Final = GarbageWatch()


def pack_outcome(runtime: ScriptRuntime, key: int, outcome: Outcome) -> PackedOutcome:
    """Encode the values of a small outcome for the peer; keep any other under `key`."""
    summary = Outcome(outcome.state, {}, [], [], outcome.error)
    if not is_large(outcome):
        unfinished = {name: list(items.items()) for name, items in outcome.partial.items()}
        with contextlib.suppress(CodecError):
            return summary, runtime.codec.encode_with_blobs(
                [outcome.variables, outcome.returned, outcome.trace, unfinished]
            )
    runtime.objects[key] = outcome
    return summary, None


def _compute_outcome(
    runtime: ScriptRuntime, key: int, function: Callable[..., tuple[Any, Outcome]], arguments: tuple[Any, ...]
) -> tuple[Any, PackedOutcome]:
    result, outcome = function(runtime, *arguments)
    return result, pack_outcome(runtime, key, outcome)


def _convert(runtime: ScriptRuntime, key: int, function: Callable[[Outcome, Codec], Any]) -> Any:
    return function(runtime.objects[key], runtime.codec)


def _collect_garbage(_: ScriptRuntime) -> None:
    if _garbage.collect_if_grown():
        SYSTEM.trim_heap()


def _drop(runtime: ScriptRuntime, key: int) -> None:
    runtime.objects.pop(key, None)
    SYSTEM.trim_heap()
