"""Python API for the mesh's peers and jobs, through the local peer.

    job = meshwit.submit("film.wit", frames=240)
    for event in job.events():
        print(event)
    print(job.result().returned)

Jobs outlive the caller. All calls raise `PeerError` if no peer is running here.
"""

import logging
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, get_args

import anyio.to_thread

from meshwit import events
from meshwit.client import session
from meshwit.client.connection.control_client import ControlClient, first_peer
from meshwit.client.jobs.job_names import jobs_for, local_job_folder, matching_jobs, staleness_warning
from meshwit.client.jobs.job_notes import JobNotes
from meshwit.client.jobs.job_placement import JobRequest, attach_on_mesh, python_request, start_on_mesh
from meshwit.client.jobs.watched_job import WatchedJob
from meshwit.events import JobEvent
from meshwit.lang.compiled_script import CompiledScript
from meshwit.model.display_text import sanitize
from meshwit.outcome import Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import JobView, PeerView
from meshwit.peer.protocol.job_script import JobScript
from meshwit.reporting.changed_files import JobFolder

_log = logging.getLogger("meshwit")
EVENTS_MAX: Final = 10_000
KINDS: Final[dict[str, type[events.Event]]] = {str(kind.__struct_config__.tag): kind for kind in get_args(JobEvent)}
"""Events by the names that `MeshJob.on` takes."""


class MeshJob:
    """A job that the mesh runs. In asyncio and trio: `outcome = await job`, `async for event in job`.

    Args:
        follow: begins to follow it, with a function for its events.
        is_told: its notes and incidents are logged.
        root: its folder, in which files of earlier runs are looked for.
        find_folder: finds that folder by its script, for a job that was submitted earlier.

    Attributes:
        id: unique in the mesh; `meshwit attach` and `meshwit.attach` find the job by it.
    """

    def __init__(
        self,
        follow: Callable[[Callable[[JobEvent], None]], WatchedJob],
        *,
        is_told: bool = True,
        root: Path | None = None,
        find_folder: Callable[[JobScript | None], JobFolder | None] = lambda _: None,
    ) -> None:
        self._changed = threading.Condition()
        self._events: deque[JobEvent] = deque(maxlen=EVENTS_MAX)
        self._count = 0
        self._outcome: Outcome | PeerError | None = None
        self._notes = JobNotes(root) if is_told else None
        self._job = follow(self._notify)
        self._folder = find_folder(self._job.script)
        self.id: str = self._job.id
        threading.Thread(target=self._follow, name="meshwit job", daemon=True).start()

    def __repr__(self) -> str:
        return f"<meshwit job {self.id}>"

    def events(self, after: int = 0) -> Iterator[JobEvent]:
        """Yield retained events, or those `after` a number, then new ones until the job finishes.

        Beyond `EVENTS_MAX` unconsumed events, the oldest are dropped.
        """
        at = 0
        while True:
            with self._changed:
                while at >= self._count and self._outcome is None:
                    self._changed.wait(session.WAIT_SLICE_S)
                if at >= self._count:
                    return
                dropped = self._count - len(self._events)
                at = max(at, dropped) + 1
                event = self._events[at - 1 - dropped]
            if not after or event.number > after:
                yield event

    def on(self, kind: str, function: Callable[[Any], object]) -> None:
        """Call a function with each event of a kind, on a thread of its own.

        Args:
            kind: `"progress"`, `"output"`, `"item-failed"`, `"failed"`, `"completed"`, or another key of `KINDS`.

        Raises:
            ValueError: there is no such kind.
        """
        wanted = KINDS.get(kind)
        if wanted is None:
            raise ValueError(f"unknown event `{kind}`: choose from {', '.join(KINDS)}")

        def notify() -> None:
            for event in self.events():
                if isinstance(event, wanted):
                    function(event)

        threading.Thread(target=notify, name=f"meshwit {kind}", daemon=True).start()

    def result(self, timeout: float | None = None) -> Outcome:
        """Wait for the outcome, with state, returned values and error.

        Raises:
            TimeoutError: the job has not ended within `timeout` seconds.
            PeerError: no peer has the outcome any more.
        """
        until = None if timeout is None else time.monotonic() + timeout
        with self._changed:
            while self._outcome is None:
                left = session.WAIT_SLICE_S if until is None else until - time.monotonic()
                if left <= 0:
                    raise TimeoutError(f"{self!r} has not ended")
                self._changed.wait(min(left, session.WAIT_SLICE_S))
            if isinstance(self._outcome, PeerError):
                raise self._outcome
            return self._outcome

    def done(self) -> bool:
        """True if the job has finished."""
        return self._outcome is not None

    def pause(self) -> None:
        """Start no new tasks until `resume`; running tasks finish."""
        self._job.pause()

    def resume(self) -> None:
        """Start tasks again."""
        self._job.resume()

    def cancel(self) -> None:
        """Cancel the job within a second, keeping results so far."""
        self._job.cancel()

    def edit(self, *, title: str | None = None, priority: int | None = None) -> JobView:
        """Change the job's title, or its priority among its owner's jobs."""
        return running_peer().edit_job(self.id, title, priority)

    def explain(self, item: int | None = None) -> list[str]:
        """Explain the job's state, or the placement of an item in its latest Grid steps."""
        return running_peer().explain(self.id, item)

    def __await__(self) -> Generator[Any, Any, Outcome]:
        return anyio.to_thread.run_sync(self.result, abandon_on_cancel=True).__await__()

    async def __aiter__(self) -> AsyncIterator[JobEvent]:
        found = self.events()
        while (event := await anyio.to_thread.run_sync(next, found, None, abandon_on_cancel=True)) is not None:
            yield event

    # --- inside --------------------------------------------------------------------------------------------------

    def _notify(self, event: JobEvent) -> None:
        if self._notes:
            self._notes(event)
        with self._changed:
            self._events.append(event)
            self._count += 1
            self._changed.notify_all()

    def _follow(self) -> None:
        try:
            outcome: Outcome | PeerError | None = self._job.wait()
        except PeerError as reason:
            outcome = reason
        if self._notes and isinstance(outcome, Outcome):
            self._notes.finish(outcome, self._folder)
        with self._changed:
            self._outcome = outcome
            self._changed.notify_all()


