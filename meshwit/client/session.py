"""Compile and run scripts from Python.

`run` submits the job to this device's peer, which leads it on the mesh. If none is running, an in-process peer runs
the job alone. There is one per process; it starts on demand, and its workers exit when idle. A `Session` is an
in-process peer with its own settings.
"""

import asyncio
import atexit
import io
import json
import logging
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from meshwit.client.connection.activity_notice import first_running
from meshwit.client.jobs.job_notes import JobNotes, log_warnings
from meshwit.client.local_fallback_notice import is_in_task, warn_working_alone
from meshwit.client.streams import Stream
from meshwit.events import JobEvent
from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.parameter_binding import ParameterError, bind_parameters, named_job
from meshwit.lang.runtime.item_calls import item_call
from meshwit.lang.runtime.missing_modules import list_lacking, require_modules
from meshwit.lazy import lazy_module
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.model.lazy_values import LazyValue, abbreviate, materialize
from meshwit.outcome import Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
from meshwit.pycall.caller_context import CallerContext
from meshwit.requirements.resources import NamedResources, parse_resources

if TYPE_CHECKING:
    from anyio import to_thread

    from meshwit.client.executor import local_streams
    from meshwit.client.jobs import job_placement
    from meshwit.pycall.caller_state import state_capture
else:
    to_thread = lazy_module("anyio.to_thread")
    job_placement = lazy_module("meshwit.client.jobs.job_placement")
    state_capture = lazy_module("meshwit.pycall.caller_state.state_capture")
    local_streams = lazy_module("meshwit.client.executor.local_streams")

_log = logging.getLogger(__name__)
WAIT_SLICE_S = 0.5
"""On Windows a wait without a timeout cannot be interrupted from the keyboard."""


def compile(text: str, filename: str = "script.wit", registry: Registry | None = None) -> CompiledScript:
    """Check a script against the installed controllers, or those of `registry`.

    Raises:
        ScriptError: the script has errors; `.diagnostics` holds all of them. It is also an error if neither this
            device nor the mesh of its running peer has the modules of an activity.
    """
    program = _compile_text(text, filename, registry)
    if list_lacking(program) and (errors := job_placement.find_missing_modules(program)):
        raise ScriptError(errors, text, filename)
    return program


def _compile_text(text: str, filename: str = "script.wit", registry: Registry | None = None) -> CompiledScript:
    """Compile a script whose modules are looked for when its job starts."""
    return compile_script(text, (registry or installed()).offer, filename)


class Handle(Protocol):
    """A running job, led in this process or on the mesh."""

    def wait(self, timeout_s: float | None = None) -> Outcome | None:
        """The outcome, or None if the job still runs after `timeout_s`."""
        ...

    def cancel(self) -> None:
        """Cancel the job within a second, keeping results so far."""
        ...


class JobHandle:
    """A job that runs in a session."""

    def __init__(self, session: Session, job: RunningJob) -> None:
        self._session = session
        self._job = job
        self._done = threading.Event()
        self._outcome: Outcome | None = None

    @property
    def job_id(self) -> str:
        """The id under which `meshwit undo` lists the job."""
        return self._job.id

    def wait(self, timeout_s: float | None = None) -> Outcome | None:
        """The outcome, or None if the job still runs after `timeout_s`."""
        if timeout_s is not None:
            self._done.wait(timeout_s)
        else:
            while not self._done.wait(WAIT_SLICE_S):
                pass
        return self._outcome

    def result(self) -> Outcome:
        """Wait for the outcome and return it."""
        outcome = self.wait()
        assert outcome is not None
        return outcome

    def pause(self) -> None:
        """Start no new tasks until `resume`; running tasks finish."""
        self._session._post(lambda peer: peer.leader_service.pause(self._job))

    def resume(self) -> None:
        """Start tasks again."""
        self._session._post(lambda peer: peer.leader_service.resume(self._job))

    def cancel(self) -> None:
        """Cancel the job within a second, keeping results so far."""
        self._session._post(lambda peer: peer.leader_service.cancel(self._job))

    def kill(self) -> None:
        """Stop the job like `cancel`, without waiting."""
        self.cancel()

    def _on_end(self, outcome: Outcome) -> None:
        self._outcome = outcome
        self._done.set()