def peers() -> list[PeerView]:
    """All known peers, as reported by `meshwit peers --json`."""
    return running_peer().peers()


def jobs() -> list[JobView]:
    """The jobs of the mesh, newest first."""
    return running_peer().jobs()


def submit(script: str | Path | CompiledScript, *args: object, job: str | None = None, **params: object) -> MeshJob:
    """Start a job without waiting; it keeps running if the caller exits.

    Args:
        script: as for `run`, like the other arguments.
        params: the job's parameters, plus `keep_s` (seconds to keep results), `standbys` and the job options.
            `at` may be a datetime, and `after` a job.

    Raises:
        ScriptError: the script has errors.
        ParameterError: a parameter is missing, unknown or invalid, or there is no such job.
        PeerError: no peer runs on this device, or it refuses the job.
    """
    return submit_request(python_request(session.load_program(script), job, args, params), Path.cwd())


def submit_request(request: JobRequest, root: Path | None = None) -> MeshJob:
    """Start a job on the mesh; `root` is its folder. Raises as `submit`."""

    def follow(on_event: Callable[[JobEvent], None]) -> WatchedJob:
        started = start_on_mesh(request, on_event)
        if started is None:
            raise no_peer_error()
        return started

    return MeshJob(follow, root=root)


def attach(job: str) -> MeshJob:
    """Follow a job by id, id prefix or name. Raises PeerError unless exactly one matches."""
    peer = running_peer()
    meant = resolve_job(job, peer)
    follow = partial(attach_on_mesh, peer, meant.id)
    is_told = not meant.program  # a caller shows its own lines
    return MeshJob(follow, is_told=is_told, find_folder=lambda script: local_job_folder(meant, script, peer))


def resolve_job(job: str, peer: ControlClient) -> JobView:
    """The unique job with this id, id prefix or name. Raises PeerError."""
    jobs, me = jobs_for(job, peer)
    found = matching_jobs(job, jobs, me)
    if len(found) != 1:
        among = ", ".join(each.id for each in found[:10])
        raise PeerError(f"`{job}` may be any of these jobs: {among}" if found else f"there is no job `{job}`")
    if warning := staleness_warning(found[0], job, jobs, peer):
        logging.getLogger("meshwit").warning("%s", sanitize(warning))
    return found[0]


def running_peer() -> ControlClient:
    """The peer of this device. Raises PeerError."""
    peer = first_peer()
    if peer is None:
        raise no_peer_error()
    return peer


def no_peer_error() -> PeerError:
    """The error for a call that needs a running peer."""
    return PeerError("no peer is running on this device", "start it: meshwit up")