class Session:
    """A local peer in this process, on a thread of its own.

    Args:
        workers: worker processes; by default one per usable core.
        roots: folders that activities may read and write.
        task_time_limit_s: limit for one task, in seconds.
        task_memory_max_bytes: limit for the worker process of a task.
        idle_s: seconds without work after which worker processes end.
        registry: the controllers that scripts may use; by default all installed ones.
    """

    def __init__(
        self,
        *,
        workers: int | None = None,
        roots: Sequence[Path] | None = None,
        task_time_limit_s: float | None = None,
        task_memory_max_bytes: int | None = None,
        idle_s: float = 60.0,
        registry: Registry | None = None,
    ) -> None:
        if workers is not None and workers < 1:
            raise ValueError(f"at least one worker is needed, not {workers}")
        self._settings = PeerSettings(
            workers=workers,
            roots=tuple(roots) if roots is not None else (Path.cwd(),),
            task_time_limit_s=task_time_limit_s,
            task_memory_max_bytes=task_memory_max_bytes,
            idle_s=idle_s,
        )
        self._registry = registry
        for problem in registry.untyped() if registry is not None else ():
            _log.warning("%s", problem)
        self._ready: Future[JobEngine] = Future()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stop: asyncio.Event | None = None
        self._thread = threading.Thread(target=self._main, name="meshwit", daemon=True)
        self._closed = False
        self._open_jobs = 0
        """Number of jobs and streams whose handles have no outcome yet."""

    def __enter__(self) -> Session:
        self._thread.start()
        self._ready.result()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Cancel running jobs and end the worker processes."""
        if self._closed:
            return
        self._closed = True
        if self._loop is not None and self._stop is not None:
            self._loop.call_soon_threadsafe(self._stop.set)
            self._thread.join()

    def start(
        self,
        program: CompiledScript,
        job: str | None = None,
        args: Sequence[object] = (),
        params: Mapping[str, object] | None = None,
        on_event: Callable[[JobEvent], None] | None = None,
        *,
        roots: tuple[Path, ...] | None = None,
        options: JobOptions = NO_OPTIONS,
        brief: bool = False,
    ) -> JobHandle:
        """Start a job.

        Args:
            program: a compiled program.
            job: name of the job; by default the first one.
            args: parameter values by position.
            params: parameter values by name.
            on_event: called from another thread with every event; must not block.
            roots: folders for this job, in place of those of the session.
            options: its requirements, resources, timeout and retries.
            brief: the outcome is only displayed, so long variables may have NULL for their later items.

        Raises:
            ParameterError: a parameter is missing, unknown or wrong, or there is no such job.
            ScriptError: this device lacks the modules of an activity.
        """
        checked = named_job(program, job)
        require_modules(program, (), checked.name)
        if self._closed:
            raise RuntimeError("the session is closed")
        peer = self._ready.result()
        arguments = bind_parameters(checked, args, params or {}, program.offer, peer.blobs)
        handle: Future[JobHandle] = Future()

        async def lead() -> None:
            try:
                if self._stop is None or self._stop.is_set():
                    raise RuntimeError("the session is closed")
                running = peer.start(program, checked.name, arguments, on_event, roots=roots, queue=options)
                made = JobHandle(self, running)
                handle.set_result(made)
            except BaseException as reason:
                handle.set_exception(reason)
                return
            self._open_jobs += 1
            try:
                await running.ended.wait()
                made._on_end(_without_lazy_values(peer.leader_service.outcome(running), brief=brief))
            finally:
                self._open_jobs -= 1

        assert self._loop is not None
        asyncio.run_coroutine_threadsafe(lead(), self._loop)
        return handle.result()

    def run(
        self, script: str | Path | CompiledScript, *args: object, job: str | None = None, **params: object
    ) -> Outcome:
        """Run a script to completion. Raises ScriptError and ParameterError."""
        notes = JobNotes(*self._settings.roots[:1])
        return notes.finish(self.start(load_program(script, self._registry), job, args, params, notes).result())

    def stream(
        self,
        activity: str,
        *,
        arguments: int | None = None,
        requires: str = "",
        retries: int = 0,
        cores: int = 0,
        memory: int | str = 0,
        gpus: int = 0,
        gpu_memory: int | str = 0,
        resources: NamedResources = (),
        calling: CallerContext | None = None,
    ) -> Stream:
        """Call one activity with items as they arrive.

        Args:
            activity: name of the activity.
            arguments: number of arguments in each item tuple; 0 if the item itself
                is the only argument. By default as many as the activity needs.
            requires: an additional peer requirement.
            retries: number of retries for a failed task.
            cores, memory, gpus, gpu_memory, resources: of each task; see `Executor.options`.
            calling: the program whose functions the activity calls; by default a snapshot of this one.

        Raises:
            ValueError: the activity is unknown or cannot be called this way, or the requirement cannot be parsed.
        """
        needs = StreamNeeds(requires, retries, parse_resources(cores, memory, gpus, gpu_memory, resources))
        return self._open_stream(activity, arguments, needs, calling)

    def _open_stream(
        self, activity: str, arguments: int | None, needs: StreamNeeds, calling: CallerContext | None
    ) -> Stream:
        if self._closed:
            raise RuntimeError("the session is closed")
        peer = self._ready.result()
        task = item_call(peer.registry.offer, activity, arguments)
        program = calling or state_capture.context_for(activity)
        made: Future[Stream] = Future()

        async def lead() -> None:
            try:
                if self._stop is None or self._stop.is_set():
                    raise RuntimeError("the session is closed")
                stream = local_streams.LocalStream(peer, task, needs, program)
                made.set_result(stream)
            except BaseException as reason:
                made.set_exception(reason)
                return
            self._open_jobs += 1
            try:
                await stream.lead()
            finally:
                self._open_jobs -= 1

        assert self._loop is not None
        asyncio.run_coroutine_threadsafe(lead(), self._loop)
        return made.result()

    def warm(self) -> None:
        """Start the worker processes now, before the first task needs them."""
        self._post(lambda peer: peer.warm())

    def _post(self, call: Callable[[JobEngine], object]) -> None:
        peer = self._ready.result()
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(call, peer)

    def _main(self) -> None:
        asyncio.run(self._serve())

    async def _serve(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._stop = asyncio.Event()
        try:
            async with JobEngine(self._registry or installed(), self._settings) as peer:
                self._ready.set_result(peer)
                await self._stop.wait()
            while self._open_jobs:
                await asyncio.sleep(0)
        except BaseException as reason:
            if not self._ready.done():
                self._ready.set_exception(reason)
                return
            raise


def load_program(script: str | Path | CompiledScript, registry: Registry | None = None) -> CompiledScript:
    """Load a program from a text, a file or a compiled program.

    A string is the path of a file if it ends in `.wit` or such a file exists; any other string is a script. Raises
    ScriptError and OSError. Its warnings are logged.
    """
    program = script if isinstance(script, CompiledScript) else _compile(script, registry)
    log_warnings(program)
    return program


def _compile(script: str | Path, registry: Registry | None) -> CompiledScript:
    if isinstance(script, str) and ("{" in script or "\n" in script or not _is_path(script)):
        return _compile_text(script, registry=registry)
    path = Path(script)
    data = path.read_bytes()
    return _compile_text(io.TextIOWrapper(io.BytesIO(data), json.detect_encoding(data)).read(), str(path), registry)


def _is_path(text: str) -> bool:
    try:
        return text.endswith(".wit") or Path(text).is_file()
    except OSError, ValueError:
        return False


_shared: Session | None = None
_shared_lock = threading.Lock()


def _shared_session() -> Session:
    global _shared
    with _shared_lock:
        if _shared is None:
            _shared = Session()
            _shared.__enter__()
            atexit.register(_shared.close)
        return _shared


def _reset_after_fork() -> None:
    """Forget the local peer in a forked process: its thread runs in the parent only."""
    global _shared, _shared_lock
    if _shared is not None:
        atexit.unregister(_shared.close)
    _shared, _shared_lock = None, threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_after_fork)


def run(script: str | Path | CompiledScript, *args: object, job: str | None = None, **params: object) -> Outcome:
    """Run a script to completion, on the mesh if a peer runs on this device. An interrupt cancels the job.

    Activity notes, skipped items and suspicious values are logged as warnings to the `meshwit` logger.

    Args:
        script: source text, a file path, or a compiled program.
        args: positional parameter values.
        job: name of the job; by default the first.
        params: named parameter values; `here=True` runs in this process only, unless the job has such a parameter.

    Raises:
        ScriptError: the script has errors; nothing was run.
        ParameterError: a parameter is missing, unknown or invalid.
        OSError: the file cannot be read.
        PeerError: the peer refuses the job, or is gone and the job could not be found again.
    """
    notes = JobNotes(Path.cwd())
    return notes.finish(_wait(_start(load_program(script), job, args, params, notes)))


def waited[T](future: Future[T], timeout_s: float | None = None) -> T:
    """The result of a future; the wait can be interrupted from the keyboard on all systems. Raises what the future
    raised."""
    if timeout_s is not None:
        return future.result(timeout_s)
    while not future.done() and not wait([future], WAIT_SLICE_S).done:
        pass
    return future.result()


def stream(
    activity: str,
    *,
    arguments: int | None = None,
    requires: str = "",
    retries: int = 0,
    cores: int = 0,
    memory: int | str = 0,
    gpus: int = 0,
    gpu_memory: int | str = 0,
    resources: NamedResources = (),
    calling: CallerContext | None = None,
) -> Stream:
    """As `Session.stream`, on the local peer of this process."""
    return _shared_session().stream(
        activity,
        arguments=arguments,
        requires=requires,
        retries=retries,
        cores=cores,
        memory=memory,
        gpus=gpus,
        gpu_memory=gpu_memory,
        resources=resources,
        calling=calling,
    )


def open_stream(activity: str, arguments: int, needs: StreamNeeds, calling: CallerContext | None) -> Stream:
    """As `stream`, with needs that its keywords cannot express."""
    return _shared_session()._open_stream(activity, arguments, needs, calling)


async def run_async(
    script: str | Path | CompiledScript, *args: object, job: str | None = None, **params: object
) -> Outcome:
    """As `run`, for asyncio and trio; cancelling it cancels the job."""
    program = load_program(script)
    started: Future[Handle] = Future()

    def run_job() -> Outcome:
        notes = JobNotes(Path.cwd())
        started.set_result(_start(program, job, args, params, notes))
        return notes.finish(_wait(started.result()))

    try:
        return await to_thread.run_sync(run_job, abandon_on_cancel=True)
    except BaseException:
        started.add_done_callback(lambda done: done.result().cancel())  # it may be starting just now
        raise


def _start(
    program: CompiledScript, job: str | None, args: Sequence[object], params: Mapping[str, object], notes: JobNotes
) -> Handle:
    request = job_placement.python_request(program, job, args, params, may_run_here=True)
    if (options := request.options.get("queue", NO_OPTIONS)).detach:
        raise ParameterError("`run` waits for its job: use `meshwit.submit` to detach one")
    if (submitted := job_placement.start_on_mesh(request, notes)) is not None:
        return submitted
    if ignored := sorted(msgspec.to_builtins(options).keys() - {"title", "priority"}):
        raise PeerError(
            f"the job option `{ignored[0]}` needs a peer", "start it with `meshwit up`, and leave out `here`"
        )
    if not (request.here or is_in_task() or first_running()):
        warn_working_alone()
    return _shared_session().start(program, job, args, request.params, notes, roots=(Path.cwd(),))


def _without_lazy_values(outcome: Outcome, *, brief: bool) -> Outcome:
    convert = abbreviate if brief else materialize
    built = {
        name: materialize(convert(value)) for name, value in outcome.variables.items() if isinstance(value, LazyValue)
    }
    return replace(outcome, variables=outcome.variables | built)


def _wait(handle: Handle) -> Outcome:
    try:
        outcome = handle.wait()
    except BaseException:
        handle.cancel()
        raise
    assert outcome is not None
    return outcome
